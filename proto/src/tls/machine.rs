//! Certificates that the cluster issues for its own machines: what they prove, and their file.
//!
//! The file contains the private key, the certificate and that of the authority, in this order. One
//! file cannot contain a key and a certificate that do not belong together, whenever the machine
//! stops.

use ring::digest::{SHA256, digest};
use rustls::pki_types::CertificateDer;
use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

/// Start of the URI in a machine certificate. No public authority issues such a name.
const SCHEME: &str = "muster://";
/// The host name in the certificates of all workers, for clients that read their metrics. It is the address
/// of no machine, so a worker cannot pretend to be a member.
pub const WORKER_NAME: &str = "worker.muster.internal";

/// What a machine is in its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum MachineRole {
    Member,
    Worker,
    Gateway,
}

impl MachineRole {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Member => "member",
            Self::Worker => "worker",
            Self::Gateway => "gateway",
        }
    }
}

/// What the certificate of a machine proves. Its text is the URI in the certificate, as in
/// `muster://c0ffee/member/3`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MachineIdentity {
    /// ID of the cluster.
    pub cluster: String,
    pub role: MachineRole,
    /// ID of the member, or the subject of the worker's token.
    pub id: String,
}

impl fmt::Display for MachineIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}{}/{}/{}", self.cluster, self.role.as_str(), self.id)
    }
}

impl MachineIdentity {
    /// Parses the URI of a machine certificate. `None` for every other text.
    #[must_use]
    pub fn parse(uri: &str) -> Option<Self> {
        let mut parts = uri.strip_prefix(SCHEME)?.split('/');
        let (cluster, role, id) = (parts.next()?, parts.next()?, parts.next()?);
        let roles = [MachineRole::Member, MachineRole::Worker, MachineRole::Gateway];
        let role = roles.into_iter().find(|r| r.as_str() == role)?;
        let is_complete = parts.next().is_none() && !cluster.is_empty() && !id.is_empty();
        is_complete.then(|| Self { cluster: cluster.to_owned(), role, id: id.to_owned() })
    }

    /// The identity in a certificate. The certificate is not verified. `None` if it is not that of
    /// a machine.
    #[must_use]
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let parsed = webpki::EndEntityCert::try_from(certificate).ok()?;
        parsed.valid_uri_names().find_map(Self::parse)
    }
}

/// SHA-256 of the certificate of an authority, as `openssl x509 -fingerprint -sha256` prints it. A
/// join token contains it, so that a machine recognises the cluster at its first connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct AuthorityHash([u8; 32]);

impl AuthorityHash {
    /// The hash of a certificate, DER.
    #[must_use]
    pub fn of(certificate: &[u8]) -> Self {
        let mut hash = [0; 32];
        hash.copy_from_slice(digest(&SHA256, certificate).as_ref());
        Self(hash)
    }

    /// Parses 64 hexadecimal digits.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        if text.len() != 64 || !text.is_ascii() {
            return None;
        }
        let mut hash = [0; 32];
        for (at, byte) in hash.iter_mut().enumerate() {
            *byte = u8::from_str_radix(text.get(2 * at..2 * at + 2)?, 16).ok()?;
        }
        Some(Self(hash))
    }
}

impl fmt::Display for AuthorityHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// A new private key, for which a member issues a certificate.
pub struct MachineKey {
    pem: String,
    public: Vec<u8>,
}

impl MachineKey {
    /// Generates a key.
    ///
    /// # Errors
    /// The system has no random numbers.
    pub fn generate() -> io::Result<Self> {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
            .map_err(|error| io::Error::other(error.to_string()))?;
        Ok(Self { pem: pair.serialize_pem(), public: pair.public_key_raw().to_vec() })
    }

    /// The public key: an uncompressed point of the curve P-256.
    #[must_use]
    pub fn public(&self) -> &[u8] {
        &self.public
    }

    /// Writes the file of the certificate. `chain` is the certificate and that of the authority,
    /// PEM.
    ///
    /// # Errors
    /// Errors of the file system.
    pub fn store(&self, file: &Path, chain: &str) -> io::Result<()> {
        write_file(file, &self.with_chain(chain), 0o600)
    }

    /// The text of that file.
    #[must_use]
    pub fn with_chain(&self, chain: &str) -> String {
        format!("{}{chain}", self.pem)
    }
}

/// Writes a file in one step, also if the machine stops, with this mode. Creates its directory.
///
/// # Errors
/// Errors of the file system.
pub fn write_file(file: &Path, text: &str, mode: u32) -> io::Result<()> {
    let dir = file.parent().unwrap_or(Path::new("."));
    fs::DirBuilder::new().recursive(true).mode(0o755).create(dir)?;
    let partial = file.with_extension("partial");
    let _ = fs::remove_file(&partial);
    let mut written = OpenOptions::new().write(true).create_new(true).mode(mode).open(&partial)?;
    written.write_all(text.as_bytes())?;
    written.sync_all()?;
    fs::rename(&partial, file)?;
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_identity_is_read_as_written() {
        let worker = MachineIdentity {
            cluster: "c0ffee".to_owned(),
            role: MachineRole::Worker,
            id: "gpu.rack-1@spot:2".to_owned(),
        };
        let uri = "muster://c0ffee/worker/gpu.rack-1@spot:2";
        assert_eq!((worker.to_string().as_str(), MachineIdentity::parse(uri)), (uri, Some(worker)));
        for other in [
            "https://c0ffee/worker/w1",
            "muster://c0ffee/admin/w1",
            "muster://c0ffee/worker",
            "muster://c0ffee/worker/",
            "muster://c0ffee/worker/w1/x",
            "",
        ] {
            assert_eq!(MachineIdentity::parse(other), None, "{other}");
        }
    }

    #[test]
    fn authority_hash_is_the_sha256_of_the_certificate() {
        let hash = AuthorityHash::of(b"");
        let text = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";
        assert_eq!((hash.to_string().as_str(), AuthorityHash::parse(text)), (text, Some(hash)));
        assert_eq!(AuthorityHash::parse("e3b0"), None);
        assert_eq!(AuthorityHash::parse(&"zz".repeat(32)), None);
    }
}
