//! Tagged frames, and the parts of trunks that need no VLAN devices. The suite `kernel` tests subports.

use driver::DriverError;
use driver::trunk::TrunkRole;

use super::frames::{contains, ethernet, mac};
use super::lab::{Guest, Lab};
use super::samples;

/// Whether broadcasts with these tags arrive, judged by an untagged one that follows.
fn passes(from: &Guest, to: &Guest, kind: u16, vlan: u8) -> bool {
    let (sender, receiver) = (from.nic(), to.nic());
    sender.send(&ethernet([0xff; 6], mac(&from.mac), kind, &[&[0, vlan, 0x88, 0xb5][..], b"tagged frame"].concat()));
    sender.send(&ethernet([0xff; 6], mac(&from.mac), 0x88b5, b"plain frame"));
    receiver.until(|frame| contains(frame, b"plain")).iter().any(|frame| contains(frame, b"tagged"))
}

#[test]
fn unsecured_parent_passes_no_tag_in_either_direction() {
    let (lab, mut network) = (Lab::new("tg"), samples::network(170));
    for port in 0..2 {
        samples::edit(&mut network, port).secured = false;
    }
    let [parent, peer] = lab.start(&network);
    for is_trunk in [false, true] {
        samples::edit(&mut network, 0).trunk = is_trunk.then(|| Box::new(TrunkRole::Parent(Vec::new())));
        lab.net.ensure(&network).unwrap();
        for (kind, vlan) in [(0x8100, 7), (0x8100, 0), (0x88a8, 7)] {
            let passed = [passes(&parent, &peer, kind, vlan), passes(&peer, &parent, kind, vlan)];
            assert_eq!(passed, [!is_trunk; 2], "{kind:#x} {vlan}");
        }
    }
}

#[test]
fn tagged_frame_does_not_bypass_security_groups() {
    let (lab, mut network) = (Lab::new("th"), samples::network(172));
    samples::edit(&mut network, 0).secured = false;
    let [unsecured, secured] = lab.start(&network);
    for (kind, vlan) in [(0x8100, 0), (0x88a8, 0), (0x8100, 7)] {
        assert!(!passes(&unsecured, &secured, kind, vlan), "{kind:#x} {vlan}");
    }
}

#[test]
fn node_without_vlans_refuses_only_the_parent() {
    let (mut lab, mut network) = (Lab::new("tn"), samples::network(171));
    lab.net.trunk_support = Err("it has no VLANs".into());
    let mut subport = samples::port(171, 7);
    samples::add_subport(samples::edit(&mut network, 0), &mut subport, 7);
    network.ports.push(subport.into());
    lab.net.ensure(&network).unwrap();
    let plug = |port: usize| lab.net.plug(network.spec.id, network.ports[port].id, 1).map_err(DriverError::from);
    assert!(matches!(plug(0), Err(DriverError::Refused(reason)) if reason.ends_with("but it has no VLANs")));
    assert_eq!(lab.device(&network.ports[0]), None);
    plug(1).unwrap();
}
