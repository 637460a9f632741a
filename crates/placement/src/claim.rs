//! Taking and returning capacity.
//!
//! A claim raises one counter per provider and class within the provider's capacity, and writes the record that says who
//! holds it, in one transaction with whatever else the manifest takes. The inventory that the limit was read from is a
//! precondition: a provider that shrinks meanwhile is looked at again.
//!
//! A counter moves only when something is taken or returned. Between the two a claim changes hands: it is taken by a work,
//! handed over to the consumer that the work has built, and handed to the work that takes the consumer apart.

use std::collections::BTreeMap;

use bytes::Bytes;
use proto::placement::state::v1 as stored;
use store::{About, DecodeError, Reader, Record, Txn, WrittenBy};
use world::Wall;

use crate::inventory::Inventory;
use crate::node::Node;
use crate::provider::{self, Provider, ProviderId, ResourceClass, generation_key, used_key};
use crate::tree;

ids::uuid_id! {
    /// What a claim is taken for: a server.
    pub struct ConsumerId;
}

ids::uuid_id! {
    /// A work that holds a claim; the same bits name it where works are kept.
    pub struct TakerId;
}

/// In whose account a claim stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// A work has taken it, or has got it back, and is not done with it: claimed.
    Work(TakerId),
    /// The consumer, until somebody takes it apart: allocated.
    Consumer,
}

/// What is taken of each provider, by resource class.
pub type Takes = BTreeMap<ProviderId, BTreeMap<ResourceClass, u64>>;

/// What a consumer is, unless it says otherwise: what OpenStack's clients call a server here.
pub const INSTANCE: &str = "INSTANCE";

/// What is taken for a consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// For whom.
    pub consumer: ConsumerId,
    /// Who holds it now.
    pub holder: Holder,
    /// What is taken, of whom.
    pub takes: Takes,
    /// The consumer's project.
    pub project: String,
    /// Who asked for it.
    pub user: String,
    /// What kind of consumer it is, in the words of OpenStack's clients.
    pub kind: String,
    /// How often what is taken has been changed since it was first taken.
    pub changes: u64,
    /// When a client of the placement API said so last, for consumers that such clients see to. Nothing: the cell itself sees
    /// to this one.
    pub outside: Option<Wall>,
}

impl Claim {
    /// A server's, for the work that builds it.
    pub fn of_work(consumer: ConsumerId, work: TakerId, takes: Takes, project: String, user: String) -> Claim {
        let (holder, kind) = (Holder::Work(work), INSTANCE.to_owned());
        Claim { consumer, holder, takes, project, user, kind, changes: 0, outside: None }
    }

    /// What is taken of all providers together.
    pub fn total(&self) -> BTreeMap<ResourceClass, u64> {
        let mut total = BTreeMap::new();
        for (class, amount) in self.takes.values().flatten() {
            *total.entry(class.clone()).or_default() += amount;
        }
        total
    }

    /// The node on which something is taken; nothing if that is no node's.
    pub fn node(&self, reader: &Reader<'_>) -> Result<Option<Node>, DecodeError> {
        for provider in self.takes.keys() {
            if let Some(node) = tree::node(reader, *provider)? {
                return Ok(Some(node));
            }
        }
        Ok(None)
    }
}

/// Finds claims by what they name.
pub const BY_NAMED: &str = "claim by provider or project";

/// What [`BY_NAMED`] finds a claim by.
#[derive(Clone, Copy, Debug)]
pub enum Named<'a> {
    /// A provider that something is taken of.
    Provider(ProviderId),
    /// The consumer's project.
    Project(&'a str),
}

impl Named<'_> {
    /// The term.
    pub fn text(self) -> String {
        match self {
            Named::Provider(provider) => provider.to_string(),
            Named::Project(project) => format!("project {project}"),
        }
    }
}

pub(crate) fn terms(bytes: &[u8]) -> Vec<String> {
    let Ok(claim) = Claim::decode(bytes) else { return Vec::new() };
    let providers = claim.takes.keys().map(|provider| Named::Provider(*provider).text());
    providers.chain([Named::Project(&claim.project).text()]).collect()
}

impl Record for Claim {
    const TABLE: &'static str = "p/claim/";
    const ABOUT: About<Claim> = About::new("claim of capacity", WrittenBy::Both);
    type Stored = stored::Claim;

    fn id(&self) -> String {
        self.consumer.to_string()
    }

    fn to_stored(&self) -> stored::Claim {
        let mut takes = self.takes.iter().map(|(provider, resources)| stored::Take {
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
            work: match &self.holder {
                Holder::Work(work) => provider::bytes(work.as_uuid()),
                Holder::Consumer => Bytes::new(),
            },
            further: takes.collect(),
            consumer_type: if self.kind == INSTANCE { String::new() } else { self.kind.clone() },
            changes: self.changes,
            outside_us: self.outside.map_or(0, Wall::as_micros),
        }
    }

    fn from_stored(stored: stored::Claim) -> Result<Claim, String> {
        // A resize on one node holds only the difference of two sizes, which may be nothing.
        let is_empty = stored.provider.is_empty() && stored.resources.is_empty();
        let first = (!is_empty).then_some(stored::Take { provider: stored.provider, resources: stored.resources });
        let take = |take: stored::Take| Ok((ProviderId::from_uuid(provider::uuid(&take.provider)?), take.resources));
        Ok(Claim {
            consumer: ConsumerId::from_uuid(provider::uuid(&stored.consumer)?),
            // Claims that were written before works were named count as handed over: nearly all of them are.
            holder: match stored.work.is_empty() {
                true => Holder::Consumer,
                false => Holder::Work(TakerId::from_uuid(provider::uuid(&stored.work)?)),
            },
            takes: first.into_iter().chain(stored.further).map(take).collect::<Result<_, String>>()?,
            project: stored.project,
            user: stored.user,
            kind: if stored.consumer_type.is_empty() { INSTANCE.to_owned() } else { stored.consumer_type },
            changes: stored.changes,
            outside: (stored.outside_us > 0).then(|| Wall::from_micros(stored.outside_us)),
        })
    }
}

/// Why capacity cannot be claimed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClaimError {
    /// The provider is gone.
    #[error("there is no provider {0}")]
    NoProvider(ProviderId),
    /// It has too little.
    #[error("{provider} has {free} {class} left, {wanted} wanted")]
    NoRoom {
        /// The provider's name.
        provider: String,
        /// The class.
        class: ResourceClass,
        /// What is left.
        free: u64,
        /// What was wanted.
        wanted: u64,
    },
    /// A record cannot be read.
    #[error(transparent)]
    Damaged(#[from] DecodeError),
}

/// Adds to `txn` that `claim` is taken.
///
/// # Errors
/// If it does not fit now; a race that is lost after this shows as a conflict or an over-limit of the commit.
pub fn take(reader: &Reader<'_>, claim: &Claim, txn: &mut Txn) -> Result<(), ClaimError> {
    let mut manifest = Manifest::new(reader);
    manifest.take(claim)?;
    txn.merge(manifest.finish());
    Ok(())
}

/// Which providers of the tree under `root` can give `resources` now: see [`Manifest::divide`].
///
/// # Errors
/// As there.
pub fn divide(
    reader: &Reader<'_>,
    root: ProviderId,
    resources: &BTreeMap<ResourceClass, u64>,
) -> Result<Takes, ClaimError> {
    Manifest::new(reader).divide(root, resources)
}

/// Several claims that are taken together or not at all.
pub struct Manifest<'a> {
    reader: &'a Reader<'a>,
    /// What earlier claims of this manifest take.
    taken: BTreeMap<(ProviderId, ResourceClass), u64>,
    txn: Txn,
}

impl<'a> Manifest<'a> {
    /// Nothing is taken yet.
    pub fn new(reader: &'a Reader<'a>) -> Manifest<'a> {
        Manifest { reader, taken: BTreeMap::new(), txn: Txn::new() }
    }

    /// Takes `claim` as well.
    ///
    /// # Errors
    /// If it does not fit beside the others now; a race that is lost after this shows as a conflict or an over-limit of the
    /// commit.
    pub fn take(&mut self, claim: &Claim) -> Result<(), ClaimError> {
        self.txn.absent(claim.key());
        self.take_new(claim)
    }

    /// [`Manifest::take`] for a consumer whose id was drawn for this very claim, so that nobody can have taken anything for it: a
    /// transaction has room for twice as many.
    ///
    /// # Errors
    /// As there.
    pub fn take_new(&mut self, claim: &Claim) -> Result<(), ClaimError> {
        for (id, resources) in &claim.takes {
            let (provider, revision) = self.reader.get::<Provider>(id)?.ok_or(ClaimError::NoProvider(*id))?;
            self.txn.unchanged(provider.key(), revision);
            for (class, wanted) in resources {
                let capacity = self.room(&provider, class, *wanted)?;
                self.txn.add(used_key(provider.id, class), delta(*wanted), Some(capacity));
                *self.taken.entry((*id, class.clone())).or_default() += wanted;
            }
            self.txn.add(generation_key(provider.id), 1, None);
        }
        self.txn.put(claim.key(), claim.encode());
        Ok(())
    }

    /// Which providers of the tree under `root` can give `resources` beside what is taken already: the root itself as far as it
    /// can, for the rest the first of its parts that can.
    ///
    /// # Errors
    /// If none can: what the root said, or that it is gone.
    pub fn divide(&self, root: ProviderId, resources: &BTreeMap<ResourceClass, u64>) -> Result<Takes, ClaimError> {
        let (provider, _) = self.reader.get::<Provider>(&root)?.ok_or(ClaimError::NoProvider(root))?;
        let mut takes = Takes::new();
        let mut parts = None;
        for (class, wanted) in resources {
            let from = match self.room(&provider, class, *wanted) {
                Ok(_) => root,
                Err(error) => {
                    let parts = match &mut parts {
                        Some(parts) => parts,
                        None => parts.insert(tree::below(self.reader, root)?),
                    };
                    let able = parts.iter().find(|(part, _)| self.room(part, class, *wanted).is_ok());
                    able.map(|(part, _)| part.id).ok_or(error)?
                }
            };
            takes.entry(from).or_default().insert(class.clone(), *wanted);
        }
        Ok(takes)
    }

    /// The capacity of `provider` for `class`, if `wanted` of it can be taken now.
    fn room(&self, provider: &Provider, class: &str, wanted: u64) -> Result<u64, ClaimError> {
        let taken = self.taken.get(&(provider.id, class.to_owned())).copied().unwrap_or(0);
        let used = self.reader.counter(&used_key(provider.id, class)).saturating_add(taken);
        let inventory = provider.inventories.get(class);
        let capacity = inventory.map_or(0, Inventory::capacity);
        let free = capacity.saturating_sub(used);
        if wanted <= free && inventory.is_some_and(|inventory| inventory.allows(wanted)) {
            return Ok(capacity);
        }
        Err(ClaimError::NoRoom { provider: provider.name.clone(), class: class.to_owned(), free, wanted })
    }

    /// All of it, as part of somebody's transaction.
    pub fn finish(self) -> Txn {
        self.txn
    }
}

/// Adds to `txn` that `consumer` has `amount` of `class` where it has some already. Nothing changes if it has so much.
///
/// # Errors
/// If it does not fit now.
pub fn resize(
    reader: &Reader<'_>,
    consumer: ConsumerId,
    class: &str,
    amount: u64,
    txn: &mut Txn,
) -> Result<(), ClaimError> {
    let Some((mut claim, revision)) = reader.get::<Claim>(&consumer)? else { return Ok(()) };
    let found = claim.takes.iter_mut().find_map(|(provider, takes)| Some((*provider, takes.get_mut(class)?)));
    let Some((id, taken)) = found.filter(|(_, taken)| **taken != amount) else { return Ok(()) };
    let before = std::mem::replace(taken, amount);
    let (provider, provider_revision) = reader.get::<Provider>(&id)?.ok_or(ClaimError::NoProvider(id))?;
    if amount > before {
        let capacity = Manifest::new(reader).room(&provider, class, amount - before)?;
        txn.unchanged(provider.key(), provider_revision);
        txn.add(used_key(id, class), delta(amount - before), Some(capacity));
    } else {
        txn.add(used_key(id, class), -delta(before - amount), None);
    }
    txn.replace(claim.key(), revision, claim.encode());
    Ok(())
}

/// Adds to `txn` that what is taken for `consumer` changes hands; no counter moves. Returns the claim as it was, or nothing
/// if nothing is taken.
///
/// # Errors
/// If the claim cannot be read.
pub fn hand_over(
    reader: &Reader<'_>,
    consumer: ConsumerId,
    to: Holder,
    txn: &mut Txn,
) -> Result<Option<Claim>, DecodeError> {
    let Some((claim, revision)) = reader.get::<Claim>(&consumer)? else { return Ok(None) };
    txn.replace(claim.key(), revision, Claim { holder: to, ..claim.clone() }.encode());
    Ok(Some(claim))
}

/// Adds to `txn` that what is taken for `from` is `to`'s from now on; no counter moves. Returns the claim as it was, or nothing if
/// nothing is taken.
///
/// # Errors
/// If the claim cannot be read.
pub fn pass_on(reader: &Reader<'_>, from: ConsumerId, to: &Claim, txn: &mut Txn) -> Result<Option<Claim>, DecodeError> {
    let Some((claim, revision)) = reader.get::<Claim>(&from)? else { return Ok(None) };
    txn.remove(claim.key(), revision);
    txn.create(to.key(), Claim { takes: claim.takes.clone(), ..to.clone() }.encode());
    Ok(Some(claim))
}

/// Adds to `txn` that `first` has what is taken for `second`, and the other way round; no counter moves. With `needed`, both are on one
/// node: then `first` has so much of what both have together, and `second` the rest.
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
    std::mem::swap(&mut first.takes, &mut second.takes);
    if let Some(needed) = needed {
        let mut lacking = needed.clone();
        let both = [std::mem::take(&mut second.takes), std::mem::take(&mut first.takes)];
        for (provider, resources) in both.into_iter().flatten() {
            for (class, amount) in resources {
                let own = lacking.get(&class).map_or(0, |lacking| amount.min(*lacking));
                lacking.entry(class.clone()).and_modify(|lacking| *lacking -= own);
                for (claim, part) in [(&mut first, own), (&mut second, amount - own)] {
                    if part > 0 {
                        *claim.takes.entry(provider).or_default().entry(class.clone()).or_default() += part;
                    }
                }
            }
        }
    }
    for (claim, revision) in [(first, one), (second, other)] {
        txn.replace(claim.key(), revision, Claim { changes: claim.changes + 1, ..claim }.encode());
    }
    Ok(())
}

/// Adds to `txn` that whatever is taken for `consumer` is returned. Returns the claim, or nothing if there is none.
///
/// # Errors
/// If the claim cannot be read.
pub fn release(reader: &Reader<'_>, consumer: ConsumerId, txn: &mut Txn) -> Result<Option<Claim>, DecodeError> {
    let Some((claim, revision)) = reader.get::<Claim>(&consumer)? else { return Ok(None) };
    txn.unchanged(claim.key(), revision);
    give_back(&claim, txn);
    Ok(Some(claim))
}

/// Adds to `txn` that `claim` replaces the present claim of its consumer, which is on other providers.
///
/// # Errors
/// If it does not fit now.
pub fn relocate(reader: &Reader<'_>, claim: &Claim, txn: &mut Txn) -> Result<(), ClaimError> {
    let Some((old, revision)) = reader.get::<Claim>(&claim.consumer)? else { return take(reader, claim, txn) };
    let mut manifest = Manifest::new(reader);
    manifest.take_new(claim)?;
    txn.unchanged(old.key(), revision);
    refund(&old, txn);
    txn.merge(manifest.finish());
    Ok(())
}

/// [`release`] where a record that `txn` requires to be unchanged is written with every change of the claim: a transaction has room
/// for twice as many.
///
/// # Errors
/// As there.
pub fn release_guarded(reader: &Reader<'_>, consumer: ConsumerId, txn: &mut Txn) -> Result<(), DecodeError> {
    if let Some((claim, _)) = reader.get::<Claim>(&consumer)? {
        give_back(&claim, txn);
    }
    Ok(())
}

fn give_back(claim: &Claim, txn: &mut Txn) {
    txn.delete(claim.key());
    refund(claim, txn);
}

fn refund(claim: &Claim, txn: &mut Txn) {
    for (provider, resources) in &claim.takes {
        for (class, amount) in resources {
            txn.add(used_key(*provider, class), -delta(*amount), None);
        }
    }
}

pub(crate) fn delta(amount: u64) -> i64 {
    i64::try_from(amount).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claim_names_its_holder_and_old_ones_their_consumer() {
        let uuid = ids::uuid::Uuid::from_u128;
        let vcpus = |count| BTreeMap::from([(provider::VCPU.to_owned(), count)]);
        let takes =
            Takes::from([(ProviderId::from_uuid(uuid(2)), vcpus(2)), (ProviderId::from_uuid(uuid(4)), vcpus(3))]);
        let work = TakerId::from_uuid(uuid(3));
        let held = Claim::of_work(ConsumerId::from_uuid(uuid(1)), work, takes, "p".into(), "u".into());
        let outside = Some(Wall::from_micros(9));
        let handed_over =
            Claim { holder: Holder::Consumer, kind: "VOLUME".into(), changes: 7, outside, ..held.clone() };
        assert_eq!(held.total(), vcpus(5));
        for claim in [&held, &handed_over] {
            assert_eq!(Claim::decode(&claim.encode()).as_ref(), Ok(claim));
        }
        let before = stored::Claim { work: Bytes::new(), ..held.to_stored() };
        assert_eq!(Claim::from_stored(before).map(|claim| claim.holder), Ok(Holder::Consumer));
    }
}
