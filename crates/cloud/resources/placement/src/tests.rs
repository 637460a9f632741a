//! Tests of changes through the placement API, and of races between them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use store::{CommitError, Reader, Record, Store, Txn, View};
use world::ids::uuid::Uuid;
use world::{Wall, World};

use crate::allocate::{self, AllocationRequest, ExpectedGeneration, allocate};
use crate::catalog::{self, CatalogKind};
use crate::inventory_update::{self, Change};
use crate::provider::{generation, used_key};
use crate::register::{self, Reparenting};
use crate::reshape::{Shape, reshape};
use crate::{Allocations, Claim, ConsumerId, Inventory, Node, Placement, Provider, ProviderId, Refusal, tree};

/// The table that stands in for server records.
const SERVERS: &[&str] = &["server/"];

struct Cell {
    placement: Placement,
    world: World,
}

fn provider(number: u128) -> ProviderId {
    ProviderId::from_uuid(Uuid::from_u128(number))
}

fn consumer(number: u128) -> ConsumerId {
    ConsumerId::from_uuid(Uuid::from_u128(0xc0 << 64 | number))
}

fn has(class: &str, total: u64) -> BTreeMap<String, Inventory> {
    BTreeMap::from([(class.to_owned(), Inventory::plain(total, 1000))])
}

fn takes(provider: ProviderId, class: &str, amount: u64) -> Allocations {
    Allocations::from([(provider, BTreeMap::from([(class.to_owned(), amount)]))])
}

fn request_for(number: u128, takes: Allocations) -> AllocationRequest {
    let (project, user) = ("p".to_owned(), "u".to_owned());
    AllocationRequest {
        consumer: consumer(number),
        allocations: takes,
        project,
        user,
        consumer_type: None,
        expected: ExpectedGeneration::Unspecified,
    }
}

impl Cell {
    async fn new() -> Cell {
        Cell::over(|store| store).await
    }

    async fn over(wrap: impl FnOnce(Arc<dyn Store>) -> Arc<dyn Store>) -> Cell {
        let world = world_sim::world();
        let store = wrap(Arc::new(store::memory::open(&world)));
        let view = View::open(&world, store, crate::indexes()).await.unwrap();
        Cell { placement: Placement::new(&view, SERVERS), world }
    }

    /// Plans on the present state, and commits nothing yet.
    async fn plan<T>(&self, plan: impl Fn(&Reader<'_>, &mut Txn) -> Result<T, Refusal>) -> Result<Txn, Refusal> {
        let planned = self.placement.view().read(|reader| {
            let mut txn = Txn::new();
            plan(reader, &mut txn).map(|_| txn)
        });
        planned.await.unwrap()
    }

    async fn commit(&self, txn: Txn) -> Result<(), CommitError> {
        self.placement.view().store().commit(txn).await.map(drop)
    }

    async fn apply<T>(&self, plan: impl Fn(&Reader<'_>, &mut Txn) -> Result<T, Refusal>) -> Result<T, Refusal> {
        self.placement.decide(self.world.now() + std::time::Duration::from_secs(10), plan).await
    }

    async fn read<T>(&self, read: impl Fn(&Reader<'_>) -> T) -> T {
        self.placement.view().read(read).await.unwrap()
    }

    async fn create_provider(&self, number: u128, parent: Option<u128>) -> Result<ProviderId, Refusal> {
        let spec = register::ProviderSpec {
            id: provider(number),
            name: format!("provider {number}"),
            parent: parent.map(provider),
        };
        self.apply(|reader, txn| register::create(reader, &spec, Wall::from_micros(1), txn))
            .await
            .map(|created| created.id)
    }

    async fn set_inventories(&self, number: u128, all: BTreeMap<String, Inventory>) -> Result<(), Refusal> {
        let change = Change::Set(all);
        self.apply(|reader, txn| {
            inventory_update::change(reader, provider(number), &change, None, self.world.wall(), txn)
        })
        .await
        .map(drop)
    }

    async fn set_allocations(&self, all: &[AllocationRequest]) -> Result<(), Refusal> {
        self.apply(|reader, txn| allocate(reader, SERVERS, all, self.world.wall(), txn)).await
    }

    async fn reparent(&self, number: u128, parent: Option<u128>) -> Result<Provider, Refusal> {
        self.apply(|reader, txn| plan_reparent(reader, number, parent, txn)).await
    }

    async fn used(&self, number: u128, class: &str) -> u64 {
        self.read(|reader| reader.counter(&used_key(provider(number), class))).await
    }

    async fn generation(&self, number: u128) -> u64 {
        self.read(|reader| generation(reader, provider(number))).await
    }
}

fn plan_reparent(reader: &Reader<'_>, number: u128, parent: Option<u128>, txn: &mut Txn) -> Result<Provider, Refusal> {
    let name = format!("provider {number}");
    let parent = Some(parent.map(provider));
    register::update(reader, provider(number), &name, parent, Reparenting::Any, Wall::from_micros(2), txn)
}

fn conflicts(outcome: &Result<(), CommitError>) -> bool {
    matches!(outcome, Err(CommitError::Conflict { .. }))
}

#[test]
fn racing_allocations_never_exceed_the_provider() {
    world_sim::run(async {
        let cell = Cell::new().await;
        cell.create_provider(1, None).await.unwrap();
        cell.set_inventories(1, has("VCPU", 3)).await.unwrap();
        let mut planned = Vec::new();
        for number in 1..=4 {
            let all = [request_for(number, takes(provider(1), "VCPU", 1))];
            planned
                .push(cell.plan(|reader, txn| allocate(reader, SERVERS, &all, cell.world.wall(), txn)).await.unwrap());
        }
        // All four have read the same generation, and three of them fit.
        for txn in planned.drain(..3) {
            cell.commit(txn).await.unwrap();
        }
        let last = cell.commit(planned.remove(0)).await;
        assert!(matches!(last, Err(CommitError::OverLimit { .. })), "{last:?}");
        assert_eq!((cell.used(1, "VCPU").await, cell.generation(1).await), (3, 4));
        let refused = cell.set_allocations(&[request_for(4, takes(provider(1), "VCPU", 1))]).await;
        assert_eq!(refused, Err(Refusal::NoCapacity { provider: provider(1), class: "VCPU".into() }));
    });
}

#[test]
fn overcommitted_provider_allows_only_shrinking() {
    world_sim::run(async {
        let cell = Cell::new().await;
        cell.create_provider(1, None).await.unwrap();
        cell.set_inventories(1, has("VCPU", 8)).await.unwrap();
        cell.set_allocations(&[
            request_for(1, takes(provider(1), "VCPU", 4)),
            request_for(2, takes(provider(1), "VCPU", 4)),
        ])
        .await
        .unwrap();
        cell.set_inventories(
            1,
            BTreeMap::from([("VCPU".to_owned(), Inventory { max_unit: 8, ..Inventory::plain(2, 1000) })]),
        )
        .await
        .unwrap();
        let no_capacity = Err(Refusal::NoCapacity { provider: provider(1), class: "VCPU".into() });
        assert_eq!(cell.set_allocations(&[request_for(1, takes(provider(1), "VCPU", 5))]).await, no_capacity);
        assert_eq!(cell.set_allocations(&[request_for(3, takes(provider(1), "VCPU", 1))]).await, no_capacity);
        // The same amount, less, and a part transferred to another consumer.
        cell.set_allocations(&[request_for(1, takes(provider(1), "VCPU", 4))]).await.unwrap();
        cell.set_allocations(&[request_for(1, takes(provider(1), "VCPU", 3))]).await.unwrap();
        cell.set_allocations(&[
            request_for(1, takes(provider(1), "VCPU", 1)),
            request_for(3, takes(provider(1), "VCPU", 2)),
        ])
        .await
        .unwrap();
        assert_eq!(cell.used(1, "VCPU").await, 7);
        let granted = cell.read(|reader| reader.get::<Provider>(&provider(1)).unwrap().unwrap().0).await;
        assert_eq!(granted.inventories["VCPU"].granted(), 8);
        assert!(matches!(cell.set_inventories(1, BTreeMap::new()).await, Err(Refusal::InventoryInUse { .. })));
    });
}

#[test]
fn custom_name_removal_conflicts_with_its_use() {
    world_sim::run(async {
        let cell = Cell::new().await;
        for number in [1, 2] {
            cell.create_provider(number, None).await.unwrap();
        }
        let now = Wall::from_micros(1);
        let make = |name: &'static str| {
            move |reader: &Reader<'_>, txn: &mut Txn| catalog::create(reader, CatalogKind::Trait, name, now, txn)
        };
        let remove = |reader: &Reader<'_>, txn: &mut Txn| catalog::remove(reader, CatalogKind::Trait, "CUSTOM_A", txn);
        let set = |number, name: &'static str| {
            move |reader: &Reader<'_>, txn: &mut Txn| {
                register::set_traits(reader, provider(number), [name.to_owned()].into(), None, now, txn)
            }
        };
        for name in ["CUSTOM_A", "CUSTOM_B"] {
            cell.apply(make(name)).await.unwrap();
        }
        for removed_first in [true, false] {
            let (gone, here) = (cell.plan(remove).await.unwrap(), cell.plan(set(1, "CUSTOM_A")).await.unwrap());
            let (first, second) = if removed_first { (gone, here) } else { (here, gone) };
            cell.commit(first).await.unwrap();
            assert!(conflicts(&cell.commit(second).await));
            if removed_first {
                let unknown = cell.plan(set(1, "CUSTOM_A")).await.map(drop);
                assert_eq!(unknown, Err(Refusal::NoTraits(vec!["CUSTOM_A".into()])));
                cell.apply(make("CUSTOM_A")).await.unwrap();
            }
        }
        assert_eq!(cell.apply(remove).await, Err(Refusal::TraitInUse("CUSTOM_A".into())));
        // Two uses of names do not conflict, and standard names need no guard.
        let both = [cell.plan(set(1, "CUSTOM_B")).await.unwrap(), cell.plan(set(2, "CUSTOM_A")).await.unwrap()];
        for txn in both {
            cell.commit(txn).await.unwrap();
        }
        let standard = cell.plan(set(1, "HW_CPU_X86_AVX2")).await.unwrap();
        assert!(standard.preconditions.iter().all(|one| !one.key().to_text().contains("name")), "{standard:?}");
    });
}

#[test]
fn racing_reparents_form_no_cycle_or_deep_tree() {
    world_sim::run(async {
        let cell = Cell::new().await;
        for number in 1..=4 {
            cell.create_provider(number, None).await.unwrap();
        }
        cell.reparent(2, Some(1)).await.unwrap();
        cell.reparent(4, Some(3)).await.unwrap();
        // 2 is a child of 1, and 4 of 3: each root is moved under the other's child.
        let one = cell.plan(|reader, txn| plan_reparent(reader, 1, Some(4), txn)).await.unwrap();
        let other = cell.plan(|reader, txn| plan_reparent(reader, 3, Some(2), txn)).await.unwrap();
        cell.commit(one).await.unwrap();
        assert!(conflicts(&cell.commit(other).await));
        let cycle = cell.reparent(3, Some(2)).await;
        assert!(matches!(&cycle, Err(Refusal::InvalidProvider(text)) if text.contains("loop")), "{cycle:?}");

        let deepest = 100 + tree::DEPTH_MAX as u128;
        cell.create_provider(100, None).await.unwrap();
        for number in 101..=deepest {
            cell.create_provider(number, Some(number - 1)).await.unwrap();
        }
        for deeper in
            [cell.create_provider(deepest + 1, Some(deepest)).await, cell.reparent(100, Some(3)).await.map(|it| it.id)]
        {
            assert!(matches!(&deeper, Err(Refusal::InvalidProvider(text)) if text.contains("64 steps")), "{deeper:?}");
        }
        // A tree is moved down while a child is added to its deepest provider.
        cell.reparent(deepest, None).await.unwrap();
        let add_child = cell.plan(|reader, txn| plan_reparent(reader, deepest, Some(deepest - 1), txn)).await.unwrap();
        let move_down = cell.plan(|reader, txn| plan_reparent(reader, 100, Some(3), txn)).await.unwrap();
        cell.commit(add_child).await.unwrap();
        assert!(conflicts(&cell.commit(move_down).await), "its subtree has grown");
        let gone = cell.plan(|reader, txn| register::remove(reader, provider(2), txn)).await.unwrap();
        cell.create_provider(5, Some(2)).await.unwrap();
        assert!(conflicts(&cell.commit(gone).await), "it has a new child");
    });
}

#[test]
fn names_are_unique_and_used_providers_stay() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let long = "\u{2603}".repeat(200);
        let create = |number: u128, name: &str| {
            let spec = register::ProviderSpec { id: provider(number), name: name.to_owned(), parent: None };
            move |reader: &Reader<'_>, txn: &mut Txn| register::create(reader, &spec, Wall::from_micros(1), txn)
        };
        for name in ["disk", long.as_str()] {
            let (one, other) = (cell.plan(create(1, name)).await.unwrap(), cell.plan(create(2, name)).await.unwrap());
            cell.commit(one).await.unwrap();
            assert!(conflicts(&cell.commit(other).await));
            assert_eq!(
                cell.apply(create(2, name)).await,
                Err(Refusal::Duplicate { attribute: "name", value: name.to_owned() })
            );
            let remove = |reader: &Reader<'_>, txn: &mut Txn| register::remove(reader, provider(1), txn);
            cell.set_inventories(1, has("VCPU", 8)).await.unwrap();
            let gone = cell.plan(remove).await.unwrap();
            cell.set_allocations(&[request_for(1, takes(provider(1), "VCPU", 4))]).await.unwrap();
            assert!(conflicts(&cell.commit(gone).await));
            assert_eq!(cell.apply(remove).await, Err(Refusal::HasClaims(provider(1))));
            cell.apply(|reader, txn| allocate::release(reader, SERVERS, consumer(1), txn)).await.unwrap();
            cell.apply(remove).await.unwrap();
            let left = cell.read(|reader| {
                reader.range(store::KeyRange::prefix(b"p/")).map(|(key, _)| key.clone()).collect::<Vec<_>>()
            });
            assert_eq!(left.await, Vec::<store::Key>::new());
        }
    });
}

#[test]
fn clients_cannot_change_managed_providers() {
    world_sim::run(async {
        let cell = Cell::new().await;
        let node = Provider {
            inventories: has("VCPU", 8),
            traits: vec!["HW_CPU_X86_AVX2".into()],
            ..Provider::new(provider(1), "node-1")
        };
        let of_server = Claim::of_operation(
            consumer(1),
            crate::HolderId::from_uuid(Uuid::from_u128(1)),
            takes(provider(1), "VCPU", 2),
            "p".into(),
            "u".into(),
        );
        let mut txn = Txn::new();
        txn.create(node.key(), node.encode());
        let node_record = Node { traits: node.traits.clone(), ..Node::new("node-1", provider(1)) };
        txn.create(node_record.key(), node_record.encode());
        let part = Provider {
            parent: Some(provider(1)),
            inventories: has("PCPU", 2),
            ..Provider::new(provider(9), "node-1_a")
        };
        txn.create(part.key(), part.encode());
        txn.create(store::Key::from(format!("server/{}", consumer(2))), "a server that is being built");
        cell.commit(txn).await.unwrap();
        let taken = cell.placement.view().read(|reader| {
            let mut txn = Txn::new();
            crate::claim::take(reader, &of_server, &mut txn).map(|()| txn)
        });
        cell.commit(taken.await.unwrap().unwrap()).await.unwrap();

        let now = Wall::from_micros(1);
        let own =
            |refused: Result<(), Refusal>| assert!(matches!(refused, Err(Refusal::ManagedByCell(_))), "{refused:?}");
        own(cell.apply(|reader, txn| register::remove(reader, provider(1), txn)).await);
        own(cell.reparent(1, None).await.map(drop));
        own(cell.set_inventories(1, has("VCPU", 9)).await);
        own(cell.set_inventories(9, has("PCPU", 3)).await);
        own(cell.set_allocations(&[request_for(1, takes(provider(1), "VCPU", 1))]).await);
        own(cell.set_allocations(&[request_for(2, takes(provider(1), "VCPU", 1))]).await);
        own(cell.apply(|reader, txn| allocate::release(reader, SERVERS, consumer(1), txn)).await);
        let traits = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<BTreeSet<_>>();
        let set = |traits: BTreeSet<String>| {
            cell.apply(move |reader, txn| register::set_traits(reader, provider(1), traits.clone(), None, now, txn))
        };
        own(set(traits(&[])).await.map(drop));

        cell.apply(|reader, txn| catalog::create(reader, CatalogKind::Trait, "CUSTOM_FAST", now, txn)).await.unwrap();
        set(traits(&["CUSTOM_FAST", "HW_CPU_X86_AVX2", "MISC_SHARES_VIA_AGGREGATE"])).await.unwrap();
        let mut more = has("VCPU", 8);
        more.extend(has("FPGA", 2));
        cell.set_inventories(1, more).await.unwrap();
        cell.create_provider(2, Some(1)).await.unwrap();
        cell.set_allocations(&[request_for(3, takes(provider(1), "FPGA", 1))]).await.unwrap();
        let spec = register::ProviderSpec { id: provider(3), name: "node-1".into(), parent: None };
        let taken = cell.apply(|reader, txn| register::create(reader, &spec, now, txn)).await;
        assert!(matches!(taken, Err(Refusal::Duplicate { attribute: "name", .. })), "{taken:?}");
    });
}

#[test]
fn reshape_moves_allocations_atomically() {
    world_sim::run(async {
        let cell = Cell::new().await;
        cell.create_provider(1, None).await.unwrap();
        cell.create_provider(2, Some(1)).await.unwrap();
        cell.set_inventories(1, has("VCPU", 4)).await.unwrap();
        cell.set_allocations(&[request_for(1, takes(provider(1), "VCPU", 4))]).await.unwrap();
        let shape = |number, seen, inventories| Shape { provider: provider(number), generation: seen, inventories };
        let to_child = [shape(1, 2, BTreeMap::new()), shape(2, 0, has("VCPU", 4))];
        let stale = cell.apply(|reader, txn| {
            reshape(reader, SERVERS, &[shape(1, 1, BTreeMap::new())], &[], cell.world.wall(), txn)
        });
        assert!(matches!(stale.await, Err(Refusal::Stale { actual: 2, given: 1, .. })));
        let alone = cell.apply(|reader, txn| reshape(reader, SERVERS, &to_child, &[], cell.world.wall(), txn)).await;
        assert!(matches!(alone, Err(Refusal::InventoryInUse { .. })), "{alone:?}");
        let consumers = [request_for(1, takes(provider(2), "VCPU", 4))];
        cell.apply(|reader, txn| reshape(reader, SERVERS, &to_child, &consumers, cell.world.wall(), txn))
            .await
            .unwrap();
        assert_eq!((cell.used(1, "VCPU").await, cell.used(2, "VCPU").await), (0, 4));
        assert_eq!((cell.generation(1).await, cell.generation(2).await), (3, 3));
    });
}

#[test]
fn lost_outcome_is_not_answered_as_a_conflict() {
    world_sim::run(async {
        let cell = Cell::over(|store| Arc::new(store::double::ForgetfulStore::new(store))).await;
        cell.create_provider(1, None).await.unwrap();
        cell.set_inventories(1, has("VCPU", 8)).await.unwrap();
        let first =
            AllocationRequest { expected: ExpectedGeneration::Absent, ..request_for(1, takes(provider(1), "VCPU", 1)) };
        cell.set_allocations(std::slice::from_ref(&first)).await.unwrap();
        cell.set_allocations(&[AllocationRequest { expected: ExpectedGeneration::Generation(1), ..first.clone() }])
            .await
            .unwrap();
        let stale = cell.set_allocations(&[first]).await;
        assert_eq!(stale, Err(Refusal::StaleConsumer { actual: Some(2), given: None }));
        cell.apply(|reader, txn| allocate::release(reader, SERVERS, consumer(1), txn)).await.unwrap();
        cell.apply(|reader, txn| register::remove(reader, provider(1), txn)).await.unwrap();
    });
}

#[test]
fn oversized_change_is_rejected_with_advice() {
    world_sim::run(async {
        let cell = Cell::new().await;
        cell.create_provider(1, None).await.unwrap();
        cell.set_inventories(1, has("VCPU", 1000)).await.unwrap();
        let many =
            |count| (1..=count).map(|number| request_for(number, takes(provider(1), "VCPU", 1))).collect::<Vec<_>>();
        cell.set_allocations(&many(45)).await.unwrap();
        let refused = cell.set_allocations(&many(60)).await;
        assert!(matches!(&refused, Err(Refusal::TooLarge(text)) if text.contains("fewer consumers")), "{refused:?}");
        assert_eq!(cell.used(1, "VCPU").await, 45);
    });
}
