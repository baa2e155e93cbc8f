//! The attempts of a job over time: one row for each task or index, with the phases of its attempts.

use super::{bars, percent};
use crate::parts::{task_address, time, tone};
use crate::words::ms;
use maud::{Html, html};
use muster_documents::{AttemptDoc, AttemptStateWord, JobDoc, TaskDoc, figures};
use muster_model::sort::Order;

/// Maximum number of rows, and of attempts in a row.
const ROWS_MAX: usize = 30;
const ATTEMPTS_MAX: usize = 20;
/// The smallest width of the time in which an attempt ran, as a part of the whole.
const RUN_MIN: f64 = 0.005;

/// A time in which an attempt did one thing.
#[derive(Debug, PartialEq, Eq)]
struct Phase {
    name: &'static str,
    class: &'static str,
    begin: i64,
    end: i64,
}

fn outcome(attempt: &AttemptDoc) -> &str {
    if attempt.pruned { "pruned" } else { attempt.state.as_str() }
}

/// The phases of an attempt that has waited since `ready`.
fn phases(attempt: &AttemptDoc, ready: i64, now: i64) -> Vec<Phase> {
    let at = |time: &Option<String>| time.as_deref().and_then(ms);
    let end = at(&attempt.ended).unwrap_or(now);
    let started = at(&attempt.started).unwrap_or(end);
    let placed = at(&attempt.placed).unwrap_or(started);
    let asked = at(&attempt.asked_to_stop).unwrap_or(end).max(started);
    let all = [
        Phase { name: "waiting", class: "wait", begin: ready, end: placed },
        Phase { name: "starting", class: "teal", begin: placed, end: started },
        Phase { name: "saving or stopping", class: "violet", begin: asked, end },
        // The last one is drawn above the others.
        Phase { name: "running", class: tone(outcome(attempt)), begin: started, end: asked },
    ];
    let has_outcome = attempt.started.is_some() || attempt.ended.is_some();
    all.into_iter()
        .filter(|phase| phase.end > phase.begin || (phase.name == "running" && has_outcome))
        .collect()
}

/// When a task could start: the submission, or the last end of a task that it needs.
fn ready_at(job: &JobDoc, task: &TaskDoc, submitted: i64) -> i64 {
    let needed = job.tasks.iter().filter(|other| task.needs.iter().any(|need| need.task == other.name));
    let ends = needed.flat_map(|other| &other.attempts).filter_map(|attempt| attempt.ended.as_deref());
    // Times of documents have one format, so their order is that of their text.
    ends.max().and_then(ms).unwrap_or(submitted)
}

fn row(attempts: &[AttemptDoc], mut ready: i64, (begin, end): (i64, i64), now: i64) -> Html {
    let part = |time: i64| (time - begin) as f64 / (end - begin).max(1) as f64;
    let mut drawn = Vec::new();
    for attempt in attempts {
        drawn.push((attempt, phases(attempt, ready, now)));
        ready = attempt.ended.as_deref().and_then(ms).unwrap_or(now);
    }
    let drawn = &drawn[drawn.len().saturating_sub(ATTEMPTS_MAX)..];
    let told: Vec<String> =
        drawn.iter().map(|(attempt, _)| format!("attempt {} {}", attempt.number, outcome(attempt))).collect();
    html! {
        svg role="img" aria-label=(told.join(", ")) {
            @for (attempt, phases) in drawn {
                @for phase in phases {
                    @let least = if phase.name == "running" { RUN_MIN } else { 0.0 };
                    @let width = (part(phase.end) - part(phase.begin)).max(least);
                    rect class=(phase.class) x=(percent(part(phase.begin).min(1.0 - width)))
                        width=(percent(width)) height="100%" {
                        title {
                            "Attempt " (attempt.number) " on " (attempt.worker) ": " (phase.name) " for "
                            (figures::span(phase.end - phase.begin))
                        }
                    }
                }
            }
        }
    }
}

/// `None` before the first attempt.
pub fn draw(job: &JobDoc, now: i64) -> Option<Html> {
    let submitted = ms(&job.submitted)?;
    let end = job.ended.as_deref().and_then(ms).unwrap_or(now);
    let mut rows: Vec<(usize, &TaskDoc, &[AttemptDoc])> = Vec::new();
    for task in &job.tasks {
        let indices = task.attempts.chunk_by(|one, next| one.index == next.index);
        rows.extend(indices.enumerate().map(|(position, attempts)| (position, task, attempts)));
    }
    let is_cut = rows.len() > ROWS_MAX || job.tasks_omitted > 0;
    // Failures and retries say most, then what runs, then the first rows of each task.
    rows.order_by_key(|(position, _, attempts)| {
        let is_usual = attempts.iter().all(|attempt| {
            attempt.ended.is_none() || attempt.pruned || attempt.state == AttemptStateWord::Succeeded
        });
        (*position > 0, is_usual, attempts.iter().all(|attempt| attempt.ended.is_some()), *position)
    });
    rows.truncate(ROWS_MAX);
    rows.order_by_key(|&(_, _, attempts)| (attempts[0].placed.as_deref(), attempts[0].index));
    let mut colours = vec![
        ("wait", "waiting"),
        ("teal", "starting"),
        ("busy", "running"),
        ("violet", "saving or stopping"),
        ("good", "succeeded"),
        ("bad", "failed or lost"),
        ("warn", "evicted"),
    ];
    for state in ["pruned", "cancelled"] {
        if rows.iter().any(|row| row.2.iter().any(|attempt| outcome(attempt) == state)) {
            colours.push((tone(state), state));
        }
    }
    (!rows.is_empty()).then(|| html! {
        div.timeline {
            @for (_, task, attempts) in &rows {
                @let index = attempts[0].index;
                a href=(task_address(job.id, &task.name, index)) {
                    (task.name) @if let Some(index) = index { "[" (index) "]" }
                }
                (row(attempts, ready_at(job, task, submitted), (submitted, end), now))
            }
            span {}
            div.axis {
                (time(&job.submitted))
                span { "+" (figures::span((end - submitted) / 2)) }
                span { "+" (figures::span(end - submitted)) }
            }
        }
        (bars::legend(&colours))
        @if is_cut {
            p.muted {
                "At most " (ROWS_MAX) " rows are shown: failures, retries and running attempts before others."
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::values::rfc3339::rfc3339;

    #[test]
    fn dashboard_timeline_has_each_phase_and_shows_short_attempts() {
        let at = |ms: i64| Some(rfc3339(ms));
        let evicted = AttemptDoc {
            state: "evicted".into(),
            placed: at(1_000),
            started: at(2_000),
            asked_to_stop: at(5_000),
            ended: at(7_000),
            ..AttemptDoc::default()
        };
        let found: Vec<_> =
            phases(&evicted, 0, 9_000).iter().map(|phase| (phase.class, phase.begin, phase.end)).collect();
        assert_eq!(
            found,
            [("wait", 0, 1_000), ("teal", 1_000, 2_000), ("violet", 5_000, 7_000), ("warn", 2_000, 5_000)]
        );
        let short = AttemptDoc {
            state: "failed".into(),
            started: at(2_000),
            ended: at(2_000),
            ..AttemptDoc::default()
        };
        let svg = row(&[short], 0, (0, 86_400_000), 0).into_string();
        assert!(svg.contains("class=\"bad\" x=\"0.00%\" width=\"0.50%\""), "{svg}");
    }
}
