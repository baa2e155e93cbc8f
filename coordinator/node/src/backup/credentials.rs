//! What a restore does with the tokens of users and the keys of clients in its backup, and what the store knows
//! about them. Out of scope: the commands (`revocations`).

use super::format::Head;
use crate::credentials::{self, Found, Gap};
use crate::store::StoreError;
use muster_model::services::service::ServiceId;
use muster_model::time::Wall;
use muster_state::State;
use std::time::Duration;

/// Time limit for the record of one store.
const READ_WITHIN: Duration = Duration::from_secs(10);

/// The choice of the operator. Each one keeps the revocations that the store has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenPolicy {
    /// Revokes all if the store may lack a revocation.
    FailClosed,
    Keep,
    RevokeAll,
}

/// Tokens and keys that have not expired.
#[derive(Debug, Clone, Default)]
pub struct Credentials {
    /// ID and user of each token.
    pub tokens: Vec<(String, String)>,
    pub keys: Vec<ServiceId>,
}

impl Credentials {
    pub(super) fn of(state: &State, now: Wall) -> Self {
        let valid = state.access().tokens().iter().filter(|(id, _)| !state.access().has_expired(id, now));
        Self {
            tokens: valid.map(|(id, token)| (id.clone(), token.user.clone())).collect(),
            keys: state.routing().client_keys().keys().cloned().collect(),
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tokens.is_empty() && self.keys.is_empty()
    }
}

/// The record that followed a backup. `stores`: that of the new cluster, then that of the old one. The first may
/// be a copy, for example in a test of the restore.
///
/// # Errors
/// No store has a record.
pub(super) async fn find_record(
    stores: [Result<muster_store::Store, StoreError>; 2],
    head: &Head,
) -> Result<Found, Gap> {
    let [own, original] = stores;
    let own = read(own, head).await;
    // A later cluster may have revoked more than the original store knows.
    if own.as_ref().is_ok_and(|found| matches!(found.gap, None | Some(Gap::TakenOver))) {
        return own;
    }
    match read(original, head).await {
        Ok(found) => Ok(found),
        Err(_) => own,
    }
}

async fn read(store: Result<muster_store::Store, StoreError>, head: &Head) -> Result<Found, Gap> {
    let reading = async { credentials::read(&store?, &head.cluster_id, head.index).await };
    match tokio::time::timeout(READ_WITHIN, reading).await {
        Ok(Ok(found)) => found.ok_or(Gap::NoRecord),
        Ok(Err(error)) => Err(Gap::Unreadable(error.to_string())),
        Err(_) => Err(Gap::Unreadable("the store does not answer".to_owned())),
    }
}
