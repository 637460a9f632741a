//! Predicts a takeover without changing the source or the cell.
//!
//! The plan translates the documents and imports them into a scratch cell, so its refusals are the real ones. A cutover
//! runs the same analysis before its first change.

mod announcements;
mod estimate;
mod leave;
mod omissions;
mod other_services;
mod projects;
mod refusals;
mod report;
#[cfg(test)]
mod tests;
mod text;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use self::announcements::{AMPHORAE, BGP, DNS_RECORDS};
pub use self::estimate::{Demand, Downtime};
pub use self::leave::AmbiguousLeave;
pub(crate) use self::leave::check_leave;
pub use self::projects::{ProjectError, find_projects, name_project};
pub use self::report::{Counts, Group, Note, Plan, ProjectName, Section};
use crate::cell::{Cell, CellError, Journal, Phase};
use crate::document::{Document, Inventory, ItemKind, Key, Projects};
use crate::findings::{Findings, Verdict};
use crate::logins;
use crate::manifest::Manifest;
use crate::options::Options;
use crate::read;
use crate::source::{Source, SourceError};

/// The reason why there is no plan.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// The source could not be read.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The cell or the rehearsal has failed.
    #[error(transparent)]
    Cell(#[from] CellError),
    /// An option names several resources.
    #[error(transparent)]
    Leave(#[from] AmbiguousLeave),
}

/// The inputs of a plan.
pub struct Planner<'a> {
    /// It receives only `GET`s.
    pub source: &'a Source,
    /// Without one, conflicts, pools, physical networks and free capacity are not checked.
    pub cell: Option<&'a dyn Cell>,
    /// Their `leave` may also have the types of other services, and the ids of their resources.
    pub options: &'a Options,
}

impl Planner<'_> {
    /// Adds the resources of the `named` projects, and of all that are linked to them, to the shared ones. Returns the
    /// ids of these projects. Without any, it reads the whole cloud and returns none.
    pub fn read_groups(&self, named: &[String], inventory: &mut Inventory) -> Result<Vec<String>, PlanError> {
        if named.is_empty() {
            read::read_projects(self.source, self.options, Projects::All, inventory)?;
            return Ok(Vec::new());
        }
        let mut known: BTreeSet<String> = named.iter().cloned().collect();
        loop {
            let ids: Vec<String> = known.iter().cloned().collect();
            // All are read again, because a document includes parts of the linked projects' resources.
            let mut extended = inventory.clone();
            read::read_projects(self.source, self.options, Projects::Only(&ids), &mut extended)?;
            let wanted = extended.select(|document| !self.options.leave.contains(&document.id));
            let links = Manifest::new(&wanted, self.options).findings.links;
            known.extend(links.into_iter().flat_map(|link| [link.project, link.other]));
            if known.len() == ids.len() {
                *inventory = extended;
                return Ok(ids);
            }
        }
    }

    /// Analyses the shared documents and those of `projects`, including the ones to leave.
    pub fn analyse(&self, inventory: &Inventory, projects: Projects<'_>) -> Result<Plan, PlanError> {
        // Their resources in the source are fenced or deleted, and would yield false findings.
        let moved = self.list_moved_projects()?;
        let is_pending = |document: &Document| document.project.as_ref().is_none_or(|id| !moved.contains(id));
        let wanted = inventory.select(|document| is_pending(document) && !self.options.leave.contains(&document.id));
        let manifest = Manifest::new(&wanted, self.options);
        let mut findings = manifest.findings.clone();
        refusals::add_refusals(&manifest, inventory, self.cell, &mut findings)?;
        for document in
            inventory.iter().filter(|document| is_pending(document) && self.options.leave.contains(&document.id))
        {
            findings.leave(document, "it is named by --leave");
        }
        if let Some(access) = wanted.get(ItemKind::ProjectAccess, self.source.project_id()) {
            findings
                .refuse(access, "the source's credentials are scoped to this project. Use another one for its cutover");
        }

        let owners: BTreeSet<&str> = wanted.iter().filter_map(|document| document.project.as_deref()).collect();
        let mut survey = other_services::survey(self.source, &owners, &self.options.leave)?;
        survey.notes.retain(|note| inventory.get(ItemKind::LoadBalancer, &note.id).is_none());
        check_leave(&self.options.leave, inventory, &survey.notes)?;
        omissions::add_omissions(self.source, &owners, &mut survey)?;
        survey.notes.extend(announcements::list(self.source, &wanted, &self.options.leave)?);
        let mut warnings = [self.source.warnings(), &survey.warnings].concat();
        warnings.extend(self.warn_of_unknown_ids(inventory, &survey));
        let moved = moved.iter().filter(|id| projects.contains(id));
        let names = projects::ProjectNames::new(inventory);
        let mut plan = Plan {
            source: self.source.login().auth_url.clone(),
            region: self.source.login().region.clone(),
            groups: names.form_groups(&owners, &findings.links),
            cut_over: moved.map(|id| names.describe(id)).collect(),
            free: self.cell.map(|cell| cell.read_capacity()).transpose()?,
            assumptions: estimate::list_assumptions(),
            warnings,
            blockers: survey.failures,
            ..Plan::default()
        };
        let assessments = assess(inventory.iter().filter(|document| is_pending(document)), &manifest, &findings);
        fill_sections(&mut plan, assessments, survey.notes, &estimate::Estimator::new(&wanted));
        plan.warnings.extend(plan.free.iter().flat_map(|free| plan.needed.warn_of_shortage(free)));
        Ok(plan)
    }

    /// Adds the users whose access to a project of `plan` differs in the cell. A cutover first imports later changes, and
    /// compares then.
    pub(crate) fn add_login_differences(&self, inventory: &Inventory, plan: &mut Plan) -> Result<(), PlanError> {
        let Some(cell) = self.cell else { return Ok(()) };
        let ids: Vec<String> = plan.groups.iter().flat_map(|group| &group.projects).map(|it| it.id.clone()).collect();
        let is_accepted = self.options.leave.contains(logins::CONSENT);
        let advice = if is_accepted { "" } else { ". Fix that and repeat `prepare`, or pass --leave logins" };
        for logins::Difference { project, text } in logins::compare(self.source, cell, inventory, &ids)? {
            let Some(group) = plan.groups.iter_mut().find(|it| it.projects.iter().any(|own| own.id == project)) else {
                continue;
            };
            group.is_ready &= is_accepted;
            group.section.findings.push(Note {
                verdict: if is_accepted { Verdict::Left } else { Verdict::Refused },
                is_imported: false,
                kind: "access to project",
                id: project.clone(),
                name: name_project(inventory, &project),
                project: Some(project),
                text: text + advice,
            });
        }
        Ok(())
    }

    fn list_moved_projects(&self) -> Result<BTreeSet<String>, CellError> {
        let journals = self.cell.map(|cell| cell.list_journals()).transpose()?.unwrap_or_default();
        let has_moved = |journal: &Journal| match journal.phase {
            Phase::Prepare | Phase::Rollback => false,
            Phase::Cutover => journal.progress.is_finished,
            Phase::Commit => true,
        };
        let own = journals.into_iter().filter(|journal| journal.source == self.source.fingerprint());
        Ok(own.filter(has_moved).flat_map(|journal| journal.projects).collect())
    }

    fn warn_of_unknown_ids(&self, inventory: &Inventory, survey: &other_services::Survey) -> Vec<String> {
        let ids = inventory
            .iter()
            .map(|document| document.id.as_str())
            .chain(survey.notes.iter().map(|note| note.id.as_str()));
        let consents = [DNS_RECORDS, BGP, AMPHORAE, logins::CONSENT];
        let known: BTreeSet<&str> = ids.chain(survey.services.iter().map(String::as_str)).chain(consents).collect();
        let unknown = self.options.leave.iter().filter(|id| !known.contains(id.as_str()));
        unknown
            .map(|id| format!("--leave {id} matches no resource of this plan. It takes an id, not a name."))
            .collect()
    }
}

/// The result for one document.
struct Assessment<'a> {
    document: &'a Document,
    /// `None`: it is imported as it is.
    verdict: Option<Verdict>,
    notes: Vec<Note>,
}

fn assess<'a>(
    documents: impl Iterator<Item = &'a Document>,
    manifest: &Manifest<'_>,
    findings: &Findings,
) -> Vec<Assessment<'a>> {
    let with_items: BTreeSet<Key> = manifest.entries().iter().map(|entry| entry.document.key()).collect();
    let mut by_document: BTreeMap<Key, BTreeSet<_>> = BTreeMap::new();
    for finding in &findings.entries {
        by_document.entry(finding.key.clone()).or_default().insert(finding);
    }
    let mut assessments = Vec::new();
    for document in documents {
        let own = by_document.remove(&document.key()).unwrap_or_default();
        let verdict = match own.iter().map(|finding| finding.verdict).max() {
            // Only an attribute stays behind.
            Some(Verdict::Left) if with_items.contains(&document.key()) => Some(Verdict::Translated),
            verdict => verdict,
        };
        let notes = own.into_iter().map(|finding| Note {
            verdict: finding.verdict,
            is_imported: verdict == Some(Verdict::Translated),
            kind: document.kind.noun(),
            id: document.id.clone(),
            name: finding.name.clone(),
            project: document.project.clone(),
            text: finding.text.clone(),
        });
        assessments.push(Assessment { document, verdict, notes: notes.collect() });
    }
    assessments
}

/// Assigns each resource to its project's group, or to the shared section.
fn fill_sections(
    plan: &mut Plan,
    assessments: Vec<Assessment<'_>>,
    others: Vec<Note>,
    estimator: &estimate::Estimator,
) {
    let mut positions = BTreeMap::new();
    for (position, group) in plan.groups.iter().enumerate() {
        positions.extend(group.projects.iter().map(|project| (project.id.clone(), position)));
    }
    let locate = |project: Option<&str>| positions.get(project?).copied();
    for Assessment { document, verdict, notes } in assessments {
        // An image is shared, but its owner loses it with the cutover.
        let is_lost_image = document.kind == ItemKind::Image && verdict == Some(Verdict::Refused);
        let owner = if is_lost_image { document.body["owner"].as_str() } else { document.project.as_deref() };
        // A refused resource counts, because it needs the capacity once its cause is fixed.
        let demand = if verdict == Some(Verdict::Left) { Demand::default() } else { estimator.measure(document) };
        plan.needed.add(&demand);
        let section = plan.select_section(locate(owner));
        section.needed.add(&demand);
        section.findings.extend(notes);
        // These are steps of a cutover, and not resources of the source.
        if !matches!(document.kind, ItemKind::ProjectAccess | ItemKind::AddressRange) {
            section.count(document.kind.noun(), verdict);
        }
    }
    for note in others {
        let section = plan.select_section(locate(note.project.as_deref()));
        section.count(note.kind, Some(note.verdict));
        section.findings.push(note);
    }
    for group in &mut plan.groups {
        group.downtime = Downtime::estimate(&group.section.needed);
        group.is_ready = plan.blockers.is_empty() && group.section.list_refusals().next().is_none();
    }
}
