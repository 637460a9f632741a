//! Nova's scheduler hints.

use std::net::IpAddr;

use api::Fault;
use api::body::{Any, IgnoredMembers, OneOrList, OrBlank, OrNull, Text};
use ipnet::IpNet;
use servers::ServerId;
use servers::server::hints::NAMED_MAX;

use crate::body_types::{Id, Ip};
use crate::fault::invalid;

/// The default prefix length for `build_near_host_ip`: for both IP versions, as in Nova.
const DEFAULT_CIDR: &str = "/24";

api::body! {
    /// Nova's hints.
    pub(crate) struct Hints {
        /// The id of a server group.
        "group" => group: OrNull<OneOrList<Text<36, 36>>>,
        /// The id of the reservation that holds the capacity.
        "reservation" => reservation: OrNull<Text<36, 36>>,
        /// On none of the hosts of these servers. Waits for any that is still being scheduled.
        "different_host" => apart: OrNull<OneOrList<Id<ServerId>>>,
        /// On the host of one of these servers. If none has a host yet, waits for one that is being scheduled.
        "same_host" => beside: OrNull<OneOrList<Id<ServerId>>>,
        /// On a host whose address is in the same subnet as this one.
        "build_near_host_ip" => near: OrNull<Ip>,
        /// The prefix length of that subnet; `/24` by default.
        "cidr" => range: OrNull<Text<1, 64>>,
        /// Rejected: the host attributes that it compares are not tracked.
        "query" => query: OrNull<Any>,
        /// Rejected: hosts are not divided into cells.
        "target_cell" => target_cell: OrBlank<Any>,
        /// Rejected, like `target_cell`.
        "different_cell" => different_cell: OrBlank<Any>,
        /// Hints for other clouds' filters, which Nova ignores too.
        "*" => _rest: IgnoredMembers,
    }
}

/// Parsed scheduler hints.
#[derive(Default)]
pub(super) struct ParsedHints {
    pub(super) group: Option<String>,
    pub(super) reservation: Option<String>,
    pub(super) hints: servers::Hints,
}

impl ParsedHints {
    pub(super) fn read(given: Option<Hints>) -> Result<ParsedHints, Fault> {
        let Some(Hints { group, reservation, apart, beside, near, range, query, target_cell, different_cell, .. }) =
            given
        else {
            return Ok(ParsedHints::default());
        };
        if let Some(query) = query {
            let why = "This cloud does not compare attributes of hosts: use flavor traits";
            return Err(invalid("os:scheduler_hints.query", query, why));
        }
        for (name, cell) in [("target_cell", target_cell), ("different_cell", different_cell)] {
            if let Some(cell) = cell {
                return Err(invalid(name, cell, "This cloud has no Nova cells: use availability zones"));
            }
        }
        let mut groups = group.unwrap_or_default();
        if groups.len() > 1 {
            return Err(Fault::bad_request("A server is in one server group at most."));
        }
        let near = match (near, range) {
            (Some(address), range) => Some(network_around(address, range.as_deref().unwrap_or(DEFAULT_CIDR))?),
            (None, _) => None,
        };
        let hints = servers::Hints { apart_from: limited_ids(apart)?, beside: limited_ids(beside)?, near };
        Ok(ParsedHints { group: groups.pop(), reservation, hints })
    }
}

fn limited_ids(ids: Option<Vec<ServerId>>) -> Result<Vec<ServerId>, Fault> {
    let ids = ids.unwrap_or_default();
    if ids.len() > NAMED_MAX {
        return Err(Fault::bad_request(format!("A scheduler hint names at most {NAMED_MAX} servers.")));
    }
    Ok(ids)
}

/// The subnet that contains an address, with a size written as `/24` or `/255.255.255.0`.
fn network_around(address: IpAddr, range: &str) -> Result<IpNet, Fault> {
    let size = range.trim().trim_start_matches('/');
    let by_mask = || size.parse().ok().and_then(|mask| IpNet::with_netmask(address, mask).ok());
    let net = size.parse().ok().and_then(|length| IpNet::new(address, length).ok()).or_else(by_mask);
    net.map(|net| net.trunc())
        .ok_or_else(|| invalid("cidr", range, "It must be a prefix length or netmask, such as /24"))
}

#[cfg(test)]
mod tests {
    use api::body::BodyType;
    use api::schema::Schema;
    use images::PartKind;
    use images::metadefs::built_in;

    use super::*;

    #[test]
    fn advertised_hints_are_accepted() {
        let Schema::Object(hints) = Hints::SCHEMA else { panic!("hints are an object") };
        let offered = built_in::all().iter().find(|namespace| namespace.name == built_in::HINTS).unwrap();
        for (name, _) in offered.of(PartKind::Property) {
            assert!(hints.known.iter().any(|member| member.name == name), "{name}");
        }
    }

    #[test]
    fn cidr_accepts_prefix_length_or_netmask() {
        for (address, range, net) in [
            ("10.1.2.3", "/24", Some("10.1.2.0/24")),
            ("10.1.2.3", " 16\n", Some("10.1.0.0/16")),
            ("10.1.2.3", "/255.255.0.0", Some("10.1.0.0/16")),
            ("fd00::1", "/64", Some("fd00::/64")),
            ("10.1.2.3", "/33", None),
            ("10.1.2.3", "/255.0.255.0", None),
            ("10.1.2.3", "wide", None),
        ] {
            let found = network_around(address.parse().unwrap(), range).ok();
            assert_eq!(found, net.map(|net| net.parse().unwrap()), "{address} {range}");
        }
    }
}
