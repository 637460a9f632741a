//! The set-up of company logins, behind `mainstay sso`, `mainstay ldap` and the console's forms.
//!
//! It has no record of its own: it writes those that Keystone's API would. A request is validated first, and then applied
//! in idempotent steps with ids that are derived from names. So a repetition completes an interrupted request, and two
//! cells get the same ids.
//!
//! - [`SsoSetup`]: providers. `policy`: their generated mapping, pure. [`LdapSetup`]: directories.
//! - [`NeighbourSetup`]: the logins and endpoints of services beside the cell.
//! - `access`: the rights of groups. `report`: the result of a test. `snippets`: settings for clients. `service`: the RPCs.
//!
//! Out of scope: authorization. Only operators may reach it.

mod access;
mod error;
mod identities;
mod ldap;
mod neighbours;
mod policy;
mod report;
mod service;
mod snippets;
mod sso;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use identity::Identity;

pub use self::error::SetupError;
pub use self::ldap::LdapSetup;
pub use self::neighbours::NeighbourSetup;
pub use self::policy::EVERYONE;
pub use self::snippets::PublicUrlSource;
pub use self::sso::SsoSetup;
use crate::ldap::Directories;

/// Both kinds of set-up, in one API process.
#[derive(Clone)]
pub struct Setup {
    /// OpenID Connect providers.
    pub sso: SsoSetup,
    /// LDAP directories.
    pub ldap: LdapSetup,
}

impl Setup {
    /// Starts no task.
    pub fn new(identity: &Arc<Identity>, directories: &Arc<Directories>, public_url: PublicUrlSource) -> Setup {
        Setup {
            sso: SsoSetup { identity: Arc::clone(identity), public_url: Arc::clone(&public_url) },
            ldap: LdapSetup { identity: Arc::clone(identity), directories: Arc::clone(directories), public_url },
        }
    }
}
