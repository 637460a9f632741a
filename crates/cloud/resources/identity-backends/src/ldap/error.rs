//! The failures of directories, and the reasons for which they refuse a person.

use std::time::Duration;

use identity::directory::{MirrorError, SettingsError};

use crate::tls::TlsError;

/// The result codes of RFC 4511 that have a treatment of their own.
pub(super) mod code {
    pub(in crate::ldap) const OPERATIONS_ERROR: u32 = 1;
    pub(in crate::ldap) const TIME_LIMIT: u32 = 3;
    pub(in crate::ldap) const SIZE_LIMIT: u32 = 4;
    pub(in crate::ldap) const REFERRAL: u32 = 10;
    pub(in crate::ldap) const ADMIN_LIMIT: u32 = 11;
    pub(in crate::ldap) const NO_SUCH_OBJECT: u32 = 32;
    pub(in crate::ldap) const INVALID_DN: u32 = 34;
    pub(in crate::ldap) const NO_ACCESS: u32 = 50;
    pub(in crate::ldap) const BUSY: u32 = 51;
    pub(in crate::ldap) const UNAVAILABLE: u32 = 52;
    pub(in crate::ldap) const OTHER: u32 = 80;
}

/// One server has failed. Texts from the server are quoted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ServerError {
    /// The connection was refused or lost.
    #[error("the connection failed ({0}). Check the URL, the server and the firewall")]
    Connection(String),
    /// It is too slow.
    #[error("it did not finish its response within {}. Check the server and the firewall", world::duration::describe(*.0))]
    Timeout(Duration),
    /// The handshake has failed.
    #[error(
        "TLS failed ({0}). Give the CA of the server's certificate (--ca-file), use a host name from its \
         subjectAltName, and check that the port fits the URL's scheme"
    )]
    Tls(String),
    /// It has no StartTLS.
    #[error("it does not accept StartTLS. Give the server a certificate, or use ldaps://")]
    StartTls,
    /// A file with CAs cannot be read.
    #[error("the CA file {path:?} cannot be read ({cause}). Install it on every control host, or use --ca-file")]
    CaFile {
        /// The configured path.
        path: String,
        /// The system's error.
        cause: String,
    },
    /// The CAs are unusable.
    #[error(transparent)]
    Ca(#[from] TlsError),
    /// A bind was refused.
    #[error("it refused the bind as {dn:?} (result {code} {text:?}). Check the bind DN and its password")]
    Bind {
        /// The account.
        dn: String,
        /// The result code.
        code: u32,
        /// The server's message.
        text: String,
    },
    /// A search did not end with success.
    #[error("the search below {base:?} failed (result {code} {text:?}). {}", suggest_fix(*.code))]
    Search {
        /// Its base.
        base: String,
        /// The result code.
        code: u32,
        /// The server's message.
        text: String,
    },
    /// A response violates the protocol.
    #[error("its response is not valid LDAP. Check the URL's port")]
    Malformed,
    /// A list exceeds the memory that a pass may use.
    #[error("it has too many users, groups or memberships. Select fewer with user_filter and group_filter")]
    TooLarge,
}

fn suggest_fix(result: u32) -> &'static str {
    match result {
        code::TIME_LIMIT => "Raise the server's time limit for the bind account",
        code::SIZE_LIMIT | code::ADMIN_LIMIT => {
            "Raise the server's size limit for the bind account (OpenLDAP: size.prtotal=unlimited), or lower page_size"
        }
        code::REFERRAL => "The base is on another server, and referrals are not followed: correct the base or the URL",
        code::NO_SUCH_OBJECT => "The base does not exist, or the bind account may not read it",
        code::INVALID_DN => "Write the base as a DN, such as dc=example,dc=com",
        code::OPERATIONS_ERROR | code::NO_ACCESS => "Use a bind account that may read the base",
        _ => "See the server's log",
    }
}

/// A server, and its failure.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{server}: {error}")]
pub struct ServerFailure {
    /// Its URL.
    pub server: String,
    /// The failure.
    pub error: ServerError,
}

/// A directory cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LdapError {
    /// The settings are invalid or incomplete.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// A filter of the settings is malformed.
    #[error("the LDAP option {0} is not a valid filter: write it as in (&(department=IT)(!(title=Guest)))")]
    Filter(&'static str),
    /// Every server has failed.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))]
    Servers(Vec<ServerFailure>),
    /// The server does not name a single base.
    #[error("the server names the bases {0:?}, and not exactly one: choose the base with --base")]
    NoBase(Vec<String>),
    /// The settings select no user.
    #[error(
        "no entry below {base:?} matches {filter:?} and has the attributes {attributes:?}. Check the base, the filter \
         and the bind account's permissions"
    )]
    NoUsers {
        /// The base of users.
        base: String,
        /// Their filter.
        filter: String,
        /// The attributes with the name and the id.
        attributes: Vec<String>,
    },
    /// Several groups have the name.
    #[error("several groups have this name: give one of the DNs {0:?}")]
    AmbiguousGroup(Vec<String>),
    /// The pass must begin again.
    #[error("another synchronization or a change of the settings has intervened: try again")]
    Superseded,
    /// The store has failed, or the domain has no directory.
    #[error(transparent)]
    Identity(#[from] identity::Error),
}

impl From<MirrorError> for LdapError {
    fn from(error: MirrorError) -> LdapError {
        match error {
            MirrorError::Superseded => LdapError::Superseded,
            MirrorError::Identity(error) => LdapError::Identity(error),
        }
    }
}

/// The reason why a person cannot log in. Only operators see it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// No entry has the name.
    #[error("no entry has this name in the attribute {0}. Check the name, and the bind account's permissions")]
    NoEntry(String),
    /// The entry is not below the base of users.
    #[error("the entry is outside the base of users. Move it, or change user_tree_dn or query_scope")]
    OutsideTree,
    /// The entry does not match the filter of users.
    #[error("the entry does not match the filter {0:?}. Change the entry, user_filter or user_objectclass")]
    Filtered(String),
    /// Several entries have the name or the id.
    #[error("the entries {0:?} have the same name or id. Rename one, or exclude it with a filter")]
    Ambiguous(Vec<String>),
    /// The entry has no name or no id.
    #[error("the entry has no usable attribute {0}. Add it, let the bind account read it, or choose another attribute")]
    MissingAttribute(String),
    /// The account is disabled or has expired.
    #[error("the account is disabled by the attribute {0}. Enable it in the directory")]
    Disabled(String),
    /// A user of another source has the name.
    #[error("a local user of the domain has this name, and takes precedence. Rename the local user")]
    LocalUser,
    /// The password would make the bind anonymous.
    #[error("the password is empty")]
    EmptyPassword,
    /// The bind was refused.
    #[error("{reason} (result {code} {text:?})", reason = describe_bind_refusal(.text))]
    Password {
        /// The result code.
        code: u32,
        /// The server's message.
        text: String,
    },
}

impl Refusal {
    /// The reason for the audit log.
    pub(super) fn reason(&self) -> &'static str {
        match self {
            Refusal::NoEntry(_) | Refusal::OutsideTree | Refusal::Filtered(_) => "the directory has no such user",
            Refusal::Ambiguous(_) => "several entries of the directory have the user's name or id",
            Refusal::MissingAttribute(_) => "the directory's entry has no usable name or id",
            Refusal::Disabled(_) => "the account is disabled in the directory",
            Refusal::LocalUser => "a user of another source has the name or id",
            Refusal::EmptyPassword => "the password is empty",
            Refusal::Password { text, .. } => describe_bind_refusal(text),
        }
    }
}

/// Active Directory states the cause as a Windows error code in its message.
fn describe_bind_refusal(text: &str) -> &'static str {
    match text.split_once("data ").and_then(|(_, rest)| rest.get(..3)) {
        Some("532" | "773") => "the password has expired, and must be changed in the directory",
        Some("775") => "the account is locked out in the directory",
        Some("530" | "531") => "the directory does not permit a login at this time or from this host",
        Some(_) | None => "the directory refused the password",
    }
}
