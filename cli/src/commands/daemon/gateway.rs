//! `muster gateway`: settings, ports and signals. The crate `muster-gateway` passes on the requests.

use super::gateway_certificate::Issuer;
use super::reload::{Reload, Usage};
use super::{ConfigArgs, asked_to_stop, block_on, chain, ending, gateway_calls, systemd, warn};
use crate::config::coordinator::socket;
use crate::config::flags::Flags;
use crate::config::gateway::{GatewayFile, GatewaySection};
use crate::config::layers::{Merged, merge};
use crate::config::{example, faults, log, ready};
use muster_client::context::{self, Context, TlsFiles};
use muster_client::failure::{DONE, Done, Failure};
use muster_client::global::Global;
use muster_client::output;
use muster_gateway::{Claims, Config, Tls};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Passes requests on to the replicas of services.
///
/// It learns the replicas from any member, and goes on with the last known ones if none answers. Any number
/// of gateways can run at the same time. Without `--members` it uses the current context.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster gateway\n  muster gateway --config /etc/muster/gateway.toml\nthen, with a key from `muster key create`:\n  curl -H \"Authorization: Bearer $KEY\" http://127.0.0.1:8080/digits/health"
)]
pub struct Args {
    #[command(flatten)]
    config: ConfigArgs,
    #[command(flatten)]
    settings: Flags<GatewayFile>,
}

impl Args {
    /// # Errors
    /// The configuration is invalid, a port is in use, or the members reject the token at the start.
    pub fn run(self, global: &Global) -> Done {
        let (file, flags) = (self.config.config, self.settings);
        let Merged { settings, table, warnings } = merge(file.as_deref(), &flags, std::env::vars())?;
        warn(&warnings);
        if self.config.print_config {
            output::data(&example::text::<GatewayFile>(&table))?;
            return Ok(DONE);
        }
        let GatewayFile { gateway, log } = settings;
        faults::all(faults::of_shared_sections(None, Usage::Client, &log))?;
        check(&gateway)?;
        if self.config.check_config {
            ready::report(members(&gateway, global).err().as_slice());
            return Ok(DONE);
        }
        let context = members(&gateway, global)?;
        log::start(log.level.as_deref(), log.format, "info");
        let config = open(&gateway)?;
        let reload = Reload {
            tls: None,
            usage: Usage::Client,
            level: move || -> Result<Option<String>, Failure> {
                Ok(merge(file.as_deref(), &flags, std::env::vars())?.settings.log.level)
            },
            default_level: "info",
        };
        block_on(async {
            reload.start();
            output::data(&format!("address: {}", address(&config)))?;
            systemd::Start::begin().ends_after(async {});
            let (first, again) = tokio::sync::oneshot::channel();
            let shutdown = async {
                asked_to_stop().await;
                let _ = first.send(());
            };
            // A second signal does not wait for the open requests.
            let impatient = async {
                let _ = again.await;
                ending().await
            };
            tokio::select! {
                ended = Box::pin(serve_with_tls(config, context, &gateway, shutdown)) => ended,
                _ = impatient => Ok(DONE),
            }
        })
    }
}

/// As [`serve`], with a certificate of the cluster if the gateway has TLS but no files for it.
async fn serve_with_tls(
    mut config: Config,
    context: Context,
    settings: &GatewaySection,
    shutdown: impl Future<Output = ()>,
) -> Done {
    let token_file = settings.token_file.as_deref();
    if config.tls.is_some() || !has_tls(settings, address(&config)) {
        return serve(config, context, token_file, shutdown).await;
    }
    let issuer = Issuer::new(settings, context.clone(), address(&config));
    let mut shutdown = std::pin::pin!(shutdown);
    let tls = tokio::select! {
        first = Box::pin(issuer.first()) => first?,
        () = &mut shutdown => return Ok(DONE),
    };
    config.tls = Some(tls.clone());
    tokio::select! {
        ended = serve(config, context, token_file, shutdown) => ended,
        never = Box::pin(issuer.keep_renewing(&tls)) => match never {},
    }
}

/// Keys must not cross a network in clear text, unless the operator has chosen that.
fn has_tls(settings: &GatewaySection, listens: SocketAddr) -> bool {
    settings.tls.unwrap_or(settings.tls_certificate.is_some() || !listens.ip().to_canonical().is_loopback())
}

pub(super) fn host_name() -> Option<String> {
    Some(std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?.trim().to_owned())
}

/// Runs a gateway until `shutdown` ends.
pub(super) async fn serve(
    config: Config,
    context: Context,
    token_file: Option<&Path>,
    shutdown: impl Future<Output = ()>,
) -> Done {
    let (cluster, calls) = gateway_calls::channel();
    tokio::select! {
        ended = muster_gateway::run(config, cluster, shutdown) => {
            ended.map(|()| DONE).map_err(|error| Failure::new("NO_START", chain(&error)))
        }
        Err(failure) = calls.answer(context, token_file) => Err(failure),
    }
}

fn bad(message: impl Into<String>, hint: &str) -> Failure {
    Failure::new("BAD_CONFIG", message).hint(hint)
}

/// Checks what does not depend on the cluster.
fn check(settings: &GatewaySection) -> Result<(), Failure> {
    let addresses = std::iter::once(&settings.listen).chain(&settings.metrics_listen);
    let mut found: Vec<Failure> = addresses.filter_map(|address| socket(address).err()).collect();
    found.extend(tls(settings).err());
    found.extend(claims(settings).err());
    if let Some(url) =
        settings.url.as_ref().filter(|url| !url.starts_with("http://") && !url.starts_with("https://"))
    {
        found.push(bad(
            format!("gateway.url is `{url}`, which is not a URL"),
            "begin it with http:// or https://",
        ));
    }
    if settings.client_certificate.is_some() != settings.client_key.is_some() {
        found.push(bad("gateway.client_certificate and gateway.client_key belong together", "set both"));
    }
    if settings.key_max_age.0 < 5_000 {
        found.push(bad("gateway.key_max_age is below 5s, so keys would fail in each election", "raise it"));
    }
    let limits = [
        ("max_connections", u64::from(settings.max_connections)),
        ("head_timeout", settings.head_timeout.0),
        ("idle_timeout", settings.idle_timeout.0),
    ];
    for (key, _) in limits.into_iter().filter(|(_, value)| *value == 0) {
        found.push(bad(
            format!("gateway.{key} is 0, so no request would pass"),
            "remove the setting, or raise it",
        ));
    }
    faults::all(found)
}

fn claims(settings: &GatewaySection) -> Result<Claims, Failure> {
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let is_name = |name: &str| name.split('.').all(is_label);
    if let Some(domain) = settings.domains.iter().find(|domain| !is_name(domain)) {
        let message = format!("gateway.domains has `{domain}`, which is not a domain");
        return Err(bad(message, "write a name without scheme, port and `*`, as in gw.example.com"));
    }
    for entry in &settings.service_hosts {
        let (pattern, namespace) = entry.split_once('=').unwrap_or((entry.as_str(), "any"));
        if !is_name(pattern.strip_prefix("*.").unwrap_or(pattern)) || !is_name(namespace) {
            let message = format!("gateway.service_hosts has `{entry}`, which is not a host or a pattern");
            return Err(bad(message, "write api.example.com, *.example.com or api.example.com=NAMESPACE"));
        }
    }
    let text = settings.service_ports.as_str();
    let (low, high) = text.split_once('-').unwrap_or((text, text));
    let ports = match (low.parse::<u16>(), high.parse::<u16>()) {
        (Ok(low), Ok(high)) if (1..=high).contains(&low) => low..=high,
        _ => {
            let message = format!("gateway.service_ports is `{text}`, which is not a range of ports");
            return Err(bad(message, "write the first and the last port, as in 9000-9999"));
        }
    };
    let lower =
        |names: &[String]| -> Vec<String> { names.iter().map(|it| it.to_ascii_lowercase()).collect() };
    Ok(Claims { domains: lower(&settings.domains), hosts: lower(&settings.service_hosts), ports })
}

fn tls(settings: &GatewaySection) -> Result<Option<Tls>, Failure> {
    muster_crypto::install();
    match (&settings.tls_certificate, &settings.tls_key) {
        (None, None) => Ok(None),
        _ if settings.tls == Some(false) => {
            Err(bad("gateway.tls is false, but the gateway has a certificate", "remove one of the settings"))
        }
        (Some(certificate), Some(key)) => Tls::load(certificate, key)
            .map(Some)
            .map_err(|error| bad(error.to_string(), "name a certificate chain and its key, as PEM files")),
        _ => Err(bad("TLS needs a certificate and its key", "set both --tls-certificate and --tls-key")),
    }
}

/// How the gateway calls the members: as its settings say, and otherwise as the other verbs do.
fn members(settings: &GatewaySection, global: &Global) -> Result<Context, Failure> {
    let address = if settings.members.is_empty() { &global.address } else { &settings.members };
    let global = Global { address: address.clone(), context: global.context.clone() };
    let mut context = context::resolve(&global).map_err(|failure| {
        if failure.code != "NO_CONTEXT" || global.context.is_some() {
            return failure;
        }
        bad("the gateway knows no member", "set --members and --token-file, or start `muster dev`")
    })?;
    if let Some(ca) = settings.ca.clone() {
        let file = |file: &Option<PathBuf>| file.clone().unwrap_or_default();
        let files =
            TlsFiles { ca, certificate: file(&settings.client_certificate), key: file(&settings.client_key) };
        muster_client::context::certificates(&muster_proto::channel::Tls::from(&files), Usage::Client)?;
        context.tls = Some(files);
    }
    if let Some(file) = &settings.token_file {
        context.token = gateway_calls::read_token(file)?;
    }
    if context.token.is_empty() {
        return Err(bad("the gateway has no token", gateway_calls::NEW_TOKEN));
    }
    Ok(context)
}

/// Opens the ports.
pub(super) fn open(settings: &GatewaySection) -> Result<Config, Failure> {
    let bind = |address: &str| {
        TcpListener::bind(socket(address)?).map_err(|error| {
            Failure::new("NO_START", format!("cannot listen on {address}: {error}"))
                .hint("choose another address, or stop the program that uses this port")
        })
    };
    let mut config = Config::new(bind(&settings.listen)?);
    config.metrics_listener = settings.metrics_listen.as_deref().map(bind).transpose()?;
    config.tls = tls(settings)?;
    config.claims = claims(settings)?;
    let at = address(&config);
    let scheme = if has_tls(settings, at) { "https" } else { "http" };
    let host = if at.ip().is_unspecified() { host_name() } else { None };
    config.url = settings.url.clone().or_else(|| Some(format!("{scheme}://{}:{}", host?, at.port())));
    config.data_dir.clone_from(&settings.data_dir);
    config.key_max_age = Duration::from_millis(settings.key_max_age.0);
    config.max_connections = settings.max_connections as usize;
    config.threads = settings.threads.into();
    [config.head_timeout, config.idle_timeout, config.stop_delay, config.stop_timeout] =
        [settings.head_timeout, settings.idle_timeout, settings.stop_delay, settings.stop_timeout]
            .map(|time| Duration::from_millis(time.0));
    Ok(config)
}

/// The address for clients.
pub(super) fn address(config: &Config) -> SocketAddr {
    config.listener.local_addr().unwrap_or_else(|_| SocketAddr::from(([127, 0, 0, 1], 0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gateway_beyond_loopback_has_tls_unless_it_is_turned_off() {
        for (listens, tls, expected) in [
            ("127.0.0.1:1", None, false),
            ("[::1]:1", None, false),
            ("0.0.0.0:1", None, true),
            ("10.0.0.1:1", None, true),
            ("0.0.0.0:1", Some(false), false),
            ("127.0.0.1:1", Some(true), true),
        ] {
            let settings = GatewaySection { tls, ..GatewaySection::default() };
            assert_eq!(has_tls(&settings, listens.parse().unwrap()), expected, "{listens} {tls:?}");
        }
    }

    #[test]
    fn gateway_refuses_invalid_domains_hosts_and_ports() {
        let plain = GatewaySection::default;
        assert_eq!(claims(&plain()).ok().map(|it| it.ports), Some(Claims::default().ports));
        for wrong in [
            GatewaySection { domains: vec!["*.example.com".to_owned()], ..plain() },
            GatewaySection { service_hosts: vec!["*".to_owned()], ..plain() },
            GatewaySection { service_ports: "9-1".to_owned(), ..plain() },
        ] {
            assert!(claims(&wrong).is_err(), "{wrong:?}");
        }
    }
}
