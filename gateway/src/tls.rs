//! The certificate for clients. Changed files are read again, so a renewal needs no restart.

use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_rustls::TlsAcceptor;

/// Why a certificate cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot read {}: {cause}", path.display())]
    Read { path: PathBuf, cause: std::io::Error },
    #[error("{} has no {what} in PEM format", path.display())]
    Format { path: PathBuf, what: &'static str },
    #[error("cannot use the key for the certificate in {}: {cause}", path.display())]
    Unusable { path: PathBuf, cause: rustls::Error },
}

/// The contents that were last tried, and the last settings that worked.
type Loaded = ([Vec<u8>; 2], Arc<ServerConfig>);

/// A certificate chain with its key. Its clones change together.
#[derive(Clone)]
pub struct Tls {
    /// `None` if the cluster has issued it.
    files: Option<[PathBuf; 2]>,
    loaded: Arc<Mutex<Loaded>>,
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tls").field("files", &self.files).finish_non_exhaustive()
    }
}

impl Tls {
    /// Reads and checks two PEM files.
    pub fn load(certificate: &Path, key: &Path) -> Result<Self, TlsError> {
        let files = [certificate.to_owned(), key.to_owned()];
        let contents = [read(certificate)?, read(key)?];
        let config = parse(&files, &contents)?;
        Ok(Self { files: Some(files), loaded: Arc::new(Mutex::new((contents, config))) })
    }

    /// A certificate that the cluster has issued. The text has the key and the chain.
    pub fn issued(pem: &str) -> Result<Self, TlsError> {
        let contents = [pem, pem].map(|text| text.as_bytes().to_vec());
        let config = parse(&["the cluster's answer"; 2].map(PathBuf::from), &contents)?;
        Ok(Self { files: None, loaded: Arc::new(Mutex::new((contents, config))) })
    }

    /// New connections get the other certificate.
    pub fn replace(&self, other: &Self) {
        let loaded = other.loaded.lock().clone();
        *self.loaded.lock() = loaded;
    }

    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(self.loaded.lock().1.clone())
    }

    /// Keeps the old certificate while the files are missing or do not fit, as during a renewal.
    pub(crate) fn reload(&self) {
        let Some(files) = &self.files else { return };
        let (Ok(certificate), Ok(key)) = (read(&files[0]), read(&files[1])) else { return };
        let contents = [certificate, key];
        if self.loaded.lock().0 == contents {
            return;
        }
        match parse(files, &contents) {
            Ok(config) => {
                self.loaded.lock().1 = config;
                tracing::info!("loaded the changed certificate");
            }
            Err(error) => tracing::warn!("keeping the old certificate: {error}"),
        }
        self.loaded.lock().0 = contents;
    }
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    std::fs::read(path).map_err(|cause| TlsError::Read { path: path.to_owned(), cause })
}

fn parse(files: &[PathBuf; 2], contents: &[Vec<u8>; 2]) -> Result<Arc<ServerConfig>, TlsError> {
    let lacks = |at: usize, what: &'static str| TlsError::Format { path: files[at].clone(), what };
    let chain = CertificateDer::pem_slice_iter(&contents[0]).collect::<Result<Vec<_>, _>>();
    let chain = chain.ok().filter(|chain| !chain.is_empty()).ok_or_else(|| lacks(0, "certificate"))?;
    let key = PrivateKeyDer::from_pem_slice(&contents[1]).map_err(|_| lacks(1, "private key"))?;
    let mut config = ServerConfig::builder_with_provider(Arc::new(muster_crypto::provider()))
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
        .map_err(|cause| TlsError::Unusable { path: files[0].clone(), cause })?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}
