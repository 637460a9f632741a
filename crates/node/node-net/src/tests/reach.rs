//! Checks the reachability oracle against real packets, for any port placement: random cells on one to four hosts,
//! built from real namespaces.

mod cell;
mod forwarded;
mod site;

use std::collections::BTreeMap;
use std::path::Path;

use cell::{Cell, FURTHER, answering};
use driver::NetworkState;

use super::hosts::{Hosts, name, underlay};
use super::lab::{Guest, Lab, SILENCE, TIMEOUT, connect, echoes};
use crate::programs;
use crate::rules::flow_cache;

const SEEDS: std::ops::Range<u64> = 1..7;

#[test]
fn packets_match_the_reachability_oracle() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let world = world::os::OsHost::world(runtime.handle().clone(), Path::new("/nonexistent"));
    let (mut passed, mut stopped, mut stateless) = (0, 0, [0, 0]);
    let mut dedicated_gateways = 0;
    let mut from_site = [0, 0];
    for seed in SEEDS {
        let cell = runtime.block_on(Cell::draw(&world, seed));
        let hosts = Hosts::new("re", &FURTHER[..cell.hosts - 1]);
        let site = seed.is_multiple_of(3).then(|| {
            runtime.block_on(site::add_segment(&cell));
            site::connect(&cell, &hosts)
        });
        let mut guests = BTreeMap::new();
        for host in 0..cell.hosts {
            for state in runtime.block_on(cell.on(host)) {
                hosts.ensure(host, &state).unwrap();
                dedicated_gateways += usize::from(state.ports.iter().next().is_none());
                for port in &state.ports {
                    guests.insert(port.id, started(hosts.lab(host), &state, port));
                }
                // The inspection installs the flow cache, so forbidden probes meet the entries of allowed ones.
                hosts.on(host, |lab| lab.net.repair(state.spec.id)).unwrap();
                let namespace = hosts.lab(host).net.tag().network(state.spec.id);
                let tables = programs::run(Some(&namespace), "nft", &["list tables"], "").unwrap();
                assert_eq!(tables.contains(flow_cache::TABLE), state.ports.iter().next().is_some(), "seed {seed}");
            }
        }
        let probes = runtime.block_on(cell.probes());
        let count = probes.iter().filter(|probe| probe.expected).count();
        (passed, stopped) = (passed + count, stopped + probes.len() - count);
        for probe in probes.iter().filter(|probe| probe.depends_on_reply_rules) {
            stateless[usize::from(probe.expected)] += 1;
        }
        std::thread::scope(|all| {
            for probe in &probes {
                let guest = &guests[&probe.from];
                all.spawn(move || probe.check(guest, seed));
            }
            if let Some(site) = &site {
                for probe in runtime.block_on(site::list_probes(&cell)) {
                    from_site[usize::from(probe.expected)] += 1;
                    all.spawn(move || probe.check(&site.0, seed));
                }
            }
        });
    }
    assert!(from_site.iter().all(|count| *count > 0), "too little variety from the site: {from_site:?}");
    assert!(dedicated_gateways > 0, "no host has run a router without a guest");
    assert!(passed > 50 && stopped > 50, "too little variety: {passed} passed, {stopped} did not");
    assert!(stateless.iter().all(|count| *count > 2), "too few replies of stateless ports: {stateless:?}");
}

fn started(lab: &Lab, state: &NetworkState, port: &driver::PortState) -> Guest {
    answering(lab.guest(state, port), state, port)
}
