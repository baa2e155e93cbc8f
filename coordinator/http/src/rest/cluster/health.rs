//! `/healthz` and `/readyz`: liveness and readiness probes. Neither needs a token or a client
//! certificate.

use crate::rest::openapi::Api;
use crate::rest::problem::Problem;
use axum::extract::State;
use axum::http::HeaderMap;
use muster_api::service::Service;
use muster_calls::operation::Operation;

/// The paths of the probes.
pub(crate) const PATHS: [&str; 2] = ["/healthz", "/readyz"];

pub(crate) fn routes(api: Api) -> Api {
    let alive =
        "Whether the process is alive.\nIndependent of the cluster: a member without a leader is alive.";
    let ready = "Whether this member can serve requests.\nA majority has just confirmed the leader, and this \
        member has applied everything that was acknowledged before. If its disk is full, or it cannot use \
        the store, a second line has the reason.";
    api.get_public(
        PATHS[0],
        healthz,
        Operation::new("cluster", "isAlive", alive).text("The process is alive", "text/plain"),
    )
    .get_public(
        PATHS[1],
        readyz,
        Operation::new("cluster", "isReady", ready).text("The member is ready", "text/plain").refuses(&[503]),
    )
}

async fn healthz() -> &'static str {
    "ok\n"
}

async fn readyz(State(service): State<Service>, headers: HeaderMap) -> Result<String, Problem> {
    service.ready().await?;
    let full = service.forward.room().own_fault().map(|full| full.to_string());
    let outage = service.store.outages().current().map(|outage| outage.to_string());
    // The reasons contain names of directories and buckets, which are also in this document.
    let is_user = service.guard.check("GET /v1/cluster", crate::rest::token(&headers), String::new()).is_ok();
    let shown = |reason: String, brief: &str| if is_user { reason } else { brief.to_owned() };
    let full = full.map(|reason| shown(reason, "the disk of this member is full"));
    let outage = outage.map(|reason| shown(reason, "the store cannot be used"));
    let faults: Vec<String> = full.into_iter().chain(outage).collect();
    Ok(if faults.is_empty() { "ready\n".to_owned() } else { format!("ready\n{}\n", faults.join("; ")) })
}
