//! Stores a node's capacity, writing only if it has changed.
//!
//! An agent's connect request can be delayed in transit for a long time. So each agent process connects with its own
//! *incarnation*, one above the highest in its node's record. A request from an earlier incarnation is rejected and
//! changes nothing. A live agent that gets this rejection takes the next incarnation, so it need not persist one.

use std::collections::{BTreeMap, BTreeSet};

use config::{ConfigLocation, Key, Ratio, Settings, keys};
use pki::Role;
use placement::catalog::{self, CatalogKind};
use placement::provider::{DISK_GB, MEMORY_MB, VCPU, generation_key, name_key};
use placement::{Inventory, Node, Provider, ProviderId};
use proto::coordinator::v1::SessionRequest;
use store::{DecodeError, Reader, Record, Revision, Txn, View};
use world::World;

use crate::parts;

/// The default availability zone of nodes.
pub const DEFAULT_ZONE: &str = Node::DEFAULT_ZONE;

/// Whether a node was accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Enrolment {
    /// It was accepted.
    Yes,
    /// Its incarnation is unset or stale. This is the highest known one.
    StaleIncarnation(u64),
}

/// Writes the node and provider records from the node's report.
pub(crate) async fn enrol(
    world: &World,
    view: &View,
    settings: &Settings,
    name: &str,
    request: &SessionRequest,
) -> Result<Enrolment, String> {
    let enrolled = view.decide(|reader, txn| match plan(world, reader, settings, name, request) {
        Ok(EnrolmentPlan::Write(planned)) => {
            *txn = planned;
            Ok(Enrolment::Yes)
        }
        Ok(EnrolmentPlan::Stale(known)) => Ok(Enrolment::StaleIncarnation(known)),
        Ok(EnrolmentPlan::NameTaken(name)) => {
            Err(format!("a resource provider created through the placement API is called {name}: rename or remove it"))
        }
        Err(error) => Err(error.to_string()),
    });
    Ok(enrolled.await?.value)
}

enum EnrolmentPlan {
    Write(Txn),
    Stale(u64),
    /// Another provider already has this name.
    NameTaken(String),
}

fn plan(
    world: &World,
    reader: &Reader<'_>,
    settings: &Settings,
    name: &str,
    request: &SessionRequest,
) -> Result<EnrolmentPlan, DecodeError> {
    let mut txn = Txn::new();
    let found = reader.get::<Node>(&name)?;
    let known = found.as_ref().map_or(0, |(node, _)| node.incarnation);
    if request.incarnation.is_some_and(|incarnation| incarnation == 0 || incarnation < known) {
        return Ok(EnrolmentPlan::Stale(known));
    }
    if found
        .as_ref()
        .is_some_and(|(node, _)| request.incarnation == Some(node.incarnation) && request.offer < node.offer)
    {
        // A newer report has already been applied.
        return Ok(EnrolmentPlan::Write(txn));
    }
    let mut names = request.parts.iter().map(|part| parts::name(name, part)).chain([name.to_owned()]);
    if let Some(taken) = names.find(|name| reader.entry(&name_key(name)).is_some()) {
        return Ok(EnrolmentPlan::NameTaken(taken));
    }
    let provider = match &found {
        Some((node, _)) => node.provider,
        None => ProviderId::random(world),
    };
    let node = Node {
        name: name.to_owned(),
        id: found.as_ref().map_or_else(|| world::ids::random_uuid(world), |(node, _)| node.id),
        provider,
        endpoint: request.endpoint.clone(),
        boot_id: request.boot_id.clone(),
        hypervisor: request.hypervisor.clone(),
        hypervisor_version: request.hypervisor_version,
        facts: node_spec::health::facts_to_store(&request.facts, found.as_ref().map(|(node, _)| &node.facts)),
        release: request.release.clone(),
        disabled: found.as_ref().and_then(|(node, _)| node.disabled.clone()),
        zone: found.as_ref().map_or_else(|| DEFAULT_ZONE.to_owned(), |(node, _)| node.zone.clone()),
        incarnation: request.incarnation.unwrap_or(known),
        offer: request.offer,
        traits: request.traits.clone(),
        created: found.as_ref().map_or_else(|| Some(world.wall()), |(node, _)| node.created),
        started: match &found {
            Some((node, _)) if request.incarnation.is_none_or(|incarnation| incarnation == node.incarnation) => {
                node.started
            }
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
    let has = Capacity { vcpus: u64::from(request.vcpus), memory_mib: request.memory_mib, disk_gib: request.disk_gib };
    let inventories = has.inventories(settings, &node);
    match reader.get::<Provider>(&provider)? {
        None => {
            let traits = merge_traits(&[], &[], &node.traits);
            let record = Provider { inventories, traits, updated: world.wall(), ..Provider::new(provider, name) };
            txn.create(record.key(), record.encode());
            txn.absent(name_key(name));
        }
        Some((old, revision)) => {
            let traits = merge_traits(&old.traits, &before, &node.traits);
            replace(world, &mut txn, old, revision, inventories, traits);
        }
    }
    parts::sync(world, reader, (node.provider, name), &request.parts, &mut txn)?;
    let traits = request
        .parts
        .iter()
        .flat_map(|part| &part.traits)
        .chain(&request.traits)
        .map(|name| (CatalogKind::Trait, name));
    let classes = request.parts.iter().flat_map(|part| part.resources.keys()).map(|name| (CatalogKind::Class, name));
    let names = traits.chain(classes).map(|(kind, name)| (kind, name.as_str()));
    catalog::ensure_exist(reader, names, world.wall(), &mut txn);
    Ok(EnrolmentPlan::Write(txn))
}

/// A provider's traits after its node's report changes from `before` to `now`. Traits set by others are preserved.
fn merge_traits(traits: &[String], before: &[String], now: &[String]) -> Vec<String> {
    let others = traits.iter().filter(|name| !before.contains(name));
    others.chain(now).cloned().collect::<BTreeSet<_>>().into_iter().collect()
}

/// A node's total resources.
struct Capacity {
    vcpus: u64,
    memory_mib: u64,
    disk_gib: u64,
}

impl Capacity {
    /// The last reported totals.
    fn of(provider: &Provider) -> Capacity {
        let total = |class: &str| provider.inventories.get(class).map_or(0, |inventory| inventory.total);
        Capacity { vcpus: total(VCPU), memory_mib: total(MEMORY_MB), disk_gib: total(DISK_GB) }
    }

    /// The inventories, with the ratios and reservations configured for the node.
    fn inventories(&self, settings: &Settings, node: &Node) -> BTreeMap<String, Inventory> {
        let scope = ConfigLocation {
            zone: Some(node.zone.clone()),
            roles: [Role::Agent].into(),
            node: Some(node.name.clone()),
        };
        let ratio = |key: &Key<Ratio>| settings.get_at(key, &scope).as_milli();
        let reserved = settings.get_at(&keys::RESERVED_MEMORY, &scope).min(self.memory_mib);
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

/// Overwrites the matching inventories and the traits of `old`, if anything differs. Existing allocations stay even if
/// they exceed the new capacity, which only blocks new ones. Inventories of other classes are preserved.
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

/// Rewrites a known node's inventories from the current configuration, in one commit.
pub(crate) async fn replan(world: &World, view: &View, settings: &Settings, name: &str) -> Result<(), String> {
    write(view, |reader| plan_inventories(world, reader, settings, name)).await
}

/// Marks a node as removed from the cell. Idempotent. Its record stays for references to it, and for the next node of
/// that name.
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

fn plan_inventories(world: &World, reader: &Reader<'_>, settings: &Settings, name: &str) -> Result<Txn, DecodeError> {
    let mut txn = Txn::new();
    let Some((node, seen)) = reader.get::<Node>(&name)? else { return Ok(txn) };
    let Some((old, revision)) = reader.get::<Provider>(&node.provider)? else { return Ok(txn) };
    let inventories = Capacity::of(&old).inventories(settings, &node);
    let traits = old.traits.clone();
    replace(world, &mut txn, old, revision, inventories, traits);
    if !txn.ops.is_empty() {
        // The inventories depend on its zone.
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
            let report = async |offer, parts: &[(&str, u64)]| {
                let part = |(name, devices): &(&str, u64)| proto::coordinator::v1::NodePart {
                    name: (*name).to_owned(),
                    resources: BTreeMap::from([("CUSTOM_CARD".to_owned(), *devices)]),
                    traits: vec!["HW_NUMA_ROOT".into()],
                };
                let parts = parts.iter().map(part).collect();
                let request =
                    SessionRequest { vcpus: 1, incarnation: Some(1), offer, parts, ..SessionRequest::default() };
                assert_eq!(enrol(&world, &view, &settings, "n1", &request).await, Ok(Enrolment::Yes));
            };
            report(0, &[("a", 2), ("b", 1)]).await;
            let (a, _) = provider_named(&view, "n1_a").await.unwrap();
            let (root, _) = provider_named(&view, "n1").await.unwrap();
            assert_eq!((a.parent, a.traits.len()), (Some(root.id), 1));
            assert!(view.read(|reader| CatalogKind::Class.is_known(reader, "CUSTOM_CARD")).await.unwrap());
            // A server that requests a vCPU and a device allocates from both providers.
            let wanted = BTreeMap::from([("VCPU".to_owned(), 1), ("CUSTOM_CARD".to_owned(), 2)]);
            let takes = view.read(|reader| placement::claim::divide(reader, root.id, &wanted)).await.unwrap().unwrap();
            assert_eq!(takes.keys().copied().collect::<BTreeSet<_>>(), [root.id, a.id].into());
            let consumer = placement::ConsumerId::random(&world);
            let taker = placement::HolderId::random(&world);
            let claim = placement::Claim::of_operation(consumer, taker, takes, "p".into(), "u".into());
            let taken = view.read(|reader| {
                let mut txn = Txn::new();
                placement::claim::take(reader, &claim, &mut txn).map(|()| txn)
            });
            view.store().commit(taken.await.unwrap().unwrap()).await.unwrap();

            report(1, &[]).await;
            assert!(provider_named(&view, "n1_b").await.is_none());
            let (a, _) = provider_named(&view, "n1_a").await.expect("it still has an allocation");
            assert_eq!((a.inventories["CUSTOM_CARD"].capacity(), a.inventories["CUSTOM_CARD"].granted()), (0, 2));
            let released = view.read(|reader| {
                let mut txn = Txn::new();
                placement::claim::release(reader, consumer, &mut txn).map(|_| txn)
            });
            view.store().commit(released.await.unwrap().unwrap()).await.unwrap();
            report(2, &[]).await;
            assert!(provider_named(&view, "n1_a").await.is_none());
        });
    }

    #[test]
    fn node_waits_until_a_client_frees_its_provider_name() {
        world_sim::run(async {
            let world = world_sim::world();
            let (view, settings) = (opened(&world).await, Settings::defaults());
            let part = proto::coordinator::v1::NodePart { name: "a".into(), ..Default::default() };
            let request =
                SessionRequest { vcpus: 1, incarnation: Some(1), parts: vec![part], ..SessionRequest::default() };
            for name in ["n1", "n1_a"] {
                let clients =
                    register::ProviderSpec { id: ProviderId::random(&world), name: name.into(), parent: None };
                let created = view.read(|reader| {
                    let mut txn = Txn::new();
                    register::create(reader, &clients, world.wall(), &mut txn).map(|_| txn)
                });
                view.store().commit(created.await.unwrap().unwrap()).await.unwrap();
                let refused = enrol(&world, &view, &settings, "n1", &request).await.unwrap_err();
                assert!(refused.contains(&format!("is called {name}:")), "{refused}");
                let gone = view.read(|reader| {
                    let mut txn = Txn::new();
                    register::remove(reader, clients.id, &mut txn).map(|()| txn)
                });
                view.store().commit(gone.await.unwrap().unwrap()).await.unwrap();
            }
            assert_eq!(enrol(&world, &view, &settings, "n1", &request).await, Ok(Enrolment::Yes));
        });
    }

    #[test]
    fn node_reports_change_only_its_own_traits() {
        world_sim::run(async {
            let world = world_sim::world();
            let (view, settings) = (opened(&world).await, Settings::defaults());
            let report = async |incarnation, offer, traits: &[&str]| {
                let traits = traits.iter().map(|name| (*name).to_owned()).collect();
                let request = SessionRequest {
                    vcpus: 1,
                    incarnation: Some(incarnation),
                    offer,
                    traits,
                    ..SessionRequest::default()
                };
                enrol(&world, &view, &settings, "n1", &request).await.unwrap()
            };
            let provider = async || provider_named(&view, "n1").await.unwrap();
            assert_eq!(report(1, 0, &["A", "B"]).await, Enrolment::Yes);
            let (created, revision) = provider().await;
            let traits = ["A", "B", "CUSTOM_X"].map(str::to_owned).to_vec();
            let gpu = ("CUSTOM_GPU".to_owned(), Inventory::plain(2, 1000));
            let inventories = created.inventories.clone().into_iter().chain([gpu]).collect();
            let mut txn = Txn::new();
            txn.replace(created.key(), revision, Provider { traits, inventories, ..created }.encode());
            view.store().commit(txn).await.unwrap();

            assert_eq!(report(1, 2, &["A", "C"]).await, Enrolment::Yes);
            assert_eq!(report(1, 1, &["A", "B"]).await, Enrolment::Yes, "a stale report changes nothing");
            let (now, _) = provider().await;
            assert_eq!(now.traits, ["A", "C", "CUSTOM_X"]);
            assert!(now.inventories.contains_key("CUSTOM_GPU"));
            assert_eq!(report(2, 0, &[]).await, Enrolment::Yes, "a new incarnation restarts the count");
            assert_eq!(provider().await.0.traits, ["CUSTOM_X"]);
        });
    }
}
