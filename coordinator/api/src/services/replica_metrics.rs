//! Brings the metrics that `stop_if` uses from the object store to the leader. The core makes the verdict.

use crate::service::Service;
use futures::{StreamExt, TryStreamExt};
use muster_documents::MeasuredDoc;
use muster_expr::stop_if::{METRICS, plain};
use muster_leader::Input;
use muster_leader::serving::verdict::Metrics;
use muster_model::jobs::usage::usage_key;
use muster_model::services::service::ServiceId;
use muster_node::leader::thread::ToLeader;
use muster_raft::Role;
use muster_state::State;
use std::time::Duration;
use tokio::time::timeout;

/// Workers store new metrics every 5 s.
const EVERY: Duration = Duration::from_secs(2);
const READ_WITHIN: Duration = Duration::from_secs(10);
/// Number of replicas that stand for a revision, and how many are read concurrently.
const REPLICAS_MAX: usize = 64;
const READS: usize = 8;

/// A revision whose metrics are compared.
struct Compared {
    id: ServiceId,
    rollout: u32,
    revision: u32,
    names: Vec<String>,
    /// Where the store has the measurements of its ready replicas.
    keys: Vec<String>,
}

fn compared(state: &State) -> Vec<Compared> {
    let mut all = Vec::new();
    for (id, head) in state.services() {
        let Some((rollout, revisions)) = head.comparison() else { continue };
        let Some(new) = revisions[0].and_then(|number| state.revision(id, number)) else { continue };
        let used = new.spec.rollout.answer_figures.iter();
        let names: Vec<String> =
            used.filter_map(|it| plain(it).strip_prefix(METRICS)).map(str::to_owned).collect();
        for revision in revisions.into_iter().flatten().filter(|_| !names.is_empty()) {
            let own = state.endpoints(id).into_iter().filter(|(_, replica, _)| replica.revision == revision);
            let keys = own.take(REPLICAS_MAX).map(|(_, _, it)| usage_key(it.at, it.number, 0)).collect();
            all.push(Compared { id: id.clone(), rollout, revision, names: names.clone(), keys });
        }
    }
    all.retain(|it| !it.keys.is_empty());
    all
}

/// The mean of the last values of the replicas that report a metric. One NaN leaves it without a value.
fn means(names: &[String], replicas: &[MeasuredDoc]) -> Metrics {
    let mean = |name: &String| {
        let values = replicas.iter().filter(|it| it.metric(name).is_some()).map(|it| it.usable(name)?.last);
        let mean = values.clone().sum::<Option<f64>>()? / values.count() as f64;
        mean.is_finite().then(|| (format!("{METRICS}{name}"), mean))
    };
    names.iter().filter_map(mean).collect()
}

async fn read(service: Service, key: String) -> Result<MeasuredDoc, muster_node::error::ApiError> {
    let bytes = service.store.read_from(&key, 0).await?;
    Ok(bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default())
}

/// Runs until the member stops.
pub async fn run(service: Service) {
    let mut status = service.forward.node().status();
    while timeout(EVERY, status.wait_for(|it| it.role == Role::Stopped)).await.is_err() {
        if service.forward.led_term().is_none() {
            continue;
        }
        for Compared { id, rollout, revision, names, keys } in service.forward.read(compared) {
            let reads = futures::stream::iter(keys).map(|key| read(service.clone(), key)).buffered(READS);
            let replicas = timeout(READ_WITHIN, reads.try_collect::<Vec<_>>()).await;
            // Without the store, old values must not let a canary pass.
            let metrics = means(&names, &replicas.ok().and_then(Result::ok).unwrap_or_default());
            let input = Input::ReplicaMetrics { service: Box::new(id), rollout, revision, metrics };
            service.leader.send(ToLeader::Input(input));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_documents::TaskMetricDoc;

    #[test]
    fn replica_metric_is_a_mean_and_has_no_value_with_nan() {
        let replicas =
            [("a", Some(1.0)), ("a", Some(2.0)), ("b", Some(1.0)), ("b", None)].map(|(name, last)| {
                let metric = TaskMetricDoc { name: name.to_owned(), last, ..TaskMetricDoc::default() };
                MeasuredDoc { metrics: vec![metric], ..MeasuredDoc::default() }
            });
        let found = means(&["a", "b", "c"].map(str::to_owned), &replicas);
        assert_eq!(found, Metrics::from([("metrics.a".to_owned(), 1.5)]));
    }
}
