//! Adds what operators of a pool must know to the events of the cluster: settings of the provider's
//! group with which it may disturb the pool, machines that it does not terminate, and that it
//! creates no instances or does not answer.

use super::resize::Resize;
use super::scaling::Scaling;
use muster_model::cluster_event::{ClusterEventKind, Happened};
use muster_model::command::{Command, Request};
use muster_model::time::Tick;
use muster_model::workers::fleet::{Fleet, REMOVED};
use muster_scheduler::View;
use muster_scheduler::autoscale::{Decision, GROUP_STALE_MS, GroupSeen, PoolDecision, Trouble};

/// Length of the part of a hash that distinguishes the warnings of a pool.
const HASH_LEN: usize = 16;
/// Maximum number of warnings about machines that the provider of a pool does not terminate.
const KEPT_MAX: usize = 5;

impl Scaling {
    /// Adds what the leader knows besides the provider's report: machines that are not terminated, workers
    /// without a machine, and unreadable or missing prices.
    pub(super) fn add_warnings(&self, view: &View, tick: Tick, decision: &mut Decision) {
        let unlisted = self.unlisted_warnings(view, tick);
        for pool in &mut decision.pools {
            let kept = self.kept.iter().filter(|((of, _), kept)| *of == pool.pool && kept.is_warned());
            pool.warnings.extend(kept.take(KEPT_MAX).map(|((_, id), kept)| {
                let why = &kept.reason;
                format!("machine {id} still runs, because the provider does not terminate it: {why}")
            }));
            pool.warnings.extend(self.halted_warnings(&pool.pool));
            let resize = self.resizes.get(&pool.pool).filter(|_| pool.trouble.is_none());
            pool.warnings.extend(resize.and_then(Resize::warning));
            let unlisted = unlisted.iter().filter(|(of, _)| *of == pool.pool);
            pool.warnings.extend(unlisted.map(|(_, warning)| warning.clone()));
            let fault = self.price_faults.get(&pool.pool).cloned();
            pool.warnings.extend(fault.or_else(|| missing_price(&view.fleet, &pool.pool)));
        }
    }

    /// Forgets that the provider of a pool has failed if it has answered since, and nothing is wanted of it.
    /// A late answer to an order for another size is the only failure of many idle pools.
    pub(super) fn end_trouble(&mut self, pool: &str, group: &GroupSeen, decision: Option<&PoolDecision>) {
        let has_answered = self.failed_at.get(pool).is_some_and(|at| group.at > *at);
        if has_answered && decision.is_some_and(|decision| decision.waiting == 0) {
            self.troubles.remove(pool);
        }
    }

    /// Proposes an event if the provider of a pool has failed for long, and when it answers again.
    pub(super) fn record_failures(&mut self, tick: Tick, commands: &mut Vec<Command>) {
        for (pool, trouble) in &self.troubles {
            let is_long = tick.since(trouble.since) > GROUP_STALE_MS;
            if is_long && !self.failing.contains_key(pool) {
                self.failing.insert(pool.clone(), trouble.since);
                let id = format!("pool-failing-{pool}-{}", trouble.since.0);
                let Trouble { reason, hint, since } = trouble;
                let seconds = tick.since(*since) / 1_000;
                let detail = format!("the provider {reason}; failing for {seconds} s; {hint}");
                commands.push(event(id, ClusterEventKind::PoolWarning, pool, &detail));
            }
        }
        self.failing.retain(|pool, since| {
            let fails = self.troubles.contains_key(pool);
            if !fails {
                let id = format!("pool-answers-{pool}-{}", since.0);
                commands.push(event(id, ClusterEventKind::PoolAnswers, pool, ""));
            }
            fails
        });
    }

    /// Proposes an event for each new warning, and for the first of several failed scale-outs.
    pub(super) fn record_warnings(&mut self, view: &View, decision: &Decision, commands: &mut Vec<Command>) {
        for pool in &decision.pools {
            for warning in &pool.warnings {
                if self.warned.insert((pool.pool.clone(), warning.clone())) {
                    let hash = blake3::hash(warning.as_bytes()).to_hex();
                    let id = format!("pool-warning-{}-{}", pool.pool, &hash[..HASH_LEN]);
                    commands.push(event(id, ClusterEventKind::PoolWarning, &pool.pool, warning));
                }
            }
            let known = view.scales.get(&pool.pool);
            let is_first = pool.scale.as_ref().is_some_and(|scale| scale.failures == 1)
                && known.is_some_and(|known| known.failures == 0);
            let refused = self.groups.get(&pool.pool).is_some_and(|group| group.refused.is_some());
            if let (true, Some(why), Some(known)) = (is_first && refused, &pool.hold, known) {
                let id = format!("pool-refused-{}-{}", pool.pool, known.generation);
                commands.push(event(id, ClusterEventKind::PoolWarning, &pool.pool, why));
            }
        }
    }
}

/// The command for an event of a pool. The same `id` is recorded once, whichever member leads.
pub(super) fn event(id: String, kind: ClusterEventKind, pool: &str, detail: &str) -> Command {
    let event = Happened::new(kind, pool, detail);
    Command::RecordEvent { request: Request { id, user: String::new() }, event }
}

/// A warning about a pool without a price, if prices decide anything.
fn missing_price(fleet: &Fleet, pool: &str) -> Option<String> {
    let spec = fleet.pools.get(pool)?;
    let decides = fleet.limits.micro_usd_per_hour.is_some()
        || fleet.pools.values().any(|other| other.micro_usd_per_hour.is_some());
    (decides && spec.micro_usd_per_hour.is_none() && spec.driver != REMOVED)
        .then(|| "it has no price, so scaling takes it as free; set `usd_per_hour`, 0 if it is".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pool_without_a_price_has_a_warning_beside_a_priced_one() {
        let mut fleet = Fleet::default();
        fleet.pools.entry("a".to_owned()).or_default();
        assert_eq!(missing_price(&fleet, "a"), None);
        fleet.pools.entry("b".to_owned()).or_default().micro_usd_per_hour = Some(1);
        assert!(missing_price(&fleet, "a").is_some() && missing_price(&fleet, "b").is_none());
    }
}
