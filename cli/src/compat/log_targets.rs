//! Directives of `log.level` name modules. Those of 0.2.0 keep selecting the same lines, in every later
//! release, although the code is in other crates.

/// The modules of 0.2.0 that log, and their present names. A module stands before those inside it.
const MOVED: &[(&str, &str)] = &[
    ("muster::failure", "muster_client::failure"),
    ("muster::output", "muster_client::output"),
    ("muster_coordinator::api", "muster_api"),
    ("muster_coordinator::api", "muster_http"),
    ("muster_coordinator::api::definitions", "muster_api::automation::definitions"),
    ("muster_coordinator::api::drill", "muster_api::cluster::drill"),
    ("muster_coordinator::api::heartbeats", "muster_api::workers::heartbeats"),
    ("muster_coordinator::api::logs", "muster_api::jobs::logs"),
    ("muster_coordinator::api::membership", "muster_node::membership::changes"),
    ("muster_coordinator::api::new_cluster", "muster_node::membership::new_cluster"),
    ("muster_coordinator::api::rest::machines", "muster_http::rest::workers::machines"),
    ("muster_coordinator::api::restart", "muster_api::cluster::restart"),
    ("muster_coordinator::api::secrets", "muster_api::access::secrets"),
    ("muster_coordinator::api::telemetry", "muster_api::workers::telemetry"),
    ("muster_coordinator::api::versions", "muster_node::compat::versions"),
    ("muster_coordinator::api::worker", "muster_api::workers::worker"),
    ("muster_coordinator::api::worker_faults", "muster_api::workers::worker_faults"),
    ("muster_coordinator::audit", "muster_node::audit"),
    ("muster_coordinator::autoscale", "muster_node::autoscale"),
    ("muster_coordinator::backup", "muster_node::backup"),
    ("muster_coordinator::cache_retention", "muster_node::store::cache_retention"),
    ("muster_coordinator::checkpoint_gc", "muster_node::store::checkpoint_gc"),
    ("muster_coordinator::core_machine", "muster_node::core_machine"),
    ("muster_coordinator::disk_handover", "muster_node::disk_handover"),
    ("muster_coordinator::drills", "muster_node::drills"),
    ("muster_coordinator::leader", "muster_node::leader"),
    ("muster_coordinator::limits", "muster_node::limits"),
    ("muster_coordinator::membership", "muster_node::membership"),
    ("muster_coordinator::notify", "muster_node::notify"),
    ("muster_coordinator::pruned_logs", "muster_node::store::pruned_logs"),
    ("muster_coordinator::raft", "muster_raft"),
    ("muster_coordinator::security", "muster_security"),
    ("muster_coordinator::sessions", "muster_node::sessions"),
    ("muster_coordinator::storage", "muster_storage"),
    ("muster_coordinator::store_events", "muster_node::store::events"),
    ("muster_coordinator::store_marker", "muster_node::store::marker"),
    ("muster_coordinator::store_outage", "muster_node::store::outage"),
    ("muster_coordinator::store_patience", "muster_node::store::patience"),
    ("muster_coordinator::store_retention", "muster_node::store::retention"),
    ("muster_coordinator::traces", "muster_telemetry::traces"),
    ("muster_coordinator::util", "muster_storage::util"),
    ("muster_worker::blobs", "muster_blobs"),
    ("muster_worker::checkpoint", "muster_checkpoints"),
    ("muster_worker::gpu", "muster_devices"),
    ("muster_worker::gpu::open", "muster_worker::run::devices"),
    ("muster_worker::notice", "muster_notices"),
];

/// The directives, after equal ones for the present names of their modules.
pub fn with_present_names(directives: &str) -> String {
    let mut parts: Vec<_> =
        directives.split(',').map(|one| one.split_at(one.find(['[', '=']).unwrap_or(one.len()))).collect();
    // Of two directives for one name the last counts, which must come from the longer target.
    parts.sort_by_key(|(target, _)| target.len());
    let mut all = Vec::new();
    for (target, rest) in parts {
        for (old, new) in MOVED {
            if old.starts_with(target) && !new.starts_with(target) {
                all.push(format!("{new}{rest}"));
            } else if let Some(inner) = target.strip_prefix(old) {
                all.push(format!("{new}{inner}{rest}"));
            }
        }
    }
    all.push(directives.to_owned());
    all.join(",")
}
