//! What a call changes, for the audit log.

use muster_model::access::grants::AccessChange;
use muster_model::access::identity::IdentityChange;
use muster_model::access::owner::SharingChange;
use muster_model::access::secret::SecretChange;
use muster_model::artifacts::catalog::{CatalogChange, CollectionId};
use muster_model::automation::definition::FiringStep;
use muster_model::command::{Command, Target};
use muster_model::ids::WorkerId;
use muster_model::jobs::job_change::{JobChange, signal_text};
use muster_model::queues::queue::ALL_QUEUES;
use muster_model::services::route::RoutingChange;
use muster_state::State;

/// Maximum number of objects in an entry.
const OBJECTS_MAX: usize = 5;

/// The objects of these commands, as in `42.train, 43, …`. Empty if they have none yet, as a submission.
#[must_use]
pub fn of(state: &State, commands: &[Command]) -> String {
    if let [command] = commands {
        return object(state, command).unwrap_or_default();
    }
    let mut objects: Vec<String> =
        commands.iter().take(OBJECTS_MAX).filter_map(|command| object(state, command)).collect();
    if commands.len() > OBJECTS_MAX {
        objects.push("…".to_owned());
    }
    objects.join(", ")
}

fn object(state: &State, command: &Command) -> Option<String> {
    Some(match command {
        Command::Cancel { target, .. }
        | Command::Hold { target, .. }
        | Command::Release { target, .. }
        | Command::Rerun { target, .. } => target_name(state, target),
        Command::CancelAndDiscard { target, .. } => {
            format!("{}, discard results", target_name(state, target))
        }
        Command::ChangeJob { target, change, .. } => match &**change {
            JobChange::Update(update) => format!("{}, {}", target_name(state, target), update.text()),
            JobChange::Requeue | JobChange::Pin(None) | JobChange::Unpin(None) => target_name(state, target),
            JobChange::Pin(Some(step)) | JobChange::Unpin(Some(step)) => {
                format!("{}, checkpoint {step}", target_name(state, target))
            }
            JobChange::PinSave { step, pick } | JobChange::UnpinSave { step, pick } => {
                format!("{}, checkpoint {step} of attempt {}", target_name(state, target), pick.attempt)
            }
            JobChange::Signal(signal) | JobChange::SignalPart { signal, .. } => {
                format!("{}, {}", target_name(state, target), signal_text(*signal))
            }
        },
        Command::Drain { worker, .. }
        | Command::AcceptGpus { worker, .. }
        | Command::Undrain { worker, .. }
        | Command::Notice { worker, .. }
        | Command::Forget { worker, .. }
        | Command::ForgetLost { worker, .. } => worker_name(state, *worker),
        Command::QuarantineDevice { uuid, .. } | Command::ReturnDevice { uuid, .. } => uuid.clone(),
        Command::TestWorkers { workers, .. } => {
            workers.iter().map(|id| worker_name(state, *id)).collect::<Vec<_>>().join(", ")
        }
        Command::SetFabric { tree, .. } => format!("topology, {} hosts", tree.host_count()),
        Command::RetryPool { pool, .. } => format!("pool {pool}"),
        Command::SetBudget { scope, .. } => scope.to_string(),
        Command::RecordEvent { event, .. } => event.subject.clone(),
        Command::ChangeAccess { change, .. } => changed_access(change),
        Command::ChangeIdentity { change, .. } => changed_identity(change),
        Command::ChangeCatalog { collection, change, .. } => changed_catalog(collection, change),
        Command::ChangeRouting { change, .. } => changed_routing(change)?,
        Command::ChangeSecret { change, .. } => changed_secret(change),
        Command::ChangeQueue { change, .. } if change.queue() == ALL_QUEUES => "all queues".to_owned(),
        Command::ChangeQueue { change, .. } => format!("queue {}", change.queue()),
        Command::ChangeDefinition { id, .. } => format!("definition {}, namespace {}", id.name, id.namespace),
        Command::ChangeService { id, .. } => format!("service {}, namespace {}", id.name, id.namespace),
        Command::Fire(step) => match &**step {
            FiringStep::Hook { namespace, name, call } => {
                format!("call {call} of {name}, namespace {namespace}")
            }
            _ => return None,
        },
        Command::ChangeSharing { change, .. } => changed_sharing(change),
        Command::ChangeReservation { name, .. } => format!("reservation {name}"),
        _ => return None,
    })
}

fn changed_sharing(change: &SharingChange) -> String {
    let (object, what) = match change {
        SharingChange::SetNamespace { name, .. } => return format!("namespace {name}"),
        SharingChange::Protect { object, is_protected: false, .. } => (object, ", open".to_owned()),
        SharingChange::Protect { object, users, .. } => (
            object,
            users
                .iter()
                .take(OBJECTS_MAX)
                .fold(", protected".to_owned(), |all, user| format!("{all} +{user}")),
        ),
        SharingChange::HandOver { object, to } => (object, format!(", to {}", to.user)),
        SharingChange::Claim(object) => (object, String::new()),
    };
    format!("{object}, namespace {}{what}", object.namespace)
}

fn changed_routing(change: &RoutingChange) -> Option<String> {
    let (kind, id) = match change {
        RoutingChange::PutRoute { id, .. } | RoutingChange::DeleteRoute { id } => ("route", id),
        RoutingChange::CreateKey { id, .. }
        | RoutingChange::LimitKey { id, .. }
        | RoutingChange::RevokeKey { id } => ("key", id),
        RoutingChange::Count { .. } => return None,
    };
    Some(format!("{kind} {}, namespace {}", id.name, id.namespace))
}

/// The name of a job, a task or an index, as users write it.
fn target_name(state: &State, target: &Target) -> String {
    let mut name = target.job.to_string();
    let Some(task) = state.job(target.job).zip(target.task).and_then(|(job, no)| job.spec.task(no)) else {
        return name;
    };
    name += &format!(".{}", task.name);
    let index = target.index.and_then(|position| task.array()?.index(position));
    name + &index.map_or_else(String::new, |index| format!("[{index}]"))
}

fn worker_name(state: &State, id: WorkerId) -> String {
    state.worker(id).map_or_else(|| format!("worker {id}"), |worker| worker.spec.name.clone())
}

fn changed_access(change: &AccessChange) -> String {
    match change {
        AccessChange::AddToken { id, user, grant, .. } => format!("token {id} of {user}, {grant}"),
        AccessChange::RevokeToken { id } => format!("token {id}"),
        AccessChange::GrantRole { user, grant } | AccessChange::RevokeRole { user, grant } => {
            format!("{user}, {grant}")
        }
        AccessChange::RemoveUser { user } => user.clone(),
        AccessChange::SetNamespace { queue, namespace } => format!("queue {queue}, namespace {namespace}"),
        AccessChange::AddLogin { id, user, .. } => format!("token {id} of {user}"),
    }
}

fn changed_identity(change: &IdentityChange) -> String {
    match change {
        IdentityChange::CreateAuthority(_) | IdentityChange::ReplaceAuthority { .. } => "the CA".to_owned(),
        IdentityChange::RequireCertificates(_) => "certificates of machines".to_owned(),
        IdentityChange::CreateToken { id, role, pool, .. } => {
            let pool = pool.as_ref().map(|pool| format!(" of pool {pool}"));
            format!("token {id} for a {}{}", role.as_str(), pool.unwrap_or_default())
        }
        IdentityChange::RevokeToken { id } | IdentityChange::ListToken { id, .. } => format!("token {id}"),
        IdentityChange::RevokeWorker { name } => name.clone(),
        IdentityChange::ReplaceRecoveryKey(_) | IdentityChange::ReplaceDataKey { .. } => {
            "the recovery key".to_owned()
        }
        IdentityChange::ConfirmKeyCopy { .. } => "a copy of the recovery key".to_owned(),
        IdentityChange::ReplaceSecret { .. } => "the secret of the cluster".to_owned(),
        IdentityChange::EndPreviousSecret => "the previous secret of the cluster".to_owned(),
        IdentityChange::UseProof { .. } => "an identity token".to_owned(),
        IdentityChange::RevokeFirstToken | IdentityChange::RestoreFirstToken => "token admin".to_owned(),
        IdentityChange::LogIn { user, account, .. } | IdentityChange::Link { user, account, .. } => {
            format!(
                "user {user}, subject {:?} of {}",
                account.subject.as_deref().unwrap_or("*"),
                account.issuer
            )
        }
        IdentityChange::EndRoles { provider, .. } => format!("roles from {provider}"),
    }
}

fn changed_catalog(id: &CollectionId, change: &CatalogChange) -> String {
    let part = match change {
        CatalogChange::Put { alias: Some(alias), .. } | CatalogChange::RemoveAlias { alias } => {
            format!("@{alias}")
        }
        CatalogChange::SetAlias { alias, to } => format!("@{alias} to {to}"),
        CatalogChange::DeleteVersion { number } => format!("@{number}"),
        CatalogChange::Put { .. } | CatalogChange::DeleteAll | CatalogChange::Keep(_) => String::new(),
    };
    format!("artifact {}{part}, namespace {}", id.name, id.namespace)
}

fn changed_secret(change: &SecretChange) -> String {
    match change {
        SecretChange::Set { id, .. } | SecretChange::Delete { id } => {
            format!("secret {}, namespace {}", id.name, id.namespace)
        }
        SecretChange::ReplaceKey { .. } => "the key of the secrets".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_job_file::{Format, load};
    use muster_model::command::Request;
    use muster_model::ids::{JobId, TaskNo};
    use muster_model::jobs::spec_bytes::SpecBytes;
    use muster_model::time::Stamp;
    use muster_state::Entry;

    #[test]
    fn audit_object_is_named_as_users_write_it() {
        let file = b"tasks: {fit: {run: x, array: '10-28:2'}}";
        let (_, checked) = load(file, Format::Yaml, "x.yaml", &[] as &[&str]).expect("a job");
        let request = || Request { id: "r".to_owned(), user: "ann".to_owned() };
        let submit = Command::Submit {
            request: request(),
            spec: SpecBytes::encode(&checked.spec),
            parts: 0,
            forecast_micro_usd: None,
        };
        let mut state = State::new();
        state.apply(Entry { index: 1, stamp: Stamp::default(), command: &submit });
        let cancel = |task, index| Command::Cancel {
            request: request(),
            target: Target { job: JobId(1), task, index },
        };
        let part = cancel(Some(TaskNo(0)), Some(2));
        assert_eq!(
            of(&state, &[part, cancel(Some(TaskNo(0)), None), cancel(None, None)]),
            "1.fit[14], 1.fit, 1"
        );
        assert_eq!(of(&state, &vec![cancel(None, None); 9]), "1, 1, 1, 1, 1, …");
        assert_eq!(of(&state, &[submit]), "");
    }
}
