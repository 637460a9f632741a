//! The processes of a cell, in the format of Prometheus' HTTP service discovery.
//!
//! A process that is down stays listed until it is removed from the cell, so that its `up` is 0 and not missing. If its
//! address is unknown, its target is a path of the discovery server that always fails.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use names::{Listing, Status};
use pki::{Identity, Role};
use serde_json::{Value, json};

/// The path of the document.
pub const PATH: &str = "/targets";
/// The path that stands for a process whose address is unknown.
pub(crate) const UNKNOWN_ADDRESS_PATH: &str = "/unknown-address";
/// The label with the role in a target's certificate. Prometheus verifies one server name per job, so it selects the job.
pub(crate) const CERTIFICATE_LABEL: &str = "__meta_mainstay_certificate";
/// The limit on targets with an unknown address, because the discovery server is scraped for each of them.
const UNKNOWN_ADDRESSES_MAX: usize = 256;

/// The document that the process `own`, whose endpoint is at `own_address`, serves. `expected` has the role and name of
/// each process that belongs to the cell even if it has ended or is not listed.
pub fn document(
    own: &Identity,
    own_address: SocketAddr,
    listings: &[Arc<Listing>],
    expected: &BTreeSet<(Role, String)>,
) -> String {
    let mut processes: BTreeMap<(Role, String), Option<&Listing>> =
        expected.iter().map(|process| (process.clone(), None)).collect();
    for listing in listings {
        let process = (listing.identity.role, listing.identity.name.clone());
        // A dead host stays listed as unreachable after its removal.
        if listing.status == names::Status::Alive || expected.contains(&process) {
            processes.insert(process, Some(listing.as_ref()));
        }
    }
    let (mut groups, mut unknown) = (Vec::new(), 0);
    for ((role, name), listing) in processes {
        let group = |address: SocketAddr, certificate: Role| -> Value {
            let labels = json!({
                "job": "mainstay", "cell": own.cell, "role": role.as_str(), "process": format!("{role}/{name}"),
                (CERTIFICATE_LABEL): certificate.as_str(),
            });
            json!({ "targets": [address.to_string()], "labels": labels })
        };
        if let Some(address) = listing.and_then(address_of) {
            groups.push(group(address, role));
            continue;
        }
        // A live process without the endpoint runs the previous release, or is a further node of an agent process.
        let is_alive = listing.is_some_and(|listing| listing.status == Status::Alive);
        if !is_alive && unknown < UNKNOWN_ADDRESSES_MAX {
            let mut placeholder = group(own_address, own.role);
            placeholder["labels"]["__metrics_path__"] = UNKNOWN_ADDRESS_PATH.into();
            groups.push(placeholder);
            unknown += 1;
        }
    }
    Value::Array(groups).to_string()
}

/// The address of a process's TLS endpoint. Agents are not trusted, so any other text counts as no address.
pub fn address_of(listing: &Listing) -> Option<SocketAddr> {
    listing.endpoints.get(Listing::METRICS_TLS)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use names::DeathEvidence;
    use world::Wall;

    use super::*;

    fn identity(role: Role, name: &str) -> Identity {
        Identity { cell: "c.example".into(), role, name: name.into() }
    }

    fn agent(name: &str, address: Option<&str>, status: Status) -> Arc<Listing> {
        let mut listing = Listing { status, ..Listing::new(identity(Role::Agent, name), [Role::Agent], "10.0.0.2:1") };
        listing.endpoints.extend(address.map(|address| (Listing::METRICS_TLS.to_owned(), address.to_owned())));
        Arc::new(listing)
    }

    /// Each target as its process, certificate and URL.
    fn targets(listings: &[Arc<Listing>], expected: &BTreeSet<(Role, String)>) -> Vec<String> {
        let text = document(&identity(Role::Control, "main"), "10.0.0.1:5003".parse().unwrap(), listings, expected);
        let describe = |group: &Value| {
            let label = |name: &str| group["labels"][name].as_str().unwrap_or_default().to_owned();
            let address = group["targets"][0].as_str().unwrap();
            format!("{} {} {address}{}", label("process"), label(CERTIFICATE_LABEL), label("__metrics_path__"))
        };
        serde_json::from_str::<Vec<Value>>(&text).unwrap().iter().map(describe).collect()
    }

    #[test]
    fn processes_are_listed_until_they_are_removed() {
        let since = Wall::from_micros(1);
        let listings = [
            agent("alive", Some("10.0.0.2:5012"), Status::Alive),
            agent("dead", Some("[fd00::3]:5012"), Status::Dead { since, seen: DeathEvidence::Refused, by: "x".into() }),
            agent("stopped", Some("10.0.0.4:5012"), Status::Left { since }),
            agent("removed", Some("10.0.0.5:5012"), Status::Left { since }),
            agent("previous-release", None, Status::Alive),
            agent("hostile", Some("host.example/path?"), Status::Alive),
        ];
        let expected =
            ["dead", "stopped", "forgotten", "previous-release"].map(|name| (Role::Agent, name.to_owned())).into();
        assert_eq!(
            targets(&listings, &expected),
            [
                "agent/alive agent 10.0.0.2:5012",
                "agent/dead agent [fd00::3]:5012",
                "agent/forgotten control 10.0.0.1:5003/unknown-address",
                "agent/stopped agent 10.0.0.4:5012",
            ]
        );
    }

    #[test]
    fn unknown_addresses_are_bounded_with_control_hosts_first() {
        let nodes = (0..5000).map(|number| (Role::Agent, format!("n{number}")));
        let listed = targets(&[], &nodes.chain([(Role::Control, "c2".to_owned())]).collect());
        assert_eq!(listed.len(), UNKNOWN_ADDRESSES_MAX);
        assert!(listed[0].starts_with("control/c2 "), "{}", listed[0]);
    }
}
