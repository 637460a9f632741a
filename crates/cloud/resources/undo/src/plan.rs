//! Compares the selected items with the cell: conflicts, summed quota and capacity, and the access that would return.
//!
//! A plan is a forecast. Each commit of the run verifies its own preconditions again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use audit_archive::json::timestamp;
use importer::restore::{Authority, Demand, Effects, Exposure};
use importer::{ImportError, ItemKind, Key, Presence, Services};
use proto::undo::v1 as wire;
use servers::Task;
use servers::list::{self, Existence, ListScope};
use servers::restore::HostDemand;
use store::{CompleteView, Reader};

use crate::catalog::{self, Candidate, Catalog};
use crate::error::UndoError;
use crate::run::{self, ITEMS_MAX};
use crate::select::{Precedence, SelectedItems, Selection, Verdict, select, skip_unused_key_pairs};

/// After this many checks, a plan lets the other tasks of its thread run.
const CHECKS_PER_PAUSE: usize = 64;
const PAUSE: Duration = Duration::from_millis(1);

/// The items of an undo, each with its verdict.
#[derive(Debug)]
pub struct Plan {
    pub(crate) authority: Authority,
    catalog: Catalog,
    verdicts: BTreeMap<usize, Verdict>,
    effects: BTreeMap<usize, Effects>,
    /// How the items return if the requester lets the undo adapt them, by their fingerprints.
    alternatives: BTreeMap<u64, String>,
    /// The keys of the items that exist again, and so still satisfy their dependents.
    present: BTreeSet<Key>,
    /// The selected deletions that have no entry yet.
    unfinished: Vec<wire::PlanItem>,
    retention: Option<Duration>,
}

impl Plan {
    pub(crate) async fn build(
        services: &Services,
        authority: &Authority,
        selection: &Selection,
    ) -> Result<Plan, UndoError> {
        let authority = Authority { since: selection.since, ..authority.clone() };
        // Before the entries, so that a deletion which ends in between is in one of the two.
        let mut unfinished = services.view.read(|reader| list_unfinished(reader, &authority, selection)).await??;
        let view = services.view.complete_soon().await?;
        let mut catalog = Catalog::read(&view, &authority).await?;
        unfinished.retain(|item| catalog.candidates.iter().all(|candidate| candidate.key.id != item.id));
        catalog.damaged.retain(|(entry, _)| selection.since.is_some_and(|since| !entry.deleted.is_before(since)));
        let SelectedItems { verdicts, named } = select(&catalog.candidates, selection)?;
        let retention = view.peek(|reader| recycle_bin::retention(reader, &authority.project));
        let mut plan = Plan {
            authority,
            catalog,
            verdicts,
            effects: BTreeMap::new(),
            alternatives: BTreeMap::new(),
            present: BTreeSet::new(),
            unfinished,
            retention,
        };
        plan.exclude_running(&view)?;
        // An item's check depends on the others, so each exclusion calls for another round.
        loop {
            plan.exclude_dependents();
            skip_unused_key_pairs(&plan.catalog.candidates, &mut plan.verdicts);
            if !plan.exclude_conflicts(services, &view).await && !plan.exclude_excess() {
                break;
            }
        }
        if !named.is_empty() && named.iter().all(|position| plan.verdicts[position] != Verdict::Restore) {
            // The other items were selected only for their sake.
            plan.verdicts.retain(|_, verdict| *verdict != Verdict::Restore);
        }
        plan.note_omissions();
        Ok(plan)
    }

    /// Notes the optional parts that stay in the bin.
    fn note_omissions(&mut self) {
        let planned: BTreeSet<Key> = self.list_restored().flat_map(Candidate::keys).cloned().collect();
        let selected: BTreeSet<&Key> =
            self.verdicts.keys().flat_map(|at| self.catalog.candidates[*at].keys()).collect();
        let is_omitted = |key: &&Key| selected.contains(key) && !planned.contains(key) && !self.present.contains(key);
        for (position, effects) in &mut self.effects {
            let relations = &self.catalog.candidates[*position].relations;
            let parts = relations.includes.iter().filter(|key| relations.follows.contains(key));
            effects.notes.extend(parts.filter(is_omitted).map(|key| format!("it returns without the {key}")));
        }
    }

    pub(crate) fn has_conflicts(&self) -> bool {
        self.verdicts.values().any(|verdict| matches!(verdict, Verdict::Conflict(_)))
    }

    /// Shows the items of `adapted`, which has the same selection, as the alternatives to this plan's conflicts.
    pub(crate) fn offer(&mut self, adapted: &Plan) {
        for position in adapted.list_positions() {
            let notes = &adapted.effects[&position].notes;
            let text = if notes.is_empty() { "it returns".to_owned() } else { notes.join("; ") };
            self.alternatives.insert(adapted.catalog.candidates[position].fingerprint(), text);
        }
    }

    fn list_positions(&self) -> Vec<usize> {
        let restored = self.verdicts.iter().filter(|(_, verdict)| **verdict == Verdict::Restore);
        restored.map(|(position, _)| *position).collect()
    }

    /// The items to restore.
    pub(crate) fn list_restored(&self) -> impl Iterator<Item = &Candidate> {
        self.list_positions().into_iter().map(|position| &self.catalog.candidates[position])
    }

    /// A second run could start a server before the first one has attached its volumes.
    fn exclude_running(&mut self, view: &CompleteView) -> Result<(), UndoError> {
        let runs = view.peek(|reader| run::list_of_project(reader, &self.authority.project))?;
        for run in runs.iter().filter(|run| run.is_running()) {
            for position in self.list_positions() {
                if run.items.contains(&self.catalog.candidates[position].fingerprint()) {
                    let reason = format!("undo {} is restoring it. Wait until that has ended", run.id);
                    self.verdicts.insert(position, Verdict::Conflict(reason));
                }
            }
        }
        Ok(())
    }

    fn exclude_dependents(&mut self) {
        loop {
            let planned: BTreeSet<&Key> = self.list_restored().flat_map(Candidate::keys).chain(&self.present).collect();
            let mut excluded = BTreeMap::new();
            for position in self.verdicts.keys() {
                let keys = self.catalog.candidates[*position].keys().filter(|key| !planned.contains(key));
                excluded.extend(keys.map(|key| (key, *position)));
            }
            let blocked = self.list_positions().into_iter().filter_map(|position| {
                let candidate = &self.catalog.candidates[position];
                let need = *candidate.relations.needs.iter().find_map(|key| excluded.get(key))?;
                let reason = format!("it needs {}, which is not restored", self.catalog.candidates[need].describe());
                // Data that stays in the bin will expire, which must not look like a complete undo.
                let is_intended = matches!(self.verdicts[&need], Verdict::Skipped(_)) && !candidate.entry.has_data();
                Some((position, if is_intended { Verdict::Skipped(reason) } else { Verdict::Conflict(reason) }))
            });
            let blocked: Vec<_> = blocked.collect();
            if blocked.is_empty() {
                return;
            }
            self.verdicts.extend(blocked);
        }
    }

    /// Checks each item, and records its effects. Returns whether any was excluded.
    async fn exclude_conflicts(&mut self, services: &Services, view: &CompleteView) -> bool {
        let planned: BTreeSet<Key> = self.list_restored().flat_map(Candidate::keys).cloned().collect();
        let mut has_excluded = false;
        for (index, position) in self.list_positions().into_iter().enumerate() {
            if (index + 1).is_multiple_of(CHECKS_PER_PAUSE) {
                services.world.sleep(PAUSE).await;
            }
            let verdict = self
                .check(services, view, position, &planned)
                .unwrap_or_else(|error| Verdict::Conflict(error.to_string()));
            has_excluded |= verdict != Verdict::Restore;
            self.verdicts.insert(position, verdict);
        }
        has_excluded
    }

    fn check(
        &mut self,
        services: &Services,
        view: &CompleteView,
        position: usize,
        planned: &BTreeSet<Key>,
    ) -> Result<Verdict, ImportError> {
        let item = &self.catalog.items[position];
        Ok(match view.peek(|reader| item.check(services, reader, planned))? {
            Presence::Absent => {
                self.effects.insert(position, view.peek(|reader| item.describe(services, reader))?);
                Verdict::Restore
            }
            Presence::Present | Presence::Changed(_) => {
                self.present.extend(self.catalog.candidates[position].keys().cloned());
                Verdict::Skipped("it exists again".to_owned())
            }
            Presence::Conflict(reason) => Verdict::Conflict(reason),
        })
    }

    /// Excludes the items that exceed a quota, the capacity of a host, or the size of a run. Returns whether any do.
    fn exclude_excess(&mut self) -> bool {
        let positions = self.list_positions();
        let mut schedule = self.catalog.schedule(&positions);
        let mut budget = Budget::default();
        for demand in positions.iter().flat_map(|position| &self.effects[position].demands) {
            *budget.wanted.entry(&demand.quota).or_default() += demand.amount;
        }
        // One item at a time: by waves, short-lived resources with few needs would use the quota of older ones.
        let mut ready = BTreeMap::new();
        loop {
            let wave = schedule.next_wave().or_else(|| if ready.is_empty() { schedule.break_cycle() } else { None });
            for index in wave.unwrap_or_default() {
                let entry = &self.catalog.candidates[positions[index]].entry;
                ready.insert(Precedence::of(entry, positions[index], self.authority.since), index);
            }
            let Some((_, index)) = ready.pop_first() else { break };
            schedule.record(index, budget.grant(&self.effects[&positions[index]]));
        }
        let mut has_excluded = false;
        for (position, result) in positions.into_iter().zip(schedule.finish()) {
            // The next round gives the blocked items their reason.
            if let Err(ImportError::Refused(reason)) = result {
                self.verdicts.insert(position, Verdict::Conflict(reason));
                has_excluded = true;
            }
        }
        has_excluded
    }

    /// Identifies the items to restore, so that a confirmation cannot apply to others.
    pub(crate) fn digest(&self) -> String {
        let bytes: Vec<u8> = self.list_restored().flat_map(|candidate| candidate.fingerprint().to_be_bytes()).collect();
        format!("{:016x}", catalog::hash(&bytes))
    }

    /// Its form in responses.
    pub fn to_wire(&self) -> wire::Plan {
        let mut plan = wire::Plan {
            digest: self.digest(),
            project_id: self.authority.project.to_string(),
            since: self.authority.since.map(|since| timestamp(since.as_micros())).unwrap_or_default(),
            retention_seconds: self.retention.unwrap_or_default().as_secs(),
            items: self.unfinished.clone(),
            ..wire::Plan::default()
        };
        // The reverse order of a teardown is that of a construction.
        for (position, verdict) in self.verdicts.iter().rev() {
            let Candidate { entry, key, .. } = &self.catalog.candidates[*position];
            let effects = self.effects.get(position).filter(|_| *verdict == Verdict::Restore);
            let Effects { exposures, notes, .. } = effects.cloned().unwrap_or_default();
            for exposure in exposures {
                match exposure {
                    Exposure::FirewallRule(text) => plan.firewall_rules.push(text),
                    Exposure::PublicAddress(text) => plan.public_addresses.push(text),
                    Exposure::Sharing(text) => plan.sharing.push(text),
                }
            }
            let mut item = describe_item(entry, verdict.clone());
            if matches!(verdict, Verdict::Conflict(_)) {
                let fingerprint = self.catalog.candidates[*position].fingerprint();
                item.alternative = self.alternatives.get(&fingerprint).cloned().unwrap_or_default();
            }
            plan.items.push(wire::PlanItem { kind: key.kind.to_string(), id: key.id.clone(), notes, ..item });
        }
        let damaged = self.catalog.damaged.iter();
        plan.items.extend(damaged.map(|(entry, error)| describe_item(entry, Verdict::Conflict(error.to_string()))));
        for lines in [&mut plan.firewall_rules, &mut plan.public_addresses, &mut plan.sharing] {
            lines.sort();
            lines.dedup();
        }
        plan
    }
}

/// A conflict for each server whose deletion awaits its host. Without them, an early undo would look complete.
fn list_unfinished(
    reader: &Reader<'_>,
    authority: &Authority,
    selection: &Selection,
) -> Result<Vec<wire::PlanItem>, UndoError> {
    let mut items = Vec::new();
    let is_retained = recycle_bin::retention(reader, &authority.project).is_some();
    let Some(since) = selection.since.filter(|_| is_retained && selection.resources.is_empty()) else {
        return Ok(items);
    };
    let scope = ListScope::Project(authority.project.as_str());
    for server in list::in_order(reader, Existence::Present, scope, None, since, |_| true) {
        let server = server?;
        if server.task == Some(Task::Deleting) && !server.updated.is_before(since) {
            items.push(wire::PlanItem {
                kind: ItemKind::Server.to_string(),
                id: server.id.to_string(),
                name: server.name.clone(),
                deleted_at: timestamp(server.updated.as_micros()),
                status: "conflict".to_owned(),
                reason: "its deletion has not finished. Repeat the undo when its host has confirmed that".to_owned(),
                ..wire::PlanItem::default()
            });
        }
    }
    Ok(items)
}

fn describe_item(entry: &recycle_bin::BinEntry, verdict: Verdict) -> wire::PlanItem {
    let item = wire::PlanItem {
        kind: entry.id.kind.to_string(),
        id: entry.id.resource.clone(),
        name: entry.name.clone(),
        deleted_at: timestamp(entry.deleted.as_micros()),
        ..wire::PlanItem::default()
    };
    match verdict {
        Verdict::Restore => wire::PlanItem { status: "restore".to_owned(), ..item },
        Verdict::Skipped(reason) => wire::PlanItem { status: "skipped".to_owned(), reason, ..item },
        Verdict::Conflict(reason) => wire::PlanItem { status: "conflict".to_owned(), reason, ..item },
    }
}

/// The sums of a plan's demands, by quota and by counter of a host.
#[derive(Default)]
struct Budget<'a> {
    wanted: BTreeMap<&'a str, u64>,
    granted: BTreeMap<&'a str, u64>,
    claimed: BTreeMap<&'a store::Key, u64>,
    items: usize,
}

impl<'a> Budget<'a> {
    /// Grants all demands of one item, or none.
    fn grant(&mut self, effects: &'a Effects) -> Result<(), ImportError> {
        if self.items == ITEMS_MAX {
            return Err(ImportError::Refused(format!("one undo restores at most {ITEMS_MAX} items. Repeat it")));
        }
        let mut granted = self.granted.clone();
        for Demand { quota, amount, used, limit } in effects.demands.iter().filter(|demand| demand.amount > 0) {
            let sum = granted.entry(quota).or_default();
            *sum += amount;
            if let Some(limit) = limit.filter(|limit| used + *sum > *limit) {
                let wanted = self.wanted[quota.as_str()];
                return Err(ImportError::Refused(format!(
                    "the quota for {quota} is exceeded: the project uses {used} of {limit}, and the undo needs \
                     {wanted}. Raise it to {}, or delete other resources",
                    used + wanted
                )));
            }
        }
        for HostDemand { counter, amount, free, refusal } in &effects.host_demands {
            if self.claimed.get(counter).copied().unwrap_or_default() + amount > *free {
                return Err(ImportError::Refused(refusal.clone()));
            }
        }
        for demand in &effects.host_demands {
            *self.claimed.entry(&demand.counter).or_default() += demand.amount;
        }
        self.granted = granted;
        self.items += 1;
        Ok(())
    }
}
