//! The use cases of users: set, list and delete secrets, replace their key, and check those of a new job.

use super::{Secrets, is_readable, missing, options};
use crate::access::rights;
use crate::access::users::checked;
use crate::service::{Service, changed};
use crate::views::time;
use muster_calls::Need;
use muster_documents::{SecretDoc, SecretsDoc};
use muster_model::access::grants::{DEFAULT_NAMESPACE, Role};
use muster_model::access::owner::{Act, ObjectKind};
use muster_model::access::secret::{
    MASKED_BYTES_MIN, Secret, SecretChange, SecretFault, SecretId, SecretValue, VALUE_BYTES, name_fault,
};
use muster_model::automation::definition::{Trigger, webhook_secret};
use muster_model::command::{Command, Request};
use muster_model::jobs::job_spec::JobSpec;
use muster_model::reply::Rejection;
use muster_model::values::nearest::nearest;
use muster_node::audit;
use muster_node::error::ApiError;
use muster_node::forward::PAUSE;
use muster_security::access::{Forbidden, call};
use muster_security::sealing::{Sealer, digest};
use muster_state::State;
use std::time::Duration;
use tokio::time::Instant;

/// How often a change is encrypted again because another one came first.
pub(crate) const TRIES: u32 = 10;
/// Maximum number of jobs that an error lists.
const JOBS_LISTED: usize = 5;
/// How long a change waits for the CA of a new cluster, which its leader adds within a second.
const AUTHORITY_WITHIN: Duration = Duration::from_secs(3);

/// The secret with this name. Without `namespace`, it belongs to the default one.
///
/// # Errors
/// The name is invalid, or the caller may not use the secrets of the namespace.
pub fn secret_id(namespace: Option<String>, name: String) -> Result<SecretId, ApiError> {
    let namespace = namespace.unwrap_or_else(|| DEFAULT_NAMESPACE.to_owned());
    checked("namespace", &namespace)?;
    if let Some(fault) = name_fault(&name) {
        return Err(ApiError::BadRequest(fault));
    }
    if !call::may(&namespace) {
        let needed = Need::role(Role::Submitter).in_namespace(&namespace);
        return Err(ApiError::Forbidden(Forbidden::current(needed)));
    }
    Ok(SecretId { namespace, name })
}

/// What uses a stored secret: a sentence for the jobs, and one for the services.
fn users_of(state: &State, id: &SecretId) -> Vec<String> {
    let jobs = state.secret_users().remove(id).unwrap_or_default().iter().map(ToString::to_string).collect();
    let services = state.secret_services().remove(id).unwrap_or_default().into_iter().collect();
    let sentence = |(kind, mut names): (&str, Vec<String>)| {
        if names.len() > JOBS_LISTED {
            names.truncate(JOBS_LISTED);
            names.push("…".to_owned());
        }
        let is_used = !names.is_empty() && state.secrets().contains_key(id);
        is_used.then(|| format!("{kind} use the secret: {}", names.join(", ")))
    };
    [("unfinished jobs", jobs), ("services", services)].into_iter().filter_map(sentence).collect()
}

/// Whether another change came first.
pub(crate) fn is_outdated(error: &ApiError) -> bool {
    matches!(error, ApiError::Rejected(Rejection::Secret(SecretFault::Outdated)))
}

impl Service {
    /// `muster secret set`. Returns the version.
    ///
    /// # Errors
    /// The value is empty or too large, there are too many secrets, the cluster has no CA, or there is no
    /// leader.
    pub async fn set_secret(
        &self,
        request: Request,
        id: SecretId,
        value: SecretValue,
    ) -> Result<u64, ApiError> {
        let bytes = value.bytes().len();
        if !(1..=VALUE_BYTES).contains(&bytes) {
            let max = VALUE_BYTES >> 10;
            let message = format!("the value has {bytes} bytes; allowed are 1 byte to {max} KiB");
            return Err(ApiError::BadRequest(message));
        }
        if value.is_too_short_to_mask() {
            call::warn(format!(
                "the value has fewer than {MASKED_BYTES_MIN} bytes, so it is not masked in logs; use a longer one"
            ));
        }
        self.await_authority().await;
        let digest = digest(&self.gate.secret(), &request, &value);
        let mut tries = 1;
        loop {
            self.forward.catch_up().await?;
            self.check_setting(&id, &request.user).await?;
            let change = Box::new(self.sealed(&id, &value, digest)?);
            match self.forward.one(Command::ChangeSecret { request: request.clone(), change }).await {
                Err(error) if is_outdated(&error) && tries < TRIES => tries += 1,
                done => return Ok(changed(&done?)),
            }
        }
    }

    /// Checks that the caller may replace a secret, or that a new one changes nothing of other users.
    async fn check_setting(&self, id: &SecretId, user: &str) -> Result<(), ApiError> {
        let object = ObjectKind::Secret.of(&id.namespace, &id.name);
        if self.forward.read(|state| state.secrets().contains_key(id)) {
            return self.forward.read(|state| rights::check_replace(state, &object, user));
        }
        self.forward.read(|state| {
let is_key = |trigger: &Trigger| matches!(trigger, Trigger::Webhook(hook) if webhook_secret(hook) == id.name);
let stored = state.definitions().heads().iter().filter(|(of, _)| of.namespace == id.namespace);
let mut fired = stored.filter(|(_, head)| head.automation.triggers.iter().any(is_key));
fired.try_for_each(|(of, _)| rights::check(state, Act::Change, &ObjectKind::StoredJob.of(&of.namespace, &of.name)))
})?;
        let source = &self.secrets.source;
        // The new secret would be private, and hide that of the program from all other users.
        let is_operator = rights::role_in(&id.namespace).includes(Role::Operator);
        if !is_operator && source.has_command() && source.value(id).await.is_ok() {
            return Err(rights::denied(
                format!("{object} comes from `secrets.command` for all users"),
                "choose another name",
            ));
        }
        Ok(())
    }

    pub(crate) async fn await_authority(&self) {
        let end = Instant::now() + AUTHORITY_WITHIN;
        while self.forward.read(|state| state.authority().is_none()) && Instant::now() < end {
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// The change that sets the next version of a secret.
    fn sealed(&self, id: &SecretId, value: &SecretValue, digest: [u8; 32]) -> Result<SecretChange, ApiError> {
        self.forward.read(|state| {
            let version = state.secrets().get(id).map_or(0, |secret| secret.version) + 1;
            let (sealer, new_key) = match self.secrets.sealer(state) {
                Some(sealer) => (sealer, None),
                None => {
                    let authority = state.authority().ok_or_else(without_authority)?;
                    let number = state.secrets_key().number + 1;
                    let secrets = self.gate.secrets();
                    let created = secrets.any(|secret| Sealer::create(number, authority, secret));
                    created.map(|(sealer, key)| (sealer, Some(key))).map_err(unusable)?
                }
            };
            let sealed = sealer.seal(id, version, value).map_err(unusable)?;
            Ok(SecretChange::Set { id: id.clone(), version, sealed, new_key, digest, is_private: true })
        })
    }

    /// `muster secret list`, without the values. Without `namespace`, those of all in which the caller may use
    /// secrets. The call is in the audit log, although it changes nothing.
    ///
    /// # Errors
    /// The name of the namespace is invalid, or there is no leader.
    pub async fn list_secrets(&self, namespace: Option<&str>) -> Result<SecretsDoc, ApiError> {
        let namespace = namespace.map(|name| checked("namespace", name)).transpose()?;
        self.forward.catch_up().await?;
        if let Some(current) = call::current() {
            call::changes("names of secrets");
            audit::record(&self.forward, &current).await;
            call::record();
        }
        let is_wanted = |id: &SecretId| {
            namespace.as_ref().is_none_or(|namespace| id.namespace == *namespace) && call::may(&id.namespace)
        };
        Ok(self.forward.read(|state| {
            let (sealer, mut users) = (self.secrets.sealer(state), state.secret_users());
            let mut services = state.secret_services();
            let listed = state.secrets().iter().filter(|(id, _)| is_wanted(id));
            let doc = |(id, secret): (&SecretId, &Secret)| SecretDoc {
                name: id.name.clone(),
                namespace: id.namespace.clone(),
                version: secret.version,
                changed: time(secret.changed),
                changed_by: secret.by.clone(),
                readable: is_readable(sealer.as_ref(), secret),
                jobs: users.remove(id).unwrap_or_default().into_iter().collect(),
                services: services.remove(id).unwrap_or_default().into_iter().collect(),
            };
            SecretsDoc { secrets: listed.map(doc).collect() }
        }))
    }

    /// `muster secret delete`.
    ///
    /// # Errors
    /// The secret does not exist, services or jobs use it and `is_forced` is not set, or there is no leader.
    pub async fn delete_secret(
        &self,
        request: Request,
        id: SecretId,
        is_forced: bool,
    ) -> Result<u64, ApiError> {
        self.forward.catch_up().await?;
        self.forward.read(|state| {
            rights::check_replace(state, &ObjectKind::Secret.of(&id.namespace, &id.name), &request.user)
        })?;
        let users = self.forward.read(|state| users_of(state, &id));
        if !is_forced && !users.is_empty() {
            return Err(ApiError::SecretInUse { options: options(&id), users: users.join("; ") });
        }
        let change = Box::new(SecretChange::Delete { id });
        Ok(changed(&self.forward.one(Command::ChangeSecret { request, change }).await?))
    }

    /// `muster secret rotate-key`: encrypts the data keys of all secrets with a new key. Attempts can start
    /// meanwhile. Returns the number of secrets.
    ///
    /// # Errors
    /// There is no leader.
    pub async fn rotate_secrets_key(&self, request: Request) -> Result<u64, ApiError> {
        let mut tries = 1;
        loop {
            self.forward.catch_up().await?;
            let Some(change) = self.rotated()? else { return Ok(0) };
            let command = Command::ChangeSecret { request: request.clone(), change: Box::new(change) };
            match self.forward.one(command).await {
                Err(error) if is_outdated(&error) && tries < TRIES => tries += 1,
                done => return Ok(changed(&done?)),
            }
        }
    }

    /// The change that replaces the key. `None` if there is nothing to encrypt.
    fn rotated(&self) -> Result<Option<SecretChange>, ApiError> {
        self.forward.read(|state| {
            let (Some(old), Some(authority)) = (self.secrets.sealer(state), state.authority()) else {
                return Ok(None);
            };
            let number = state.secrets_key().number + 1;
            let created = self.gate.secrets().any(|secret| Sealer::create(number, authority, secret));
            let (new, key) = created.map_err(unusable)?;
            let data_keys = old.rewrap(&new, state.secrets()).map_err(unusable)?;
            Ok(Some(SecretChange::ReplaceKey { key, data_keys }))
        })
    }

    /// Rejects a job that needs a secret which no task can get. Those from a program of the operator are
    /// only read when a task starts.
    ///
    /// # Errors
    /// [`ApiError::NoSecret`], or there is no leader.
    pub(crate) async fn check_secrets(&self, spec: &JobSpec) -> Result<(), ApiError> {
        if spec.commons.iter().all(|common| common.process.secrets.is_empty()) {
            return Ok(());
        }
        let check = |state: &State| self.secrets.check(state, spec);
        if self.forward.read(check).is_ok() {
            return Ok(());
        }
        // The secret may have been set on another member a moment ago.
        self.forward.catch_up().await?;
        self.forward.read(check)
    }
}

impl Secrets {
    fn check(&self, state: &State, spec: &JobSpec) -> Result<(), ApiError> {
        let sealer = self.sealer(state);
        for task in &spec.tasks {
            for id in state.secrets_of(&spec.queue, spec.common(task)) {
                let stored = state.secrets().get(&id);
                let is_there = match stored {
                    Some(secret) => is_readable(sealer.as_ref(), secret),
                    None => self.source.has_command(),
                };
                if is_there {
                    continue;
                }
                let others = state.secrets().keys().filter(|other| other.namespace == id.namespace);
                let similar = nearest(&id.name, others.map(|other| other.name.as_str()));
                return Err(match (missing(&id, Some(&task.name), stored.is_some()), similar) {
                    (ApiError::NoSecret { message, hint }, Some(similar)) if stored.is_none() => {
                        let hint = format!("did you mean {similar:?}? To set it: {hint}");
                        ApiError::NoSecret { message, hint }
                    }
                    (error, _) => error,
                });
            }
        }
        Ok(())
    }
}

fn without_authority() -> ApiError {
    let message = "the cluster has no CA of its own, whose key protects secrets; create it first with `muster \
                   cluster secure authority --recovery-key FILE`";
    ApiError::BadRequest(message.to_owned())
}

fn unusable(error: muster_security::authority::vault::WrongKey) -> ApiError {
    ApiError::Stopped(format!("cannot encrypt a secret: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_belongs_to_a_namespace_that_queues_can_have() {
        let id = |namespace: &str| secret_id(Some(namespace.to_owned()), "HF_TOKEN".to_owned());
        let without = secret_id(None, "HF_TOKEN".to_owned()).expect("the default one");
        assert_eq!(without.namespace, DEFAULT_NAMESPACE);
        assert_eq!(id("vision").expect("a namespace").namespace, "vision");
        // The key of the stored row has a zero byte between the two names.
        for bad in ["", "a\0b", "a/b", "a b", &"a".repeat(64)] {
            assert!(matches!(id(bad), Err(ApiError::BadRequest(_))), "{bad:?}");
        }
    }
}
