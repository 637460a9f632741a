//! Makes the first network of a random cell a provider network, with a host of the site on it.

use std::net::IpAddr;

use networks::reach::{self, End, Reach};
use networks::{NetError, Network, Provider};
use store::Record;

use super::cell::{Cell, PROBES, Probe};
use crate::tests::hosts::Hosts;
use crate::tests::physical::{BRIDGE, Physical};

/// Writes the segment directly, since this cell has no configuration.
pub(super) async fn add_segment(cell: &Cell) {
    let added = cell.cloud.view().decide(|reader, txn| {
        let (mut network, revision) = reader.get::<Network>(&cell.ports[0].network)?.unwrap();
        network.provider = Some(Provider { physical: BRIDGE.to_owned(), vlan: None });
        txn.replace(network.key(), revision, network.encode());
        Ok::<_, NetError>(())
    });
    added.await.unwrap();
}

/// The IPv4 and the IPv6 address of the site's host, which no port has.
fn choose_addresses(cell: &Cell) -> [IpAddr; 2] {
    let fixed = cell.ports.iter().flat_map(|port| &port.fixed_ips).map(|fixed| fixed.address);
    let shared = cell.ports.iter().flat_map(|port| &port.allowed_pairs).map(|pair| pair.address.addr());
    let taken: Vec<IpAddr> = fixed.chain(shared).collect();
    ["198.19.60.", "fd00:213:60::"].map(|prefix| {
        (200..250).map(|host| format!("{prefix}{host}").parse().unwrap()).find(|it| !taken.contains(it)).unwrap()
    })
}

/// Gives all hosts their bridge, and returns the site's host.
pub(super) fn connect(cell: &Cell, hosts: &Hosts) -> Physical {
    let site = Physical::new(hosts, &(0..cell.hosts).collect::<Vec<_>>());
    let [ipv4, ipv6] = choose_addresses(cell);
    site.0.ip(&["address", "add", &format!("{ipv4}/24"), "dev", "br0"]);
    site.0.ip(&["address", "add", &format!("{ipv6}/64"), "dev", "br0", "nodad"]);
    site
}

/// All probed connections from the site's host.
pub(super) async fn list_probes(cell: &Cell) -> Vec<Probe> {
    let probes = cell.cloud.read(|reader| {
        let mut probes = Vec::new();
        for port in cell.ports.iter().filter(|port| port.network == cell.ports[0].network) {
            for peer in choose_addresses(cell) {
                let own = reach::source(reader, port, peer)?.unwrap();
                for traffic in PROBES {
                    let answer = reach::ask_site(reader, port, End::To, own, peer, traffic)?;
                    probes.push(Probe {
                        from: port.id,
                        to: own,
                        traffic,
                        expected: matches!(answer, Reach::Yes { .. }),
                        depends_on_reply_rules: false,
                        explanation: format!("the site's {peer} to {own}: {answer:?}"),
                    });
                }
            }
        }
        Ok(probes)
    });
    probes.await.unwrap()
}
