//! Nova's scheduler hints, as passed when a server is created. [`crate::bounds`] resolves them to hosts.

use ipnet::IpNet;
use proto::compute::state::v1 as stored;
use world::ids::uuid::Uuid;

use super::ServerId;
use store::fields::{bytes, non_empty, parsed, uuid};

/// Maximum number of servers in each of `different_host` and `same_host`.
pub const NAMED_MAX: usize = 100;

/// Stands for servers that the owner of the hints cannot see: no server has this id.
pub(crate) const INVISIBLE: ServerId = ServerId::from_uuid(Uuid::nil());

/// The scheduler hints of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Hints {
    /// `different_host`: the host has none of these servers.
    pub apart_from: Vec<ServerId>,
    /// `same_host`: if not empty, the host has one of these servers.
    pub beside: Vec<ServerId>,
    /// `build_near_host_ip`: the host's address is in this range.
    pub near: Option<IpNet>,
}

impl Hints {
    /// Human-readable lines, with Nova's names.
    pub fn lines(&self) -> Vec<String> {
        let named = |name: &str, ids: &[ServerId]| {
            let ids: Vec<String> =
                ids.iter().map(|id| if *id == INVISIBLE { "unknown".into() } else { id.to_string() }).collect();
            (!ids.is_empty()).then(|| format!("{name} {}", ids.join(" ")))
        };
        let near = self.near.map(|range| format!("build_near_host_ip {range}"));
        [named("different_host", &self.apart_from), named("same_host", &self.beside), near]
            .into_iter()
            .flatten()
            .collect()
    }

    pub(crate) fn to_stored(&self) -> Option<stored::Hints> {
        let ids = |ids: &[ServerId]| ids.iter().map(|id| bytes(id.as_uuid())).collect();
        let near = self.near.map(|range| range.to_string()).unwrap_or_default();
        let stored = stored::Hints { apart_from: ids(&self.apart_from), beside: ids(&self.beside), near };
        (*self != Hints::default()).then_some(stored)
    }

    pub(crate) fn from_stored(stored: Option<stored::Hints>) -> Result<Hints, String> {
        let stored::Hints { apart_from, beside, near } = stored.unwrap_or_default();
        let ids = |ids: &[_]| ids.iter().map(|id| uuid(id).map(ServerId::from_uuid)).collect::<Result<_, _>>();
        let near = non_empty(near).map(|range| parsed(&range)).transpose()?;
        Ok(Hints { apart_from: ids(&apart_from)?, beside: ids(&beside)?, near })
    }
}
