//! The services of one version of the table. Their counts and connections outlive it.

use crate::balancer::Balancer;
use muster_core::api_types::gateway::GatewayServiceDoc;
use muster_core::model::service::{Protocol, Traffic};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// A longer time could overflow an `Instant`.
const YEAR_MS: u64 = 365 * 24 * 3_600_000;

pub(crate) struct Service {
    pub namespace: String,
    pub name: String,
    pub protocol: Protocol,
    pub traffic: Traffic,
    pub balancer: Arc<Balancer>,
}

impl Service {
    pub fn timeout(&self) -> Duration {
        Duration::from_millis(self.traffic.timeout_ms.min(YEAR_MS))
    }

    pub fn hold(&self) -> Duration {
        Duration::from_millis(self.traffic.hold_ms.min(YEAR_MS))
    }
}

#[derive(Default)]
pub(crate) struct Table {
    /// `None` until the gateway has a table.
    pub version: Option<u64>,
    /// By namespace and name.
    services: HashMap<String, HashMap<String, Arc<Service>>>,
    pub hosts: HashMap<String, Arc<Service>>,
    pub ports: HashMap<u16, Arc<Service>>,
    /// Asks for a report at once, because a request waits for a service without replicas.
    pub held: Arc<Notify>,
}

impl Table {
    pub fn service(&self, namespace: &str, name: &str) -> Option<&Arc<Service>> {
        self.services.get(namespace)?.get(name)
    }

    pub fn services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.services.values().flat_map(HashMap::values)
    }

    /// The table after this one. The balancers that both have get their new endpoints.
    pub fn next(&self, version: u64, docs: &[GatewayServiceDoc], threads: usize) -> Self {
        let mut next = Self { version: Some(version), held: self.held.clone(), ..Self::default() };
        for doc in docs {
            let balancer = match self.service(&doc.namespace, &doc.name) {
                Some(known) => known.balancer.clone(),
                None => Arc::new(Balancer::new(&doc.namespace, &doc.name, self.held.clone())),
            };
            balancer.update(doc, threads);
            let service = Arc::new(Service {
                namespace: doc.namespace.clone(),
                name: doc.name.clone(),
                protocol: doc.protocol,
                traffic: doc.traffic.clone(),
                balancer,
            });
            for host in &doc.traffic.hosts {
                next.hosts.entry(host.to_ascii_lowercase()).or_insert_with(|| service.clone());
            }
            if let Some(port) = doc.traffic.gateway_port {
                next.ports.entry(port).or_insert_with(|| service.clone());
            }
            next.services.entry(doc.namespace.clone()).or_default().insert(doc.name.clone(), service);
        }
        next
    }
}
