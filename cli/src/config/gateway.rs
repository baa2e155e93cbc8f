//! The settings of `muster gateway`.

use super::flags::Settings;
use super::log::LogConfig;
use super::setting::{NO_FLAG, Section, list, number, switch, text};
use super::shared::LOG;
use muster_model::values::duration::Millis;
use serde::Deserialize;
use std::path::PathBuf;

/// The whole configuration file.
#[derive(Debug, Clone, PartialEq, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct GatewayFile {
    pub gateway: GatewaySection,
    pub log: LogConfig,
}

/// The table `[gateway]`. [`GATEWAY`] describes the fields.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct GatewaySection {
    pub listen: String,
    pub url: Option<String>,
    pub domains: Vec<String>,
    pub service_hosts: Vec<String>,
    pub service_ports: String,
    pub members: Vec<String>,
    pub token_file: Option<PathBuf>,
    pub ca: Option<PathBuf>,
    pub client_certificate: Option<PathBuf>,
    pub client_key: Option<PathBuf>,
    pub tls: Option<bool>,
    pub tls_certificate: Option<PathBuf>,
    pub tls_key: Option<PathBuf>,
    pub data_dir: Option<PathBuf>,
    pub key_max_age: Millis,
    pub metrics_listen: Option<String>,
    pub max_connections: u32,
    pub threads: u16,
    pub head_timeout: Millis,
    pub idle_timeout: Millis,
    pub stop_delay: Millis,
    pub stop_timeout: Millis,
}

impl Default for GatewaySection {
    fn default() -> Self {
        Self {
            listen: "127.0.0.1:8080".to_owned(),
            url: None,
            domains: Vec::new(),
            service_hosts: Vec::new(),
            service_ports: "9000-9999".to_owned(),
            members: Vec::new(),
            token_file: None,
            ca: None,
            client_certificate: None,
            client_key: None,
            tls: None,
            tls_certificate: None,
            tls_key: None,
            data_dir: None,
            key_max_age: Millis::from_secs(muster_gateway::Config::KEY_MAX_AGE.as_secs()),
            metrics_listen: None,
            max_connections: muster_gateway::Config::MAX_CONNECTIONS as u32,
            threads: 0,
            head_timeout: Millis::from_secs(10),
            idle_timeout: Millis::from_secs(75),
            stop_delay: Millis::from_secs(1),
            stop_timeout: Millis::from_secs(30),
        }
    }
}

impl Settings for GatewayFile {
    const COMMAND: &'static str = "gateway";
    const SECTIONS: &'static [Section] = &[GATEWAY, LOG];
}

const GATEWAY: Section = Section {
    heading: None,
    settings: &[
        text("gateway.listen", "--listen ADDR")
            .default("127.0.0.1:8080")
            .help("Address for clients; the ports of services are opened at the same IP address"),
        text("gateway.url", "--url URL")
            .example("https://models.example.com")
            .default_is("from `listen`; with the host name if that is a wildcard")
            .help("Address of the gateway that `muster service` shows"),
        list("gateway.domains", "--domains DOMAIN,…")
            .example("gw.example.com")
            .help("Domains below which the hosts `NAME.DOMAIN` and `NAME.NAMESPACE.DOMAIN` mean a service"),
        list("gateway.service_hosts", "--service-hosts HOST,…")
            .example("*.apps.example.com,api.example.com=vision")
            .help("What services may have in `hosts`: a name or `*.NAME`, with `=NAMESPACE` for only one"),
        text("gateway.service_ports", "--service-ports FROM-TO")
            .default("9000-9999")
            .help("Ports that services may have as `gateway_port`"),
        list("gateway.members", "--members ADDR,…")
            .example("10.0.0.1:7070,10.0.0.2:7070,10.0.0.3:7070")
            .default_is("those of the context")
            .help("Addresses of members, separated by commas"),
        text("gateway.token_file", "--token-file FILE")
            .example("/etc/muster/gateway-token")
            .default_is("the token of the context")
            .help(
                "File with a token that has the role `gateway`; read again if the members reject the token",
            ),
        text("gateway.ca", "--ca FILE")
            .example("/etc/muster/tls/ca.pem")
            .default_is("that of the context")
            .help("CA that signed the certificates of the members, PEM"),
        text("gateway.client_certificate", NO_FLAG)
            .example("/etc/muster/tls/cert.pem")
            .help("Certificate for members that require one from their clients, PEM"),
        text("gateway.client_key", NO_FLAG)
            .example("/etc/muster/tls/key.pem")
            .help("Private key of that certificate, PEM"),
        switch("gateway.tls", "--tls BOOL")
            .example("true")
            .default_is("`true` beyond loopback, and with `tls_certificate`")
            .help("Whether clients need TLS")
            .arg(|arg| arg.value_parser(["true", "false"])),
        text("gateway.tls_certificate", "--tls-certificate FILE")
            .example("/etc/muster/tls/gateway.pem")
            .default_is("one of the cluster's CA")
            .help("Certificate chain for clients, PEM; read again when it changes"),
        text("gateway.tls_key", "--tls-key FILE")
            .example("/etc/muster/tls/gateway-key.pem")
            .help("Private key of that certificate, PEM"),
        text("gateway.data_dir", "--data-dir DIR").example("/var/lib/muster-gateway").help(
            "Directory for unreported use, and for the last table, which serves while no member answers",
        ),
        text("gateway.key_max_age", "--key-max-age TIME")
            .default("24h")
            .help("How long a gateway without members still accepts keys, which may have been revoked"),
        text("gateway.metrics_listen", "--metrics-listen ADDR")
            .example("127.0.0.1:9465")
            .help("Address at which Prometheus reads `/metrics`, without TLS and without a token"),
        number("gateway.max_connections", "--max-connections N")
            .default("20000")
            .help("Most connections of clients"),
        number("gateway.threads", "--threads N")
            .default("0")
            .help("Threads for requests; 0 is one for each core, up to 16"),
        text("gateway.head_timeout", "--head-timeout TIME")
            .default("10s")
            .help("Longest time from the first byte of a request to the end of its headers"),
        text("gateway.idle_timeout", "--idle-timeout TIME")
            .default("75s")
            .help("Time after which a connection is closed if its client sends or reads nothing"),
        text("gateway.stop_delay", "--stop-delay TIME")
            .default("1s")
            .help("How long a gateway that stops still takes requests, while `/-/ready` fails"),
        text("gateway.stop_timeout", "--stop-timeout TIME")
            .default("30s")
            .help("Longest wait for open requests after that"),
    ],
};
