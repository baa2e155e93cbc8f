//! How both sides verify a certificate, where rustls alone is too strict or knows too little:
//!
//! - The members of a cluster are known by their role, at every address. Certificates of other
//!   authorities need the name of the host, as usual.
//! - A machine that joins has no authority yet, only the hash in its join token.
//! - For a while, an expired machine certificate still opens a connection, so that it can be
//!   renewed. The server must reject all other calls on it.

use super::machine::{AuthorityHash, MachineIdentity, MachineRole};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError as Reason, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use std::sync::Arc;

/// How long after its end a machine certificate can still be renewed, s: 30 days.
pub(super) const RENEWED_WITHIN: u64 = 30 * 86_400;
/// A server with two certificates needs to know which one the client accepts. Clients that accept
/// more authorities than this have a list of public ones.
const HINTS_MAX: usize = 8;
/// The name of every cluster's authority. A restored cluster can keep the authority of the old one,
/// so it does not contain the ID of the cluster.
pub const AUTHORITY_NAME: &str = "muster cluster CA";

/// [`AUTHORITY_NAME`] as the only common name, as TLS sends it.
pub(super) fn authority_name() -> DistinguishedName {
    let length = AUTHORITY_NAME.len() as u8;
    let mut der = vec![0x31, length + 9, 0x30, length + 7, 0x06, 0x03, 0x55, 0x04, 0x03, 0x0c, length];
    der.extend(AUTHORITY_NAME.bytes());
    DistinguishedName::in_sequence(&der)
}

/// Verifies the certificates of servers.
#[derive(Debug)]
pub(super) struct Servers {
    /// All accepted authorities.
    roots: Arc<RootCertStore>,
    /// Only that of the cluster. Empty if it is not known.
    cluster: RootCertStore,
    /// Hash of the authority of the cluster, for a machine that joins.
    joins: Option<AuthorityHash>,
    hints: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Servers {
    pub fn new(
        roots: Arc<RootCertStore>,
        cluster: RootCertStore,
        joins: Option<AuthorityHash>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        let mut hints = if roots.len() <= HINTS_MAX { roots.subjects() } else { Vec::new() };
        hints.extend(joins.map(|_| authority_name()));
        Self { roots, cluster, joins, hints, algorithms }
    }

    /// The authority of the cluster that this machine joins, if the server has sent it.
    fn joined(&self, sent: &[CertificateDer<'_>]) -> Result<Option<RootCertStore>, Error> {
        let Some(hash) = self.joins else { return Ok(None) };
        let Some(authority) = sent.iter().find(|sent| AuthorityHash::of(sent) == hash) else {
            return Ok(None);
        };
        let mut store = RootCertStore::empty();
        store.add(authority.clone())?;
        Ok(Some(store))
    }
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let certificate = ParsedCertificate::try_from(end_entity)?;
        let signed_by = |roots: &RootCertStore| {
            let algorithms = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&certificate, roots, intermediates, now, algorithms)
        };
        let role = MachineIdentity::of(end_entity).map(|machine| machine.role);
        // A gateway can share its machine, and so its names, with a member.
        if role == Some(MachineRole::Gateway) {
            return Err(rustls::CertificateError::InvalidPurpose.into());
        }
        let is_member = role == Some(MachineRole::Member);
        if let Some(cluster) = self.joined(intermediates)?.filter(|_| is_member) {
            signed_by(&cluster)?;
            return Ok(ServerCertVerified::assertion());
        }
        if is_member && !self.cluster.is_empty() && signed_by(&self.cluster).is_ok() {
            return Ok(ServerCertVerified::assertion());
        }
        signed_by(&self.roots)?;
        verify_server_name(&certificate, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }

    fn root_hint_subjects(&self) -> Option<&[DistinguishedName]> {
        if self.hints.is_empty() { None } else { Some(&self.hints) }
    }
}

/// Verifies the certificates of clients, and accepts machine certificates that can still be
/// renewed.
#[derive(Debug)]
pub(super) struct Clients {
    pub all: Arc<dyn ClientCertVerifier>,
    /// Accepts only machine certificates. `None` if the authority of the cluster is not known.
    pub machines: Option<Arc<dyn ClientCertVerifier>>,
}

impl ClientCertVerifier for Clients {
    fn offer_client_auth(&self) -> bool {
        self.all.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.all.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.all.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.all.verify_client_cert(end_entity, intermediates, now);
        let not_after = match &verified {
            Err(Error::InvalidCertificate(Reason::ExpiredContext { not_after, .. })) => *not_after,
            _ => return verified,
        };
        match &self.machines {
            Some(machines) if now.as_secs().saturating_sub(not_after.as_secs()) <= RENEWED_WITHIN => {
                // Another authority issued it if this fails too.
                machines.verify_client_cert(end_entity, intermediates, not_after).or(verified)
            }
            _ => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.all.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.all.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.all.supported_verify_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DistinguishedName as Name, DnType, KeyPair};

    #[test]
    fn authority_name_is_encoded_as_in_its_certificate() {
        let mut params = CertificateParams::default();
        params.distinguished_name = Name::new();
        params.distinguished_name.push(DnType::CommonName, AUTHORITY_NAME);
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let mut store = RootCertStore::empty();
        store.add(certificate.der().clone()).unwrap();
        let (found, expected) = (store.subjects(), authority_name());
        assert_eq!(found.iter().map(AsRef::<[u8]>::as_ref).collect::<Vec<_>>(), [expected.as_ref()]);
    }
}
