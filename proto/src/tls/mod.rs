//! TLS of all connections: the certificates of this process, the handshakes of both sides, and the
//! reasons why they fail.
//!
//! [`Certificates`] are read once for each process and are shared by all connections. [`renew`]
//! reads them again, so that a daemon uses renewed files without a restart. Limits, keep-alive and
//! everything above TLS are in [`crate::channel`].
//!
//! The files belong to the operator, or the cluster has issued them for this machine
//! ([`MachineKey`]).

pub mod accept;
mod certificates;
mod choose;
mod connect;
#[cfg(test)]
mod dates_test;
mod fault;
mod machine;
mod server_stream;
mod stream;
#[cfg(test)]
mod tls_test;
mod verify;

pub use accept::accept;
pub use certificates::{
    CertificateError, Certificates, Usage, Validity, ends_first, is_ending, refresh, renew,
};
pub(crate) use connect::Dialer;
pub use fault::Fault;
pub use machine::{AuthorityHash, MachineIdentity, MachineKey, MachineRole, WORKER_NAME, write_file};
pub use server_stream::{Connection, ServerStream};
pub use verify::AUTHORITY_NAME;

use muster_model::values::rfc3339::rfc3339;

/// A time in seconds since 1970 as a text for people, such as `2026-11-23 11:05 UTC`.
#[must_use]
pub fn date(seconds: u64) -> String {
    let ms = i64::try_from(seconds).unwrap_or(i64::MAX).saturating_mul(1_000);
    let text = rfc3339(ms);
    format!("{} UTC", text.get(..16).unwrap_or(&text).replace('T', " "))
}
