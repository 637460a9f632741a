//! Filtering of resource providers.
//!
//! The view looks up by id, name or tree. Most providers have dozens of traits, and an index of those would be larger
//! than the records, so the caller supplies the search by traits, aggregates and resources. All providers are read only
//! if there is nothing to search by, or if a large share of them matches.
//!
//! Only the gathering happens under the view's lock; records are decoded and compared afterwards
//! ([`ProviderScan::matching`]).

use std::collections::{BTreeMap, BTreeSet};

use store::{DecodeError, Entry, Key, KeyRange, Reader, Record};
use world::ids::uuid::Uuid;

use crate::catalog::CatalogKind;
use crate::provider::{
    BY_TERM, GENERATION, Provider, ProviderId, ProviderTerm, ResourceClass, USED, generation_key, used_key,
};
use crate::refusal::Refusal;
use crate::tree;

/// A provider filter; all conditions must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// It has this id.
    pub id: Option<ProviderId>,
    /// It has this name.
    pub name: Option<String>,
    /// It is in the tree that this provider is in.
    pub in_tree: Option<ProviderId>,
    /// It is in at least one aggregate of each set.
    pub member_of: Vec<BTreeSet<Uuid>>,
    /// It is in none of these aggregates.
    pub not_member_of: BTreeSet<Uuid>,
    /// It has at least one trait of each set.
    pub required: Vec<BTreeSet<String>>,
    /// It has none of these traits.
    pub forbidden: BTreeSet<String>,
    /// It can supply these amounts in one allocation.
    pub resources: BTreeMap<ResourceClass, u64>,
}

/// A provider with its generation and root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProviderInfo {
    /// The provider.
    pub provider: Provider,
    /// Its generation.
    pub generation: u64,
    /// The root of its tree.
    pub root: ProviderId,
}

/// Providers, each with the root of its tree.
pub type ProviderRoots = BTreeMap<ProviderId, ProviderId>;

/// One provider with its generation and its root.
pub fn one(reader: &Reader<'_>, id: ProviderId) -> Result<Option<ProviderInfo>, DecodeError> {
    let Some((provider, _)) = reader.get::<Provider>(&id)? else { return Ok(None) };
    Ok(Some(described(reader, provider)?))
}

/// `provider` with its generation and its root.
pub fn described(reader: &Reader<'_>, provider: Provider) -> Result<ProviderInfo, DecodeError> {
    let (generation, root) = (crate::provider::generation(reader, provider.id), tree::root(reader, &provider)?.id);
    Ok(ProviderInfo { provider, generation, root })
}

/// A snapshot of the providers that may match a filter.
#[derive(Debug, Default)]
pub struct ProviderScan {
    records: Vec<Entry>,
    counters: BTreeMap<Key, u64>,
    /// `None`: all providers are included, and their roots can be computed from them.
    roots: Option<ProviderRoots>,
}

/// Gathers the providers that may match `filter`. `search` finds those with its traits, aggregates and resources, or
/// returns `None` if a full scan is better.
///
/// # Errors
/// If the filter names an unknown trait or class.
pub fn gather(
    reader: &Reader<'_>,
    filter: &Filter,
    search: impl FnOnce(&Filter) -> Option<ProviderRoots>,
) -> Result<ProviderScan, Refusal> {
    let tree = match filter.in_tree {
        Some(id) => match one(reader, id)? {
            Some(found) => Some(found.root),
            None => return Ok(ProviderScan { roots: Some(ProviderRoots::new()), ..ProviderScan::default() }),
        },
        None => None,
    };
    let traits = filter.required.iter().flatten().chain(&filter.forbidden);
    let unknown: Vec<String> = traits.filter(|name| !CatalogKind::Trait.is_known(reader, name)).cloned().collect();
    if !unknown.is_empty() {
        return Err(Refusal::NoTraits(unknown));
    }
    if let Some(class) = filter.resources.keys().find(|class| !CatalogKind::Class.is_known(reader, class)) {
        return Err(Refusal::NoClass(class.clone()));
    }
    let named = look_up(reader, filter, tree)?;
    let Some(mut roots) = named.or_else(|| search(filter)) else { return Ok(everything(reader, filter)) };
    roots.retain(|_, root| tree.is_none_or(|tree| tree == *root));
    let mut gathered = ProviderScan::default();
    for id in roots.keys() {
        gathered.records.extend(reader.entry(&Provider::key_of(id)).cloned());
        let used = filter.resources.keys().map(|class| used_key(*id, class));
        for key in used.chain([generation_key(*id)]) {
            let count = reader.counter(&key);
            gathered.counters.insert(key, count);
        }
    }
    gathered.roots = Some(roots);
    Ok(gathered)
}

/// Looks up providers by the id, name or tree of `filter`; `None` if it has none of these.
fn look_up(
    reader: &Reader<'_>,
    filter: &Filter,
    tree: Option<ProviderId>,
) -> Result<Option<ProviderRoots>, DecodeError> {
    let named: Vec<ProviderId> = match (filter.id, &filter.name, tree) {
        (Some(id), ..) => vec![id],
        (None, Some(name), _) => reader.keys_by(BY_TERM, &ProviderTerm::Name(name).text()).filter_map(id_in).collect(),
        (None, None, Some(root)) => {
            let parts = tree::descendants(reader, root)?.into_iter().map(|(part, _)| part.id);
            return Ok(Some(parts.chain([root]).map(|id| (id, root)).collect()));
        }
        (None, None, None) => return Ok(None),
    };
    let mut found = ProviderRoots::new();
    for id in named {
        found.extend(one(reader, id)?.map(|found| (id, found.root)));
    }
    Ok(Some(found))
}

fn id_in(key: &Key) -> Option<ProviderId> {
    key.to_text().strip_prefix(Provider::TABLE)?.parse().ok()
}

fn everything(reader: &Reader<'_>, filter: &Filter) -> ProviderScan {
    let counted = |prefix: &str| {
        let all = reader.range(KeyRange::prefix(prefix.as_bytes()));
        all.map(|(key, entry)| (key.clone(), entry.counter())).collect::<Vec<_>>()
    };
    let mut counters = counted(GENERATION);
    if !filter.resources.is_empty() {
        counters.extend(counted(USED));
    }
    let records = reader.range(Provider::all()).map(|(_, entry)| entry.clone()).collect();
    ProviderScan { records, counters: counters.into_iter().collect(), roots: None }
}

impl ProviderScan {
    /// The providers that match `filter`, sorted by id.
    ///
    /// # Errors
    /// If a record cannot be read.
    pub fn matching(self, filter: &Filter) -> Result<Vec<ProviderInfo>, DecodeError> {
        let ProviderScan { records, counters, roots } = self;
        let mut all = BTreeMap::new();
        for entry in &records {
            let (provider, _) = Provider::decode_entry(entry)?;
            all.insert(provider.id, provider);
        }
        let count = |key: &Key| counters.get(key).copied().unwrap_or(0);
        let root = |provider: &Provider| match &roots {
            Some(roots) => roots.get(&provider.id).copied().unwrap_or(provider.id),
            None => topmost(&all, provider),
        };
        let wanted = all.values().filter(|provider| matches_filter(filter, provider, &count));
        let found = wanted.map(|provider| ProviderInfo {
            generation: count(&generation_key(provider.id)),
            root: root(provider),
            provider: provider.clone(),
        });
        Ok(found.collect())
    }
}

fn topmost(all: &BTreeMap<ProviderId, Provider>, provider: &Provider) -> ProviderId {
    let mut found = provider;
    for _ in 0..=tree::DEPTH_MAX {
        let Some(parent) = found.parent.and_then(|parent| all.get(&parent)) else { break };
        found = parent;
    }
    found.id
}

fn matches_filter(filter: &Filter, provider: &Provider, count: &impl Fn(&Key) -> u64) -> bool {
    let is_in = |aggregate: &Uuid| provider.aggregates.contains(aggregate);
    let has = |name: &String| provider.has(name);
    let can_supply = |(class, wanted): (&ResourceClass, &u64)| {
        provider.inventories.get(class).is_some_and(|inventory| {
            let used = count(&used_key(provider.id, class));
            inventory.allows(*wanted) && used.saturating_add(*wanted) <= inventory.capacity()
        })
    };
    filter.id.is_none_or(|id| id == provider.id)
        && filter.name.as_ref().is_none_or(|name| *name == provider.name)
        && filter.member_of.iter().all(|any| any.iter().any(is_in))
        && !filter.not_member_of.iter().any(is_in)
        && filter.required.iter().all(|any| any.iter().any(has))
        && !filter.forbidden.iter().any(has)
        && filter.resources.iter().all(can_supply)
}
