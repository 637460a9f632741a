//! A small hand-built cell, with one inconsistency injected at a time.

mod bin;
mod load_balancers;

use std::collections::BTreeMap;

use coordinator::{JournalEntry, Operation, OperationId};
use networks::{
    FixedIp, Holder as PortHolder, Mac, Network, NetworkId, Port, Standard, Subnet, SubnetId, SubnetPool, SubnetPoolId,
};
use node_spec::{FoundGuest, GuestId, Inventory, ObservedState, PortId, Run};
use placement::{Allocations, Claim, ConsumerId, Holder, HolderId, Node, Provider, ProviderId};
use proto::compute::state::v1 as compute;
use proto::work::state::v1 as work;
use servers::{Flavor, Reservation, ReservationId, ReservationState, Server, ServerId};
use store::{Batch, Entry, Event, Key, Record, Revision, State, Value};
use world::Wall;
use world::ids::uuid::Uuid;

use super::*;

const NETWORK: NetworkId = NetworkId::from_uuid(Uuid::from_u128(0xaa));
const SUBNET: SubnetId = SubnetId::from_uuid(Uuid::from_u128(0xab));
const POOL: SubnetPoolId = SubnetPoolId::from_uuid(Uuid::from_u128(0xad));
const NODE: ProviderId = ProviderId::from_uuid(Uuid::from_u128(0xac));
const ADDRESS: &str = "10.0.0.7";

/// The entries of a store, to be changed by hand.
#[derive(Clone, Default)]
struct Cell(BTreeMap<Key, Value>);

impl Cell {
    fn put(&mut self, record: &impl Record) {
        self.0.insert(record.key(), Value::Record(record.encode()));
    }

    fn set(&mut self, counter: impl Into<String>, number: u64) {
        self.0.insert(Key::from(counter.into()), Value::Counter(number));
    }

    fn mark(&mut self, key: Key, id: u128) {
        self.0.insert(key, Value::Record(bytes::Bytes::copy_from_slice(Uuid::from_u128(id).as_bytes())));
    }

    fn remove(&mut self, key: Key) {
        self.0.remove(&key).expect("it is there");
    }

    fn state(&self) -> State {
        let revision = Revision::ZERO.next();
        let entry = |value: &Value| Entry { value: value.clone(), created: revision, modified: revision };
        let events = self.0.iter().map(|(key, value)| Event { key: key.clone(), entry: Some(entry(value)) });
        let mut state = State::new(Vec::new());
        state.apply(&Batch { revision, events: events.collect() });
        state
    }

    fn findings(&self) -> Vec<Finding> {
        self.state().read(balance)
    }
}

fn server(id: u128, state: compute::VmState, node: &str) -> Server {
    let mut stored = compute::Server {
        id: Uuid::from_u128(id).as_bytes().to_vec().into(),
        project: "p".into(),
        user: "u".into(),
        node: node.into(),
        group: "g".into(),
        counted_in_group: true,
        ..compute::Server::default()
    };
    stored.set_state(state);
    let nic = servers::Nic::plain(networks::PortRequest::Network { network: NETWORK, fixed_ip: None });
    let server = Server::from_stored(stored).expect("it is valid");
    Server { flavor: Flavor::plain("f", "f", 2, 512, 1), nics: vec![nic], ..server }
}

fn claim(server: &Server, holder: Holder) -> Claim {
    let takes = Allocations::from([(NODE, server.resources())]);
    let taker = HolderId::from_uuid(Uuid::nil());
    Claim { holder, ..Claim::of_operation(server.id.consumer(), taker, takes, "p".into(), "u".into()) }
}

fn port(id: u128, behind: PortHolder) -> Port {
    let standard = Standard::new(String::new(), String::new(), "p".parse().expect("an id"), Wall::default());
    Port {
        holder: behind,
        ..Port::minimal(
            PortId::from_uuid(Uuid::from_u128(id)),
            standard,
            NETWORK,
            Mac::from_bytes([0xfa, 0x16, 0x3e, 0, 0, u8::try_from(id).expect("small")]),
        )
    }
}

fn of(server: &Server) -> PortHolder {
    let (server, zone) = (server.id.guest(), String::new());
    PortHolder::Server { server, created_for_server: true, node: Some("n1".into()), zone, nic: 0 }
}

fn operation(id: u128, kind: &str, subject: ServerId) -> Operation {
    let stored = work::Operation {
        id: Uuid::from_u128(id).as_bytes().to_vec().into(),
        kind: kind.into(),
        subject: subject.to_string(),
        trace: vec![0; 16].into(),
        ..work::Operation::default()
    };
    Operation::from_stored(stored).expect("it is valid")
}

/// A journal entry that marks the first step of an operation as done.
fn first_step_of(id: u128) -> JournalEntry {
    JournalEntry {
        operation: OperationId::from_uuid(Uuid::from_u128(id)),
        number: 0,
        event: coordinator::record::Event::Done,
        step: 0,
        state: bytes::Bytes::new(),
        left_ms: 0,
        at: Wall::default(),
        epoch: 1,
    }
}

/// One node. Server 1 runs on it, server 2 is being built there by operation 12, and server 3 is accepted and waits for
/// its boot, operation 13. Port 9 is unattached.
fn cell() -> Cell {
    let mut cell = Cell::default();
    let inventory = |total| placement::Inventory::plain(total, 1000);
    let inventories = [("VCPU", 8), ("MEMORY_MB", 2048), ("DISK_GB", 10)];
    let inventories = inventories.into_iter().map(|(class, total)| (class.to_owned(), inventory(total))).collect();
    cell.put(&Provider { inventories, ..Provider::new(NODE, "n1") });
    cell.put(&Node::new("n1", NODE));
    let standard = || Standard::new(String::new(), String::new(), "p".parse().expect("an id"), Wall::default());
    cell.put(&Network::minimal(NETWORK, standard(), 1500));
    cell.put(&Subnet::minimal(SUBNET, standard(), NETWORK, "10.0.0.0/24".parse().expect("a range")));
    // No subnet is allocated from it.
    cell.put(&SubnetPool {
        id: POOL,
        standard: standard(),
        ipv6: false,
        prefixes: Vec::new(),
        min_length: 8,
        default_length: 24,
        max_length: 32,
        quota: None,
        shared: false,
        is_default: false,
        scope: None,
    });
    let (runs, built) = (server(1, compute::VmState::Active, "n1"), server(2, compute::VmState::Building, ""));
    let waits = server(3, compute::VmState::Building, "");
    for (id, server) in [(12, &built), (13, &waits)] {
        cell.put(&operation(id, servers::operation::BOOT, server.id));
        if id == 12 {
            cell.put(&first_step_of(id));
        }
        cell.mark(coordinator::record::busy_key(&server.id.to_string()), id);
    }
    let by = |operation| Holder::Operation(HolderId::from_uuid(Uuid::from_u128(operation)));
    cell.put(&claim(&runs, Holder::Consumer));
    cell.put(&claim(&built, by(12)));
    let mut first = port(7, of(&runs));
    first.fixed_ips.push(FixedIp { subnet: SUBNET, address: ADDRESS.parse().expect("an address") });
    cell.mark(networks::keys::address(SUBNET, ADDRESS.parse().expect("an address")), 7);
    let free = port(9, PortHolder::Free { device_id: String::new(), device_owner: String::new() });
    for port in [first, port(8, of(&built)), free] {
        cell.mark(networks::keys::mac(NETWORK, port.mac), port.id.as_uuid().as_u128());
        cell.put(&port);
    }
    [&runs, &built, &waits].into_iter().for_each(|server| cell.put(server));
    for (counter, number) in [
        (format!("p/used/{NODE}/VCPU"), 4),
        (format!("p/used/{NODE}/MEMORY_MB"), 1024),
        (format!("p/used/{NODE}/DISK_GB"), 2),
        ("quota/used/p/instances".into(), 3),
        ("quota/used/p/cores".into(), 6),
        ("quota/used/p/ram".into(), 1536),
        ("quota/used/g/server_group_members".into(), 3),
        ("quota/used/u/key_pairs".into(), 0),
        ("quota-use/p/network".into(), 1),
        ("quota-use/p/subnet".into(), 1),
        ("quota-use/p/port".into(), 4),
        ("quota-use/p/subnetpool".into(), 1),
        (format!("pool-use/{POOL}"), 0),
        (format!("net-use/{NETWORK}"), 3),
        ("srv/aggregates-made".into(), 5),
    ] {
        cell.set(counter, number);
    }
    cell
}

#[test]
fn every_counted_unit_has_a_holder() {
    let cell = cell();
    assert_eq!(cell.findings(), Vec::new());
    let accounts = cell.state().read(accounts);
    let held = |key: String| {
        let account = accounts.iter().find(|account| account.key == Key::from(key.clone()));
        let entries = account.expect("it is there").entries.iter();
        entries.map(|entry| (entry.holder.to_string(), entry.amount)).collect::<Vec<_>>()
    };
    let (operation, server) = (Uuid::from_u128(12), Uuid::from_u128(1));
    let both = vec![(format!("the server {server}"), 2), (format!("the operation {operation}"), 2)];
    assert_eq!(held(format!("p/used/{NODE}/VCPU")), both);
    assert_eq!(held(format!("addr/{SUBNET}/{ADDRESS}")), vec![(format!("the server {server}"), 1)]);
    // A port that is still to be created is charged like an existing one, to the boot operation.
    assert!(held("quota-use/p/port".into()).contains(&(format!("the operation {}", Uuid::from_u128(13)), 1)));
}

/// Breaks the cell, and expects a finding of `kind` about `about` that mentions `names`.
fn breaks(how: impl FnOnce(&mut Cell), kind: FindingKind, about: &str, names: &str) {
    let mut cell = cell();
    how(&mut cell);
    let findings = cell.findings();
    let found = findings.iter().find(|found| found.kind == kind && found.about.contains(about));
    let found = found.unwrap_or_else(|| panic!("nothing {kind:?} about {about} in {findings:#?}"));
    assert!(format!("{} {:?}", found.text, found.behind).contains(names), "{found:#?} does not name {names}");
}

#[test]
fn findings_name_the_holders_involved() {
    let id = |id| Uuid::from_u128(id).to_string();
    // Counters that are too high, too low, over capacity, or unexplained.
    breaks(|cell| cell.set(format!("p/used/{NODE}/VCPU"), 5), FindingKind::Unbalanced, "/VCPU", &id(12));
    breaks(|cell| cell.set("quota/used/p/ram", 1), FindingKind::Unbalanced, "/ram", &id(1));
    breaks(|cell| cell.set("quota/used/g/server_group_members", 2), FindingKind::Unbalanced, "/server_group", &id(2));
    breaks(|cell| cell.set("quota/used/u/key_pairs", 1), FindingKind::Unbalanced, "/key_pairs", "says 1");
    breaks(|cell| cell.set("quota-use/p/port", 3), FindingKind::Unbalanced, "quota-use/p/port", &id(13));
    breaks(|cell| cell.set("quota-use/q/router", 1), FindingKind::Unbalanced, "quota-use/q/router", "says 1");
    breaks(|cell| cell.set(format!("net-use/{NETWORK}"), 2), FindingKind::Unbalanced, "net-use/", &id(9));
    breaks(|cell| cell.set("quota/used/p/groups", 0), FindingKind::Unexplained, "/groups", "");
    breaks(|cell| cell.set(format!("pool-use/{POOL}"), 1), FindingKind::Unbalanced, "pool-use/", "says 1");
    breaks(|cell| cell.set(format!("net-use/{}", id(5)), 0), FindingKind::Unexplained, "net-use/", "");
    breaks(
        |cell| {
            let inventories = BTreeMap::from([("VCPU".to_owned(), placement::Inventory::plain(3, 1000))]);
            cell.put(&Provider { inventories, ..Provider::new(NODE, "n1") });
        },
        FindingKind::Overused,
        "/VCPU",
        "4 are held of 3",
    );
    // Claims whose holder is gone, on another node, or the wrong one.
    let consumer = |id| ConsumerId::from_uuid(Uuid::from_u128(id));
    breaks(|cell| cell.remove(Operation::key_of_text(&id(12))), FindingKind::NoHolder, "p/claim/", &id(12));
    breaks(|cell| cell.remove(Server::key_of_text(&id(1))), FindingKind::NoHolder, "p/claim/", &id(1));
    breaks(|cell| cell.remove(Operation::key_of_text(&id(13))), FindingKind::NoHolder, "srv/server/", &id(3));
    breaks(|cell| cell.remove(Claim::key_of(&consumer(1))), FindingKind::NotHeld, "srv/server/", "n1");
    breaks(|cell| cell.put(&server(1, compute::VmState::Active, "n2")), FindingKind::NoHolder, "p/claim/", "n2");
    breaks(
        |cell| cell.put(&claim(&server(2, compute::VmState::Building, ""), Holder::Consumer)),
        FindingKind::NoHolder,
        "p/claim/",
        "no node",
    );
    // Addresses without their port, ports without their addresses, claims without their ports.
    breaks(|cell| cell.mark(Key::from("addr/x/1".to_owned()), 7), FindingKind::NoHolder, "addr/x/1", &id(7));
    breaks(|cell| cell.mark(Key::from(format!("addr/{SUBNET}/{ADDRESS}")), 8), FindingKind::NoHolder, ADDRESS, &id(8));
    breaks(|cell| cell.remove(Key::from(format!("addr/{SUBNET}/{ADDRESS}"))), FindingKind::Unbalanced, ADDRESS, &id(7));
    breaks(|cell| cell.remove(Port::key_of_text(&id(9))), FindingKind::NoHolder, "mac/", &id(9));
    breaks(|cell| cell.remove(Port::key_of_text(&id(8))), FindingKind::NotHeld, "srv/server/", "0 of its 1 ports");
    breaks(|cell| cell.mark(Key::from("srv/aggregate/1".to_owned()), 1), FindingKind::Damaged, "srv/aggregate/1", "");
}

/// Adds a provider created by a placement client, and an external consumer's claim on it and on the node.
fn with_clients(cell: &mut Cell) {
    let (disks, consumer) =
        (ProviderId::from_uuid(Uuid::from_u128(0xd0)), ConsumerId::from_uuid(Uuid::from_u128(0xd1)));
    let inventories = BTreeMap::from([("DISK_GB".to_owned(), placement::Inventory::plain(100, 1000))]);
    let provider = Provider { inventories, ..Provider::new(disks, "disks") };
    cell.put(&provider);
    let name = provider.id.to_string().into_bytes();
    cell.0.insert(placement::provider::name_key("disks"), Value::Record(name.into()));
    let take = |class: &str, amount| BTreeMap::from([(class.to_owned(), amount)]);
    let takes = Allocations::from([(disks, take("DISK_GB", 40)), (NODE, take("VCPU", 1))]);
    let claimed = Claim::of_operation(consumer, HolderId::from_uuid(Uuid::nil()), takes, "p".into(), "u".into());
    cell.put(&Claim { holder: Holder::Consumer, client_updated: Some(Wall::from_micros(1)), ..claimed });
    for (counter, number) in [
        (format!("p/used/{disks}/DISK_GB"), 40),
        (format!("p/used/{NODE}/VCPU"), 5),
        (format!("p/generation/{disks}"), 2),
        (format!("p/generation/{NODE}"), 7),
        ("p/names-taken-up".to_owned(), 1),
    ] {
        cell.set(counter, number);
    }
}

#[test]
fn audit_counts_claims_of_clients() {
    let mut whole = cell();
    with_clients(&mut whole);
    assert_eq!(whole.findings(), Vec::new());
    let (disks, consumer) = (Uuid::from_u128(0xd0).to_string(), Uuid::from_u128(0xd1));
    let breaks = |how: &dyn Fn(&mut Cell), kind, about: &str, names: &str| {
        breaks(
            |cell| {
                with_clients(cell);
                how(cell);
            },
            kind,
            about,
            names,
        );
    };
    // Leaks are still found: of a counter, a provider, a generation and a name.
    breaks(
        &|cell| cell.remove(Claim::key_of(&ConsumerId::from_uuid(consumer))),
        FindingKind::Unbalanced,
        "/DISK_GB",
        "says 40",
    );
    breaks(&|cell| cell.remove(Provider::key_of_text(&disks)), FindingKind::NoHolder, "p/claim/", &disks);
    breaks(
        &|cell| cell.remove(Provider::key_of_text(&disks)),
        FindingKind::Unexplained,
        "p/generation/",
        "stands at 2",
    );
    breaks(&|cell| cell.remove(Provider::key_of_text(&disks)), FindingKind::NoHolder, "p/name/disks", &disks);
    // A server's claim must not be marked as a placement client's.
    let own = |cell: &mut Cell| {
        let mut claim = claim(&server(1, compute::VmState::Active, "n1"), Holder::Consumer);
        claim.client_updated = Some(Wall::from_micros(1));
        cell.put(&claim);
    };
    breaks(&own, FindingKind::NoHolder, "p/claim/", "the cell itself manages");
}

#[test]
fn deleted_server_leaves_its_claim_to_the_operation() {
    let gone = |kind, ports| {
        let mut cell = cell();
        let removed = server(1, compute::VmState::Active, "n1");
        cell.remove(removed.key());
        cell.put(&claim(&removed, Holder::Operation(HolderId::from_uuid(Uuid::from_u128(11)))));
        cell.put(&operation(11, kind, removed.id));
        cell.set("quota/used/p/instances", 2);
        cell.set("quota/used/p/cores", 4);
        cell.set("quota/used/p/ram", 1024);
        cell.set("quota/used/g/server_group_members", 2);
        cell.set("quota-use/p/port", ports);
        cell.findings()
    };
    // A delete refunds the ports' quota when it releases them; a boot that is being undone has already done so.
    assert_eq!(gone(servers::operation::DELETE, 4), Vec::new());
    assert_eq!(gone(servers::operation::BOOT, 3), Vec::new());
    assert_eq!(gone(servers::operation::POWER, 3).first().map(|found| found.kind), Some(FindingKind::NoHolder));
}

#[test]
fn node_inventory_must_match_placement() {
    let guest = |id| GuestId::from_uuid(Uuid::from_u128(id));
    let tap = |id| PortId::from_uuid(Uuid::from_u128(id));
    let runs = |id| FoundGuest { guest: guest(id), observed: ObservedState::Running(Run(1)) };
    let healthy = Inventory {
        guests: vec![runs(1), runs(2)],
        disks: vec![guest(1), guest(2)],
        taps: Some(vec![tap(7), tap(8)]),
        networks: vec![NETWORK],
        ..Inventory::default()
    };
    let compared = |node: &str, inventory: &Inventory| {
        cell().state().read(|reader| compare(reader, node, inventory)).expect("all is readable")
    };
    let clean = compared("n1", &healthy);
    assert_eq!(clean.findings, Vec::new());
    // The server 2 is being built: its guest is there, and it is placed nowhere yet.
    assert_eq!(clean.under_way.len(), 1);
    assert!(clean.under_way[0].contains(&Uuid::from_u128(12).to_string()), "{:?}", clean.under_way);

    let found = |node: &str, change: &dyn Fn(&mut Inventory)| {
        let mut inventory = healthy.clone();
        change(&mut inventory);
        compared(node, &inventory).findings.iter().map(|found| format!("{found}")).collect::<Vec<_>>().join("\n")
    };
    let one = Uuid::from_u128(1);
    let gone = found("n1", &|inventory| inventory.guests.clear());
    assert!(gone.contains(&format!("missing: n1: server {one}")) && gone.contains("no guest of it"), "{gone}");
    let no_disk = found("n1", &|inventory| inventory.disks.clear());
    assert!(no_disk.contains("no disk of it"), "{no_disk}");
    let no_tap = found("n1", &|inventory| inventory.taps = Some(vec![tap(8)]));
    assert!(no_tap.contains(&format!("tap of the port {}", Uuid::from_u128(7))), "{no_tap}");
    // If the node reports no taps at all, none counts as missing.
    assert_eq!(found("n1", &|inventory| inventory.taps = None), "");
    let unknown_guest = found("n1", &|inventory| inventory.guests.push(runs(77)));
    assert!(
        unknown_guest.contains("leftover: n1: guest") && unknown_guest.contains("no such server"),
        "{unknown_guest}"
    );
    let free = found("n1", &|inventory| inventory.taps.get_or_insert_default().push(tap(9)));
    assert!(free.contains("the port is no server's"), "{free}");
    let network = found("n1", &|inventory| inventory.networks.push(NetworkId::from_uuid(Uuid::from_u128(78))));
    assert!(network.contains("does not exist"), "{network}");
    // The same guest on a second node.
    let twice = found("n2", &|_| {});
    assert!(twice.contains(&format!("n2: guest {one}: it is here, and its server is placed on n1")), "{twice}");
    assert!(twice.contains(&format!("the server {one} holds its claim on n1")), "{twice}");
}

#[test]
fn incomplete_reservation_holds_its_slots_and_is_unused() {
    let slot = ConsumerId::from_uuid(Uuid::from_u128(20));
    let reservation = Reservation {
        id: ReservationId::from_uuid(Uuid::from_u128(21)),
        project: "p".parse().expect("an id"),
        name: String::new(),
        flavor: "f".into(),
        state: ReservationState::Claiming,
        expires: Wall::default(),
        created: Wall::default(),
        slots: vec![slot],
    };
    let runs = server(1, compute::VmState::Active, "n1");
    let reserve = |cell: &mut Cell| {
        let allocations = Allocations::from([(NODE, BTreeMap::from([("VCPU".to_owned(), 1)]))]);
        let consumer_type = servers::reservation::CONSUMER.to_owned();
        cell.put(&Claim { consumer: slot, allocations, consumer_type, ..claim(&runs, Holder::Consumer) });
        cell.set(format!("p/used/{NODE}/VCPU"), 5);
    };
    let mut cell = cell();
    reserve(&mut cell);
    cell.put(&reservation);
    assert_eq!(cell.findings(), Vec::new());
    let expected = format!("the reservation {} is claiming its capacity, and holds 1 slots", reservation.id);
    assert_eq!(cell.state().read(incomplete_reservations), [expected]);

    breaks(reserve, FindingKind::NoHolder, "p/claim/", "no reservation has this slot");
    breaks(|cell| cell.put(&reservation), FindingKind::NotHeld, "srv/reservation/", "1 of its 1 slots");
    let used = |cell: &mut Cell| {
        cell.put(&reservation);
        cell.put(&Server { capacity_reservation: Some(reservation.id.to_string()), ..runs.clone() });
        reserve(cell);
    };
    breaks(used, FindingKind::NotHeld, "srv/reservation/", "before it is complete");
}

#[test]
fn orphaned_and_duplicate_parts_are_findings() {
    let id = |id| ProviderId::from_uuid(Uuid::from_u128(id));
    let part = |number, parent| Provider { parent: Some(parent), ..Provider::new(id(number), "n1_card") };
    breaks(|cell| cell.put(&part(30, id(40))), FindingKind::NoHolder, "p/provider/", "does not exist");
    let twice = |cell: &mut Cell| [30, 31].into_iter().for_each(|number| cell.put(&part(number, NODE)));
    breaks(twice, FindingKind::NoHolder, "p/provider/", "another child of this name");
}

#[test]
fn missing_address_group_and_mixed_port_are_found() {
    use networks::{AddressGroupId, GroupId, Remote, RuleDirection, RuleId, SecurityGroup, SecurityRule};
    let missing = AddressGroupId::from_uuid(Uuid::from_u128(0xb0));
    let rule = SecurityRule {
        id: RuleId::from_uuid(Uuid::from_u128(0xb1)),
        direction: RuleDirection::Ingress,
        ipv6: false,
        protocol: None,
        port_min: None,
        port_max: None,
        remote: Remote::AddressGroup(missing),
        description: String::new(),
        created: Wall::default(),
        tags: [].into(),
        revision: 0,
        updated: Wall::default(),
    };
    let mut mixed = port(9, PortHolder::Free { device_id: String::new(), device_owner: String::new() });
    let groups = [(0xb2, false), (0xb3, true)].map(|(id, is_stateless)| SecurityGroup {
        id: GroupId::from_uuid(Uuid::from_u128(id)),
        standard: mixed.standard.clone(),
        is_default: false,
        is_stateless,
        rules: vec![rule.clone()],
    });
    mixed.groups = groups.iter().map(|group| group.id).collect();
    breaks(|cell| cell.put(&groups[0]), FindingKind::NoHolder, "sg/", &missing.to_string());
    let put_all = |cell: &mut Cell| {
        groups.iter().for_each(|group| cell.put(group));
        cell.put(&mixed);
    };
    breaks(put_all, FindingKind::NoHolder, &mixed.key().to_string(), "stateful and stateless");
}

#[test]
fn broken_trunk_references_are_found() {
    use networks::trunk::Subport;
    let (id, parent) = (networks::TrunkId::from_uuid(Uuid::from_u128(0xc0)), networks::PortId::from_uuid(Uuid::nil()));
    let subports = [8, 9].map(|number| port(number, PortHolder::Subport(Subport { trunk: id, parent, vlan: 7 })));
    let trunk = networks::Trunk { id, standard: subports[0].standard.clone(), parent, admin_state_up: true };
    breaks(|cell| cell.put(&trunk), FindingKind::NotHeld, "trunk/", "its parent port");
    breaks(|cell| cell.put(&subports[0]), FindingKind::NoHolder, "port/", "a subport of the trunk");
    let put_all = |cell: &mut Cell| {
        cell.put(&trunk);
        subports.iter().for_each(|port| cell.put(port));
    };
    breaks(put_all, FindingKind::NoHolder, &subports[1].key().to_string(), "VLAN id 7");
}

#[test]
fn missing_qos_policies_are_found() {
    let id = Uuid::from_u128(0xd0);
    let qos_policy = Some(networks::QosPolicyId::from_uuid(id));
    let port = port(8, PortHolder::Floating(networks::FloatingIpId::from_uuid(id)));
    let ip = networks::FloatingIp {
        id: networks::FloatingIpId::from_uuid(id),
        standard: port.standard.clone(),
        network: NETWORK,
        port: port.id,
        address: [203, 0, 113, 9].into(),
        target: None,
        forwardings: Vec::new(),
        dns_name: String::new(),
        dns_domain: String::new(),
        qos_policy,
    };
    let router = networks::Router {
        id: networks::RouterId::from_uuid(id),
        standard: port.standard,
        admin_state_up: true,
        zone_hints: Vec::new(),
        gateway: Some(networks::router::Gateway { network: NETWORK, snat: true, qos_policy }),
        routes: Vec::new(),
    };
    let mut cell = cell();
    cell.put(&ip);
    cell.put(&router);
    let findings = cell.findings().into_iter().filter(|found| found.text.contains("its QoS policy"));
    assert_eq!(findings.count(), 2);
}
