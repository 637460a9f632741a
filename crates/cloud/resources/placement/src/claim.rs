//! Claiming and releasing capacity.
//!
//! A claim increments one counter per provider and class, bounded by the provider's capacity, and writes a record that
//! names its holder, in one transaction with the rest of the manifest. The inventory that supplied the bound is a
//! precondition: if the provider shrinks concurrently, the claim is retried.
//!
//! A counter changes only on claim and release. In between, only the holder changes: an operation claims the capacity,
//! passes it to the consumer that it has built, and the operation that deletes the consumer takes it over.

use std::collections::BTreeMap;

use bytes::Bytes;
use node_spec::{Failure, failure};
use proto::placement::state::v1 as stored;
use store::{
    About, AuditRank, AuditSummary, DecodeError, Key, Op, Reader, Record, RecordLimit, Redaction, Txn, WrittenBy,
};
use world::Wall;

use crate::groups::GroupAllocation;
use crate::inventory::Inventory;
use crate::node::Node;
use crate::provider::{self, Provider, ProviderId, ResourceClass, generation_key, used_key};
use crate::tree;

world::uuid_id! {
    /// The id of a claim's consumer: a server.
    pub struct ConsumerId;
}

world::uuid_id! {
    /// The id of an operation that holds a claim; equal to its operation id.
    pub struct HolderId;
}

/// The holder of a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// An unfinished operation holds it: claimed.
    Operation(HolderId),
    /// The consumer holds it until it is deleted: allocated.
    Consumer,
}

/// Allocated amounts by provider and resource class.
pub type Allocations = BTreeMap<ProviderId, BTreeMap<ResourceClass, u64>>;

/// The default consumer type: OpenStack's term for a server.
pub const INSTANCE: &str = "INSTANCE";

/// The capacity claimed for a consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The consumer.
    pub consumer: ConsumerId,
    /// The current holder.
    pub holder: Holder,
    /// The amounts, by provider.
    pub allocations: Allocations,
    /// The share of `allocations` that belongs to each request group.
    pub groups: Vec<GroupAllocation>,
    /// The consumer's project.
    pub project: String,
    /// The requesting user.
    pub user: String,
    /// The consumer type, in OpenStack's terms.
    pub consumer_type: String,
    /// How often the allocations have changed since the first claim.
    pub changes: u64,
    /// When a placement API client last wrote the claim. `None`: the cell manages this consumer.
    pub client_updated: Option<Wall>,
}

impl Claim {
    /// A server's claim, held by the operation that builds it.
    pub fn of_operation(
        consumer: ConsumerId,
        operation: HolderId,
        takes: Allocations,
        project: String,
        user: String,
    ) -> Claim {
        let (holder, kind) = (Holder::Operation(operation), INSTANCE.to_owned());
        Claim {
            consumer,
            holder,
            allocations: takes,
            groups: Vec::new(),
            project,
            user,
            consumer_type: kind,
            changes: 0,
            client_updated: None,
        }
    }

    /// The amounts summed over all providers.
    pub fn total(&self) -> BTreeMap<ResourceClass, u64> {
        let mut total = BTreeMap::new();
        for (class, amount) in self.allocations.values().flatten() {
            *total.entry(class.clone()).or_default() += amount;
        }
        total
    }

    /// The node that the claim is on; `None` if no provider belongs to a node.
    pub fn node(&self, reader: &Reader<'_>) -> Result<Option<Node>, DecodeError> {
        for provider in self.allocations.keys() {
            if let Some(node) = tree::node(reader, *provider)? {
                return Ok(Some(node));
            }
        }
        Ok(None)
    }
}

/// The index of claims by provider and project.
pub const BY_PROVIDER_OR_PROJECT: &str = "claim by provider or project";

/// A term of the [`BY_PROVIDER_OR_PROJECT`] index.
#[derive(Clone, Copy, Debug)]
pub enum ClaimTerm<'a> {
    /// A provider that the claim allocates from.
    Provider(ProviderId),
    /// The consumer's project.
    Project(&'a str),
}

impl ClaimTerm<'_> {
    /// The term.
    pub fn text(self) -> String {
        self.to_string()
    }
}

impl std::fmt::Display for ClaimTerm<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            ClaimTerm::Provider(provider) => write!(f, "{provider}"),
            ClaimTerm::Project(project) => write!(f, "project {project}"),
        }
    }
}

pub(crate) fn terms(claim: &Claim, terms: &mut store::Terms) {
    terms.extend(claim.allocations.keys().map(|provider| ClaimTerm::Provider(*provider)));
    terms.add(ClaimTerm::Project(&claim.project));
}

impl Record for Claim {
    const TABLE: &'static str = "p/claim/";
    const ABOUT: About<Claim> =
        About::<Self>::new("claim of capacity", WrittenBy::Both, RecordLimit::Parent("one per server or migration"))
            .with_redaction(Redaction::Included)
            .audited(AuditRank(560), |stored| AuditSummary::of(String::new(), stored.project));
    type Stored = stored::Claim;
    type Id = ConsumerId;

    fn id(&self) -> String {
        self.consumer.to_string()
    }

    fn to_stored(&self) -> stored::Claim {
        let mut takes = self.allocations.iter().map(|(provider, resources)| stored::ProviderAllocation {
            provider: provider::bytes(provider.as_uuid()),
            resources: resources.clone(),
        });
        let first = takes.next().unwrap_or_default();
        stored::Claim {
            consumer: provider::bytes(self.consumer.as_uuid()),
            provider: first.provider,
            resources: first.resources,
            project: self.project.clone(),
            user: self.user.clone(),
            operation: match &self.holder {
                Holder::Operation(operation) => provider::bytes(operation.as_uuid()),
                Holder::Consumer => Bytes::new(),
            },
            further: takes.collect(),
            groups: self.groups.iter().map(GroupAllocation::to_stored).collect(),
            consumer_type: if self.consumer_type == INSTANCE { String::new() } else { self.consumer_type.clone() },
            changes: self.changes,
            outside_us: self.client_updated.map_or(0, Wall::as_micros),
        }
    }

    fn from_stored(stored: stored::Claim) -> Result<Claim, String> {
        // A resize on one node holds only the difference of two sizes, which may be nothing.
        let is_empty = stored.provider.is_empty() && stored.resources.is_empty();
        let first = (!is_empty)
            .then_some(stored::ProviderAllocation { provider: stored.provider, resources: stored.resources });
        let take = |take: stored::ProviderAllocation| {
            Ok((ProviderId::from_uuid(provider::uuid(&take.provider)?), take.resources))
        };
        Ok(Claim {
            consumer: ConsumerId::from_uuid(provider::uuid(&stored.consumer)?),
            // Old records without an operation count as held by the consumer, which nearly all are.
            holder: match stored.operation.is_empty() {
                true => Holder::Consumer,
                false => Holder::Operation(HolderId::from_uuid(provider::uuid(&stored.operation)?)),
            },
            allocations: first.into_iter().chain(stored.further).map(take).collect::<Result<_, String>>()?,
            groups: stored.groups.into_iter().map(GroupAllocation::from_stored).collect::<Result<_, _>>()?,
            project: stored.project,
            user: stored.user,
            consumer_type: if stored.consumer_type.is_empty() { INSTANCE.to_owned() } else { stored.consumer_type },
            changes: stored.changes,
            client_updated: (stored.outside_us > 0).then(|| Wall::from_micros(stored.outside_us)),
        })
    }
}

/// Why capacity cannot be claimed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClaimError {
    /// The provider does not exist.
    #[error("there is no provider {0}")]
    NoProvider(ProviderId),
    /// The provider lacks free capacity.
    #[error("{provider} has {free} {class} left, {wanted} wanted")]
    NoCapacity {
        /// The provider's name.
        provider: String,
        /// The class.
        class: ResourceClass,
        /// The free amount.
        free: u64,
        /// The requested amount.
        wanted: u64,
    },
    /// A record cannot be read.
    #[error(transparent)]
    Damaged(#[from] DecodeError),
}

/// Adds `claim` to `txn`.
///
/// # Errors
/// If it does not fit; a race lost after this check fails the commit with a conflict or an over-limit error.
pub fn take(reader: &Reader<'_>, claim: &Claim, txn: &mut Txn) -> Result<(), ClaimError> {
    let mut manifest = Manifest::new(reader);
    manifest.take(claim)?;
    txn.merge(manifest.finish());
    Ok(())
}

/// Selects the providers under `root` that can supply `resources`: see [`Manifest::divide`].
///
/// # Errors
/// See [`Manifest::divide`].
pub fn divide(
    reader: &Reader<'_>,
    root: ProviderId,
    resources: &BTreeMap<ResourceClass, u64>,
) -> Result<Allocations, ClaimError> {
    Manifest::new(reader).divide(root, resources)
}

/// Several claims that are committed atomically.
pub struct Manifest<'a> {
    pub(crate) reader: &'a Reader<'a>,
    txn: Txn,
}

impl<'a> Manifest<'a> {
    /// An empty manifest.
    pub fn new(reader: &'a Reader<'a>) -> Manifest<'a> {
        Manifest { reader, txn: Txn::new() }
    }

    /// Adds `claim`.
    ///
    /// # Errors
    /// If it does not fit beside the others; a race lost after this check fails the commit with a conflict or an
    /// over-limit error.
    pub fn take(&mut self, claim: &Claim) -> Result<(), ClaimError> {
        self.txn.absent(Claim::key_of(&claim.consumer));
        self.take_new(claim)
    }

    /// [`Manifest::take`] for a consumer with a freshly generated id, which cannot have a claim yet. Omitting that
    /// precondition fits twice as many claims in a transaction.
    ///
    /// # Errors
    /// See [`Manifest::take`].
    pub fn take_new(&mut self, claim: &Claim) -> Result<(), ClaimError> {
        for (id, resources) in &claim.allocations {
            let (provider, revision) = self.reader.shared::<Provider>(id)?.ok_or(ClaimError::NoProvider(*id))?;
            self.txn.unchanged(Provider::key_of(id), revision);
            for (class, wanted) in resources {
                let used = used_key(provider.id, class);
                let capacity = self.check_counter(&provider, class, &used, *wanted)?;
                self.txn.add(used, delta(*wanted), Some(capacity));
            }
            self.txn.add(generation_key(provider.id), 1, None);
        }
        self.txn.put(Claim::key_of(&claim.consumer), claim.encode());
        Ok(())
    }

    /// [`Manifest::divide`], then [`Manifest::take`] of the `claim` of those allocations. Reads each counter once if the
    /// root supplies everything.
    ///
    /// # Errors
    /// Those of the two methods.
    pub fn take_under(
        &mut self,
        root: ProviderId,
        resources: BTreeMap<ResourceClass, u64>,
        claim: impl FnOnce(Allocations) -> Claim,
    ) -> Result<(), ClaimError> {
        let (provider, revision) = self.reader.shared::<Provider>(&root)?.ok_or(ClaimError::NoProvider(root))?;
        let increments = resources.iter().map(|(class, wanted)| {
            let used = used_key(root, class);
            let capacity = self.check_counter(&provider, class, &used, *wanted).ok()?;
            Some((used, *wanted, capacity))
        });
        let Some(increments) = increments.collect::<Option<Vec<_>>>().filter(|all| !all.is_empty()) else {
            let allocations = self.divide(root, &resources)?;
            return self.take(&claim(allocations));
        };
        let mut allocations = Allocations::new();
        allocations.insert(root, resources);
        let claim = claim(allocations);
        let key = Claim::key_of(&claim.consumer);
        self.txn.absent(key.clone()).unchanged(Provider::key_of(&root), revision);
        self.txn.ops.reserve(increments.len() + 2);
        for (used, wanted, capacity) in increments {
            self.txn.add(used, delta(wanted), Some(capacity));
        }
        self.txn.add(generation_key(root), 1, None).put(key, claim.encode());
        Ok(())
    }

    /// Selects the providers under `root` that can supply `resources` beside the earlier claims: the root where
    /// possible, otherwise the first descendant that can.
    ///
    /// # Errors
    /// If none can: the root's error. Or if the root does not exist.
    pub fn divide(
        &self,
        root: ProviderId,
        resources: &BTreeMap<ResourceClass, u64>,
    ) -> Result<Allocations, ClaimError> {
        let (provider, _) = self.reader.shared::<Provider>(&root)?.ok_or(ClaimError::NoProvider(root))?;
        let mut takes = Allocations::new();
        let mut parts = None;
        for (class, wanted) in resources {
            let from = match self.check_capacity(&provider, class, *wanted) {
                Ok(_) => root,
                Err(error) => {
                    let parts = match &mut parts {
                        Some(parts) => parts,
                        None => parts.insert(tree::descendants(self.reader, root)?),
                    };
                    let able = parts.iter().find(|(part, _)| self.check_capacity(part, class, *wanted).is_ok());
                    able.map(|(part, _)| part.id).ok_or(error)?
                }
            };
            takes.entry(from).or_default().insert(class.clone(), *wanted);
        }
        Ok(takes)
    }

    /// The capacity of `provider` for `class`, if `wanted` can be claimed.
    pub(crate) fn check_capacity(&self, provider: &Provider, class: &str, wanted: u64) -> Result<u64, ClaimError> {
        self.check_counter(provider, class, &used_key(provider.id, class), wanted)
    }

    /// The same, given the key of the counter.
    fn check_counter(&self, provider: &Provider, class: &str, used: &Key, wanted: u64) -> Result<u64, ClaimError> {
        let taken = self.txn.ops.iter().filter_map(|op| match op {
            Op::Add { key, delta, .. } if key == used => Some(delta.unsigned_abs()),
            Op::Add { .. } | Op::Put(..) | Op::Delete(_) => None,
        });
        let used = taken.fold(self.reader.counter(used), u64::saturating_add);
        let inventory = provider.inventories.get(class);
        let capacity = inventory.map_or(0, Inventory::capacity);
        let free = capacity.saturating_sub(used);
        if wanted <= free && inventory.is_some_and(|inventory| inventory.allows(wanted)) {
            return Ok(capacity);
        }
        Err(ClaimError::NoCapacity { provider: provider.name.clone(), class: class.to_owned(), free, wanted })
    }

    /// All claims, as a fragment for the caller's transaction.
    pub fn finish(self) -> Txn {
        self.txn
    }
}

/// Adds to `txn` a change of the existing allocation of `class` for `consumer` to `amount`. Does nothing if the amount
/// is unchanged.
///
/// # Errors
/// If it does not fit.
pub fn resize(
    reader: &Reader<'_>,
    consumer: ConsumerId,
    class: &str,
    amount: u64,
    txn: &mut Txn,
) -> Result<(), ClaimError> {
    set_amount(reader, consumer, None, class, amount, txn)
}

/// The same, but an allocation that does not exist is created on the provider `fallback`, and an amount of zero removes it.
///
/// # Errors
/// If it does not fit.
pub fn set_amount(
    reader: &Reader<'_>,
    consumer: ConsumerId,
    fallback: Option<ProviderId>,
    class: &str,
    amount: u64,
    txn: &mut Txn,
) -> Result<(), ClaimError> {
    let Some((mut claim, revision)) = reader.get::<Claim>(&consumer)? else { return Ok(()) };
    let current = claim.allocations.iter().find(|(_, takes)| takes.contains_key(class)).map(|(provider, _)| *provider);
    let Some(id) = current.or(fallback) else { return Ok(()) };
    let takes = claim.allocations.entry(id).or_default();
    let before = if amount == 0 { takes.remove(class) } else { takes.insert(class.to_owned(), amount) };
    let before = before.unwrap_or_default();
    if before == amount {
        return Ok(());
    }
    claim.allocations.retain(|_, takes| !takes.is_empty());
    let (provider, provider_revision) = reader.get::<Provider>(&id)?.ok_or(ClaimError::NoProvider(id))?;
    if amount > before {
        let capacity = Manifest::new(reader).check_capacity(&provider, class, amount - before)?;
        txn.unchanged(provider.key(), provider_revision);
        txn.add(used_key(id, class), delta(amount - before), Some(capacity));
    } else {
        txn.add(used_key(id, class), -delta(before - amount), None);
    }
    txn.replace(claim.key(), revision, claim.encode());
    Ok(())
}

/// Adds to `txn` a change of the holder of the claim of `consumer`; no counter changes. Returns the previous claim, if
/// any.
///
/// # Errors
/// If the claim cannot be read.
pub fn set_holder(
    reader: &Reader<'_>,
    consumer: ConsumerId,
    to: Holder,
    txn: &mut Txn,
) -> Result<Option<Claim>, DecodeError> {
    let Some((mut claim, revision)) = reader.get::<Claim>(&consumer)? else { return Ok(None) };
    let holder = std::mem::replace(&mut claim.holder, to);
    txn.replace(Claim::key_of(&consumer), revision, claim.encode());
    Ok(Some(Claim { holder, ..claim }))
}

/// [`set_holder`] to [`Holder::Consumer`]. Returns whether the claim exists.
///
/// # Errors
/// If the claim cannot be read.
pub fn hand_over(reader: &Reader<'_>, consumer: ConsumerId, txn: &mut Txn) -> Result<bool, DecodeError> {
    Ok(set_holder(reader, consumer, Holder::Consumer, txn)?.is_some())
}

/// Adds to `txn` the transfer of the allocations of `from` to `to`; no counter changes. Returns the previous claim, if
/// any.
///
/// # Errors
/// If the claim cannot be read.
pub fn transfer(
    reader: &Reader<'_>,
    from: ConsumerId,
    to: &Claim,
    txn: &mut Txn,
) -> Result<Option<Claim>, DecodeError> {
    let Some((claim, revision)) = reader.get::<Claim>(&from)? else { return Ok(None) };
    txn.remove(claim.key(), revision);
    txn.create(
        to.key(),
        Claim { allocations: claim.allocations.clone(), groups: claim.groups.clone(), ..to.clone() }.encode(),
    );
    Ok(Some(claim))
}

/// Adds to `txn` a swap of the allocations of `first` and `second`; no counter changes. With `needed`, both are on one
/// node: `first` gets that much of their ungrouped sum, and `second` the rest. Request groups are always swapped.
///
/// # Errors
/// If a claim cannot be read.
pub fn exchange(
    reader: &Reader<'_>,
    (first, second): (ConsumerId, ConsumerId),
    needed: Option<&BTreeMap<ResourceClass, u64>>,
    txn: &mut Txn,
) -> Result<(), DecodeError> {
    let (Some((mut first, one)), Some((mut second, other))) =
        (reader.get::<Claim>(&first)?, reader.get::<Claim>(&second)?)
    else {
        return Ok(());
    };
    let (first_groups, second_groups) = (first.take_groups(), second.take_groups());
    std::mem::swap(&mut first.allocations, &mut second.allocations);
    if let Some(needed) = needed {
        let mut lacking = needed.clone();
        let both = [std::mem::take(&mut second.allocations), std::mem::take(&mut first.allocations)];
        for (provider, resources) in both.into_iter().flatten() {
            for (class, amount) in resources {
                let own = lacking.get(&class).map_or(0, |lacking| amount.min(*lacking));
                lacking.entry(class.clone()).and_modify(|lacking| *lacking -= own);
                for (claim, part) in [(&mut first, own), (&mut second, amount - own)] {
                    if part > 0 {
                        *claim.allocations.entry(provider).or_default().entry(class.clone()).or_default() += part;
                    }
                }
            }
        }
    }
    for (claim, revision) in [(first.with_groups(second_groups), one), (second.with_groups(first_groups), other)] {
        txn.replace(claim.key(), revision, Claim { changes: claim.changes + 1, ..claim }.encode());
    }
    Ok(())
}

/// Adds to `txn` the release of the claim of `consumer`. Returns the claim, if any.
///
/// # Errors
/// If the claim cannot be read.
pub fn release(reader: &Reader<'_>, consumer: ConsumerId, txn: &mut Txn) -> Result<Option<Claim>, DecodeError> {
    let Some((claim, revision)) = reader.get::<Claim>(&consumer)? else { return Ok(None) };
    txn.unchanged(claim.key(), revision);
    delete_and_refund(&claim, txn);
    Ok(Some(claim))
}

/// Adds to `txn` the replacement of the consumer's current claim, which is on other providers, by `claim`.
///
/// # Errors
/// If it does not fit.
pub fn relocate(reader: &Reader<'_>, claim: &Claim, txn: &mut Txn) -> Result<(), ClaimError> {
    let Some((old, revision)) = reader.get::<Claim>(&claim.consumer)? else { return take(reader, claim, txn) };
    let mut manifest = Manifest::new(reader);
    manifest.take_new(claim)?;
    txn.unchanged(old.key(), revision);
    refund(&old, txn);
    txn.merge(manifest.finish());
    Ok(())
}

/// [`release`] without its precondition, for a `txn` already guarded by a record that is written with every change of
/// the claim. Twice as many fit in a transaction.
///
/// # Errors
/// See [`release`].
pub fn release_guarded(reader: &Reader<'_>, consumer: ConsumerId, txn: &mut Txn) -> Result<(), DecodeError> {
    if let Some((claim, _)) = reader.get::<Claim>(&consumer)? {
        delete_and_refund(&claim, txn);
    }
    Ok(())
}

fn delete_and_refund(claim: &Claim, txn: &mut Txn) {
    txn.delete(claim.key());
    refund(claim, txn);
}

fn refund(claim: &Claim, txn: &mut Txn) {
    for (provider, resources) in &claim.allocations {
        for (class, amount) in resources {
            txn.add(used_key(*provider, class), -delta(*amount), None);
        }
    }
}

pub(crate) fn delta(amount: u64) -> i64 {
    i64::try_from(amount).unwrap_or(i64::MAX)
}

impl From<ClaimError> for Failure {
    fn from(error: ClaimError) -> Failure {
        match &error {
            ClaimError::NoCapacity { class, .. } if class == crate::provider::DISK_GB => failure!(NoSpace, "{error}"),
            ClaimError::NoCapacity { .. } | ClaimError::NoProvider(_) | ClaimError::Damaged(_) => {
                error.to_string().into()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claim_stores_holder_and_defaults_to_consumer() {
        let uuid = world::ids::uuid::Uuid::from_u128;
        let vcpus = |count| BTreeMap::from([(provider::VCPU.to_owned(), count)]);
        let takes =
            Allocations::from([(ProviderId::from_uuid(uuid(2)), vcpus(2)), (ProviderId::from_uuid(uuid(4)), vcpus(3))]);
        let operation = HolderId::from_uuid(uuid(3));
        let held = Claim::of_operation(ConsumerId::from_uuid(uuid(1)), operation, takes, "p".into(), "u".into());
        let outside = Some(Wall::from_micros(9));
        let handed_over = Claim {
            holder: Holder::Consumer,
            consumer_type: "VOLUME".into(),
            changes: 7,
            client_updated: outside,
            ..held.clone()
        };
        assert_eq!(held.total(), vcpus(5));
        for claim in [&held, &handed_over] {
            assert_eq!(Claim::decode(&claim.encode()).as_ref(), Ok(claim));
        }
        let before = stored::Claim { operation: Bytes::new(), ..held.to_stored() };
        assert_eq!(Claim::from_stored(before).map(|claim| claim.holder), Ok(Holder::Consumer));
    }
}
