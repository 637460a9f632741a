//! The attributes that several of Neutron's resources have.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;
use networks::Standard;
use networks::address::Pool;
use networks::router::Route;
use serde_json::Value;

use crate::document::Document;
use crate::findings::Findings;
use crate::members::{Members, Refusal};
use crate::neutron::{POLICIES, parse_pools};

/// The document that is being translated, and the receiver of its findings.
pub(super) struct Translation<'a> {
    pub(super) document: &'a Document,
    pub(super) findings: &'a mut Findings,
}

impl Translation<'_> {
    pub(super) fn translate(&mut self, text: impl fmt::Display) {
        self.findings.translate(self.document, text);
    }

    pub(super) fn leave(&mut self, text: impl fmt::Display) {
        self.findings.leave(self.document, text);
    }

    pub(super) fn leave_unread(&mut self, members: &Members<'_>) {
        self.findings.leave_unread(self.document, members);
    }

    /// Reads each object of a list, and names their unread members.
    pub(super) fn read_each<T>(
        &mut self,
        objects: &[Value],
        read: impl Fn(&Members<'_>) -> Result<T, Refusal>,
    ) -> Result<Vec<T>, Refusal> {
        let mut all = Vec::new();
        for object in objects {
            let members = Members::new(object);
            all.push(read(&members)?);
            self.leave_unread(&members);
        }
        Ok(all)
    }

    pub(super) fn read_routes(&mut self, routes: &[Value]) -> Result<Vec<Route>, Refusal> {
        self.read_each(routes, |route| Ok((route.parse("destination")?, route.parse("nexthop")?)))
    }

    /// The standard attributes of the document, or of one of its parts.
    pub(super) fn read_standard(&self, members: &Members<'_>) -> Result<Standard, Refusal> {
        members.ignore(&["status", "standard_attr_id"]);
        // The ports of routers may have no project.
        let owners = [
            members.text("project_id")?,
            members.text("tenant_id")?,
            self.document.project.as_deref().unwrap_or_default(),
        ];
        let owner = owners.into_iter().find(|id| !id.is_empty()).unwrap_or_default();
        let created = members.time("created_at")?.unwrap_or_default();
        Ok(Standard {
            name: members.text("name")?.to_owned(),
            description: members.text("description")?.to_owned(),
            project: owner.parse().map_err(|_| Refusal::new("its project_id is not a valid id"))?,
            created,
            updated: members.time("updated_at")?.unwrap_or(created),
            revision: members.number("revision_number")?.unwrap_or(1),
            tags: members.decode("tags")?,
            import: None,
        })
    }
}

/// A CIDR, or a single address.
pub(super) struct AddressRange(pub(super) IpNet);

impl FromStr for AddressRange {
    type Err = ipnet::AddrParseError;

    fn from_str(text: &str) -> Result<AddressRange, Self::Err> {
        text.parse::<IpAddr>().map(IpNet::from).or_else(|_| text.parse()).map(AddressRange)
    }
}

/// A list of strings with a syntax.
pub(super) fn parse_each<T: FromStr>(members: &Members<'_>, name: &str) -> Result<Vec<T>, Refusal> {
    let parsed: Option<Vec<T>> = members.list(name)?.iter().map(|text| text.as_str()?.parse().ok()).collect();
    parsed.ok_or_else(|| Refusal::new(format_args!("its attribute {name} has an entry that Mainstay does not support")))
}

/// A required integer.
pub(super) fn read_number<T: TryFrom<i64>>(members: &Members<'_>, name: &str) -> Result<T, Refusal> {
    members.number(name)?.ok_or_else(|| Refusal::new(format_args!("its attribute {name} is not set")))
}

pub(super) fn read_pools(members: &Members<'_>, name: &str) -> Result<Vec<Pool>, Refusal> {
    parse_pools(members.get(name))
        .ok_or_else(|| Refusal::new(format_args!("its attribute {name} is not a list of ranges")))
}

pub(super) fn is_up(members: &Members<'_>) -> Result<bool, Refusal> {
    Ok(members.flag("admin_state_up")?.unwrap_or(true))
}

/// Whether every project has the access of `action`. `flag` is also set if only the reader's project has it.
pub(super) fn is_open(members: &Members<'_>, flag: &str, action: &str) -> Result<bool, Refusal> {
    let is_set = members.flag(flag)?.unwrap_or(false);
    let policies: Vec<&Value> = members.list(POLICIES)?.iter().filter(|policy| policy["action"] == action).collect();
    Ok(if policies.is_empty() { is_set } else { policies.iter().any(|policy| policy["target_tenant"] == "*") })
}

pub(super) fn is_shared(members: &Members<'_>) -> Result<bool, Refusal> {
    is_open(members, "shared", "access_as_shared")
}
