//! What all tasks of a gateway share.

use crate::balancer::Balancer;
use crate::claims::Claims;
use crate::clients::Clients;
use crate::contact::Contact;
use crate::replicas::Reach;
use crate::routes::Routing;
use crate::table::Table;
use crate::tls::Tls;
use hyper::Uri;
use muster_documents::services::gateway::GatewayTableDoc;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

pub(crate) struct Gateway {
    pub url: String,
    /// The host of `url`. It never means a service.
    pub own_host: String,
    pub claims: Claims,
    pub tls: Option<Tls>,
    pub clients: Arc<Clients>,
    pub routing: Routing,
    pub key_max_age: Duration,
    pub is_stopping: AtomicBool,
    /// Tells the one task that opens the ports of services.
    pub table_changed: Notify,
    /// When a report has last succeeded, or the gateway started.
    pub reported: Mutex<Instant>,
    pub contact: Mutex<Contact>,
    /// Number of its own errors by code.
    pub refusals: Mutex<BTreeMap<&'static str, u64>>,
    threads: usize,
    table: RwLock<Arc<Table>>,
    /// Those of deleted services, until their drain time is over.
    retired: Mutex<Vec<Arc<Balancer>>>,
}

impl Gateway {
    pub fn new(
        url: String,
        tls: Option<Tls>,
        claims: Claims,
        key_max_age: Duration,
        max_connections: usize,
        threads: usize,
    ) -> Self {
        let own_host = url.parse::<Uri>().ok().and_then(|url| url.host().map(str::to_ascii_lowercase));
        Self {
            url,
            own_host: own_host.unwrap_or_default(),
            claims,
            tls,
            clients: Arc::new(Clients::new(max_connections)),
            routing: Routing::default(),
            key_max_age,
            is_stopping: AtomicBool::new(false),
            table_changed: Notify::new(),
            reported: Mutex::new(Instant::now()),
            contact: Mutex::default(),
            refusals: Mutex::default(),
            threads,
            table: RwLock::default(),
            retired: Mutex::default(),
        }
    }

    pub fn table(&self) -> Arc<Table> {
        self.table.read().clone()
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    /// Whether a service has only replicas that cannot be reached, and no replica of any service answers.
    pub fn is_cut_off(&self, now: Instant) -> bool {
        let reach: Vec<Reach> = self.table().services().map(|service| service.balancer.reach(now)).collect();
        reach.contains(&Reach::Unreachable) && !reach.contains(&Reach::Answers)
    }

    pub fn install(&self, doc: &GatewayTableDoc) {
        let old = self.table();
        let new = Arc::new(old.next(doc.version, doc.served(), self.threads, &self.claims, &self.own_host));
        for warning in new.warnings.difference(&old.warnings) {
            tracing::warn!("{warning}");
        }
        self.routing.update(doc);
        *self.table.write() = new.clone();
        for gone in old.services().filter(|service| new.service(&service.namespace, &service.name).is_none())
        {
            gone.balancer.retire();
            self.retired.lock().push(gone.balancer.clone());
        }
        self.table_changed.notify_one();
    }

    /// Closes the connections to replicas whose time is over.
    pub fn tidy(&self, now: Instant) {
        let table = self.table();
        for service in table.services() {
            service.balancer.tidy(now);
        }
        self.retired.lock().retain(|balancer| balancer.tidy(now));
    }
}
