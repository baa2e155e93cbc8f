//! Contexts: addresses and token of each cluster. They are stored in `contexts.toml` (mode 0600) in
//! `$MUSTER_CONFIG_DIR`, else `$XDG_CONFIG_HOME/muster`, else `~/.config/muster`.

use crate::failure::{Failure, UNREACHABLE};
use crate::global::Global;
use muster_proto::channel::Tls;
use muster_proto::tls::{Certificates, Usage};
use nix::fcntl::{Flock, FlockArg};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::env::VarError;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::net::ToSocketAddrs;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// All contexts of this user.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Contexts {
    /// Context that is used if none is named.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current: Option<String>,
    #[serde(default)]
    pub contexts: BTreeMap<String, Context>,
}

/// One cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Context {
    /// Addresses of members, host:port. Any of them can answer a call.
    pub addresses: Vec<String>,
    /// The user's token.
    #[serde(default)]
    pub token: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<TlsFiles>,
}

impl Context {
    /// Whether only the addresses differ. With other credentials, it may be another cluster, in which the
    /// same numbers name other jobs.
    #[must_use]
    pub fn is_moved_from(&self, earlier: &Self) -> bool {
        self.addresses != earlier.addresses && self.token == earlier.token && self.tls == earlier.tls
    }
}

/// PEM files for a cluster with TLS. Without a certificate, both of its paths are empty.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsFiles {
    pub ca: PathBuf,
    #[serde(default)]
    pub certificate: PathBuf,
    #[serde(default)]
    pub key: PathBuf,
}

impl From<&TlsFiles> for Tls {
    fn from(files: &TlsFiles) -> Self {
        let TlsFiles { ca, certificate, key } = files.clone();
        Self { ca, certificate, key, ..Self::default() }
    }
}

impl From<&Tls> for TlsFiles {
    /// The paths are absolute, because commands run in other directories than the daemon.
    fn from(tls: &Tls) -> Self {
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        Self { ca: absolute(&tls.ca), certificate: absolute(&tls.certificate), key: absolute(&tls.key) }
    }
}

/// Options for the files of a context, for the verbs that write one.
#[derive(Debug, Clone, Default, clap::Args)]
#[group(skip)]
pub struct TlsArgs {
    /// CA that signed the certificates of the members, PEM.
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Certificate for the connections to the members, PEM. Only if they require one.
    #[arg(long, value_name = "FILE", requires_all = ["tls_ca", "tls_key"])]
    tls_certificate: Option<PathBuf>,
    /// Private key of the certificate, PEM.
    #[arg(long, value_name = "FILE", requires = "tls_certificate")]
    tls_key: Option<PathBuf>,
}

impl TlsArgs {
    /// The checked files. `None` if the cluster has no TLS.
    ///
    /// # Errors
    /// Members would reject the certificate.
    pub fn files(&self) -> Result<Option<TlsFiles>, Failure> {
        let Some(ca) = self.tls_ca.clone() else { return Ok(None) };
        let file = |file: &Option<PathBuf>| file.clone().unwrap_or_default();
        let (certificate, key) = (file(&self.tls_certificate), file(&self.tls_key));
        let tls = Tls { ca, certificate, key, ..Tls::default() };
        certificates(&tls, Usage::Client)?;
        Ok(Some(TlsFiles::from(&tls)))
    }
}

impl TlsFiles {
    /// Whether the operator issues the certificates. Otherwise, a daemon gets one when it joins.
    #[must_use]
    pub fn has_certificate(&self) -> bool {
        !self.certificate.as_os_str().is_empty()
    }

    /// Replaces each missing file by the one of the same name in `dir`, so that a copy of the directory of the
    /// contexts works on another machine.
    fn find_in(&mut self, dir: &Path) {
        for path in [&mut self.ca, &mut self.certificate, &mut self.key] {
            let copy = path.file_name().map(|name| dir.join(name));
            if let Some(copy) = copy.filter(|copy| !path.exists() && copy.exists()) {
                *path = copy;
            }
        }
    }

    /// The options of a daemon with these files. None if the cluster issues its certificate.
    #[must_use]
    pub fn options(&self) -> Vec<String> {
        let path = |path: &Path| path.display().to_string();
        if !self.has_certificate() {
            return Vec::new();
        }
        let (ca, certificate, key) = (path(&self.ca), path(&self.certificate), path(&self.key));
        vec!["--tls-ca".into(), ca, "--tls-certificate".into(), certificate, "--tls-key".into(), key]
    }
}

/// Whether this is an address of the loopback interface, or its name.
#[must_use]
pub fn is_local(address: &str) -> bool {
    address.to_socket_addrs().is_ok_and(|mut found| found.all(|at| at.ip().to_canonical().is_loopback()))
}

/// The value of an environment variable. `None` if it is not set or empty.
pub fn env(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The directory of `contexts.toml`.
///
/// # Errors
/// None of the three environment variables is set.
pub fn directory() -> Result<PathBuf, Failure> {
    env("MUSTER_CONFIG_DIR")
        .map(PathBuf::from)
        .or_else(|| env("XDG_CONFIG_HOME").map(|dir| Path::new(&dir).join("muster")))
        .or_else(|| env("HOME").map(|dir| Path::new(&dir).join(".config/muster")))
        .ok_or_else(|| {
            Failure::new("NO_CONFIG_DIR", "no directory for contexts: HOME is not set")
                .hint("set MUSTER_CONFIG_DIR")
        })
}

impl Contexts {
    /// Reads the contexts. The result is empty if there is no file.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn load() -> Result<Self, Failure> {
        Self::read(&directory()?.join("contexts.toml"))
    }

    fn read(file: &Path) -> Result<Self, Failure> {
        let text = match fs::read_to_string(file) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Self::default()),
            Err(error) => return Err(Failure::io("read", file, &error)),
        };
        toml::from_str(&text).map_err(|error| {
            Failure::new("BAD_CONTEXTS", format!("cannot parse {}: {}", file.display(), error.message()))
                .hint(
                    "correct the file, or move it away: `muster context create --from-data-dir DIR` on the \
                     machine of a member writes a new one, and so does `muster dev` for its own cluster",
                )
        })
    }

    /// Changes the file under a lock, because several daemons may start on one machine at the same
    /// time.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn update(change: impl FnOnce(&mut Self)) -> Result<(), Failure> {
        let dir = directory()?;
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&dir)
            .map_err(|e| Failure::io("create", &dir, &e))?;
        let lock = dir.join("contexts.lock");
        let file = private(&lock).map_err(|e| Failure::io("open", &lock, &e))?;
        let _held = Flock::lock(file, FlockArg::LockExclusive)
            .map_err(|(_, errno)| Failure::io("lock", &lock, &std::io::Error::from(errno)))?;
        let path = dir.join("contexts.toml");
        let mut contexts = Self::read(&path)?;
        change(&mut contexts);
        let text = toml::to_string(&contexts).map_err(|e| Failure::new("BAD_CONTEXTS", e.to_string()))?;
        let fresh = dir.join("contexts.toml.new");
        let write = || -> std::io::Result<()> {
            let _ = fs::remove_file(&fresh);
            let mut file = private(&fresh)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()?;
            fs::rename(&fresh, &path)
        };
        write().map_err(|e| Failure::io("write", &path, &e))
    }

    /// The context with this name.
    ///
    /// # Errors
    /// The context does not exist. The hint lists the existing ones.
    pub fn named(&self, name: &str) -> Result<&Context, Failure> {
        self.contexts.get(name).ok_or_else(|| {
            let known: Vec<&str> = self.contexts.keys().map(String::as_str).collect();
            let hint = if known.is_empty() {
                "no context exists; `muster dev` creates one".to_owned()
            } else {
                format!("existing contexts: {}", known.join(", "))
            };
            Failure::new("NO_CONTEXT", format!("context `{name}` does not exist")).hint(hint)
        })
    }
}

fn private(path: &Path) -> std::io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)
}

/// Adds the address of a new member to the context, so that calls can use it. Does nothing if the
/// addresses do not come from a context.
///
/// # Errors
/// The directory cannot be written.
pub fn add_address(global: &Global, address: &str) -> Result<(), Failure> {
    change_addresses(global, |addresses| {
        if !addresses.iter().any(|known| known == address) {
            addresses.push(address.to_owned());
        }
    })
}

/// Removes the address of a removed member from the context. The last address stays.
///
/// # Errors
/// The directory cannot be written.
pub fn drop_address(global: &Global, address: &str) -> Result<(), Failure> {
    change_addresses(global, |addresses| {
        if addresses.len() > 1 {
            addresses.retain(|known| known != address);
        }
    })
}

fn change_addresses(global: &Global, change: impl FnOnce(&mut Vec<String>)) -> Result<(), Failure> {
    if !global.address.is_empty() || env("MUSTER_ADDRESS").is_some() {
        return Ok(());
    }
    let asked = global.context.clone().or_else(|| env("MUSTER_CONTEXT"));
    Contexts::update(|contexts| {
        if let Some(name) = asked.or_else(|| contexts.current.clone())
            && let Some(context) = contexts.contexts.get_mut(&name)
        {
            change(&mut context.addresses);
        }
    })
}

/// Name of the context that provides the addresses for a call. `None` if a flag or variable does.
pub fn name(global: &Global) -> Option<String> {
    if !global.address.is_empty() || env("MUSTER_ADDRESS").is_some() {
        return None;
    }
    let asked = global.context.clone().or_else(|| env("MUSTER_CONTEXT"));
    asked.or_else(|| Contexts::load().ok()?.current)
}

/// The context for a call. Flags override environment variables, which override the stored context.
///
/// # Errors
/// No address of a coordinator is configured, or `MUSTER_TOKEN` is empty.
pub fn resolve(global: &Global) -> Result<Context, Failure> {
    let token = token_variable("MUSTER_TOKEN")?;
    let contexts = Contexts::load()?;
    let name = global.context.clone().or_else(|| env("MUSTER_CONTEXT"));
    let mut context = match name.as_deref().or(contexts.current.as_deref()) {
        Some(name) => Some(contexts.named(name)?.clone()),
        None => None,
    };
    if let Some(tls) = context.as_mut().and_then(|context| context.tls.as_mut()) {
        tls.find_in(&directory()?);
    }
    if let Some(addresses) = given_addresses(global) {
        let context = context.get_or_insert_default();
        // Daemons have the same variable for `tls.ca`, so it changes neither the calls to the addresses of a
        // context, nor a context with a certificate.
        if let Some(ca) = env("MUSTER_TLS_CA")
            && !context.tls.as_ref().is_some_and(TlsFiles::has_certificate)
        {
            context.tls = Some(TlsFiles { ca: ca.into(), ..TlsFiles::default() });
        }
        let has_tls = context.tls.is_some();
        let addresses = addresses.iter().map(|address| without_scheme(address, has_tls));
        context.addresses = addresses.collect::<Result<_, _>>()?;
    }
    let Some(mut context) = context.filter(|context| !context.addresses.is_empty()) else {
        return Err(Failure::new(
            "NO_CONTEXT",
            "no coordinator is configured: no context is selected, and no address is given",
        )
        .hint(
            "start one with `muster dev`, select a context with `muster context use NAME`, or set \
             MUSTER_ADDRESS and MUSTER_TOKEN; on a member, see `muster context create --help`",
        )
        .exit(UNREACHABLE));
    };
    if let Some(token) = token {
        context.token = token;
    }
    Ok(context)
}

/// The token in a variable. `None` if the variable is not set.
///
/// # Errors
/// It is set, but has no token. That is usually a failed `$(cat FILE)`, and the credentials that would replace the
/// token may have more rights.
pub fn token_variable(name: &str) -> Result<Option<String>, Failure> {
    let fault = match std::env::var(name) {
        Err(VarError::NotPresent) => return Ok(None),
        Err(VarError::NotUnicode(_)) => "is not text",
        Ok(token) if token.trim().is_empty() => "is empty",
        Ok(token) => return Ok(Some(token)),
    };
    Err(Failure::new("BAD_TOKEN", format!("{name} {fault}"))
        .hint("set the variable to a token, or unset it to use your own credentials"))
}

/// The name of a new context.
const FIRST_NAME: &str = "default";

/// The cluster of a login, with the name for its context. `tls` replaces the files of a known context.
///
/// # Errors
/// No address of a coordinator is configured.
pub fn for_login(global: &Global, tls: Option<TlsFiles>) -> Result<(String, Context), Failure> {
    let contexts = Contexts::load()?;
    let asked = global.context.clone().or_else(|| env("MUSTER_CONTEXT"));
    let Some(given) = given_addresses(global) else {
        let known = resolve(global)?;
        let name = asked.or(contexts.current).unwrap_or_else(|| FIRST_NAME.to_owned());
        return Ok((name, Context { token: String::new(), tls: tls.or(known.tls), ..known }));
    };
    // The named context may be new, and the current one that of another cluster.
    let is_same = |context: &Context| context.addresses.iter().any(|address| given.contains(address));
    let known = contexts.contexts.into_iter().find(|(_, context)| is_same(context));
    let (name, known) = known.unwrap_or_else(|| (FIRST_NAME.to_owned(), Context::default()));
    let tls = tls.or(known.tls);
    let addresses = given.iter().map(|address| without_scheme(address, tls.is_some()));
    let addresses = addresses.collect::<Result<_, _>>()?;
    Ok((asked.unwrap_or(name), Context { addresses, token: String::new(), tls }))
}

/// The addresses of the option or the variable, which have precedence over those of a context.
fn given_addresses(global: &Global) -> Option<Vec<String>> {
    if global.address.is_empty() {
        env("MUSTER_ADDRESS").map(|text| text.split(',').map(|a| a.trim().to_owned()).collect())
    } else {
        Some(global.address.clone())
    }
}

/// The address without the scheme of a URL. The context decides whether a connection has TLS.
fn without_scheme(address: &str, has_tls: bool) -> Result<String, Failure> {
    let Some((scheme, rest)) = address.split_once("://") else { return Ok(address.to_owned()) };
    let rest = rest.trim_end_matches('/');
    match scheme {
        "http" => Ok(rest.to_owned()),
        "https" if has_tls => Ok(rest.to_owned()),
        "https" => {
            Err(Failure::new("BAD_ADDRESS", format!("{address} needs TLS, but there are no certificates"))
                .hint("set MUSTER_TLS_CA, or choose a context with a `tls` section: muster context list"))
        }
        _ => Err(Failure::new("BAD_ADDRESS", format!("{address:?} is not an address: write host:port"))
            .hint("for example 127.0.0.1:7070")),
    }
}

/// Reads and checks the certificates of a daemon.
///
/// # Errors
/// Other machines would reject them, or the files are unusable.
pub fn certificates(tls: &Tls, usage: Usage) -> Result<Certificates, Failure> {
    let read = Certificates::read(tls).and_then(|certificates| {
        certificates.check(usage)?;
        Ok(certificates)
    });
    read.map_err(|error| Failure::new("BAD_CONFIG", error.to_string()).hint(error.hint()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn context_has_moved_only_with_the_same_credentials() {
        let at = |address: &str, token: &str| Context {
            addresses: vec![address.to_owned()],
            token: token.to_owned(),
            tls: None,
        };
        let later = [at("b:2", "own"), at("a:1", "own"), at("b:2", "other")];
        assert_eq!(later.map(|now| now.is_moved_from(&at("a:1", "own"))), [true, false, false]);
    }

    #[test]
    fn address_may_be_a_url() {
        for (address, has_tls, expected) in [
            ("127.0.0.1:7070", false, Some("127.0.0.1:7070")),
            ("http://127.0.0.1:7070/", false, Some("127.0.0.1:7070")),
            ("https://c1:7070", true, Some("c1:7070")),
            ("https://c1:7070", false, None),
            ("ftp://c1:7070", false, None),
        ] {
            assert_eq!(without_scheme(address, has_tls).ok().as_deref(), expected, "{address}");
        }
    }

    #[test]
    fn contexts_file_is_read_as_written() {
        let context = Context { addresses: vec!["127.0.0.1:7070".into()], token: "t".into(), tls: None };
        let contexts =
            Contexts { current: Some("dev".into()), contexts: BTreeMap::from([("dev".into(), context)]) };
        assert_eq!(toml::from_str::<Contexts>(&toml::to_string(&contexts).unwrap()).unwrap(), contexts);
    }

    #[test]
    fn unknown_context_error_lists_the_known_ones() {
        let contexts =
            Contexts { current: None, contexts: BTreeMap::from([("dev".into(), Context::default())]) };
        assert_eq!(contexts.named("prod").unwrap_err().hint.as_deref(), Some("existing contexts: dev"));
    }
}
