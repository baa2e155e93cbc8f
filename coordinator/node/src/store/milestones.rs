//! Drops the older checkpoints of jobs that have ended long ago, and all of them if the store is full. Also removes
//! the files of dropped checkpoints, because workers only do that after a commit. A job that has left memory
//! has an [`Expiry`] in the store in place of rows in the state.

use crate::error::ApiError;
use crate::forward::Forward;
use crate::store::past_jobs::{self, Expiry};
use crate::store::removed_jobs::kept_mark;
use crate::store::{Store, StoreError};
use muster_model::artifacts::file_key::FileKey;
use muster_model::command::Command;
use muster_model::ids::{IndexRef, Token};
use muster_model::jobs::checkpoint::{Checkpoint, ObjectOrigin, manifest_key, prefix};
use muster_model::training::milestones::AFTER_END_MS;
use muster_model::training::results::results_prefix;
use muster_raft::Role;
use muster_state::{PastJob, State};
use muster_storage::util::clock::wall_ms;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// Interval between rounds. While the store is full, tasks lose saves.
const EVERY: Duration = Duration::from_secs(10);
/// Interval between lists of the jobs that have left memory, while the store has room.
const PAST_EVERY: Duration = Duration::from_secs(10 * 60);
/// Maximum number of indices in one command.
const INDICES_MAX: usize = 1_000;

/// The part of a manifest that names objects.
#[derive(Deserialize)]
struct Manifest {
    files: Vec<FileRow>,
}

#[derive(Deserialize)]
struct FileRow {
    key: String,
}

/// Tidies up while this member leads, until it stops.
pub async fn run(forward: Forward, store: Store) {
    let role = || forward.node().status().borrow().role;
    let mut past_due = Instant::now();
    while role() != Role::Stopped {
        tokio::time::sleep(EVERY).await;
        if forward.node().leads_undisputed()
            && let Err(error) = tidy(&forward, &store, &mut past_due).await
        {
            tracing::warn!(%error, "cannot remove older checkpoints; retrying");
        }
    }
}

async fn tidy(forward: &Forward, store: &Store, past_due: &mut Instant) -> Result<(), ApiError> {
    let outage = store.outages().current();
    let is_full = outage.as_ref().is_some_and(|outage| outage.is_full);
    if outage.is_some() && !is_full {
        return Ok(());
    }
    let mut expired = forward.read_now(|state, now| state.expired_milestones(now, is_full));
    expired.truncate(INDICES_MAX);
    if !expired.is_empty() {
        if is_full {
            tracing::warn!(
                indices = expired.len(),
                "the store is full; removing the older checkpoints of tasks"
            );
        }
        forward.one(Command::TidyCheckpoints { expired, swept: Vec::new() }).await?;
    }
    let mut swept = forward.read(State::unswept_checkpoints);
    swept.truncate(INDICES_MAX);
    for at in &swept {
        let (kept, last_token) = forward.read(|state| {
            (state.checkpoints(*at).to_vec(), state.attempt_of(*at).is_none().then(|| state.last_token()))
        });
        if let Some(last_token) = last_token {
            sweep_results(store, *at, &kept, last_token).await?;
        }
        match sweep(store, *at, &kept).await {
            // The list is outdated, and its worker removes the files. Or they go with their job.
            Err(error) if error.is_lost() => tracing::debug!(%error, "older checkpoints are not removed"),
            other => other?,
        }
    }
    if !swept.is_empty() {
        forward.one(Command::TidyCheckpoints { expired: Vec::new(), swept }).await?;
    }
    if is_full || Instant::now() >= *past_due {
        *past_due = Instant::now() + PAST_EVERY;
        tidy_past_jobs(forward, store, is_full).await?;
    }
    Ok(())
}

async fn tidy_past_jobs(forward: &Forward, store: &Store, is_full: bool) -> Result<(), ApiError> {
    let Some(secret) = forward.read(State::records_key) else { return Ok(()) };
    let mut due = Expiry::all(store).await?;
    due.retain(|it| is_full || wall_ms().saturating_sub(it.ended.0) > AFTER_END_MS.cast_signed());
    for expiry in due {
        if forward.read(|state| expiry.job <= state.last_job() && state.job(expiry.job).is_none()) {
            let is_free = |namespace: &str| {
                forward.read(|state| state.frees_older_checkpoints_of(expiry.job, namespace))
            };
            expire(store, secret, expiry, is_free).await?;
        }
    }
    Ok(())
}

/// Removes the older checkpoints of a job that has left memory, and then its `expiry`. `is_free` gets the
/// namespace of the job.
async fn expire(
    store: &Store,
    secret: [u8; 32],
    expiry: Expiry,
    is_free: impl Fn(&str) -> bool,
) -> Result<(), StoreError> {
    let past = match past_jobs::read(store, secret, expiry.job).await {
        // Its files stay until a prune, because it is unknown which of them are needed.
        Err(StoreError::Damaged { .. }) => None,
        read => read?,
    };
    // The expiry of an archived job is written before its rows.
    if !is_free(past.as_ref().map_or("", PastJob::namespace)) {
        return Ok(());
    }
    // The old cluster may have held one of them.
    if store.exists_at(&kept_mark(expiry.job)).await? {
        return Ok(());
    }
    // A job that has run again has a later end, with an expiry of its own.
    if let Some(mut past) = past.filter(|past| Expiry::of(past) == expiry) {
        let indices = past.with_expiring_files();
        past.expire_older_checkpoints();
        for at in indices {
            // The job may run again at any time, with higher tokens than those of its checkpoints.
            let kept = past.state().checkpoints(at);
            sweep_results(store, at, kept, kept.iter().map(|it| it.token).max().unwrap_or_default()).await?;
            match sweep(store, at, past.state().checkpoints(at)).await {
                Err(error) if error.is_lost() => tracing::debug!(%error, "older checkpoints are not removed"),
                other => other?,
            }
        }
    }
    store.delete([expiry.key()]).await
}

/// Removes the objects of an index that no `kept` checkpoint needs, by the rule in `muster_model::jobs::checkpoint`.
async fn sweep(store: &Store, at: IndexRef, kept: &[Checkpoint]) -> Result<(), StoreError> {
    let mut named = BTreeSet::new();
    for checkpoint in kept.iter().filter(|it| it.is_stored() && it.origin.is_none()) {
        for (rank, part) in (0..).zip(&checkpoint.parts) {
            let key = manifest_key(at, checkpoint.token, checkpoint.step, rank, part.revision);
            let manifest: Manifest = serde_json::from_slice(&store.get_at(&key).await?)
                .map_err(|error| StoreError::Damaged { key: key.clone(), reason: error.to_string() })?;
            named.extend(
                manifest
                    .files
                    .into_iter()
                    .map(|file| FileKey::parse(&file.key).object.to_owned())
                    .chain([key]),
            );
        }
    }
    let listed = store.list(&prefix(at)).await?.into_iter().map(|(key, _)| key);
    let useless: Vec<String> =
        listed.filter(|key| ObjectOrigin::is_past(at, key, kept) && !named.contains(key)).collect();
    store.delete(useless).await
}

/// Removes the results of an index without a live attempt, if no `kept` checkpoint has any. A capture shares
/// objects with earlier ones, so anything finer is left to the ranks. Attempts after `last_token` keep theirs.
async fn sweep_results(
    store: &Store,
    at: IndexRef,
    kept: &[Checkpoint],
    last_token: Token,
) -> Result<(), StoreError> {
    if kept.iter().any(|it| it.results.is_some()) {
        return Ok(());
    }
    let folder = results_prefix(at);
    let is_past = |key: &String| {
        // Below the folder are the rank and the token.
        let token = key.strip_prefix(&folder).and_then(|below| below.split('/').nth(2)?.parse().ok());
        token.is_some_and(|token| Token(token) <= last_token)
    };
    let useless: Vec<String> =
        store.list(&folder).await?.into_iter().map(|(key, _)| key).filter(is_past).collect();
    store.delete(useless).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::ids::{JobId, TaskNo};
    use muster_model::jobs::checkpoint::Part;

    #[tokio::test]
    async fn results_are_swept_only_once_no_checkpoint_has_any() {
        use muster_model::jobs::kept_results::CheckpointResults;
        use muster_model::training::results::{RankResults, ResultsId};
        let dir = tempfile::tempdir().expect("dir");
        let store = Store::open(&format!("file://{}", dir.path().display())).expect("open");
        let at = IndexRef::new(JobId(1), TaskNo(0), 0);
        let ids = [5, 9].map(|token| ResultsId { token: Token(token), serial: 1 });
        let keys = ids.map(|id| format!("{}/manifest.json", id.prefix(at, 0)));
        for key in &keys {
            store.put_at(key, "{}".into()).await.expect("written");
        }
        let left = || keys.each_ref().map(|key| dir.path().join(key).exists());
        let plain = Checkpoint { token: Token(10), ..Checkpoint::default() };
        let own = [Some(RankResults::Pending(ids[0]))].into_iter();
        let named =
            [Checkpoint { results: CheckpointResults::of(Token(5), plain.id(), own), ..plain.clone() }];

        sweep(&store, at, &named).await.expect("swept");
        sweep_results(&store, at, &named, Token(8)).await.expect("swept");
        assert_eq!(left(), [true, true]);
        sweep_results(&store, at, &[plain], Token(8)).await.expect("swept");
        assert_eq!(left(), [false, true]);
    }

    #[tokio::test]
    async fn expiry_of_a_removed_job_deletes_only_its_older_checkpoints_once_they_are_free() {
        use crate::store::past_jobs::tests::{SECRET, record};
        use muster_model::jobs::attempt::Outcome;
        use muster_state::test_state::{TestJob, TestState, at, stored};
        let dir = tempfile::tempdir().expect("dir");
        let store = Store::open(&format!("file://{}", dir.path().display())).expect("open");
        let mut test = TestState::with_worker(0);
        test.submit(&TestJob::new().task(&[]));
        let index = at(1, 0, 0);
        let token = test.place(index, &[]).expect("placed");
        for step in 1..=10 {
            test.tick += 3_600_000;
            assert!(test.save(1, token, 0, index, stored(step, 1)));
        }
        test.end(token, index, Outcome::Exit(0));
        let listed: Vec<u64> = test.state.checkpoints(index).iter().map(|it| it.step).collect();
        let key = |step: u64| manifest_key(index, Token(token), step, 0, 0);
        for step in &listed {
            store.put_at(&key(*step), r#"{"files": []}"#.into()).await.expect("written");
        }
        record(&store, &test, 1).await;
        let expiry = Expiry { job: JobId(1), ended: test.wall };
        store.put_at(&expiry.key(), "".into()).await.expect("written");
        let left = || (1..=10).filter(|step| dir.path().join(key(*step)).exists()).collect::<Vec<u64>>();
        assert!(listed.len() > 3, "{listed:?}");

        expire(&store, SECRET, expiry, |_| false).await.expect("nothing");
        store.put_at(&kept_mark(JobId(1)), "".into()).await.expect("written");
        expire(&store, SECRET, expiry, |_| true).await.expect("kept by a restore");
        assert_eq!((left(), Expiry::all(&store).await.expect("listed")), (listed, vec![expiry]));
        store.delete([kept_mark(JobId(1))]).await.expect("deleted");
        expire(&store, SECRET, expiry, |namespace| namespace == "vision").await.expect("expired");
        assert_eq!((left(), Expiry::all(&store).await.expect("listed")), (vec![8, 9, 10], vec![]));
    }

    #[tokio::test]
    async fn sweep_keeps_what_a_kept_checkpoint_names_and_what_is_newer() {
        let dir = tempfile::tempdir().expect("dir");
        let top = dir.path().join("checkpoints/1/0/0/5");
        let manifest = r#"{"files": [{"key": "checkpoints/1/0/0/5/10/rank-0/unchanged"}]}"#;
        let all =
            ["10/rank-0.json", "10/rank-0/old", "10/rank-0/unchanged", "20/rank-0.json", "30/rank-0/new"];
        for name in all {
            std::fs::create_dir_all(top.join(name).parent().expect("parent")).expect("made");
            std::fs::write(top.join(name), manifest).expect("written");
        }
        let store = Store::open(&format!("file://{}", dir.path().display())).expect("open");
        let at = IndexRef::new(JobId(1), TaskNo(0), 0);
        let kept = |step| Checkpoint {
            step,
            token: Token(5),
            parts: vec![Part::default()],
            ..Checkpoint::default()
        };
        let left = || all.into_iter().filter(|name| top.join(name).exists()).collect::<Vec<_>>();

        assert!(sweep(&store, at, &[kept(15), kept(20)]).await.expect_err("no manifest").is_lost());
        assert_eq!(left(), all);
        sweep(&store, at, &[kept(20)]).await.expect("swept");
        assert_eq!(left(), all[2..]);
    }
}
