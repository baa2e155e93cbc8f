//! The outcome of an affected attempt: how it ended, which attempt followed, and how much work was
//! lost. Pure functions from documents to a result.

use super::resume::Resume;
use muster_documents::{AttemptDoc, AttemptStateWord, CheckpointsDoc, JobDoc};
use muster_model::sort::Order;
use muster_model::values::rfc3339::parse_rfc3339;
use muster_proto::convert::TargetName;
use serde::Serialize;
use std::collections::BTreeMap;

/// An attempt that ran before the drill.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Held {
    /// For example `42.train[7]#2`.
    pub attempt: String,
    pub name: TargetName,
    /// Fencing token of the attempt.
    pub token: u64,
}

/// The newest step that an attempt committed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct NewestCommit {
    step: u64,
    /// Its time in ms since 1970.
    at: i64,
    /// The work before that time which the checkpoint lacks.
    lag_ms: i64,
}

/// Newest commit by job, task, index (0 without an array) and attempt. It is kept here because the
/// cluster may delete old checkpoints during a drill.
#[derive(Debug, Clone, Default)]
pub struct Commits(BTreeMap<(u64, String, u32, u32), NewestCommit>);

impl Commits {
    pub fn add(&mut self, job: u64, doc: CheckpointsDoc) {
        for one in doc.checkpoints {
            let Ok(at) = parse_rfc3339(&one.committed) else { continue };
            let newest = self.0.entry((job, one.task, one.index.unwrap_or(0), one.attempt)).or_default();
            let lag_ms = (one.lag_seconds * 1_000.0) as i64;
            *newest = (*newest).max(NewestCommit { step: one.step, at, lag_ms });
        }
    }

    fn of(&self, name: &TargetName, attempt: u32) -> Option<NewestCommit> {
        let task = name.task.clone().unwrap_or_default();
        self.0.get(&(name.job, task, name.index.unwrap_or(0), attempt)).copied()
    }
}

/// Outcome of an attempt. Times are ms since 1970 by the leader's clock.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct Outcome {
    pub attempt: String,
    pub worker: String,
    /// Current state, and the cause if the attempt has ended.
    pub state: String,
    pub cause: Option<String>,
    #[serde(skip)]
    pub is_unstarted: bool,
    #[serde(skip)]
    pub ended: Option<i64>,
    pub gpus: u64,
    /// The newest step that the attempt committed.
    pub committed_step: Option<u64>,
    #[serde(skip)]
    pub committed: Option<i64>,
    /// Work since the newest checkpoint, or since the start if there is none, ms. `None` while the
    /// attempt runs and if it succeeded.
    pub lost_ms: Option<u64>,
    /// The first later attempt that ran, and its worker.
    pub next: Option<String>,
    pub next_worker: Option<String>,
    #[serde(skip)]
    pub next_started: Option<i64>,
    /// Number of attempts of the same index that were granted before the previous one had ended.
    pub twice: u64,
    #[serde(skip)]
    pub resume: Resume,
}

impl Outcome {
    /// Whether the attempt has ended, and either a later one has started or none is needed.
    #[must_use]
    pub fn is_resolved(&self) -> bool {
        self.ended.is_some() && (self.next_started.is_some() || self.is_final())
    }

    /// Whether no later attempt is needed: the attempt succeeded, was cancelled, or failed by its
    /// own fault.
    #[must_use]
    pub fn is_final(&self) -> bool {
        matches!(self.state.as_str(), "succeeded" | "cancelled") || self.is_charged()
    }

    /// Whether the end counts as the task's own failure.
    #[must_use]
    pub fn is_charged(&self) -> bool {
        self.state == "failed" && !self.is_unstarted
    }

    /// Time from the end of the attempt until a later one ran, ms.
    #[must_use]
    pub fn downtime_ms(&self) -> Option<i64> {
        Some(self.next_started? - self.ended?)
    }
}

fn millis(time: Option<&String>) -> Option<i64> {
    parse_rfc3339(time?).ok()
}

/// Outcome of `held`. `None` if the document does not list the attempt, as in a very large array.
#[must_use]
pub fn outcome(doc: &JobDoc, held: &Held, commits: &Commits) -> Option<Outcome> {
    let task = doc.tasks.iter().find(|task| Some(&task.name) == held.name.task.as_ref())?;
    let mut all: Vec<&AttemptDoc> = task.attempts.iter().filter(|a| a.index == held.name.index).collect();
    all.order_by_key(|attempt| attempt.number);
    let at = all.iter().position(|attempt| attempt.token == held.token)?;
    let hit = all[at];
    let later = &all[at + 1..];
    let next = later.iter().find(|attempt| attempt.started.is_some());
    let ended = millis(hit.ended.as_ref());
    let saved = commits.of(&held.name, hit.number);
    let started = millis(hit.started.as_ref());
    // No work is done while the worker stores the last save.
    let ran_until = |at: i64| millis(hit.program_ended.as_ref()).map_or(at, |end| end.min(at));
    let from = saved.map(|commit| ran_until(commit.at) - commit.lag_ms).or(started);
    let lost_ms = match (ended.map(ran_until), from) {
        (Some(ended), Some(from)) if hit.state != AttemptStateWord::Succeeded => {
            u64::try_from(ended - from).ok()
        }
        _ => None,
    };
    let overlaps = |pair: &[&AttemptDoc]| pair[0].ended.is_none() || pair[0].token >= pair[1].token;
    let is_over = doc.state.has_ended()
        || matches!(hit.state, AttemptStateWord::Succeeded | AttemptStateWord::Cancelled);
    Some(Outcome {
        attempt: held.attempt.clone(),
        worker: hit.worker.clone(),
        state: hit.state.to_string(),
        cause: hit.cause.clone(),
        is_unstarted: hit.cause.is_some() && !hit.kind().0.has_run(),
        ended,
        gpus: hit.devices.len() as u64,
        committed_step: saved.map(|commit| commit.step),
        committed: saved.map(|commit| commit.at),
        lost_ms,
        next: next.map(|next| {
            let stem = held.attempt.split('#').next().unwrap_or_default();
            format!("{stem}#{}", next.number)
        }),
        next_worker: next.map(|next| next.worker.clone()),
        next_started: next.and_then(|next| millis(next.started.as_ref())),
        twice: all.windows(2).filter(|pair| overlaps(pair)).count() as u64,
        resume: Resume::of(later, is_over),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::{CheckpointDoc, TaskDoc};
    use muster_model::jobs::cause_kind::CauseKind;
    use muster_model::values::rfc3339::rfc3339;

    fn held() -> Held {
        let attempt = "7.train[3]#1".to_owned();
        Held { name: TargetName::with_attempt(&attempt).unwrap(), attempt, token: 10 }
    }

    /// An attempt of index 3: number, token, state, start and end.
    fn attempt(number: u32, token: u64, state: &str, started: Option<i64>, ended: Option<i64>) -> AttemptDoc {
        AttemptDoc {
            number,
            token,
            index: Some(3),
            state: state.into(),
            worker: format!("w{number}"),
            devices: vec!["GPU-a".to_owned(), "GPU-b".to_owned()],
            started: started.map(rfc3339),
            ended: ended.map(rfc3339),
            ..AttemptDoc::default()
        }
    }

    fn doc(attempts: Vec<AttemptDoc>) -> JobDoc {
        let task = TaskDoc { name: "train".to_owned(), attempts, ..TaskDoc::default() };
        JobDoc { id: 7, tasks: vec![task], ..JobDoc::default() }
    }

    fn commits(step: u64, at: i64) -> Commits {
        let mut commits = Commits::default();
        let one = CheckpointDoc {
            job: 7,
            task: "train".to_owned(),
            index: Some(3),
            step,
            attempt: 1,
            committed: rfc3339(at),
            ..CheckpointDoc::default()
        };
        commits.add(7, CheckpointsDoc { checkpoints: vec![one], omitted: 0 });
        commits
    }

    #[test]
    fn next_attempt_is_the_first_later_one_that_ran() {
        let attempts = vec![
            attempt(1, 10, "evicted", Some(1_000), Some(9_000)),
            attempt(2, 11, "evicted", None, Some(9_500)),
            attempt(3, 12, "running", Some(10_000), None),
        ];
        let other = AttemptDoc { index: Some(4), ..attempt(9, 99, "running", Some(1), None) };
        let outcome = outcome(&doc([attempts, vec![other]].concat()), &held(), &Commits::default()).unwrap();
        assert!(outcome.is_resolved() && !outcome.is_charged());
        assert_eq!(
            (outcome.next.as_deref(), outcome.next_worker.as_deref()),
            (Some("7.train[3]#3"), Some("w3"))
        );
        assert_eq!(
            (outcome.downtime_ms(), outcome.lost_ms, outcome.gpus, outcome.twice),
            (Some(1_000), Some(8_000), 2, 0)
        );
    }

    #[test]
    fn lost_work_starts_at_the_newest_checkpoint() {
        let evicted = doc(vec![attempt(1, 10, "evicted", Some(1_000), Some(9_000))]);
        let mut saved = commits(40, 8_400);
        // A checkpoint that was deleted in the meantime is remembered.
        saved.add(7, CheckpointsDoc::default());
        let one = outcome(&evicted, &held(), &saved).unwrap();
        assert_eq!((one.committed_step, one.lost_ms), (Some(40), Some(600)));
        assert!(!one.is_resolved(), "it waits");
    }

    #[test]
    fn lost_work_ends_with_the_program() {
        let hit = attempt(1, 10, "evicted", Some(1_000), Some(9_000));
        let evicted = doc(vec![AttemptDoc { program_ended: Some(rfc3339(5_000)), ..hit }]);
        for (committed, lost_ms) in [(4_000, 1_000), (8_400, 0)] {
            assert_eq!(outcome(&evicted, &held(), &commits(40, committed)).unwrap().lost_ms, Some(lost_ms));
        }
    }

    #[test]
    fn final_attempt_needs_no_later_one() {
        for (state, cause, kind, is_resolved, charged) in [
            ("succeeded", "exit(0)", CauseKind::Success, true, false),
            ("failed", "exit(3)", CauseKind::Exit, true, true),
            ("failed", "launch(no store)", CauseKind::Launch, false, false),
        ] {
            let ended = attempt(1, 10, state, Some(1_000), Some(9_000));
            let one =
                doc(vec![AttemptDoc { cause: Some(cause.to_owned()), cause_kind: Some(kind), ..ended }]);
            let one = outcome(&one, &held(), &Commits::default()).unwrap();
            assert_eq!((one.is_resolved(), one.is_charged()), (is_resolved, charged), "{cause}");
            assert_eq!(one.lost_ms.is_some(), state == "failed");
        }
    }

    #[test]
    fn overlapping_grants_of_one_index_are_counted() {
        let twice = doc(vec![
            attempt(1, 10, "running", Some(1_000), None),
            attempt(2, 11, "running", Some(2_000), None),
        ]);
        assert_eq!(outcome(&twice, &held(), &Commits::default()).unwrap().twice, 1);
        let back = doc(vec![
            attempt(1, 10, "lost", Some(1_000), Some(1_500)),
            attempt(2, 10, "running", Some(2_000), None),
        ]);
        assert_eq!(
            outcome(&back, &held(), &Commits::default()).unwrap().twice,
            1,
            "the token did not increase"
        );
        assert_eq!(outcome(&doc(Vec::new()), &held(), &Commits::default()), None);
    }
}
