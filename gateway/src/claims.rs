//! Which host names and ports services may have. The operator of a gateway decides this, because any
//! submitter can write any of them in a job file.

use muster_model::services::service::GATEWAY_PORTS;
use std::ops::RangeInclusive;

/// What a gateway allows. Names are in lower case.
#[derive(Debug, Clone)]
pub struct Claims {
    /// `NAME.DOMAIN` and `NAME.NAMESPACE.DOMAIN` mean a service or route. A domain itself means none.
    pub domains: Vec<String>,
    /// What `hosts` may have: a name or `*.NAME`, with `=NAMESPACE` if only that namespace may.
    pub hosts: Vec<String>,
    /// What `gateway_port` may be.
    pub ports: RangeInclusive<u16>,
}

impl Default for Claims {
    fn default() -> Self {
        Self { domains: Vec::new(), hosts: Vec::new(), ports: GATEWAY_PORTS }
    }
}

/// The part of `host` before `.DOMAIN`.
fn below<'a>(host: &'a str, domain: &str) -> Option<&'a str> {
    host.strip_suffix(domain)?.strip_suffix('.')
}

impl Claims {
    /// Whether a host means the gateway itself. `own` is the host of its URL.
    pub(crate) fn is_gateway(&self, own: &str, host: &str) -> bool {
        let is_address =
            host.starts_with('[') || host.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
        is_address || host == own || host == "localhost" || self.domains.iter().any(|domain| domain == host)
    }

    /// The part of `host` before the longest domain that it is below.
    pub(crate) fn name_in<'a>(&self, host: &'a str) -> Option<&'a str> {
        self.domains.iter().filter_map(|domain| below(host, domain)).min_by_key(|name| name.len())
    }

    /// Why a service of this namespace cannot have this host.
    pub(crate) fn objection(&self, own: &str, namespace: &str, host: &str) -> Option<&'static str> {
        let allows = |entry: &String| {
            let (pattern, owner) = entry.split_once('=').unwrap_or((entry.as_str(), namespace));
            owner == namespace
                && pattern.strip_prefix("*.").map_or(pattern == host, |domain| below(host, domain).is_some())
        };
        if self.is_gateway(own, host) {
            Some("it means the gateway itself")
        } else if self.name_in(host).is_some() {
            Some("it is below one of the gateway's `domains`")
        } else if self.hosts.iter().any(allows) {
            None
        } else {
            Some("the gateway's `service_hosts` does not allow it")
        }
    }
}
