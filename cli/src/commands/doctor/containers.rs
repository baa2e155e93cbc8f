//! Which of the installed container runtimes a worker with these settings offers.

use super::finding::Finding;
use muster_isolation::Isolator;
use muster_isolation::cgroup::Kind;
use muster_model::jobs::container::RUNTIMES_LABEL;
use muster_worker::WorkerConfig;
use muster_worker::container::detect::{Wish, examine};
use std::time::Duration;

const CHECK: &str = "containers";
const HINT: &str = "correct that and restart the worker, or remove the runtime from its label `containers`";

/// One finding for each runtime. An unusable one is a warning only if the operator has asked for it.
pub async fn check(config: &WorkerConfig) -> Vec<Finding> {
    let level = super::isolation::choice(config).level;
    let isolator = Isolator::new(level, config.isolation_settings.clone(), &config.data_dir, None, false);
    let label = config.labels.get(RUNTIMES_LABEL).map(String::as_str);
    // Another check tells whether there are cgroups.
    let wish = Wish { cgroup: Kind::V2, label, within: Duration::from_secs(10) };
    let examined = examine(&wish, &isolator).await.into_iter();
    let findings =
        examined.map(|(name, engine)| match engine.map_err(|why| format!("{name} is not offered: {why}")) {
            Ok(_) => Finding::ok(CHECK, format!("{name} is offered")),
            Err(result) if label.is_some() => Finding::warning(CHECK, result, HINT),
            Err(result) => Finding::skipped(CHECK, result),
        });
    findings.collect()
}
