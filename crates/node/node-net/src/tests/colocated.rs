//! Several agents of a cell on one machine: each has its own part of a network and shares nothing with the others.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use driver::NetworkState;

use super::lab::{Lab, SILENCE, await_that, connect, echoes};
use super::samples::{self, join};

/// The network as two nodes see it: the first port is on one, the second on the other.
fn parts(number: u16) -> [NetworkState; 2] {
    let mut whole = samples::network(number);
    samples::spec(&mut whole).host_access = true;
    join(&mut whole, number, "r");
    [0, 1].map(|node| NetworkState { ports: [Arc::clone(&whole.ports[node])].into(), ..whole.clone() })
}

fn host_reaches(guest: IpAddr) -> bool {
    connect(SocketAddr::new(guest, 7), SILENCE).is_ok_and(|mut stream| echoes(&mut stream))
}

#[test]
fn agents_of_one_machine_share_nothing_of_a_network() {
    let one = Lab::new("bs");
    let other = one.colocated("node-2");
    let [here, there] = parts(60);
    // In either order, neither agent mistakes the other's host route for a foreign one.
    other.net.ensure(&there).unwrap();
    one.net.ensure(&here).unwrap();
    other.net.ensure(&there).unwrap();
    let (a, b) = (one.guest(&here, &here.ports[0]), other.guest(&there, &there.ports[0]));
    for (lab, state) in [(&one, &here), (&other, &there)] {
        let found = lab.net.found().unwrap();
        assert_eq!((found.len(), found[0].id), (1, state.spec.id));
        assert_eq!(found[0].taps, [state.ports[0].id], "only its own guests' taps");
        assert_eq!(lab.resources().len(), 3, "a network, a router, a link: {:?}", lab.resources());
    }
    assert!(one.resources().iter().all(|name| !other.resources().contains(name)));
    // The host reaches each guest through its agent's link.
    a.echo(7);
    b.echo(7);
    for guest in [&a, &b] {
        for address in [guest.v4(), guest.v6()] {
            if address.is_ipv6() {
                guest.await_v6();
            }
            await_that("the host reaches the guest", || host_reaches(address));
        }
        assert_eq!(guest.metadata("/").unwrap().0, 200);
    }

    // One agent restarts and removes its networks: the other is unaffected.
    let mut one = one;
    one.restart();
    let before = (other.resources(), other.net.found().unwrap());
    for found in one.net.found().unwrap() {
        one.net.remove(found.id).unwrap();
    }
    assert_eq!(one.resources(), Vec::<String>::new());
    assert_eq!((other.resources(), other.net.found().unwrap()), before);
    assert_eq!(b.metadata("/").unwrap().0, 200);
    await_that("the host reaches the other's guest", || host_reaches(b.v4()));

    // And the reverse, with the first one back.
    one.net.ensure(&here).unwrap();
    other.net.remove(there.spec.id).unwrap();
    assert_eq!((one.resources().len(), other.resources().len()), (3, 0));

    // Tearing down the cell removes everything.
    other.net.ensure(&there).unwrap();
    crate::destroy_all("bs").unwrap();
    assert_eq!((one.resources(), other.resources()), (Vec::new(), Vec::new()));
}

#[test]
fn host_follows_a_guest_between_agents_of_its_machine() {
    let first = Lab::new("bm");
    let (source, destination) = (first.colocated("node-2"), first.colocated("node-3"));
    let [with, without] = parts(61);
    source.net.ensure(&with).unwrap();
    // The source keeps the port until the destination has taken over.
    destination.net.ensure(&with).unwrap();
    let guest = destination.guest(&with, &with.ports[0]);
    guest.echo(7);
    guest.await_v6();
    for left in [&with, &without] {
        source.net.ensure(left).unwrap();
        for address in [guest.v4(), guest.v6()] {
            await_that("the host reaches the guest", || host_reaches(address));
        }
    }
}
