//! Identity: domains, projects, users, groups, roles, role assignments and tokens.
//!
//! The state is a set of small records in the store. Tokens are signed, and any process verifies them against its own
//! view of those records, without a remote call. A token carries user, scope and expiry; rights are always read from
//! the records, so no revocation lists are distributed: tokens lose any right that their user loses.
//!
//! - [`Identity`]: the handle; `commit`: its transactions; [`ops`]: its operations; [`bootstrap`]: a cloud's initial records.
//! - [`record`]: stored records. [`index`]: their indexes. [`rights`]: effective roles, pure.
//! - [`privilege`]: escalation checks for domain managers, pure. [`relevance`]: which users a change affects, pure.
//! - [`operators`]: the operator role, and its protection from administrators.
//! - [`image_limits`]: image quotas, which identity stores.
//! - [`import`]: the records of another cloud, with their ids.
//! - [`mapping`]: the rules that turn a provider's claims into a user, groups and projects, pure.
//! - [`login`]: authentication and token issuance.
//! - [`federation`]: logins through identity providers. [`external`]: the ids of external users. `authorization`: the end
//!   of their access.
//! - [`directory`]: the settings of LDAP directories, and the records that mirror them.
//! - [`verify`]: from a token to a [`auth::Caller`], all that the rest of the product sees.
//! - [`mod@reference`]: ties a record to the rights of the token that created it.
//! - [`signing`]: this process's signing key. [`keys`]: all public keys, and their rotation.
//! - `generation`: revocation by counters. `key_clock`, `clock_watch`: expiry that a wrong clock cannot undo.
//! - [`token`]: token encoding, pure. [`password`]: argon2id on dedicated threads.
//! - [`signature`]: verifies requests signed with stored credentials, pure. [`spelling`]: names in another letter case.
//!
//! Deliberately absent: HTTP, JSON, and policy: callers ask [`auth::Caller`] for roles and scope, and decide.

mod authorization;
pub mod bootstrap;
mod cache;
mod check;
mod clock_watch;
mod commit;
pub mod directory;
mod error;
pub mod external;
pub mod federation;
mod gather;
mod generation;
pub mod image_limits;
pub mod import;
pub mod index;
mod key_clock;
pub mod keys;
mod ledger_limits;
pub mod login;
mod login_error;
pub mod mapping;
mod operator_access;
mod operator_guard;
pub mod operators;
pub mod ops;
mod passcode_limiter;
pub mod password;
pub mod privilege;
pub mod record;
pub mod reference;
pub mod region;
pub mod relevance;
mod remove;
mod request_rights;
pub mod rights;
mod service;
pub mod signature;
pub mod signing;
pub mod spelling;
pub mod token;
mod totp;
mod trust;
pub mod verify;

#[cfg(test)]
mod tests;

pub use bootstrap::BootstrapParams;
pub use error::Error;
pub use index::indexes;
pub use password::Passwords;
pub use record::catalog::REGION;
pub use service::{Identity, PeerRevisions, ProjectHook, UserCleanup};
pub use signing::{Signer, SigningKey};
pub use token::TOKEN_SPAN_MAX;
pub use verify::VerifiedToken;

store::tables! {
    /// All tables of this crate.
    pub TABLES:
        record::NameClaim, record::Epoch, record::Region, record::OperatorPass, record::OperatorRole,
        record::RegisteredLimit, record::Limit, record::DomainConfig, record::DirectoryState, record::Consumer,
        record::Service, record::Endpoint, record::EndpointGroup, record::ProjectEndpoint,
        record::IdentityProvider, record::Mapping,
        record::Role, record::Implication,
        record::Grant, record::Membership, record::Domain, record::Project, record::User, record::Group,
        record::ApplicationCredential, record::UserCredential, record::FailedLogins, record::AccessRules, record::Trust,
        record::Authorization, record::TokenKey, record::TokenKeySet, record::RevokedToken, record::ImportMark
}
