//! The two attributes by which a request is queued: its sender and its class.

use std::net::{IpAddr, Ipv6Addr};

use throttle::Subject;

/// The unit of fairness.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Flow {
    /// The members of the project with this id.
    Project(String),
    /// The administrators whose tokens are scoped to the project with this id.
    Administrator(String),
    /// The administrator with this user id, with a token that has no project.
    SystemAdministrator(String),
    /// The user with this id, with a token that has no project.
    User(String),
    /// Logins and requests without a token from one address. See [`Flow::address`].
    Address(IpAddr),
    /// Requests with an invalid token from one address. They do not delay that address's logins and health checks.
    InvalidToken(IpAddr),
}

impl Flow {
    /// The flow of an anonymous client.
    pub fn address(client: IpAddr) -> Flow {
        Flow::Address(network_of(client))
    }

    /// The flow of a client whose token was rejected.
    pub fn invalid_token(client: IpAddr) -> Flow {
        Flow::InvalidToken(network_of(client))
    }

    pub(crate) fn project(&self) -> Option<&str> {
        match self {
            Flow::Project(id) | Flow::Administrator(id) => Some(id),
            Flow::SystemAdministrator(_) | Flow::User(_) | Flow::Address(_) | Flow::InvalidToken(_) => None,
        }
    }

    pub(crate) fn is_administrator(&self) -> bool {
        matches!(self, Flow::Administrator(_) | Flow::SystemAdministrator(_))
    }

    pub(crate) fn subject(&self) -> Subject {
        match self {
            Flow::Project(id) | Flow::Administrator(id) => Subject::Project(id.clone()),
            Flow::SystemAdministrator(id) | Flow::User(id) => Subject::User(id.clone()),
            Flow::Address(address) | Flow::InvalidToken(address) => {
                Subject::Address(if address.is_ipv6() { format!("{address}/64") } else { address.to_string() })
            }
        }
    }
}

/// An IPv4 address, or an IPv6 /64, since one host can use all of its addresses.
fn network_of(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64))),
        address @ IpAddr::V4(_) => address,
    }
}

/// The kind of work that a request asks for. Each class of a flow has its own queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// It changes nothing.
    Read,
    /// It deletes a resource.
    Delete,
    /// It starts an operation, and waits while its project's [`crate::Backlog`] is full.
    Create,
    /// Any other change.
    Change,
    /// It logs in, or hashes a password.
    Login,
    /// An upload, a download or another request whose duration does not depend on the cell's load.
    Transfer,
}

impl Class {
    /// The plural noun for messages.
    pub(crate) fn noun(self) -> &'static str {
        match self {
            Class::Read => "read requests",
            Class::Delete => "delete requests",
            Class::Create => "create requests",
            Class::Change => "change requests",
            Class::Login => "password checks",
            Class::Transfer => "transfers",
        }
    }
}
