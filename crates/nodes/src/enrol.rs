//! What a node can hold, into the store: written when it differs from what is there.
//!
//! What an agent tells when it begins to attend can be kept on its way for long. So each process of an agent attends under
//! a *life* of its own, one above the highest that the record of its node knows; what comes from an earlier one is told so
//! and changes nothing. The agent that lives hears that too, and takes the next; it need not remember any.

use std::collections::{BTreeMap, BTreeSet};

use config::{Key, Place, Ratio, Settings, keys};
use pki::Role;
use placement::catalog::{self, Kind};
use placement::provider::{DISK_GB, MEMORY_MB, VCPU, generation_key, name_key};
use placement::{Inventory, Node, Provider, ProviderId};
use proto::coordinator::v1::AttendRequest;
use store::{DecodeError, Reader, Record, Revision, Txn, View};
use world::World;

use crate::parts;

/// The availability zone of nodes that are in no other.
pub const DEFAULT_ZONE: &str = Node::DEFAULT_ZONE;

/// Whether a node was taken in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Enrolment {
    /// It was.
    Yes,
    /// It speaks for no life, or for one that is over: this is the highest that is known.
    KnownLife(u64),
}

/// Writes node and provider as the node tells them.
pub(crate) async fn enrol(
    world: &World,
    view: &View,
    settings: &Settings,
    name: &str,
    told: &AttendRequest,
) -> Result<Enrolment, String> {
    let enrolled = view.decide(|reader, txn| match plan(world, reader, settings, name, told) {
        Ok(EnrolmentPlan::Write(planned)) => {
            *txn = planned;
            Ok(Enrolment::Yes)
        }
        Ok(EnrolmentPlan::Overtaken(known)) => Ok(Enrolment::KnownLife(known)),
        Ok(EnrolmentPlan::Taken(name)) => Err(format!(
            "a resource provider that a client of the placement API has made is called {name}: rename or remove that"
        )),
        Err(error) => Err(error.to_string()),
    });
    Ok(enrolled.await?.value)
}

enum EnrolmentPlan {
    Write(Txn),
    Overtaken(u64),
    /// Somebody else's provider has this name.
    Taken(String),
}

fn plan(
    world: &World,
    reader: &Reader<'_>,
    settings: &Settings,
    name: &str,
    told: &AttendRequest,
) -> Result<EnrolmentPlan, DecodeError> {
    let mut txn = Txn::new();
    let found = reader.get::<Node>(&name)?;
    let known = found.as_ref().map_or(0, |(node, _)| node.life);
    if told.life.is_some_and(|life| life == 0 || life < known) {
        return Ok(EnrolmentPlan::Overtaken(known));
    }
    if found.as_ref().is_some_and(|(node, _)| told.life == Some(node.life) && told.offer < node.offer) {
        // It has said something newer since.
        return Ok(EnrolmentPlan::Write(txn));
    }
    let mut names = told.parts.iter().map(|part| parts::name(name, part)).chain([name.to_owned()]);
    if let Some(taken) = names.find(|name| reader.entry(&name_key(name)).is_some()) {
        return Ok(EnrolmentPlan::Taken(taken));
    }
    let provider = match &found {
        Some((node, _)) => node.provider,
        None => ProviderId::random(world),
    };
    let node = Node {
        name: name.to_owned(),
        id: found.as_ref().map_or_else(|| ids::random_uuid(world), |(node, _)| node.id),
        provider,
        endpoint: told.endpoint.clone(),
        boot_id: told.boot_id.clone(),
        hypervisor: told.hypervisor.clone(),
        hypervisor_version: told.hypervisor_version,
        facts: told.facts.clone(),
        release: told.release.clone(),
        disabled: found.as_ref().and_then(|(node, _)| node.disabled.clone()),
        zone: found.as_ref().map_or_else(|| DEFAULT_ZONE.to_owned(), |(node, _)| node.zone.clone()),
        life: told.life.unwrap_or(known),
        offer: told.offer,
        traits: told.traits.clone(),
        created: found.as_ref().map_or_else(|| Some(world.wall()), |(node, _)| node.created),
        started: match &found {
            Some((node, _)) if told.life.is_none_or(|life| life == node.life) => node.started,
            Some(_) | None => Some(world.wall()),
        },
    };
    match &found {
        None => {
            txn.create(node.key(), node.encode());
        }
        Some((old, revision)) if *old != node => {
            txn.replace(node.key(), *revision, node.encode());
        }
        Some(_) => {}
    }
    let before = found.map(|(node, _)| node.traits).unwrap_or_default();
    let has = Capacity { vcpus: u64::from(told.vcpus), memory_mib: told.memory_mib, disk_gib: told.disk_gib };
    let inventories = has.inventories(settings, &node);
    match reader.get::<Provider>(&provider)? {
        None => {
            let traits = can_do(&[], &[], &node.traits);
            let record = Provider { inventories, traits, updated: world.wall(), ..Provider::new(provider, name) };
            txn.create(record.key(), record.encode());
            txn.absent(name_key(name));
        }
        Some((old, revision)) => {
            let traits = can_do(&old.traits, &before, &node.traits);
            replace(world, &mut txn, old, revision, inventories, traits);
        }
    }
    parts::follow(world, reader, (node.provider, name), &told.parts, &mut txn)?;
    let traits = told.parts.iter().flat_map(|part| &part.traits).chain(&told.traits).map(|name| (Kind::Trait, name));
    let classes = told.parts.iter().flat_map(|part| part.resources.keys()).map(|name| (Kind::Class, name));
    let names = traits.chain(classes).map(|(kind, name)| (kind, name.as_str()));
    catalog::know(reader, names, world.wall(), &mut txn);
    Ok(EnrolmentPlan::Write(txn))
}

/// The traits of a provider whose node said that it can do what was `before`, and says `now` what it can: the rest is others'.
fn can_do(traits: &[String], before: &[String], now: &[String]) -> Vec<String> {
    let others = traits.iter().filter(|name| !before.contains(name));
    others.chain(now).cloned().collect::<BTreeSet<_>>().into_iter().collect()
}

/// What a node has.
struct Capacity {
    vcpus: u64,
    memory_mib: u64,
    disk_gib: u64,
}

impl Capacity {
    /// What it has as it was last told.
    fn of(provider: &Provider) -> Capacity {
        let total = |class: &str| provider.inventories.get(class).map_or(0, |inventory| inventory.total);
        Capacity { vcpus: total(VCPU), memory_mib: total(MEMORY_MB), disk_gib: total(DISK_GB) }
    }

    /// How much of it is given out, as configured for where the node is.
    fn inventories(&self, settings: &Settings, node: &Node) -> BTreeMap<String, Inventory> {
        let place = Place { zone: Some(node.zone.clone()), roles: [Role::Agent].into(), node: Some(node.name.clone()) };
        let ratio = |key: &Key<Ratio>| settings.get_at(key, &place).as_milli();
        let reserved = settings.get_at(&keys::RESERVED_MEMORY, &place).min(self.memory_mib);
        BTreeMap::from([
            (VCPU.to_owned(), Inventory::plain(self.vcpus, ratio(&keys::VCPU_RATIO))),
            (
                MEMORY_MB.to_owned(),
                Inventory { reserved, ..Inventory::plain(self.memory_mib, ratio(&keys::MEMORY_RATIO)) },
            ),
            (DISK_GB.to_owned(), Inventory::plain(self.disk_gib, 1000)),
        ])
    }
}

/// Writes `inventories` over those of their classes that `old` has, and `traits` for its own, if anything differs. What is
/// claimed stays claimed, also if it is more than can be claimed from now on: that only keeps others away. Inventories of
/// further classes are others'.
fn replace(
    world: &World,
    txn: &mut Txn,
    old: Provider,
    revision: Revision,
    inventories: BTreeMap<String, Inventory>,
    traits: Vec<String>,
) {
    let after = |(class, inventory): (String, Inventory)| {
        let inventory = match old.inventories.get(&class) {
            Some(before) => inventory.after(before),
            None => inventory,
        };
        (class, inventory)
    };
    let mut all = old.inventories.clone();
    all.extend(inventories.into_iter().map(after));
    if old.inventories != all || old.traits != traits {
        let record = Provider { inventories: all, traits, updated: world.wall(), ..old };
        txn.replace(record.key(), revision, record.encode());
        txn.add(generation_key(record.id), 1, None);
    }
}

/// Writes what is given out of a node that is known, as it is configured now; in one commit.
pub(crate) async fn replan(world: &World, view: &View, settings: &Settings, name: &str) -> Result<(), String> {
    write(view, |reader| planned_anew(world, reader, settings, name)).await
}

/// Notes that a node was removed from the cell; may be repeated. Its record stays for whatever names it, and for the next node
/// of that name.
pub async fn retire(view: &View, name: &str) -> Result<(), String> {
    write(view, |reader| {
        let mut txn = Txn::new();
        if let Some((node, revision)) = reader.get::<Node>(&name)?.filter(|(node, _)| !node.is_retired()) {
            txn.replace(node.key(), revision, Node { endpoint: String::new(), ..node }.encode());
        }
        Ok(txn)
    })
    .await
}

async fn write(view: &View, plan: impl Fn(&Reader<'_>) -> Result<Txn, DecodeError>) -> Result<(), String> {
    let written = view.decide(|reader, txn| {
        *txn = plan(reader).map_err(|error| error.to_string())?;
        Ok::<_, String>(())
    });
    written.await.map(drop)
}

fn planned_anew(world: &World, reader: &Reader<'_>, settings: &Settings, name: &str) -> Result<Txn, DecodeError> {
    let mut txn = Txn::new();
    let Some((node, seen)) = reader.get::<Node>(&name)? else { return Ok(txn) };
    let Some((old, revision)) = reader.get::<Provider>(&node.provider)? else { return Ok(txn) };
    let inventories = Capacity::of(&old).inventories(settings, &node);
    let traits = old.traits.clone();
    replace(world, &mut txn, old, revision, inventories, traits);
    if !txn.ops.is_empty() {
        // Its zone decides with.
        txn.unchanged(node.key(), seen);
    }
    Ok(txn)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use placement::register;

    use super::*;

    async fn provider_named(view: &View, name: &str) -> Option<(Provider, Revision)> {
        let all = view.read(|reader| reader.all::<Provider>().map(Result::unwrap).collect::<Vec<_>>()).await.unwrap();
        all.into_iter().find(|(provider, _)| provider.name == name)
    }

    async fn opened(world: &World) -> Arc<View> {
        View::open(world, Arc::new(store::memory::open(world)), placement::indexes()).await.unwrap()
    }

    #[test]
    fn parts_of_a_node_are_removed_once_unused() {
        world_sim::run(async {
            let world = world_sim::world();
            let (view, settings) = (opened(&world).await, Settings::defaults());
            let says = async |offer, parts: &[(&str, u64)]| {
                let part = |(name, cards): &(&str, u64)| proto::coordinator::v1::NodePart {
                    name: (*name).to_owned(),
                    resources: BTreeMap::from([("CUSTOM_CARD".to_owned(), *cards)]),
                    traits: vec!["HW_NUMA_ROOT".into()],
                };
                let parts = parts.iter().map(part).collect();
                let told = AttendRequest { vcpus: 1, life: Some(1), offer, parts, ..AttendRequest::default() };
                assert_eq!(enrol(&world, &view, &settings, "n1", &told).await, Ok(Enrolment::Yes));
            };
            says(0, &[("a", 2), ("b", 1)]).await;
            let (a, _) = provider_named(&view, "n1_a").await.unwrap();
            let (root, _) = provider_named(&view, "n1").await.unwrap();
            assert_eq!((a.parent, a.traits.len()), (Some(root.id), 1));
            assert!(view.read(|reader| Kind::Class.is_known(reader, "CUSTOM_CARD")).await.unwrap());
            // A server that wants a processor and a card gets them of both.
            let wanted = BTreeMap::from([("VCPU".to_owned(), 1), ("CUSTOM_CARD".to_owned(), 2)]);
            let takes = view.read(|reader| placement::claim::divide(reader, root.id, &wanted)).await.unwrap().unwrap();
            assert_eq!(takes.keys().copied().collect::<BTreeSet<_>>(), [root.id, a.id].into());
            let consumer = placement::ConsumerId::random(&world);
            let taker = placement::TakerId::random(&world);
            let claim = placement::Claim::of_work(consumer, taker, takes, "p".into(), "u".into());
            let taken = view.read(|reader| {
                let mut txn = Txn::new();
                placement::claim::take(reader, &claim, &mut txn).map(|()| txn)
            });
            view.store().commit(taken.await.unwrap().unwrap()).await.unwrap();

            says(1, &[]).await;
            assert!(provider_named(&view, "n1_b").await.is_none());
            let (a, _) = provider_named(&view, "n1_a").await.expect("something of it is taken");
            assert_eq!((a.inventories["CUSTOM_CARD"].capacity(), a.inventories["CUSTOM_CARD"].granted()), (0, 2));
            let released = view.read(|reader| {
                let mut txn = Txn::new();
                placement::claim::release(reader, consumer, &mut txn).map(|_| txn)
            });
            view.store().commit(released.await.unwrap().unwrap()).await.unwrap();
            says(2, &[]).await;
            assert!(provider_named(&view, "n1_a").await.is_none());
        });
    }

    #[test]
    fn node_waits_until_a_client_frees_its_provider_name() {
        world_sim::run(async {
            let world = world_sim::world();
            let (view, settings) = (opened(&world).await, Settings::defaults());
            let part = proto::coordinator::v1::NodePart { name: "a".into(), ..Default::default() };
            let told = AttendRequest { vcpus: 1, life: Some(1), parts: vec![part], ..AttendRequest::default() };
            for name in ["n1", "n1_a"] {
                let clients = register::Wanted { id: ProviderId::random(&world), name: name.into(), parent: None };
                let made = view.read(|reader| {
                    let mut txn = Txn::new();
                    register::create(reader, &clients, world.wall(), &mut txn).map(|_| txn)
                });
                view.store().commit(made.await.unwrap().unwrap()).await.unwrap();
                let refused = enrol(&world, &view, &settings, "n1", &told).await.unwrap_err();
                assert!(refused.contains(&format!("is called {name}:")), "{refused}");
                let gone = view.read(|reader| {
                    let mut txn = Txn::new();
                    register::remove(reader, clients.id, &mut txn).map(|()| txn)
                });
                view.store().commit(gone.await.unwrap().unwrap()).await.unwrap();
            }
            assert_eq!(enrol(&world, &view, &settings, "n1", &told).await, Ok(Enrolment::Yes));
        });
    }

    #[test]
    fn node_reports_change_only_its_own_traits() {
        world_sim::run(async {
            let world = world_sim::world();
            let (view, settings) = (opened(&world).await, Settings::defaults());
            let says = async |life, offer, traits: &[&str]| {
                let traits = traits.iter().map(|name| (*name).to_owned()).collect();
                let told = AttendRequest { vcpus: 1, life: Some(life), offer, traits, ..AttendRequest::default() };
                enrol(&world, &view, &settings, "n1", &told).await.unwrap()
            };
            let provider = async || provider_named(&view, "n1").await.unwrap();
            assert_eq!(says(1, 0, &["A", "B"]).await, Enrolment::Yes);
            let (made, revision) = provider().await;
            let traits = ["A", "B", "CUSTOM_X"].map(str::to_owned).to_vec();
            let gpu = ("CUSTOM_GPU".to_owned(), Inventory::plain(2, 1000));
            let inventories = made.inventories.clone().into_iter().chain([gpu]).collect();
            let mut txn = Txn::new();
            txn.replace(made.key(), revision, Provider { traits, inventories, ..made }.encode());
            view.store().commit(txn).await.unwrap();

            assert_eq!(says(1, 2, &["A", "C"]).await, Enrolment::Yes);
            assert_eq!(says(1, 1, &["A", "B"]).await, Enrolment::Yes, "it came late, and changes nothing");
            let (now, _) = provider().await;
            assert_eq!(now.traits, ["A", "C", "CUSTOM_X"]);
            assert!(now.inventories.contains_key("CUSTOM_GPU"));
            assert_eq!(says(2, 0, &[]).await, Enrolment::Yes, "another life counts from the start");
            assert_eq!(provider().await.0.traits, ["CUSTOM_X"]);
        });
    }
}
