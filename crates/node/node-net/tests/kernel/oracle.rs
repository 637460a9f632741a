//! Checks the reachability oracle against real packets, in random cells whose guests have subports.

#[expect(dead_code, reason = "the crate's own tests use the rest")]
#[path = "../../src/tests/reach/cell.rs"]
mod cell;

use std::collections::BTreeMap;
use std::path::Path;

use cell::{Cell, FURTHER, answering};
use networks::port::{self, NewPort, Port};
use networks::trunk::{self, NewSubport, NewTrunk};
use networks::{PortId, Requester};
use node_net::lab::guest::{connect, echoes};
use node_net::lab::hosts::{Hosts, name, underlay};
use node_net::lab::{Guest, SILENCE, TIMEOUT};

/// An emulated machine answers this many probes in time.
const PROBES_AT_ONCE: usize = 24;

/// Gives the first two ports a subport with the groups of another port. That of the first has its parent's MAC address
/// on the other network, and that of the second is on its parent's network.
async fn add_subports(cell: &mut Cell) {
    let (cloud, requester) = (&cell.cloud, Requester { project: "acme".parse().unwrap(), admin: false });
    let mut ids: Vec<PortId> = cell.ports.iter().map(|port| port.id).collect();
    for (parent, like) in cell.ports.iter().zip(&cell.ports[2..]) {
        let network = cell.ports[1].network;
        let new = NewPort {
            mac: (parent.network != network).then_some(parent.mac),
            groups: Some(like.groups.clone()),
            port_security: Some(like.port_security),
            ..NewPort::on(network)
        };
        let port = cloud.decide(&requester, |plan| port::create(plan, new.clone())).await.unwrap().id;
        let new = NewTrunk::on(parent.id, vec![NewSubport { port, vlan: 100 }]);
        cloud.decide(&requester, |plan| trunk::create(plan, new.clone(), |_, _| Ok(false))).await.unwrap();
        ids.push(port);
    }
    let ports = cloud.read(|reader| ids.iter().map(|id| Ok(reader.get::<Port>(id)?.unwrap().0)).collect()).await;
    cell.ports = ports.unwrap();
}

#[test]
fn packets_of_trunks_match_the_reachability_oracle() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let world = world::os::OsHost::world(runtime.handle().clone(), Path::new("/nonexistent"));
    let (mut passed, mut stopped) = (0, 0);
    for seed in 1..4 {
        let mut cell = runtime.block_on(Cell::draw(&world, seed));
        runtime.block_on(add_subports(&mut cell));
        let hosts = Hosts::new("to", &FURTHER[..cell.hosts - 1]);
        let mut guests = BTreeMap::new();
        for host in 0..cell.hosts {
            let (lab, states) = (hosts.lab(host), runtime.block_on(cell.on(host)));
            states.iter().for_each(|state| hosts.ensure(host, state).unwrap());
            let mut ports: Vec<_> =
                states.iter().flat_map(|state| state.ports.iter().map(move |port| (state, port))).collect();
            ports.sort_by_key(|(_, port)| port.parent().is_some());
            for (state, port) in ports {
                let guest = match port.parent() {
                    Some(parent) => lab.subport_guest(&guests[&parent.port], state, port),
                    None => lab.guest(state, port),
                };
                guests.insert(port.id, answering(guest, state, port));
            }
        }
        let (mut probes, subports) = (runtime.block_on(cell.probes()), &cell.ports[4..]);
        probes.retain(|probe| {
            subports.iter().any(|it| it.id == probe.from || it.fixed_ips.iter().any(|ip| ip.address == probe.to))
        });
        let count = probes.iter().filter(|probe| probe.expected).count();
        (passed, stopped) = (passed + count, stopped + probes.len() - count);
        for probes in probes.chunks(PROBES_AT_ONCE) {
            std::thread::scope(|all| {
                for probe in probes {
                    let guest = &guests[&probe.from];
                    all.spawn(move || probe.check(guest, seed));
                }
            });
        }
    }
    println!("{passed} probes passed, {stopped} did not");
    assert!(passed > 20 && stopped > 20, "too little variety");
}
