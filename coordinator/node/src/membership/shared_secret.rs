//! Replaces the secret that the members share, while they work:
//!
//! 1. A member generates the next secret and sends it to all others. Each one stores it, and accepts its
//!    tokens.
//! 2. A log entry names it. Each member then uses it for its own calls and for new tokens. Those of the
//!    previous one stay valid, so that machines and users have time to replace theirs.
//! 3. Another log entry ends the previous one.
//!
//! The log has only the ID of the secret, so no backup reveals it.

use muster_model::access::identity::SharedSecret;
use muster_raft::PeerSecret;
use muster_security::authority::{Authority, Files, RECOVERY_KEY};
use muster_security::{ClusterSecret, Gate, OtherSecret, SecretError, Secrets};
use parking_lot::Mutex;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::watch;

/// The secrets of this member, on its disk and in use. Cloning it is cheap.
#[derive(Clone)]
pub struct SecretKeeper {
    dir: Arc<Path>,
    gate: Gate,
    peer: PeerSecret,
    user_token: Arc<watch::Sender<String>>,
    /// Allows one change at a time.
    changing: Arc<Mutex<()>>,
}

impl SecretKeeper {
    /// `secrets`: those in the data directory `dir`.
    #[must_use]
    pub fn new(dir: &Path, secrets: Secrets) -> Self {
        let keeper = Self {
            dir: dir.into(),
            peer: PeerSecret::new(""),
            user_token: Arc::new(watch::Sender::new(String::new())),
            gate: Gate::new(secrets.clone()),
            changing: Arc::default(),
        };
        keeper.apply(secrets);
        keeper
    }

    /// Verifies tokens with these secrets.
    #[must_use]
    pub fn gate(&self) -> &Gate {
        &self.gate
    }

    /// For calls between members.
    #[must_use]
    pub fn peer(&self) -> &PeerSecret {
        &self.peer
    }

    /// The token of the first user, which follows from the secret.
    #[must_use]
    pub fn user_token(&self) -> watch::Receiver<String> {
        self.user_token.subscribe()
    }

    /// Whether the recovery key is still beside the data that it protects.
    #[must_use]
    pub fn has_recovery_key(&self) -> bool {
        self.dir.join(RECOVERY_KEY).exists()
    }

    fn apply(&self, secrets: Secrets) {
        let other = secrets.other.as_ref().map(|other| other.secret().member_token());
        self.peer.replace(&secrets.cluster.member_token(), other.as_deref());
        self.user_token.send_replace(secrets.user_token());
        self.gate.replace(secrets);
    }

    /// Stores the next secret, and accepts its tokens from now on.
    ///
    /// # Errors
    /// Disk errors.
    pub fn prepare(&self, next: ClusterSecret) -> Result<(), SecretError> {
        let _one = self.changing.lock();
        let secrets = self.gate.secrets();
        let is_known = |other: &OtherSecret| *other.secret() == next;
        if secrets.cluster == next || secrets.other.as_ref().is_some_and(is_known) {
            return Ok(());
        }
        let secrets = Secrets { other: Some(OtherSecret::Next(next)), ..secrets };
        secrets.store(&self.dir)?;
        self.apply(secrets);
        Ok(())
    }

    /// Uses the secret that the log names, and forgets the previous one when the log says so. `authority`:
    /// the CA that the member uses.
    pub fn follow(&self, named: &SharedSecret, authority: Option<&Authority>) {
        let _one = self.changing.lock();
        let secrets = self.gate.secrets();
        match secrets.other.clone() {
            Some(OtherSecret::Next(next)) if next.id() == named.id => {
                let other = Some(OtherSecret::Previous(secrets.cluster.clone()));
                let secrets = Secrets { cluster: next, other, ..secrets };
                // With the old file, the next start of this member comes here again.
                if let Err(error) = secrets.store(&self.dir) {
                    tracing::warn!(%error, "cannot write the new secret of the cluster; check the data directory");
                }
                self.apply(secrets);
                tracing::info!("the secret of the cluster was replaced");
            }
            Some(OtherSecret::Previous(_)) if !named.has_previous && secrets.cluster.id() == named.id => {
                let secrets = Secrets { other: None, ..secrets };
                self.apply(secrets.clone());
                if let Err(error) = self.forget_previous(&secrets, authority) {
                    tracing::error!(
                        %error,
                        "cannot remove the previous secret of the cluster from the data directory; correct the \
                         cause, then restart this member"
                    );
                }
                tracing::info!("the previous secret of the cluster is no longer valid");
            }
            _ => {}
        }
    }

    /// Writes the only secret. The next start needs it to open the file of the CA, so that is written first.
    fn forget_previous(&self, secrets: &Secrets, authority: Option<&Authority>) -> Result<(), SecretError> {
        let files = Files::new(&self.dir);
        if let Some(authority) = authority {
            files.store(authority)?;
        }
        files.read(secrets)?;
        secrets.store(&self.dir)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(secret: &ClusterSecret, has_previous: bool) -> SharedSecret {
        SharedSecret { id: secret.id(), has_previous, ..SharedSecret::default() }
    }

    #[test]
    fn shared_secret_is_replaced_in_steps_that_a_restart_continues() {
        let dir = tempfile::tempdir().expect("dir");
        let (old, next) = (Secrets::generate(), ClusterSecret::generate());
        old.store(dir.path()).expect("stored");
        let restart =
            || SecretKeeper::new(dir.path(), Secrets::load(dir.path()).expect("read").expect("secrets"));
        let valid = |keeper: &SecretKeeper| {
            [&old.cluster, &next].map(|secret| keeper.gate().user(&secret.user_token("admin")).is_ok())
        };
        let own = |keeper: &SecretKeeper| keeper.user_token().borrow().clone();

        let keeper = restart();
        keeper.follow(&named(&next, true), None);
        assert_eq!(valid(&keeper), [true, false], "it does not have the secret");
        keeper.prepare(next.clone()).expect("prepared");
        for keeper in [keeper, restart()] {
            // The log names the secret of an earlier replacement, which has ended.
            keeper.follow(&named(&old.cluster, false), None);
            assert_eq!((valid(&keeper), own(&keeper)), ([true; 2], old.user_token()));
        }
        restart().follow(&named(&next, true), None);
        let keeper = restart();
        assert_eq!((valid(&keeper), own(&keeper)), ([true; 2], next.user_token("admin")));
        keeper.follow(&named(&next, false), None);
        for keeper in [keeper, restart()] {
            assert_eq!((valid(&keeper), own(&keeper)), ([false, true], next.user_token("admin")));
        }
    }

    #[test]
    fn previous_secret_stays_on_disk_while_the_file_of_the_ca_needs_it() {
        let dir = tempfile::tempdir().expect("dir");
        let (old, next) = (Secrets::generate(), ClusterSecret::generate());
        old.store(dir.path()).expect("stored");
        Files::new(dir.path()).create(&old, true, true).expect("a CA");
        let keeper = SecretKeeper::new(dir.path(), old.clone());
        keeper.prepare(next.clone()).expect("prepared");
        keeper.follow(&named(&next, true), None);
        keeper.follow(&named(&next, false), None);
        assert!(keeper.gate().user(&old.user_token()).is_err());
        let stored = Secrets::load(dir.path()).expect("read").expect("secrets");
        assert!(Files::new(dir.path()).read(&stored).expect("the CA opens").is_some());
    }
}
