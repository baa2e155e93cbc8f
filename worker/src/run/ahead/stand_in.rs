//! The start order with which a preparation runs, and what it leaves out. Only the worker of an attempt gets
//! secrets, so each part that may need one waits for the attempt.

use muster_agent::StartOrder;
use muster_model::access::secret::SecretUse;
use muster_model::artifacts::blob::BlobId;
use muster_model::ids::Token;
use muster_model::jobs::process::ProcessSpec;
use muster_model::training::restoring::RestoreOrder;
use muster_model::workers::instruction::{LaunchOrder, NextAttempt, PrepareOrder};
use muster_packages::content::Content;
use muster_packages::settings::is_for_build;
use muster_store::outside::is_credential;

/// The tokens of stand-ins begin here, beyond those of any cluster. They name directories and containers.
const FIRST_TOKEN: u64 = 1 << 63;

/// Whether this is the token of a stand-in.
pub fn is_ahead(token: Token) -> bool {
    token.0 >= FIRST_TOKEN
}

/// What a worker prepares for an expected attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expectation {
    pub next: NextAttempt,
    /// The manifests of the working directory and the inputs.
    pub trees: Vec<BlobId>,
}

impl Expectation {
    /// `None` for an order that names no attempt.
    pub fn of(order: &PrepareOrder) -> Option<Self> {
        Some(Self { next: order.next.as_deref()?.clone(), trees: order.trees.clone() })
    }
}

/// A stand-in with a new token. Like a question, it has no devices and starts no program.
pub fn of(order: &Expectation) -> StartOrder {
    StartOrder {
        at: order.next.at,
        number: 0,
        token: Token(FIRST_TOKEN | rand::random::<u64>()),
        term: 0,
        heartbeat: 0,
        rank: order.next.rank.unwrap_or(0),
        devices: Vec::new(),
        launch: order.next.launch.clone(),
    }
}

/// The checkpoint of an order. A spare fetches that of rank 0, which has the files that all ranks need.
pub fn restore_of(order: &Expectation) -> Option<RestoreOrder> {
    Some(RestoreOrder { ranks: order.next.ranks, ..RestoreOrder::of(&of(order))? })
}

/// Whether the image needs a secret. The packages then wait too, because they are built in it.
pub fn needs_login(order: &StartOrder) -> bool {
    order.launch.process.container.as_ref().is_some_and(|container| container.login.is_some())
}

/// The order with only the outside inputs whose credentials are no secrets.
pub fn for_inputs(order: &StartOrder) -> StartOrder {
    let mut order = order.clone();
    let secrets = std::mem::take(&mut order.launch.process.secrets);
    order.launch.objects.retain(|input| {
        let name = input.outside().or_else(|| input.object().as_ref().map(crate::run::objects::name_of));
        name.is_some_and(|name| !secrets.keys().any(|secret| is_credential(&name, secret)))
    });
    order
}

/// Whether a secret may decide where packages come from. Without it, an installer could take a public package
/// that has the name of a private one.
pub fn steers_build(process: &ProcessSpec, content: &Content) -> bool {
    process.secrets.iter().any(|(name, how)| *how == SecretUse::File || is_for_build(name, content))
}

/// Whether the environment that a preparation has built without secrets serves the attempt. Build code of the
/// project could read any secret, and so could a keyring.
pub fn ignores_secrets(launch: &LaunchOrder, content: &Content) -> bool {
    let runs_own_code = ["dynamic", "compiled", "clones"].into_iter().any(|it| content.traits.contains(it));
    let has_keyring = launch.env.iter().any(|(name, _)| name.contains("KEYRING"));
    !(runs_own_code || has_keyring || steers_build(&launch.process, content))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preparation_without_secrets_serves_no_project_with_build_code() {
        let mut launch = LaunchOrder::default();
        launch.process.secrets.insert("WANDB_API_KEY".to_owned(), SecretUse::Variable);
        let mut content = Content::default();
        assert!(ignores_secrets(&launch, &content));
        content.traits.insert("dynamic");
        assert!(!ignores_secrets(&launch, &content));
    }

    #[test]
    fn preparation_builds_nothing_whose_index_may_be_a_secret() {
        let mut content = Content::default();
        content.variables.insert("DEPLOY_KEY".to_owned());
        for (name, how, steers) in [
            ("WANDB_API_KEY", SecretUse::Variable, false),
            ("PIP_INDEX_URL", SecretUse::Variable, true),
            ("DEPLOY_KEY", SecretUse::Variable, true),
            ("settings", SecretUse::File, true),
        ] {
            let process = ProcessSpec { secrets: [(name.to_owned(), how)].into(), ..ProcessSpec::default() };
            assert_eq!(steers_build(&process, &content), steers, "{name}");
        }
    }
}
