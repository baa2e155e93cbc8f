//! Gives a job of `muster score --replicas` the command and the settings of a service. Its task `replica`
//! then runs a server of its own, which gets no requests of gateways and ends with the task.

use crate::access::rights;
use crate::jobs::enter::{has_variables, may_enter_jobs_of};
use muster_model::access::owner::{Act, ObjectKind};
use muster_model::ids::TaskNo;
use muster_model::jobs::job_spec::{JobSpec, Run, TaskCommon};
use muster_model::reply::Rejection;
use muster_model::services::service::{Listening, Protocol, ServiceId};
use muster_model::services::service_rows::ServiceFault;
use muster_model::values::plain_text::escape;
use muster_node::error::ApiError;
use muster_state::State;

fn refused(why: String, hint: &str) -> ApiError {
    Rejection::Service(ServiceFault::Refused { why, hint: hint.to_owned() }).into()
}

/// Adds the stable revision of the service `name`, in the namespace of the job, to its first task.
///
/// # Errors
/// There is no such revision, or it cannot run in a task.
pub(crate) fn add_replica(state: &State, spec: &mut JobSpec, name: &str) -> Result<(), ApiError> {
    let id =
        ServiceId { namespace: state.access().namespace_of(&spec.queue).to_owned(), name: name.to_owned() };
    let service = state.service(&id).ok_or_else(|| Rejection::Service(ServiceFault::Unknown(id.clone())))?;
    // The job gets its variables and secrets.
    let object = ObjectKind::Service.of(&id.namespace, name);
    rights::check(state, Act::Change, &object)?;
    let stable = service.stable.and_then(|n| state.revision(&id, n).zip(state.revision_job(&id, n)));
    let Some((revision, job)) = stable else {
        return Err(refused(format!("service {name:?} has no stable revision"), "wait for its deployment"));
    };
    if (job.workdir.is_some() || has_variables(job)) && !may_enter_jobs_of(state, &object) {
        let message =
            format!("only its owner and admins may use the workdir and the variables of service {name:?}");
        return Err(rights::denied(message, "leave out --replicas to use the replicas of the service"));
    }
    // The job names the revision that its client has seen.
    if spec.labels.get("revision").is_some_and(|seen| seen.parse::<u32>().ok() != service.stable) {
        return Err(refused(
            format!("service {name:?} has just changed its revision"),
            "run the command again",
        ));
    }
    combine(spec, job, &revision.spec.listening)
        .map_err(|(why, hint)| refused(format!("service {name:?} {why}"), hint))
}

/// The error is the reason and the next step.
fn combine(
    spec: &mut JobSpec,
    job: &JobSpec,
    listening: &Listening,
) -> Result<(), (&'static str, &'static str)> {
    let without = "leave out --replicas to use the replicas of the service";
    let (Some(server), Some(task)) = (job.task(TaskNo(0)), spec.task(TaskNo(0))) else {
        return Err(("has no task", without));
    };
    let (Run::Exec(words), Protocol::Http) = (&task.run, listening.protocol) else {
        return Err((
            "cannot score the rows of this job",
            "use `muster score` with a service that speaks HTTP",
        ));
    };
    if job.common(server).gang.is_some() {
        return Err(("has replicas on several workers, which a scoring job cannot start", without));
    }
    if listening.port.is_some() {
        let hint = "remove `port` and listen on $MUSTER_PORT, or leave out --replicas";
        return Err(("has a fixed port, which its replicas may use on the same worker", hint));
    }
    let own = spec.common(task);
    let mut common = TaskCommon { retry: own.retry.clone(), timeout_ms: None, ..job.common(server).clone() };
    common.process.has_no_end = false;
    let mut artifacts = own.artifacts.clone().unwrap_or_default();
    artifacts.inputs.extend_from_slice(common.pinned_inputs());
    common.artifacts = Some(artifacts);
    let health = escape(&serde_json::to_string(&listening.health).unwrap_or_default());
    let mut run: Vec<&str> = words.iter().collect();
    run.push(&health);
    match &server.run {
        Run::Shell(text) => run.extend(["shell", &**text]),
        Run::Exec(command) => run.extend(std::iter::once("exec").chain(command.iter())),
    }
    let run = Run::Exec(run.into_iter().collect());
    (spec.tasks[0].run, spec.tasks[0].common) = (run, spec.commons.len() as u32);
    spec.commons.push(common);
    (spec.workdir, spec.params) = (job.workdir, job.params.clone());
    spec.env.extend(job.env.clone());
    // The cost counts for the same team as that of the other replicas.
    for (name, value) in &job.labels {
        spec.labels.entry(name.clone()).or_insert_with(|| value.clone());
    }
    spec.deployed_by.clone_from(&job.deployed_by);
    spec.directory = job.directory.clone().or(spec.directory.take());
    spec.run = job.run.clone().or(spec.run.take());
    Ok(())
}
