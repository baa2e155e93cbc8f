//! The certificates of this process: PEM files, checks of their dates and usages, and the
//! configuration of both sides of a handshake.

use super::choose::Own;
use super::date;
use super::machine::{MachineIdentity, MachineRole};
use super::verify::{Clients, RENEWED_WITHIN, Servers};
use crate::channel::Tls;
use muster_model::values::figures::span_of_seconds;
use rustls::client::{Resumption, danger::ServerCertVerifier};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier, danger::ClientCertVerifier};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError as Reason, ClientConfig, RootCertStore, ServerConfig};
use std::collections::HashMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A certificate is reported from this time before its end, if less than a third of its lifetime is
/// left. Certificates of a few days are renewed late on purpose.
const REPORTED_BEFORE_END: u64 = 30 * 86_400;
/// How far members backdate the certificates that they issue, s, because clocks differ.
const BACKDATED: u64 = 3_600;

/// Why certificates cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateError {
    #[error("cannot read {}: {reason}", .file.display())]
    Unreadable { file: PathBuf, reason: String },
    #[error("{} contains no {what} in PEM format", .file.display())]
    Missing { file: PathBuf, what: &'static str },
    #[error("{} is not the key of the certificate {}", .key.display(), .certificate.display())]
    OtherKey { certificate: PathBuf, key: PathBuf },
    #[error("the certificate {} expired on {}", .file.display(), date(*.at))]
    Expired { file: PathBuf, at: u64 },
    #[error("the certificate {} is not valid before {}", .file.display(), date(*.at))]
    NotYetValid { file: PathBuf, at: u64 },
    #[error("the certificate {} lacks the extended key usage {usage}", .file.display())]
    WithoutUsage { file: PathBuf, usage: &'static str },
    #[error("{} cannot be used: {reason}", .file.display())]
    Invalid { file: PathBuf, reason: String },
}

impl CertificateError {
    /// The next step for the user.
    #[must_use]
    pub fn hint(&self) -> &'static str {
        match self {
            Self::Unreadable { .. } | Self::Missing { .. } | Self::Invalid { .. } => {
                "set tls.ca, tls.certificate and tls.key to PEM files that this user can read"
            }
            Self::OtherKey { .. } => "set tls.key to the key with which the certificate was requested",
            Self::Expired { .. } => "renew the certificate",
            Self::NotYetValid { .. } => "check the clock of this machine, or issue the certificate again",
            Self::WithoutUsage { .. } => {
                "issue it again with extendedKeyUsage=serverAuth,clientAuth: members need both, workers and \
                 users clientAuth"
            }
        }
    }
}

/// What a certificate is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// A worker or a user: it only connects to members.
    Client,
    /// A member: others connect to it, and it connects to other members.
    Member,
}

/// The dates of a certificate, in seconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    pub not_before: u64,
    pub not_after: u64,
}

impl Validity {
    /// Whether it is time to report that the certificate ends.
    #[must_use]
    pub fn is_ending(&self, now: u64) -> bool {
        let left = self.not_after.saturating_sub(now);
        left < REPORTED_BEFORE_END && left < self.not_after.saturating_sub(self.not_before) / 3
    }

    /// Whether the cluster should have renewed its own certificate already. It does that after half of the
    /// lifetime.
    pub(super) fn is_overdue(&self, now: u64) -> bool {
        let life = self.not_after.saturating_sub(self.not_before).saturating_sub(BACKDATED);
        self.not_after.saturating_sub(now) < life / 4
    }

    /// Reads the dates from the error messages of the verifier at the first and last second of all
    /// time, because rustls has no other access to them. It compares the dates before anything
    /// else.
    fn of(
        chain: &[CertificateDer<'static>],
        verifier: &dyn ClientCertVerifier,
    ) -> Result<Self, rustls::Error> {
        let (end, others) = chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
        let verify = |at| verifier.verify_client_cert(end, others, UnixTime::since_unix_epoch(at)).err();
        let not_after = match verify(Duration::MAX) {
            Some(rustls::Error::InvalidCertificate(Reason::ExpiredContext { not_after, .. })) => {
                not_after.as_secs()
            }
            Some(error) => return Err(error),
            None => u64::MAX,
        };
        let not_before = match verify(Duration::ZERO) {
            Some(rustls::Error::InvalidCertificate(Reason::NotValidYetContext { not_before, .. })) => {
                not_before.as_secs()
            }
            _ => 0,
        };
        Ok(Self { not_before, not_after })
    }
}

/// The certificates of this process, ready for connections.
pub struct Certificates {
    files: Tls,
    /// The content of the files, to detect renewed ones.
    content: Vec<Vec<u8>>,
    /// The certificate of the operator, else that of the cluster. Empty for a client without one.
    chain: Vec<CertificateDer<'static>>,
    clients: Arc<dyn ClientCertVerifier>,
    /// Accepts only machine certificates. `None` if the authority of the cluster is not known.
    machines: Option<Arc<dyn ClientCertVerifier>>,
    servers: Arc<Servers>,
    pub validity: Validity,
    pub(super) client: Arc<ClientConfig>,
    pub(super) server: Arc<ServerConfig>,
}

impl fmt::Debug for Certificates {
    // The content includes the private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificates").field("files", &self.files).finish_non_exhaustive()
    }
}

/// The files with a certificate and its key.
struct Pair<'a> {
    certificate: &'a Path,
    key: &'a Path,
}

impl Pair<'_> {
    /// Parses the contents of both files.
    fn parse(
        &self,
        [certificate, key]: [&[u8]; 2],
        provider: &CryptoProvider,
    ) -> Result<Arc<CertifiedKey>, CertificateError> {
        let chain = parse(self.certificate, certificate)?;
        let key = PrivateKeyDer::from_pem_slice(key)
            .map_err(|_| CertificateError::Missing { file: self.key.to_owned(), what: "private key" })?;
        CertifiedKey::from_der(chain, key, provider).map(Arc::new).map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => CertificateError::OtherKey {
                certificate: self.certificate.to_owned(),
                key: self.key.to_owned(),
            },
            error => invalid(self.certificate, &error),
        })
    }
}

fn invalid(file: &Path, error: &dyn std::error::Error) -> CertificateError {
    CertificateError::Invalid { file: file.to_owned(), reason: error.to_string() }
}

impl Certificates {
    /// The certificates of these files, which are read at the first call.
    ///
    /// # Errors
    /// The files cannot be used. Dates and usages are not checked.
    pub fn of(files: &Tls) -> Result<Arc<Self>, CertificateError> {
        if let Some(known) = loaded(|all| all.get(files).cloned()) {
            return Ok(known);
        }
        // A machine joins once. Afterwards, these would be outdated.
        if files.joins.is_some() {
            return Self::read(files).map(Arc::new);
        }
        let fresh = Arc::new(Self::read(files)?);
        Ok(loaded(|all| all.entry(files.clone()).or_insert(fresh).clone()))
    }

    /// Reads the files. That of the machine certificate may be missing.
    ///
    /// # Errors
    /// As for [`Certificates::of`].
    pub fn read(files: &Tls) -> Result<Self, CertificateError> {
        let provider = Arc::new(muster_crypto::provider());
        let (mut own, mut contents) = (Own::default(), Vec::new());
        let (mut roots, mut cluster) = (RootCertStore::empty(), RootCertStore::empty());
        // 1. The files of the operator.
        if files.has_ca() {
            contents.push(content(&files.ca)?);
        }
        if files.has_certificate() {
            contents.extend([content(&files.certificate)?, content(&files.key)?]);
        }
        if let (true, Some(ca)) = (files.has_ca(), contents.first()) {
            roots.add_parsable_certificates(parse(&files.ca, ca)?);
        }
        if let (true, [.., certificate, key]) = (files.has_certificate(), contents.as_slice()) {
            let pair = Pair { certificate: &files.certificate, key: &files.key };
            own.given = Some(pair.parse([certificate, key], &provider)?);
        }
        // 2. The certificate that the cluster issued for this machine, if it has one.
        if let Some(file) = files.machine.as_ref().filter(|file| file.exists()) {
            let pem = content(file)?;
            let machine = Pair { certificate: file, key: file }.parse([&pem, &pem], &provider)?;
            // The file has two authorities while one replaces the other.
            roots.add_parsable_certificates(machine.cert.iter().skip(1).cloned());
            cluster.add_parsable_certificates(machine.cert.iter().skip(1).cloned());
            own.machine = Some(machine);
            contents.push(pem);
        }
        let used = own.given.as_ref().or(own.machine.as_ref());
        let chain = used.map(|used| used.cert.clone()).unwrap_or_default();
        // 3. How to verify others. A connection without a certificate is accepted, because people
        //    and probes need none. The coordinator checks which calls are allowed on it. A
        //    certificate that is sent must be valid.
        let mut accepted = roots.clone();
        if accepted.is_empty() {
            // No client has a certificate of this one. The verifier is needed to read the dates of
            // `chain`.
            accepted.add_parsable_certificates(chain.clone());
        }
        let verifier = |roots: RootCertStore| {
            if roots.is_empty() {
                return Ok(WebPkiClientVerifier::no_client_auth());
            }
            let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone());
            builder.allow_unauthenticated().build().map_err(|error| invalid(files.authority(), &error))
        };
        let clients = verifier(accepted)?;
        let machines = if cluster.is_empty() { None } else { Some(verifier(cluster.clone())?) };
        let algorithms = provider.signature_verification_algorithms;
        let servers = Arc::new(Servers::new(Arc::new(roots), cluster, files.joins, algorithms));
        // 4. The configuration of both sides.
        let failed = |error: rustls::Error| invalid(files.shown(), &error);
        let validity = if chain.is_empty() {
            Validity { not_before: 0, not_after: u64::MAX }
        } else {
            Validity::of(&chain, &*clients).map_err(failed)?
        };
        let own = Arc::new(own);
        let mut client = ClientConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(failed)?
            .dangerous()
            .with_custom_certificate_verifier(servers.clone())
            .with_client_cert_resolver(own.clone());
        client.alpn_protocols = vec![b"h2".to_vec()];
        let mut server = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(failed)?
            .with_client_cert_verifier(Arc::new(Clients { all: clients.clone(), machines: machines.clone() }))
            .with_cert_resolver(own);
        // REST clients may only know HTTP/1.1, and rustls ends a handshake without a common
        // protocol.
        server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        // A resumed session would not check the dates of the certificate again.
        client.resumption = Resumption::disabled();
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        Ok(Self {
            files: files.clone(),
            content: contents,
            chain,
            clients,
            machines,
            servers,
            validity,
            client: Arc::new(client),
            server: Arc::new(server),
        })
    }

    /// What the certificate of a client proves after the handshake, and whether it has expired.
    /// `None` if the cluster did not issue it.
    pub(super) fn machine(&self, chain: &[CertificateDer<'_>]) -> Option<(MachineIdentity, bool)> {
        let ((end, others), machines) = (chain.split_first()?, self.machines.as_ref()?);
        let has_expired = match machines.verify_client_cert(end, others, UnixTime::now()) {
            Ok(_) => false,
            Err(rustls::Error::InvalidCertificate(Reason::ExpiredContext { .. })) => true,
            Err(_) => return None,
        };
        Some((MachineIdentity::of(end)?, has_expired))
    }

    /// Checks the dates and usages of the certificate, as the other machines do.
    ///
    /// # Errors
    /// Every other machine would reject the certificate.
    pub fn check(&self, usage: Usage) -> Result<(), CertificateError> {
        self.check_at(usage, now())
    }

    pub(super) fn check_at(&self, usage: Usage, now: u64) -> Result<(), CertificateError> {
        self.check_dates(now)?;
        let lacks = |error: Option<rustls::Error>| {
            use rustls::Error::InvalidCertificate;
            matches!(
                error,
                Some(InvalidCertificate(Reason::InvalidPurpose | Reason::InvalidPurposeContext { .. }))
            )
        };
        let without = |usage| CertificateError::WithoutUsage { file: self.files.shown().to_owned(), usage };
        let Some((end, others)) = self.chain.split_first() else { return Ok(()) };
        let time = UnixTime::since_unix_epoch(Duration::from_secs(now));
        // Without a `ca`, daemons show the certificate of the cluster to each other.
        let is_for_daemons = self.files.has_ca() || !self.files.has_certificate();
        if is_for_daemons && lacks(self.clients.verify_client_cert(end, others, time).err()) {
            return Err(without("clientAuth"));
        }
        if usage == Usage::Member && lacks(self.as_server("localhost", now)) {
            return Err(without("serverAuth"));
        }
        Ok(())
    }

    /// Checks the dates at `now`, in seconds since 1970.
    fn check_dates(&self, now: u64) -> Result<(), CertificateError> {
        let file = self.files.shown().to_owned();
        match self.validity {
            Validity { not_after, .. } if now > not_after => {
                Err(CertificateError::Expired { file, at: not_after })
            }
            Validity { not_before, .. } if now < not_before => {
                Err(CertificateError::NotYetValid { file, at: not_before })
            }
            _ => Ok(()),
        }
    }

    /// The reason why a client of the same authority would reject this member at `host`.
    fn as_server(&self, host: &str, now: u64) -> Option<rustls::Error> {
        let (end, others) = self.chain.split_first()?;
        let name = ServerName::try_from(host).ok()?;
        let time = UnixTime::since_unix_epoch(Duration::from_secs(now));
        self.servers.verify_server_cert(end, others, &name, &[], time).err()
    }

    /// Faults with which a daemon starts, because other machines may have another authority or use
    /// another address. `advertised` is the address of a member.
    #[must_use]
    pub fn warnings(&self, advertised: Option<&str>) -> Vec<String> {
        if !self.files.has_certificate() {
            return Vec::new();
        }
        let file = self.files.certificate.display();
        let host = advertised.and_then(|address| address.rsplit_once(':')).map(|(host, _)| host);
        let host = host.map(|host| host.trim_matches(['[', ']']));
        let fault = host.and_then(|host| self.as_server(host, now()));
        match fault {
            // A public certificate has no CA here. People check it with the list of their system.
            Some(rustls::Error::InvalidCertificate(Reason::UnknownIssuer | Reason::BadSignature))
                if !self.files.has_ca() =>
            {
                Vec::new()
            }
            Some(rustls::Error::InvalidCertificate(Reason::UnknownIssuer | Reason::BadSignature)) => {
                vec![format!(
                    "the certificate {file} was not issued by the CA in {}",
                    self.files.ca.display()
                )]
            }
            Some(rustls::Error::InvalidCertificate(
                Reason::NotValidForName | Reason::NotValidForNameContext { .. },
            )) => vec![format!(
                "the certificate {file} is not valid for {}, the address at which other machines connect",
                host.unwrap_or_default()
            )],
            _ => Vec::new(),
        }
    }

    /// When the certificate has to be replaced, in seconds since 1970. `None` if that is no task of an
    /// operator, because the cluster renews it.
    #[must_use]
    pub fn end(&self) -> Option<u64> {
        let end = self.validity.not_after;
        if self.files.has_certificate() {
            return Some(end);
        }
        match MachineIdentity::of(self.chain.first()?)?.role {
            // A member issues its own certificates. An old one is due to a fault.
            MachineRole::Member | MachineRole::Gateway => self.is_ending(now()).then_some(end),
            // A worker that was off renews its certificate when it returns.
            MachineRole::Worker => Some(end.saturating_add(RENEWED_WITHIN)),
        }
    }

    /// Whether it is time to report that the certificate ends. The cluster renews its own ones by itself.
    fn is_ending(&self, now: u64) -> bool {
        if self.files.has_certificate() {
            self.validity.is_ending(now)
        } else {
            self.validity.is_overdue(now)
        }
    }

    /// The warning for operators if their certificate ends soon or has ended.
    #[must_use]
    pub fn ending(&self) -> Option<String> {
        let now = now();
        if !self.files.has_certificate() || !self.validity.is_ending(now) {
            return None;
        }
        let (file, ends) = (self.files.shown().display(), date(self.validity.not_after));
        Some(match self.validity.not_after.checked_sub(now) {
            Some(left) => {
                format!("the certificate {file} expires in {}, on {ends}", span_of_seconds(left as f64))
            }
            None => format!("the certificate {file} expired on {ends}, so other machines reject it"),
        })
    }

    /// Whether the certificate has expired, so that other machines reject it.
    #[must_use]
    pub fn has_expired(&self) -> bool {
        now() > self.validity.not_after
    }

    /// Fails if the operator's certificate for this machine has no valid dates now. One that the
    /// cluster issued is still needed for its own renewal.
    pub(super) fn check_now(&self) -> Result<(), CertificateError> {
        if self.files.has_certificate() { self.check_dates(now()) } else { Ok(()) }
    }

    pub(super) fn authority(&self) -> &Path {
        self.files.authority()
    }
}

/// The certificates of this process by their files.
fn loaded<T>(use_them: impl FnOnce(&mut HashMap<Tls, Arc<Certificates>>) -> T) -> T {
    static LOADED: LazyLock<Mutex<HashMap<Tls, Arc<Certificates>>>> = LazyLock::new(Mutex::default);
    use_them(&mut LOADED.lock().unwrap_or_else(PoisonError::into_inner))
}

/// Held from reading files until they are in use, so that older content never replaces newer.
static REPLACING: Mutex<()> = Mutex::new(());

/// Reads the files again. New connections use the new certificates, and open ones continue. Returns
/// them with whether they have changed.
///
/// # Errors
/// The new files cannot be used, also because of their dates or usages. The previous certificates
/// stay in use.
pub fn renew(files: &Tls, usage: Usage) -> Result<(Arc<Certificates>, bool), CertificateError> {
    let _replacing = REPLACING.lock().unwrap_or_else(PoisonError::into_inner);
    let fresh = Certificates::read(files)?;
    let known = loaded(|all| all.get(files).cloned());
    if let Some(known) = known.as_ref().filter(|known| known.content == fresh.content) {
        return Ok((known.clone(), false));
    }
    // The cluster renews its own certificate, also an expired one.
    if files.has_certificate() {
        fresh.check(usage)?;
    }
    let fresh = Arc::new(fresh);
    loaded(|all| all.insert(files.clone(), fresh.clone()));
    Ok((fresh, known.is_some()))
}

/// Reads the files again if connections have used them, for files that this process has just
/// written.
///
/// # Errors
/// The new files cannot be used. The previous certificates stay in use.
pub fn refresh(files: &Tls) -> Result<(), CertificateError> {
    let _replacing = REPLACING.lock().unwrap_or_else(PoisonError::into_inner);
    if loaded(|all| all.contains_key(files)) {
        let fresh = Arc::new(Certificates::read(files)?);
        loaded(|all| all.insert(files.clone(), fresh));
    }
    Ok(())
}

/// The end of the certificate of this process that ends first, see [`Certificates::end`]. `None` without
/// TLS.
#[must_use]
pub fn ends_first() -> Option<u64> {
    loaded(|all| all.values().filter_map(|known| known.end()).min())
}

/// Whether it is time to report that a certificate of this process ends.
#[must_use]
pub fn is_ending() -> bool {
    let now = now();
    loaded(|all| all.values().any(|known| known.is_ending(now)))
}

fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

fn content(file: &Path) -> Result<Vec<u8>, CertificateError> {
    std::fs::read(file)
        .map_err(|error| CertificateError::Unreadable { file: file.to_owned(), reason: error.to_string() })
}

fn parse(file: &Path, content: &[u8]) -> Result<Vec<CertificateDer<'static>>, CertificateError> {
    match CertificateDer::pem_slice_iter(content).collect::<Result<Vec<_>, _>>() {
        Ok(certificates) if !certificates.is_empty() => Ok(certificates),
        _ => Err(CertificateError::Missing { file: file.to_owned(), what: "certificate" }),
    }
}
