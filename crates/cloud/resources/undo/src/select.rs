//! Decides which items a request means. Pure.
//!
//! A time selects every later deletion. A resource selects itself, its needs, and the parts and connections that were
//! removed with it. Of the items that exclude each other, the one that existed at that time wins, or else the latest.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use audit_archive::json::timestamp;
use audit_archive::moment::{self, RangeEnd};
use importer::{ItemKind, Key};
use recycle_bin::{BinEntry, EntryId};
use world::Wall;
use world::ids::uuid::Uuid;

use crate::catalog::Candidate;
use crate::error::UndoError;

/// A part that was removed at most this long before its resource counts as a step of that deletion.
const TEARDOWN_MAX: Duration = Duration::from_secs(15 * 60);
/// The matches that the refusal of an ambiguous name lists.
const MATCHES_SHOWN: usize = 5;

/// The deletions to undo.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    /// The time to return to. With `resources`, it only selects their parts and connections.
    pub since: Option<Wall>,
    /// The ids or names of resources, or the ids of entries.
    pub resources: Vec<String>,
}

impl Selection {
    /// Reads a request. An empty `since` is absent.
    pub fn parse(since: &str, resources: Vec<String>, now: Wall) -> Result<Selection, UndoError> {
        let since = parse_since(since, now)?;
        if since.is_none() && resources.is_empty() {
            return Err(UndoError::Invalid("the undo selects nothing. Name a time in `since`, or a resource".into()));
        }
        Ok(Selection { since, resources })
    }
}

pub(crate) fn parse_since(text: &str, now: Wall) -> Result<Option<Wall>, UndoError> {
    if text.is_empty() {
        return Ok(None);
    }
    let since = moment::parse(text, now, RangeEnd::Since).map_err(|error| UndoError::Invalid(error.to_string()))?;
    if now.is_before(since) {
        return Err(UndoError::Invalid(format!(
            "the time {text:?} is in the future: it is now {}. A time without a zone is UTC; add an offset such as \
             +01:00, or use an age such as 30m",
            timestamp(now.as_micros())
        )));
    }
    Ok(Some(since))
}

/// A user's reference to entries.
pub(crate) struct Reference<'a> {
    text: &'a str,
    /// The text, with a UUID in its stored form.
    pub(crate) resource: String,
    pub(crate) entry: Option<EntryId>,
}

impl<'a> Reference<'a> {
    pub(crate) fn parse(text: &'a str) -> Reference<'a> {
        let id = text.trim();
        let resource = Uuid::parse_str(id).map_or_else(|_| id.to_owned(), |uuid| uuid.to_string());
        Reference { text, resource, entry: EntryId::parse(id) }
    }

    pub(crate) fn is_id_of(&self, entry: &BinEntry) -> bool {
        entry.id.resource == self.resource || self.entry.as_ref() == Some(&entry.id)
    }

    pub(crate) fn is_name_of(&self, entry: &BinEntry) -> bool {
        !self.text.is_empty() && entry.name == self.text
    }

    /// The positions of the items of the latest deletion that it names.
    fn resolve(&self, candidates: &[Candidate]) -> Result<Vec<usize>, UndoError> {
        let mut found: Vec<&Candidate> = candidates.iter().filter(|it| self.is_id_of(&it.entry)).collect();
        if found.is_empty() {
            // One of the connections that share an entry, or an object that was deleted with its load balancer.
            if let Some(position) = candidates.iter().rposition(|it| it.keys().any(|key| key.id == self.resource)) {
                return Ok(vec![position]);
            }
            found.extend(candidates.iter().filter(|it| self.is_name_of(&it.entry)));
        }
        let entry = self.choose_latest(found)?;
        Ok((0..candidates.len()).filter(|position| candidates[*position].entry.id == *entry).collect())
    }

    /// The latest entry of `found`, which must all be deletions of one resource.
    fn choose_latest<'c>(&self, mut found: Vec<&'c Candidate>) -> Result<&'c EntryId, UndoError> {
        let text = self.text;
        // A connection can have the id or the name of its resource.
        if found.iter().any(|it| !it.entry.id.kind.is_connection()) {
            found.retain(|it| !it.entry.id.kind.is_connection());
        }
        let ids = found.into_iter().map(|it| &it.entry.id);
        let latest: BTreeMap<&str, &EntryId> = ids.map(|id| (id.resource.as_str(), id)).collect();
        if latest.len() > 1 {
            let shown: Vec<_> =
                latest.values().take(MATCHES_SHOWN).map(|id| format!("{} {}", id.kind, id.resource)).collect();
            let count = latest.len();
            let text = format!("{count} deleted resources are named {text:?}: {}. Use an id", shown.join(", "));
            return Err(UndoError::Invalid(text));
        }
        latest.into_values().next().ok_or_else(|| {
            UndoError::NotFound(format!(
                "{text:?} is not in the project's recycle bin: it exists, is still being deleted, was not retained, or \
                 has been erased. List the bin to find its id"
            ))
        })
    }
}

/// The decision about a selected item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Restore,
    /// Leaving it out is the intended result.
    Skipped(String),
    /// It is wanted, and cannot be restored.
    Conflict(String),
}

/// The order in which items receive an address, quota or capacity that does not suffice for all. The least comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Precedence {
    /// It existed at the time to return to. The true age of a connection can be unknown, and then the first removal after
    /// that time shows the state at it.
    Existed(usize),
    /// Any other item, the latest deletion first.
    Other(Reverse<usize>),
}

impl Precedence {
    pub(crate) fn of(entry: &BinEntry, position: usize, since: Option<Wall>) -> Precedence {
        if since.is_some_and(|since| !since.is_before(entry.created) && !entry.deleted.is_before(since)) {
            Precedence::Existed(position)
        } else {
            Precedence::Other(Reverse(position))
        }
    }
}

/// The selected items, by their positions.
#[derive(Debug)]
pub(crate) struct SelectedItems {
    pub(crate) verdicts: BTreeMap<usize, Verdict>,
    /// Those that the request names.
    pub(crate) named: BTreeSet<usize>,
}

/// Applies `selection` to `candidates`, which are in the order of their deletion.
pub(crate) fn select(candidates: &[Candidate], selection: &Selection) -> Result<SelectedItems, UndoError> {
    let mut named = BTreeSet::new();
    for text in &selection.resources {
        named.extend(Reference::parse(text).resolve(candidates)?);
    }
    let mut selector = Selector::new(candidates, selection.since);
    match selection.since.filter(|_| named.is_empty()) {
        Some(since) => selector.add_since(since),
        None => {
            selector.add(named.iter().copied().collect());
            while selector.add_parts() {}
        }
    }
    // First, so that a key pair which cannot return does not displace another with its name.
    skip_unused_key_pairs(candidates, &mut selector.verdicts);
    selector.resolve_rivals(&named);
    Ok(SelectedItems { verdicts: selector.verdicts, named })
}

/// Skips each key pair, unless a server that is restored includes it, and both were deleted in one teardown. Any other
/// deletion may have revoked the key.
pub(crate) fn skip_unused_key_pairs(candidates: &[Candidate], verdicts: &mut BTreeMap<usize, Verdict>) {
    const REASON: &str = "a key pair returns only with a server that was deleted with it, and only if its user or an \
                          administrator runs the undo. Import it again if it is needed";
    let mut server_deletions: BTreeMap<&Key, Vec<Wall>> = BTreeMap::new();
    let mut key_pairs = Vec::new();
    for (position, verdict) in verdicts.iter_mut().filter(|(_, verdict)| **verdict == Verdict::Restore) {
        let candidate = &candidates[*position];
        if candidate.key.kind == ItemKind::KeyPair {
            key_pairs.push((candidate, verdict));
        }
        for key in candidate.relations.includes.iter().filter(|key| key.kind == ItemKind::KeyPair) {
            server_deletions.entry(key).or_default().push(candidate.entry.deleted);
        }
    }
    for (pair, verdict) in key_pairs {
        let deleted = pair.entry.deleted;
        let mut times = pair.keys().filter_map(|key| server_deletions.get(key)).flatten();
        if !times.any(|time| time.apparent_since(deleted).max(deleted.apparent_since(*time)) <= TEARDOWN_MAX) {
            *verdict = Verdict::Skipped(REASON.to_owned());
        }
    }
}

struct Selector<'a> {
    candidates: &'a [Candidate],
    since: Option<Wall>,
    /// The generations of each key, the oldest first.
    providers: BTreeMap<&'a Key, Vec<usize>>,
    verdicts: BTreeMap<usize, Verdict>,
}

impl<'a> Selector<'a> {
    fn new(candidates: &'a [Candidate], since: Option<Wall>) -> Selector<'a> {
        let mut providers: BTreeMap<&Key, Vec<usize>> = BTreeMap::new();
        for (position, candidate) in candidates.iter().enumerate() {
            candidate.keys().for_each(|key| providers.entry(key).or_default().push(position));
        }
        Selector { candidates, since, providers, verdicts: BTreeMap::new() }
    }

    fn add_since(&mut self, since: Wall) {
        let mut wanted = Vec::new();
        for (position, candidate) in self.candidates.iter().enumerate() {
            if candidate.entry.is_rotated() && is_undone_by(candidate, since) {
                // Routine deletions would return with every undo, and fill the quota that the next backup needs.
                let reason = "a backup policy or `--rotate` has deleted it. Name its id to restore it";
                self.verdicts.insert(position, Verdict::Skipped(reason.to_owned()));
            } else if candidate.entry.is_replaced() && is_undone_by(candidate, since) {
                // It did not exist at that time, and would compete for the quota of those that did.
                let reason =
                    "it has the data that a rebuild, rollback or repair has replaced. Name its id to restore it";
                self.verdicts.insert(position, Verdict::Skipped(reason.to_owned()));
            } else if is_undone_by(candidate, since) {
                wanted.push(position);
            } else if !candidate.entry.deleted.is_before(since) {
                let reason = "it did not exist at that time, and was removed as a default rule of a new group or as a \
                              replaced member. Name its id to restore it";
                self.verdicts.insert(position, Verdict::Skipped(reason.to_owned()));
            }
        }
        self.add(wanted);
    }

    /// Adds items with all that they need or include.
    fn add(&mut self, mut pending: Vec<usize>) {
        while let Some(position) = pending.pop() {
            if self.verdicts.insert(position, Verdict::Restore) == Some(Verdict::Restore) {
                continue;
            }
            let Candidate { relations, entry, .. } = &self.candidates[position];
            pending.extend(relations.needs.iter().filter_map(|key| self.find_provider(key, position)));
            // The item has existed without those that were deleted earlier.
            let start = self.find_start(entry);
            let included = relations.includes.iter().filter_map(|key| self.find_provider(key, position));
            pending.extend(included.filter(|included| is_undone_by(&self.candidates[*included], start)));
        }
    }

    /// The generation of `key` that existed when the item at `position` was deleted.
    fn find_provider(&self, key: &Key, position: usize) -> Option<usize> {
        let generations = self.providers.get(key)?;
        let sequence = self.candidates[position].entry.id.sequence;
        let earlier = generations.partition_point(|at| self.candidates[*at].entry.id.sequence < sequence);
        generations.get(earlier).or(generations.last()).copied()
    }

    /// The time from which removals belong to the deletion of `entry`.
    fn find_start(&self, entry: &BinEntry) -> Wall {
        self.since.unwrap_or_else(|| entry.deleted.before(TEARDOWN_MAX))
    }

    /// Adds the parts and connections of the selected resources. Returns whether there were any.
    fn add_parts(&mut self) -> bool {
        let others = (0..self.candidates.len()).filter(|position| !self.verdicts.contains_key(position));
        let parts: Vec<usize> = others.filter(|position| self.is_part_of_selected(*position)).collect();
        let has_parts = !parts.is_empty();
        self.add(parts);
        has_parts
    }

    fn is_part_of_selected(&self, position: usize) -> bool {
        let part = &self.candidates[position];
        let find = |key: &Key| self.find_provider(key, position);
        let missing = part.relations.needs.iter().filter_map(find).filter(|at| !self.verdicts.contains_key(at));
        let highest = missing.map(|at| rank(self.candidates[at].key.kind)).max();
        let owners = part.relations.part_of.iter().filter_map(find).filter(|at| self.verdicts.contains_key(at));
        owners.map(|at| &self.candidates[at]).any(|owner| {
            // A server brings its volumes, but a volume not its server. Otherwise any resource would bring the project.
            highest <= Some(rank(owner.key.kind)) && is_undone_by(part, self.find_start(&owner.entry))
        })
    }

    /// Leaves one item for each key and each claim.
    fn resolve_rivals(&mut self, named: &BTreeSet<usize>) {
        let candidates = self.candidates;
        let wanted = self.verdicts.iter().filter(|(_, verdict)| **verdict == Verdict::Restore);
        let mut ranking: Vec<usize> = wanted.map(|(position, _)| *position).collect();
        ranking.sort_by_key(|position| {
            (!named.contains(position), Precedence::of(&candidates[*position].entry, *position, self.since))
        });
        // A connection of a resource that has lost must not displace that of the winner.
        let doomed = self.find_dependents(&ranking, &self.find_losers(&ranking, named));
        ranking.sort_by_key(|position| doomed.contains(position));
        let losers = self.find_losers(&ranking, named);
        self.verdicts.extend(losers);
    }

    /// The items whose key or claim an earlier one in `ranking` has.
    fn find_losers(&self, ranking: &[usize], named: &BTreeSet<usize>) -> BTreeMap<usize, Verdict> {
        let mut losers = BTreeMap::new();
        let mut keys = BTreeSet::new();
        let mut claims: BTreeMap<&String, &Candidate> = BTreeMap::new();
        for &position in ranking {
            let candidate = &self.candidates[position];
            let lost = candidate.relations.claims.iter().find_map(|claim| claims.get_key_value(claim));
            if keys.contains(&candidate.key) {
                let reason = "it was removed more than once, and another of its versions is selected";
                losers.insert(position, Verdict::Skipped(reason.to_owned()));
            } else if let Some((claim, winner)) = lost {
                let reason = format!("{claim} returns to {} instead", winner.describe());
                let is_wanted = named.contains(&position) || candidate.entry.has_data();
                losers.insert(position, if is_wanted { Verdict::Conflict(reason) } else { Verdict::Skipped(reason) });
            } else {
                keys.insert(&candidate.key);
                claims.extend(candidate.relations.claims.iter().map(|claim| (claim, candidate)));
            }
        }
        losers
    }

    /// The `wanted` items that need a key which only `losers` provide, directly or through others.
    fn find_dependents(&self, wanted: &[usize], losers: &BTreeMap<usize, Verdict>) -> BTreeSet<usize> {
        let mut dependents = BTreeSet::new();
        loop {
            let is_out = |at: &usize| losers.contains_key(at) || dependents.contains(at);
            let is_lost = |key: &Key| self.providers.get(key).is_some_and(|all| all.iter().all(is_out));
            let found = wanted.iter().filter(|at| self.candidates[**at].relations.needs.iter().any(is_lost));
            let found: BTreeSet<usize> = found.copied().collect();
            if found == dependents {
                return dependents;
            }
            dependents = found;
        }
    }
}

/// Whether a return to the time `start` restores `candidate`.
fn is_undone_by(candidate: &Candidate, start: Wall) -> bool {
    let is_setup = candidate.relations.is_transient && start.is_before(candidate.entry.created);
    !candidate.entry.deleted.is_before(start) && !is_setup
}

/// A resource ranks above those that it uses.
fn rank(kind: ItemKind) -> usize {
    const LAYERS: &[&[ItemKind]] = &[
        &[ItemKind::Subnet],
        &[ItemKind::Port],
        &[ItemKind::Trunk],
        &[ItemKind::Server, ItemKind::LoadBalancer, ItemKind::Listener, ItemKind::Pool],
    ];
    LAYERS.iter().position(|layer| layer.contains(&kind)).map_or(0, |layer| layer + 1)
}
