//! Entering a running task: which attempt a name means, and who may enter it. A process in an attempt can read
//! its secrets, so a role for its queue is not enough.

use crate::access::rights::denied;
use crate::service::Service;
use crate::views::attempt_name;
use muster_model::access::grants::Role;
use muster_model::access::owner::{Object, ObjectKind};
use muster_model::automation::definition::{DefinitionId, DefinitionVersion};
use muster_model::command::Target;
use muster_model::ids::{Token, WorkerId};
use muster_model::jobs::attempt::{Attempt, AttemptState};
use muster_model::jobs::job_spec::JobSpec;
use muster_model::values::shell::quoted;
use muster_node::error::ApiError;
use muster_node::sessions::tunnels::{self, Tunnel, refusal};
use muster_proto::convert::TargetName;
use muster_proto::tunnel::NOT_READY;
use muster_security::access::call;
use muster_state::{Job, State};
use tonic::Status;

/// Code of the error if nothing of the target runs, or will run.
pub(crate) const NOT_RUNNING: &str = "TASK_NOT_RUNNING";

impl Service {
    /// Opens a tunnel into a rank of the only running attempt of `target`. For a caller that
    /// `reads_files`, it can also lead to the kept files of an ended one.
    ///
    /// # Errors
    /// The caller may not enter the job, not exactly one attempt runs, or its worker opens no tunnel.
    pub async fn enter(&self, target: &str, rank: u32, reads_files: bool) -> Result<Tunnel, Status> {
        let of_attempt =
            TargetName::with_attempt(target).ok().filter(|name| reads_files && name.attempt.is_some());
        let number = of_attempt.as_ref().and_then(|name| name.attempt);
        let found = match of_attempt {
            Some(name) => self.find_named(name).await?,
            None => self.find(target).await?,
        };
        self.forward.read(|state| check_owner(found.rows(state), found.job(state)?))?;
        if reads_files && let Some(tunnel) = self.open_kept(&found, target, number, rank).await? {
            return Ok(tunnel);
        }
        if number.is_some() {
            let hint = "`muster show ID` lists kept files; name a running task without `#`";
            return Err(refusal(NOT_RUNNING, format!("{target} has no kept files"), hint));
        }
        let (worker, token) = self.forward.read(|state| -> Result<(WorkerId, Token), Status> {
            let job = found.job(state)?;
            // A heterogeneous job stands for the component with its script.
            let task =
                found.target.task.or(job.spec.is_heterogeneous().then_some(muster_model::ids::TaskNo(0)));
            let attempt = only_attempt(state, job, &Target { task, ..found.target }, target)?;
            let name = name_of(job, attempt);
            let worker = worker_of(attempt, rank, &name)?;
            call::changes(format!("attempt {name} rank {rank}"));
            Ok((worker, attempt.token))
        })?;
        tunnels::open(&self.forward, &self.sessions, worker, token, None).await
    }
}

fn name_of(job: &Job, attempt: &Attempt) -> String {
    attempt_name(&job.spec, job.id, attempt.at.task, attempt.at.index, attempt.number)
}

fn owner_of(state: &State, job: &Job) -> String {
    let held = state.ownership(&state.job_object(job.id, &job.spec.queue));
    held.map_or_else(|| job.user.clone(), |held| held.owner)
}

/// Whether the caller may enter the tasks of a job, and so read its variables and its workdir.
pub(crate) fn may_enter(state: &State, job: &Job) -> bool {
    is_owner_or_admin(&owner_of(state, job), state.namespace_of_job(job))
}

/// Whether the caller may enter the jobs of a stored job or a service, or is among the users that share it. Each
/// of them can start a job of their own with its workdir and its variables.
pub(crate) fn may_enter_jobs_of(state: &State, object: &Object) -> bool {
    let held = state.ownership(object).unwrap_or_default();
    is_owner_or_admin(&held.owner, &object.namespace) || held.users.iter().any(|user| is_caller(user))
}

/// The same for one version of a stored job. A user who replaces a stored job does not get its earlier versions.
pub(crate) fn may_enter_runs_of(state: &State, id: &DefinitionId, version: &DefinitionVersion) -> bool {
    let newest = state.definitions().versions(id).next_back();
    let is_of_last_author = newest.is_some_and(|(_, newest)| newest.user == version.user);
    is_owner_or_admin(&version.user, &id.namespace)
        || (is_of_last_author && may_enter_jobs_of(state, &ObjectKind::StoredJob.of(&id.namespace, &id.name)))
}

fn is_caller(user: &str) -> bool {
    call::current().is_some_and(|call| call.caller.user == user)
}

fn is_owner_or_admin(owner: &str, namespace: &str) -> bool {
    is_caller(owner) || call::has(Role::Admin, Some(namespace))
}

/// Refuses the use of a job's workdir for another job, whose owner could read it.
pub(super) fn check_reuse(state: &State, job: &Job) -> Result<(), ApiError> {
    if job.spec.workdir.is_none() || may_enter(state, job) {
        return Ok(());
    }
    let owner = owner_of(state, job);
    let message =
        format!("job {} belongs to {owner:?}; only its owner and admins may use its workdir", job.id);
    Err(denied(message, "send your own copy of the files, as with --workdir DIR"))
}

/// The same for its variables, which the owner of a rerun with changes could print.
pub(super) fn check_variables(state: &State, job: &Job) -> Result<(), ApiError> {
    if !has_variables(&job.spec) || may_enter(state, job) {
        return Ok(());
    }
    let owner = owner_of(state, job);
    let message =
        format!("job {} belongs to {owner:?}; only its owner and admins may use its variables", job.id);
    Err(denied(message, "submit its job file with your own values"))
}

pub(crate) fn has_variables(spec: &JobSpec) -> bool {
    let of_tasks = spec.commons.iter().flat_map(|common| common.env.values());
    spec.env.values().chain(of_tasks).any(|value| !value.is_empty())
}

pub(super) fn check_owner(state: &State, job: &Job) -> Result<(), ApiError> {
    if may_enter(state, job) {
        return Ok(());
    }
    let message = format!(
        "job {} belongs to {:?}; only its owner and admins may enter it",
        job.id,
        owner_of(state, job)
    );
    Err(denied(message, format!("`muster logs {}` prints its output", job.id)))
}

/// `text`: the name of the target, as the caller wrote it.
fn only_attempt<'a>(state: &'a State, job: &Job, target: &Target, text: &str) -> Result<&'a Attempt, Status> {
    let is_meant = |attempt: &&Attempt| {
        attempt.state != AttemptState::Storing
            && target.task.is_none_or(|task| task == attempt.at.task)
            && target.index.is_none_or(|position| position == attempt.at.index)
    };
    let mut live = state.live_of_job(job.id).filter(is_meant);
    match (live.next(), live.next()) {
        (Some(only), None) => Ok(only),
        (Some(first), Some(_)) => {
            let name = name_of(job, first);
            let hint = format!("name one, as in '{}'", name.split('#').next().unwrap_or_default());
            let message = format!("{text} has {} running attempts", 2 + live.count());
            Err(refusal("AMBIGUOUS_TASK", message, &hint))
        }
        (None, _) if job.ended.is_some() => {
            let like = match &job.spec.tasks[..] {
                [first, _, ..] if target.task.is_none() => format!("{}.{}", job.id, first.name),
                _ => text.to_owned(),
            };
            let hint = format!(
                "`muster run --like {} --pty bash` opens a shell with its code and inputs; `muster logs {}` prints \
                 its output",
                quoted(&like),
                job.id
            );
            Err(refusal(NOT_RUNNING, format!("job {} has ended", job.id), &hint))
        }
        (None, _) => {
            let hint = format!("`muster show {}` shows its state", job.id);
            Err(refusal(NOT_READY, format!("{text} does not run at the moment"), &hint))
        }
    }
}

/// The worker of a rank that has not ended. The worker knows first whether it has started.
///
/// # Errors
/// The attempt has no such rank, or the rank has ended.
pub(crate) fn worker_of(attempt: &Attempt, rank: u32, name: &str) -> Result<WorkerId, Status> {
    let Some(seat) = attempt.seats.get(rank as usize) else {
        let known = match attempt.seats.len() {
            0 | 1 => "it runs on one worker".to_owned(),
            count => format!("its ranks are 0 to {}", count - 1),
        };
        return Err(ApiError::NoRank { what: name.to_owned(), rank, known }.into());
    };
    if attempt.has_ended(rank) {
        return Err(refusal(NOT_RUNNING, format!("rank {rank} of {name} has ended"), ""));
    }
    Ok(seat.worker)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_of_a_job_and_of_its_tasks_are_private() {
        for (file, expected) in [
            ("tasks: {a: {run: x}}", false),
            ("env: {A: b}\ntasks: {a: {run: x}}", true),
            ("tasks: {a: {run: x}, b: {run: x, env: {A: b}}}", true),
        ] {
            let loaded = muster_job_file::load(
                file.as_bytes(),
                muster_job_file::Format::Yaml,
                "x.yaml",
                &[] as &[&str],
            );
            assert_eq!(has_variables(&loaded.expect("a job").1.spec), expected, "{file}");
        }
    }
}
