//! Transfers a group of projects to the cell. Every step that can precede the downtime does.

use std::collections::BTreeSet;
use std::time::Duration;

use importer::{Action, Area, Presence};

use super::context::{Context, Journals, SHARED, Summary};
use super::error::{PhaseError, require_none};
use super::group::{Group, verify_fence};
use super::parameters::Parameters;
use super::runner::Runner;
use super::state::Position;
use super::survey::{Input, Survey};
use super::{prepare, rollback};
use crate::cell::{Begin, CellError, Journal, Phase};
use crate::copy::Disk;
use crate::document::{Document, ItemKind, Key};
use crate::handover::{self, HandoverError};
use crate::logins;
use crate::manifest::Manifest;
use crate::options::Options;
use crate::plan;
use crate::source::parallel_map;

/// How often a run stops and fences the source. A watchdog that restarts servers would otherwise keep it busy forever.
const FENCE_ATTEMPTS_MAX: u32 = 3;

/// Cuts the named projects over, or resumes their cutover. It also reverses an unfinished rollback.
pub fn cut_over(context: Context<'_>, input: &Input, names: &[String]) -> Result<Summary, PhaseError> {
    context.announce(Phase::Cutover, "check", &format!("checking {}", names.join(", ")));
    let journals = Journals::list(context.cell.as_ref(), context.source)?;
    journals.get(SHARED).ok_or(PhaseError::NotPrepared)?;
    let projects: BTreeSet<String> = context.find_projects(&journals, names)?.into_iter().collect();
    let projects = Vec::from_iter(projects);
    let open = projects.iter().filter_map(|id| journals.find_latest(id)).find(|journal| !journal.is_rolled_back());
    let Some(journal) = open else {
        return begin(context, input, &journals, &projects, journals.complete_options(&input.options)?);
    };

    let parameters = Parameters::decode(journal)?;
    if !projects.iter().all(|id| journal.projects.contains(id)) {
        return Err(PhaseError::OtherGroup(parameters.format_names()));
    }
    if journal.phase == Phase::Commit {
        return Err(PhaseError::Committed(parameters.format_names()));
    }
    if !parameters.includes(&input.options) {
        return Err(PhaseError::OtherOptions(parameters.format_names()));
    }
    if journal.progress.is_finished {
        return Ok(conclude(context, journal, &parameters));
    }
    let runner = Runner::resume(context, journal, Phase::Cutover)?;
    if matches!(runner.state.position, Position::Unchanged | Position::Returned) {
        // The source runs the projects, so the journal has nothing to resume.
        rollback::abort(&runner)?;
        let journals = Journals::list(context.cell.as_ref(), context.source)?;
        return begin(context, input, &journals, &journal.projects, parameters.options);
    }
    let group = Group::load(runner.cell(), &runner.journal)?;
    complete(runner, group, input)
}

/// Checks the projects while they are in use, and begins their journal.
fn begin(
    context: Context<'_>,
    input: &Input,
    journals: &Journals,
    projects: &[String],
    options: Options,
) -> Result<Summary, PhaseError> {
    let cell = Some(context.cell.as_ref());
    let survey = Survey { source: context.source, cell, options: &options, hashes: &input.hashes };
    let inventory = survey.read_importable(projects)?;
    let names = projects.iter().map(|id| plan::name_project(&inventory, id)).collect();
    let documents =
        inventory.select(|document| document.kind == ItemKind::ProjectAccess && projects.contains(&document.id));
    let group = Group { parameters: Parameters { names, options }, documents };
    handover::identity::check_freeze(context.source, &group.list_projects())?;

    let id = projects.first().cloned().unwrap_or_default();
    // Another command may have begun after the rollback that precedes a restart.
    if journals.get(&id).is_some_and(|journal| !journal.is_rolled_back()) {
        return Err(CellError::Fenced.into());
    }
    let begin = Begin {
        // It was listed before the projects were read. So if it is still current, no other run has disabled them.
        epoch: journals.find_epoch(&id),
        journal: id,
        source: context.source.fingerprint().to_owned(),
        projects: projects.to_vec(),
        phase: Phase::Cutover,
        options: serde_json::to_string(&group.parameters)?,
    };
    let runner = Runner::begin(context, &begin)?;
    group.save(runner.cell(), &runner.run)?;
    complete(runner, group, input)
}

fn complete(mut runner: Runner<'_>, mut group: Group, input: &Input) -> Result<Summary, PhaseError> {
    let context = runner.context;
    let is_before_downtime = runner.state.position < Position::Staged;
    let transferred = runner.execute(|runner| {
        confirm_reversal(runner, &group)?;
        runner.state.advance(Position::Frozen);
        runner.enter("freeze", "disabling the projects in the source")?;
        handover::identity::freeze(&runner.source, &group.list_projects())?;
        if is_before_downtime {
            stage(runner, &mut group, input)?;
        }
        lock(runner, &group)?;
        transfer(runner, &group)
    });
    let downtime = transferred.inspect_err(|error| give_up(&runner, error))?.as_secs_f64();
    let scope = if is_before_downtime { "" } else { " in this run" };
    context.terminal.print(&format!(
        "downtime: {downtime:.1} s{scope}, from the first shutdown until the last guest began to boot"
    ));
    Ok(Summary { downtime_seconds: Some(downtime), ..conclude(context, &runner.journal, &group.parameters) })
}

/// Returns the projects to the source if no guest has run here. Their tenants should not wait while the operator fixes the cause.
fn give_up(runner: &Runner<'_>, error: &PhaseError) {
    let has_journal = !matches!(error, PhaseError::Cell(CellError::Fenced | CellError::Unavailable(_)));
    if has_journal && runner.state.position < Position::Activated {
        runner.context.print_detail("no guest has run here, so the cutover is rolled back");
        if let Err(second) = rollback::abort(runner) {
            second.to_string().lines().for_each(|line| runner.context.print_detail(line));
        }
    }
}

fn conclude(context: Context<'_>, journal: &Journal, parameters: &Parameters) -> Summary {
    let text = format!("this cell runs {}. Test it, then use `commit` or `rollback`", parameters.format_names());
    context.conclude(Phase::Cutover, &journal.projects, &text)
}

/// Asks if guests may have written to both versions of a copied disk. The cell's version is used, since the usual cause
/// of a reversal is a server that the source has lost.
fn confirm_reversal(runner: &Runner<'_>, group: &Group) -> Result<(), PhaseError> {
    if runner.state.position != Position::Activated || !runner.state.is_released {
        return Ok(());
    }
    let describe = |disk| format!("{disk} is a copy: writes in the source since the unfinished rollback are lost");
    let losses: Vec<String> = group.list_writable_copies().into_iter().map(describe).collect();
    runner.context.require_consent(&losses, "Continue with the cell's copies?")
}

/// Reads the frozen projects, journals their resources, and creates the records.
fn stage(runner: &mut Runner<'_>, group: &mut Group, input: &Input) -> Result<(), PhaseError> {
    runner.enter("read", "reading the resources again")?;
    // An interrupted run may have staged resources that have changed since. Only its documents name them.
    runner.apply(&group.translate()?, Action::Withdraw)?;
    let options = &group.parameters.options;
    let projects = &runner.journal.projects;
    let survey = Survey { source: &runner.source, cell: Some(runner.cell()), options, hashes: &input.hashes };
    let inventory = survey.read_importable(projects)?;
    let is_own = |document: &Document| document.project.as_ref().is_some_and(|id| projects.contains(id));
    let mut documents = inventory.select(|document| is_own(document) && !options.leave.contains(&document.id));
    // The source now shows the projects as disabled.
    documents.extend(group.list_projects().into_iter().cloned());
    group.documents = documents;
    // Before they are journaled: a rollback must be able to translate them.
    let manifest = group.translate()?;
    group.save(runner.cell(), &runner.run)?;

    runner.enter("stage", "creating the records, and checking capacity and disks")?;
    let shared = prepare::import_shared(runner, &inventory, options)?;
    if !options.leave.contains(logins::CONSENT) {
        let differences = logins::compare(&runner.source, runner.cell(), &inventory, &runner.journal.projects)?;
        require_none(differences.into_iter().map(|it| it.text).collect(), PhaseError::Logins)?;
    }
    // No imported disk depends on an image's data, and `prepare` can copy it later.
    for error in runner.copier().copy_images(&shared.imported)? {
        runner.context.print_detail(&format!("warning: {error}"));
    }
    runner.apply(&manifest, Action::Create)?;
    runner.apply(&manifest, Action::Verify)?;
    let copies = group.list_copied_disks();
    let shortage = Vec::from_iter(runner.copier().check(&copies)?);
    runner.context.require_consent(&shortage, "Continue? The cutover is rolled back if they do not fit.")?;
    runner.copier().rehearse(&copies)?;
    handover::network::rehearse(&runner.source, &group.documents)?;
    runner.state.advance(Position::Staged);
    runner.state.attempt = runner.cell().draw_number();
    Ok(())
}

/// Makes the changes of the source that do not affect guests.
fn lock(runner: &mut Runner<'_>, group: &Group) -> Result<(), PhaseError> {
    runner.enter("lock", &format!("locking {} in the source", group.format_count(ItemKind::Server)))?;
    runner.perform(group, handover::compute::lock)?;
    handover::network::reserve_addresses(&runner.source, &group.documents)?;
    // Snapshots do not change, so their copies need no downtime.
    let mut snapshots = list_pending_copies(runner, group);
    snapshots.retain(|disk| matches!(disk, Disk::Snapshot { .. }));
    Ok(runner.copier().copy_disks(&snapshots, &runner.state.attempt.to_string())?)
}

fn list_pending_copies(runner: &Runner<'_>, group: &Group) -> Vec<Disk> {
    if runner.state.position < Position::Activated { group.list_copied_disks() } else { Vec::new() }
}

/// Stops the projects in the source and starts them here. Returns the downtime.
fn transfer(runner: &mut Runner<'_>, group: &Group) -> Result<Duration, PhaseError> {
    let mut manifest = group.translate()?;
    if runner.state.position == Position::Activated {
        // Tenants may have deleted resources here before an unfinished rollback.
        let presences = manifest.check(runner.cell())?;
        let absent = presences.into_iter().filter(|(_, presence)| *presence == Presence::Absent);
        let deleted: BTreeSet<Key> = absent.map(|(entry, _)| entry.key.clone()).collect();
        manifest = manifest.select(|entry| entry.key.kind.area() != Area::Network || !deleted.contains(&entry.key));
    }
    let start = steps::now();
    let mut attempts = 1;
    while let Err(error) = acquire(runner, group, &manifest) {
        let PhaseError::Handover(causes) = &error else { return Err(error) };
        if attempts == FENCE_ATTEMPTS_MAX || !causes.iter().all(|cause| matches!(cause, HandoverError::Breached { .. }))
        {
            return Err(error);
        }
        causes.iter().for_each(|cause| runner.context.print_detail(&cause.to_string()));
        attempts += 1;
    }

    runner.state.advance(Position::Activated);
    runner.enter("activate", "starting the networks and servers here")?;
    // Networks are first, so that no floating IP waits for another server. Snapshots can wait for the guests.
    let is_network = |kind: ItemKind| kind.area() == Area::Network && kind != ItemKind::LoadBalancer;
    let is_deferred = |kind: ItemKind| matches!(kind, ItemKind::Snapshot | ItemKind::ProjectAccess);
    runner.apply(&manifest.select(|entry| is_network(entry.key.kind)), Action::Activate)?;
    runner.apply(
        &manifest.select(|entry| !is_network(entry.key.kind) && !is_deferred(entry.key.kind)),
        Action::Activate,
    )?;
    let downtime = start.elapsed();
    runner.apply(&manifest.select(|entry| entry.key.kind == ItemKind::Snapshot), Action::Activate)?;

    runner.enter("enable", "enabling the projects here")?;
    runner.apply(&manifest.select(|entry| entry.key.kind == ItemKind::ProjectAccess), Action::Activate)?;
    runner.finish()?;
    Ok(downtime)
}

/// Takes the disks and addresses from the source. Every run does so, because the source may have changed in between.
fn acquire(runner: &mut Runner<'_>, group: &Group, manifest: &Manifest<'_>) -> Result<(), PhaseError> {
    runner.enter("stop", &format!("stopping {} in the source", group.format_count(ItemKind::Server)))?;
    runner.perform(group, handover::compute::stop)?;

    runner.state.advance(Position::Stopped);
    runner.state.is_released = false;
    runner.state.is_unfenced = false;
    // After the stop, because a clean shutdown may need the network.
    runner.enter("fence", "disabling the addresses in the source, and adopting the disks in Ceph")?;
    fence(runner, group, manifest)?;

    let copies = list_pending_copies(runner, group);
    runner.enter("disks", &format!("copying the other disks: {}", copies.len()))?;
    // While one disk is copied, a server whose copy is complete could be started and stopped again.
    let watched: Vec<&Document> = group.documents.of_kind(ItemKind::Server).filter(|_| !copies.is_empty()).collect();
    let marks_before = parallel_map(&watched, |server| handover::compute::read_power_mark(&runner.source, server))?;
    runner.copier().copy_disks(&copies, &runner.state.attempt.to_string())?;

    runner.enter("verify", "checking that the source is still fenced")?;
    runner.perform(group, verify_fence)?;
    let marks_after = parallel_map(&watched, |server| handover::compute::read_power_mark(&runner.source, server))?;
    let mut breaches = Vec::new();
    for (server, (before, after)) in watched.iter().zip(marks_before.iter().zip(&marks_after)) {
        // The copy of a deleted server is its only disk.
        if after.is_some() && after != before {
            let cause = "it ran while the disks were copied".to_owned();
            breaches.push(HandoverError::Breached { resource: server.key().to_string(), cause });
        }
    }
    require_none(breaches, PhaseError::Handover)
}

/// Fences addresses and disks at the same time: each takes seconds, and until its adoption the source can delete a disk.
fn fence(runner: &Runner<'_>, group: &Group, manifest: &Manifest<'_>) -> Result<(), PhaseError> {
    std::thread::scope(|scope| {
        let adoption = scope.spawn(|| runner.apply(manifest, Action::Adopt));
        let fenced = runner
            .perform(group, handover::balancer::fence)
            .and_then(|()| runner.perform(group, handover::network::fence));
        adoption.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).and(fenced)
    })
}
