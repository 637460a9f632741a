//! Tests reservations on an in-memory store: reserving, consuming slots, and expiry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use dispatch::Owners;
use futures_util::future::{Either, select};
use placement::provider::{VCPU, used_key};
use placement::{Claim, HolderId, Inventory, Node, Provider, ProviderId};
use store::{Reader, Record, Txn, View};
use telemetry::{Cx, Ring};
use world::World;

use super::batches::BATCH_TIMEOUT;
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
        txn.create(Node::key_of(name), Node::new(*name, id).encode());
        view.store().commit(std::mem::take(&mut txn)).await.unwrap();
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
        has_local_root: None,
        project,
        name,
        flavor,
        count,
        traits: Vec::new(),
        hardware: std::collections::BTreeMap::new(),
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

fn server(number: u8) -> Server {
    let mut stored = proto::compute::state::v1::Server { project: "p".into(), user: "u".into(), ..Default::default() };
    stored.id = vec![number; 16].into();
    stored.set_state(proto::compute::state::v1::VmState::Building);
    Server { flavor: Flavor::plain("f", "one", 1, 0, 0), ..Server::from_stored(stored).unwrap() }
}

/// A cell of the previous format, with `count` nodes of `vcpus` each.
async fn wide_cell(count: usize, vcpus: u64) -> Cell {
    let names: Vec<String> = (0..count).map(|number| format!("n{number:03}")).collect();
    cell_of(&names.iter().map(|name| (name.as_str(), vcpus)).collect::<Vec<_>>()).await
}

impl Cell {
    /// Raises the format level.
    async fn upgraded(self) -> Cell {
        let raised = self.view.decide(|reader, txn| {
            store_format::mark::raise(reader, txn, Wall::default()).map_err(|error| error.to_string())
        });
        raised.await.unwrap();
        self
    }

    async fn reservations(&self) -> Vec<Reservation> {
        self.view.read(|reader| reader.all::<Reservation>().map(|found| found.unwrap().0).collect()).await.unwrap()
    }

    /// The number of distinct hosts of these slots.
    async fn hosts_of(&self, slots: &[ConsumerId]) -> usize {
        let mut hosts = BTreeSet::new();
        for slot in slots {
            hosts.extend(self.claim_of(*slot).await.unwrap().allocations.into_keys());
        }
        hosts.len()
    }

    /// Polls `request` until a reservation is between two batches in `state`, and returns that reservation.
    async fn suspend(&self, request: &mut (impl Future + Unpin), state: ReservationState) -> Reservation {
        let find = |reader: &Reader<'_>| {
            reader.all::<Reservation>().map(|found| found.unwrap().0).find(|found| found.state == state)
        };
        let reached = async {
            loop {
                let (seen, found) = self.view.try_complete().unwrap().peek(|reader| (reader.revision(), find(reader)));
                if let Some(found) = found {
                    return found;
                }
                self.view.advanced(seen).await;
            }
        };
        match select(Box::pin(reached), request).await {
            Either::Left((found, _)) => found,
            Either::Right(_) => panic!("the request has ended"),
        }
    }

    /// Removes the capacity of the node `name`.
    async fn shrink(&self, name: &str) {
        let shrunk = self.view.decide(|reader, txn| {
            let (node, _) = reader.get::<Node>(name).unwrap().unwrap();
            let (provider, revision) = reader.get::<Provider>(&node.provider).unwrap().unwrap();
            txn.replace(provider.key(), revision, Provider { inventories: BTreeMap::new(), ..provider }.encode());
            Ok::<_, String>(())
        });
        shrunk.await.unwrap();
    }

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
fn reservation_follows_its_group() {
    world_sim::run(async {
        let cell = cell_of(&[("n1", 2), ("n2", 200)]).await;
        for (policy, hosts) in [("affinity", 1), ("soft-affinity", 2), ("soft-anti-affinity", 2), ("anti-affinity", 2)]
        {
            let reservation = cell
                .servers
                .reserve(&cell.cx, &NewReservation { group: group(policy, 2), ..new_reservation(4, ENOUGH) })
                .await
                .unwrap();
            let mut on = BTreeSet::new();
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
        spawn_expiry(&cell.world, &cell.view.complete().await, "c", &owners);
        let ends = async {
            while cell.used_vcpus().await != 1 {
                cell.view.advanced(cell.view.revision()).await;
            }
        };
        cell.world.timeout(ENOUGH, ends).await.expect("the capacity is released");
        assert!(!cell.world.wall().is_before(reservation.expires), "it does not expire early");
        let now = cell.world.wall();
        let late = cell.view.read(|reader| required(reader, &reservation.id.to_string(), now).is_err()).await.unwrap();
        assert!(late, "an expired reservation hands out no slots");
        assert_eq!(cell.owners.live(), ["c"]);
    });
}

#[test]
fn reservation_spans_256_hosts() {
    world_sim::run(async {
        let cell = wide_cell(256, 4).await.upgraded().await;
        let apart = |count| NewReservation { group: group("anti-affinity", 1), ..new_reservation(count, ENOUGH) };
        let before = cell.view.read(|reader| reader.revision()).await.unwrap();
        let refused = cell.servers.reserve(&cell.cx, &apart(257)).await.unwrap_err();
        assert!(refused.to_string().contains("too few hosts"), "{refused}");
        assert_eq!(cell.view.revision(), before, "a reservation that cannot fit writes nothing");
        for request in [apart(256), new_reservation(700, ENOUGH)] {
            let reservation = cell.servers.reserve(&cell.cx, &request).await.unwrap();
            assert_eq!(cell.reservations().await, std::slice::from_ref(&reservation));
            assert_eq!(cell.used_vcpus().await, u64::from(request.count));
            let first_used = &reservation.slots[reservation.slots.len() - 256..];
            assert_eq!(cell.hosts_of(first_used).await, 256, "consecutive servers get different hosts");
            cell.servers.release_reservation(&cell.cx, &reservation.id.to_string()).await.unwrap();
            assert_eq!((cell.used_vcpus().await, cell.reservations().await), (0, Vec::new()));
        }
    });
}

#[test]
fn lost_capacity_is_replaced_or_the_claim_is_undone() {
    world_sim::run(async {
        for (spare_hosts, expected) in [(1, 100), (0, 0)] {
            let cell = wide_cell(100 + spare_hosts, 1).await.upgraded().await;
            let new = new_reservation(100, ENOUGH);
            let mut request = Box::pin(cell.servers.reserve(&cell.cx, &new));
            cell.suspend(&mut request, ReservationState::Claiming).await;
            cell.shrink("n099").await;
            match request.await {
                Ok(reservation) => assert_eq!(cell.hosts_of(&reservation.slots).await, expected),
                Err(error) => assert!(error.to_string().contains("n099 has 0 VCPU left"), "{error}"),
            }
            assert_eq!((cell.used_vcpus().await, cell.reservations().await.len()), (expected as u64, spare_hosts));
        }
    });
}

#[test]
fn incomplete_reservation_is_unusable_and_is_undone() {
    world_sim::run(async {
        let cell = wide_cell(200, 1).await.upgraded().await;
        spawn_expiry(&cell.world, &cell.view.complete().await, "c", &cell.owners);
        let new = new_reservation(200, DURATION_MAX);
        let is_rejected = async |id: ReservationId| {
            let (id, now, operation) = (id.to_string(), cell.world.wall(), HolderId::random(&cell.world));
            let consumed =
                cell.view.read(|reader| consume_slot(reader, &id, &server(1), operation, now, &mut Txn::new()));
            consumed.await.unwrap().is_err()
                && cell.servers.extend_reservation(&cell.cx, &id, now + ENOUGH).await.is_err()
        };

        // Its creator is paused for longer than the timeout.
        let mut request = Box::pin(cell.servers.reserve(&cell.cx, &new));
        let partial = cell.suspend(&mut request, ReservationState::Claiming).await;
        assert!(is_rejected(partial.id).await && cell.used_vcpus().await > 0);
        cell.world.sleep(BATCH_TIMEOUT * 2).await;
        assert_eq!((cell.used_vcpus().await, cell.reservations().await), (0, Vec::new()));
        assert!(matches!(request.await, Err(AcceptError::Busy(_))));
        assert_eq!(cell.used_vcpus().await, 0, "the creator does not continue");

        // The process that releases it is killed.
        let id = cell.servers.reserve(&cell.cx, &new).await.unwrap().id.to_string();
        let mut request = Box::pin(cell.servers.release_reservation(&cell.cx, &id));
        let partial = cell.suspend(&mut request, ReservationState::Releasing).await;
        drop(request);
        assert!(is_rejected(partial.id).await && cell.used_vcpus().await > 0);
        cell.world.sleep(BATCH_TIMEOUT * 2).await;
        assert_eq!((cell.used_vcpus().await, cell.reservations().await), (0, Vec::new()));
    });
}

#[test]
fn reservation_claims_each_device_of_a_host() {
    world_sim::run(async {
        let cell = cell_of(&[("n1", 1000)]).await.upgraded().await;
        let root = cell.view.read(|reader| reader.get::<Node>("n1").unwrap().unwrap().0.provider).await.unwrap();
        let mut txn = Txn::new();
        for number in 0..64 {
            let inventories = BTreeMap::from([("CUSTOM_CARD".to_owned(), Inventory::plain(3, 1000))]);
            let part = Provider::new(ProviderId::random(&cell.world), format!("n1_card{number}"));
            txn.create(part.key(), Provider { inventories, parent: Some(root), ..part }.encode());
            cell.view.store().commit(std::mem::take(&mut txn)).await.unwrap();
        }
        let mut flavor = Flavor::plain("card", "card", 1, 0, 0);
        flavor.extra_specs.insert("resources:CUSTOM_CARD".into(), "2".into());
        txn.create(flavor.key(), flavor.encode());
        cell.view.store().commit(txn).await.unwrap();
        let cards = |count| NewReservation { flavor: "card".into(), ..new_reservation(count, ENOUGH) };
        let refused = cell.servers.reserve(&cell.cx, &cards(65)).await.unwrap_err();
        assert!(refused.to_string().contains("CUSTOM_CARD"), "{refused}");
        let reservation = cell.servers.reserve(&cell.cx, &cards(64)).await.unwrap();
        assert_eq!(cell.hosts_of(&reservation.slots).await, 1 + 64, "the node's provider, and each device");
    });
}
