//! For `muster explain`: attempts that failed soon after they had resumed from a checkpoint, which
//! may be the cause.

use muster_documents::figures::countdown;
use muster_documents::{AttemptDoc, JobDoc};
use muster_model::ids::{IndexRef, JobId};
use muster_model::jobs::cause_kind::CauseKind;
use muster_model::jobs::checkpoint::LOADED_MS;
use muster_model::training::lineage::Quality;
use muster_model::values::rfc3339::parse_rfc3339;
use muster_state::State;

/// Adds the checkpoints to the causes of such attempts. Not for whole arrays, whose indices with
/// the same cause are listed together.
pub(crate) fn name_checkpoints(state: &State, doc: &mut JobDoc) {
    let Some(job) = state.job(JobId(doc.id)) else { return };
    for task in doc.tasks.iter_mut().filter(|task| !task.array || task.selected.is_some()) {
        let Some(no) = job.spec.find(&task.name) else { continue };
        let array = job.spec.task(no).and_then(|task| task.array());
        for attempt in &mut task.attempts {
            let position = attempt.index.and_then(|index| array?.position(index)).unwrap_or(0);
            let kept = state.checkpoints(IndexRef::new(job.id, no, position));
            let steps: Vec<u64> =
                kept.iter().filter(|it| it.quality() > Quality::OnlyLogs).map(|it| it.step).collect();
            if let (Some(end), Some(text)) = (after_resume(attempt, &steps), &mut attempt.cause_text) {
                text.push_str(&end);
            }
        }
    }
}

/// What follows the cause: how long after the resume the attempt failed, and which older steps are
/// stored. `kept`: the steps of the stored checkpoints, the oldest first.
fn after_resume(attempt: &AttemptDoc, kept: &[u64]) -> Option<String> {
    let resumed = attempt.resumed_step.filter(|_| attempt.checkpoint_step.is_none())?;

    let ms = |time: &Option<String>| parse_rfc3339(time.as_ref()?).ok();
    let ran_ms = u64::try_from(ms(&attempt.ended)? - ms(&attempt.started)?).ok()?;
    if !matches!(attempt.kind().0, CauseKind::Exit | CauseKind::Signal) || ran_ms >= LOADED_MS {
        return None;
    }
    let older: Vec<String> = kept.iter().filter(|step| **step < resumed).map(u64::to_string).collect();
    let stored = match &older[..] {
        [] => String::new(),
        [step] => format!("; if that checkpoint is the cause: step {step} is still stored"),
        steps => format!("; if that checkpoint is the cause: steps {} are still stored", steps.join(", ")),
    };
    let after = if attempt.resume_opened {
        format!("it had resumed from step {resumed}")
    } else {
        format!("step {resumed} was restored")
    };
    Some(format!(", {} after {after}{stored}", countdown(ran_ms)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::values::rfc3339::rfc3339;

    #[test]
    fn failed_resume_names_the_checkpoint_and_the_older_ones() {
        let text = |cause: CauseKind, ran_ms, resumed, committed, kept: &[u64]| {
            let attempt = AttemptDoc {
                cause_kind: Some(cause),
                started: Some(rfc3339(0)),
                ended: Some(rfc3339(ran_ms)),
                resumed_step: resumed,
                resume_opened: true,
                checkpoint_step: committed,
                ..AttemptDoc::default()
            };
            after_resume(&attempt, kept).unwrap_or_default()
        };
        let alone = ", 1 s after it had resumed from step 1";
        let older = "; if that checkpoint is the cause: step 0 is still stored";
        for (kept, stored) in [([1, 2], ""), ([0, 1], older)] {
            assert_eq!(text(CauseKind::Exit, 900, Some(1), None, &kept), format!("{alone}{stored}"));
        }
        assert!(
            text(CauseKind::Signal, 900, Some(9), None, &[1, 5, 9]).ends_with("steps 1, 5 are still stored")
        );
        for (cause, ran_ms, resumed, committed) in [
            (CauseKind::Exit, 900, None, None),
            (CauseKind::Exit, 900, Some(1), Some(2)),
            (CauseKind::Exit, 300_000, Some(1), None),
            (CauseKind::Oom, 900, Some(1), None),
        ] {
            assert_eq!(text(cause, ran_ms, resumed, committed, &[0, 1]), "", "{cause:?} {ran_ms}");
        }
    }
}
