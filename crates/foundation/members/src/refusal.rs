//! The outcomes of the rules: a decision, or a refusal.

use pki::Role;
use store::{DecodeError, Txn};

use crate::rotation::AuthorityKind;

/// Why a request is refused. The messages are for the requester, and suggest a fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// No such token.
    #[error(
        "the cell has no such join token: it was revoked, or expired long ago; ask for another (mainstay token create)"
    )]
    UnknownToken,
    /// The token has expired.
    #[error("the join token expired {ago_secs} s ago; ask for another (mainstay token create), or check the clocks")]
    Expired {
        /// How long ago, in seconds.
        ago_secs: u64,
    },
    /// The token was created at a later time than the present.
    #[error(
        "the join token is dated in the future, so a control host's clock is or was wrong; correct it, and ask for another (mainstay token create)"
    )]
    Postdated,
    /// A member's return is not approved yet.
    #[error("{0} needs an operator's approval to return: run `mainstay node approve --all` on a control host")]
    NotApproved(String),
    /// The cell's format cannot store an approval.
    #[error("{0} is a control host, which cannot return by an approval: run mainstay join here with a new token")]
    ApprovalUnsupported(String),
    /// There is no request to approve.
    #[error("{0} does not wait for an approval; start it first. `mainstay status` lists the nodes that wait")]
    NotWaiting(String),
    /// The token was used with another key.
    #[error(
        "the join token was used by {by}, with another key; if that was not you, remove {by} and ask for another token"
    )]
    Used {
        /// The process that used it: role/name.
        by: String,
    },
    /// It is for another role.
    #[error("the join token is for the role {good_for}, and not for {wanted}")]
    WrongRole {
        /// The token's role.
        good_for: Role,
        /// The requested role.
        wanted: Role,
    },
    /// It is for another name.
    #[error("the join token is for the name {good_for:?}, and not for {wanted:?}")]
    WrongName {
        /// The token's name.
        good_for: String,
        /// The requested name.
        wanted: String,
    },
    /// The name is not valid.
    #[error("{0:?} cannot be the name of a process: use a DNS label of lower-case letters, digits and hyphens")]
    BadName(String),
    /// Processes with this role cannot join.
    #[error("a process cannot join as {0}")]
    BadRole(Role),
    /// Another member or process has the name.
    #[error(
        "{} is a member with another key, or is running now; choose another name. If its home is lost, run `{}` on a control \
         host, and join again",
        .0,
        remove_command(.0)
    )]
    NameTaken(String),
    /// The key was removed.
    #[error(
        "this key was removed from the cell and is not accepted again; join with a new --home, which gets a new key"
    )]
    KeyRemoved,
    /// It was removed, or never joined.
    #[error(
        "{0} is no member of the cell that has joined: it was removed, or has its certificate from the home of the authority"
    )]
    NoMember(String),
    /// The member has another key.
    #[error("{0} is a member with another key")]
    OtherKey(String),
    /// No token has an id that begins like this, or several have.
    #[error("{found} join tokens have an id that begins with {id:?}; `mainstay token list` shows them")]
    WhichToken {
        /// The given prefix.
        id: String,
        /// The number of matches.
        found: usize,
    },
    /// The node has servers.
    #[error("{node} has servers: {}; delete them or migrate them first, or remove it anyway with --force", .servers.join(", "))]
    HasServers {
        /// The node.
        node: String,
        /// Their ids.
        servers: Vec<String>,
    },
    /// The member has the only copy of tenants' data.
    #[error("{0}")]
    HasOnlyCopies(String),
    /// A CA is being rotated.
    #[error("hosts cannot join while {} is being rotated; complete the rotation first: {}", .0, .0.command())]
    Rotating(AuthorityKind),
    /// The record of a rotation has changed.
    #[error("another command has advanced the rotation of {}; when it has ended, repeat: {}", .0, .0.command())]
    OtherRotation(AuthorityKind),
}

/// The command that removes the member `role/name`.
fn remove_command(member: &str) -> String {
    let (role, name) = member.split_once('/').unwrap_or((Role::Agent.as_str(), member));
    format!("mainstay node remove {name} --role {role}")
}

/// The transaction to commit, unless it is empty, and the result to return.
pub(crate) struct Decision<T> {
    pub(crate) txn: Txn,
    pub(crate) outcome: T,
}

/// A decision, a refusal, or a record that cannot be read.
pub(crate) type DecisionResult<T> = Result<Result<Decision<T>, Refusal>, DecodeError>;
