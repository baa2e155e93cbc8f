//! Which settings have to be equal on all members.

use crate::config::CoordinatorConfig;
use muster_api::cluster::settings::SharedSettings;
use std::collections::BTreeSet;

pub(super) fn of(config: &CoordinatorConfig) -> SharedSettings {
    let (mut all, pools) = (SharedSettings::default(), &config.pools);
    all.add("coordinator.keep_jobs", &config.keep_jobs);
    all.add("coordinator.audit_keep", &config.audit_keep);
    all.add("coordinator.certificate_life", &config.certificate_life);
    all.add("audit.reads", &config.audit_reads);
    all.add("cluster.staging", &config.staging);
    // The last release reports `true` if it is not set.
    all.add("queues.create", &config.creates_queues.unwrap_or(true));
    all.add("store.keep", &config.store.keep);
    all.add("health.xid_policy", &config.health);
    all.add("idle", &config.idle);
    all.add("quota", &pools.quotas.iter().map(|quota| format!("{quota:?}")).collect::<BTreeSet<_>>());
    all.add("pool", &pools.pools.iter().map(|pool| &pool.name).collect::<BTreeSet<_>>());
    all.add("oidc", &config.oidc.iter().map(|provider| &provider.name).collect::<BTreeSet<_>>());
    for pool in &pools.pools {
        all.add_section(&format!("pool.{}", pool.name), pool);
    }
    for provider in &config.oidc {
        all.add_section(&format!("oidc.{}", provider.name), provider);
    }
    all.add_section("autoscale", &pools.autoscale);
    all.add_section("traces", &config.traces);
    all.add_section("secrets", &config.secrets);
    all.add_section("notify", &config.notify);
    all.add_section("lineage", &config.lineage);
    all.add_section("mlflow", &config.mlflow);
    all
}
