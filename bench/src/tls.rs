//! A test CA that exists for one run, and one certificate that members, workers and users share.

use anyhow::Result;
use muster_proto::channel::Tls;
use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
use std::path::Path;

/// Writes the CA certificate, and the certificate with its key, below `dir`.
///
/// # Errors
/// A file cannot be written, or the system has no random numbers.
pub fn certify(dir: &Path) -> Result<Tls> {
    let mut authority = CertificateParams::new(Vec::<String>::new())?;
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    authority.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let ca = authority.self_signed(&key)?.pem();
    let issuer = Issuer::new(authority, key);
    let mut node = CertificateParams::new(vec!["127.0.0.1".to_owned(), "localhost".to_owned()])?;
    node.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let node_key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let certificate = node.signed_by(&node_key, &issuer)?.pem();
    let tls = Tls {
        ca: dir.join("ca.pem"),
        certificate: dir.join("node.pem"),
        key: dir.join("node.key.pem"),
        ..Tls::default()
    };
    std::fs::write(&tls.ca, ca)?;
    std::fs::write(&tls.certificate, certificate)?;
    std::fs::write(&tls.key, node_key.serialize_pem())?;
    Ok(tls)
}
