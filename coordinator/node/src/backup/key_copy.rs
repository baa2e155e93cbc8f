//! Whether the recovery key exists outside the members. A missing file does not show that: the first member may have
//! been replaced with the only key on its disk. So an operator presents the copy once.

use crate::error::ApiError;
use crate::forward::Forward;
use muster_documents::RecoveryKeyState;
use muster_model::access::identity::IdentityChange;
use muster_model::command::{Command, Request};
use muster_security::authority::vault::Key;
use muster_state::State;

/// Records that the caller has the current recovery key.
///
/// # Errors
/// It is another key, the upgrade is not finished, or there is no leader.
pub async fn confirm(forward: &Forward, request: Request, copy: &Key) -> Result<(), ApiError> {
    let refused = |message: &str| Err(ApiError::BadRequest(message.to_owned()));
    if !forward.read(|state| state.rules().results_are_kept()) {
        return refused("the cluster cannot record this during its upgrade; repeat it afterwards");
    }
    let by_recovery = forward.read(|state| state.authority().map(|known| known.by_recovery.clone()));
    let Some(by_recovery) = by_recovery.filter(|sealed| copy.unwrap(sealed).is_ok()) else {
        return refused(
            "this is not the current recovery key of the cluster; if that is lost, create another one with \
             `muster cluster secure recovery-key`",
        );
    };
    let change = IdentityChange::ConfirmKeyCopy { by_recovery };
    forward.one(Command::ChangeIdentity { request: Some(request), change }).await.map(drop)
}

/// `None` during an upgrade, in which no copy can be confirmed.
#[must_use]
pub fn state_of(state: &State) -> Option<RecoveryKeyState> {
    if state.authority().is_none() {
        return Some(RecoveryKeyState::Missing);
    }
    if state.has_recovery_key_copy() {
        return Some(RecoveryKeyState::Copied);
    }
    state.rules().results_are_kept().then_some(RecoveryKeyState::Unconfirmed)
}
