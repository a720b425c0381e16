//! Tokens and roles: what the page and its requests show to each.

use quoit_sandbox::until_async;

use super::tables::{
    assert_no_script_failed, enter_token, go_to, put, wait_for_items, wait_for_text,
};
use super::{save_screenshot, texts};
use crate::http::browser::{self, Browser};
use crate::http::tenants::run;
use crate::http::{Http, client};
use crate::{cluster, shared_cluster};

#[tokio::test]
async fn a_tenant_finds_no_name_of_another_tenant_by_http() {
    let nodes = cluster().nodes(1).start();
    run(&nodes, "tables create secret-table --key secret_key:S --max-bytes 30G");
    run(&nodes, "index create secret-table secret-index --partition secret_field:S");
    run(&nodes, "buckets create secret-bucket");
    run(&nodes, "tables create games-scores");
    let token =
        format!("Bearer {}", run(&nodes, "token create games --role admin --table games-*"));
    let headers = [("authorization", token.as_str()), ("content-type", "application/json")];
    let transaction = r#"{"actions": [{"op": "get", "table": "games-none", "key": "k"}]}"#;
    for (method, path, body, status) in [
        ("GET", "/v1/tables", "", 200),
        ("GET", "/v1/tables?size=true", "", 200),
        ("GET", "/v1/tables/games-none", "", 404),
        ("PATCH", "/v1/tables/games-none", "{}", 404),
        ("GET", "/v1/tables/games-none/keys/k", "", 404),
        ("GET", "/v1/tables/games-none/indexes", "", 404),
        ("GET", "/v1/tables/games-none/watch", "", 404),
        ("GET", "/v1/buckets/games-none/objects/k", "", 404),
        ("POST", "/v1/transactions", transaction, 404),
        ("GET", "/ui/cluster.json", "", 403),
        ("GET", "/metrics", "", 200),
    ] {
        let answer = nodes.ask(method, path, &headers, body.as_bytes()).await;
        let text = String::from_utf8_lossy(&answer.body);
        assert!(
            answer.status == status && !text.contains("secret-") && !text.contains("secret_"),
            "{path}: {answer:?}"
        );
    }
    let own = nodes.ask("GET", "/v1/tables", &headers, b"").await.json();
    assert_eq!(own["tables"][0]["name"], "games-scores");
    // The refusal is the same whether the table exists or not.
    let [existing, missing] = [
        nodes.ask("GET", "/v1/tables/secret-table", &headers, b"").await.json().to_string(),
        nodes.ask("GET", "/v1/tables/secret-other", &headers, b"").await.json().to_string(),
    ];
    assert_eq!(existing, missing.replace("other", "table"));

    let monitor = format!("Bearer {}", run(&nodes, "token create grafana --role monitor"));
    let metrics = async |headers: &[(&str, &str)]| {
        let answer = nodes.ask("GET", "/metrics", headers, b"").await;
        let text = String::from_utf8_lossy(&answer.body);
        assert!(text.contains("\nquoit_serving 1\n") && text.ends_with("# EOF\n"), "{answer:?}");
        text.into_owned()
    };
    until_async("a monitor sees the tables", async || {
        metrics(&[("authorization", &monitor)]).await.contains("quoit_table_full{table_id=")
    })
    .await;
    for headers in [&headers[..], &[]] {
        let text = metrics(headers).await;
        assert!(!text.contains("table_id"), "{text}");
    }
    let wrong = nodes.ask("GET", "/metrics", &[("authorization", "Bearer wrong")], b"").await;
    assert_eq!(wrong.problem(), (401, "unauthorized".into()));
}

#[tokio::test]
async fn a_cluster_without_tokens_shows_all_metrics_under_any_host_name() {
    let nodes = shared_cluster();
    run(&nodes, "tables create scraped --max-bytes 30G");
    let request = "GET /metrics HTTP/1.1\r\nhost: node.example\r\nconnection: close\r\n\r\n";
    until_async("the table has a series", async || {
        client::send_raw(nodes.http_address(0), request)
            .await
            .contains("quoit_table_full{table_id=")
    })
    .await;
}

#[tokio::test]
async fn a_browser_takes_changes_and_forgets_tokens() {
    let Some(program) = browser::installed("tokens in the web page") else { return };
    let nodes = cluster().nodes(1).start();
    run(&nodes, "tables create carts");
    put(&nodes, "carts/keys/ann", b"private").await;
    let monitor = run(&nodes, "token create grafana --role monitor");
    let clerk = run(&nodes, "token create clerk --role read-only --table carts");
    let mut page = Browser::open(program).await;
    page.resize(360, 800).await;
    page.go(&format!("http://{}/", nodes.http_address(0))).await;
    enter_token(&mut page, &format!("\u{201c}{monitor}\u{201d}")).await;
    wait_for_text(&mut page, "#token-form", "This is no token").await;
    // An earlier release has stored such a text.
    page.value("sessionStorage.setItem('quoit-token', '\u{201c}'); window.isOld = true").await;
    page.go(&format!("http://{}/", nodes.http_address(0))).await;
    page.wait_for("!window.isOld").await;

    enter_token(&mut page, &monitor).await;
    for list in ["#hot-keys", "#slow-keys", "#large-sets"] {
        wait_for_text(&mut page, list, "This role may not see keys.").await;
    }
    page.wait_for("document.querySelector('#verdict.good')?.checkVisibility()").await;
    run(&nodes, "token delete grafana");
    wait_for_text(&mut page, "#token-form", "does not accept the token").await;
    assert_eq!(page.value("document.querySelector('#verdict').checkVisibility()").await, false);

    enter_token(&mut page, &clerk).await;
    wait_for_text(&mut page, "#catalog", "carts").await;
    assert_eq!(texts(&mut page, "#catalog-page .wrong").await, [""; 0]);
    assert_eq!(page.value("document.documentElement.scrollWidth").await, 360);
    save_screenshot(page.screenshot().await, "page-tenant-360.png");
    page.click("#change-token").await;
    enter_token(&mut page, &clerk).await;
    go_to(&mut page, "table=carts").await;
    wait_for_items(&mut page, "private").await;

    page.loads = 0;
    page.click("#sign-out").await;
    page.wait_for_load().await;
    wait_for_text(&mut page, "#token-form", "Enter a token").await;
    let is_left = "sessionStorage.length > 0 || document.body.textContent.includes('private')";
    assert_eq!(page.value(is_left).await, false);
    assert_no_script_failed(&page);
}
