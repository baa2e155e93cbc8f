//! `driver = { kind = "webhook", … }`, and the checks that are possible before the first call.

use super::sign::{SECRET_MIN, Secret};
use muster_model::values::duration::Millis;
use reqwest::{Certificate, Url};
use serde::Deserialize;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Maximum time limit for a receiver.
const TIMEOUT_MAX: Millis = Millis::from_secs(300);

/// Address and signature of the requests.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WebhookConfig {
    /// Address, `https://…`. `http://` is accepted too, but then anyone on the network path can
    /// read the requests and forge the answers.
    pub url: String,
    /// Absolute path of a file with the shared secret. A line break at its end is ignored. Set
    /// either this or `secret_env`.
    pub secret_file: Option<PathBuf>,
    /// Environment variable of the coordinators that contains the secret.
    pub secret_env: Option<String>,
    /// Time limit for one call, including the answer. Default: 10s.
    #[serde(default = "timeout")]
    pub timeout: Millis,
    /// Absolute path of a PEM file with the CAs that may sign the receiver's certificate. Default:
    /// those of the machine.
    pub ca_file: Option<PathBuf>,
}

fn timeout() -> Millis {
    Millis::from_secs(10)
}

/// Prints the address without path and query, because these may contain secrets.
impl fmt::Debug for WebhookConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WebhookConfig")
            .field("url", &self.url().map(|url| place(&url)).unwrap_or_default())
            .field("secret_file", &self.secret_file)
            .field("secret_env", &self.secret_env)
            .field("timeout", &self.timeout)
            .field("ca_file", &self.ca_file)
            .finish()
    }
}

/// Why the configuration is invalid. No message contains the full address or the secret.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConfigError {
    #[error("url is not an address of the form https://host/path")]
    Url,
    #[error("url contains a user name or password: remove it, because calls are signed")]
    User,
    #[error("give either secret_file or secret_env: calls are always signed")]
    Secret,
    #[error("{what} {path:?} is a relative path: write an absolute path")]
    Relative { what: &'static str, path: PathBuf },
    #[error("cannot read {what} {path:?}: {source}")]
    File { what: &'static str, path: PathBuf, source: io::Error },
    #[error("the environment variable {0}, named by secret_env, is not set or not valid UTF-8")]
    Variable(String),
    #[error("the secret has {0} bytes; at least {SECRET_MIN} are required")]
    Short(usize),
    #[error("timeout is {0}; it must be above 0 and at most {TIMEOUT_MAX}")]
    Timeout(Millis),
    #[error("ca_file {0:?} contains no PEM certificate")]
    Authorities(PathBuf),
}

/// Scheme, host and port.
pub(super) fn place(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    url.port().map_or_else(
        || format!("{}://{host}", url.scheme()),
        |port| format!("{}://{host}:{port}", url.scheme()),
    )
}

impl WebhookConfig {
    pub(super) fn url(&self) -> Result<Url, ConfigError> {
        let url = Url::parse(&self.url).map_err(|_| ConfigError::Url)?;
        if !matches!(url.scheme(), "http" | "https") || url.host_str().is_none() {
            return Err(ConfigError::Url);
        }
        if !url.username().is_empty() || url.password().is_some() {
            return Err(ConfigError::User);
        }
        Ok(url)
    }

    pub(super) fn secret(&self) -> Result<Secret, ConfigError> {
        let bytes = match (&self.secret_file, &self.secret_env) {
            (Some(path), None) => read("secret_file", path)?,
            (None, Some(name)) => std::env::var(name)
                .map(String::into_bytes)
                .map_err(|_| ConfigError::Variable(name.clone()))?,
            _ => return Err(ConfigError::Secret),
        };
        let secret = bytes.trim_ascii_end();
        if secret.len() < SECRET_MIN {
            return Err(ConfigError::Short(secret.len()));
        }
        Ok(Secret::new(secret))
    }

    pub(super) fn within(&self) -> Result<Duration, ConfigError> {
        match self.timeout {
            Millis(0) => Err(ConfigError::Timeout(self.timeout)),
            timeout if timeout > TIMEOUT_MAX => Err(ConfigError::Timeout(timeout)),
            timeout => Ok(Duration::from_millis(timeout.0)),
        }
    }

    pub(super) fn authorities(&self) -> Result<Option<Vec<Certificate>>, ConfigError> {
        let Some(path) = &self.ca_file else { return Ok(None) };
        let pem = read("ca_file", path)?;
        match Certificate::from_pem_bundle(&pem) {
            Ok(authorities) if !authorities.is_empty() => Ok(Some(authorities)),
            _ => Err(ConfigError::Authorities(path.clone())),
        }
    }
}

fn read(what: &'static str, path: &Path) -> Result<Vec<u8>, ConfigError> {
    if !path.is_absolute() {
        return Err(ConfigError::Relative { what, path: path.to_owned() });
    }
    std::fs::read(path).map_err(|source| ConfigError::File { what, path: path.to_owned(), source })
}
