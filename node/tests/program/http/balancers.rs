//! What a load balancer expects of a node. `.ci/balancers.sh` has the real ones.

use tokio::net::{TcpSocket, TcpStream};

use super::tenants::{Tenant, run, status_after, wait_for_audit};
use super::*;

/// Waits for the statuses of `/readyz`, of `?full`, of `?serving`, and of the probe on the port of S3.
async fn wait_for_probes(up: &Up, expected: [u16; 4]) {
    let http = up.http_address(0);
    let probes = [
        (http, "/readyz"),
        (http, "/readyz?full"),
        (http, "/readyz?serving"),
        (up.s3_address(0), "/readyz"),
    ];
    until_async("the probes answer as expected", async || {
        let asked = probes.map(|(address, path)| ask(address, client::request("GET", path), ""));
        let statuses =
            Vec::from_iter(futures_util::future::join_all(asked).await.iter().map(|it| it.status));
        wanted(statuses, |it| *it == expected)
    })
    .await;
}

#[tokio::test]
async fn a_new_cluster_has_all_features_with_two_nodes_and_one_alone_fails_its_probes() {
    let up = cluster().start();
    up.kill("n3");
    for line in ["tables create items --key id:S", "buckets create files"] {
        run(&up, line);
    }
    up.fails(&["access", "grant", "shop", "--role", "admin", "--table", "shop-*"], 4, "is decided");
    wait_for_probes(&up, [200; 4]).await;
    up.kill("n2");
    wait_for_probes(&up, [200, 503, 503, 503]).await;
    let _n2 = up.serve("n2");
    wait_for_probes(&up, [200; 4]).await;
}

#[tokio::test]
async fn a_stopping_node_fails_its_probes_then_closes_its_ports_and_then_ends_its_transfers() {
    let up = cluster().nodes(1).configure("[http]", "stop_notice_seconds = 5").start();
    run(&up, "buckets create files");
    wait_for_probes(&up, [200; 4]).await;
    let shop = Tenant::new(&up, "shop");
    up.signal("n1", Signal::TERM);
    wait_for_probes(&up, [503; 4]).await;
    let (mut upload, _) = shop.open("PUT /v1/buckets/files/objects/a", 1).await;
    until_async("the port is closed", async || {
        TcpStream::connect(up.http_address(0)).await.is_err()
    })
    .await;
    assert_eq!(status_after(&mut upload, "x").await, "204");
}

#[tokio::test]
async fn only_trusted_proxies_use_plain_http_and_name_their_clients() {
    let up = cluster()
        .nodes(1)
        .configure("[http]", "trusted_proxies = ['127.0.0.2']\nplain_from_proxies = true")
        .start();
    let ask_from = async |host: u8, authorization: &str| {
        let socket = TcpSocket::new_v4().expect("a socket");
        socket.bind(([127, 0, 0, host], 0).into()).expect("it is loopback");
        let stream = socket.connect(up.http_address(0)).await.expect("it listens");
        let request = client::request("GET", "/v1/tables").header("authorization", authorization);
        client::ask_on(
            stream,
            up.http_address(0),
            request.header("x-forwarded-for", "192.0.2.1, 192.0.2.7"),
            "",
        )
        .await
    };
    assert_eq!(ask_from(2, "Bearer guessed").await.status, 401, "also before the first token");
    wait_for_audit(&up, &[r#""address":"192.0.2.7:0""#, "unauthenticated"]);
    let shop = Tenant::new(&up, "shop --role read-only");
    assert_eq!(ask_from(2, &shop.authorization).await.status, 200);
    assert_eq!(ask_from(1, &shop.authorization).await.problem().1, "https-required");
}
