//! Returns a group of projects to the source, from any point of a cutover.
//!
//! The cell erases nothing until the source runs the servers again. Before that, a cutover can reverse the rollback.

use std::collections::BTreeSet;

use importer::{Action, Presence};

use super::context::{Context, Summary};
use super::error::{PhaseError, require_none};
use super::group::Group;
use super::parameters::Parameters;
use super::runner::Runner;
use super::state::{Position, State};
use crate::cell::{Cell, Journal, Phase};
use crate::document::{Document, ItemKind, Key};
use crate::handover::{self, HandoverError};
use crate::manifest::Manifest;
use crate::source::Source;

/// Rolls back the group of the named project. The resources with the ids `abandoned` are not restored in the source.
pub fn roll_back(context: Context<'_>, name: &str, abandoned: &[String]) -> Result<Summary, PhaseError> {
    context.announce(Phase::Rollback, "check", &format!("checking that {name} can return to the source"));
    let listed = context.require_journal(name)?;
    if listed.phase == Phase::Commit {
        return Err(PhaseError::Committed(Parameters::decode(&listed)?.format_names()));
    }
    if listed.is_rolled_back() {
        return conclude(context, &listed);
    }
    // Before the run begins, so that a refusal leaves a finished cutover as it is.
    review(context, &listed, abandoned)?;
    Runner::resume(context, &listed, Phase::Rollback)?.execute(|runner| {
        // A cutover may have advanced during the review.
        if runner.state != State::decode(&listed)? {
            review(context, &runner.journal, abandoned)?;
        }
        restore(runner, abandoned)
    })
}

/// Rolls back a `cutover` whose guests have not run here, so that nothing can be lost.
pub(super) fn abort(cutover: &Runner<'_>) -> Result<Summary, PhaseError> {
    Runner::resume(cutover.context, &cutover.journal, Phase::Rollback)?.execute(|runner| restore(runner, &[]))
}

/// Refuses a rollback that could not finish, and asks before one that loses anything.
fn review(context: Context<'_>, journal: &Journal, abandoned: &[String]) -> Result<(), PhaseError> {
    let cell = context.cell.as_ref();
    let state = State::decode(journal)?;
    if !(Position::Staged..Position::Returned).contains(&state.position) {
        return Ok(());
    }
    let group = Group::load(cell, journal)?;
    require_originals(context.source, &group.select(|document| !abandoned.contains(&document.id)))?;
    let lost = group.documents.iter().filter(|document| abandoned.contains(&document.id));
    let mut losses: Vec<String> =
        lost.map(|document| format!("{} is removed here, and not restored in the source", document.key())).collect();
    if state.position == Position::Activated {
        let manifest = group.translate()?;
        for key in check_additions(cell, journal, &manifest)? {
            losses.push(format!("{key} was created here, and does not return to the source"));
        }
        for disk in group.list_writable_copies() {
            losses.push(format!("{disk} is a copy: all writes since the cutover are lost"));
        }
        for (entry, presence) in manifest.check(cell)? {
            let key = &entry.key;
            match presence {
                Presence::Present => {}
                Presence::Conflict(cause) => losses.push(format!("{key} is not usable here, and returns: {cause}")),
                Presence::Absent => losses.push(format!("{key} was deleted here, and returns")),
                Presence::Changed(names) => losses.push(format!("{key}: changes are lost: {}", names.join(", "))),
            }
        }
    }
    context.require_consent(&losses, &format!("Roll back {}?", group.parameters.format_names()))
}

/// Lists the resources that the projects have created in the cell, and fails if one prevents the rollback.
fn check_additions(cell: &dyn Cell, journal: &Journal, manifest: &Manifest<'_>) -> Result<Vec<Key>, PhaseError> {
    let imported: BTreeSet<&Key> = manifest.entries().iter().map(|entry| &entry.key).collect();
    let mut additions = Vec::new();
    for project in &journal.projects {
        additions.extend(cell.list_owned(project)?.into_iter().filter(|key| !imported.contains(key)));
    }
    let blocking = additions.iter().filter(|key| importer::registry::blocks_rollback(key.kind));
    require_none(blocking.cloned().collect(), PhaseError::CreatedHere)?;
    Ok(additions)
}

/// Fails unless the source still has all resources of `group`.
fn require_originals(source: &Source, group: &Group) -> Result<(), PhaseError> {
    let mut missing = Vec::new();
    let mut errors = Vec::new();
    for (key, error) in group.collect_errors(|document| check_original(source, document)) {
        if matches!(error, HandoverError::Missing { .. }) {
            missing.push(key);
        } else {
            errors.push(error);
        }
    }
    require_none(errors, PhaseError::Handover)?;
    require_none(missing, PhaseError::DeletedInSource)?;
    Ok(handover::identity::check(source, &group.list_projects())?)
}

fn check_original(source: &Source, original: &Document) -> Result<(), HandoverError> {
    handover::compute::check(source, original)?;
    handover::volume::check(source, original)?;
    handover::balancer::check(source, original)?;
    handover::network::check(source, original)
}

fn restore(runner: &mut Runner<'_>, abandoned: &[String]) -> Result<Summary, PhaseError> {
    let group = Group::load(runner.cell(), &runner.journal)?;
    let manifest = group.translate()?;
    let returning = group.select(|document| !abandoned.contains(&document.id));
    let copies = group.list_copied_disks();
    // Before `Stopped` the cell has acquired nothing, and the source's servers may never have stopped.
    if (Position::Stopped..Position::Returned).contains(&runner.state.position) {
        if !runner.state.is_released {
            release(runner, &returning, &manifest)?;
        }
        runner.state.is_released = true;
        runner.enter("unfence", "enabling the ports, routers and floating IPs in the source")?;
        // A repetition would interrupt the traffic of servers that run again.
        if !runner.state.is_unfenced {
            // Ports are first, because a floating IP or a load balancer may need their addresses.
            runner.perform(&returning.select(|it| it.kind == ItemKind::Port), handover::network::restore)?;
            runner.perform(&returning.select(|it| it.kind != ItemKind::Port), handover::network::restore)?;
            runner.perform(&returning, handover::balancer::restore)?;
        }
        runner.state.is_unfenced = true;
    }
    if (Position::Staged..Position::Returned).contains(&runner.state.position) {
        runner.enter("start", &format!("restoring {} in the source", returning.format_count(ItemKind::Server)))?;
        // An upload of an interrupted copy would delay the start, but a leftover must not prevent it.
        let cleaned = runner.copier().clean_source(&copies);
        runner.perform(&returning, handover::compute::restore)?;
        cleaned?;
        handover::network::return_addresses(&runner.source, &group.documents)?;
        // This is the last moment at which the cell can replace a resource that was deleted there.
        require_originals(&runner.source, &returning)?;
    }
    if (Position::Stopped..Position::Returned).contains(&runner.state.position) {
        runner.enter("verify", "checking that the source's ports, routers and floating IPs work")?;
        // Whatever has failed, a repetition restores it again.
        runner.perform(&returning, handover::network::confirm).inspect_err(|_| runner.state.is_unfenced = false)?;
    }

    runner.state.advance(Position::Returned);
    runner.enter("enable", "enabling the projects in the source")?;
    handover::identity::restore(&runner.source, &returning.list_projects())?;

    runner.enter("withdraw", "removing the records and copies here")?;
    runner.apply(&manifest, Action::Withdraw)?;
    runner.copier().discard(&copies)?;
    runner.finish()?;
    conclude(runner.context, &runner.journal)
}

/// Returns when the cell's nodes have confirmed that they use no disk and no address of the group.
fn release(runner: &mut Runner<'_>, returning: &Group, manifest: &Manifest<'_>) -> Result<(), PhaseError> {
    runner.enter("stop", "disabling the projects and stopping their servers here")?;
    // A server that the source's operator has started runs without its adopted disks, and needs a new boot.
    runner.perform(returning, handover::compute::stop)?;
    runner.apply(&manifest.select(|entry| entry.key.kind == ItemKind::ProjectAccess), Action::Deactivate)?;
    if runner.state.position == Position::Activated {
        // Tenants could create resources until now.
        check_additions(runner.cell(), &runner.journal, manifest)?;
    }
    // Servers are first, because a clean shutdown may need routers and floating IPs.
    runner.apply(&manifest.select(|entry| entry.key.kind == ItemKind::Server), Action::Deactivate)?;
    runner.apply(manifest, Action::Deactivate)?;

    runner.enter("disks", "returning the adopted disks")?;
    // A deletion that is in progress there would erase a disk as soon as it has its old name.
    require_originals(&runner.source, returning)?;
    runner.apply(manifest, Action::ReturnDisks)
}

fn conclude(context: Context<'_>, journal: &Journal) -> Result<Summary, PhaseError> {
    let text = format!("the source runs {}", Parameters::decode(journal)?.format_names());
    Ok(context.conclude(Phase::Rollback, &journal.projects, &text))
}
