//! The endpoints of services in the formats of other programs.

use muster_documents::services::gateway::{EndpointDoc, GatewayCanaryDoc, GatewayServiceDoc};
use muster_model::access::grants::DEFAULT_NAMESPACE;
use muster_model::services::access::{TICKET_PARAMETER, metrics_ticket};
use muster_model::services::service::Protocol;
use serde_json::{Value, json};

/// The name of a service in the paths of gateways.
pub(super) fn path_name(namespace: &str, name: &str) -> String {
    if namespace == DEFAULT_NAMESPACE { name.to_owned() } else { format!("{name}.{namespace}") }
}

/// Targets for `http_sd_configs` and `file_sd_configs` of Prometheus.
pub(super) fn prometheus(services: &[GatewayServiceDoc]) -> Value {
    let mut groups = Vec::new();
    for service in services {
        let role = if service.canary.as_ref().is_some_and(|it| it.shadow) { "shadow" } else { "canary" };
        let canaries = service.canary.iter().flat_map(|it| &it.endpoints).map(|endpoint| (endpoint, role));
        for (endpoint, role) in service.endpoints.iter().map(|endpoint| (endpoint, "main")).chain(canaries) {
            let mut labels = json!({
                "service": service.name,
                "namespace": service.namespace,
                "revision": endpoint.revision.to_string(),
                "__meta_muster_replica": endpoint.job.to_string(),
                "__meta_muster_role": role,
                "__meta_muster_protocol": service.protocol,
                "__meta_muster_worker": endpoint.worker,
                "__meta_muster_zone": endpoint.zone.as_deref().unwrap_or_default(),
            });
            labels["__meta_muster_address"] = json!(endpoint.address);
            let mut target = &endpoint.address;
            // The worker reads the metrics from a closed port.
            if let (Some(relay), Some(pass)) = (&endpoint.metrics, &endpoint.pass) {
                labels["instance"] = json!(endpoint.address);
                labels[format!("__param_{TICKET_PARAMETER}")] = json!(metrics_ticket(pass).to_string());
                target = relay;
            }
            groups.push(json!({"targets": [target], "labels": labels}));
        }
    }
    groups.into()
}

/// The canary, if it has replicas.
fn canary(service: &GatewayServiceDoc) -> Option<&GatewayCanaryDoc> {
    service.canary.as_ref().filter(|canary| !canary.endpoints.is_empty())
}

/// Dynamic configuration for the HTTP provider of Traefik 3. It rejects empty sections.
pub(super) fn traefik(services: &[GatewayServiceDoc]) -> Value {
    let mut all = json!({});
    for service in services {
        let name = path_name(&service.namespace, &service.name);
        let layer = if service.protocol == Protocol::Tcp { "tcp" } else { "http" };
        let balancer = |endpoints: &[EndpointDoc]| {
            let server = |EndpointDoc { address, .. }: &EndpointDoc| match service.protocol {
                Protocol::Http => json!({"url": format!("http://{address}")}),
                Protocol::Grpc => json!({"url": format!("h2c://{address}")}),
                Protocol::Tcp => json!({"address": address}),
            };
            json!({"loadBalancer": {"servers": endpoints.iter().map(server).collect::<Vec<_>>()}})
        };
        let defined = &mut all[layer]["services"];
        let is_used = |it: &&GatewayCanaryDoc| !(it.shadow && service.protocol == Protocol::Tcp);
        match canary(service).filter(is_used) {
            None => defined[&name] = balancer(&service.endpoints),
            Some(canary) => {
                let [main, new] =
                    ["main", "canary"].map(|part| format!("{}.{}.{part}", service.name, service.namespace));
                defined[&main] = balancer(&service.endpoints);
                defined[&new] = balancer(&canary.endpoints);
                defined[&name] = if canary.shadow {
                    json!({"mirroring": {"service": main, "mirrors": [{"name": new, "percent": canary.weight}]}})
                } else {
                    let weights = json!([{"name": main, "weight": rest(service, canary)}, {"name": new, "weight": canary.weight}]);
                    json!({"weighted": {"services": weights}})
                };
            }
        }
        // Traefik does not know keys and paths, and a TCP router needs an entry point of its own.
        if service.traffic.needs_key || !service.paths.is_empty() || service.protocol == Protocol::Tcp {
            continue;
        }
        let strip = json!({"stripPrefix": {"prefixes": [format!("/{name}")]}});
        all["http"]["middlewares"][&name] = strip;
        let routers = &mut all["http"]["routers"];
        let rule = format!("Path(`/{name}`) || PathPrefix(`/{name}/`)");
        routers[&name] = json!({"rule": rule, "service": name, "middlewares": [name]});
        // `hosts` get no rule: with one, any submitter could take all requests for a name of the proxy.
        let rule = format!("Header(`muster-service`, `{name}`)");
        let by_header = format!("{}.{}.header", service.name, service.namespace);
        routers[&by_header] = json!({"rule": rule, "service": name});
    }
    all
}

/// Percent of the requests that the canary does not get.
fn rest(service: &GatewayServiceDoc, canary: &GatewayCanaryDoc) -> u32 {
    if service.endpoints.is_empty() { 0 } else { 100_u32.saturating_sub(canary.weight) }
}

/// A `DiscoveryResponse` for the endpoint discovery of Envoy, with a cluster for each service.
pub(super) fn envoy(services: &[GatewayServiceDoc], version: u64) -> Value {
    const TYPE: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";
    let resource = |service: &GatewayServiceDoc| {
        // The weights of each group add up to its share.
        let groups = match canary(service).filter(|canary| !canary.shadow) {
            None => vec![(&service.endpoints, 1)],
            Some(canary) => vec![
                (&service.endpoints, rest(service, canary) as usize * canary.endpoints.len()),
                (&canary.endpoints, canary.weight as usize * service.endpoints.len().max(1)),
            ],
        };
        let mut hosts = Vec::new();
        for (endpoints, weight) in groups.into_iter().filter(|(_, weight)| *weight > 0) {
            for (host, port) in endpoints.iter().filter_map(|endpoint| endpoint.address.rsplit_once(':')) {
                let socket =
                    json!({"address": host.trim_matches(['[', ']']), "port_value": port.parse::<u16>().ok()});
                hosts.push(json!({"endpoint": {"address": {"socket_address": socket}}, "load_balancing_weight": weight}));
            }
        }
        let name = path_name(&service.namespace, &service.name);
        json!({"@type": TYPE, "cluster_name": name, "endpoints": [{"lb_endpoints": hosts}]})
    };
    let resources: Vec<Value> = services.iter().map(resource).collect();
    json!({"version_info": version.to_string(), "type_url": TYPE, "resources": resources})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_canary(shadow: bool) -> [GatewayServiceDoc; 1] {
        let at = |address: &str| EndpointDoc { address: address.to_owned(), ..EndpointDoc::default() };
        [GatewayServiceDoc {
            namespace: "vision".to_owned(),
            name: "digits".to_owned(),
            endpoints: vec![at("10.0.0.1:80"), at("10.0.0.2:80")],
            canary: Some(GatewayCanaryDoc { weight: 10, shadow, endpoints: vec![at("[fd00::3]:81")] }),
            ..GatewayServiceDoc::default()
        }]
    }

    #[test]
    fn envoy_gives_a_canary_its_share_and_a_shadow_none() {
        let hosts =
            |shadow| envoy(&with_canary(shadow), 7)["resources"][0]["endpoints"][0]["lb_endpoints"].clone();
        let all = hosts(false);
        assert_eq!([0, 1, 2].map(|n| all[n]["load_balancing_weight"].as_u64()), [90, 90, 20].map(Some));
        assert_eq!(
            all[2]["endpoint"]["address"]["socket_address"],
            json!({"address": "fd00::3", "port_value": 81})
        );
        assert_eq!(hosts(true).as_array().map(Vec::len), Some(2));
    }

    #[test]
    fn traefik_weighs_a_canary_and_mirrors_to_a_shadow() {
        let service = |shadow| traefik(&with_canary(shadow))["http"]["services"]["digits.vision"].clone();
        assert_eq!(
            service(false)["weighted"]["services"][1],
            json!({"name": "digits.vision.canary", "weight": 10})
        );
        assert_eq!(service(true)["mirroring"]["service"], "digits.vision.main");
    }

    #[test]
    fn traefik_has_no_rule_for_the_hosts_of_a_service() {
        let mut services = with_canary(false);
        services[0].traffic.hosts = vec!["proxy.example.com".to_owned()];
        assert!(!traefik(&services).to_string().contains("proxy.example.com"));
    }

    #[test]
    fn traefik_has_no_router_for_a_service_with_keys_or_paths() {
        let mut services = with_canary(false);
        services[0].traffic.needs_key = true;
        assert!(traefik(&services)["http"].get("routers").is_none());
        services[0].traffic.needs_key = false;
        services[0].paths = vec!["/predict".to_owned()];
        assert!(traefik(&services)["http"].get("routers").is_none());
        assert_eq!(traefik(&[]), json!({}));
    }
}
