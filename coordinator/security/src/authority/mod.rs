//! The cluster's own certificate authority (CA): it issues the certificates of members and workers,
//! so that joining needs no certificate by hand.
//!
//! Its private key is in the replicated state, encrypted ([`vault`]). Every member can decrypt it
//! with the secret of the cluster, so each member issues its own certificates, also without a
//! leader and after all certificates have expired. A worker gets its certificate from any member.

mod files;
pub mod gateway;
mod issue;
pub mod vault;

pub use files::{Files, RECOVERY_KEY};
pub use issue::{Authority, AuthorityError, Subject};

use parking_lot::RwLock;
use std::sync::Arc;

/// The CA that this member uses. It may be created while the member runs. Cloning it is cheap.
#[derive(Debug, Clone, Default)]
pub struct CurrentAuthority(Arc<RwLock<Option<Arc<Authority>>>>);

impl CurrentAuthority {
    #[must_use]
    pub fn new(authority: Option<Authority>) -> Self {
        Self(Arc::new(RwLock::new(authority.map(Arc::new))))
    }

    /// `None` if the cluster has none.
    #[must_use]
    pub fn get(&self) -> Option<Arc<Authority>> {
        self.0.read().clone()
    }

    pub fn set(&self, authority: Authority) {
        *self.0.write() = Some(Arc::new(authority));
    }

    /// Whether members and workers beyond loopback need a certificate of the CA.
    #[must_use]
    pub fn is_required(&self) -> bool {
        self.0.read().as_ref().is_some_and(|authority| authority.record().is_required)
    }
}
