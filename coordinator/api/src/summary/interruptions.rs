//! One line for each interruption: its cause, its machine, its cost, and how the task went on.

use super::attempts::{self, ListedAttempt, is_past_silence};
use super::evidence::{INTERRUPTIONS_READ, JobEvidence};
use muster_documents::figures::{span, usd};
use muster_documents::{InterruptionDoc, JobDoc, SummaryLineDoc, SummaryLineKind, save_name, step_remark};

/// The newest interruptions, in at most `room` lines.
pub(super) fn lines(job: &JobDoc, evidence: &JobEvidence, room: usize) -> Vec<SummaryLineDoc> {
    let room = room.min(INTERRUPTIONS_READ);
    let ended = attempts::interrupted(job);
    let of_groups = job.groups.iter().filter_map(|group| group.effective_time.as_ref());
    let silences = of_groups.flat_map(|time| &time.interruptions).filter(|it| is_past_silence(it));
    let mut lines: Vec<SummaryLineDoc> = silences.map(of_silence).collect();
    let total = lines.len() + ended.len();
    lines.extend(ended[ended.len().saturating_sub(room)..].iter().map(|it| of_attempt(job, *it, evidence)));
    lines.sort_by_cached_key(|line| line.time.clone());
    if total > room {
        let kept = room.saturating_sub(1);
        let excess = lines.len() - kept;
        lines.drain(..excess);
        // The document may have left out attempts.
        let text =
            format!("at least {} earlier interruptions; see `muster show {} --full`", total - kept, job.id);
        lines.insert(0, SummaryLineDoc::new(SummaryLineKind::Interruption, text));
    }
    lines
}

fn of_silence(silence: &InterruptionDoc) -> SummaryLineDoc {
    let text = format!(
        "{} of {} stopped responding and returned, which interrupted its group ({})",
        silence.culprit(),
        silence.attempt_name(),
        recorded_cost(silence)
    );
    SummaryLineDoc { kind: SummaryLineKind::Interruption, time: Some(silence.time.clone()), text }
}

fn of_attempt(job: &JobDoc, listed: ListedAttempt<'_>, evidence: &JobEvidence) -> SummaryLineDoc {
    let attempt = listed.attempt;
    let mut text = format!("{} {}{}: {}", listed.name(), attempt.state, listed.place(), listed.cause());
    text.extend(evidence.errors.get(&attempt.token).map(|error| format!(": {error}")));
    text.extend(cost(job, listed).map(|cost| format!(" ({cost})")));
    let stopped = listed.group(job).filter(|group| !group.replace.contains(&listed.task.name));
    text.extend(stopped.map(|group| format!("; group {} stopped with it", group.name)));
    text.extend(sequel(listed, evidence).map(|sequel| format!("; {sequel}")));
    SummaryLineDoc { kind: SummaryLineKind::Interruption, time: attempt.ended.clone(), text }
}

fn cost(job: &JobDoc, listed: ListedAttempt<'_>) -> Option<String> {
    if let Some(moved) = listed.next.and_then(|next| next.moved.as_ref()) {
        return Some(moved.cost_text());
    }
    if let Some(interruption) = listed.interruption(job) {
        return Some(recorded_cost(interruption));
    }
    let ms = listed.attempt.lost_gpu_ms.filter(|ms| *ms > 0)?;
    Some(format!("{} of GPU time lost", span(ms.cast_signed())))
}

fn recorded_cost(interruption: &InterruptionDoc) -> String {
    let money =
        interruption.usd.map_or_else(|| "unpriced".to_owned(), |amount| format!("{} USD", usd(amount)));
    format!("{} lost, {money}", span((interruption.seconds * 1e3).round() as i64))
}

/// How the next attempt began.
fn sequel(listed: ListedAttempt<'_>, evidence: &JobEvidence) -> Option<String> {
    let next = listed.next.filter(|next| next.started.is_some())?;
    let place = match next.ranks.len() {
        0 | 1 => next.worker.clone(),
        ranks => format!("{ranks} workers"),
    };
    let start = format!("{}#{} started on {place}", listed.index_name(), next.number);
    let Some(step) = next.resumed_step else { return Some(start) };
    let how = if next.resume_opened { "and resumed from" } else { "with restored" };
    let source = step_remark(next.resumed_step_source.as_deref());
    let source = source.map_or_else(String::new, |remark| format!(" ({remark})"));
    // The line of progress marks the last checkpoint.
    let name = save_name(step, next.resumed_step_source.as_deref());
    let is_marked = evidence.saves.get(&next.token).is_some_and(|last| last.is_doubtful && last.name == name);
    let doubt = if next.resumed_doubt.is_some() && !is_marked { ", which is doubtful" } else { "" };
    Some(format!("{start} {how} checkpoint {step}{source}{doubt}"))
}
