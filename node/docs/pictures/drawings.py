"""Draws the diagrams in this folder.

Blue is for requests, green for answers and results, and red for what has failed or is
out of date. Each diagram has a white background, so that it can be read on a dark page.
"""

import math
from pathlib import Path

FOLDER = Path(__file__).resolve().parent
INK, GREY, BLUE, GREEN, RED = "#1f2937", "#d5dae1", "#2563eb", "#15803d", "#b91c1c"
WIDTH = 860
STEPS = [
    ("The key's hash selects a virtual node.", "Its N = 3 replicas are n1, n2 and n3."),
    ("The client sends the put to a replica,", "which coordinates this request."),
    ("The coordinator stores the value,", "and sends it to the other replicas."),
    ("When W = 2 replicas have synced it,", "the client gets the answer."),
]

# Points of the drawing are complex numbers: x + yj.
CENTRE = 330 + 190j
# The heights of the lines in the diagrams of requests.
PARTIES = {50j: "client", 130j: "n1, coordinator", 210j: "n2", 290j: "n3"}


def on_circle(radius: float, degrees: float) -> complex:
    """A point around the centre, clockwise from the top."""
    angle = math.radians(degrees)
    return CENTRE + radius * complex(math.sin(angle), -math.cos(angle))


def xy(point: complex) -> str:
    return f"{point.real:.1f} {point.imag:.1f}"


def label(at: complex, words: str, colour: str = INK, anchor: str = "middle") -> str:
    return (
        f'<text x="{at.real:.0f}" y="{at.imag + 5:.0f}" fill="{colour}" '
        f'text-anchor="{anchor}">{words}</text>'
    )


def disc(at: complex, radius: int, colour: str, words: str) -> str:
    circle = f'cx="{at.real:.0f}" cy="{at.imag:.0f}" r="{radius}" fill="{colour}"'
    return f"<circle {circle}/>" + label(at, words, INK if colour == GREY else "white")


def box(corner: complex, size: complex, colour: str, *lines: str) -> str:
    """A rectangle with lines of text in its middle."""
    shape = (
        f'<rect x="{corner.real:.0f}" y="{corner.imag:.0f}" width="{size.real:.0f}" '
        f'height="{size.imag:.0f}" rx="4" fill="{colour}"/>'
    )
    first = corner + size / 2 - 9j * (len(lines) - 1)
    ink = INK if colour == GREY else "white"
    return shape + "".join(
        label(first + 18j * row, line, ink) for row, line in enumerate(lines)
    )


def dashes(start: complex, end: complex) -> str:
    return f'<path d="M{xy(start)}L{xy(end)}" stroke="{INK}" stroke-dasharray="2 4"/>'


def pointer(start: complex, end: complex, colour: str) -> str:
    unit = (end - start) / abs(end - start)
    head = f"M{xy(end - unit * (8 + 4j))}L{xy(end)}L{xy(end - unit * (8 - 4j))}"
    line = f"M{xy(start)}L{xy(end)}{head}"
    return f'<path d="{line}" fill="none" stroke="{colour}" stroke-width="2"/>'


def arrow(start: complex, end: complex, colour: str) -> str:
    """An arrow between two discs. It keeps left, so that a reply fits beside it."""
    unit = (end - start) / abs(end - start)
    return pointer(start + unit * (31 - 6j), end + unit * (-31 - 6j), colour)


def bar_on(line: complex, start: int, stop: int, colour: str, words: str) -> str:
    """What a party does or holds between two moments of its line."""
    return box(start + line - 14j, stop - start + 28j, colour, words)


def timelines(names: dict[complex, str]) -> list[str]:
    """A named line for each party, and an arrow below them: time goes right."""
    parts = []
    for line, name in names.items():
        parts += [label(135 + line, name, anchor="end"), dashes(145 + line, 840 + line)]
    foot = list(names)[-1] + 35j
    return [
        *parts,
        label(785 + foot, "time", anchor="end"),
        pointer(793 + foot, 840 + foot, INK),
    ]


def save(name: str, height: int, parts: list[str]) -> None:
    size = f'width="{WIDTH}" height="{height}"'
    head = (
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} '
        f'viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="14">'
    )
    background = f'<rect {size} rx="8" fill="white"/>'
    (FOLDER / name).write_text("\n".join([head, background, *parts, "</svg>\n"]))


def draw_ring() -> None:
    parts = []
    for degrees in range(0, 360, 10):
        start, end = on_circle(155, degrees + 0.7), on_circle(155, degrees + 9.3)
        colour = BLUE if degrees == 310 else GREY
        parts.append(
            f'<path d="M{xy(start)}A155 155 0 0 1 {xy(end)}" fill="none" '
            f'stroke="{colour}" stroke-width="14"/>'
        )
    client = 55 + 190j
    nodes = [on_circle(108, 270 + 72 * index) for index in range(5)]
    parts.append(disc(client, 27, INK, "client"))
    for index, node in enumerate(nodes):
        parts.append(disc(node, 25, BLUE if index < 3 else GREY, f"n{index + 1}"))
    coordinator, fast, slow = nodes[:3]
    parts += [
        arrow(client, coordinator, BLUE),
        arrow(coordinator, fast, BLUE),
        arrow(coordinator, slow, BLUE),
        arrow(fast, coordinator, GREEN),
        arrow(coordinator, client, GREEN),
        label(183 + 60j, 'hash("hello")', anchor="end"),
    ]
    marks = [200 + 60j, 125 + 166j, 325 + 172j, 125 + 214j]
    for index, (mark, lines) in enumerate(zip(marks, STEPS, strict=True)):
        legend = complex(545, 80 + 66 * index)
        colour = GREEN if mark == marks[-1] else BLUE
        parts += [disc(at, 11, colour, str(index + 1)) for at in (mark, legend)]
        for row, line in enumerate(lines):
            parts.append(label(legend + complex(20, 20 * row), line, anchor="start"))
    save("ring.svg", 370, parts)


def draw_put() -> None:
    """The messages and syncs of a put."""
    client, first, second, third = PARTIES
    parts = timelines(PARTIES)
    for line, start, stop in [(first, 255, 405), (second, 290, 470), (third, 290, 680)]:
        parts.append(bar_on(line, start, stop, GREY, "merge, log, sync"))
    parts += [
        pointer(165 + client, 200 + first, BLUE),
        label(190 + 80j, "put", BLUE, "start"),
        pointer(235 + first, 280 + second, BLUE),
        pointer(220 + first, 280 + third, BLUE),
        label(225 + 180j, "the write", BLUE, "end"),
        pointer(478 + second, 520 + first + 15j, GREEN),
        label(512 + 180j, "acknowledged", GREEN, "start"),
        pointer(688 + third, 760 + first + 15j, GREEN),
        disc(421 + first, 12, GREEN, "1"),
        disc(526 + first, 12, GREEN, "2"),
        disc(765 + first, 12, GREY, "3"),
        label(765 + 102j, "not waited for"),
        pointer(532 + first - 14j, 565 + client, GREEN),
        label(540 + 80j, "done: W = 2 have synced", GREEN, "end"),
    ]
    save("put.svg", 350, parts)


def draw_gossip() -> None:
    """One round of n1 in a cluster of six, and what n1 believes afterwards."""
    nodes = [on_circle(125, 270 + 60 * index) - (150 + 35j) for index in range(6)]
    parts = [disc(nodes[0], 25, BLUE, "n1")]
    for index in (1, 3, 5):
        parts.append(arrow(nodes[0], nodes[index], BLUE))
        parts.append(arrow(nodes[index], nodes[0], GREEN))
    parts += [
        label(
            385 + 30j, "Every 400 ms, n1 and three random peers tell", anchor="start"
        ),
        label(385 + 50j, "each other all heartbeats that they know.", anchor="start"),
    ]
    for column, title in [
        (490, "heartbeat"),
        (620, "has last risen"),
        (765, "verdict"),
    ]:
        parts.append(label(column + 92j, title))
    beliefs = [
        ("n2", "8,412", "just now", GREY),
        ("n3", "8,409", "0.4 s ago", GREY),
        ("n4", "977", "just now", GREY),
        ("n5", "8,361", "5 s ago", RED),
        ("n6", "8,415", "just now", GREY),
    ]
    for index, (name, heartbeat, age, colour) in enumerate(beliefs):
        row = 125j + 36j * index
        is_dead = colour == RED
        verdict = (RED, "seems dead") if is_dead else (GREEN, "seems alive")
        parts += [
            disc(nodes[index + 1], 25, colour, name),
            label(385 + row, name, anchor="start"),
            label(490 + row, heartbeat),
            label(620 + row, age),
            bar_on(row, 705, 825, *verdict),
        ]
    save("gossip.svg", 310, parts)


def draw_get() -> None:
    """A read whose replicas agree."""
    client, first, second, third = PARTIES
    parts = [
        *timelines(PARTIES),
        pointer(165 + client, 200 + first, BLUE),
        label(190 + 80j, "get", BLUE, "start"),
        bar_on(first, 240, 330, GREY, "has v2"),
        disc(346 + first, 12, GREEN, "1"),
        pointer(220 + first, 265 + second, BLUE),
        label(235 + 180j, "what do you have?", BLUE, "end"),
        bar_on(second, 275, 365, GREY, "has v2"),
        pointer(373 + second, 415 + first + 15j, GREEN),
        label(402 + 180j, "v2", GREEN, "start"),
        disc(421 + first, 12, GREEN, "2"),
        bar_on(first, 440, 590, GREY, "merge: they agree"),
        pointer(598 + first, 640 + client, GREEN),
        label(630 + 90j, "v2: R = 2 have answered", GREEN, "start"),
        label(275 + third - 16j, "asked only if n2 is slow or fails", anchor="start"),
    ]
    save("get.svg", 350, parts)


def draw_versions() -> None:
    """Two concurrent writes of a shopping cart, their merge, and a write after both."""

    def state(at: complex, title: str, colour: str, vector: str, *pairs: str) -> str:
        """The values of a key with their dots, above its version vector."""
        return (
            label(at + 85 - 15j, title)
            + box(at, 170 + 54j, colour, *pairs)
            + box(at + 57j, 170 + 26j, GREY, f"has seen {vector}")
        )

    parts = [
        state(15 + 120j, "Ann and Bob read", BLUE, "a1", "a1: milk"),
        state(235 + 45j, "Ann writes at n1", BLUE, "a2", "a2: milk, eggs"),
        state(235 + 195j, "Bob writes at n2", BLUE, "a1, b3", "b3: milk, tea"),
        state(
            455 + 120j,
            "the merge keeps both",
            BLUE,
            "a2, b3",
            "a2: milk, eggs",
            "b3: milk, tea",
        ),
        state(
            675 + 120j, "Ann reads both, writes", GREEN, "a4, b3", "a4: milk, eggs, tea"
        ),
        pointer(191 + 145j, 229 + 95j, INK),
        pointer(191 + 175j, 229 + 225j, INK),
        pointer(411 + 95j, 449 + 145j, INK),
        pointer(411 + 225j, 449 + 175j, INK),
        pointer(631 + 160j, 669 + 160j, INK),
        label(845 + 250j, "b3 is the write of actor b at time 3.", anchor="end"),
        label(845 + 270j, "Here n1 is actor a, and n2 is actor b.", anchor="end"),
    ]
    save("versions.svg", 300, parts)


def draw_hints() -> None:
    """A put that n3 misses, and its delivery when n3 is back."""
    client, first, second, third = PARTIES
    parts = [
        *timelines(PARTIES),
        bar_on(third, 145, 530, RED, "down"),
        pointer(155 + client, 180 + first, BLUE),
        label(175 + 80j, "put", BLUE, "start"),
        bar_on(first, 205, 275, GREY, "sync"),
        pointer(190 + first, 215 + second, BLUE),
        bar_on(second, 222, 292, GREY, "sync"),
        pointer(298 + second, 323 + first, GREEN),
        pointer(330 + first, 355 + client, GREEN),
        label(335 + 80j, "done", GREEN, "end"),
        bar_on(first, 345, 530, INK, "hint: n3 lacks this key"),
        pointer(550 + first, 600 + third, BLUE),
        label(575 + 250j, "n3 is back: the key as it is now", BLUE, "end"),
        bar_on(third, 608, 678, GREY, "sync"),
        pointer(684 + third, 715 + first, GREEN),
        bar_on(first, 722, 840, GREY, "delete the hint"),
    ]
    save("hints.svg", 350, parts)


def draw_read_repair() -> None:
    """A read that finds an outdated replica, and repairs it before it answers."""
    client, first, stale = 50j, 130j, 210j
    parts = [
        *timelines({client: "client", first: "n1, coordinator", stale: "n3"}),
        pointer(165 + client, 200 + first, BLUE),
        label(190 + 80j, "get", BLUE, "start"),
        bar_on(first, 240, 330, GREY, "has v2"),
        pointer(220 + first, 265 + stale, BLUE),
        bar_on(stale, 275, 365, RED, "has v1"),
        pointer(373 + stale, 410 + first, GREEN),
        label(396 + 180j, "v1", GREEN, "start"),
        bar_on(first, 418, 555, GREY, "merge: v2 wins"),
        pointer(563 + first, 600 + stale, BLUE),
        label(576 + 180j, "store v2", BLUE, "end"),
        bar_on(stale, 608, 718, GREY, "merge, sync"),
        pointer(726 + stale, 763 + first, GREEN),
        pointer(775 + first, 812 + client, GREEN),
        label(785 + 85j, "v2, now that a majority has it", GREEN, "end"),
    ]
    save("read-repair.svg", 270, parts)


def draw_merkle() -> None:
    """The trees of two replicas, of which one lacks a write."""
    shared = {2: "7c", 6: "e2", 4: "19", 5: "b6"}
    trees = [
        (215, "n1", {1: "a4", 3: "5d", 7: "f0"}, "has v2"),
        (645, "n3", {1: "38", 3: "c1", 7: "62"}, "has v1"),
    ]

    def place(middle: int, number: int) -> complex:
        """The root has the number 1, and the children of n have 2n and 2n + 1."""
        depth = number.bit_length() - 1
        share = (number + 0.5) / (1 << depth) - 1.5
        return complex(middle + 340 * share, 65 + 70 * depth)

    parts = [label(430 + 65j, "the roots differ", RED)]
    for middle, name, differing, version in trees:
        parts.append(label(middle + 25j, f"one virtual node at {name}"))
        for child in range(2, 8):
            parts.append(dashes(place(middle, child // 2), place(middle, child)))
        for hashes, colour in [(shared, GREY), (differing, RED)]:
            for number, digits in hashes.items():
                parts.append(disc(place(middle, number), 21, colour, digits))
        equal = (place(middle, 4) + place(middle, 6)) / 2
        parts += [
            label(equal + 45j, "equal: no key is read"),
            box(place(middle, 7) - 40 + 31j, 80 + 28j, GREY, version),
        ]
    source, target = (place(middle, 7) + 62j for middle, *_ in trees)
    parts += [
        dashes(source, source + 22j),
        dashes(source + 22j, target + 22j),
        pointer(target + 22j, target, BLUE),
        label((source + target) / 2 + 40j, "only the keys that differ are sent", BLUE),
    ]
    save("merkle.svg", 330, parts)


def draw_move() -> None:
    """What each node does while a seat moves from n3 to n4. Time goes right."""
    plan, enter, finish, end = 150, 350, 610, 845
    others, source, learner, requests = 70j, 128j, 186j, 262j

    def bar(row: complex, start: int, stop: int, colour: str, *lines: str) -> str:
        return box(start + 3 + row, stop - start - 6 + 50j, colour, *lines)

    parts = []
    for at, step in [(plan, "plan"), (enter, "enter"), (finish, "finish")]:
        parts += [label(at + 22j, step), dashes(at + 36j, at + 318j)]
    for row, name in [
        (others, "n1, n2"),
        (source, "n3, source"),
        (learner, "n4, learner"),
    ]:
        parts.append(label(plan - 12 + row + 25j, name, anchor="end"))
    parts += [
        label(plan - 30 + 22j, "new record:", anchor="end"),
        label((enter + finish) / 2 + 52j, "joint configuration"),
        bar(others, plan, end, BLUE, "owners"),
        bar(source, plan, finish, BLUE, "owner"),
        bar(
            source,
            finish,
            end,
            GREY,
            "give up: sends what owners",
            "lack, later deletes its data",
        ),
        bar(learner, plan, enter, GREY, "fill: copies the data", "from the owners"),
        bar(
            learner,
            enter,
            finish,
            GREY,
            "complete: gets new writes, and",
            "copies the rest from the source",
        ),
        bar(learner, finish, end, BLUE, "owner"),
        label(plan - 12 + requests + 16j, "a request needs", anchor="end"),
        label(plan - 12 + requests + 34j, "its level among", anchor="end"),
        bar(requests, plan, enter, GREEN, "n1, n2, n3"),
        bar(requests, enter, finish, GREEN, "n1, n2, n3", "and among n1, n2, n4"),
        bar(requests, finish, end, GREEN, "n1, n2, n4"),
    ]
    save("move.svg", 335, parts)
