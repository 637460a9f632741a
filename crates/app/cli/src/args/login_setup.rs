//! Arguments of `mainstay sso` and `mainstay ldap`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use daemon::flag_values::parse_switch;
use identity_backends::setup::EVERYONE;
use proto::operator::v1 as wire;

use super::ClientArgs;

#[derive(Debug, Args)]
pub struct SsoArgs {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: SsoCommand,
}

#[derive(Debug, Subcommand)]
pub enum SsoCommand {
    /// Check a provider, and create its domain, mapping, groups, projects and grants. It is safe to repeat.
    Add(Box<ProviderFlags>),
    /// List the providers.
    List,
    /// Show a provider's settings and grants, and the settings for clients.
    Show {
        /// The provider.
        name: String,
    },
    /// Change a provider's settings, or add and revoke grants.
    Set(Box<ProviderChanges>),
    /// Remove a provider with its users and their credentials. Projects remain.
    Remove {
        /// The provider.
        name: String,
    },
    /// Explain a login, or only check the provider. Fails unless the login would have a role.
    Test(ProviderTest),
}

#[derive(Debug, Args)]
pub struct ProviderFlags {
    /// The provider's name in the cell, and that of its domain.
    pub name: String,
    /// The issuer, or the URL of its discovery document.
    #[arg(long, value_name = "URL")]
    pub issuer: Option<String>,
    /// The cell's client at the provider. A CI platform has only an audience.
    #[arg(long, value_name = "ID")]
    pub client_id: Option<String>,
    /// The file with the client's secret; `-` is standard input or a prompt.
    #[arg(long, value_name = "FILE")]
    pub client_secret_file: Option<PathBuf>,
    /// The client has no secret.
    #[arg(long, conflicts_with = "client_secret_file")]
    pub public_client: bool,
    /// A public client for command lines. It is stored as the first audience.
    #[arg(long, value_name = "ID")]
    pub cli_client_id: Option<String>,
    /// A further audience of tokens. Repeatable; replaces the stored list.
    #[arg(long)]
    pub audience: Vec<String>,
    /// A scope besides openid, profile and email. Repeatable; replaces the stored list.
    #[arg(long)]
    pub scope: Vec<String>,
    /// The provider's CA certificates (PEM or DER), instead of the host's.
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    #[command(flatten)]
    pub grants: GrantFlags,
    /// Admit only logins with this claim. Repeatable; values of the same claim are alternatives.
    #[arg(long, value_name = "CLAIM=VALUE", value_parser = parse_condition)]
    pub require: Vec<wire::ClaimCondition>,
    /// Confirm that every account of the provider may log in.
    #[arg(long)]
    pub allow_everyone: bool,
    /// The claim with the user's groups, such as roles or `realm_access.roles`. Default: groups.
    #[arg(long, value_name = "CLAIM")]
    pub groups_claim: Option<String>,
    /// The claim with the user's name. Default: `preferred_username`, or sub for a CI platform.
    #[arg(long, value_name = "CLAIM")]
    pub user_claim: Option<String>,
    /// Create a project for each admitted user, with this role or member.
    #[arg(long, value_name = "ROLE", num_args = 0..=1, default_missing_value = "member")]
    pub personal_project: Option<String>,
    /// The claim that names personal projects. Users must be unable to change it. Default: sub.
    #[arg(long, value_name = "CLAIM")]
    pub personal_project_claim: Option<String>,
    /// How long access lasts after a user's latest login, such as 12h or 7d.
    #[arg(long)]
    pub lifetime: Option<String>,
    /// The provider's label on the login page.
    #[arg(long)]
    pub description: Option<String>,
    /// Discard a hand-written mapping.
    #[arg(long)]
    pub replace_mapping: bool,
}

#[derive(Debug, Args)]
pub struct ProviderChanges {
    #[command(flatten)]
    pub flags: ProviderFlags,
    #[command(flatten)]
    pub revocations: RevokeFlags,
    /// Remove a condition of --require. Repeatable.
    #[arg(long, value_name = "CLAIM=VALUE", value_parser = parse_condition)]
    pub drop_require: Vec<wire::ClaimCondition>,
    /// End personal projects. They remain, but each user loses the role at the next login.
    #[arg(long, conflicts_with = "personal_project")]
    pub no_personal_project: bool,
    /// Whether logins are accepted. Disabling ends all sessions.
    #[arg(long, value_name = "BOOLEAN", value_parser = parse_switch)]
    pub enabled: Option<bool>,
}

#[derive(Debug, Args)]
pub struct ProviderTest {
    /// The provider.
    pub name: String,
    /// The file with an access token or ID token; `-` is standard input.
    #[arg(long, value_name = "FILE", group = "source")]
    pub token_file: Option<PathBuf>,
    /// The file with claims as a JSON object; `-` is standard input.
    #[arg(long, value_name = "FILE", group = "source")]
    pub claims_file: Option<PathBuf>,
    /// Log in at the provider, with a browser on any machine (device flow).
    #[arg(long, group = "source")]
    pub login: bool,
    /// The client's secret for --login, if the provider has no public client.
    #[arg(long, value_name = "FILE", requires = "login")]
    pub client_secret_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct LdapArgs {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: LdapCommand,
}

#[derive(Debug, Subcommand)]
pub enum LdapCommand {
    /// Check a directory, copy its users and groups, and create projects and grants. It is safe to repeat.
    Add(Box<DirectoryFlags>),
    /// List the directories.
    List,
    /// Show a directory's settings and grants.
    Show {
        /// The directory.
        name: String,
    },
    /// Change a directory's settings, or add and revoke grants.
    Set {
        #[command(flatten)]
        flags: Box<DirectoryFlags>,
        #[command(flatten)]
        revocations: RevokeFlags,
    },
    /// Remove a directory, which ends its users' access. Projects remain.
    Remove {
        /// The directory.
        name: String,
    },
    /// Explain a user's login. Fails unless the login would have a role.
    // With `allow_missing_positional`, no option could stand between the two.
    #[command(override_usage = "mainstay ldap test [OPTIONS] [NAME] <USER>")]
    Test {
        /// The directory, which may be omitted if there is only one.
        name: String,
        /// The name that the user types.
        user: Option<String>,
        /// Also check the user's password, from this file; `-` is standard input or a prompt.
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
    },
    /// Synchronise a directory now.
    Sync {
        /// The directory, if there are several.
        name: Option<String>,
        /// Accept that many users or groups have vanished at once.
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Args)]
pub struct DirectoryFlags {
    /// The directory's name in the cell, and that of its domain.
    pub name: String,
    /// A server: `ldaps://HOST`, or `ldap://HOST` for StartTLS. Repeatable; replaces the stored list.
    #[arg(long)]
    pub url: Vec<String>,
    /// The account for searches. Without one, they are anonymous.
    #[arg(long, value_name = "DN")]
    pub bind_dn: Option<String>,
    /// The file with its password; `-` is standard input or a prompt.
    #[arg(long, value_name = "FILE")]
    pub bind_password_file: Option<PathBuf>,
    /// The servers' CA certificates (PEM or DER), instead of the host's.
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// The entry below which users and groups are. Default: detected.
    #[arg(long, value_name = "DN", alias = "base-dn")]
    pub base: Option<String>,
    /// An LDAP filter that selects the users.
    #[arg(long, value_name = "FILTER")]
    pub user_filter: Option<String>,
    /// An LDAP filter that selects the groups.
    #[arg(long, value_name = "FILTER")]
    pub group_filter: Option<String>,
    /// One of Keystone's LDAP options; an empty value removes it. Repeatable.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_assignment)]
    pub option: Vec<Assignment>,
    #[command(flatten)]
    pub grants: GrantFlags,
}

#[derive(Debug, Args)]
pub struct GrantFlags {
    /// Give a group a role on a project (NAME, DOMAIN/NAME or id), which is created if missing. Repeatable.
    #[arg(long, value_name = "GROUP=ROLE@PROJECT", value_parser = parse_grant)]
    grant: Vec<wire::GroupGrant>,
    /// Give a group the full operator role. Repeatable.
    #[arg(long, value_name = "GROUP")]
    operator: Vec<String>,
    /// Give a group the read-only operator role. Repeatable.
    #[arg(long, value_name = "GROUP")]
    read_only_operator: Vec<String>,
}

#[derive(Debug, Args)]
pub struct RevokeFlags {
    /// Revoke a grant. Repeatable.
    #[arg(long, value_name = "GROUP=ROLE@PROJECT", value_parser = parse_grant)]
    revoke: Vec<wire::GroupGrant>,
    /// Revoke a group's operator role, full or read-only. Repeatable.
    #[arg(long, value_name = "GROUP")]
    revoke_operator: Vec<String>,
}

impl From<GrantFlags> for wire::GroupAccess {
    fn from(flags: GrantFlags) -> wire::GroupAccess {
        wire::GroupAccess {
            grants: flags.grant,
            operators: flags.operator,
            read_only_operators: flags.read_only_operator,
        }
    }
}

impl From<RevokeFlags> for wire::GroupAccess {
    fn from(flags: RevokeFlags) -> wire::GroupAccess {
        wire::GroupAccess { grants: flags.revoke, operators: flags.revoke_operator, read_only_operators: Vec::new() }
    }
}

/// `NAME=VALUE`.
#[derive(Clone, Debug)]
pub struct Assignment {
    pub name: String,
    pub value: String,
}

#[derive(Debug, thiserror::Error)]
enum SyntaxError {
    #[error("write GROUP=ROLE@PROJECT, such as developers=member@shop")]
    Grant,
    #[error("repeat the option for each grant")]
    GrantList,
    #[error("write a name, = and a value")]
    Assignment,
}

fn parse_grant(text: &str) -> Result<wire::GroupGrant, SyntaxError> {
    // A group can be a DN or a mail address, and a project's name can contain an address.
    let (group, right) = text.rsplit_once('=').unwrap_or((EVERYONE, text));
    // Commas are part of DNs, so only a usual role reveals a list.
    if ["=member@", "=reader@", "=manager@", "=admin@"].iter().any(|role| group.contains(role))
        && !group.to_ascii_lowercase().starts_with("cn=")
    {
        return Err(SyntaxError::GrantList);
    }
    let (role, project) = right.split_once('@').ok_or(SyntaxError::Grant)?;
    let require = |part: &str| Some(part.trim().to_owned()).filter(|part| !part.is_empty()).ok_or(SyntaxError::Grant);
    Ok(wire::GroupGrant { group: require(group)?, role: require(role)?, project: require(project)? })
}

fn parse_assignment(text: &str) -> Result<Assignment, SyntaxError> {
    let (name, value) = text.split_once('=').ok_or(SyntaxError::Assignment)?;
    Ok(Assignment { name: name.trim().to_owned(), value: value.trim().to_owned() })
}

fn parse_condition(text: &str) -> Result<wire::ClaimCondition, SyntaxError> {
    parse_assignment(text).map(|Assignment { name, value }| wire::ClaimCondition { claim: name, value })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grant_accepts_any_group_name() {
        let split = |text: &str| parse_grant(text).ok().map(|it| format!("{}|{}|{}", it.group, it.role, it.project));
        for group in ["/a/b c", "ops@example.com", "CN=Doe\\, J,DC=corp", "開発", "YWJj=="] {
            assert_eq!(split(&format!("{group}=member@a@b")), Some(format!("{group}|member|a@b")));
        }
        assert_eq!(split("member@ci").unwrap(), "*|member|ci");
        // An unset shell variable must not turn into a grant for every user.
        for text in ["=member@ci", "devs=member", "devs=@ci", "devs=member@", "", "a=member@x,b=reader@x"] {
            assert_eq!(split(text), None, "{text}");
        }
    }
}
