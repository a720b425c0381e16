// Remembers in the browser's history how the user has come to a place, and where the user has left it.
//
// The state of an entry has two optional fields. `left` is the link by which the user has left the entry: Back brings that link to the
// same height on the screen. The browser cannot do so, because the list is read again. `earlier` has the addresses of the pages before
// this page of a list, because a cursor leads only forwards.

// Maximum number of earlier pages that are remembered.
const earlierMax = 200;

// The earlier pages of the places to which the links of a pager lead.
const earlierByLink = new WeakMap();
// The link of a pager that was just clicked.
let followed = null;
// The link to return to, until the user does something else.
let left = null;

const linksTo = (href) => [...document.links].filter((link) => link.getAttribute("href") === href && link.checkVisibility());

// Call this first when the address has changed.
export function arrive() {
  if (followed?.hash === location.hash) history.replaceState({ earlier: earlierByLink.get(followed) }, "");
  followed = null;
  left = history.state?.left ?? null;
}

// Scrolls to the link by which the user has left this place, if there is one. Call this whenever more of the place is shown.
export function resume() {
  const link = left && linksTo(left.href)[left.number];
  if (!link) return;
  link.focus({ preventScroll: true });
  link.scrollIntoView({ block: "nearest" });
  scrollBy(0, link.getBoundingClientRect().top - left.top);
}

// Marks a link as the one to the next page of a list, and returns it.
export function onwards(link) {
  earlierByLink.set(link, [...(history.state?.earlier ?? []), location.hash].slice(-earlierMax));
  return Object.assign(link, { rel: "next" });
}

// Makes a link lead to the previous page of a list, and returns it. Returns null if the user has not come from that page.
export function backwards(link) {
  const earlier = history.state?.earlier ?? [];
  if (earlier.length === 0) return null;
  earlierByLink.set(link, earlier.slice(0, -1));
  return Object.assign(link, { rel: "prev", href: earlier.at(-1) });
}

document.addEventListener("click", (event) => {
  const link = event.target.closest("a[href^='#']");
  if (link === null) return;
  const href = link.getAttribute("href");
  history.replaceState({ ...history.state, left: { href, number: linksTo(href).indexOf(link), top: link.getBoundingClientRect().top } }, "");
  followed = earlierByLink.has(link) ? link : null;
});
for (const kind of ["wheel", "pointerdown", "keydown"]) addEventListener(kind, () => (left = null), { passive: true });
history.scrollRestoration = "manual";
