//! Reads and analyses projects without changing them: `plan`, and the checks of a cutover.

use super::context::Journals;
use super::error::{PhaseError, require_none};
use crate::cell::Cell;
use crate::document::{Inventory, ItemKind, Projects};
use crate::hashes::Hashes;
use crate::options::Options;
use crate::plan::{Plan, PlanError, Planner, check_leave, find_projects, name_project};
use crate::read;
use crate::source::Source;

/// The operator's input to the phases that read the source.
pub struct Input {
    /// The options on the command line.
    pub options: Options,
    /// The export of Keystone's database, which may be empty.
    pub hashes: Hashes,
}

/// Plans the takeover of the named projects, or of all.
pub fn plan(source: &Source, cell: Option<&dyn Cell>, input: &Input, names: &[String]) -> Result<Plan, PhaseError> {
    let journals = cell.map(|cell| Journals::list(cell, source)).transpose()?.unwrap_or_default();
    let options = journals.complete_options(&input.options)?;
    let survey = Survey { source, cell, options: &options, hashes: &input.hashes };
    let mut inventory = survey.read_shared()?;
    let named = find_projects(&inventory, names)?;
    let mut plan = survey.analyse(&named, &mut inventory)?;
    Planner { source, cell, options: &options }.add_login_differences(&inventory, &mut plan)?;
    Ok(plan)
}

/// A reader of the source, with complete options.
pub(super) struct Survey<'a> {
    pub source: &'a Source,
    pub cell: Option<&'a dyn Cell>,
    pub options: &'a Options,
    pub hashes: &'a Hashes,
}

impl Survey<'_> {
    pub(super) fn read_shared(&self) -> Result<Inventory, PhaseError> {
        let mut inventory = read::read_shared(self.source, self.options)?;
        self.hashes.attach(&mut inventory)?;
        Ok(inventory)
    }

    /// Compares the ids of left images with all resources. Cutovers inherit such an id, even after its image is deleted.
    pub(super) fn check_left_images(&self, shared: &Inventory) -> Result<(), PlanError> {
        if shared.of_kind(ItemKind::Image).any(|image| self.options.leave.contains(&image.id)) {
            let mut inventory = shared.clone();
            read::read_projects(self.source, self.options, Projects::All, &mut inventory)?;
            check_leave(&self.options.leave, &inventory, &[])?;
        }
        Ok(())
    }

    /// Reads the shared resources and those of `projects`. Fails unless exactly these projects can be cut over.
    pub(super) fn read_importable(&self, projects: &[String]) -> Result<Inventory, PhaseError> {
        let mut inventory = self.read_shared()?;
        let plan = self.analyse(projects, &mut inventory)?;
        let linked = plan.groups.iter().flat_map(|group| &group.projects);
        let unnamed = linked.filter(|project| !projects.contains(&project.id));
        require_none(
            unnamed.map(|project| name_project(&inventory, &project.id)).collect(),
            PhaseError::IncompleteGroup,
        )?;
        require_none(plan.list_blockers(), PhaseError::Blocked)?;
        Ok(inventory)
    }

    fn analyse(&self, named: &[String], inventory: &mut Inventory) -> Result<Plan, PhaseError> {
        let planner = Planner { source: self.source, cell: self.cell, options: self.options };
        let linked = planner.read_groups(named, inventory)?;
        let projects = if named.is_empty() { Projects::All } else { Projects::Only(&linked) };
        Ok(planner.analyse(inventory, projects)?)
    }
}
