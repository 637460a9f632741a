//! Clients of external identity services: OpenID Connect providers and LDAP directories.

pub mod ldap;
pub mod oidc;
pub mod setup;
mod tls;
mod wait_limit;

pub use tls::{TlsError, client_config};
pub use wait_limit::{TooManyWaiting, WaitLimit, WaitPermit};
