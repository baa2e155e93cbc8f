//! Marks in the store for the checkpoints that are pinned, held by a stored job, or the best ones of a running job.
//! A restore reads them, because its backup lacks the later ones. Out of scope: what it does with them
//! (`backup::later_marks`).
//!
//! The leader lists the marks once in its term, and then only writes and deletes those that change. The best
//! checkpoints of an ended job need none, because its rows in the store have their values.

use crate::forward::Forward;
use crate::store::removed_jobs::kept_mark;
use crate::store::{Store, StoreError};
use bytes::Bytes;
use muster_model::ids::{IndexRef, JobId, TaskNo, Token};
use muster_model::jobs::checkpoint::{Checkpoint, ObjectOrigin};
use muster_model::search::curve::Real;
use muster_model::training::best::{Goal, Score, Validation, contenders};
use muster_raft::Role;
use muster_state::State;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// No sweep and no prune deletes in this folder.
pub(crate) const FOLDER: &str = "jobs/kept-checkpoints";
/// Interval between looks at the state.
const EVERY: Duration = Duration::from_millis(500);
/// Interval after an error of the store.
const AFTER_ERROR: Duration = Duration::from_secs(10);
/// The pause is at least this many times as long as a look, which reads all checkpoints.
const PAUSE_FACTOR: u32 = 200;
/// Maximum number of objects in one call.
const AT_ONCE: usize = 500;

/// What the key of a mark says.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mark {
    Pinned(IndexRef, ObjectOrigin),
    /// By a stored job, or by a restore.
    Held(IndexRef, ObjectOrigin),
    /// The object has the value, and the key a hash of it.
    Best(IndexRef, ObjectOrigin, u64),
    /// A stored job names this step of a job that has left memory.
    Step(JobId, u64),
}

/// Marks with the content of their objects.
pub(crate) type Marks = BTreeMap<Mark, Bytes>;

impl Mark {
    pub(crate) fn job(self) -> JobId {
        match self {
            Self::Pinned(at, _) | Self::Held(at, _) | Self::Best(at, ..) => at.job,
            Self::Step(job, _) => job,
        }
    }

    pub(crate) fn key(self) -> String {
        let name = |at: IndexRef, it: ObjectOrigin| {
            format!("{FOLDER}/{}-{}-{}-{}-{}-{}", at.job, at.task, at.index, it.token, it.step, it.revision)
        };
        match self {
            Self::Pinned(at, it) => format!("{}.pinned", name(at, it)),
            Self::Held(at, it) => format!("{}.held", name(at, it)),
            Self::Best(at, it, hash) => format!("{}-{hash}.best", name(at, it)),
            Self::Step(job, step) => format!("{FOLDER}/{job}-{step}.step"),
        }
    }

    fn of_key(key: &str) -> Option<Self> {
        let (numbers, kind) = key.rsplit_once('/')?.1.split_once('.')?;
        let numbers: Vec<u64> = numbers.split('-').map(|it| it.parse().ok()).collect::<Option<_>>()?;
        if let ("step", &[job, step]) = (kind, numbers.as_slice()) {
            return Some(Self::Step(JobId(job), step));
        }
        let (&[job, task, index, token, step, revision], rest) = numbers.split_first_chunk::<6>()?;
        let at = IndexRef::new(JobId(job), TaskNo(u32::try_from(task).ok()?), u32::try_from(index).ok()?);
        let checkpoint = ObjectOrigin { token: Token(token), step, revision: u32::try_from(revision).ok()? };
        match (kind, rest) {
            ("pinned", []) => Some(Self::Pinned(at, checkpoint)),
            ("held", []) => Some(Self::Held(at, checkpoint)),
            ("best", [hash]) => Some(Self::Best(at, checkpoint, *hash)),
            _ => None,
        }
    }
}

/// The content of a [`Mark::Best`].
fn encode(validation: &Validation) -> Bytes {
    let Validation { goal, score } = validation;
    let bits = score.value.get().to_bits();
    serde_json::json!([goal.metric, goal.is_max, goal.rank, bits, score.is_final]).to_string().into()
}

/// `None` if the content is damaged.
pub(crate) fn decode(content: &[u8]) -> Option<Validation> {
    let (metric, is_max, rank, bits, is_final): (String, bool, u32, u64, bool) =
        serde_json::from_slice(content).ok()?;
    let score = Score { value: Real::of(f64::from_bits(bits)), is_final };
    Some(Validation { goal: Goal { metric, is_max, rank }, score })
}

/// The checkpoints of an index that are the best one or can turn out to be, with their values.
pub(crate) fn best_values(kept: &[Checkpoint]) -> impl Iterator<Item = (ObjectOrigin, &Validation)> {
    let all = contenders(kept).into_iter().map(move |place| &kept[place]);
    all.filter_map(|it| Some((ObjectOrigin::of(it), it.validation.as_deref()?)))
}

/// The marks that this state needs.
pub(crate) fn wanted(state: &State) -> Marks {
    let mut marks = Marks::new();
    for (at, kept) in state.checkpoint_lists() {
        for checkpoint in kept.iter().filter(|it| it.holds_its_job()) {
            let which = ObjectOrigin::of(checkpoint);
            let is_of_user = checkpoint.protection.is_pinned && !checkpoint.protection.is_pin_of_restore;
            marks.insert(
                if is_of_user { Mark::Pinned(at, which) } else { Mark::Held(at, which) },
                Bytes::new(),
            );
        }
        if state.job(at.job).is_none_or(|job| job.ended.is_some()) {
            continue;
        }
        for (which, validation) in best_values(kept) {
            let content = encode(validation);
            let digest = blake3::hash(&content);
            let hash = digest.as_bytes()[..8].iter().fold(0_u64, |sum, byte| (sum << 8) | u64::from(*byte));
            marks.insert(Mark::Best(at, which, hash), content);
        }
    }
    for (job, step) in state.named_steps_of_past_jobs() {
        marks.insert(Mark::Step(job, step), Bytes::new());
    }
    marks
}

/// The marks in the store.
pub(crate) async fn list(store: &muster_store::Store) -> Result<BTreeSet<Mark>, StoreError> {
    Ok(store.list(FOLDER).await?.iter().filter_map(|(key, _)| Mark::of_key(key)).collect())
}

/// What the store lacks, and what it has beyond the state.
#[derive(Debug, Default)]
struct Difference {
    new: Vec<(Mark, Bytes)>,
    /// Each with whether its job is in memory.
    outdated: Vec<(Mark, bool)>,
}

impl Difference {
    fn of(state: &State, stored: &BTreeSet<Mark>) -> Self {
        let wanted = wanted(state);
        let awaits_rows =
            |mark: &Mark| matches!(mark, Mark::Best(at, ..) if has_ended_unrecorded(state, at.job));
        let outdated = stored.iter().copied().filter(|mark| !wanted.contains_key(mark) && !awaits_rows(mark));
        let outdated = outdated.map(|mark| (mark, state.job(mark.job()).is_some())).collect();
        Self { new: wanted.into_iter().filter(|(mark, _)| !stored.contains(mark)).collect(), outdated }
    }

    /// Changes the store and `stored`. The new marks come first, because one may replace an outdated one.
    async fn write(self, store: &muster_store::Store, stored: &mut BTreeSet<Mark>) -> Result<(), StoreError> {
        for part in self.new.chunks(AT_ONCE) {
            let objects: Vec<(String, Bytes)> =
                part.iter().map(|(mark, it)| (mark.key(), it.clone())).collect();
            store.put_all(objects).await?;
            stored.extend(part.iter().map(|(mark, _)| *mark));
        }
        for part in self.outdated.chunks(AT_ONCE) {
            let mut keys: Vec<String> = Vec::new();
            for &(mark, is_in_memory) in part {
                // A restored cluster does not know why the old one has kept these, and a newer backup may.
                if is_in_memory || !store.exists_at(&kept_mark(mark.job())).await? {
                    keys.push(mark.key());
                }
            }
            store.delete(keys).await?;
            for (mark, _) in part {
                stored.remove(mark);
            }
        }
        Ok(())
    }
}

/// Whether the job has ended, and the store does not have its last rows yet.
fn has_ended_unrecorded(state: &State, job: JobId) -> bool {
    state.waiting_records().contains_key(&job) && state.job(job).is_none_or(|job| job.ended.is_some())
}

/// What the leader knows about the marks in the store.
struct Known {
    term: u64,
    /// The log entry whose state they equal.
    applied: Option<u64>,
    stored: BTreeSet<Mark>,
}

/// Keeps the marks equal to the state while this member leads, until it stops.
pub async fn run(forward: Forward, store: Store) {
    let role = || forward.node().status().borrow().role;
    let mut known: Option<Known> = None;
    let mut due = Instant::now();
    while role() != Role::Stopped {
        tokio::time::sleep(EVERY).await;
        let (term, is_ready) = {
            let leadership = forward.leadership();
            let seen = leadership.borrow();
            (seen.term, seen.is_ready)
        };
        let leads = is_ready && forward.node().leads_undisputed();
        known.take_if(|known| !leads || known.term != term);
        let is_store_away = store.outages().current().is_some_and(|outage| !outage.is_full);
        if !leads || is_store_away || Instant::now() < due {
            continue;
        }
        // After an error it is unknown which marks were written, so the next round lists them.
        match update(&forward, &store, term, known.take()).await {
            Ok((new, look)) => (known, due) = (Some(new), Instant::now() + look * PAUSE_FACTOR),
            Err(error) => {
                tracing::warn!(%error, "cannot mark pinned and best checkpoints for a restore; retrying");
                due = Instant::now() + AFTER_ERROR;
            }
        }
    }
}

/// Also returns how long it has held the state.
async fn update(
    forward: &Forward,
    store: &Store,
    term: u64,
    known: Option<Known>,
) -> Result<(Known, Duration), StoreError> {
    let mut known = match known {
        Some(known) => known,
        None => Known { term, applied: None, stored: list(store).await? },
    };
    let (applied, difference, look) = forward.read_machine(|machine| {
        let begun = Instant::now();
        let applied = Some(machine.applied());
        let difference = if applied == known.applied {
            Difference::default()
        } else {
            Difference::of(machine.state(), &known.stored)
        };
        (applied, difference, begun.elapsed())
    });
    difference.write(store, &mut known.stored).await?;
    known.applied = applied;
    Ok((known, look))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::command::Command;
    use muster_model::jobs::job_change::JobChange;
    use muster_state::test_state::{TestJob, TestState, at, stored, whole};

    #[test]
    fn checkpoint_mark_is_read_as_it_was_written() {
        let (index, which) = (at(1, 2, 3), ObjectOrigin { token: Token(4), step: 5, revision: 6 });
        let best = Mark::Best(index, which, u64::MAX);
        for mark in [Mark::Pinned(index, which), Mark::Held(index, which), best, Mark::Step(JobId(1), 5)] {
            assert_eq!(Mark::of_key(&mark.key()), Some(mark));
        }
        assert_eq!(Mark::of_key(&format!("{FOLDER}/1-5.pinned")), None);
        let goal = Goal { metric: "val/acc".to_owned(), is_max: true, rank: 1 };
        let validation = Validation { goal, score: Score { value: Real::of(0.1), is_final: true } };
        assert_eq!(decode(&encode(&validation)), Some(validation));
    }

    #[tokio::test]
    async fn checkpoint_marks_follow_the_pins_and_stay_for_jobs_that_a_restore_has_kept() {
        let dir = tempfile::tempdir().expect("dir");
        let store = Store::open(&format!("file://{}", dir.path().display())).expect("open");
        let mut test = TestState::with_worker(0);
        test.submit(&TestJob::new().task(&[]));
        let token = test.place(at(1, 0, 0), &[]).expect("placed");
        assert!(test.save(1, token, 0, at(1, 0, 0), stored(3, 1)));
        let pin =
            |job| Mark::Pinned(at(job, 0, 0), ObjectOrigin { token: Token(token), step: 3, revision: 0 });
        for key in [pin(7).key(), pin(8).key(), kept_mark(JobId(8))] {
            store.put_at(&key, Bytes::new()).await.expect("written");
        }
        let mut known = list(&store).await.expect("listed");

        for (change, expected) in
            [(JobChange::Pin(Some(3)), vec![pin(1), pin(8)]), (JobChange::Unpin(Some(3)), vec![pin(8)])]
        {
            let request = test.request();
            test.apply(Command::ChangeJob { request, target: whole(1), change: Box::new(change) });
            Difference::of(&test.state, &known).write(&store, &mut known).await.expect("written");
            assert_eq!(Vec::from_iter(list(&store).await.expect("listed")), expected);
            let left = Difference::of(&test.state, &known);
            assert!(left.new.is_empty() && left.outdated.is_empty(), "{left:?}");
        }
    }
}
