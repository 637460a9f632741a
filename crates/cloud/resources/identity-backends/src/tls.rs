//! The TLS configuration for connections to providers and directories.

use std::sync::Arc;

use rpc::authorities;
use rustls::ClientConfig;

/// There is no CA to verify a server with.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TlsError {
    /// The configured text has none.
    #[error("the configured CA contains no usable certificate. Set one in PEM format")]
    NoCertificate,
    /// The system's list cannot be read.
    #[error("cannot read the system's CAs: {0}")]
    SystemRoots(String),
}

/// Trusts only the CAs in `ca_pem`, or the system's if it is empty. Those are read at each call, so a new one needs no restart.
pub fn client_config(ca_pem: &str) -> Result<Arc<ClientConfig>, TlsError> {
    let roots = if ca_pem.trim().is_empty() {
        authorities::system_roots().map_err(|error| TlsError::SystemRoots(error.to_string()))?
    } else {
        Some(authorities::of(ca_pem.as_bytes())).filter(|roots| !roots.is_empty()).ok_or(TlsError::NoCertificate)?
    };
    Ok(Arc::new(rpc::web::trust(roots)))
}
