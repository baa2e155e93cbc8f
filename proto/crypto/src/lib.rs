//! The cryptography of all TLS connections. It is that of ring, which needs no other tool to build.

use rustls::crypto::CryptoProvider;

/// The algorithms for a configuration of rustls.
#[must_use]
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but deny.toml rules out aws-lc")]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Makes [`provider`] the default of the process, which reqwest and tonic need. Further calls change nothing.
pub fn install() {
    let _ = provider().install_default();
}
