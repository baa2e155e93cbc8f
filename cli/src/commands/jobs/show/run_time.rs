//! The total run time of a task that has started again, and the GPU time that interruptions have cost.

use muster_client::output::time::span;
use muster_documents::{AttemptDoc, TaskDoc};
use muster_model::values::rfc3339::parse_rfc3339;

/// The line about the listed attempts. `None` if nothing was repeated or lost.
pub(super) fn line(task: &TaskDoc, now_ms: i64) -> Option<String> {
    let lost_ms: u64 = task.attempts.iter().filter_map(|attempt| attempt.lost_gpu_ms).sum();
    if lost_ms == 0 && task.attempts.iter().all(|attempt| attempt.number == 1 || attempt.started.is_none()) {
        return None;
    }
    let at = |time: Option<&str>| parse_rfc3339(time?).ok();
    let ran = |it: &AttemptDoc| Some(at(it.ended.as_deref()).unwrap_or(now_ms) - at(it.started.as_deref())?);
    let total = span(task.attempts.iter().filter_map(ran).sum());
    let least = if task.attempts_omitted > 0 { "at least " } else { "" };
    let lost = match lost_ms {
        0 => String::new(),
        // It ends at the request to stop, which the crash of another task in its group can cause too.
        ms => format!(
            "; unsaved work, summed over its GPUs: at least {} of GPU time lost",
            span(ms.cast_signed())
        ),
    };
    Some(format!("total run time of {}: {least}{total}{lost}\n", task.name))
}
