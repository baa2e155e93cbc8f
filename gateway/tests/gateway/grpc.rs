//! HTTP/2 on both sides.

use crate::rig::{Replica, Rig, assert_has, counts, service, soon};
use bytes::Bytes;
use hyper::header::HeaderValue;
use hyper::{HeaderMap, Request, Response};
use muster_documents::services::gateway::GatewayServiceDoc;
use muster_model::services::service::Protocol;
use std::time::Duration;

fn request(service: &str) -> Request<()> {
    let request = Request::post("http://127.0.0.1/digits.Model/Predict");
    request.header("content-type", "application/grpc").header("muster-service", service).body(()).unwrap()
}

/// Echoes each message, and ends with the status `INTERNAL`.
async fn echo(replica: Replica) {
    let mut connection = h2::server::handshake(replica.accept().await.0).await.unwrap();
    while let Some(Ok((request, mut respond))) = connection.accept().await {
        assert_eq!(request.uri().path(), "/digits.Model/Predict");
        assert_eq!(request.headers()["te"], "trailers");
        tokio::spawn(async move {
            let mut body = request.into_body();
            let mut answer = respond.send_response(Response::new(()), false).unwrap();
            while let Some(data) = body.data().await {
                answer.send_data(data.unwrap(), false).unwrap();
            }
            let mut trailers = HeaderMap::new();
            trailers.insert("grpc-status", HeaderValue::from_static("13"));
            answer.send_trailers(trailers).unwrap();
        });
    }
}

#[tokio::test]
async fn streams_and_trailers_pass_and_own_errors_are_a_status() {
    let replica = Replica::new(1).await;
    let rig = Rig::with(GatewayServiceDoc { protocol: Protocol::Grpc, ..service(&[&replica.doc]) }).await;
    tokio::spawn(echo(replica));
    let (client, connection) = h2::client::handshake(rig.connect().await.0).await.unwrap();
    tokio::spawn(connection);
    let mut client = client.ready().await.unwrap();

    let (answer, mut upload) = client.send_request(request("digits"), false).unwrap();
    let mut body = soon(answer).await.unwrap().into_body();
    for message in ["one", "two"] {
        upload.send_data(Bytes::from(message), false).unwrap();
        assert_eq!(soon(body.data()).await.unwrap().unwrap(), message);
    }
    upload.send_data(Bytes::new(), true).unwrap();
    while soon(body.data()).await.is_some() {}
    assert_eq!(soon(body.trailers()).await.unwrap().unwrap()["grpc-status"], "13");
    rig.load(|load| counts(load) == [(1, 1, 1)]).await;

    let (answer, _) = client.ready().await.unwrap().send_request(request("other"), true).unwrap();
    let answer = soon(answer).await.unwrap();
    assert_eq!(answer.status(), 200);
    assert_eq!(answer.headers()["grpc-status"], "12");
}

#[tokio::test]
async fn clients_that_do_not_read_delay_no_other_and_are_closed() {
    let replica = Replica::new(1).await;
    let rig = Rig::start(|config| config.idle_timeout = Duration::from_secs(3));
    rig.set(vec![GatewayServiceDoc { protocol: Protocol::Grpc, ..service(&[&replica.doc]) }]).await;
    tokio::spawn(async move {
        let mut connection = h2::server::handshake(replica.accept().await.0).await.unwrap();
        while let Some(Ok((_, mut respond))) = connection.accept().await {
            let mut answer = respond.send_response(Response::new(()), false).unwrap();
            answer.send_data(Bytes::from(vec![0; 2 << 20]), true).unwrap();
        }
    });
    let mut calls = Vec::new();
    for _ in 0..8 {
        let (client, connection) = h2::client::handshake(rig.connect().await.0).await.unwrap();
        let connection = tokio::spawn(connection);
        let mut client = client.ready().await.unwrap();
        let (answer, _) = client.send_request(request("digits"), true).unwrap();
        calls.push((soon(answer).await.unwrap().into_body(), client, connection));
    }

    let (mut body, _client, _) = calls.pop().unwrap();
    let mut length = 0;
    while let Some(data) = soon(body.data()).await {
        let part = data.unwrap().len();
        body.flow_control().release_capacity(part).unwrap();
        length += part;
    }

    assert_eq!(length, 2 << 20);
    for (_body, _client, connection) in calls {
        let _ = soon(connection).await.unwrap();
    }
    assert_has(&rig.scrape().await, &[r#"{reason="not_reading"} 7"#]);
}
