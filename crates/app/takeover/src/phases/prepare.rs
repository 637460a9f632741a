//! Imports the resources that need no downtime. Each run reads the source again, and imports its changes.

use std::collections::{BTreeMap, BTreeSet};

use importer::{Action, ImportError};
use networks::address::Pool;

use super::context::{Context, Journals, SHARED, Summary};
use super::error::{PhaseError, require_none};
use super::group::Group;
use super::parameters::Parameters;
use super::runner::Runner;
use super::survey::{Input, Survey};
use crate::cell::{Begin, Cell, Phase};
use crate::document::{Inventory, ItemKind, Key};
use crate::handover::HandoverError;
use crate::json::{get_list, get_text};
use crate::manifest::{Failure, Manifest};
use crate::neutron::IS_VACATED;
use crate::options::Options;
use crate::{handover, prune};

/// Imports the shared resources, and transfers the address `ranges` from the source's allocation pools to the cell's.
pub fn prepare(context: Context<'_>, input: &Input, ranges: &[Pool]) -> Result<Summary, PhaseError> {
    let cell = context.cell.as_ref();
    let journals = Journals::list(cell, context.source)?;
    // The list is replaced, so that the operator can import a resource that was left before.
    let options = Options { leave: input.options.leave.clone(), ..journals.complete_options(&input.options)? };
    context.announce(Phase::Prepare, "read", "reading the shared resources");
    let survey = Survey { source: context.source, cell: Some(cell), options: &options, hashes: &input.hashes };
    let inventory = survey.read_shared()?;
    survey.check_left_images(&inventory)?;
    let begin = Begin {
        journal: SHARED.to_owned(),
        source: context.source.fingerprint().to_owned(),
        projects: Vec::new(),
        phase: Phase::Prepare,
        epoch: journals.find_epoch(SHARED),
        options: serde_json::to_string(&Parameters { names: Vec::new(), options: options.clone() })?,
    };
    Runner::begin(context, &begin)?.execute(|runner| {
        runner.enter("records", "importing the shared resources")?;
        let SharedImport { imported, refused } = import_shared(runner, &inventory, &options)?;
        refused.iter().for_each(|line| context.print_detail(&format!("refused: {line}")));

        runner.enter("images", "copying the images")?;
        let image_errors = runner.copier().copy_images(&imported)?;

        runner.enter("addresses", "transferring the ranges of --addresses")?;
        for range in ranges {
            refuse_moved_addresses(cell, &journals, *range)?;
            // The source loses the range first. After an interruption neither cloud allocates from it.
            let document = handover::network::hand_over_range(&runner.source, &imported, *range)?;
            let documents = Inventory::from_iter([document]);
            runner.apply(&Manifest::without_review(&documents, &options), Action::Create)?;
        }

        require_none(image_errors, PhaseError::Copy)?;
        runner.finish()?;
        let text = format!("{} resources imported, {} refused", imported.len(), refused.len());
        Ok(Summary { refused, ..context.conclude(Phase::Prepare, &[], &text) })
    })
}

/// Refuses a range with an address that a rollback would return to one of the source's ports.
fn refuse_moved_addresses(cell: &dyn Cell, journals: &Journals, range: Pool) -> Result<(), PhaseError> {
    for journal in journals.list_open() {
        let group = Group::load(cell, journal)?;
        for port in group.documents.of_kind(ItemKind::Port).filter(|port| port.body[IS_VACATED] == true) {
            let mut addresses =
                get_list(&port.body, "fixed_ips").iter().filter_map(|it| get_text(it, "ip_address").parse().ok());
            if let Some(address) = addresses.find(|address| range.contains(*address)) {
                let cause = format!("the imported {} has {address}. Choose an unused range", port.key());
                return Err(HandoverError::Failed { resource: format!("the range {range}"), cause }.into());
            }
        }
    }
    Ok(())
}

/// The result of [`import_shared`].
pub(super) struct SharedImport {
    pub imported: Inventory,
    /// The other resources, with their causes.
    pub refused: Vec<String>,
}

/// Updates the cell's shared records from a complete `inventory`. A refusal is no error: it blocks only the projects that
/// need the resource.
pub(super) fn import_shared(
    runner: &Runner<'_>,
    inventory: &Inventory,
    options: &Options,
) -> Result<SharedImport, PhaseError> {
    let shared = inventory.select(|document| document.project.is_none());
    // First, because a new resource may have the name of a deleted one.
    for line in prune::remove_deleted(runner.source.fingerprint(), runner.cell(), &runner.run, &shared)? {
        runner.context.print_detail(&line);
    }
    let shared = shared.select(|document| !options.leave.contains(&document.id));
    let manifest = Manifest::new(&shared, options);
    let mut refused = BTreeMap::<Key, String>::new();
    for finding in manifest.findings.refusals() {
        refused.insert(finding.key.clone(), format!("{}: {}", finding.key, finding.text));
    }
    let mut failures: Vec<Failure> = Vec::new();
    for failure in runner.try_apply(&manifest, Action::Create)? {
        match failure.error {
            ImportError::Refused(_) | ImportError::Conflict(_) | ImportError::Blocked(_) => {
                refused.entry(failure.document.clone()).or_insert_with(|| failure.to_string());
            }
            ImportError::Failed(_) | ImportError::Unavailable(_) => failures.push(failure),
        }
    }
    require_none(failures, PhaseError::Import)?;
    let translated: BTreeSet<Key> = manifest.entries().iter().map(|entry| entry.document.key()).collect();
    let imported =
        shared.select(|document| translated.contains(&document.key()) && !refused.contains_key(&document.key()));
    Ok(SharedImport { imported, refused: refused.into_values().collect() })
}
