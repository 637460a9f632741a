//! Tests reservations on an in-memory store: reserving, consuming slots, and expiry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dispatch::Owners;
use placement::provider::{VCPU, used_key};
use placement::{Claim, HolderId, Inventory, Node, Provider, ProviderId};
use store::{Reader, Record, Txn, View};
use telemetry::{Cx, Ring};
use world::World;

use super::*;
use crate::Flavor;

const ENOUGH: Duration = Duration::from_secs(10);

struct Cell {
    world: World,
    view: Arc<View>,
    servers: Servers,
    owners: Owners,
    cx: Cx,
}

/// Two nodes with 4 vCPUs each.
async fn cell() -> Cell {
    cell_of(&[("n1", 4), ("n2", 4)]).await
}

/// Nodes with the given vCPU counts, a flavor with 1 vCPU, and a flavor without resources.
async fn cell_of(nodes: &[(&str, u64)]) -> Cell {
    let world = world_sim::world();
    let indexes = [crate::indexes(), placement::indexes()].concat();
    let view = View::open(&world, Arc::new(store::memory::open(&world)), indexes).await.unwrap();
    let mut txn = Txn::new();
    for (name, vcpus) in nodes {
        let id = ProviderId::random(&world);
        let inventories = BTreeMap::from([(VCPU.to_owned(), Inventory::plain(*vcpus, 1000))]);
        let provider = Provider { inventories, ..Provider::new(id, *name) };
        txn.create(provider.key(), provider.encode());
        txn.create(Node::key_of(&name), Node::new(*name, id).encode());
    }
    let flavor = Flavor::plain("f", "one", 1, 0, 0);
    let none = Flavor::plain("none", "none", 0, 0, 0);
    txn.create(flavor.key(), flavor.encode()).create(none.key(), none.encode());
    view.store().commit(txn).await.unwrap();
    let owners = Owners::new(|| vec!["c".to_owned()]);
    let ring = Ring::new(&world, "test");
    let cx = Cx::root(&ring, None, world.now() + ENOUGH);
    Cell { servers: Servers::new(&view, &owners), owners, world, view, cx }
}

fn new_reservation(count: u32, span: Duration) -> NewReservation {
    let project = "p".parse().unwrap();
    let (name, flavor) = (String::new(), "f".to_owned());
    NewReservation {
        project,
        name,
        flavor,
        count,
        traits: Vec::new(),
        zone: None,
        host: None,
        group: None,
        bounds: Bounds::default(),
        duration: span,
    }
}

/// An empty group, with the given per-host limit for anti-affinity.
fn group(policy: &str, max_per_host: u32) -> Option<GroupPlacement> {
    Some(GroupPlacement { policy: policy.to_owned(), members: BTreeMap::new(), max_per_host })
}

impl Cell {
    /// vCPUs in use on all nodes.
    async fn used_vcpus(&self) -> u64 {
        let used = |reader: &Reader<'_>| {
            let all = reader.all::<Provider>().map(|found| found.unwrap().0);
            all.map(|provider| reader.counter(&used_key(provider.id, VCPU))).sum()
        };
        self.view.read(used).await.unwrap()
    }

    async fn claim_of(&self, slot: ConsumerId) -> Option<Claim> {
        self.view.read(|reader| reader.get::<Claim>(&slot).unwrap().map(|(claim, _)| claim)).await.unwrap()
    }
}

#[test]
fn reservation_is_atomic_and_servers_consume_slots() {
    world_sim::run(async {
        let cell = cell().await;
        let reservation = cell.servers.reserve(&cell.cx, &new_reservation(6, ENOUGH)).await.unwrap();
        assert_eq!((reservation.slots.len(), cell.used_vcpus().await), (6, 6));
        let refused = cell.servers.reserve(&cell.cx, &new_reservation(3, ENOUGH)).await.unwrap_err();
        assert!(matches!(&refused, AcceptError::Conflict(text) if text.contains("3 servers together")), "{refused}");
        assert_eq!(cell.used_vcpus().await, 6, "a rejected reservation claims nothing");
        let apart = NewReservation { group: group("anti-affinity", 1), ..new_reservation(2, ENOUGH) };
        let apart = cell.servers.reserve(&cell.cx, &apart).await.unwrap();
        let (one, other) = (cell.claim_of(apart.slots[0]).await.unwrap(), cell.claim_of(apart.slots[1]).await.unwrap());
        assert_ne!(one.allocations, other.allocations);
        let too_many = cell.servers.reserve(&cell.cx, &new_reservation(SLOTS_MAX + 1, ENOUGH)).await.unwrap_err();
        assert!(matches!(too_many, AcceptError::Invalid(_)));

        // Two servers consume slots; no usage counter changes.
        let server = |number| {
            let mut stored =
                proto::compute::state::v1::Server { project: "p".into(), user: "u".into(), ..Default::default() };
            stored.id = vec![number; 16].into();
            stored.set_state(proto::compute::state::v1::VmState::Building);
            Server { flavor: Flavor::plain("f", "one", 1, 0, 0), ..Server::from_stored(stored).unwrap() }
        };
        let id = reservation.id.to_string();
        for number in [1, 2] {
            let (server, operation) = (server(number), HolderId::random(&cell.world));
            let planned = cell.view.read(|reader| {
                let mut txn = Txn::new();
                consume_slot(reader, &id, &server, operation, cell.world.wall(), &mut txn).map(|()| txn)
            });
            cell.view.store().commit(planned.await.unwrap().unwrap()).await.unwrap();
            let claim = cell.claim_of(server.id.consumer()).await.unwrap();
            assert_eq!((claim.holder, claim.total()), (placement::Holder::Operation(operation), server.resources()));
        }
        assert_eq!(cell.used_vcpus().await, 8);
        let large = Server { flavor: Flavor::plain("g", "two", 2, 0, 0), ..server(3) };
        let operation = HolderId::random(&cell.world);
        let other = cell
            .view
            .read(|reader| consume_slot(reader, &id, &large, operation, cell.world.wall(), &mut Txn::new()))
            .await
            .unwrap();
        assert!(matches!(&other, Err(AcceptError::Invalid(text)) if text.contains("flavor f")), "{other:?}");
        cell.servers.release_reservation(&cell.cx, &id).await.unwrap();
        assert_eq!(cell.used_vcpus().await, 4, "unused slots were released, and the servers retain their claims");
        assert!(cell.servers.release_reservation(&cell.cx, &id).await.is_err());
    });
}

#[test]
fn reservation_follows_its_group_within_a_transaction() {
    world_sim::run(async {
        let cell = cell_of(&[("n1", 2), ("n2", 200)]).await;
        for (policy, hosts) in [("affinity", 1), ("soft-affinity", 2), ("soft-anti-affinity", 2), ("anti-affinity", 2)]
        {
            let reservation = cell
                .servers
                .reserve(&cell.cx, &NewReservation { group: group(policy, 2), ..new_reservation(4, ENOUGH) })
                .await
                .unwrap();
            let mut on = std::collections::BTreeSet::new();
            for slot in &reservation.slots {
                on.extend(cell.claim_of(*slot).await.unwrap().allocations.into_keys());
            }
            assert_eq!(on.len(), hosts, "{policy}");
            cell.servers.release_reservation(&cell.cx, &reservation.id.to_string()).await.unwrap();
        }
        // One member is already placed, so three fit and four do not.
        let mut met = group("anti-affinity", 2);
        met.as_mut().unwrap().members.insert("n2".into(), 1);
        let met = |count| NewReservation { group: met.clone(), ..new_reservation(count, ENOUGH) };
        assert!(cell.servers.reserve(&cell.cx, &met(4)).await.is_err());
        let reservation = cell.servers.reserve(&cell.cx, &met(3)).await.unwrap();
        cell.servers.release_reservation(&cell.cx, &reservation.id.to_string()).await.unwrap();
        let many = cell.servers.reserve(&cell.cx, &new_reservation(85, ENOUGH)).await.unwrap();
        assert_eq!(cell.used_vcpus().await, 85);
        cell.servers.release_reservation(&cell.cx, &many.id.to_string()).await.unwrap();
        assert_eq!(cell.used_vcpus().await, 0, "all slots are released in one transaction too");
        let nothing = cell
            .servers
            .reserve(&cell.cx, &NewReservation { flavor: "none".into(), ..new_reservation(1, ENOUGH) })
            .await
            .unwrap_err();
        assert!(nothing.to_string().contains("takes nothing"), "{nothing}");
    });
}

#[test]
fn reservation_expires_without_its_coordinator() {
    world_sim::run(async {
        let cell = cell().await;
        let span = Duration::from_secs(2);
        let reservation = cell.servers.reserve(&cell.cx, &new_reservation(2, span)).await.unwrap();
        let extended = cell.servers.reserve(&cell.cx, &new_reservation(1, span)).await.unwrap();
        cell.servers.extend_reservation(&cell.cx, &extended.id.to_string(), cell.world.wall() + ENOUGH).await.unwrap();
        // One of the two coordinators does nothing, and it may be ranked first.
        let owners = Owners::new(|| vec!["c".to_owned(), "silent".to_owned()]);
        spawn_expiry(&cell.world, &cell.view, "c", &owners);
        let ends = async {
            while cell.used_vcpus().await != 1 {
                cell.view.advanced(cell.view.revision()).await;
            }
        };
        cell.world.timeout(ENOUGH, ends).await.expect("the capacity is released");
        assert!(cell.world.wall() >= reservation.expires, "it does not expire early");
        let now = cell.world.wall();
        let late = cell.view.read(|reader| required(reader, &reservation.id.to_string(), now).is_err()).await.unwrap();
        assert!(late, "an expired reservation hands out no slots");
        assert_eq!(cell.owners.live(), ["c"]);
    });
}
