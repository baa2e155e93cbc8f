//! Documents of pools: those in the coordinators' configuration, and those that only workers name.
//! `api::signals` returns the scaling signals.

use crate::service::{Service, changed};
use muster_documents::{PoolDoc, PoolSignalDoc, PoolsDoc, SignalsDoc};
use muster_model::command::{Command, Request};
use muster_model::time::Tick;
use muster_model::values::size::Size;
use muster_model::workers::fleet::{PoolSpec, REMOVED};
use muster_model::workers::worker::{Device, WorkerSpec, WorkerState};
use muster_node::error::ApiError;
use muster_scheduler::{add_pool_state, awaited_pool};
use muster_state::State;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Timeout for the signals of the leader. After that they are omitted, because this member knows
/// everything else.
const WITHIN: Duration = Duration::from_secs(1);

impl Service {
    /// `muster pool list`: pools by name. A pool has no signal if the leader does not return one.
    ///
    /// # Errors
    /// There is no leader.
    pub async fn list_pools(&self) -> Result<PoolsDoc, ApiError> {
        self.forward.catch_up().await?;
        let mut pools = self.forward.read(pool_docs);
        if !pools.is_empty() {
            let asked = tokio::time::timeout(WITHIN, self.signals(None, Duration::ZERO)).await;
            wanted(&mut pools, &asked.ok().and_then(Result::ok).unwrap_or_default());
        }
        Ok(PoolsDoc { pools })
    }

    /// `muster pool show`.
    ///
    /// # Errors
    /// The pool does not exist, or there is no leader.
    pub async fn get_pool(&self, name: &str) -> Result<PoolDoc, ApiError> {
        let mut pools = self.list_pools().await?.pools;
        match pools.iter().position(|pool| pool.name == name) {
            Some(at) => Ok(pools.swap_remove(at)),
            None => {
                let known = pools.into_iter().map(|pool| pool.name).collect();
                Err(ApiError::NoPool { name: name.to_owned(), known })
            }
        }
    }

    /// `muster pool retry`. Returns 0 if the pool had no failed order.
    pub(crate) async fn retry_pool(&self, request: Request, name: String) -> Result<u64, ApiError> {
        let pool = self.get_pool(&name).await?.name;
        Ok(changed(&self.forward.one(Command::RetryPool { request, pool }).await?))
    }

    /// Adds the state of the pools to reasons that name one. Only the leader knows what the providers
    /// answer, so it is asked if there is such a reason.
    pub(crate) async fn add_pool_states(&self, reasons: Vec<&mut String>) {
        let named: Vec<&mut String> =
            reasons.into_iter().filter(|reason| awaited_pool(reason.as_str()).is_some()).collect();
        if named.is_empty() {
            return;
        }
        let asked = tokio::time::timeout(WITHIN, self.signals(None, Duration::ZERO)).await;
        let signals = asked.ok().and_then(Result::ok).unwrap_or_default();
        let state = |signal: &PoolSignalDoc| Some((signal.pool.clone(), obstacle(signal)?));
        let states: BTreeMap<String, String> = signals.pools.iter().filter_map(state).collect();
        for reason in named {
            add_pool_state(reason, &states);
        }
    }
}

/// What keeps a pool from adding machines. The hold of a pause has the next try, and often the provider's error too.
fn obstacle(signal: &PoolSignalDoc) -> Option<String> {
    let Some(error) = &signal.provider_error else { return signal.hold.clone() };
    let error = format!("the provider {error}");
    Some(match signal.hold.as_deref().map(|hold| (hold, hold.find(&error))) {
        Some((hold, Some(at))) => hold[at..].to_owned(),
        Some((hold, None)) => format!("{error}; {hold}"),
        None => error,
    })
}

fn wanted(pools: &mut [PoolDoc], signals: &Arc<SignalsDoc>) {
    for pool in pools {
        pool.signal = signals.pools.iter().find(|signal| signal.pool == pool.name).cloned();
    }
}

fn pool_docs(state: &State) -> Vec<PoolDoc> {
    let mut pools: BTreeMap<&str, PoolDoc> = BTreeMap::new();
    for (name, spec) in &state.fleet().pools {
        pools.insert(name, configured(name, spec));
    }
    for worker in state.workers() {
        let name = worker.spec.pool.as_str();
        let fresh = || PoolDoc { name: name.to_owned(), spot: worker.spec.spot, ..PoolDoc::default() };
        let pool = pools.entry(name).or_insert_with(fresh);
        if worker.state != WorkerState::Lost {
            pool.workers += 1;
            let quarantined = worker.spec.devices.iter().filter(|device| state.is_quarantined(&device.uuid));
            pool.quarantined_gpus += u32::try_from(quarantined.count()).unwrap_or(u32::MAX);
        }
    }
    let mut docs: Vec<PoolDoc> = pools.into_values().collect();
    docs.iter_mut().for_each(|pool| learnt(state, pool, state.tick()));
    docs
}

fn configured(name: &str, spec: &PoolSpec) -> PoolDoc {
    let usd_per_hour = spec.micro_usd_per_hour.map(|micro| micro as f64 / 1e6);
    if spec.driver == REMOVED {
        return PoolDoc { name: name.to_owned(), spot: spec.spot, usd_per_hour, ..PoolDoc::default() };
    }
    PoolDoc {
        name: name.to_owned(),
        configured: true,
        spot: spec.spot,
        min: Some(spec.min),
        max: Some(spec.max),
        usd_per_hour,
        template: spec.template.as_deref().map(machine),
        ..PoolDoc::default()
    }
}

fn learnt(state: &State, pool: &mut PoolDoc, now: Tick) {
    let seconds = |ms: u64| ms as f64 / 1_000.0;
    pool.mtbf_seconds = state.pools().get(&pool.name).and_then(|record| record.mtbf_ms(now)).map(seconds);
    if let Some(scale) = state.scales().get(&pool.name) {
        pool.boot_seconds = scale.boot_ms.map(seconds);
        pool.failures = scale.failures.saturating_add(scale.reclaims.map_or(0, |pause| pause.failures));
    }
}

/// Describes a machine, for example `96 cpus, 1TiB, 8xH100-80GB`.
fn machine(spec: &WorkerSpec) -> String {
    let mut parts = vec![format!("{} cpus", spec.cpu_milli as f64 / 1_000.0), Size(spec.memory).to_string()];
    let mut devices: BTreeMap<String, usize> = BTreeMap::new();
    for device in &spec.devices {
        *devices.entry(kind(device)).or_default() += 1;
    }
    parts.extend(devices.into_iter().map(|(kind, count)| format!("{count}x{kind}")));
    parts.join(", ")
}

fn kind(device: &Device) -> String {
    let profile = device.mig.as_ref().map(|profile| format!("/{profile}")).unwrap_or_default();
    format!("{}{profile}-{}", device.model, Size(device.memory))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pool_machine_is_described_as_configured() {
        let device = |model: &str, memory| Device { model: model.into(), memory, ..Device::default() };
        let spec = WorkerSpec {
            cpu_milli: 96_000,
            memory: 1 << 40,
            devices: vec![
                device("H100", 80_000_000_000),
                device("L4", 24 << 30),
                device("H100", 80_000_000_000),
                Device { mig: Some("1g.10gb".into()), ..device("H100", 10 << 30) },
            ],
            ..WorkerSpec::default()
        };
        assert_eq!(machine(&spec), "96 cpus, 1TiB, 2xH100-80GB, 1xH100/1g.10gb-10GiB, 1xL4-24GiB");
        let half = WorkerSpec { cpu_milli: 500, memory: 512 << 20, ..WorkerSpec::default() };
        assert_eq!(machine(&half), "0.5 cpus, 512MiB");
    }

    #[test]
    fn pool_price_is_in_usd() {
        let spec =
            PoolSpec { max: 64, spot: true, micro_usd_per_hour: Some(19_800_000), ..PoolSpec::default() };
        let expected = PoolDoc {
            name: "spot".into(),
            configured: true,
            spot: true,
            min: Some(0),
            max: Some(64),
            usd_per_hour: Some(19.8),
            ..PoolDoc::default()
        };
        assert_eq!(configured("spot", &spec), expected);
    }
}
