//! The errors of a federated login. Values from claims are quoted, so they cannot forge lines of a log or a terminal.

use store::{DecodeError, ReadError};

use crate::error::Error;
use crate::login::LoginError;
use crate::mapping::MappingError;

/// A federated login failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FederationError {
    /// The claims are authentic, but give no access.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// A failure that any login can have.
    #[error(transparent)]
    Login(#[from] LoginError),
}

/// The reason why authentic claims give no access. The authenticated person may see it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The provider is not usable.
    #[error("the identity provider is disabled, or has no such protocol")]
    Provider,
    /// The issuer is not among the provider's remote ids.
    #[error("the token's issuer is not a remote id of the identity provider; correct its remote ids")]
    RemoteId,
    /// The protocol's mapping was deleted.
    #[error("the mapping of the protocol was deleted; create it again, or select another one")]
    NoMapping,
    /// The rules yield no user.
    #[error(transparent)]
    Mapping(MappingError),
    /// The mapping names a record that must exist.
    #[error("the mapping names the {kind} {name:?}, which does not exist; create it, or correct the mapping")]
    Missing {
        /// The kind of record.
        kind: &'static str,
        /// Its name or id.
        name: String,
    },
    /// A mapped value cannot be stored.
    #[error("the mapped {field} is blank or longer than {max} characters; map it from another claim")]
    BadValue {
        /// The attribute.
        field: &'static str,
        /// Its maximum length.
        max: usize,
    },
    /// The user or its domain is disabled.
    #[error("the {kind} {name:?} is disabled; an administrator can enable it")]
    Disabled {
        /// The kind of record.
        kind: &'static str,
        /// Its name.
        name: String,
    },
    /// The derived id belongs to a user of another provider or directory.
    #[error("a user of another source has the id {0:?} in this domain; give the identity provider its own domain")]
    IdTaken(String),
    /// Other users hold both the name and its substitute.
    #[error("another user has the name {0:?}; rename or delete that user")]
    NameTaken(String),
    /// A rule for local users names a federated one.
    #[error("the user {0:?} is federated; map it with the type \"ephemeral\"")]
    NotLocal(String),
    /// The user or a group has an operator role that does not list this provider.
    #[error(
        "{0:?} has the operator role, which this identity provider may not confer; an operator can allow that with \
         `mainstay operator add --provider`"
    )]
    Operator(String),
    /// The mapping yields more groups and roles than a user can have.
    #[error("the mapping yields more than {0} groups and roles; filter them with a whitelist")]
    TooManyRights(usize),
    /// Logins may create no more records of this kind.
    #[error("there are too many {0}; delete some, or raise the setting identity.federated_users_max")]
    Limit(&'static str),
}

impl Refusal {
    /// The reason without any value, for the audit log.
    pub fn reason(&self) -> &'static str {
        match self {
            Refusal::Provider => "the identity provider is disabled, or has no such protocol",
            Refusal::RemoteId => "the issuer is not a remote id of the identity provider",
            Refusal::NoMapping => "the protocol's mapping was deleted",
            Refusal::Mapping(_) => "no mapping rule yields a user",
            Refusal::Missing { .. } => "the mapping names a missing user, group, role or domain",
            Refusal::BadValue { .. } => "a mapped name or id is blank or too long",
            Refusal::Disabled { .. } => "the user or its domain is disabled",
            Refusal::IdTaken(_) | Refusal::NameTaken(_) => "another user has the mapped id or name",
            Refusal::NotLocal(_) => "the mapped local user is federated",
            Refusal::Operator(_) => "the identity provider may not log operators in",
            Refusal::TooManyRights(_) => "the mapping yields too many groups and roles",
            Refusal::Limit(_) => "the limit of federated users or projects is reached",
        }
    }
}

impl From<FederationError> for LoginError {
    fn from(error: FederationError) -> LoginError {
        match error {
            FederationError::Refused(refusal) => LoginError::Refused(refusal.reason()),
            FederationError::Login(error) => error,
        }
    }
}

impl From<Error> for FederationError {
    fn from(error: Error) -> FederationError {
        FederationError::Login(error.into())
    }
}

impl From<DecodeError> for FederationError {
    fn from(error: DecodeError) -> FederationError {
        FederationError::Login(error.into())
    }
}

impl From<ReadError> for FederationError {
    fn from(error: ReadError) -> FederationError {
        FederationError::Login(error.into())
    }
}
