//! Converts ended attempts and jobs to spans.
//!
//! ```text
//! job ── task ─┬─ waiting    until it was placed
//!              ├─ starting   files, directories, and the start of the process
//!              ├─ running    the processes of the task
//!              └─ saving     outputs, logs and the last checkpoint
//! ```

use super::{Finished, FinishedAttempt, FinishedJob};
use muster_model::ids::JobId;
use muster_model::jobs::attempt::Cause;
use muster_model::jobs::job::JobState;
use muster_model::time::Wall;
use opentelemetry::trace::{SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId, TraceState};
use opentelemetry::{Array, InstrumentationScope, KeyValue, StringValue, Value};
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanLinks};
use std::borrow::Cow;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Creates spans for one cluster.
#[derive(Debug, Clone)]
pub struct Spans {
    cluster: String,
    scope: InstrumentationScope,
}

/// A part of a trace.
struct Part<'a> {
    trace: TraceId,
    id: SpanId,
    parent: SpanId,
    name: Cow<'static, str>,
    from: Wall,
    to: Wall,
    status: &'a Status,
    attributes: Vec<KeyValue>,
}

impl Spans {
    pub fn new(cluster: &str) -> Self {
        let scope = InstrumentationScope::builder("muster").with_version(env!("CARGO_PKG_VERSION")).build();
        Self { cluster: cluster.to_owned(), scope }
    }

    /// The spans of an ended attempt or job.
    pub fn of(&self, finished: &Finished) -> Vec<SpanData> {
        match finished {
            Finished::Attempt(attempt) => self.attempt(attempt),
            Finished::Job(job) => vec![self.job(job)],
        }
    }

    fn job(&self, job: &FinishedJob) -> SpanData {
        let (trace, id) = self.ids(job.id);
        let status = match job.state {
            JobState::Succeeded => Status::Ok,
            JobState::Failed => Status::error("the job failed"),
            _ => Status::Unset,
        };
        self.span(Part {
            trace,
            id,
            parent: SpanId::INVALID,
            name: job.name.clone().into(),
            from: job.submitted,
            to: job.ended,
            status: &status,
            attributes: vec![
                number("muster.job.id", job.id.0),
                KeyValue::new("muster.job.state", job.state.as_str()),
                KeyValue::new("muster.user", job.user.clone()),
                KeyValue::new("muster.queue", job.queue.clone()),
            ],
        })
    }

    fn attempt(&self, attempt: &FinishedAttempt) -> Vec<SpanData> {
        let (trace, root) = self.ids(attempt.at.job);
        let name = format!("{}.{}.{}", attempt.at.task, attempt.at.index, attempt.number);
        let id = span_id(trace, &name);
        let status = status(&attempt.cause);
        let mut spans = vec![self.span(Part {
            trace,
            id,
            parent: root,
            name: attempt.task.clone().into(),
            from: attempt.ready.unwrap_or(attempt.placed),
            to: attempt.ended,
            status: &status,
            attributes: attributes(attempt),
        })];
        for (phase, from, to) in phases(attempt) {
            spans.push(self.span(Part {
                trace,
                id: span_id(trace, &format!("{name}.{phase}")),
                parent: id,
                name: phase.into(),
                from,
                to,
                status: &Status::Unset,
                attributes: Vec::new(),
            }));
        }
        spans
    }

    /// The IDs of a job's trace and of its first span.
    fn ids(&self, job: JobId) -> (TraceId, SpanId) {
        let hash = blake3::hash(format!("{}/{job}", self.cluster).as_bytes());
        let trace = TraceId::from_bytes(first(hash.as_bytes()));
        (trace, span_id(trace, "job"))
    }

    fn span(&self, part: Part<'_>) -> SpanData {
        let Part { trace, id, parent, name, from, to, status, attributes } = part;
        SpanData {
            span_context: SpanContext::new(trace, id, TraceFlags::SAMPLED, false, TraceState::default()),
            parent_span_id: parent,
            parent_span_is_remote: false,
            span_kind: SpanKind::Internal,
            name,
            start_time: time(from),
            end_time: time(to.max(from)),
            attributes,
            dropped_attributes_count: 0,
            events: SpanEvents::default(),
            links: SpanLinks::default(),
            status: status.clone(),
            instrumentation_scope: self.scope.clone(),
        }
    }
}

/// What the attempt did from one time to the next. Phases that it did not reach are left out.
fn phases(attempt: &FinishedAttempt) -> Vec<(&'static str, Wall, Wall)> {
    let FinishedAttempt { ready, placed, started, stopped, ended, .. } = *attempt;
    let mut phases = Vec::new();
    phases.extend(ready.map(|ready| ("waiting", ready, placed)));
    phases.push(("starting", placed, started.unwrap_or(ended)));
    phases.extend(started.map(|started| ("running", started, stopped.unwrap_or(ended))));
    phases.extend(stopped.map(|stopped| ("saving", stopped, ended)));
    phases
}

fn attributes(attempt: &FinishedAttempt) -> Vec<KeyValue> {
    let workers = attempt.workers.iter().cloned().map(StringValue::from).collect();
    let mut attributes = vec![
        number("muster.job.id", attempt.at.job.0),
        KeyValue::new("muster.job.name", attempt.job.clone()),
        KeyValue::new("muster.task", attempt.task.clone()),
        number("muster.index", u64::from(attempt.at.index)),
        number("muster.attempt", u64::from(attempt.number)),
        KeyValue::new("muster.workers", Value::Array(Array::String(workers))),
        number("muster.gpus", attempt.gpus as u64),
        KeyValue::new("muster.state", attempt.cause.end_state()),
        KeyValue::new("muster.cause", attempt.cause.to_string()),
        KeyValue::new("muster.retried", attempt.retried),
    ];
    let steps =
        [("muster.checkpoint.resumed", attempt.resumed), ("muster.checkpoint.committed", attempt.committed)];
    attributes.extend(steps.into_iter().filter_map(|(key, step)| Some(number(key, step?))));
    attributes
}

fn status(cause: &Cause) -> Status {
    match cause.end_state() {
        "succeeded" => Status::Ok,
        "failed" | "lost" => Status::error(cause.to_string()),
        _ => Status::Unset,
    }
}

fn number(key: &'static str, value: u64) -> KeyValue {
    KeyValue::new(key, i64::try_from(value).unwrap_or(i64::MAX))
}

fn span_id(trace: TraceId, name: &str) -> SpanId {
    let hash = blake3::Hasher::new().update(&trace.to_bytes()).update(name.as_bytes()).finalize();
    SpanId::from_bytes(first(hash.as_bytes()))
}

fn first<const N: usize>(hash: &[u8; 32]) -> [u8; N] {
    std::array::from_fn(|at| hash[at])
}

fn time(wall: Wall) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(u64::try_from(wall.0).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::ids::{IndexRef, TaskNo};
    use muster_model::jobs::cause_kind::Unstarted;

    fn attempt() -> FinishedAttempt {
        FinishedAttempt {
            at: IndexRef::new(JobId(7), TaskNo(1), 3),
            number: 2,
            job: "fit".to_owned(),
            task: "train".to_owned(),
            workers: vec!["w1".to_owned()],
            gpus: 8,
            cause: Cause::Exit(1),
            retried: true,
            resumed: Some(100),
            committed: None,
            ready: Some(Wall(1_000)),
            placed: Wall(2_000),
            started: Some(Wall(3_000)),
            stopped: Some(Wall(8_000)),
            ended: Wall(9_000),
        }
    }

    #[test]
    fn trace_of_an_attempt_has_its_phases() {
        let spans = Spans::new("c1").of(&Finished::Attempt(Box::new(attempt())));
        let ms = |time: SystemTime| time.duration_since(UNIX_EPOCH).unwrap().as_millis();
        let times: Vec<_> =
            spans.iter().map(|span| (&*span.name, ms(span.start_time), ms(span.end_time))).collect();
        let expected = [
            ("train", 1_000, 9_000),
            ("waiting", 1_000, 2_000),
            ("starting", 2_000, 3_000),
            ("running", 3_000, 8_000),
            ("saving", 8_000, 9_000),
        ];
        assert_eq!(times, expected);
        let id = spans[0].span_context.span_id();
        assert!(spans[1..].iter().all(|span| span.parent_span_id == id));
        assert_eq!(spans[0].status, Status::error("exit(1)"));
        assert!(spans[0].attributes.contains(&KeyValue::new("muster.checkpoint.resumed", 100_i64)));
    }

    #[test]
    fn trace_of_an_attempt_that_never_ran_ends_while_it_starts() {
        let cause = Cause::Launch(Unstarted::of_message("no space"));
        let attempt = FinishedAttempt { cause, ready: None, started: None, stopped: None, ..attempt() };
        assert_eq!(phases(&attempt), [("starting", Wall(2_000), Wall(9_000))]);
    }

    #[test]
    fn trace_ids_are_the_same_on_every_member_and_differ_between_clusters() {
        let job = FinishedJob {
            id: JobId(7),
            name: "fit".to_owned(),
            user: "ann".to_owned(),
            queue: "default".to_owned(),
            state: JobState::Succeeded,
            submitted: Wall(0),
            ended: Wall(9_500),
        };
        let job = Finished::Job(Box::new(job));
        let (one, other) = (Spans::new("c1"), Spans::new("c2"));
        let root = &one.of(&job)[0];
        assert_eq!(
            (one.of(&job)[0].span_context.clone(), &root.status),
            (root.span_context.clone(), &Status::Ok)
        );
        assert_ne!(other.of(&job)[0].span_context.trace_id(), root.span_context.trace_id());
        let child = &one.of(&Finished::Attempt(Box::new(attempt())))[0];
        assert_eq!(child.parent_span_id, root.span_context.span_id());
        assert_eq!(child.span_context.trace_id(), root.span_context.trace_id());
    }
}
