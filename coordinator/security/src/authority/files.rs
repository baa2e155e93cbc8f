//! The files of a member's identity: the CA as the member last knew it, and the certificate that
//! the member has issued for itself. They let a member start before it knows a leader.

use super::issue::{Authority, Subject};
use super::vault::Key;
use crate::{SecretError, Secrets, write_private};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use muster_model::access::identity::Authority as Record;
use muster_proto::tls::{MachineKey, write_file};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Name of the file with the recovery key in the data directory of the first member.
pub const RECOVERY_KEY: &str = "recovery-key";
/// The first word of the file with the CA.
const FORMAT: &str = "1";

/// The files in a data directory.
#[derive(Debug, Clone)]
pub struct Files(PathBuf);

impl Files {
    #[must_use]
    pub fn new(dir: &Path) -> Self {
        Self(dir.to_owned())
    }

    /// The certificate of this member with its key.
    #[must_use]
    pub fn machine(&self) -> PathBuf {
        self.0.join("tls/machine.pem")
    }

    /// The certificate of the CA, for people.
    #[must_use]
    pub fn ca(&self) -> PathBuf {
        self.0.join("tls/ca.pem")
    }

    fn authority(&self) -> PathBuf {
        self.0.join("secrets/authority")
    }

    /// Reads the CA. `None` if the cluster had none.
    ///
    /// # Errors
    /// The file is unreadable or damaged.
    pub fn read(&self, secrets: &Secrets) -> Result<Option<Authority>, SecretError> {
        let path = self.authority();
        let text = match std::fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(SecretError::Io { path, error }),
        };
        let record = text.trim().split_once(' ').filter(|(format, _)| *format == FORMAT);
        let record = record.and_then(|(_, bytes)| STANDARD.decode(bytes).ok());
        let record = record.and_then(|bytes| postcard::from_bytes::<Record>(&bytes).ok());
        let Some(record) = record else { return Err(SecretError::BadAuthority(path)) };
        let opened = secrets.any(|secret| Authority::open(record.clone(), &secrets.cluster_id, secret));
        opened.map(Some).map_err(|error| SecretError::Authority { path, error })
    }

    /// Writes the CA.
    ///
    /// # Errors
    /// Disk errors.
    pub fn store(&self, authority: &Authority) -> Result<(), SecretError> {
        let bytes = postcard::to_vec(authority.record()).unwrap_or_default();
        write_private(&self.authority(), &format!("{FORMAT} {}", STANDARD.encode(bytes)))?;
        let path = self.ca();
        write_file(&path, &authority.pem(), 0o644).map_err(|error| SecretError::Io { path, error })
    }

    /// Creates the CA of a new cluster and its recovery key, or reads the one of an interrupted
    /// start. `is_required`: whether machines need a certificate of it. `isolates`: whether workers
    /// isolate their tasks by default.
    ///
    /// # Errors
    /// Disk errors.
    pub fn create(
        &self,
        secrets: &Secrets,
        is_required: bool,
        isolates: bool,
    ) -> Result<Authority, SecretError> {
        if let Some(known) = self.read(secrets)? {
            return Ok(known);
        }
        let recovery = Key::generate();
        let created = Authority::create(&secrets.cluster_id, &secrets.cluster, &recovery, is_required);
        let created = created.map_err(|error| SecretError::Authority { path: self.authority(), error })?;
        let created = created.isolating(isolates);
        write_private(&self.0.join(RECOVERY_KEY), &recovery.to_hex())?;
        self.store(&created)?;
        Ok(created)
    }

    /// Issues a new certificate for this member.
    ///
    /// # Errors
    /// A host name is invalid, or the disk fails.
    pub fn certify(
        &self,
        authority: &Authority,
        subject: &Subject,
        life: Duration,
    ) -> Result<(), SecretError> {
        let path = self.machine();
        let io = |error| SecretError::Io { path: path.clone(), error };
        let key = MachineKey::generate().map_err(io)?;
        let issued = authority.issue(subject, key.public(), life);
        let chain = issued.map_err(|error| SecretError::Authority { path: path.clone(), error })?;
        key.store(&path, &chain).map_err(io)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn authority_file_is_read_by_its_cluster_only() {
        let dir = tempfile::tempdir().expect("dir");
        let (files, secrets) = (Files::new(dir.path()), Secrets::generate());
        secrets.store(dir.path()).expect("stored");
        assert!(files.read(&secrets).expect("missing").is_none());
        let created = files.create(&secrets, true, true).expect("created");
        assert!(files.read(&secrets).expect("read").expect("a CA").record().isolates);
        let recovery = std::fs::read_to_string(dir.path().join(RECOVERY_KEY)).expect("recovery key");
        // An interrupted start does not change the CA.
        assert_eq!(files.create(&secrets, true, true).expect("again").hash(), created.hash());
        assert_eq!(std::fs::read_to_string(dir.path().join(RECOVERY_KEY)).ok(), Some(recovery));
        assert!(matches!(files.read(&Secrets::generate()), Err(SecretError::Authority { .. })));
        std::fs::write(files.authority(), "1 x").expect("written");
        assert!(matches!(files.read(&secrets), Err(SecretError::BadAuthority(_))));
    }
}
