//! The configured pools, as the leader describes them.

use muster_documents::PoolSignalDoc;
use muster_metrics::{Exposition, Kind};
use muster_model::workers::fleet::REMOVED;
use muster_node::autoscale::pool_config::POOLS_MAX;
use std::collections::BTreeMap;

/// Writes the signals of the pools. `failed`: consecutive failed scale-outs, by pool.
pub fn write_pools(all: &mut Exposition, pools: &[PoolSignalDoc], failed: &BTreeMap<String, u32>) {
    let mut each = |name: &'static str, help: &str, value: &dyn Fn(&PoolSignalDoc) -> Option<f64>| {
        let mut family = all.family(Kind::Gauge, name, help);
        for pool in pools.iter().take(POOLS_MAX) {
            if let Some(value) = value(pool) {
                family.sample(&[("pool", &pool.pool)], value);
            }
        }
    };
    each("muster_pool_desired_workers", "Desired number of workers of a pool.", &|p| {
        Some(f64::from(p.desired))
    });
    each(
        "muster_pool_gpu_allocated_ratio",
        "Granted GPUs divided by all GPUs of the usable workers of a pool.",
        &|p| p.use_ratio.gpu,
    );
    each(
        "muster_pool_cpu_allocated_ratio",
        "Granted CPUs divided by all CPUs of the usable workers of a pool.",
        &|p| p.use_ratio.cpu,
    );
    each(
        "muster_pool_load_ratio",
        "Granted and requested GPUs divided by existing GPUs, for target tracking. CPUs if the pool has no \
        GPUs.",
        &|p| p.use_ratio.load,
    );
    each("muster_pool_queue_wait_seconds", "Longest wait of a ready task that could run in a pool.", &|p| {
        Some(p.use_ratio.queue_wait_seconds)
    });
    each("muster_pool_waiting_tasks", "Ready task indices that could run in a pool.", &|p| {
        Some(p.use_ratio.waiting as f64)
    });
    each("muster_pool_provider_up", "Whether the last request to the provider of a pool succeeded.", &|p| {
        let has_provider = !["none", REMOVED].contains(&p.driver.as_str());
        has_provider.then(|| f64::from(u8::from(p.provider_error.is_none())))
    });
    each("muster_pool_failed_scale_outs", "Failed scale-outs of a pool since a machine last joined.", &|p| {
        Some(f64::from(failed.get(&p.pool).copied().unwrap_or(0)))
    });
    let mut workers =
        all.family(Kind::Gauge, "muster_pool_workers", "Workers of a configured pool, by state.");
    for pool in pools.iter().take(POOLS_MAX) {
        for (state, count) in &pool.workers {
            workers.count(&[("pool", &pool.pool), ("state", state)], u64::from(*count));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_metrics::Format;

    #[test]
    fn metrics_of_a_pool_tell_failing_providers_and_unconfirmed_machines() {
        let pool = |name: &str, driver: &str, provider_error: Option<&str>| PoolSignalDoc {
            pool: name.into(),
            driver: driver.into(),
            provider_error: provider_error.map(str::to_owned),
            workers: BTreeMap::from([("ordered".to_owned(), 1)]),
            ..PoolSignalDoc::default()
        };
        let mut all = Exposition::new(Format::Prometheus);
        write_pools(
            &mut all,
            &[pool("a", "exec", Some("failed")), pool("b", "exec", None), pool("c", "none", None)],
            &BTreeMap::new(),
        );
        let text = all.finish();
        let up: Vec<&str> =
            text.lines().filter(|line| line.starts_with("muster_pool_provider_up{")).collect();
        assert_eq!(up, [r#"muster_pool_provider_up{pool="a"} 0"#, r#"muster_pool_provider_up{pool="b"} 1"#]);
        assert!(text.contains(r#"muster_pool_workers{pool="a",state="ordered"} 1"#), "{text}");
    }

    #[test]
    fn failed_scale_outs_have_a_metric_while_the_provider_answers() {
        let pools = ["full", "new"].map(|name| PoolSignalDoc {
            pool: name.into(),
            driver: "exec".into(),
            ..PoolSignalDoc::default()
        });
        let failed = BTreeMap::from([("full".to_owned(), 3), ("removed".to_owned(), 1)]);
        let mut all = Exposition::new(Format::Prometheus);
        write_pools(&mut all, &pools, &failed);
        let text = all.finish();
        let found: Vec<&str> =
            text.lines().filter_map(|line| line.strip_prefix("muster_pool_failed_scale_outs")).collect();
        assert_eq!(found, [r#"{pool="full"} 3"#, r#"{pool="new"} 0"#]);
        assert!(text.contains(r#"muster_pool_provider_up{pool="full"} 1"#), "{text}");
    }
}
