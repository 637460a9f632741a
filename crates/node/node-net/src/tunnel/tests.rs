//! The device's peers, against a real WireGuard device in a host namespace of the lab.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use driver::Underlay;
use driver::underlay::{NodeAddress, PeerTable, Peers, decode_peers, write_peer};

use super::former_peers::FormerPeers;
use super::{Device, list_handshakes};
use crate::lab::Lab;
use crate::rtnetlink::{self, RouteFilter};
use crate::tests::hosts::{Hosts, at};

fn address(host: usize, key: u8) -> NodeAddress {
    NodeAddress { endpoint: at(host), key: Some([key; 32]), is_simulated: false }
}

fn table() -> PeerTable {
    let own = address(0, 9).peer(true).unwrap();
    let (tunnel_port, peers) =
        (own.tunnel.as_ref().map(|it| it.endpoint.port()), Peers::of_networks(Some(&own), false));
    let mut table = PeerTable::default();
    table.set_underlay(Underlay {
        revision: 1,
        own: Some(own.vxlan_endpoint),
        tunnel_port,
        peers,
        ..Underlay::default()
    });
    table
}

fn describe(table: &mut PeerTable, name: &str, key: u8) {
    let mut packed = Vec::new();
    write_peer(name, key.into(), Some(&address(1, key)), &mut packed);
    table.describe(&decode_peers(&packed).unwrap()[0]);
}

fn join(table: &mut PeerTable, name: &str, key: u8) {
    describe(table, name, key);
    table.acquire(name, 1);
}

#[test]
fn device_follows_peers_across_an_agent_restart() {
    let hosts = Hosts::new("wp", &["node-2"]);
    hosts.on(0, Lab::enable_wireguard);
    let expect = |device: &Device, underlay: &Arc<Underlay>, keys: &[u8]| {
        let inside = |key: &u8| address(1, *key).peer(true).unwrap().vxlan_endpoint.ip();
        let wanted: BTreeSet<IpAddr> = keys.iter().map(inside).collect();
        let found = hosts.on(0, |lab| {
            let tag = lab.net.tag();
            device.ensure(tag, underlay).unwrap();
            let routes = rtnetlink::routes(None, true, RouteFilter::StaticOn(&tag.tunnel())).unwrap();
            let routed: BTreeSet<IpAddr> = routes.iter().map(|route| route.to.addr()).collect();
            (list_handshakes(tag).unwrap().into_keys().collect::<BTreeSet<_>>(), routed)
        });
        assert_eq!(found, (wanted.clone(), wanted));
    };
    let finish = |table: &mut PeerTable| {
        table.finish();
        Arc::clone(table.underlay())
    };

    let (device, mut peers) = (Device::default(), table());
    peers.mark_complete();
    join(&mut peers, "a", 1);
    let first = finish(&mut peers);
    expect(&device, &first, &[1]);
    join(&mut peers, "b", 2);
    describe(&mut peers, "a", 3);
    expect(&device, &finish(&mut peers), &[2, 3]);
    expect(&device, &first, &[2, 3]);
    join(&mut peers, "same key as b", 2);
    expect(&device, &finish(&mut peers), &[2, 3]);
    peers.release("b");
    join(&mut peers, "c", 4);
    expect(&device, &finish(&mut peers), &[2, 3, 4]);
    peers.release("c");
    expect(&device, &finish(&mut peers), &[2, 3]);

    let (device, mut peers) = (Device::default(), table());
    join(&mut peers, "d", 5);
    expect(&device, &finish(&mut peers), &[2, 3, 5]);
    join(&mut peers, "a", 3);
    expect(&device, &finish(&mut peers), &[2, 3, 5]);
    peers.mark_complete();
    expect(&device, &finish(&mut peers), &[3, 5]);
}

#[test]
fn returned_peer_is_remembered_until_the_device_has_it() {
    let mut former = FormerPeers::default();
    let mut peers = table();
    let mut attempt = |peers: &mut PeerTable| {
        peers.finish();
        former.update(peers.underlay());
    };
    peers.mark_complete();
    join(&mut peers, "a", 1);
    attempt(&mut peers);
    peers.release("a");
    attempt(&mut peers);
    join(&mut peers, "a", 1);
    attempt(&mut peers);
    // That attempt has failed, and the next one also has a new peer.
    join(&mut peers, "b", 2);
    attempt(&mut peers);
    assert_eq!(former.take_returned(), [address(1, 1).peer(true).unwrap().vxlan_endpoint.ip()]);
    assert!(former.take_returned().is_empty());
}
