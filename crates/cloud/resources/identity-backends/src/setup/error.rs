//! The causes for which a set-up fails.

use store::{CommitError, DecideError};

use crate::ldap::LdapError;
use crate::oidc::OidcError;

/// A request was refused or interrupted. The messages are for operators.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages document the variants")]
pub enum SetupError {
    #[error("there is no identity provider {0:?}. `mainstay sso list` names them, and `mainstay sso add` adds one")]
    UnknownProvider(String),
    #[error("there is no directory {0:?}. `mainstay ldap list` names them, and `mainstay ldap add` adds one")]
    UnknownDirectory(String),
    #[error("the LDAP settings of {0:?} are from an earlier release, and inactive. `mainstay ldap add` replaces them")]
    DormantDirectory(String),
    #[error("the cell has no directory. Add one with `mainstay ldap add`")]
    NoDirectory,
    #[error("the cell has {0} directories. Name one of `mainstay ldap list`")]
    AmbiguousDirectory(usize),
    #[error("{name:?} exists already, for {server}. Choose another name, or change it with `mainstay {command} set`")]
    NameTaken { name: String, server: String, command: &'static str },
    #[error(
        "the domain {0:?} belongs to other users. Choose another name; a grant can name its projects as DOMAIN/PROJECT"
    )]
    DomainTaken(String),
    #[error("the removal of {0:?} is incomplete. Repeat `mainstay sso remove` first")]
    Removing(String),
    #[error("{0} is missing")]
    Missing(&'static str),
    #[error(
        "the stored client secret is not sent to a new issuer or with a new CA. Enter it again (--client-secret-file)"
    )]
    SecretNeeded,
    #[error("the lifetime {0:?} is invalid. Use whole minutes from 1m to 365d, with a unit, such as 12h")]
    Lifetime(String),
    #[error("the claims are not a JSON object: {0}")]
    Claims(serde_json::Error),
    #[error(
        "the mapping {0:?} is hand-written, and this change needs other rules. Edit it with `openstack mapping set`, or \
         discard it with --replace-mapping and all grants"
    )]
    CustomMapping(String),
    #[error(
        "the mapping {mapping:?} is also used by the provider {provider:?}. Give that provider its own mapping first"
    )]
    SharedMapping { mapping: String, provider: String },
    #[error(
        "the mapping {0:?} identifies people in a way that a generated one cannot, so they would become new users without their \
         roles. Edit it with `openstack mapping set`, or add the provider under another name"
    )]
    OtherIdentities(String),
    #[error(
        "with these settings, {count} of the domain's {kind}s would get new ids, and lose their roles. Name the attribute of their \
         ids with --option {kind}_id_attribute=NAME; that also confirms a change"
    )]
    OtherIds { kind: &'static str, count: usize },
    #[error(
        "these settings could admit any account of the provider, also other customers of a public platform. Name yours, \
         as in --require repository=OWNER/NAME or --require hd=example.com, or confirm with --allow-everyone"
    )]
    OpenAdmission,
    #[error("the generated mapping is refused: {0} For many hundreds of groups, write one that maps them by name")]
    Rules(identity::mapping::RuleError),
    #[error("{0:?} would be compared literally. List each value, or use a wider claim such as repository_owner")]
    Wildcard(String),
    #[error("there is no role {name:?}. Use one of {known:?}")]
    UnknownRole { name: String, known: Vec<String> },
    #[error("the role admin on a personal project would let every user administer the whole cloud. Use member")]
    PersonalAdmin,
    #[error(
        "there is no project {0:?}. Write one NAME, DOMAIN/NAME with an existing domain, or an existing project's id"
    )]
    UnknownProject(String),
    #[error(
        "the project {old:?} was renamed to {new:?}. Use that name, or create a new project with `openstack` first"
    )]
    RenamedProject { old: String, new: String },
    #[error("{0:?} cannot name a project. Use 1 to 64 printable characters, and one grant for each project")]
    ProjectName(String),
    #[error("there is no group {0:?}. `mainstay sso show` lists the groups with their rights")]
    UnknownGroup(String),
    #[error("the directory has no group {0:?}. Check the name or DN, the base and the group filter")]
    UnknownDirectoryGroup(String),
    #[error("{0:?} cannot name a group here. Write the name of one group, as the provider or directory has it")]
    GroupName(String),
    #[error("the request has contradictory rights for the group {0:?}. Remove one of them")]
    Contradiction(String),
    #[error(
        "the user {user:?} was added to the group {group:?} by hand, and would become an operator too. Remove that \
         member, or use `mainstay operator add --group`"
    )]
    ForeignMember { group: String, user: String },
    #[error("another request is changing the same records. Repeat this one")]
    Conflict,
    #[error("the settings are stored, but the synchronisation has failed: {0}. Then repeat this request")]
    FirstSync(LdapError),
    #[error(transparent)]
    Oidc(#[from] OidcError),
    #[error(transparent)]
    Ldap(#[from] LdapError),
    #[error(transparent)]
    Identity(identity::Error),
}

impl From<identity::Error> for SetupError {
    fn from(error: identity::Error) -> SetupError {
        // A step creates only records that were absent when it looked.
        if matches!(error, identity::Error::Duplicate { .. }) {
            SetupError::Conflict
        } else if let identity::Error::Undecided(DecideError::Refused(CommitError::Invalid(invalid))) = &error {
            // Only this text has the cause, such as an unfinished upgrade.
            SetupError::Identity(identity::Error::Invalid(invalid.refusal()))
        } else {
            SetupError::Identity(error)
        }
    }
}

impl From<store::DecodeError> for SetupError {
    fn from(error: store::DecodeError) -> SetupError {
        SetupError::Identity(error.into())
    }
}

impl From<SetupError> for rpc::Error {
    fn from(error: SetupError) -> rpc::Error {
        // Names and the responses of servers reach a terminal.
        let reason = telemetry::problems::printable(&error.to_string());
        let is_interrupted = matches!(
            error,
            SetupError::Identity(
                identity::Error::Read(_)
                    | identity::Error::Undecided(DecideError::Unknown(_) | DecideError::Unreadable(_))
            )
        );
        // Earlier steps may have been committed, so this is never a plain "not now".
        if is_interrupted {
            rpc::Error::unknown(format!("{reason}. Repeat the request"))
        } else {
            rpc::Error::no(reason)
        }
    }
}

#[cfg(test)]
mod tests {
    use store::{Key, TxnError};

    use super::*;

    #[test]
    fn refused_format_names_the_command() {
        let refused = CommitError::Invalid(TxnError::NeedsFormat { key: Key::MARK, format: 4 });
        let error = SetupError::from(identity::Error::Undecided(DecideError::Refused(refused)));
        assert!(error.to_string().contains("`mainstay upgrade finish`"), "{error}");
    }
}
