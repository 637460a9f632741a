//! Tests of peer records and of the table that holds them.

use std::net::SocketAddr;
use std::sync::Arc;

use proto::agent::v1 as message;

use super::{NodeAddress, PeerChanges, PeerDifference, PeerRecord, PeerTable, Peers, Underlay};
use super::{decode_peers, encode_peers, write_peer};

fn address(key: u8) -> NodeAddress {
    NodeAddress { endpoint: SocketAddr::from(([192, 0, 2, 1], 5010)), key: Some([key; 32]), is_simulated: false }
}

fn record(name: &str, revision: u64, address: Option<NodeAddress>) -> PeerRecord {
    let mut packed = Vec::new();
    write_peer(name, revision, address.as_ref(), &mut packed);
    decode_peers(&packed).unwrap().remove(0)
}

fn own(revision: u64, is_encrypted: bool) -> Underlay {
    let own = address(0).peer(is_encrypted).unwrap();
    let tunnel_port = own.tunnel.as_ref().map(|tunnel| tunnel.endpoint.port());
    let peers = Peers::of_networks(Some(&own), false);
    Underlay { revision, own: Some(own.vxlan_endpoint), tunnel_port, peers, ..Underlay::default() }
}

fn table_with(records: &[PeerRecord]) -> PeerTable {
    let mut table = PeerTable::default();
    for record in records {
        table.describe(record);
        table.acquire(record.name(), 1);
    }
    table.set_underlay(own(1, true));
    assert!(table.finish().transport);
    table
}

fn names(table: &PeerTable) -> Vec<&str> {
    let mut names: Vec<&str> = table.underlay().peers.iter().map(|(name, _)| name).collect();
    names.sort_unstable();
    names
}

#[test]
fn tunnel_address_follows_from_the_key() {
    let key = NodeAddress::parse_key("HIgo9xNzJMWLKASShiTqIybxZ0U3wGLiUeJ1PKf8ykw=");
    let peer = NodeAddress { key, ..address(0) }.peer(true).unwrap();
    assert_eq!(peer.vxlan_endpoint.to_string(), "[fd88:28f7:1373:24c5:8b28:492:8624:ea23]:5010");
    assert_eq!(peer.tunnel.unwrap().endpoint.to_string(), "192.0.2.1:5011");
    assert_eq!(NodeAddress { key: NodeAddress::parse_key("?"), ..address(0) }.peer(true), None);
}

#[test]
fn records_are_shared_and_truncation_is_an_error() {
    let mut packed = Vec::new();
    let v6 = NodeAddress { endpoint: "[2001:db8::1]:4789".parse().unwrap(), key: None, is_simulated: true };
    write_peer("a", 7, Some(&address(1)), &mut packed);
    write_peer("b", 8, Some(&v6), &mut packed);
    write_peer("c", 9, None, &mut packed);
    let (first, second) = (decode_peers(&packed).unwrap(), decode_peers(&packed).unwrap());
    assert!(first.iter().zip(&second).all(|(one, other)| Arc::ptr_eq(one.name(), other.name())));
    assert_eq!(encode_peers(&first), packed);
    assert_eq!((1..packed.len()).filter(|length| decode_peers(&packed[..*length]).is_ok()).count(), 2);
}

#[test]
fn peer_is_dropped_with_its_last_port() {
    let mut table = table_with(&[record("a", 1, Some(address(1))), record("a", 1, Some(address(1)))]);
    let before = Arc::clone(table.underlay());
    table.acquire("a", 1);
    table.release("a");
    assert!(Arc::ptr_eq(&before, table.underlay()), "a count is no change");
    table.describe(&record("own", 1, Some(address(0))));
    table.release("a");
    assert_eq!((table.finish(), names(&table)), (PeerChanges::default(), vec!["a"]));
    table.release("a");
    table.acquire("a", 1);
    assert_eq!(table.finish(), PeerChanges::default());
    assert_eq!(names(&table), ["a"], "one port has replaced another within a request");
    table.release("a");
    assert!(table.finish().membership && table.underlay().peers.is_empty());
}

#[test]
fn newest_record_wins() {
    let mut table = table_with(&[record("a", 5, Some(address(1))), record("b", 5, None)]);
    table.describe(&record("a", 4, Some(address(2))));
    table.describe(&record("a", 6, Some(address(1))));
    assert_eq!(table.finish(), PeerChanges::default());
    table.describe(&record("a", 7, None));
    table.describe(&record("b", 7, Some(address(3))));
    assert_eq!(table.finish().endpoints, ["a", "b"].map(Arc::<str>::from));
    assert_eq!(names(&table), ["b"]);
}

#[test]
fn encryption_changes_without_new_records() {
    let keyless = NodeAddress { key: None, ..address(2) };
    let mut table = table_with(&[record("a", 1, Some(address(1))), record("b", 1, Some(keyless))]);
    assert_eq!(names(&table), ["a"]);
    table.set_underlay(own(3, false));
    table.set_underlay(own(2, true));
    assert!(table.finish().transport);
    assert_eq!(table.underlay().peers.get("a"), address(1).peer(false).as_ref());
    assert_eq!(names(&table), ["a", "b"]);
    table.set_underlay(own(4, false));
    assert_eq!(table.finish(), PeerChanges::default());
}

#[test]
fn real_node_never_uses_a_simulated_address() {
    let mut table = table_with(&[record("fake", 1, Some(NodeAddress { is_simulated: true, ..address(1) }))]);
    for is_encrypted in [true, false] {
        table.set_underlay(own(2, is_encrypted));
        assert!(table.underlay().peers.is_empty());
    }
    table.set_underlay(Underlay { peers: Peers::of_networks(address(0).peer(true).as_ref(), true), ..own(2, true) });
    assert_eq!(names(&table), ["fake"]);
}

#[test]
fn saved_list_of_format_2_retains_the_peers_in_use() {
    let peers = ["a", "b"].iter().map(|name| ((*name).to_owned(), address(1).peer(true).unwrap())).collect();
    let mut table = PeerTable::new(Underlay { peers, ..own(1, true) });
    table.acquire("a", 1);
    table.finish();
    assert_eq!(names(&table), ["a", "b"]);
    table.set_underlay(own(2, true));
    table.finish();
    assert_eq!(names(&table), ["a"]);
    table.describe(&record("a", 1, Some(address(2))));
    assert_eq!(table.underlay().peers.get("a"), address(2).peer(true).as_ref());
}

#[test]
fn saved_underlay_is_restored_for_its_networks() {
    let table = table_with(&[record("a", 1, Some(address(1))), record("b", 1, Some(address(2)))]);
    let saved = Underlay::try_from(message::Underlay::from(&**table.underlay())).unwrap();
    assert_eq!(saved, **table.underlay());
    let mut restored = PeerTable::new(saved);
    restored.acquire("b", 1);
    restored.finish();
    assert_eq!(names(&restored), ["b"]);
    assert!(!restored.underlay().peers.is_complete());
    restored.mark_complete();
    assert!(restored.finish().membership && restored.underlay().peers.is_complete());
}

#[test]
fn one_change_among_5000_peers_is_one_difference() {
    let records: Vec<_> = (0..5000).map(|number| record(&format!("n{number}"), 1, Some(address(1)))).collect();
    let mut table = table_with(&records);
    let before = Arc::clone(table.underlay());
    table.describe(&record("n77", 2, Some(address(2))));
    table.finish();
    let (now, was, is) = (&table.underlay().peers, address(1).peer(true), address(2).peer(true));
    let expected = PeerDifference { name: "n77", before: was.as_ref(), now: is.as_ref() };
    assert_eq!(now.differences(&before.peers), [expected]);
    assert!(before.peers.is_older_than(now) && now.iter().count() == 5000);
    let copied = now.records().zip(before.peers.records()).filter(|(one, other)| !std::ptr::eq(*one, *other));
    assert!(copied.count() < 150, "only one chunk is copied");
}
