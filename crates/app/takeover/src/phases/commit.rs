//! Ends the way back, and deletes the imported resources in the source.

use importer::{Action, Presence};

use super::context::{Context, Summary};
use super::error::{PhaseError, require_none};
use super::group::{Group, SourceAction, verify_fence};
use super::parameters::Parameters;
use super::runner::Runner;
use super::state::Position;
use crate::cell::{Journal, Phase};
use crate::document::{ItemKind, Key};
use crate::handover::{self, HandoverError};
use crate::source::{Call, Source};

/// Commits the group of the named project, or resumes its commit.
pub fn commit(context: Context<'_>, name: &str) -> Result<Summary, PhaseError> {
    context.announce(Phase::Commit, "check", &format!("checking the cutover of {name}"));
    let journal = context.require_journal(name)?;
    match journal.phase {
        Phase::Commit => {}
        Phase::Cutover if journal.progress.is_finished => review(context, &journal)?,
        Phase::Prepare | Phase::Cutover | Phase::Rollback => return Err(PhaseError::NotCutOver(name.to_owned())),
    }
    if !journal.is_closed {
        // The point of no return. It fails if a rollback has begun during the review.
        Runner::resume(context, &journal, Phase::Commit)?.execute(delete_originals)?;
    }
    let text = format!("only this cell has {}", Parameters::decode(&journal)?.format_names());
    Ok(context.conclude(Phase::Commit, &journal.projects, &text))
}

/// Asks the operator, and names the resources that the cell has lost, or that are in use in the source again.
fn review(context: Context<'_>, journal: &Journal) -> Result<(), PhaseError> {
    let group = Group::load(context.cell.as_ref(), journal)?;
    let mut consequences = check_losses(context, &group)?;
    for (_, error) in group.collect_errors(|document| verify_fence(context.source, document)) {
        if !matches!(error, HandoverError::Breached { .. }) {
            return Err(error.into());
        }
        consequences.push(format!("warning: {error}"));
    }
    let kinds = [
        ItemKind::Server,
        ItemKind::Volume,
        ItemKind::Snapshot,
        ItemKind::Network,
        ItemKind::Router,
        ItemKind::FloatingIp,
        ItemKind::LoadBalancer,
    ];
    let counts = kinds.map(|kind| group.format_count(kind)).join(", ");
    consequences.push(format!("the commit deletes in the source: {counts}"));
    let question = format!("Commit {}? A rollback is then impossible.", group.parameters.format_names());
    context.require_consent(&consequences, &question)
}

/// Fails if the source may have the only remaining data of a lost resource. Returns warnings of the other losses.
fn check_losses(context: Context<'_>, group: &Group) -> Result<Vec<String>, PhaseError> {
    let kinds = [ItemKind::ProjectAccess, ItemKind::Server, ItemKind::Volume, ItemKind::Snapshot];
    let manifest = group.translate()?.select(|entry| kinds.contains(&entry.key.kind));
    let mut warnings = Vec::new();
    let mut lost = Vec::new();
    for (entry, presence) in manifest.check(context.cell.as_ref())? {
        let cause = match presence {
            Presence::Present | Presence::Changed(_) => continue,
            Presence::Absent => "it was deleted".to_owned(),
            Presence::Conflict(cause) => {
                if has_original_data(context.source, &entry.key)? {
                    lost.push(format!("{}: {cause}", entry.key));
                }
                cause
            }
        };
        warnings.push(format!("warning: {} is not usable here, so consider a rollback: {cause}", entry.key));
    }
    require_none(lost, PhaseError::LostHere)?;
    Ok(warnings)
}

fn has_original_data(source: &Source, key: &Key) -> Result<bool, PhaseError> {
    let collections = [
        (ItemKind::Server, Call::compute("servers")),
        (ItemKind::Volume, Call::volume("volumes")),
        (ItemKind::Snapshot, Call::volume("snapshots")),
    ];
    let Some((_, collection)) = collections.into_iter().find(|(kind, _)| *kind == key.kind) else { return Ok(false) };
    Ok(source.find(collection.segment(&key.id))?.is_some())
}

fn delete_originals(runner: &mut Runner<'_>) -> Result<(), PhaseError> {
    let group = Group::load(runner.cell(), &runner.journal)?;
    let manifest = group.translate()?;
    runner.enter("delete", "deleting the imported resources in the source")?;
    // The deletions must free no address there, even if the pools were changed since the cutover.
    handover::network::reserve_addresses(&runner.source, &group.documents)?;
    let delete = |kind: ItemKind, action: SourceAction| runner.perform(&group.select(|it| it.kind == kind), action);
    delete(ItemKind::LoadBalancer, handover::balancer::delete)?;
    delete(ItemKind::Server, handover::compute::delete)?;
    delete(ItemKind::ServerGroup, handover::compute::delete)?;
    // It leaves an empty image under each old name, without which Ussuri cannot delete a snapshot. No server can open it now.
    runner.apply(&manifest.select(|entry| entry.key.kind == ItemKind::Volume), Action::Commit)?;
    delete(ItemKind::Snapshot, handover::volume::delete)?;
    delete(ItemKind::Volume, handover::volume::delete)?;
    for kind in handover::network::DELETE_ORDER {
        delete(*kind, handover::network::delete)?;
    }

    // Last, so that the cell reuses an address only when the source has no port with it.
    runner.enter("release", "ending the restrictions of the imported resources")?;
    runner.apply(&manifest, Action::Commit)?;
    runner.state.advance(Position::Committed);
    runner.finish()
}
