//! The certificate of a gateway that has TLS but no files for it. The cluster's CA issues and renews it.

use super::gateway_calls::{NEW_TOKEN, is_rejected, read_token};
use crate::config::gateway::GatewaySection;
use muster_client::Client;
use muster_client::context::Context;
use muster_client::failure::Failure;
use muster_gateway::Tls;
use muster_proto::api::CertifyGatewayRequest;
use muster_proto::tls::{MachineKey, write_file};
use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::sleep;

/// In the data directory, for a start without members.
const FILE: &str = "certificate.pem";
/// Far below the lifetime, so that the certificate soon follows a new CA.
const RENEW_EVERY: Duration = Duration::from_secs(3_600);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// A member that lags behind does not know a new token.
const REJECTIONS_MAX: u32 = 3;
const WITHOUT: &str = "set --tls-certificate and --tls-key, or `--tls false` for clear text";

/// Asks the members for certificates.
pub(super) struct Issuer {
    context: Context,
    token_file: Option<PathBuf>,
    hosts: Vec<String>,
    file: Option<PathBuf>,
}

impl Issuer {
    /// `listens`: the address for clients. The members add the one from which the gateway calls them.
    pub fn new(settings: &GatewaySection, context: Context, listens: SocketAddr) -> Self {
        let url = settings.url.as_ref().and_then(|url| url.parse::<tonic::transport::Uri>().ok());
        let mut hosts: Vec<String> =
            url.iter().filter_map(|url| Some(url.host()?.trim_matches(['[', ']']).to_owned())).collect();
        if listens.ip().is_unspecified() {
            hosts.extend(super::gateway::host_name());
            hosts.extend(muster_host::interface::addresses().iter().map(ToString::to_string));
        } else {
            hosts.push(listens.ip().to_string());
        }
        let file = settings.data_dir.as_ref().map(|dir| dir.join(FILE));
        Self { context, token_file: settings.token_file.clone(), hosts, file }
    }

    /// The certificate of the last run, or else a new one, as soon as a member answers.
    ///
    /// # Errors
    /// The cluster has no CA, or rejects the token.
    pub async fn first(&self) -> Result<Tls, Failure> {
        let saved = self.file.as_ref().and_then(|file| std::fs::read_to_string(file).ok());
        if let Some(tls) = saved.and_then(|pem| Tls::issued(&pem).ok()) {
            return Ok(tls);
        }
        let mut rejections = 0;
        let mut is_told = false;
        loop {
            match self.issue().await {
                Ok(Some(tls)) => return Ok(tls),
                Ok(None) => {
                    let message = "a gateway beyond loopback needs TLS, and the cluster has no CA";
                    return Err(Failure::new("BAD_CONFIG", message).hint(WITHOUT));
                }
                Err(failure) if is_rejected(&failure) && rejections == REJECTIONS_MAX => {
                    return Err(failure.hint(format!("a gateway needs another token: {NEW_TOKEN}")));
                }
                Err(failure) if is_rejected(&failure) => rejections += 1,
                Err(failure) if !is_told => {
                    is_told = true;
                    tracing::warn!(
                        "no requests until a member issues a certificate: {}; or {WITHOUT}",
                        failure.message
                    );
                }
                Err(_) => {}
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Begins with a renewal, because a saved certificate may be old or lack a name.
    pub async fn keep_renewing(&self, tls: &Tls) -> Infallible {
        let mut is_failing = false;
        loop {
            match self.issue().await {
                Ok(issued) => {
                    issued.iter().for_each(|next| tls.replace(next));
                    is_failing = false;
                    sleep(RENEW_EVERY).await;
                }
                Err(failure) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        tracing::warn!(
                            "cannot renew the certificate, which lasts 30 days: {}",
                            failure.message
                        );
                    }
                    sleep(10 * RETRY_PAUSE).await;
                }
            }
        }
    }

    /// `None` if the cluster has no CA.
    async fn issue(&self) -> Result<Option<Tls>, Failure> {
        let failed = |error: &dyn std::error::Error| Failure::new("NO_START", error.to_string());
        let mut context = self.context.clone();
        if let Some(file) = &self.token_file {
            context.token = read_token(file)?;
        }
        let key = MachineKey::generate().map_err(|error| failed(&error))?;
        let request =
            CertifyGatewayRequest { public_key: key.public().to_vec().into(), hosts: self.hosts.clone() };
        let mut client = Client::of(context);
        let chain = client.call(async |api| api.gateways.certify(request.clone()).await).await?.chain;
        if chain.is_empty() {
            return Ok(None);
        }
        let pem = key.with_chain(&chain);
        if let Some(Err(error)) = self.file.as_ref().map(|file| write_file(file, &pem, 0o600)) {
            tracing::warn!("cannot save the certificate, so the next start needs a member: {error}");
        }
        Tls::issued(&pem).map(Some).map_err(|error| failed(&error))
    }
}
