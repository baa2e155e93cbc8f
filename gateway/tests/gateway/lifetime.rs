//! Start and stop, tables without members, and certificates.

use crate::rig::{OK, Replica, Rig, assert_has, service, soon, until};
use muster_documents::services::gateway::GatewayTableDoc;
use muster_documents::services::route::ClientKeyEntry;
use muster_gateway::Tls;
use muster_model::services::route::key_hash;
use rustls::pki_types::{CertificateDer, ServerName};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

#[tokio::test]
async fn a_restart_without_members_uses_the_saved_table_and_ignores_an_older_one() {
    let dir = tempfile::tempdir().unwrap();
    let start = || Rig::start(|config| config.data_dir = Some(dir.path().to_owned()));
    std::fs::write(dir.path().join("table.json"), "{\"damaged").unwrap();
    let mut rig = start();
    rig.set(vec![service(&[&Replica::answering(1, OK).await])]).await;
    rig.stop();
    soon(&mut rig.running).await.unwrap();
    let saved = std::fs::metadata(dir.path().join("table.json")).unwrap();
    assert_eq!(saved.permissions().mode() & 0o777, 0o600);

    let rig = start();
    assert_has(&rig.get("/digits").await, &["200 OK"]);

    rig.members.table.send_replace(GatewayTableDoc { version: 5, ..GatewayTableDoc::default() });
    let calls = rig.members.asked.borrow().len();
    until(async || rig.members.asked.borrow().len() >= calls + 2).await;
    assert_has(&rig.get("/digits").await, &["200 OK"]);
}

#[tokio::test]
async fn a_stop_fails_the_probe_and_waits_for_open_requests() {
    let replica = Replica::new(1).await;
    let mut rig = Rig::start(|config| config.stop_delay = Duration::from_secs(2));
    rig.set(vec![service(&[&replica.doc])]).await;
    let mut client = rig.ask("POST /digits/", "", "").await;
    let mut called = replica.accept().await;
    called.head().await;
    let mut idle = rig.connect().await;

    rig.stop();

    until(async || rig.get("/-/ready").await.contains("stopping")).await;
    until(async || rig.members.report.borrow().url.is_empty()).await;
    idle.rest().await;
    called.send(OK).await;
    assert_has(&client.rest().await, &["200 OK", "connection: close"]);
    soon(&mut rig.running).await.unwrap();
}

fn write_certificate(dir: &Path) -> CertificateDer<'static> {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    std::fs::write(dir.join("cert"), made.cert.pem()).unwrap();
    std::fs::write(dir.join("key"), made.signing_key.serialize_pem()).unwrap();
    made.cert.der().clone()
}

/// Whether the gateway has this certificate, and agrees on HTTP/2.
async fn shows(rig: &Rig, certificate: &CertificateDer<'static>) -> bool {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate.clone()).unwrap();
    let mut config = rustls::ClientConfig::builder_with_provider(Arc::new(muster_crypto::provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let name = ServerName::try_from("localhost").unwrap();
    let stream = connector.connect(name, rig.connect().await.0).await;
    stream.is_ok_and(|stream| stream.get_ref().1.alpn_protocol() == Some(b"h2".as_slice()))
}

#[tokio::test]
async fn a_changed_certificate_is_used_without_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (certificate, key) = (dir.path().join("cert"), dir.path().join("key"));
    let first = write_certificate(dir.path());
    assert!(Tls::load(&key, &key).unwrap_err().to_string().contains("has no certificate"));
    let rig = Rig::start(|config| config.tls = Some(Tls::load(&certificate, &key).unwrap()));
    assert!(shows(&rig, &first).await);

    let second = write_certificate(dir.path());

    until(async || shows(&rig, &second).await).await;
    assert!(!shows(&rig, &first).await);
}

#[tokio::test]
async fn key_max_age_refuses_only_keys_while_the_members_are_away() {
    let rig = Rig::start(|config| config.key_max_age = Duration::from_millis(1_500));
    let key = ClientKeyEntry {
        namespace: "default".to_owned(),
        hash: key_hash("mk_1"),
        ..ClientKeyEntry::default()
    };
    let services = vec![service(&[&Replica::answering(1, OK).await])];
    let table = GatewayTableDoc { version: 10, services, keys: vec![key], ..GatewayTableDoc::default() };
    for (table, expected) in
        [(table.clone(), "200 OK"), (GatewayTableDoc::default(), "stale_table"), (table, "200 OK")]
    {
        rig.members.table.send_replace(table);
        until(async || {
            rig.ask("GET /digits", "x-api-key: mk_1\r\n", "").await.message().await.contains(expected)
        })
        .await;
        assert_has(&rig.get("/digits").await, &["200 OK"]);
    }
}

#[tokio::test]
async fn key_max_age_continues_after_a_restart_without_members() {
    let dir = tempfile::tempdir().unwrap();
    let start = || Rig::start(|config| config.data_dir = Some(dir.path().to_owned()));
    let answer = async |rig: &Rig| rig.ask("GET /digits", "x-api-key: mk_1\r\n", "").await.message().await;
    let key = ClientKeyEntry {
        namespace: "default".to_owned(),
        hash: key_hash("mk_1"),
        ..ClientKeyEntry::default()
    };
    let services = vec![service(&[&Replica::answering(1, OK).await])];
    let mut rig = start();
    let table = GatewayTableDoc { version: 10, services, keys: vec![key], ..GatewayTableDoc::default() };
    rig.members.table.send_replace(table);
    until(async || answer(&rig).await.contains("200 OK")).await;
    rig.stop();
    soon(&mut rig.running).await.unwrap();

    let mut rig = start();
    assert_has(&answer(&rig).await, &["200 OK"]);
    rig.stop();
    soon(&mut rig.running).await.unwrap();

    let long_ago = std::time::SystemTime::now() - Duration::from_hours(25);
    std::fs::write(dir.path().join("confirmed.json"), serde_json::to_vec(&long_ago).unwrap()).unwrap();
    assert_has(&answer(&start()).await, &["stale_table"]);
}
