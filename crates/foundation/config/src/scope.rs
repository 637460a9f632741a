//! Where a value is set, and which processes and nodes it covers.

use std::collections::BTreeSet;
use std::fmt;

use pki::Role;

/// The maximum length of a zone's or node's name in bytes.
pub const NAME_BYTES_MAX: usize = 255;

/// A kind of scope, from the widest to the most specific.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Everything.
    Cell,
    /// One availability zone.
    Zone,
    /// The processes with one role.
    Role,
    /// One node.
    Node,
}

impl Level {
    /// Its name.
    pub const fn name(self) -> &'static str {
        match self {
            Level::Cell => "cell",
            Level::Zone => "zone",
            Level::Role => "role",
            Level::Node => "node",
        }
    }
}

/// Where a value is set.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// For everything.
    Cell,
    /// For this availability zone.
    Zone(String),
    /// For the processes with this role.
    Role(Role),
    /// For this node.
    Node(String),
    /// Written by another release; covers nothing here.
    Other(String),
}

impl Scope {
    /// From its text form. A scope that this release does not know is kept as it is.
    pub fn from_text(text: &str) -> Scope {
        let known = match text.split_once('/') {
            None => (text == "cell").then_some(Scope::Cell),
            Some(("zone", name)) => Some(Scope::Zone(name.to_owned())),
            Some(("role", name)) => name.parse().ok().map(Scope::Role),
            Some(("node", name)) => Some(Scope::Node(name.to_owned())),
            Some(_) => None,
        };
        known.unwrap_or_else(|| Scope::Other(text.to_owned()))
    }

    /// Its kind, if this release knows it.
    pub fn level(&self) -> Option<Level> {
        match self {
            Scope::Cell => Some(Level::Cell),
            Scope::Zone(_) => Some(Level::Zone),
            Scope::Role(_) => Some(Level::Role),
            Scope::Node(_) => Some(Level::Node),
            Scope::Other(_) => None,
        }
    }

    /// Whether its name is valid.
    pub fn has_valid_name(&self) -> bool {
        match self {
            Scope::Cell | Scope::Role(_) => true,
            Scope::Zone(name) | Scope::Node(name) => {
                !name.is_empty() && name.len() <= NAME_BYTES_MAX && !name.contains(|c: char| c.is_control() || c == '/')
            }
            Scope::Other(_) => false,
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Scope::Cell => f.write_str("cell"),
            Scope::Zone(name) => write!(f, "zone/{name}"),
            Scope::Role(role) => write!(f, "role/{role}"),
            Scope::Node(name) => write!(f, "node/{name}"),
            Scope::Other(text) => f.write_str(text),
        }
    }
}

/// The zone, roles and node for which values are resolved: those of a process, or of a node that another process
/// decides about.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigLocation {
    /// Its availability zone.
    pub zone: Option<String>,
    /// Its roles.
    pub roles: BTreeSet<Role>,
    /// The node that it is, or that it exclusively serves.
    pub node: Option<String>,
}

impl ConfigLocation {
    /// The scopes that cover it, the most specific first: node, role, zone, cell. Several roles count in the order of [`Role`],
    /// so for a process with all of them a value for `control` has priority over one for a part of it.
    pub fn scopes(&self) -> impl Iterator<Item = Scope> {
        let node = self.node.iter().cloned().map(Scope::Node);
        let roles = self.roles.iter().copied().map(Scope::Role);
        let zone = self.zone.iter().cloned().map(Scope::Zone);
        node.chain(roles).chain(zone).chain([Scope::Cell])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scope_round_trips_through_text() {
        let all = [
            (Scope::Cell, "cell"),
            (Scope::Zone("a b".into()), "zone/a b"),
            (Scope::Role(Role::Api), "role/api"),
            (Scope::Node("n1".into()), "node/n1"),
            (Scope::Other("role/astronomer".into()), "role/astronomer"),
            (Scope::Other("planet/mars".into()), "planet/mars"),
        ];
        for (scope, text) in all {
            assert_eq!((scope.to_string().as_str(), Scope::from_text(text)), (text, scope));
        }
    }

    #[test]
    fn the_most_specific_comes_first() {
        let location =
            ConfigLocation { zone: Some("z".into()), roles: [Role::Api, Role::Control].into(), node: Some("n".into()) };
        let all: Vec<String> = location.scopes().map(|scope| scope.to_string()).collect();
        assert_eq!(all, ["node/n", "role/control", "role/api", "zone/z", "cell"]);
    }
}
