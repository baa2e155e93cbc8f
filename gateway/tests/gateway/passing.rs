//! Requests that go well.

use crate::rig::{FAULT, OK, Replica, Rig, Wire, assert_has, counts, service, until};
use muster_documents::services::gateway::{GatewayCanaryDoc, GatewayServiceDoc};
use muster_model::services::service::Protocol;
use tokio::net::TcpStream;

#[tokio::test]
async fn headers_of_a_proxy_are_added_and_the_connection_is_used_again() {
    let replica = Replica::new(7).await;
    let rig = Rig::with(service(&[&replica.doc])).await;
    let headers = "connection: x-hop\r\nx-hop: 1\r\nupgrade: h2c\r\nx-forwarded-for: 192.0.2.1\r\n";
    let mut client = rig.ask("POST /digits/predict?k=3", headers, "five\n").await;

    let mut called = replica.accept().await;
    let request = called.message().await;
    called.send(OK).await;

    let expected = [
        "POST /predict?k=3 HTTP/1.1\r\n",
        "x-forwarded-prefix: /digits\r\n",
        "x-forwarded-for: 192.0.2.1, 127.0.0.1\r\n",
        "x-forwarded-proto: http\r\n",
        "content-length: 5\r\n",
        "\r\n\r\nfive\n",
    ];
    assert_has(&request, &expected);
    assert!(!request.contains("x-hop") && !request.contains("h2c"), "{request}");
    assert_has(
        &client.message().await,
        &["200 OK", "muster-revision: 7\r\n", "muster-replica: 7\r\n", "ok\n"],
    );
    client.send("GET /digits?a HTTP/1.1\r\n\r\n").await;
    assert_has(&called.head().await, &["GET /?a HTTP/1.1"]);
    let sample = r#"muster_gateway_requests_total{namespace="default",service="digits",status="2xx"} 1"#;
    assert_has(&rig.scrape().await, &[sample]);
}

#[tokio::test]
async fn a_service_is_found_by_path_header_or_host() {
    let mut first = service(&[&Replica::answering(1, OK).await]);
    first.traffic.hosts = vec!["Models.example.com".to_owned()];
    let second =
        GatewayServiceDoc { namespace: "team".to_owned(), ..service(&[&Replica::answering(2, OK).await]) };
    let rig = Rig::start(|config| {
        config.claims.domains = vec!["gw.example.com".to_owned()];
        config.claims.hosts = vec!["models.example.com".to_owned()];
    });
    assert_has(&rig.get("/-/ready").await, &["503", "no_table"]);
    rig.set(vec![first, second]).await;
    for (path, header, expected) in [
        ("/digits", "", "muster-replica: 1"),
        ("/digits.team/x", "", "muster-replica: 2"),
        ("/x", "muster-service: digits.team\r\n", "muster-replica: 2"),
        ("/x", "host: models.example.com:80\r\n", "muster-replica: 1"),
        ("/x", "host: digits.gw.example.com\r\n", "muster-replica: 1"),
        ("/x", "host: digits.team.gw.example.com\r\n", "muster-replica: 2"),
        ("/digit/x", "", "there is no service or route `digit`"),
        ("/", "", "404"),
        ("/-/ready", "", "200 OK"),
    ] {
        assert_has(&rig.ask(&format!("GET {path}"), header, "").await.message().await, &[expected]);
    }
}

#[tokio::test]
async fn a_service_gets_only_the_hosts_that_the_gateway_allows() {
    let mut first = service(&[&Replica::answering(1, OK).await]);
    let hosts = ["digits.team.gw.test", "gw.test", "lb.test", "localhost", "a.apps.test", "team.test"];
    first.traffic.hosts = hosts.map(str::to_owned).into();
    let second =
        GatewayServiceDoc { namespace: "team".to_owned(), ..service(&[&Replica::answering(2, OK).await]) };
    let rig = Rig::start(|config| {
        config.claims.domains = vec!["gw.test".to_owned()];
        config.claims.hosts =
            ["*.apps.test", "*.gw.test", "gw.test", "team.test=team"].map(str::to_owned).into();
    });
    rig.set(vec![first, second]).await;
    for (path, host, expected) in [
        ("/x", "a.apps.test", "muster-replica: 1"),
        ("/x", "Digits.team.gw.test.", "muster-replica: 2"),
        ("/digits.team", "gw.test", "muster-replica: 2"),
        ("/digits.team", "lb.test", "muster-replica: 2"),
        ("/digits.team", "localhost", "muster-replica: 2"),
        ("/digits.team", "digits.other.test", "muster-replica: 2"),
        ("/digits", "digits.gone.gw.test", "no service or route `digits.gone`"),
        ("/x", "team.test", "`service_hosts` does not allow it"),
    ] {
        let mut wire = rig.ask(&format!("GET {path}"), &format!("host: {host}\r\n"), "").await;
        assert_has(&wire.message().await, &[expected]);
    }
}

#[tokio::test]
async fn both_bodies_are_streamed_and_a_client_that_leaves_ends_the_call() {
    let replica = Replica::new(1).await;
    let rig = Rig::with(service(&[&replica.doc])).await;
    let mut client = rig.ask("POST /digits/", "transfer-encoding: chunked\r\n", "").await;
    client.send("3\r\none\r\n").await;
    let mut called = replica.accept().await;
    called.until("one").await;
    called.send("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n7\r\ndata: 1\r\n").await;
    client.until("data: 1").await;
    client.send("3\r\ntwo\r\n0\r\n\r\n").await;
    called.until("0\r\n\r\n").await;

    drop(client);

    called.rest().await;
    let load = rig.load(|load| load.in_flight_milli == 0 && !load.revisions.is_empty()).await;
    assert_eq!(counts(&load), [(1, 1, 0)]);
}

#[tokio::test]
async fn an_upgrade_becomes_a_tunnel() {
    let replica = Replica::new(1).await;
    let rig = Rig::with(service(&[&replica.doc])).await;
    let upgrade = "connection: upgrade\r\nupgrade: websocket\r\n";
    let mut client = rig.ask("GET /digits/ws", upgrade, "").await;
    let mut called = replica.accept().await;
    assert_has(&called.head().await, &["connection: upgrade", "upgrade: websocket"]);
    called.send(&format!("HTTP/1.1 101 Switching Protocols\r\n{upgrade}\r\nhello")).await;
    assert_has(&client.until("hello").await, &["101", "upgrade: websocket"]);
    client.send("bye").await;
    drop(client);
    assert_eq!(called.rest().await, "bye");
}

#[tokio::test]
async fn a_tcp_port_is_open_while_its_service_exists() {
    let replica = Replica::new(1).await;
    let address = Replica::new(0).await.listener.local_addr().unwrap();
    let mut tcp = GatewayServiceDoc { protocol: Protocol::Tcp, ..service(&[&replica.doc]) };
    tcp.traffic.gateway_port = Some(address.port());
    let rig = Rig::start(|config| config.claims.ports = address.port()..=address.port());
    rig.set(vec![tcp]).await;
    let mut stream = None;
    until(async || {
        stream = TcpStream::connect(address).await.ok();
        stream.is_some()
    })
    .await;
    let mut client = Wire(stream.unwrap());
    replica.accept().await.send("the server speaks first").await;
    assert_eq!(client.rest().await, "the server speaks first");
    drop(client);
    // A replica that closes without an answer has failed.
    let mut client = Wire(TcpStream::connect(address).await.unwrap());
    drop(replica.accept().await);
    assert_eq!(client.rest().await, "");
    drop(client);
    rig.load(|load| counts(load) == [(1, 2, 1)]).await;
    rig.set(Vec::new()).await;
    until(async || std::net::TcpListener::bind(address).is_ok()).await;
}

#[tokio::test]
async fn held_requests_are_served_in_order_within_the_concurrency() {
    let mut doc = service(&[]);
    doc.traffic.concurrency = 1;
    let rig = Rig::with(doc.clone()).await;
    let mut clients = Vec::new();
    for number in 1..=3 {
        clients.push(rig.ask(&format!("GET /digits/{number}"), "", "").await);
        rig.load(|load| load.waiting == number).await;
    }
    clients.remove(1);
    rig.load(|load| load.waiting == 2).await;

    let replica = Replica::new(1).await;
    doc.endpoints = vec![replica.doc.clone()];
    rig.set(vec![doc]).await;

    let mut called = replica.accept().await;
    assert_has(&called.head().await, &["GET /1 "]);
    assert!(rig.load(|load| load.waiting == 1).await.cold_start_ms.is_some());
    called.send(OK).await;
    assert_has(&called.head().await, &["GET /3 "]);
}

#[tokio::test]
async fn the_errors_of_a_canary_are_counted_and_hidden_from_clients() {
    let endpoints = vec![Replica::answering(2, FAULT).await];
    let canary = Some(GatewayCanaryDoc { weight: 25, shadow: false, endpoints });
    let stable = service(&[&Replica::answering(1, OK).await]);
    let rig = Rig::with(stable.clone()).await;
    rig.get("/digits").await;
    rig.set(vec![GatewayServiceDoc { canary, rollout: 2, ..stable }]).await;
    for _ in 0..40 {
        assert_has(&rig.get("/digits").await, &["200 OK"]);
    }
    rig.load(|load| load.rollout == 2 && counts(load) == [(1, 40, 0), (2, 10, 10)]).await;
}

#[tokio::test]
async fn a_request_for_one_revision_gets_no_other_and_leaves_a_canary_its_weight() {
    let (old, new) = (Replica::answering(1, OK).await, Replica::answering(2, OK).await);
    let canary = Some(GatewayCanaryDoc { weight: 50, shadow: false, endpoints: vec![new.clone()] });
    let rig = Rig::with(GatewayServiceDoc { canary, rollout: 2, ..service(&[&old]) }).await;
    let only = "muster-only-revision: 1\r\n";
    for _ in 0..10 {
        assert_has(&rig.ask("GET /digits", only, "").await.message().await, &["muster-revision: 1"]);
        rig.get("/digits").await;
    }
    rig.load(|load| counts(load) == [(1, 5, 0), (2, 5, 0)]).await;

    rig.set(vec![service(&[])]).await;
    let mut held = rig.ask("GET /digits", only, "").await;
    rig.load(|load| load.waiting == 1).await;
    rig.set(vec![service(&[&new])]).await;

    assert_has(&held.message().await, &["409", "revision_gone"]);
    assert_has(&rig.ask("GET /digits", only, "").await.message().await, &["409", "revision_gone"]);
}

#[tokio::test]
async fn answers_that_blame_the_client_are_counted_apart_from_errors() {
    let replica = Replica::answering(1, "HTTP/1.1 422 No\r\ncontent-length: 3\r\n\r\nno\n").await;
    let rig = Rig::with(service(&[&replica])).await;
    assert_has(&rig.get("/digits").await, &["422"]);
    rig.load(|load| counts(load) == [(1, 1, 0)] && load.revisions[0].client_errors == 1).await;
}

#[tokio::test]
async fn a_shadow_gets_a_copy_and_does_not_delay_the_client() {
    let (stable, shadow) = (Replica::new(1).await, Replica::new(2).await);
    let canary = Some(GatewayCanaryDoc { weight: 100, shadow: true, endpoints: vec![shadow.doc.clone()] });
    let rig = Rig::with(GatewayServiceDoc { canary, ..service(&[&stable.doc]) }).await;
    let mut client = rig.ask("POST /digits/", "", "five\n").await;
    let mut called = stable.accept().await;
    called.message().await;
    called.send(OK).await;
    assert_has(&client.message().await, &["200 OK"]);
    let mut copy = shadow.accept().await;
    assert_has(&copy.message().await, &["muster-shadow: true", "five\n"]);
    copy.send(FAULT).await;
    rig.load(|load| counts(load) == [(1, 1, 0), (2, 1, 1)]).await;
}
