//! The page of a table, in a browser.

use std::collections::BTreeSet;

use serde_json::json;

use super::{SCRIPT_KEY, SCRIPT_KEY_ENCODED, save_screenshot, texts};
use crate::cluster;
use crate::http::browser::{self, Browser};
use crate::http::tenants::run;
use crate::http::{Http, Up};

/// Notes the method and the address of each request of the page in `window.sent`.
const NOTE_REQUESTS: &str = "{ const real = fetch; window.sent = []; window.fetch = (address, options) => \
    { sent.push(`${options.method} ${address}`); return real(address, options); }; }";
/// The keys in a list of items.
pub(super) const KEYS: &str = "#items td:first-child a";

#[tokio::test]
async fn a_browser_pages_through_a_table_and_shows_siblings_as_text() {
    let Some(program) = browser::installed("the page of a table") else { return };
    let nodes = cluster().nodes(1).start();
    run(&nodes, "tables create carts --policy siblings --max-bytes 1G");
    let names: BTreeSet<String> = (0..30).map(|number| format!("user-{number}")).collect();
    for name in &names {
        put(&nodes, &format!("carts/keys/{name}"), format!("cart of {name}").as_bytes()).await;
    }
    let mut page = Browser::open(program).await;
    page.resize(1280, 900).await;
    page.go(&format!("http://{}/", nodes.http_address(0))).await;
    page.wait_for("document.querySelector('#tables a')?.checkVisibility()").await;
    page.value(NOTE_REQUESTS).await;
    // The link keeps the keyboard's focus, although the rates beside it change.
    page.value("document.querySelector('#tables a').focus()").await;
    nodes.ask("GET", "/v1/tables/carts/keys/user-0", &[], b"").await;
    page.wait_for("sent.length > 2").await;
    page.press_enter().await;
    wait_for_items(&mut page, "cart of").await;
    assert_eq!(page.value("document.title").await, "carts \u{2013} Quoit");
    wait_for_fact(&mut page, "Policy", "siblings").await;
    wait_for_fact(&mut page, "Quota of the size", "1.0 GiB in all replicas").await;

    pages_have_each_key_once(&mut page, &names).await;
    the_refresh_changes_only_the_facts(&nodes, &mut page).await;
    siblings_are_text_side_by_side(&nodes, &mut page).await;
    binary_and_large_data_is_shown_in_parts(&nodes, &mut page).await;
    assert_eq!(page.value("sent.filter((it) => !it.startsWith('GET '))").await, json!([]));

    // Rates come only with the refresh, which must have seen the table to notice its end.
    page.wait_for("/Reads.s\\d/.test(document.querySelector('#usage').textContent)").await;
    run(&nodes, "tables drop blobs --yes");
    wait_for_text(&mut page, "#table-page", "The cluster has no table with this name.").await;
    assert_no_script_failed(&page);
    nodes.stop();
}

async fn pages_have_each_key_once(page: &mut Browser, names: &BTreeSet<String>) {
    let first = texts(page, KEYS).await;
    let values: Vec<String> = first.iter().map(|name| format!("cart of {name}")).collect();
    assert_eq!(texts(page, "#items .previews").await, values);
    save_screenshot(page.screenshot().await, "table-list.png");
    page.value("document.querySelector('#items [rel=next]').focus()").await;
    page.press_enter().await;
    wait_for_items(page, "First page").await;
    assert_eq!(page.value("document.activeElement.id").await, "items-heading");
    let second = texts(page, KEYS).await;
    assert_eq!((first.len(), second.len()), (25, 5));
    assert_eq!(&BTreeSet::from_iter([first.clone(), second].concat()), names);
    assert_eq!(texts(page, "#items [rel=next]").await, [""; 0]);
    page.value("history.back()").await;
    wait_for_items(page, "Next page").await;
    assert_eq!(texts(page, KEYS).await, first);
}

async fn the_refresh_changes_only_the_facts(nodes: &Up, page: &mut Browser) {
    page.type_in("#search-key", "half a k").await;
    page.value("sent.length = 0").await;
    run(nodes, "tables alter carts --max-rate 7777");
    wait_for_fact(page, "Quota of the rate", "7,777 units/s").await;
    assert_eq!(page.value("sent.filter((it) => !it.includes('cluster.json'))").await, json!([]));
    assert_eq!(page.value("document.activeElement.value").await, "half a k");
    page.press_enter().await;
    wait_for_items(page, "The key has no value.").await;
}

async fn siblings_are_text_side_by_side(nodes: &Up, page: &mut Browser) {
    let key = format!("{SCRIPT_KEY}/?#&sort=%41+\u{e9}");
    let path = format!("carts/keys/{SCRIPT_KEY_ENCODED}%2F%3F%23%26sort=%2541+%C3%A9");
    put(nodes, &path, SCRIPT_KEY.as_bytes()).await;
    put(nodes, &format!("{path}?ttl=3600"), "two\nlines\u{202e}".as_bytes()).await;
    put(nodes, &format!("{path}?sort=a%26b"), b"below").await;
    find(page, &key).await;
    wait_for_items(page, "Sibling 2 of 2").await;
    let mut values = texts(page, ".sibling pre").await;
    values.sort();
    assert_eq!(values, [SCRIPT_KEY, "two\nlines\\u{202e}"]);
    assert_eq!(texts(page, ".sibling .facts-line").await.concat().matches("expires 2").count(), 1);
    assert_eq!(page.value("document.querySelectorAll('script, img').length").await, 1);
    let is_beside = "document.querySelector('.sibling').offsetTop === \
                     document.querySelector('.sibling + .sibling').offsetTop";
    assert_eq!(page.value(is_beside).await, true);
    page.prefer_dark().await;
    save_screenshot(page.screenshot().await, "table-siblings.png");
    assert_fits_a_phone(page, "table-siblings-390.png").await;

    // The address alone leads to the same item.
    page.click(KEYS).await;
    page.wait_for("document.querySelector('#items pre')?.textContent === 'below'").await;
    let link = page.value("location.href").await;
    page.go("about:blank").await;
    page.go(link.as_str().expect("an address")).await;
    page.wait_for("document.querySelector('#items pre')?.textContent === 'below'").await;
    let typed = "[...document.querySelectorAll('#search > input')].map((it) => it.value)";
    assert_eq!(page.value(typed).await, json!([key, "a&b"]));
    page.value(NOTE_REQUESTS).await;
}

async fn binary_and_large_data_is_shown_in_parts(nodes: &Up, page: &mut Browser) {
    let long_key = "k".repeat(4_000);
    run(nodes, "tables create blobs");
    put(nodes, "blobs/keys/%FF%00", b"\x00\xffA").await;
    put(nodes, &format!("blobs/keys/{long_key}"), &vec![b'v'; 300_000]).await;
    put(nodes, "blobs/keys/nothing", b"").await;
    put(nodes, "blobs/keys/%2E%2E", b"dots").await;
    go_to(page, "table=blobs").await;
    wait_for_items(page, "0x00ff41").await;
    for shown in ["0xff00", "more than 256 KiB", "empty", "cannot request the names . and .."] {
        wait_for_items(page, shown).await;
    }
    assert_fits_a_phone(page, "table-blobs-390.png").await;
    page.click("#items a[href$=kkk]").await;
    wait_for_items(page, "293 KiB").await;
    for length in [8_192, 65_536] {
        assert_eq!(texts(page, "#items pre").await.concat().len(), length);
        page.click("#items .more").await;
    }
    assert_eq!(texts(page, "#items pre").await.concat().len(), 300_000);

    page.click("#search-hex").await;
    find(page, "fg").await;
    assert_eq!(page.value("document.querySelector('#search-key').validity.valid").await, false);
    find(page, "ff 00").await;
    wait_for_items(page, "00 ff 41").await;
    assert_eq!(page.value("location.hash").await, "#table=blobs&key=%FF%00");

    // A page of large items ends early, and the next page has the rest.
    for sort in ["a", "b", "c"] {
        put(nodes, &format!("blobs/keys/big?sort={sort}"), &vec![b'v'; 2_200_000]).await;
    }
    go_to(page, "table=blobs&key=big").await;
    wait_for_items(page, "Next page").await;
    assert_eq!(texts(page, KEYS).await, ["a", "b"]);
    page.click("#items [rel=next]").await;
    wait_for_items(page, "First page").await;
    assert_eq!(texts(page, KEYS).await, ["c"]);
}

#[tokio::test]
async fn a_browser_shows_each_kind_of_table() {
    let Some(program) = browser::installed("the page of a table") else { return };
    let nodes = cluster().nodes(1).start();
    run(&nodes, "tables create words --ordered");
    run(&nodes, "volume create disk --size 1MiB");
    let mut page = Browser::open(program).await;
    page.resize(1280, 900).await;
    page.go(&format!("http://{}/#table=words", nodes.http_address(0))).await;
    wait_for_items(&mut page, "The table is empty.").await;
    for word in ["pear", "fig", "peach"] {
        put(&nodes, &format!("words/keys/{word}"), b"fruit").await;
    }
    page.click("#read-again").await;
    wait_for_items(&mut page, "Keys ascend.").await;
    assert_eq!(texts(&mut page, KEYS).await, ["fig", "peach", "pear"]);
    page.type_in("#search-key", "pe").await;
    page.click("#search-prefix").await;
    wait_for_text(&mut page, "#items-heading", "begin with pe").await;
    wait_for_items(&mut page, "fruit").await;
    assert_eq!(texts(&mut page, KEYS).await, ["peach", "pear"]);

    shows_a_table_with_a_schema(&nodes, &mut page).await;
    shows_a_bucket(&nodes, &mut page).await;

    go_to(&mut page, "table=disk").await;
    wait_for_items(&mut page, "cannot be listed").await;
    wait_for_fact(&mut page, "Kind", "volumes").await;
    go_to(&mut page, &format!("table={SCRIPT_KEY_ENCODED}")).await;
    wait_for_text(&mut page, "#table-page", "The cluster has no table with this name.").await;
    assert_eq!(texts(&mut page, "#table-name").await, [SCRIPT_KEY]);
    page.click("#table-page [href='#all-tables']").await;
    wait_for_text(&mut page, "#catalog", "words").await;
    assert_eq!(texts(&mut page, "#catalog a").await, ["disk", "files", "stock", "words"]);
    page.click("#catalog-page [href='#']").await;
    wait_for_text(&mut page, "#tracked", "stock").await;
    assert_no_script_failed(&page);
    nodes.stop();
}

async fn shows_a_table_with_a_schema(nodes: &Up, page: &mut Browser) {
    run(nodes, "tables create stock --key id:B --sort day:N --ttl-attribute until --feed on");
    run(nodes, "index create stock by-shop --partition shop:S --keys-only");
    let digits = "12345678901234567890123456789012345678";
    let item = json!({
        "exact": { "N": digits },
        "shop": { "S": "<b>north</b>" },
        "tags": { "M": { "all": { "L": [{ "NULL": true }, { "BOOL": false }, { "SS": ["x"] }] } } },
        "until": { "N": "4102444800" },
    });
    for day in 1..=27 {
        put(nodes, &format!("stock/keys/%2F%2B8=?sort={day}"), item.to_string().as_bytes()).await;
    }
    go_to(page, "table=stock").await;
    wait_for_items(page, digits).await;
    wait_for_fact(page, "Sort key", "day:N").await;
    wait_for_fact(page, "Expiry", "by until").await;
    page.wait_for("/Lag\\d/.test(document.querySelector('#derived-pairs').textContent)").await;
    wait_for_text(page, "#indexes", "by-shop\tactive").await;
    let index = texts(page, "#indexes td").await;
    assert_eq!(index[2..6], ["global", "shop:S", "\u{2013}", "keys"]);
    page.resize(360, 800).await;
    assert_eq!(super::cut_off_tables(page).await, json!([]));
    save_screenshot(page.screenshot().await, "table-360.png");
    page.resize(1280, 900).await;

    find(page, "/+8=").await;
    wait_for_text(page, "#items-heading", "/+8=").await;
    wait_for_items(page, "Next page").await;
    assert_eq!(texts(page, KEYS).await, Vec::from_iter((1..=25).map(|day| day.to_string())));
    page.click("#items [rel=next]").await;
    wait_for_items(page, "First page").await;
    assert_eq!(texts(page, KEYS).await, ["26", "27"]);
    page.click(KEYS).await;
    wait_for_items(page, "Attribute").await;
    wait_for_items(page, "expires 2100-01-01 00:00:00 UTC").await;
    let tags = r#"{all: [null, false, {"x"}]}"#;
    let values = ["/+8=", "26", digits, "<b>north</b>", tags, "4102444800"];
    assert_eq!(texts(page, "#items pre").await, values);
    save_screenshot(page.screenshot().await, "table-item.png");
    assert_fits_a_phone(page, "table-item-390.png").await;
    page.type_in("#search-sort", "monday").await;
    page.press_enter().await;
    wait_for_items(page, "is no value for day:N").await;
}

async fn shows_a_bucket(nodes: &Up, page: &mut Browser) {
    run(nodes, "buckets create files");
    let headers = [("content-type", "text/html"), ("quoit-meta-owner", "<i>ann")];
    // The first 64 KiB end within a letter.
    let body = format!("<h1>.{}", "\u{e9}".repeat(40_000));
    let path = "/v1/buckets/files/objects/a%2F..%2Fb.html";
    assert_eq!(nodes.ask("PUT", path, &headers, body.as_bytes()).await.status, 204);
    go_to(page, "table=files").await;
    wait_for_items(page, "text/html").await;
    assert_eq!(texts(page, KEYS).await, ["a/../b.html"]);
    page.click(KEYS).await;
    wait_for_items(page, "<h1>.\u{e9}").await;
    wait_for_items(page, "only the first 64.0 KiB").await;
    wait_for_fact(page, "Size", "78.1 KiB").await;
    wait_for_fact(page, "Metadata owner", "<i>ann").await;
    find(page, "other").await;
    wait_for_items(page, "no object with this key").await;
}

#[tokio::test]
async fn a_browser_shows_only_the_items_that_the_role_may_read() {
    let Some(program) = browser::installed("the page of a table") else { return };
    let nodes = cluster().nodes(1).start();
    for table in ["carts", "wages"] {
        run(&nodes, &format!("tables create {table} --policy register --feed on"));
        put(&nodes, &format!("{table}/keys/ann"), format!("private {table}").as_bytes()).await;
    }
    let monitor = run(&nodes, "token create grafana --role monitor");
    let clerk = run(&nodes, "token create clerk --role read-only --table wages");
    let mut page = Browser::open(program).await;
    page.resize(1280, 900).await;
    page.go(&format!("http://{}/#table=wages&key=ann", nodes.http_address(0))).await;
    enter_token(&mut page, &monitor).await;
    wait_for_items(&mut page, "grafana may not read table wages").await;
    wait_for_fact(&mut page, "Policy", "register").await;
    assert_eq!(page.value("document.body.textContent.includes('private')").await, false);

    page.click("#items .other-token").await;
    enter_token(&mut page, &clerk).await;
    wait_for_items(&mut page, "private wages").await;
    wait_for_fact(&mut page, "Lag", "needs a role for the whole cluster").await;
    page.value(NOTE_REQUESTS).await;
    page.click("#table-page [href='#']").await;
    wait_for_text(&mut page, "#catalog", "wages").await;
    assert_eq!(texts(&mut page, "#catalog a").await, ["wages"]);
    go_to(&mut page, "table=carts").await;
    wait_for_items(&mut page, "clerk may not read table carts").await;
    assert_eq!(page.value("document.body.textContent.includes('private')").await, false);
    // Each refusal is a line in the audit log.
    assert_eq!(page.value("sent.filter((it) => it.includes('cluster.json'))").await, json!([]));

    run(&nodes, "token delete clerk");
    go_to(&mut page, "table=wages").await;
    wait_for_text(&mut page, "#token-form", "does not accept the token").await;
    assert_no_script_failed(&page);
    nodes.stop();
}

#[tokio::test]
async fn a_browser_shows_the_definition_but_no_items_if_the_node_serves_no_data() {
    let Some(program) = browser::installed("the page of a table") else { return };
    let launcher = cluster().nodes(1);
    launcher.edit_config("n1", |text| {
        // The S3 endpoint serves data too.
        let (before, s3) = text.split_once("[s3]").expect("the node serves S3");
        let after = s3.split_once("\n[").expect("more sections follow").1;
        format!("{}[{after}", before.replace("data = true", "data = false"))
    });
    let nodes = launcher.start();
    run(&nodes, "tables create sessions --ttl 2h --max-rate 500");
    let mut page = Browser::open(program).await;
    page.go(&format!("http://{}/#table=sessions", nodes.http_address(0))).await;
    wait_for_items(&mut page, "This node serves no data by HTTP.").await;
    wait_for_fact(&mut page, "Expiry", "after 2\u{a0}h").await;
    wait_for_fact(&mut page, "Quota of the rate", "500 units/s").await;
    assert_eq!(page.value("document.querySelector('#search').hidden").await, true);
    assert_no_script_failed(&page);
    nodes.stop();
}

/// Writes a value without a context. The path begins with the name of the table.
pub(super) async fn put(nodes: &Up, path: &str, value: &[u8]) {
    let answer = nodes.ask("PUT", &format!("/v1/tables/{path}"), &[], value).await;
    assert!(answer.status < 300, "{answer:?}");
}

pub(super) async fn go_to(page: &mut Browser, fragment: &str) {
    page.value(&format!("location.hash = {fragment:?}")).await;
}

async fn find(page: &mut Browser, key: &str) {
    page.type_in("#search-key", key).await;
    page.press_enter().await;
}

pub(super) async fn enter_token(page: &mut Browser, token: &str) {
    wait_for_text(page, "#token-form", "Enter a token").await;
    page.type_in("#token", token).await;
    page.press_enter().await;
}

/// Waits until an element is visible, and shows a text.
pub(super) async fn wait_for_text(page: &mut Browser, selector: &str, text: &str) {
    let is_shown =
        format!("(it) => it.checkVisibility() && it.innerText.includes({})", json!(text));
    page.wait_for(&format!("[...document.querySelectorAll({selector:?})].some({is_shown})")).await;
}

/// Waits until all items are read, and have a text.
pub(super) async fn wait_for_items(page: &mut Browser, text: &str) {
    wait_for_text(page, "#items[aria-busy=false]", text).await;
}

/// Waits until the page shows a fact with this name and this value.
async fn wait_for_fact(page: &mut Browser, name: &str, value: &str) {
    wait_for_text(page, "#table-page .pairs > div", &format!("{name}\n{value}")).await;
}

async fn assert_fits_a_phone(page: &mut Browser, screenshot: &str) {
    page.resize(390, 844).await;
    assert_eq!(page.value("document.documentElement.scrollWidth").await, 390);
    save_screenshot(page.screenshot().await, screenshot);
    page.resize(1280, 900).await;
}

/// Checks that no script has failed or broken the content security policy. The browser also reports each status from 400 on.
#[track_caller]
pub(super) fn assert_no_script_failed(page: &Browser) {
    let mut errors = page.errors.iter();
    assert_eq!(errors.find(|error| !error.contains("responded with a status of 4")), None);
}
