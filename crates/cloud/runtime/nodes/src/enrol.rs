//! Stores a node's capacity, writing only if it has changed.
//!
//! An agent's connect request can be delayed in transit for a long time. So each agent process connects with its own
//! *incarnation*, one above the highest in its node's record. A request from an earlier incarnation is rejected and
//! changes nothing. A live agent that gets this rejection takes the next incarnation, so it need not persist one.
//!
//! If a process dies before its request arrives, its successor requests the same incarnation. The first request gets it,
//! and the other is rejected by its nonce. Only the live process asks again, so it wins in either order.
//!
//! A report that exceeds one transaction is stored in batches: custom names, then parts, and last the node's own capacity
//! and traits, so a new node gets no servers before it is complete. Each batch is planned from the records and the report,
//! and rewrites the node's record, which serializes the coordinators and fences older reports. The agent repeats its
//! report until it is acknowledged, which resumes an interrupted enrolment.

use std::collections::{BTreeMap, BTreeSet};

use config::{ConfigLocation, Key, Ratio, Settings, keys};
use pki::Role;
use placement::batch::BatchBuilder;
use placement::catalog;
use placement::provider::{DISK_GB, MEMORY_MB, VCPU, generation_key, name_key};
use placement::{Inventory, Node, Provider, ProviderId};
use proto::coordinator::v1::SessionRequest;
use proto::release::Format;
use store::{DecodeError, Reader, Record, Revision, Txn, View};
use store_format::mark::has_format;
use world::World;

use crate::parts;

/// The default availability zone of nodes.
pub const DEFAULT_ZONE: &str = Node::DEFAULT_ZONE;

/// The operations of a batch that are not for parts and custom names: 2 for the node, 3 for its provider, and 2 against
/// the concurrent deletion of a name.
const NODE_OPERATIONS: usize = 7;
/// The batches of one request: more than the largest report needs. Two reports with one number may undo each other.
const BATCHES_MAX: usize = 5000;

/// Whether a node was accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Enrolment {
    /// It was accepted.
    Yes,
    /// Its incarnation is unset, stale, or held by another process. This is the highest known one.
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
    if let Some(reason) = parts::refusal(request) {
        return Err(reason);
    }
    for batch in 0..BATCHES_MAX {
        let enrolled = view.decide(|reader, txn| match plan(world, reader, settings, name, request, batch > 0) {
            Ok(EnrolmentPlan::Write(planned)) => {
                *txn = planned;
                Ok(Some(Enrolment::Yes))
            }
            Ok(EnrolmentPlan::Continue(planned)) => {
                *txn = planned;
                Ok(None)
            }
            Ok(EnrolmentPlan::Stale(known)) => Ok(Some(Enrolment::StaleIncarnation(known))),
            Ok(EnrolmentPlan::Retired) => Err("the node was removed from the cell during its enrolment".to_owned()),
            Ok(EnrolmentPlan::NameTaken(name)) => Err(format!(
                "a resource provider created through the placement API is called {name}: rename or remove it"
            )),
            Err(error) => Err(error.to_string()),
        });
        if let Some(enrolment) = enrolled.await?.value {
            return Ok(enrolment);
        }
    }
    Err("the node's parts keep changing during its enrolment".to_owned())
}

enum EnrolmentPlan {
    /// The last or only batch.
    Write(Txn),
    /// A batch that others must follow.
    Continue(Txn),
    /// The node was removed after an earlier batch.
    Retired,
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
    has_begun: bool,
) -> Result<EnrolmentPlan, DecodeError> {
    let found = reader.get::<Node>(name)?;
    let known = found.as_ref().map_or(0, |(node, _)| node.incarnation);
    let same_incarnation =
        found.as_ref().map(|(node, _)| node).filter(|_| request.incarnation.is_none_or(|number| number == known));
    let holder = same_incarnation.map_or(request.process_nonce, |node| node.process_nonce);
    // Release 0.3.0 neither sends nor stores a nonce, and its agent would repeat a rejected incarnation for ever.
    let is_taken = holder != request.process_nonce && holder != 0 && request.process_nonce != 0;
    if is_taken || request.incarnation.is_some_and(|incarnation| incarnation == 0 || incarnation < known) {
        return Ok(EnrolmentPlan::Stale(known));
    }
    if found
        .as_ref()
        .is_some_and(|(node, _)| request.incarnation == Some(node.incarnation) && request.offer < node.offer)
    {
        // A newer report has already been applied.
        return Ok(EnrolmentPlan::Write(Txn::new()));
    }
    if has_begun && found.as_ref().is_some_and(|(node, _)| node.is_retired() && node.endpoint != request.endpoint) {
        return Ok(EnrolmentPlan::Retired);
    }
    let mut names = request.parts.iter().map(|part| parts::name(name, part)).chain([name.to_owned()]);
    if let Some(taken) = names.find(|name| reader.entry(&name_key(name)).is_some()) {
        return Ok(EnrolmentPlan::NameTaken(taken));
    }
    let provider = match &found {
        Some((node, _)) => node.provider,
        None => ProviderId::random(world),
    };
    let mut node = Node {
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
        is_spare: found.as_ref().is_some_and(|(node, _)| node.is_spare),
        zone: found.as_ref().map_or_else(|| DEFAULT_ZONE.to_owned(), |(node, _)| node.zone.clone()),
        incarnation: request.incarnation.unwrap_or(known),
        process_nonce: holder,
        // Release 0.3.0 accepts nodes without updating it.
        generation: has_format(reader, Format::V5).then(|| reader.revision().generation().as_u64()),
        offer: request.offer,
        traits: request.traits.clone(),
        created: found.as_ref().map_or_else(|| Some(world.wall()), |(node, _)| node.created),
        started: same_incarnation.map_or_else(|| Some(world.wall()), |node| node.started),
    };
    let (known_names, new_names): (Vec<_>, Vec<_>) =
        parts::custom_names(request).into_iter().partition(|(kind, name)| kind.is_known(reader, name));
    let mut batch = BatchBuilder::new(NODE_OPERATIONS);
    for new_name in new_names {
        let mut creation = Txn::new();
        catalog::ensure_exist(reader, [new_name], world.wall(), &mut creation);
        if !batch.add(creation) {
            break;
        }
    }
    if !batch.is_full() {
        parts::sync(world, reader, (provider, name), &request.parts, &mut batch)?;
    }
    let (is_last, mut txn) = (!batch.is_full(), batch.finish());
    let before = found.as_ref().map(|(node, _)| node.traits.clone()).unwrap_or_default();
    if !is_last {
        // The node's traits change together with those of its provider.
        node.traits.clone_from(&before);
    }
    match &found {
        None => {
            txn.create(node.key(), node.encode());
        }
        Some((old, revision)) if *old != node || !txn.ops.is_empty() => {
            txn.replace(node.key(), *revision, node.encode());
        }
        Some(_) => {}
    }
    let has = Capacity { vcpus: u64::from(request.vcpus), memory_mib: request.memory_mib, disk_gib: request.disk_gib };
    let inventories = if is_last { has.inventories(settings, &node) } else { BTreeMap::new() };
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
    catalog::ensure_exist(reader, known_names, world.wall(), &mut txn);
    Ok(if is_last { EnrolmentPlan::Write(txn) } else { EnrolmentPlan::Continue(txn) })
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
    let written = view.decide(|reader, txn| {
        *txn = plan_inventories(world, reader, settings, name).map_err(|error| error.to_string())?;
        Ok::<_, String>(())
    });
    written.await.map(drop)
}

/// Deletes a node's unused parts, then marks it as removed from the cell. Idempotent. Its record and its own provider
/// stay for references to it, and for the next node of that name.
pub async fn retire(view: &View, name: &str) -> Result<(), String> {
    for _ in 0..BATCHES_MAX {
        let retired = view.decide(|reader, txn| plan_retirement(reader, name, txn).map_err(|error| error.to_string()));
        if retired.await?.value {
            return Ok(());
        }
    }
    Err(format!("the node {name} keeps reporting parts: stop its agent, and repeat the command"))
}

/// Adds the next batch to `txn`, and returns whether it is the last.
fn plan_retirement(reader: &Reader<'_>, name: &str, txn: &mut Txn) -> Result<bool, DecodeError> {
    let Some((mut node, revision)) = reader.get::<Node>(name)? else { return Ok(true) };
    let mut batch = BatchBuilder::new(NODE_OPERATIONS);
    parts::delete_unused(reader, node.provider, &mut batch)?;
    let is_last = !batch.is_full();
    *txn = batch.finish();
    if !node.is_retired() || !txn.ops.is_empty() {
        if is_last {
            node.endpoint.clear();
        }
        txn.replace(node.key(), revision, node.encode());
    }
    Ok(is_last)
}

fn plan_inventories(world: &World, reader: &Reader<'_>, settings: &Settings, name: &str) -> Result<Txn, DecodeError> {
    let mut txn = Txn::new();
    let Some((node, seen)) = reader.get::<Node>(name)? else { return Ok(txn) };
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
mod tests;
