//! The secrets of namespaces: `change` has the use cases of users, and `attempt` gives workers the values
//! for the attempts that they start. Values leave a member only for these workers.

mod attempt;
mod change;

pub use change::secret_id;
pub(crate) use change::{TRIES, is_outdated};

use muster_documents::faults::{ClusterFaultDoc, FaultKind};
use muster_model::access::grants::{DEFAULT_NAMESPACE, Role};
use muster_model::access::secret::{Secret, SecretId};
use muster_node::error::ApiError;
use muster_node::forward::Forward;
use muster_node::secret_source::SecretsConfig;
use muster_security::Gate;
use muster_security::access::call;
use muster_security::authority::CurrentAuthority;
use muster_security::sealing::Sealer;
use muster_state::State;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Maximum number of programs of the operator that run at the same time. An array can start thousands of
/// attempts at once, and their programs would take the memory of the member.
const PROGRAMS_MAX: usize = 16;

/// Reads and changes secrets. Cloning it is cheap.
#[derive(Clone)]
pub struct Secrets {
    forward: Forward,
    gate: Gate,
    /// The CA of this member. The state of a restored cluster gets it a moment after the start.
    pub(crate) authority: CurrentAuthority,
    source: Arc<SecretsConfig>,
    /// One for each program that may run now.
    programs: Arc<Semaphore>,
}

impl Secrets {
    #[must_use]
    pub fn new(forward: Forward, gate: Gate, authority: CurrentAuthority, source: SecretsConfig) -> Self {
        let programs = Arc::new(Semaphore::new(PROGRAMS_MAX));
        Self { forward, gate, authority, source: Arc::new(source), programs }
    }

    /// The current key. `None` if there is none that this cluster can open.
    fn sealer(&self, state: &State) -> Option<Sealer> {
        let own = self.authority.get();
        let known = state.authority().into_iter().chain(own.as_ref().map(|own| own.record()));
        let secrets = self.gate.secrets();
        let open = |authority| secrets.any(|secret| Sealer::open(state.secrets_key(), authority, secret));
        known.map(open).find_map(Result::ok)
    }

    /// Whether the secret is stored, or the program of the operator may print it.
    #[must_use]
    pub fn may_have(&self, state: &State, id: &SecretId) -> bool {
        state.secrets().contains_key(id) || self.source.has_command()
    }

    /// The number of secrets that were encrypted with a lost key.
    #[must_use]
    pub fn unreadable(&self, state: &State) -> usize {
        let sealer = self.sealer(state);
        state.secrets().values().filter(|secret| !is_readable(sealer.as_ref(), secret)).count()
    }
}

/// The secrets that are open without a decision of their owners. Viewers do not learn the names of secrets.
pub(crate) fn open_secrets(state: &State) -> Vec<ClusterFaultDoc> {
    let fault = |(id, owner): (&SecretId, String)| {
        let SecretId { namespace, name } = id;
        let text = format!("secret {name} of {owner} is open to all contributors of namespace {namespace}");
        let hint = format!(
            "its owner decides: `muster owner set secret:{} --protect`, or with `--users ann,bob` or `--open`",
            options(id)
        );
        ClusterFaultDoc::new(FaultKind::OpenSecret, text).with_hint(hint)
    };
    let undecided = state.undecided_secrets().into_iter();
    undecided.filter(|(id, _)| call::has(Role::Contributor, Some(&id.namespace))).map(fault).collect()
}

/// Whether the value of a secret can be decrypted with this key.
fn is_readable(sealer: Option<&Sealer>, secret: &Secret) -> bool {
    sealer.is_some_and(|sealer| sealer.opens(secret))
}

/// The options of `muster` for a secret, as in `HF_TOKEN --namespace vision`.
fn options(id: &SecretId) -> String {
    match id.namespace.as_str() {
        DEFAULT_NAMESPACE => id.name.clone(),
        namespace => format!("{} --namespace {namespace}", id.name),
    }
}

/// The error for a secret that a task cannot get. `task`: its name, if a job is submitted.
fn missing(id: &SecretId, task: Option<&str>, is_stored: bool) -> ApiError {
    let SecretId { namespace, name } = id;
    let message = match task {
        _ if is_stored => format!(
            "secret {name:?} of namespace {namespace:?} cannot be decrypted, because the cluster was restored \
             without its recovery key"
        ),
        Some(task) => {
            format!("task {task:?} needs secret {name:?}, which namespace {namespace:?} does not have")
        }
        None => format!("namespace {namespace:?} has no secret {name:?}"),
    };
    ApiError::NoSecret { message, hint: format!("muster secret set {}", options(id)) }
}
