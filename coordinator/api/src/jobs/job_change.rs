//! Update, requeue and signal of a job, a task or an index. The state decides what the job allows; this
//! file reads the values, and checks the caller and whether a worker could serve a new request.

use crate::access::rights;
use crate::access::visible::{check_job, check_queue};
use crate::queues::{admission, rules};
use crate::service::{Service, changed, find};
use muster_calls::jobs::JobUpdate as Settings;
use muster_job_file::{Format, signal_number};
use muster_model::command::{Command, Request, Target};
use muster_model::ids::{JobId, TaskNo};
use muster_model::jobs::batch_change::{BatchUpdate, Reach};
use muster_model::jobs::job_change::{JobChange, JobUpdate};
use muster_model::reply::Rejection;
use muster_node::error::ApiError;
use muster_proto::convert::TargetName;
use muster_security::access::call;
use muster_state::State;
use serde_json::json;

/// Reads the values as fields of a job file, so that they have the same forms and limits.
///
/// # Errors
/// A value is invalid, or there is none.
pub fn update(asked: Settings) -> Result<JobChange, ApiError> {
    let mut file = json!({ "name": "update", "tasks": { "update": { "run": "true", "resources": {} } } });
    if let Some(priority) = asked.priority {
        file["priority"] = json!(priority);
    }
    if let Some(queue) = &asked.queue {
        file["queue"] = json!(queue);
    }
    if let Some(time) = &asked.time {
        file["tasks"]["update"]["timeout"] = json!(time);
    }
    for (field, text) in [("memory", &asked.memory), ("gpus", &asked.gpus)] {
        if let Some(text) = text {
            file["tasks"]["update"]["resources"][field] = json!(text);
        }
    }
    let loaded = muster_job_file::load(file.to_string().as_bytes(), Format::Json, "update", &[] as &[&str]);
    let (_, checked) = loaded.map_err(|errors| {
        let error = errors.first();
        let hint = error.hint.as_ref().map_or_else(String::new, |hint| format!("; {hint}"));
        ApiError::BadRequest(format!("{}{hint}", error.message))
    })?;
    let spec = checked.spec;
    let task = spec.commons.first().cloned().unwrap_or_default();
    let update = JobUpdate {
        priority: asked.priority.map(|_| spec.priority),
        queue: asked.queue.as_ref().map(|_| spec.queue.clone()),
        timeout_ms: asked.time.as_ref().map(|_| task.timeout_ms),
        memory: asked.memory.as_ref().map(|_| task.resources.memory),
        gpus: asked.gpus.as_ref().map(|_| task.resources.gpus.clone()),
        batch: None,
        may_extend: false,
    };
    if update == JobUpdate::default() {
        let message = "the update changes nothing: set priority, queue, time, memory or gpus";
        return Err(ApiError::BadRequest(message.to_owned()));
    }
    Ok(JobChange::Update(update))
}

/// The change that sends the signal with this name or number. `scancel` writes the part of a batch job
/// before it, as in `script:USR1`.
///
/// # Errors
/// There is no such signal.
pub fn signal(name: &str) -> Result<JobChange, ApiError> {
    let (reach, name) = match name.split_once(':') {
        Some(("script", name)) => (Some(Reach::Script), name),
        Some(("steps", name)) => (Some(Reach::StepsOrAll), name),
        Some(("own", name)) => (Some(Reach::Own), name),
        _ => (None, name),
    };
    // A job file cannot name this signal, because it would not end a task.
    let is_stop = ["STOP", "SIGSTOP"].iter().any(|stop| name.eq_ignore_ascii_case(stop));
    let number = if is_stop { Some(19) } else { signal_number(name) };
    let change = |signal: i32| match reach {
        // `srun` cannot pass SIGSTOP on, so it reaches all processes, and so must SIGCONT.
        Some(reach) if reach == Reach::Script || !matches!(signal, 18 | 19) => {
            JobChange::SignalPart { signal, reach }
        }
        _ => JobChange::Signal(signal),
    };
    number.map(change).ok_or_else(|| {
        ApiError::BadRequest(format!(
            "unknown signal {name:?}: use a name such as USR1, or a number from 1 to 64"
        ))
    })
}

impl Service {
    /// Changes a job, a task or an index. Returns the number of affected indices.
    ///
    /// # Errors
    /// Those of [`ApiError`].
    pub async fn change_job(
        &self,
        request: Request,
        name: &str,
        mut change: JobChange,
    ) -> Result<u64, ApiError> {
        let name: TargetName = name.parse()?;
        self.forward.catch_up().await?;
        let target = match self.forward.read(|state| unfinished(state, name, &change)) {
            Ok(target) => target,
            Err(error) => return Err(self.or_removed(error).await),
        };
        if let JobChange::Update(update) = &mut change {
            update.may_extend = self.forward.read(|state| admission::is_extension(state, &target, update));
        }
        let mut warnings = Vec::new();
        // A repeated request gets its first reply.
        if let JobChange::Update(update) = &change
            && self.forward.read(|state| state.answer_to(&request).is_none())
        {
            self.check_update(&target, update)?;
            self.forward.read(|state| admission::warn_of_shorter_peer(state, &target, update));
            rules::enforce(self.forward.read(|state| admission::update_check(state, &target, update)))
                .await?;
            warnings = self.update_warnings(&target, update);
        }
        if let Some(signal) = change.signal() {
            return Ok(changed(&self.send_signal(request, target, signal, change).await?));
        }
        let command = Command::ChangeJob { request, target, change: Box::new(change) };
        let reply = self.forward.one(command).await?;
        warnings.into_iter().for_each(call::warn);
        Ok(changed(&reply))
    }

    fn check_update(&self, target: &Target, update: &JobUpdate) -> Result<(), ApiError> {
        if let Some(queue) = &update.queue {
            self.forward.read(|state| check_queue(state, queue))?;
            self.check_created(queue)?;
            self.forward.read(|state| {
                state.job(target.job).map_or(Ok(()), |job| rights::check_budgets(state, job, "update"))
            })?;
        }

        let job = self.forward.read(|state| state.job(target.job).map(|job| job.spec.clone()));
        let Some(spec) = job else { return Ok(()) };
        if update.priority.is_some_and(|new| new > spec.priority) || update.queue.is_some() {
            let (queue, priority) =
                (update.queue.as_ref().unwrap_or(&spec.queue), update.priority.unwrap_or(spec.priority));
            self.forward.read(|state| rights::check_priority(state, queue, priority))?;
        }
        if let Some(timeout_ms) = update.timeout_ms {
            self.forward.read(|state| rights::check_extension(state, target.job, target.task, timeout_ms))?;
            if !crate::queues::admission::is_site_operator() {
                self.forward
                    .read(|state| muster_scheduler::check_partition_times(state, &spec, timeout_ms))
                    .map_err(super::placing::impossible)?;
            }
        }
        let moves = matches!(update.batch.as_deref(), Some(BatchUpdate::Partition { .. }));
        if update.memory.is_none() && update.gpus.is_none() && !moves {
            return Ok(());
        }
        let all = (0..spec.tasks.len() as u32).map(TaskNo);
        let tasks: Vec<TaskNo> = all.filter(|no| target.task.is_none_or(|task| task == *no)).collect();
        self.refuse_impossible(&update.applied_to(&spec, &tasks))
    }
}

/// Finds the target. An archived job has ended, so it is rejected here.
fn unfinished(state: &State, name: TargetName, change: &JobChange) -> Result<Target, ApiError> {
    let job = JobId(name.job);
    let Some(archived) = state.archived().get(&job) else { return find(state, name) };
    check_job(state, job, &archived.queue)?;
    let (state, verb) = (archived.state.as_str().to_owned(), change.verb().to_owned());
    Err(Rejection::WrongState { job, state, verb }.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn update_reads_values_as_a_job_file_does() {
        let text = |text: &str| Some(text.to_owned());
        let asked =
            Settings { time: text("2h"), memory: text("8GiB"), gpus: text("0"), ..Settings::default() };
        let expected = JobUpdate {
            timeout_ms: Some(Some(7_200_000)),
            memory: Some(8 << 30),
            gpus: Some(None),
            ..JobUpdate::default()
        };
        assert_eq!(update(asked).expect("valid"), JobChange::Update(expected));
        let forever = JobChange::Update(JobUpdate { timeout_ms: Some(None), ..JobUpdate::default() });
        assert_eq!(
            update(Settings { time: text("forever"), ..Settings::default() }).expect("valid"),
            forever
        );
        for bad in [
            Settings::default(),
            Settings { priority: Some(101), ..Settings::default() },
            Settings { queue: text("a b"), ..Settings::default() },
            Settings { time: text("soon"), ..Settings::default() },
            Settings { memory: text("8XB"), ..Settings::default() },
        ] {
            assert!(update(bad.clone()).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn signal_is_a_name_or_a_number() {
        for (name, number) in [("USR1", 10), ("sigusr1", 10), ("10", 10), ("STOP", 19), ("KILL", 9)] {
            assert_eq!(signal(name).expect("a signal"), JobChange::Signal(number), "{name}");
        }
        assert_eq!(
            signal("script:USR1").ok(),
            Some(JobChange::SignalPart { signal: 10, reach: Reach::Script })
        );
        assert_eq!(signal("steps:STOP").ok(), Some(JobChange::Signal(19)));
        assert!(["", "0", "65", "SAVE"].into_iter().all(|name| signal(name).is_err()));
    }
}
