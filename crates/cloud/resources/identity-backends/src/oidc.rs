//! The OpenID Connect client: it turns a bearer token or an authorization code into verified claims.
//!
//! - [`Provider`]: the client of one provider; `code_flow`: its browser logins; [`Registry`]: all clients of a process.
//! - `discovery`: the cached metadata and keys. `transport`: bounded HTTP requests.
//! - `jwt`, `crypto`: signatures. `claims`: issuer, audience, time and type. All three are pure.
//!
//! Out of scope: mappings, users and the cell's own tokens, which are in `identity`; refresh tokens; logout at the provider.

mod claims;
mod code_flow;
mod crypto;
mod discovery;
mod error;
mod jwt;
mod provider;
mod registry;
mod transport;

pub use claims::Claims;
pub(crate) use claims::check_user;
pub(crate) use code_flow::join_scopes;
pub use code_flow::{CodeFlow, CodeResponse, redirect_uri, start_url};
pub use discovery::{Discovery, Metadata};
pub use error::{OidcError, Outage, Refusal};
pub use jwt::{Jwt, PublicKey, unverified_claims};
pub use provider::{Provider, ProviderConfig};
pub(crate) use registry::PROTOCOL;
pub use registry::{Registry, find_browser_protocol};
