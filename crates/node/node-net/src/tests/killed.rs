//! Recovery of a router's uplink after the agent was killed while creating or changing it.

use std::io::Write;

use driver::qos::{BandwidthLimit, PortQos};
use driver::{FloatingAddress, NetworkState};

use super::hosts::Hosts;
use super::lab::{Lab, VICTIM, kill_during};
use super::physical::{BRIDGE, Physical, WORLD, gateway, seen_as};
use super::samples;
use super::topology::Topology;
use crate::sys::in_namespace;
use crate::{Config, NodeNet, netns, rtnetlink};

const TAG: &str = "kx";
/// The steps that the victim repeats, and in which it is killed.
const STEPS: [&str; 3] = ["create", "change", "remove"];

/// The first host's network, with or without a floating IP on its port.
fn network(revision: u64, floats: bool) -> NetworkState {
    let mut topology = Topology::new(110, &[&[0, 1]], 2);
    topology.revision = revision;
    gateway(&mut topology, "10", usize::from(!floats));
    if floats {
        let port = samples::edit(&mut topology.networks[0].0, 0);
        let (address, fixed) = ([203, 0, 113, 50].into(), port.addresses[0].addr());
        let limit = BandwidthLimit::new(100_000, 0);
        let qos = Some(PortQos { ingress: limit, egress: limit, dscp: None });
        port.floating = vec![FloatingAddress { address, fixed, router: "r110".into(), qos }];
    }
    let mut state = topology.on(0).remove(0);
    state.version = revision;
    state
}

/// Loops until it is killed, printing each step.
fn run_victim() {
    let host = netns::path(&format!("msg-{TAG}-host0"));
    let run_loop = || {
        let net = NodeNet::open(&Config { tag: TAG.into(), node: None }).unwrap();
        for revision in 1..=usize::MAX {
            let step = STEPS[revision % STEPS.len()];
            // The reader stops reading before it kills.
            let _unread = writeln!(std::io::stdout(), "\nstep {step}");
            let revision = u64::try_from(revision).unwrap();
            match step {
                "create" => net.ensure(&network(revision, true)).unwrap(),
                "change" => net.ensure(&network(revision, false)).unwrap(),
                _ => net.remove(network(revision, true).spec.id).unwrap(),
            }
        }
        Ok(())
    };
    in_namespace(&host, run_loop).unwrap();
}

#[test]
fn uplink_recovers_after_kill_at_any_point() {
    if std::env::var_os(VICTIM).is_some() {
        run_victim();
    }
    let mut hosts = Hosts::new(TAG, &["node-2"]);
    let world = Physical::new(&hosts, &[0]);
    world.report_client_addresses(7);
    let ports = |hosts: &Hosts| {
        let links = rtnetlink::links(Some(&hosts.host(0))).unwrap();
        links.values().filter(|link| link.master.as_deref() == Some(BRIDGE)).count()
    };
    for step in STEPS {
        for delay in [0, 30, 70, 120] {
            kill_during("tests::killed::uplink_recovers_after_kill_at_any_point", step, delay);

            hosts.first.restart();
            // A command started by the victim may still be running during the first attempt, as for a real agent.
            let whole = network(1, true);
            if hosts.ensure(0, &whole).is_err() {
                hosts.ensure(0, &whole).unwrap();
            }
            let guest = hosts.first.guest(&whole, &whole.ports[0]);
            assert_eq!(seen_as(&guest, WORLD, 7), "203.0.113.50", "killed {delay} ms into {step}");
            hosts.on(0, |lab| lab.net.remove(whole.spec.id)).unwrap();
            assert_eq!((hosts.on(0, Lab::resources), ports(&hosts)), (vec![], 1), "killed {delay} ms into {step}");
            guest.remove();
        }
    }
}
