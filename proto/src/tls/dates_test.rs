//! Tests of machine certificates at other times than now: after their end, and with a wrong clock.

use super::Fault;
use super::verify::{Clients, Servers};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType, date_time_ymd,
};
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{Error, RootCertStore};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;
/// When the certificates are issued: the beginning of 2030, in seconds since 1970.
const ISSUED: u64 = 1_893_456_000;

type Issuer = CertifiedIssuer<'static, KeyPair>;

fn authority(name: &str) -> Issuer {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, name);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// A certificate with the dates that members give it.
fn issue(issuer: &Issuer, role: &str) -> CertificateDer<'static> {
    let mut params = CertificateParams::default();
    params.subject_alt_names = vec![SanType::URI(format!("muster://c0ffee/{role}/1").try_into().unwrap())];
    let issued = date_time_ymd(2030, 1, 1);
    params.not_before = issued - Duration::from_secs(HOUR);
    params.not_after = issued + Duration::from_secs(DAY);
    params.signed_by(&KeyPair::generate().unwrap(), issuer).unwrap().der().clone()
}

fn roots(issuers: &[&Issuer]) -> RootCertStore {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(issuers.iter().map(|issuer| issuer.der().clone()));
    store
}

fn verifier(issuers: &[&Issuer]) -> Arc<dyn ClientCertVerifier> {
    let provider = Arc::new(muster_crypto::provider());
    WebPkiClientVerifier::builder_with_provider(Arc::new(roots(issuers)), provider).build().unwrap()
}

fn time(seconds: u64) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(seconds))
}

fn fault(error: Error) -> Fault {
    Fault::of(&io::Error::other(error), Path::new("ca.pem"), "clientAuth").expect("a fault of TLS")
}

#[test]
fn expired_machine_certificate_opens_a_connection_for_30_days() {
    let (cluster, operator) = (authority("cluster"), authority("operator"));
    let clients = Clients { all: verifier(&[&cluster, &operator]), machines: Some(verifier(&[&cluster])) };
    let at = |issuer: &Issuer, now: u64| {
        clients.verify_client_cert(&issue(issuer, "worker"), &[], time(now)).err().map(fault)
    };
    let end = ISSUED + DAY;
    for now in [end, end + 1, end + 7 * DAY, end + 30 * DAY] {
        assert_eq!(at(&cluster, now), None, "{now}");
    }
    assert_eq!(at(&cluster, end + 30 * DAY + 1), Some(Fault::Expired(end)));
    assert!(Fault::Expired(end).hint().contains("join again"));
    // Only the cluster renews certificates, so those of other authorities end at once.
    assert_eq!(at(&operator, end), None);
    assert_eq!(at(&operator, end + 1), Some(Fault::Expired(end)));
    assert_eq!(at(&authority("foreign"), end + 1), Some(Fault::Expired(end)));
}

#[test]
fn clock_that_is_an_hour_off_accepts_machine_certificates() {
    let cluster = authority("cluster");
    let clients = Clients { all: verifier(&[&cluster]), machines: Some(verifier(&[&cluster])) };
    let algorithms = muster_crypto::provider().signature_verification_algorithms;
    let servers = Servers::new(Arc::new(roots(&[&cluster])), roots(&[&cluster]), None, algorithms);
    let (worker, member) = (issue(&cluster, "worker"), issue(&cluster, "member"));
    let name = ServerName::try_from("node1").unwrap();
    let at = |now: u64| {
        [
            clients.verify_client_cert(&worker, &[], time(now)).err().map(fault),
            servers.verify_server_cert(&member, &[], &name, &[], time(now)).err().map(fault),
        ]
    };
    // A certificate is in use until its renewal after 12 hours.
    for now in [ISSUED - HOUR, ISSUED + HOUR, ISSUED + 13 * HOUR] {
        assert_eq!(at(now), [None, None], "{now}");
    }
    let early = Fault::NotYetValid(ISSUED - HOUR);
    assert!(early.hint().contains("clock"), "{}", early.hint());
    assert_eq!(at(ISSUED - HOUR - 1), [Some(early.clone()), Some(early)]);
}
