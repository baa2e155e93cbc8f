//! Removes old results from the cache, so that [`crate::store::retention`] can delete their files. It deletes
//! no file of a result that is still in the cache, whatever its age.

use crate::error::ApiError;
use crate::forward::Forward;
use muster_model::artifacts::cache::CacheCommand;
use muster_model::command::Command;
use muster_model::time::Wall;
use muster_raft::Role;
use muster_storage::util::clock::wall_ms;
use std::time::Duration;

/// Interval between checks for old results.
const EVERY: Duration = Duration::from_secs(60);

/// Removes the results that no task has used for `keep` while this member leads, until it stops.
pub async fn run(forward: Forward, keep: Option<Duration>) {
    let Some(keep) = keep else { return };
    let role = || forward.node().status().borrow().role;
    while role() != Role::Stopped {
        tokio::time::sleep(EVERY).await;
        if role() == Role::Leader
            && let Err(error) = forget(&forward, keep).await
        {
            tracing::warn!(%error, "cannot remove old results from the cache; retrying in a minute");
        }
    }
}

/// Removes the results that no task has used for `age`.
///
/// # Errors
/// There is no leader.
pub async fn forget(forward: &Forward, age: Duration) -> Result<(), ApiError> {
    let before = Wall(wall_ms().saturating_sub(i64::try_from(age.as_millis()).unwrap_or(i64::MAX)));
    if forward.read(|state| state.has_cached_before(before)) {
        forward.one(Command::Cache(CacheCommand::Forget { before })).await?;
    }
    Ok(())
}
