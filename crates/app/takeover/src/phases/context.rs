//! The two clouds and the operator's terminal, and the search for a project's journal.

use std::sync::Arc;

use serde::Serialize;

use super::error::PhaseError;
use super::parameters::Parameters;
use crate::cell::{Cell, Journal, Phase};
use crate::document::{Document, Inventory, ItemKind};
use crate::options::Options;
use crate::plan;
use crate::source::{Call, Source};

/// The id of the journal of `prepare`.
pub(super) const SHARED: &str = "shared";

/// The operator's side of a phase. Texts may contain tenants' input.
pub trait Terminal: Sync {
    /// Shows one line at once.
    fn print(&self, line: &str);

    /// Whether the operator answers yes.
    fn confirm(&self, question: &str) -> bool;
}

/// The parties of a phase.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// The source. A phase changes it only through its run's guard.
    pub source: &'a Source,
    /// The cell.
    pub cell: &'a Arc<dyn Cell>,
    /// The operator.
    pub terminal: &'a dyn Terminal,
}

/// The result of a complete phase.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Summary {
    /// The phase.
    pub phase: Phase,
    /// The ids of its projects.
    pub projects: Vec<String>,
    /// The time from this run's first request to stop a server until the last guest was started.
    pub downtime_seconds: Option<f64>,
    /// The shared resources that were not imported, with their causes.
    pub refused: Vec<String>,
}

impl Context<'_> {
    /// Announces a step. Scripts may rely on the first two words.
    pub(super) fn announce(&self, phase: Phase, step: &str, text: &str) {
        self.terminal.print(&format!("{phase}: {step}: {text}"));
    }

    pub(super) fn print_detail(&self, text: &str) {
        self.terminal.print(&format!("  {text}"));
    }

    /// Announces the end of a phase.
    pub(super) fn conclude(&self, phase: Phase, projects: &[String], text: &str) -> Summary {
        self.announce(phase, "done", text);
        Summary { phase, projects: projects.to_vec(), downtime_seconds: None, refused: Vec::new() }
    }

    /// Lists `consequences`, and fails unless the operator accepts them.
    pub(super) fn require_consent(&self, consequences: &[String], question: &str) -> Result<(), PhaseError> {
        consequences.iter().for_each(|line| self.print_detail(line));
        if consequences.is_empty() || self.terminal.confirm(question) { Ok(()) } else { Err(PhaseError::Declined) }
    }

    /// The ids of the named projects. A journaled id also names a project that the source has deleted.
    pub(super) fn find_projects(&self, journals: &Journals, names: &[String]) -> Result<Vec<String>, PhaseError> {
        if names.iter().all(|name| journals.find_latest(name).is_some()) {
            return Ok(names.to_vec());
        }
        // A rollback is urgent, and must not depend on the lists of users or images.
        let mut inventory = Inventory::default();
        for (kind, path) in [(ItemKind::Domain, "domains"), (ItemKind::Project, "projects")] {
            for body in self.source.list(Call::identity(path), path)? {
                let id = body["id"].as_str().unwrap_or_default().to_owned();
                inventory.insert(Document { kind, id, project: None, body });
            }
        }
        Ok(plan::find_projects(&inventory, names)?)
    }

    /// The journal of a project whose cutover has begun.
    pub(super) fn require_journal(&self, name: &str) -> Result<Journal, PhaseError> {
        let journals = Journals::list(self.cell.as_ref(), self.source)?;
        let ids = self.find_projects(&journals, &[name.to_owned()])?;
        let journal = ids.first().and_then(|id| journals.find_latest(id));
        journal.cloned().ok_or_else(|| PhaseError::NotCutOver(name.to_owned()))
    }
}

/// The journals of a cell, all of one source.
#[derive(Default)]
pub(super) struct Journals(Vec<Journal>);

impl Journals {
    /// Refuses another source: it would answer 404 for each server, which counts as stopped.
    pub(super) fn list(cell: &dyn Cell, source: &Source) -> Result<Journals, PhaseError> {
        let journals = cell.list_journals()?;
        if journals.iter().any(|journal| journal.source != source.fingerprint()) {
            return Err(PhaseError::OtherSource);
        }
        Ok(Journals(journals))
    }

    pub(super) fn get(&self, id: &str) -> Option<&Journal> {
        self.0.iter().find(|journal| journal.id == id)
    }

    /// The journals of the groups that a rollback may still return.
    pub(super) fn list_open(&self) -> impl Iterator<Item = &Journal> {
        self.0.iter().filter(|journal| matches!(journal.phase, Phase::Cutover | Phase::Rollback) && !journal.is_closed)
    }

    /// The epoch from which the next run of the journal `id` begins.
    pub(super) fn find_epoch(&self, id: &str) -> u64 {
        self.get(id).map_or(0, |journal| journal.epoch)
    }

    /// The journal that has `project`, or else one that has rolled it back.
    pub(super) fn find_latest(&self, project: &str) -> Option<&Journal> {
        let candidates = self.0.iter().filter(|journal| journal.projects.iter().any(|id| id == project));
        candidates.min_by_key(|journal| journal.is_rolled_back())
    }

    /// The `given` options, with those of `prepare` as defaults.
    pub(super) fn complete_options(&self, given: &Options) -> Result<Options, PhaseError> {
        let prepared = self.get(SHARED).map(Parameters::decode).transpose()?;
        Ok(prepared.unwrap_or_default().complete(given))
    }
}
