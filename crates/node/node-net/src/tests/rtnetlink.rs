//! Compares netlink changes with the equivalent `ip` commands.

use super::lab::{Lab, ip};
use crate::names::Mac;
use crate::netns;
use crate::rtnetlink::Setting::{Alias, MacAddress, Master, Mtu, Namespace, NoLinkLocal, Up};
use crate::rtnetlink::{self, Change, LinkType, Route, Verb, Vxlan};

#[test]
fn changes_have_the_defaults_of_iproute2() {
    let (_lab, namespace) = (Lab::new("nl"), "msg-nl-host");
    let (mac, net) = (|last| Mac([2, 0, 0, 0, 0, last]), |text: &str| text.parse().unwrap());
    let (own, peer) = ([127, 0, 0, 2].into(), [10, 0, 0, 1].into());
    let vxlan = LinkType::Vxlan(Vxlan { id: 7, local: "[fd00::1]:5010".parse().unwrap() });
    let via =
        Route { gateway: Some(peer), source: Some(own), metric: Some(9), ..Route::new(net("10.2.0.0/16"), Some("br")) };
    let changes = [
        Change::AddLink("br", vec![MacAddress(mac(1)), Mtu(1400)], LinkType::Bridge),
        Change::AddLink("vx", vec![MacAddress(mac(2)), Namespace(namespace)], vxlan),
        Change::SetLink("br", vec![NoLinkLocal]),
        Change::SetLink("br", vec![Alias("id".into()), Up]),
        Change::AddLink("a", vec![MacAddress(mac(3))], LinkType::Veth("b", vec![MacAddress(mac(4)), Mtu(1300)])),
        Change::SetLink("a", vec![Master("br")]),
        Change::Address(Verb::Add, "br", net("127.0.0.2/32")),
        Change::Address(Verb::Add, "br", net("10.0.0.2/24")),
        Change::AddAddressNoDad("br", net("fd00::2/64")),
        Change::Route(Verb::Replace, Route::new(net("10.1.0.0/16"), Some("br"))),
        Change::Route(Verb::Add, via),
        Change::AddRule { ipv6: false, priority: 40_000, mark: Some(1), table: 5021 },
        Change::Neighbour(Verb::Replace, "vx", peer, mac(5)),
    ];
    let commands = "link add name br address 02:00:00:00:00:01 mtu 1400 type bridge stp_state 0 forward_delay 0 \
            mcast_snooping 0 no_linklocal_learn 1
        link add name vx address 02:00:00:00:00:02 type vxlan id 7 local fd00::1 dstport 5010 nolearning
        link set dev br addrgenmode none
        link set dev br alias id up
        link add name a address 02:00:00:00:00:03 type veth peer name b address 02:00:00:00:00:04 mtu 1300
        link set dev a master br
        address add 127.0.0.2/32 dev br
        address add 10.0.0.2/24 dev br
        address add fd00::2/64 dev br nodad
        route replace 10.1.0.0/16 dev br proto static
        route add 10.2.0.0/16 via 10.0.0.1 dev br onlink src 127.0.0.2 proto static metric 9
        rule add priority 40000 fwmark 1 lookup 5021
        neighbour replace 10.0.0.1 lladdr 02:00:00:00:00:05 dev vx nud permanent";
    let state_after = |change: &dyn Fn()| {
        netns::ensure(namespace).unwrap();
        change();
        let queries = "link show\naddress show\nroute show table all\nrule show\nneighbour show nud permanent";
        let shown = crate::programs::run(Some(namespace), "ip", &["-details", "-batch", "-"], &format!("{queries}\n"));
        netns::remove(namespace).unwrap();
        // The kernel adds the local route of an IPv6 address asynchronously.
        let shown = shown.unwrap();
        let shown = shown.lines().filter(|line| !line.starts_with("local fd00::2 ")).collect::<Vec<_>>().join("\n");
        // Timers and the carrier state depend on timing.
        let volatile = ["NO-CARRIER", "linkdown", "UNKNOWN", "DOWN", "LOWER_UP"];
        let stable = |word: &&str| !word.is_empty() && word.matches('.').count() != 1 && !volatile.contains(word);
        shown.split([' ', ',', '<', '>']).filter(stable).collect::<Vec<_>>().join(" ")
    };
    let ours = state_after(&|| rtnetlink::apply(Some(namespace), &changes).unwrap());
    assert_eq!(ours, state_after(&|| drop(ip(Some(namespace), commands))));
}
