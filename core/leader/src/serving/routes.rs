//! Routes and keys in the table of gateways, and the command for the use that a gateway reports.

use muster_documents::services::route::{ClientKeyEntry, RouteEntry};
use muster_model::command::Command;
use muster_model::ids::JobId;
use muster_model::services::access::JOB_KEY_NAME;
use muster_model::services::route::{
    BATCH_ROWS_MAX, KeyLimits, RoutingChange, UsageCounts, UsageOf, key_hash,
};
use muster_model::values::name::NAME_MAX;
use muster_state::State;

/// Log position of the last change of [`entries`] or [`keys`].
#[must_use]
pub fn generation(state: &State) -> u64 {
    state.routing().generation()
}

/// The routes for gateways.
#[must_use]
pub fn entries(state: &State) -> Vec<RouteEntry> {
    let routes = state.routing().routes().iter();
    routes
        .map(|(id, route)| RouteEntry {
            namespace: id.namespace.clone(),
            name: id.name.clone(),
            spec: route.spec.clone(),
        })
        .collect()
}

/// The keys for gateways. Without a budget they have no spent amount, so their use does not change the table.
#[must_use]
pub fn keys(state: &State) -> Vec<ClientKeyEntry> {
    let keys = state.routing().client_keys().iter();
    keys.map(|(id, key)| {
        let (month, spent) = if key.limits.budget.is_some() { (key.spent.0.0, key.spent.1) } else { (0, 0) };
        let (namespace, name) = (id.namespace.clone(), id.name.clone());
        ClientKeyEntry { namespace, name, hash: key.hash.clone(), limits: key.limits.clone(), month, spent }
    })
    .collect()
}

/// The keys of the jobs that use services, for gateways. `key_of` derives one from the secret of the cluster.
#[must_use]
pub fn job_keys(state: &State, key_of: &dyn Fn(JobId) -> String) -> Vec<ClientKeyEntry> {
    let mut entries = Vec::new();
    for job in state.jobs() {
        let scope = state.scope_of_job_key(job);
        // An empty scope would open the whole namespace.
        if scope.is_empty() {
            continue;
        }
        entries.push(ClientKeyEntry {
            namespace: state.access().namespace_of(&job.spec.queue).to_owned(),
            name: JOB_KEY_NAME.to_owned(),
            hash: key_hash(&key_of(job.id)),
            limits: KeyLimits { scope, ..KeyLimits::default() },
            ..ClientKeyEntry::default()
        });
    }
    entries
}

/// The command that adds the batch of a gateway to the ledger. It counts once, however often it is applied.
/// The report of the gateway may succeed only after the command has.
///
/// # Errors
/// The batch is larger than any that a gateway makes.
pub fn count(gateway: &str, usage: UsageCounts) -> Result<Command, String> {
    let fits =
        |of: &UsageOf| [&of.namespace, &of.target, &of.key, &of.tier].iter().all(|it| it.len() <= NAME_MAX);
    if gateway.len() > 128 || usage.rows.len() > BATCH_ROWS_MAX || !usage.rows.iter().all(|row| fits(&row.of))
    {
        return Err(format!(
            "`usage` can have {BATCH_ROWS_MAX} rows, with names of at most {NAME_MAX} bytes"
        ));
    }
    let change = Box::new(RoutingChange::Count { gateway: gateway.to_owned(), usage });
    Ok(Command::ChangeRouting { request: None, change })
}
