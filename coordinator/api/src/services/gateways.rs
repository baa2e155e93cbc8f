//! The calls of gateways and of other proxies. Any member has the table. Only the leader has the reports.

use super::{ServiceName, exports};
use crate::service::Service;
use crate::workers::signals::WAIT_MAX;
use muster_documents::services::gateway::{GatewayReportDoc, GatewayServiceDoc, GatewayTableDoc};
use muster_leader::serving::load::Loads;
use muster_leader::serving::{routes, table};
use muster_node::error::ApiError;
use muster_node::stale;
use muster_proto::member::Serving;
use muster_security::access::call;
use muster_security::authority::gateway;
use serde_json::Value;
use std::time::Duration;
use tokio::time::timeout;

/// Timeout for an answer of the leader. A gateway then tries another member.
const WITHIN: Duration = Duration::from_secs(1);
/// Maximum length of the ID and of the URL of a gateway, bytes.
const TEXT_MAX: usize = 300;

fn silent() -> ApiError {
    ApiError::NoLeader("the leader does not answer".to_owned())
}

impl Service {
    /// The table as JSON, as soon as its version is above `after`. `None` if the cluster has no newer one after
    /// `wait`. If the cluster has never had that version, as after a restore, the result is its current table.
    ///
    /// # Errors
    /// This member has nothing newer and may lack changes, or its state is in doubt, so the gateway has to
    /// ask another one.
    pub async fn gateway_table(&self, after: u64, wait: Duration) -> Result<Option<String>, ApiError> {
        let read = |is_current: bool| {
            let verdict = self.forward.node().verdict();
            if verdict.is_in_doubt() {
                return Err(ApiError::StateInDoubt(verdict));
            }
            let machine = self.forward.node().machine().read();
            let version = machine.table_version();
            let is_due = version > after || (is_current && machine.applied() < after);
            Ok(is_due.then(|| self.hub.tables.json(machine.state(), version, &self.gate.secret())))
        };
        let mut versions = self.hub.tables.watch();
        if let Some(json) = read(false)? {
            return Ok(Some(json));
        }
        if timeout(wait.min(WAIT_MAX), versions.wait_for(|version| *version > after)).await.is_ok() {
            return read(false);
        }
        timeout(WITHIN, self.forward.catch_up()).await.map_err(|_| silent())??;
        read(true)
    }

    /// Passes the load to the leader, and the use to the ledger.
    ///
    /// # Errors
    /// The report is invalid, or there is no leader.
    pub async fn gateway_report(&self, json: &str) -> Result<(), ApiError> {
        let mut report: GatewayReportDoc = serde_json::from_str(json)
            .map_err(|error| ApiError::BadRequest(format!("invalid report: {error}")))?;
        if report.gateway.len().max(report.url.len()) > TEXT_MAX {
            return Err(ApiError::BadRequest(format!("the ID and the URL can have {TEXT_MAX} bytes")));
        }
        let count = report.usage.take().map(|usage| routes::count(&report.gateway, usage));
        let count = count.transpose().map_err(ApiError::BadRequest)?;
        let losses = std::mem::take(&mut report.lost_captures);
        timeout(WITHIN, self.ask_for_serving(Some(report))).await.ok().flatten().ok_or_else(silent)?;
        if let Some(command) = count {
            self.forward.one(command).await?;
        }
        self.record_lost_captures(losses).await
    }

    /// The certificate of a gateway and that of the CA, PEM. Empty if the cluster has no CA.
    ///
    /// # Errors
    /// The public key is invalid.
    pub async fn gateway_certificate(&self, public: &[u8], hosts: Vec<String>) -> Result<String, ApiError> {
        let Some(authority) = self.secrets.authority.get() else { return Ok(String::new()) };
        let members = self.forward.node().status().borrow().members.clone();
        let own =
            members.iter().find(|it| it.id == self.forward.member()).map_or("", |it| it.address.as_str());
        let all: Vec<String> = members.iter().map(|member| member.address.clone()).collect();
        let peer = call::current().and_then(|call| call.from.parse().ok());
        let subject = gateway::subject(hosts, peer, own, &all).await;
        authority
            .issue(&subject, public, gateway::LIFE)
            .map_err(|error| ApiError::BadRequest(error.to_string()))
    }

    /// What the gateways have reported. `None` if the leader does not answer.
    pub async fn service_loads(&self) -> Option<Loads> {
        if stale::current().is_some() {
            return None;
        }
        let mut loads = timeout(WITHIN, self.ask_for_serving(None)).await.ok().flatten()?;
        // A gateway that stops has no URL.
        loads.gateways.retain(|url| !url.is_empty());
        Some(loads)
    }

    /// As [`muster_node::leader::thread::LeaderHandle::serving`], on any member.
    async fn ask_for_serving(&self, report: Option<GatewayReportDoc>) -> Option<Loads> {
        let leader = self.forward.leadership().borrow().leader.clone();
        let (id, address) = leader?;
        if id == self.forward.member() {
            return self.leader.serving(report).await;
        }
        let json = serde_json::to_string(&report).ok()?;
        let reply = self.forward.peers().at(&address).ok()?.gateways(Serving { json }).await.ok()?;
        serde_json::from_str(&reply.into_inner().json).ok()
    }

    /// The endpoints that the caller may see, for `prometheus`, `traefik` or `envoy`. Without a format they
    /// have the layout of the table. An empty name stands for all services.
    ///
    /// # Errors
    /// The format or the service is unknown, or there is no leader.
    pub async fn service_endpoints(&self, format: &str, named: &ServiceName) -> Result<Value, ApiError> {
        self.forward.catch_up().await?;
        // A proxy keeps its own list if this fails, and that may be newer than a stale answer.
        if stale::current().is_some() {
            return Err(silent());
        }
        let (version, mut services) = {
            let machine = self.forward.node().machine().read();
            if !named.name.is_empty() {
                named.find(machine.state())?;
            }
            (machine.table_version(), table::services(machine.state()))
        };
        let fits = |asked: &str, found: &str| asked.is_empty() || asked == found;
        services.retain(|it| {
            fits(&named.name, &it.name) && fits(&named.namespace, &it.namespace) && call::may(&it.namespace)
        });
        Ok(match format {
            "" => {
                services.iter_mut().for_each(GatewayServiceDoc::remove_passes);
                serde_json::json!(GatewayTableDoc { version, services, ..GatewayTableDoc::default() })
            }
            "prometheus" => exports::prometheus(&services),
            "traefik" => exports::traefik(&services),
            "envoy" => exports::envoy(&services, version),
            _ => {
                return Err(ApiError::BadRequest(format!(
                    "unknown format {format:?}: use prometheus, traefik or envoy"
                )));
            }
        })
    }
}
