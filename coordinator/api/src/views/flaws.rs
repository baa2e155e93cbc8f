//! The flaws of jobs and attempts, and the files that attempts have left on workers.

use super::convert::user_index;
use muster_documents::{FlawDoc, KeptFilesDoc};
use muster_model::ids::{IndexRef, TaskNo};
use muster_model::jobs::flaw::{Flaw, Remnant, listed};
use muster_model::jobs::job_spec::JobSpec;
use muster_model::training::guard::Course;
use muster_model::training::stall::AttemptFacts;
use muster_model::values::rfc3339::rfc3339;
use muster_state::{History, Job, State};
use std::collections::BTreeSet;

fn doc(spec: &JobSpec, no: TaskNo, position: Option<u32>, flaw: &Flaw, has_more: bool) -> FlawDoc {
    let task = spec.task(no).map_or_else(String::new, |task| task.name.to_string());
    let index = position.and_then(|position| user_index(spec, no, position));
    let which = index.map_or_else(String::new, |index| format!("[{index}]"));
    let text = format!("{task}{which}{}: {flaw}", if has_more { " and other indices" } else { "" });
    FlawDoc { task, index, kind: flaw.kind(), subject: flaw.subject().to_owned(), text }
}

/// A metric that has recovered comes last, because a summary has room only for the first flaws.
pub(super) fn of_job(job: &Job) -> Vec<FlawDoc> {
    let mut flaws: Vec<_> = job.distinct_flaws().collect();
    flaws.sort_by_key(|(one, _)| matches!(&one.flaw, Flaw::NotFinite(it) if it.course == Course::Recovered));
    flaws.into_iter().map(|(one, more)| doc(&job.spec, one.task, one.index, &one.flaw, more)).collect()
}

pub(super) fn of_attempt(spec: &JobSpec, ended: &History) -> Vec<FlawDoc> {
    let flaws = ended.remnants.iter().filter_map(|remnant| {
        let Remnant::Flaw(flaw) = remnant else { return None };
        Some(doc(spec, ended.at.task, Some(ended.at.index), flaw, false))
    });
    flaws.chain(of_verdicts(spec, ended.at, &ended.verdicts)).collect()
}

/// The flaw of an attempt, live or ended, that does not continue its checkpoint.
pub(super) fn of_verdicts(spec: &JobSpec, at: IndexRef, verdicts: &AttemptFacts) -> Option<FlawDoc> {
    let setback = verdicts.setback.as_deref()?;
    Some(doc(spec, at.task, Some(at.index), &Flaw::StartedOver(*setback), false))
}

pub(super) fn kept(ended: &History) -> Vec<KeptFilesDoc> {
    let kept = ended.remnants.iter().filter_map(|remnant| {
        let Remnant::Kept(kept) = remnant.clone() else { return None };
        let until = ended.ended.wall.0.saturating_add_unsigned(kept.hours.saturating_mul(3_600_000));
        let (size, until) = (kept.bytes, rfc3339(until));
        Some(KeptFilesDoc {
            worker: kept.worker,
            path: kept.path,
            files: kept.files,
            size,
            until,
            reason: kept.reason,
        })
    });
    kept.collect()
}

/// The note for a task that has run without inputs, if that is no flaw.
pub(super) fn inputs_note(job: &Job, no: TaskNo) -> Option<String> {
    let counts = job.task_counts(no);
    let is_warned =
        job.flaws.iter().any(|one| one.task == no && matches!(one.flaw, Flaw::MissingInput { .. }));
    if is_warned || counts.running + counts.succeeded + counts.failed == 0 {
        return None;
    }
    let missing = listed(job.missing_inputs(no).into_iter());
    (!missing.is_empty()).then(|| format!("inputs without a result: {missing}"))
}

/// The settings of a job that the cluster ignores, each once.
pub(super) fn ignored(state: &State, spec: &JobSpec) -> Vec<String> {
    let all = spec.tasks.iter().take(100).flat_map(|task| crate::jobs::ignored::notes(state, spec, task));
    all.collect::<BTreeSet<String>>().into_iter().collect()
}
