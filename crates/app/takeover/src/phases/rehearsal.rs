//! Takes a small project of its own over and rolls it back, so that no tenant's downtime is the first to try a call.
//!
//! The project is deleted last, and found by its name and its tag. So each run first removes what a killed one has left.

mod project;

use importer::Action;
use importer::identity::REHEARSAL;

use super::context::{Context, Journals, SHARED, Summary};
use super::error::{PhaseError, require_none};
use super::group::{Group, SourceAction};
use super::parameters::Parameters;
use super::runner::Runner;
use super::survey::{Input, Survey};
use super::{cut_over, prepare, roll_back};
use crate::cell::Phase;
use crate::document::{Document, Inventory, ItemKind, Projects};
use crate::json::{get_list, get_text};
use crate::manifest::Manifest;
use crate::source::Call;
use crate::{handover, logins, plan, read};

/// Runs a cutover and a rollback of a new project with one server, and removes it from both clouds.
pub fn rehearse(context: Context<'_>, input: &Input) -> Result<Summary, PhaseError> {
    let announce = |step: &str, text: &str| context.terminal.print(&format!("rehearse: {step}: {text}"));
    announce("check", "searching for the project of an earlier rehearsal");
    let journals = Journals::list(context.cell.as_ref(), context.source)?;
    journals.get(SHARED).ok_or(PhaseError::NotPrepared)?;
    let mut input = Input { options: input.options.clone(), hashes: input.hashes.clone() };
    input.options.leave.extend([logins::CONSENT, plan::DNS_RECORDS, plan::BGP].map(str::to_owned));
    remove(context, &input)?;

    announce("create", &format!("creating the project {REHEARSAL} in the source"));
    let options = journals.complete_options(&input.options)?;
    let shared = read::read_shared(context.source, &options)?;
    let rehearsed = project::create(context, &shared).and_then(|id| {
        let cutover = cut_over(context, &input, std::slice::from_ref(&id))?;
        Ok(Summary { downtime_seconds: cutover.downtime_seconds, ..roll_back(context, &id, &[])? })
    });

    announce("remove", "removing it from both clouds");
    let removed = remove(context, &input);
    if let (Err(_), Err(second)) = (&rehearsed, &removed) {
        second.to_string().lines().for_each(|line| context.print_detail(line));
    }
    let summary = rehearsed?;
    removed?;
    announce("done", "the cutover and the rollback have worked");
    Ok(summary)
}

/// Removes the project, if the source has it.
fn remove(context: Context<'_>, input: &Input) -> Result<(), PhaseError> {
    let source = context.source;
    let listed = source.list(Call::identity("projects").query("name", REHEARSAL), "projects")?;
    let Some(body) = listed.iter().find(|it| get_list(it, "tags").iter().any(|tag| tag == REHEARSAL)) else {
        return Ok(());
    };
    let id = get_text(body, "id");
    let journals = Journals::list(context.cell.as_ref(), source)?;
    if journals.find_latest(id).is_some_and(|journal| journal.phase != Phase::Commit && !journal.is_rolled_back()) {
        roll_back(context, id, &[])?;
    }
    let options = journals.complete_options(&input.options)?;
    let survey = Survey { source, cell: Some(context.cell.as_ref()), options: &options, hashes: &input.hashes };
    let mut inventory = survey.read_shared()?;
    read::read_projects(source, &options, Projects::Only(&[id.to_owned()]), &mut inventory)?;
    delete_resources(context, &inventory, id)?;

    // The cell follows the deletions of the image and the user.
    let shared = survey.read_shared()?;
    let journal = journals.get(SHARED).ok_or(PhaseError::NotPrepared)?;
    Runner::resume(context, journal, Phase::Prepare)?.execute(|runner| {
        prepare::import_shared(runner, &shared, &options)?;
        let project = shared.select(|document| document.kind == ItemKind::Project && document.id == id);
        runner.apply(&Manifest::without_review(&project, &options), Action::Withdraw)?;
        runner.finish()
    })?;
    source.delete(Call::identity("projects").segment(id))?;
    Ok(())
}

fn delete_resources(context: Context<'_>, inventory: &Inventory, project: &str) -> Result<(), PhaseError> {
    let source = context.source;
    let documents = inventory.select(|document| document.project.as_deref() == Some(project));
    let group = Group { parameters: Parameters::default(), documents };
    let delete = |kind: ItemKind, action: SourceAction| {
        let errors = group.select(|it| it.kind == kind).collect_errors(|document| action(source, document));
        require_none(errors.into_iter().map(|(_, error)| error).collect(), PhaseError::Handover)
    };
    delete(ItemKind::Server, handover::compute::delete)?;
    delete(ItemKind::Volume, handover::volume::delete)?;
    handover::network::DELETE_ORDER.iter().try_for_each(|kind| delete(*kind, handover::network::delete))?;
    for image in inventory.of_kind(ItemKind::Image).filter(|image| image.body["owner"] == project) {
        source.delete(Call::image("images").segment(&image.id))?;
    }
    let is_own = |user: &&Document| user.name() == REHEARSAL && user.body["default_project_id"] == project;
    for user in inventory.of_kind(ItemKind::User).filter(is_own) {
        source.delete(Call::identity("users").segment(&user.id))?;
    }
    Ok(())
}
