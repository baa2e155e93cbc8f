//! Why a TLS handshake with another machine failed, as a reason that people can act on. A peer that
//! does not answer is no fault of TLS.

use super::{CertificateError, date};
use rustls::{AlertDescription, CertificateError as Reason};
use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};

/// The reason, as a sentence about the other machine.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    #[error("its certificate expired on {}", date(*.0))]
    Expired(u64),
    #[error("its certificate is not valid before {}; compare the clocks of both machines", date(*.0))]
    NotYetValid(u64),
    #[error("its certificate was not issued by the CA in {}", .0.display())]
    UnknownAuthority(PathBuf),
    #[error("its certificate is not valid for this address, only for {0}")]
    WrongName(String),
    #[error("its certificate lacks the extended key usage {0}")]
    WithoutUsage(&'static str),
    #[error("it sent no certificate")]
    NoCertificate,
    #[error("it rejected the certificate of this machine: {0}")]
    Rejected(&'static str),
    #[error("it uses TLS, but this machine has no certificates for the connection")]
    NeedsTls,
    #[error("it does not use TLS, but this machine does")]
    NoTls,
    /// The certificate of this machine.
    #[error("{0}")]
    Own(CertificateError),
}

const EXPIRED: &str = "it has expired or is not valid yet";
const UNKNOWN: &str = "it was issued by an unknown authority";
const USAGE: &str = "it has the wrong usage or name";
const MISSING: &str = "none was sent";

/// The faults that a client notices only after its own handshake. HTTP/2 then keeps only the text.
static LATER: [Fault; 5] = [
    Fault::NeedsTls,
    Fault::Rejected(EXPIRED),
    Fault::Rejected(UNKNOWN),
    Fault::Rejected(USAGE),
    Fault::Rejected(MISSING),
];

/// A name of a certificate without its type, which rustls writes as `DnsName("node7")`.
fn plain(name: &str) -> &str {
    let inner = name.split_once('(').map_or(name, |(_, inner)| inner.trim_end_matches(')'));
    inner.trim_matches('"')
}

impl Fault {
    /// The fault in an error of rustls. `authority` is the file with the accepted CA, and `usage`
    /// is what the certificate of the peer is for. `None` if the connection broke for another
    /// reason.
    pub(super) fn of(error: &io::Error, authority: &Path, usage: &'static str) -> Option<Self> {
        let error = error.get_ref()?.downcast_ref::<rustls::Error>()?;
        Some(match error {
            rustls::Error::InvalidCertificate(reason) => match reason {
                Reason::ExpiredContext { not_after, .. } => Self::Expired(not_after.as_secs()),
                Reason::NotValidYetContext { not_before, .. } => Self::NotYetValid(not_before.as_secs()),
                Reason::NotValidForNameContext { presented, .. } if !presented.is_empty() => {
                    Self::WrongName(presented.iter().map(|name| plain(name)).collect::<Vec<_>>().join(", "))
                }
                Reason::NotValidForName | Reason::NotValidForNameContext { .. } => {
                    Self::WrongName("no address".to_owned())
                }
                Reason::InvalidPurpose | Reason::InvalidPurposeContext { .. } => Self::WithoutUsage(usage),
                Reason::UnknownIssuer | Reason::BadSignature => Self::UnknownAuthority(authority.to_owned()),
                _ => return None,
            },
            rustls::Error::NoCertificatesPresented => Self::NoCertificate,
            rustls::Error::InvalidMessage(_) => Self::NoTls,
            rustls::Error::AlertReceived(alert) => Self::rejected(*alert)?,
            _ => return None,
        })
    }

    /// The fault that the peer reports with an alert about the certificate of this machine.
    fn rejected(alert: AlertDescription) -> Option<Self> {
        Some(Self::Rejected(match alert {
            AlertDescription::CertificateExpired => EXPIRED,
            AlertDescription::UnknownCA | AlertDescription::DecryptError => UNKNOWN,
            AlertDescription::UnsupportedCertificate | AlertDescription::BadCertificate => USAGE,
            AlertDescription::CertificateRequired => MISSING,
            _ => return None,
        }))
    }

    /// The fault that caused `error`, for example a failed call.
    #[must_use]
    pub fn behind(error: &(dyn Error + 'static)) -> Option<Self> {
        let mut next = Some(error);
        while let Some(error) = next {
            if let Some(fault) = error.downcast_ref::<Self>() {
                return Some(fault.clone());
            }
            let text = error.to_string();
            if let Some(fault) = LATER.iter().find(|fault| fault.to_string() == text) {
                return Some(fault.clone());
            }
            next = error.source();
        }
        None
    }

    /// The next step for the user.
    #[must_use]
    pub fn hint(&self) -> &'static str {
        match self {
            Self::Expired(_) => {
                "renew the certificate on that machine; a running daemon reads new files by itself, and a \
                 worker that was off for more than 30 days has to join again"
            }
            Self::NotYetValid(_) => "set the clocks of both machines, for example with NTP",
            Self::UnknownAuthority(_) => "set tls.ca to the CA that issued the certificates of the cluster",
            Self::WrongName(_) => {
                "connect to an address that the certificate names, or issue it again with this address as \
                 subjectAltName"
            }
            Self::WithoutUsage(_) => "issue it again with extendedKeyUsage=serverAuth,clientAuth",
            Self::NoCertificate | Self::NoTls | Self::NeedsTls => {
                "use certificates on both sides or on neither; a daemon has them in tls.ca, tls.certificate \
                 and tls.key, and the `muster` command in [contexts.NAME.tls] of contexts.toml, which \
                 `muster context create --tls-ca FILE` writes; with MUSTER_ADDRESS, set MUSTER_TLS_CA to the \
                 file of the CA"
            }
            Self::Rejected(_) => {
                "renew the certificate of this machine, or request one from the CA of the cluster with \
                 extendedKeyUsage=clientAuth"
            }
            Self::Own(error) => error.hint(),
        }
    }
}
