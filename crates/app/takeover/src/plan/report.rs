//! The content of a plan, which is also its JSON. Its texts may contain tenants' input.

use std::collections::BTreeMap;

use serde::Serialize;
use telemetry::problems::printable;

use super::estimate::{Demand, Downtime};
use crate::cell::Capacity;
use crate::findings::Verdict;

/// The prediction for a whole cloud, or for some of its projects.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Plan {
    /// Keystone's address.
    pub source: String,
    /// The region that was read.
    pub region: Option<String>,
    /// The resources that `prepare` imports.
    pub shared: Section,
    /// The units of cutovers.
    pub groups: Vec<Group>,
    /// The projects that run in the cell already.
    pub cut_over: Vec<ProjectName>,
    /// The sum of all sections.
    pub needed: Demand,
    /// The free capacity, if a cell was asked.
    pub free: Option<Capacity>,
    /// The basis of the downtimes.
    pub assumptions: Vec<String>,
    /// Problems that block every cutover.
    pub blockers: Vec<String>,
    /// Problems that block none.
    pub warnings: Vec<String>,
}

impl Plan {
    /// The reasons why its groups cannot be cut over, safe for a terminal.
    pub fn list_blockers(&self) -> Vec<String> {
        let refusals = self.groups.iter().flat_map(|group| group.section.list_refusals());
        let lines = refusals.map(|note| format!("{} {}: {}", note.kind, note.identify(), note.text));
        lines.chain(self.blockers.iter().cloned()).map(|line| printable(&line)).collect()
    }

    /// The section of the group at this position, or else the shared one.
    pub(super) fn select_section(&mut self, position: Option<usize>) -> &mut Section {
        match position {
            Some(position) => &mut self.groups[position].section,
            None => &mut self.shared,
        }
    }
}

/// Projects that one cutover imports together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Group {
    /// Ordered by name.
    pub projects: Vec<ProjectName>,
    /// One connection for each pair of linked projects.
    pub reasons: Vec<String>,
    /// Whether no refusal blocks the cutover.
    #[serde(rename = "ready")]
    pub is_ready: bool,
    /// `None` without running servers.
    pub downtime: Option<Downtime>,
    /// Their resources.
    #[serde(flatten)]
    pub section: Section,
}

/// A project of the source.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct ProjectName {
    /// The shortest argument that selects it.
    pub name: String,
    /// Its id.
    pub id: String,
}

/// The resources of a group, or the shared ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Section {
    /// Their numbers by kind.
    pub resources: BTreeMap<&'static str, Counts>,
    /// Their capacity.
    pub needed: Demand,
    /// Their differences from the source.
    pub findings: Vec<Note>,
}

impl Section {
    /// The findings about resources that cannot be imported.
    pub fn list_refusals(&self) -> impl Iterator<Item = &Note> {
        self.findings.iter().filter(|note| note.verdict == Verdict::Refused)
    }

    pub(super) fn count(&mut self, kind: &'static str, verdict: Option<Verdict>) {
        let counts = self.resources.entry(kind).or_default();
        match verdict {
            None => counts.imported += 1,
            Some(Verdict::Translated) => counts.translated += 1,
            Some(Verdict::Left) => counts.left += 1,
            Some(Verdict::Refused) => counts.refused += 1,
        }
    }
}

/// Each resource is in one of these numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Counts {
    /// Imported as they are.
    pub imported: u64,
    /// Imported in another form, or without an attribute.
    pub translated: u64,
    /// They stay in the source.
    pub left: u64,
    /// They cannot be imported.
    pub refused: u64,
}

/// A finding about a resource of any service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Note {
    /// The consequence.
    pub verdict: Verdict,
    /// Whether the resource is imported nevertheless.
    #[serde(rename = "imported")]
    pub is_imported: bool,
    /// The resource's type.
    pub kind: &'static str,
    /// Its id, as `--leave` takes it.
    pub id: String,
    /// Its name, which may be empty.
    pub name: String,
    /// Its project, unless it is shared.
    pub project: Option<String>,
    /// The cause and the fix.
    pub text: String,
}

impl Note {
    pub(super) fn identify(&self) -> String {
        if self.name.is_empty() { self.id.clone() } else { format!("{} ({})", self.name, self.id) }
    }
}
