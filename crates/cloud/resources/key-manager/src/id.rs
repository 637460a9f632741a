//! The ids of secrets and containers, and the URLs by which clients name them.

use std::fmt;
use std::str::FromStr;

world::uuid_id! {
    /// The id of a secret.
    pub struct SecretId;
}

world::uuid_id! {
    /// The id of a container.
    pub struct ContainerId;
}

world::uuid_id! {
    /// The id of an order.
    pub struct OrderId;
}

/// A secret or a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reference {
    /// A secret.
    Secret(SecretId),
    /// A container.
    Container(ContainerId),
}

/// A text names no secret or container. It is not quoted, since it may be a key that was pasted by mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a reference is a URL that ends with /secrets/ID or /containers/ID, as `openstack secret list` shows it")]
pub struct InvalidReference;

impl FromStr for Reference {
    type Err = InvalidReference;

    /// The host is ignored: a cell has several addresses, and they can change. A bare id names a secret.
    fn from_str(text: &str) -> Result<Reference, InvalidReference> {
        let mut segments = text.trim().trim_end_matches('/').rsplit('/');
        let id = segments.next().unwrap_or_default();
        let parsed = match segments.next() {
            None | Some("secrets") => id.parse().map(Reference::Secret),
            Some("containers") => id.parse().map(Reference::Container),
            Some(_) => return Err(InvalidReference),
        };
        parsed.map_err(|_| InvalidReference)
    }
}

/// Barbican's name for it, at the start of a sentence.
impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reference::Secret(id) => write!(f, "Secret {id}"),
            Reference::Container(id) => write!(f, "Container {id}"),
        }
    }
}
