//! `muster owner`, and what `muster user remove` does with the objects of a user.

use super::rights;
use super::users::checked_user;
use crate::artifacts::namespace;
use crate::artifacts::outputs::is_readable;
use crate::automation::notify::forbidden;
use crate::service::Service;
use muster_calls::Need;
use muster_calls::access::{Leaving, OwnedDoc, OwnedFilter, OwnedObject, OwnerUpdate};
use muster_model::access::grants::Role;
use muster_model::access::owner::{Act, Object, ObjectKind, SharingChange, decide};
use muster_model::access::secret::SecretId;
use muster_model::artifacts::artifact_name::publication;
use muster_model::automation::definition::{DefinitionChange, DefinitionId, Owner};
use muster_model::automation::notify::Subscriber;
use muster_model::command::{Command, Request, Target};
use muster_model::ids::JobId;
use muster_model::reply::Rejection;
use muster_model::services::route::RoutingChange;
use muster_model::services::service::{ServiceChange, ServiceId};
use muster_model::time::Wall;
use muster_model::workers::tenancy::removed_owner;
use muster_node::error::ApiError;
use muster_security::access::call;
use muster_state::State;
use muster_storage::util::clock::wall_ms;
use std::collections::BTreeSet;

/// Maximum number of objects in a list.
const LISTED_MAX: usize = 10_000;
/// Maximum number of users that an object is shared with.
const USERS_MAX: usize = 1_000;
/// Commands in one proposal.
const BATCH: usize = 1_000;

/// The objects that a user owns, or that act in that name.
fn objects_of(state: &State, user: &str) -> Vec<Object> {
    let is_of = |object: &Object| {
        let acts = matches!(object.kind, ObjectKind::Service | ObjectKind::StoredJob);
        (acts && state.author_of(object) == Some(user))
            || state.ownership(object).is_some_and(|held| held.owner == user)
    };
    state.objects().into_iter().filter(is_of).collect()
}

/// The request for one of the changes of a call.
fn part(by: &Request, verb: &str, object: &Object) -> Request {
    Request { id: format!("{}:{verb}:{}:{object}", by.id, object.namespace), user: by.user.clone() }
}

/// The command that stops an object without the loss of data. `None` if it is not active.
fn stop(state: &State, object: &Object, by: &Request) -> Option<Command> {
    let (Object { kind, namespace, name }, request) = (object.clone(), part(by, "stop", object));
    match kind {
        ObjectKind::Job => {
            let job =
                state.job(JobId(name.parse().ok()?)).filter(|job| job.ended.is_none() && !job.cancelled)?;
            Some(Command::Cancel { request, target: Target { job: job.id, task: None, index: None } })
        }
        ObjectKind::StoredJob => {
            let id = DefinitionId { namespace, name };
            let head = state.definitions().heads().get(&id).filter(|head| !head.paused)?;
            let fires = head.automation.schedule.is_some() || !head.automation.triggers.is_empty();
            fires.then(|| Command::ChangeDefinition {
                request,
                id,
                change: Box::new(DefinitionChange::Pause),
            })
        }
        ObjectKind::Service => {
            let (id, range) = (ServiceId { namespace, name }, Some((0, 0)));
            let change = Box::new(ServiceChange::Scale { range });
            (state.service(&id)?.range != range).then_some(Command::ChangeService {
                request: Some(request),
                id,
                change,
            })
        }
        ObjectKind::Key => {
            let change = Box::new(RoutingChange::RevokeKey { id: ServiceId { namespace, name } });
            state.author_of(object).map(|_| Command::ChangeRouting { request: Some(request), change })
        }
        _ => None,
    }
}

/// The command that gives an object to a user who may submit in its namespace.
fn hand_over(state: &State, object: &Object, heir: &str, by: &Request) -> Result<Command, ApiError> {
    let (access, namespace) = (state.access(), &object.namespace);
    let stored = Role::highest(&access.grants_of(heir), namespace);
    let role = rights::role_of(state, heir, namespace).ok_or_else(|| Rejection::Unchangeable {
        why: format!("{heir:?} may not submit in namespace {namespace:?}, and so cannot own {object}"),
        hint: format!("muster role grant {heir} contributor --namespace {namespace}"),
    })?;
    let to = Owner {
        user: heir.to_owned(),
        account: heir.to_owned(),
        has_role_of_login: stored.is_none(),
        token: None,
        is_contributor: role == Role::Contributor,
    };
    let change = Box::new(SharingChange::HandOver { object: object.clone(), to });
    Ok(Command::ChangeSharing { request: part(by, "give", object), change })
}

fn row(state: &State, object: &Object) -> OwnedObject {
    let held = state.ownership(object).unwrap_or_default();
    OwnedObject {
        object: object.to_string(),
        namespace: object.namespace.clone(),
        owner: held.owner,
        protected: held.is_protected,
        users: held.users.into_iter().collect(),
        active: stop(state, object, &Request { id: String::new(), user: String::new() }).is_some(),
    }
}

/// For admins: the tokens that a user has created and so has seen, the subscriptions for others, and the
/// workers that have the files of that user.
fn made_for_others(state: &State, user: &str) -> Vec<OwnedObject> {
    let (access, now, mut all) = (state.access(), Wall(wall_ms()), Vec::new());
    let mut add = |object: String, namespace: Option<&str>, owner: &str, active: bool| {
        if call::has(Role::Admin, namespace) {
            let (namespace, owner) = (namespace.unwrap_or_default().to_owned(), owner.to_owned());
            all.push(OwnedObject { object, namespace, owner, active, ..OwnedObject::default() });
        }
    };
    for (id, token) in
        access.tokens().iter().filter(|(_, it)| it.by == user && it.user != user && !it.has_expired(now))
    {
        add(format!("token:{id}"), token.grant.namespace.as_deref(), &token.user, true);
    }
    for (id, token) in state.join_tokens().iter().filter(|(_, it)| it.by == user && it.expires.wall > now) {
        add(format!("token:{id}"), None, user, token.uses_left != Some(0));
    }
    for ((of, name), one) in state.notifications().subscriptions().iter().filter(|(_, it)| it.by == user) {
        let namespace =
            if let Subscriber::Queue(queue) = of { Some(access.namespace_of(queue)) } else { None };
        add(format!("subscription:{name}"), namespace, user, !one.subscription.grants.is_empty());
    }
    let removed = removed_owner(user);
    for worker in state.workers() {
        if let Some(owner) = worker.owner().filter(|owner| *owner == user || *owner == removed) {
            add(format!("worker:{}", worker.spec.name), None, owner, owner == user);
        }
    }
    all
}

/// Jobs come last, because they can exceed the limit.
fn document(state: &State, mut objects: Vec<Object>, others: Vec<OwnedObject>) -> OwnedDoc {
    objects.sort_by_key(|object| (object.kind == ObjectKind::Job).then_some(object.name.len()));
    let rows = objects.iter().take(LISTED_MAX).map(|object| row(state, object));
    OwnedDoc {
        objects: rows.chain(others).collect(),
        omitted: objects.len().saturating_sub(LISTED_MAX) as u64,
    }
}

/// Warns of what the previous owner keeps, and what an object may need when it runs for its heir.
fn warn_of_left_behind(state: &State, given: &Object, heir: &str) {
    let before =
        state.author_of(given).filter(|_| matches!(given.kind, ObjectKind::StoredJob | ObjectKind::Service));
    let role = rights::role_of(state, heir, &given.namespace)
        .filter(|role| *role == Role::Contributor)
        .unwrap_or(Role::Submitter);
    for object in before
        .into_iter()
        .flat_map(|user| objects_of(state, user))
        .filter(|it| it.namespace == given.namespace)
    {
        let act = match object.kind {
            ObjectKind::Secret => Act::Use,
            ObjectKind::Collection | ObjectKind::Service if given.kind == ObjectKind::StoredJob => {
                Act::Change
            }
            _ => continue,
        };
        if state.ownership(&object).is_some_and(|held| !decide(heir, role, act, object.kind, &held)) {
            call::warn(format!("if {given} needs {object}, share that with {heir} or hand it over too"));
        }
    }
}

/// Warns of the users whose unfinished jobs can no longer get a secret.
fn warn_of_excluded(state: &State, secret: &Object) {
    crate::services::needs::warn_of_secret(state, secret);
    let id = SecretId { namespace: secret.namespace.clone(), name: secret.name.clone() };
    let jobs = state.secret_users().remove(&id).into_iter().flatten().filter_map(|id| state.job(JobId(id)));
    for job in jobs.filter(|job| state.refusal_of_job(job, Act::Use, secret).is_some()) {
        call::warn(format!(
            "unfinished jobs of {} use {secret}, and their next attempts fail unless --users names that user",
            job.user
        ));
    }
}

impl Service {
    /// Whether a user may change a job of this queue.
    #[must_use]
    pub fn may_change_job(&self, caller: &call::Identity, id: u64, queue: &str) -> bool {
        self.forward.read(|state| {
            let job = state.job_object(JobId(id), queue);
            let known = Role::highest(&caller.grants, &job.namespace).zip(state.ownership(&job));
            known.is_some_and(|(role, held)| decide(&caller.user, role, Act::Change, job.kind, &held))
        })
    }

    /// `muster owner list`. Viewers do not learn the names of secrets.
    pub async fn list_owned(&self, asked: OwnedFilter) -> Result<OwnedDoc, ApiError> {
        self.forward.catch_up().await?;
        let is_asked = |namespace: &str| asked.namespace.as_ref().is_none_or(|asked| asked == namespace);
        Ok(self.forward.read(|state| {
            let (mut objects, mut others) = match &asked.user {
                Some(user) => (objects_of(state, user), made_for_others(state, user)),
                None => (Vec::from_iter(state.objects()), Vec::new()),
            };
            objects.retain(|object| {
                let role = if object.kind == ObjectKind::Secret { Role::Contributor } else { Role::Viewer };
                is_asked(&object.namespace)
                    && call::has(role, Some(&object.namespace))
                    && state.author_of(object).is_some()
            });
            others.retain(|other| is_asked(&other.namespace));
            document(state, objects, others)
        }))
    }

    /// `muster owner set`.
    pub async fn set_owner(&self, by: Request, asked: OwnerUpdate) -> Result<OwnedDoc, ApiError> {
        let bad = ApiError::BadRequest;
        let object =
            Object::parse(&namespace(asked.namespace.as_deref())?, &asked.object).ok_or_else(|| {
                let kinds = ObjectKind::ALL.map(ObjectKind::as_str).join(", ");
                bad(format!("invalid object {:?}: write KIND:NAME with one of {kinds}", asked.object))
            })?;
        if object.kind == ObjectKind::Alias {
            publication(&object.name)?;
        }
        let users = asked.users.map(|users| users.iter().map(|name| checked_user(name.trim())).collect());
        let users: Option<BTreeSet<String>> = users.transpose()?;
        let protect = asked.protect.or(users.is_some().then_some(true));
        match (protect, &users) {
            (None, _) if asked.to.is_none() => return Err(bad("give `protect`, `users` or `to`".to_owned())),
            (Some(false), Some(_)) => {
                return Err(bad("`users` only applies to a protected object".to_owned()));
            }
            (_, Some(users)) if users.len() > USERS_MAX => {
                return Err(bad(format!("{} users; the maximum is {USERS_MAX}", users.len())));
            }
            _ => {}
        }
        self.forward.catch_up().await?;
        let commands = self.forward.read(|state| {
            rights::check(state, Act::Protect, &object)?;
            // Members of the last release could not read a command with these kinds.
            if matches!(object.kind, ObjectKind::Host | ObjectKind::Port)
                && state.ownership(&object).is_none()
            {
                return Err(Rejection::NoObject(object.clone()).into());
            }
            rights::warn_of_strangers(state, users.iter().flatten(), &object.namespace);
            let (mut commands, change) = (Vec::new(), |verb, change| Command::ChangeSharing {
                request: part(&by, verb, &object),
                change: Box::new(change),
            });
            // Copies from before 0.3.0 have no namespace, so an operator can reserve their names.
            if object.kind == ObjectKind::Published
                && is_readable(&object.name)
                && call::has(Role::Operator, None)
            {
                commands.push(change("claim", SharingChange::Claim(object.clone())));
            }
            if let Some(is_protected) = protect {
                let (object, users) = (object.clone(), users.unwrap_or_default());
                commands.push(change("protect", SharingChange::Protect { object, is_protected, users }));
            }
            if let Some(heir) = &asked.to {
                // Its code would run with the secrets and the account of the new owner.
                if !call::has(Role::Admin, Some(&object.namespace)) {
                    return Err(forbidden(Need::role(Role::Admin).in_namespace(&object.namespace)));
                }
                commands.push(hand_over(state, &object, heir, &by)?);
                warn_of_left_behind(state, &object, heir);
            }
            Ok(commands)
        })?;
        for command in commands {
            self.forward.one(command).await?;
        }
        self.forward.catch_up().await.map_err(ApiError::unconfirmed)?;
        Ok(self.forward.read(|state| {
            if object.kind == ObjectKind::Secret {
                warn_of_excluded(state, &object);
            }
            document(state, vec![object], Vec::new())
        }))
    }

    /// `muster user remove`. Returns the objects of the user as they are afterwards.
    pub async fn dismiss(&self, by: Request, user: &str, asked: Leaving) -> Result<OwnedDoc, ApiError> {
        if asked.hand_over.as_deref() == Some(user) {
            return Err(ApiError::BadRequest(format!(
                "{user:?} is the user who is removed; hand over to another one"
            )));
        }
        let plan = |state: &State| {
            let (objects, mut commands) = (objects_of(state, user), Vec::new());
            for object in &objects {
                commands.extend(
                    asked.hand_over.as_ref().map(|heir| hand_over(state, object, heir, &by)).transpose()?,
                );
                commands.extend(stop(state, object, &by).filter(|_| asked.stop == Some(true)));
            }
            Ok::<_, ApiError>((objects, commands))
        };
        // A mistake must show before the removal, and the user can create objects until then.
        self.forward.catch_up().await?;
        let (_, commands) = self.forward.read(plan)?;
        match self.remove_user(by.clone(), user).await {
            Err(ApiError::Rejected(Rejection::NoUser(_))) if !commands.is_empty() => {}
            removed => _ = removed?,
        }
        self.forward.catch_up().await.map_err(ApiError::unconfirmed)?;
        let (objects, commands) = self.forward.read(plan)?;
        for batch in commands.chunks(BATCH) {
            // An object that rejects its command stays active in the answer.
            self.forward.propose(batch.to_vec()).await.map_err(ApiError::unconfirmed)?;
        }
        self.forward.catch_up().await.map_err(ApiError::unconfirmed)?;
        Ok(self.forward.read(|state| document(state, objects, made_for_others(state, user))))
    }
}
