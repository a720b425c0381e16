//! The lists of a table's page: paging, the way back, quotas, and texts of many scripts.

use super::tables::{KEYS, assert_no_script_failed, go_to, put, wait_for_items, wait_for_text};
use super::{save_screenshot, texts};
use crate::cluster;
use crate::http::browser::{self, Browser};
use crate::http::tenants::run;
use crate::http::{Http, LINES, Up};

/// Creates a table with keys from `k00` on.
async fn fill(nodes: &Up, table: &str, count: usize, value: &str) {
    run(nodes, &format!("tables create {table}"));
    let line = |number| format!(r#"{{"op":"put","key":"k{number:02}","value":"{value}"}}"#);
    let lines = Vec::from_iter((0..count).map(line)).join("\n");
    let answer =
        nodes.ask("POST", &format!("/v1/tables/{table}/batch"), &LINES, lines.as_bytes()).await;
    assert!(answer.lines().iter().all(|line| line["status"] == 204), "{answer:?}");
}

/// Clicks a link of the pager, and returns the keys of the page to which it leads.
async fn turn(page: &mut Browser, rel: &str) -> Vec<String> {
    page.value("window.oldPager = document.querySelector('.pager')").await;
    page.click(&format!("#items [rel={rel}]")).await;
    page.wait_for("!oldPager.isConnected").await;
    wait_for_items(page, "order of the ring").await;
    texts(page, KEYS).await
}

#[tokio::test]
async fn a_browser_pages_both_ways_and_returns_to_its_place() {
    let Some(program) = browser::installed("paging in the web page") else { return };
    let nodes = cluster().nodes(1).start();
    fill(&nodes, "three-pages", 75, &"long value ".repeat(12)).await;
    let mut page = Browser::open(program).await;
    page.resize(360, 600).await;
    page.go(&format!("http://{}/#table=three-pages", nodes.http_address(0))).await;
    wait_for_items(&mut page, "Next page").await;
    let first = texts(&mut page, KEYS).await;
    let second = turn(&mut page, "next").await;
    assert_eq!(turn(&mut page, "next").await.len(), 25);
    assert_eq!(texts(&mut page, ".pager a").await, ["First page", "Previous page"]);
    assert_eq!(turn(&mut page, "prev").await, second);

    // The click happens in the middle of the screen.
    page.click("#items tr:nth-child(18) a").await;
    wait_for_items(&mut page, "written").await;
    page.value("history.back()").await;
    wait_for_items(&mut page, "Previous page").await;
    assert_eq!(page.value("document.activeElement.textContent").await, second[17]);
    let top = page.value("document.activeElement.getBoundingClientRect().top").await;
    assert!(top.as_f64().is_some_and(|top| (270.0..300.0).contains(&top)), "{top}");
    assert_eq!(turn(&mut page, "prev").await, first);
    assert_eq!(texts(&mut page, ".pager a").await, ["Next page"]);
    assert_no_script_failed(&page);
}

#[tokio::test]
#[ignore = "slow: .ci/deep stories"]
async fn a_browser_waits_for_the_rate_of_a_table() {
    let Some(program) = browser::installed("the web page under a quota") else { return };
    let nodes = cluster().nodes(1).start();
    fill(&nodes, "limited", 25, "apples").await;
    run(&nodes, "tables alter limited --max-rate 3");
    let mut page = Browser::open(program).await;
    page.go(&format!("http://{}/#table=limited", nodes.http_address(0))).await;
    wait_for_items(&mut page, "apples").await;
    assert_eq!(texts(&mut page, "#items td.value-cell").await, ["apples"; 25]);
    assert!(
        page.errors.iter().any(|error| error.contains("status of 429")),
        "nothing was throttled"
    );
}

#[tokio::test]
async fn a_browser_escapes_only_characters_that_could_deceive() {
    let Some(program) = browser::installed("texts in the web page") else { return };
    let nodes = cluster().nodes(1).start();
    run(&nodes, "tables create texts");
    let persian = "\u{645}\u{6cc}\u{200c}\u{62e}\u{648}\u{627}\u{647}\u{645}";
    let emoji = "\u{1f469}\u{1f3fd}\u{200d}\u{1f4bb} \u{1f3f3}\u{fe0f}\u{200d}\u{1f308} \
                 \u{1f3f4}\u{e0067}\u{e0062}\u{e0073}\u{e0063}\u{e0074}\u{e007f}";
    let ordinary = format!("{persian}.\u{200f}\r\n{emoji}\r\nend\r\n");
    let key = String::from_iter(persian.bytes().map(|byte| format!("%{byte:02X}")));
    put(&nodes, &format!("texts/keys/{key}"), ordinary.as_bytes()).await;
    put(&nodes, "texts/keys/ad%E2%80%8Dmin", "a\rb\u{200c}\u{200e}\u{202e}\u{e0067}".as_bytes())
        .await;
    let mut page = Browser::open(program).await;
    page.resize(1280, 900).await;
    page.go(&format!("http://{}/#table=texts", nodes.http_address(0))).await;
    wait_for_items(&mut page, emoji).await;
    let mut keys = texts(&mut page, KEYS).await;
    keys.sort();
    assert_eq!(keys, ["ad\\u{200d}min", persian]);
    go_to(&mut page, &format!("table=texts&key={key}")).await;
    wait_for_items(&mut page, "written").await;
    assert_eq!(texts(&mut page, "#items pre").await, [ordinary]);
    save_screenshot(page.screenshot().await, "table-scripts.png");
    go_to(&mut page, "table=texts&key=ad%E2%80%8Dmin").await;
    wait_for_text(&mut page, "#items pre", r"a\u{d}b\u{200c}\u{200e}\u{202e}\u{e0067}").await;
    assert_no_script_failed(&page);
}
