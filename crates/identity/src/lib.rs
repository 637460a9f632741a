//! Who may do what: domains, projects, users, groups, roles and their assignments, and the tokens that speak of them.
//!
//! Think of a handful of small records in the store, and of signed tokens that any process verifies from its own view of
//! those records, without asking anyone. A token says who, where and until when; rights are always read from the
//! records, so there are no revocation lists to distribute: what a user loses, its tokens lose.
//!
//! - [`Identity`]: the handle; [`ops`]: what can be asked of it; [`bootstrap`]: what a cloud starts with.
//! - [`record`]: what is stored. [`index`]: by what it is found. [`rights`]: what follows from it, pure.
//! - [`beyond`]: what reaches beyond a domain, pure. [`concern`]: whose business a change is, pure.
//! - [`access`]: which requests an application credential may make, pure.
//! - [`ledger`]: the port to those who count what projects have. [`kept`]: limits of what images count, which are kept here.
//! - [`login`]: getting a token, with all that a user may have to prove for it.
//! - [`verify`]: from a token to a [`Caller`], all that the rest of the product sees.
//! - [`signing`]: the key that this process signs with. [`keys`]: the public halves of all, and their rotation.
//! - [`token`]: tokens as bytes, pure. [`password`]: argon2id on threads of its own.
//! - [`vault`]: encrypts the credentials that users keep here. [`signature`]: requests that were signed with them, pure.
//!
//! Deliberately absent: HTTP, JSON, and policy: callers ask [`Caller`] for roles and scope, and decide.

pub mod access;
pub mod beyond;
pub mod bootstrap;
mod cache;
pub mod caller;
mod check;
pub mod concern;
mod counted;
mod error;
mod gather;
pub mod index;
pub mod kept;
pub mod keys;
pub mod ledger;
pub mod login;
pub mod name;
pub mod ops;
pub mod password;
pub mod record;
mod remove;
pub mod rights;
mod service;
pub mod signature;
pub mod signing;
pub mod token;
mod totp;
mod trust;
pub mod vault;
pub mod verify;

#[cfg(test)]
mod tests;

pub use bootstrap::BootstrapParams;
pub use caller::{AuthError, Caller, NoProject, NotPermitted, ProjectScope};
pub use error::Error;
pub use index::indexes;
pub use ledger::Ledger;
pub use name::{BadName, DomainId, GroupId, ProjectId, RoleId, UserId};
pub use password::Passwords;
pub use service::{HangingOnUser, Identity, TOKEN_SPAN_MAX};
pub use signing::{Signer, SigningKey};
pub use vault::Vault;
pub use verify::Verified;

store::tables! {
    /// All tables of this crate.
    pub TABLES:
        record::NameClaim, record::Epoch, record::Region, record::OperatorPass,
        record::RegisteredLimit, record::Limit, record::DomainConfig, record::Consumer,
        record::Service, record::Endpoint, record::EndpointGroup, record::ProjectEndpoint,
        record::Role, record::Implication,
        record::Grant, record::Membership, record::Domain, record::Project, record::User, record::Group,
        record::ApplicationCredential, record::UserCredential, record::FailedLogins, record::AccessRules, record::Trust,
        record::TokenKey, record::TokenKeySet, record::RevokedToken
}
