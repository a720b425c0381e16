//! The web page: the document that it shows, and the page in a browser.

mod lists;
mod roles;
mod tables;

use std::path::PathBuf;

use serde_json::Value;

use super::browser::{self, Browser};
use super::*;

/// A key that would run a script if the page did not escape it.
const SCRIPT_KEY: &str = "<script>document.title='taken'</script><img src=x onerror=alert(1)>";
const SCRIPT_KEY_ENCODED: &str =
    "%3Cscript%3Edocument.title=%27taken%27%3C%2Fscript%3E%3Cimg%20src=x%20onerror=alert(1)%3E";

/// Number of reads that make a key hot.
const READS: usize = 90;

/// Creates a table, and a hot key with several siblings in it.
async fn make_carts(nodes: &Up, path: &str, siblings: usize) {
    nodes.table("carts", r#"{"policy": "siblings"}"#).await;
    // Without a context, each value becomes a sibling.
    for number in 0..siblings {
        let body = format!("value {number}");
        let answer = nodes.ask("PUT", path, &[], body.as_bytes()).await;
        assert!((200..300).contains(&answer.status), "{answer:?}");
    }
    for _ in 0..READS {
        assert_eq!(nodes.ask("GET", path, &[], b"").await.status, 300);
    }
}

#[tokio::test]
async fn the_page_shows_the_data_of_top_and_refuses_foreign_hosts() {
    let nodes = cluster().vnodes(64).start();
    make_carts(&nodes, "/v1/tables/carts/keys/alice", 6).await;

    for accepted in [&[][..], &[("accept", "*/*")], &[("accept", "application/json")]] {
        let probed = nodes.ask("GET", "/", accepted, b"").await;
        let healthy = b"healthy: dynamodb.us-east-1.amazonaws.com ";
        assert_eq!((probed.status, &probed.body[..]), (200, &healthy[..]));
    }
    let page = nodes.ask("GET", "/", &[("accept", "text/html,*/*;q=0.8")], b"").await;
    assert_eq!(nodes.ask("GET", "/ui", &[], b"").await.body, page.body);
    assert_eq!((page.status, page.header("content-type")), (200, "text/html; charset=utf-8"));
    assert!(
        page.header("content-security-policy").starts_with("default-src 'none'; script-src 'self'")
    );
    let document = until_async("the page shows the requests", async || {
        // The document shows rates since the last document, so there must be requests in between.
        nodes.ask("GET", "/v1/tables/carts/keys/alice", &[], b"").await;
        let shown = nodes.ask("GET", "/ui/cluster.json", &[], b"").await;
        assert_eq!((shown.status, shown.header("cache-control")), (200, "no-store"));
        let document = shown.json();
        // A document is reused for a moment, so this one may be old.
        let reads = document["tables"][0]["reads_per_second"].as_f64();
        let points = document["history"]["points"].as_array().expect("a list");
        let is_remembered = points.iter().any(|point| point["per_second"].as_u64() > Some(0));
        wanted(document, |document| {
            document["large_sets"][0]["siblings"] == 6 && reads > Some(0.0) && is_remembered
        })
    })
    .await;
    assert_eq!(document["ring"]["owners"].as_array().map(Vec::len), Some(64));
    let table = &document["tables"][0];
    assert_eq!((&table["table"], &document["table_count"]), (&"carts".into(), &1.into()));
    let load = document["ring_load"].as_array().expect("a list");
    // All requests are for the same key, and therefore for one virtual node.
    assert_eq!((load.len(), load.iter().filter(|rate| **rate != 0.0).count()), (64, 1), "{load:?}");
    assert_eq!(document["ring_moves"], serde_json::json!(vec![0; 64]));
    // The ring is left out for a page that has it already.
    let epoch = document["epoch"].as_u64().expect("a number");
    let again = nodes.ask("GET", &format!("/ui/cluster.json?ring={epoch}"), &[], b"").await;
    assert!(again.json()["ring"].is_null(), "{again:?}");
    assert_eq!(nodes.ask("GET", "/ui/cluster.json?ring=x", &[], b"").await.status, 400);
    // A foreign host name that resolves to this node is refused (DNS rebinding).
    let foreign = client::send_raw(
        nodes.http_address(0),
        "GET /ui/cluster.json HTTP/1.1\r\nhost: evil.example\r\nconnection: close\r\n\r\n",
    )
    .await;
    assert!(foreign.starts_with("HTTP/1.1 421"), "{foreign}");

    let top = |argument: &str| nodes.run(&["top", argument]);
    let printed: Value = serde_json::from_str(&top("--json")).expect("JSON");
    for document in [&document, &printed] {
        let set = &document["large_sets"][0];
        assert_eq!((&set["key"], &set["siblings"]), (&"alice".into(), &6.into()), "{document}");
        let hot = &document["hot_keys"][0];
        assert_eq!((&hot["key"], &hot["table"]), (&"alice".into(), &"carts".into()), "{document}");
        assert_eq!(document["nodes"].as_array().map(Vec::len), Some(3));
        assert!(document["nodes"][0]["operations"][0]["name"] == "get", "{document}");
    }
    let plain = top("--once");
    assert!(plain.starts_with("no problems\n") && plain.contains("alice"), "{plain}");
    nodes.stop();
}

#[tokio::test]
async fn a_browser_shows_the_ring_node_details_and_problems() {
    let Some(program) = browser::installed("the web page in a browser") else { return };
    let nodes = cluster().vnodes(64).start();
    make_carts(&nodes, &format!("/v1/tables/carts/keys/{SCRIPT_KEY_ENCODED}"), 5).await;

    let mut page = Browser::open(program).await;
    page.resize(1280, 900).await;
    page.go(&format!("http://{}/", nodes.http_address(0))).await;
    page.wait_for("document.querySelectorAll('.node .state.good').length === 3").await;
    // The ring has a bar for each virtual node, and one band without a gap, because no replica is missing.
    page.wait_for("document.querySelectorAll('#ring .load[d^=M]').length === 64").await;
    page.wait_for("document.querySelectorAll('#ring .band.whole').length === 1").await;
    page.wait_for("document.querySelectorAll('#history .rate[d^=M]').length > 0").await;
    page.wait_for("document.querySelector('#verdict').textContent.endsWith('no problems')").await;
    assert_eq!(page.value("document.querySelector('#plan').hidden").await, true);
    assert_eq!(page.value("document.querySelector('#tracking').hidden").await, true);
    page.wait_for("document.querySelector('#tables').textContent.includes('carts')").await;
    // The key and its five siblings count once, although three nodes hold them.
    let cells = "[...document.querySelectorAll('#tables td')].map((cell) => cell.textContent)";
    let bytes = 14 + SCRIPT_KEY.len() + 5 * "value 0".len();
    page.wait_for(&format!("{cells}.slice(0, 3).join() === 'carts,1,{bytes} B'")).await;
    page.wait_for("document.querySelectorAll('.node .disk .meter').length === 3").await;
    assert_eq!(texts(&mut page, ".datacenter h3, .rack h4").await, ["local", "r1", "r2", "r3"]);
    assert_eq!(texts(&mut page, "#backup dd, #nodes-note").await, ["\u{2013}", "no schedule", ""]);
    for list in ["hot-keys", "large-sets"] {
        let key = format!("[...document.querySelectorAll('#{list} .key')]");
        page.wait_for(&format!("{key}.some((key) => key.textContent === {SCRIPT_KEY:?})")).await;
    }
    page.click("#large-sets .key").await;
    page.wait_for("document.querySelectorAll('#owners .replicas li').length === 3").await;
    assert_eq!(page.value("document.querySelector('#lookup-key').value").await, SCRIPT_KEY);
    // The key is shown as text and not interpreted.
    assert_eq!(page.value("document.title").await, "Quoit");
    assert_eq!(page.value("document.querySelectorAll('script').length").await, 1);
    assert_eq!(page.value("document.querySelectorAll('img').length").await, 0);
    save_screenshot(page.screenshot().await, "page-1280.png");

    page.click(".node[data-node=n2]").await;
    let address = format!("127.0.0.1:{}", nodes.base_port() + 1);
    page.wait_for(&format!("document.querySelector('#details').innerText.includes('{address}')"))
        .await;
    // The node has replicas of all virtual nodes.
    let marked = "[...document.querySelectorAll('#ring .share[stroke-opacity=\"1.00\"]')] \
                  .filter((path) => path.dataset.node === 'n2').length";
    assert_eq!(page.value(marked).await, 64);
    page.resize(390, 844).await;
    assert_eq!(page.value("document.documentElement.scrollWidth").await, 390);
    save_screenshot(page.screenshot().await, "page-390.png");
    page.click("#details .close").await;
    page.wait_for("document.querySelector('#details').hidden").await;
    assert_eq!(page.errors, [""; 0]);

    shows_thirty_nodes(&mut page).await;
    keeps_a_selected_command(&mut page).await;
    page.value("void (window.fetch = window.realFetch)").await;
    page.wait_for("document.querySelectorAll('.node').length === 3").await;
    page.wait_for("document.querySelector('#details').hidden").await;

    // The page must also report problems in a hidden tab.
    page.value(
        "Object.defineProperty(document, 'hidden', { get: () => true }); \
         document.dispatchEvent(new Event('visibilitychange'))",
    )
    .await;
    nodes.signal("n3", Signal::KILL);
    page.wait_for("document.querySelector('.node[data-node=n3].away') !== null").await;
    page.wait_for("document.querySelector('.problem')?.textContent.includes('n3')").await;
    page.wait_for("document.querySelector('#verdict.bad') !== null").await;
    assert!(
        page.value("document.title").await.as_str().is_some_and(|title| title.ends_with(") Quoit"))
    );
    page.wait_for("document.querySelectorAll('#ring .band.short').length === 1").await;
    page.wait_for("document.querySelector('#owners .away .dot.bad') !== null").await;
    let is_marked = "[...document.querySelectorAll('#history .event')] \
                     .some((event) => event.textContent === 'n3 down')";
    page.wait_for(is_marked).await;
    // A page that is opened later shows the event too.
    page.value("window.isOld = true").await;
    page.go(&format!("http://{}/", nodes.http_address(0))).await;
    page.wait_for(&format!("!window.isOld && {is_marked}")).await;
    assert_eq!(page.errors, [""; 0]);
    nodes.stop();
}

#[tokio::test]
async fn the_badge_is_not_green_while_the_own_node_is_away() {
    let Some(program) = browser::installed("the badge") else { return };
    let nodes = cluster().nodes(1).start();
    let mut page = Browser::open(program).await;
    page.go(&format!("http://{}/", nodes.http_address(0))).await;
    page.wait_for("document.querySelector('#verdict.good')").await;
    nodes.kill("n1");
    page.wait_for("document.querySelector('#live[data-state=lost]')").await;
    // A click shows the last state again.
    page.click(".node").await;
    assert_eq!(texts(&mut page, "#verdict:not(.good)").await, ["? state unknown"]);
    let _n1 = nodes.serve("n1");
    page.wait_for("document.querySelector('#verdict.good')").await;
}

/// Selects a command in a problem whose text changes with each answer, and before which other problems come and go.
async fn keeps_a_selected_command(page: &mut Browser) {
    page.value(
        "{ const thirty = window.fetch; window.answers = 0; window.fetch = async (...request) => { \
           const overview = await (await thirty(...request)).json(); answers += 1; \
           const passing = answers % 2 ? [{ nodes: [], what: 'passing', remedy: null }] : []; \
           const lasting = { nodes: ['n7'], what: `down for ${answers} s`, remedy: `wait ${answers} s, or run \\`quoit remove n7\\`` }; \
           return Response.json({ ...overview, problems: [...passing, lasting] }); }; }",
    )
    .await;
    page.wait_for("document.querySelector('.problem code')").await;
    page.value(
        "getSelection().selectAllChildren(document.querySelector('.problem code')); answers = 10",
    )
    .await;
    page.wait_for("/down for 1[3-9] s/.test(document.querySelector('#problems').textContent)")
        .await;
    assert_eq!(page.value("getSelection().toString()").await, "quoit remove n7");
}

/// The ids of the visible boxes whose table is wider than they are.
async fn cut_off_tables(page: &mut Browser) -> Value {
    page.value(
        "[...document.querySelectorAll('.scroll')] \
         .filter((box) => box.checkVisibility() && box.scrollWidth > box.clientWidth).map((box) => box.id)",
    )
    .await
}

/// Checks the page with the cluster that `thirty.js` describes.
async fn shows_thirty_nodes(page: &mut Browser) {
    // The details stay open while the list is arranged anew.
    page.click(".node[data-node=n2]").await;
    page.value(include_str!("page/thirty.js")).await;
    page.wait_for("document.querySelectorAll('.node').length === 30").await;
    page.wait_for("document.querySelector('[data-node=n2] + #details:not([hidden])')").await;
    assert_eq!(texts(page, ".datacenter h3").await, ["<b>east</b>", "constructor", "west"]);
    let west = ".datacenter:last-child";
    assert_eq!(texts(page, &format!("{west} h4")).await[1..], ["r2", "r10"]);
    let in_r10 = texts(page, &format!("{west} .rack:last-child .name b")).await;
    assert_eq!(in_r10, ["n1", "n4", "n7", "n10"]);
    let names = texts(page, ":is([data-node=n1], [data-node=n4]) .name b + span").await;
    assert!(names[0] == "db1.example.com" && names[1].starts_with("<img src=x>"), "{names:?}");
    let totals = texts(page, &format!("{west} .totals > span")).await;
    assert_eq!(totals[..2], ["1 of 10 nodes down", "900 requests/s"]);
    assert_eq!(texts(page, ".node:has(.state.warn) b, .node.away b").await, ["n12", "n7"]);
    assert_eq!(
        texts(page, ".node:has(.disk.high) b, .node:has(.p99.high) b").await,
        ["n12", "n13"]
    );
    assert_eq!(
        texts(page, "[data-node=n12] .disk > span").await,
        ["95\u{a0}%", "", "5.0 GiB free"]
    );
    assert_eq!(texts(page, "[data-node=n30] .disk > span").await, ["not reported"]);
    let note = texts(page, "#nodes-note").await.concat();
    assert!(note.contains("0.0.1 on n30") && note.contains("unknown for n30"), "{note}");
    assert_eq!(
        texts(page, "#backup.failed dd").await,
        ["13\u{a0}h\u{a0}5\u{a0}min ago", "late; due every 6\u{a0}h"]
    );
    let indexes = "<i>by-user, by-day (filling 42\u{a0}%)";
    assert_eq!(
        texts(page, "#tracked td").await[..5],
        ["orders", "active", indexes, "2\u{a0}min\u{a0}5\u{a0}s", "3.0 KiB"]
    );
    assert_eq!(
        texts(page, "#job-list td").await,
        ["expiry", "orders", "n2", "failing", "7 items read", "no <i>key</i>"]
    );
    assert_eq!(texts(page, "#problems summary").await, ["3 more problems"]);
    assert_eq!(texts(page, "main img, h3 b, h4 i, #tracked i").await, [""; 0]);
    page.resize(360, 800).await;
    assert_eq!(cut_off_tables(page).await, serde_json::json!([]));
    save_screenshot(page.screenshot().await, "page-360.png");
    for width in [360, 390, 940, 1200] {
        page.resize(width, 900).await;
        assert_eq!(page.value("document.documentElement.scrollWidth").await, width);
        let overflows = "[...document.querySelectorAll('.node, .rack')] \
                         .some((part) => part.scrollWidth > part.clientWidth)";
        assert_eq!(page.value(overflows).await, false, "at {width} pixels");
    }
    // A problem leads to its node, also in a datacenter that was closed.
    page.click(".datacenter:nth-child(2) h3").await;
    page.wait_for("!document.querySelector('[data-node=n12]').closest('details').open").await;
    page.click(".problem button").await;
    page.wait_for("document.querySelector('[open] [data-node=n12] + #details:not([hidden])')")
        .await;
    save_screenshot(page.screenshot().await, "page-30-nodes.png");
}

/// The text of each element that a selector finds.
async fn texts(page: &mut Browser, selector: &str) -> Vec<String> {
    let all = format!("[...document.querySelectorAll({selector:?})].map((it) => it.textContent)");
    serde_json::from_value(page.value(&all).await).expect("a list of texts")
}

/// Saves a screenshot in the target directory, for people who want to see it.
fn save_screenshot(png: Vec<u8>, name: &str) {
    assert!(png.starts_with(b"\x89PNG") && png.len() > 10_000, "{} bytes", png.len());
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name);
    std::fs::write(&path, png).expect("cargo made the directory");
    eprintln!("{}", path.display());
}
