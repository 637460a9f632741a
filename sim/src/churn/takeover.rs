//! An operator who cuts a project of another cloud over, rolls it back, and at some point commits it.
//!
//! The other cloud is its Ceph images, to which it writes whenever it has them. A storm may end in any state of the
//! takeover, and the invariants judge that. The sweep runs the same phases.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::{ChangeRequest, Scope, Slot, keys};
use driver::ObservedState;
use harness::source_project::{POOL, SourceProject};
use images::disk_copy::{self, DiskCopy};
use images::original::OriginalData;
use importer::journal::{Begin, Journal, JournalError, Phase, Progress, Run};
use importer::order::Schedule;
use importer::{Action, ImportError, Item, ItemKind, Outcome};
use node_spec::VolumeId;
use parking_lot::Mutex;
use takeover::document::{Document, Inventory};
use takeover::manifest::Manifest;
use takeover::options::Options;

use super::{Oracle, Storm, client, rng_for};
use crate::cell::{Answer, Cell, Control};
use crate::content;
use crate::invariants::takeover::list_violations;

/// The actions of a cutover.
pub(crate) const CUTOVER: &[Action] = &[Action::Create, Action::Verify, Action::Adopt, Action::Activate];
/// Those of a rollback.
pub(crate) const ROLLBACK: &[Action] = &[Action::Deactivate, Action::ReturnDisks, Action::Withdraw];
/// One in this many storms has such an operator.
const STORMS: u64 = 7;
/// How long a process works on a wave, and how long the command waits for any answer.
const WAVE_TIME: Duration = Duration::from_secs(20);
const CALL_TIMEOUT: Duration = Duration::from_secs(25);
/// The attempts at a wave within one run.
const WAVE_ATTEMPTS: usize = 3;
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// Alternates the phases until the commit, or until the storm is over. Some cutovers and rollbacks are abandoned.
pub(super) async fn run(storm: Arc<Storm>) {
    let cell = &storm.cell;
    if cell.exec.seed() % STORMS != STORMS - 1 {
        return;
    }
    let mut rng = rng_for(cell, "takeover");
    let project = SourceProject { servers: 1, ..SourceProject::default() };
    let is_over = || storm.is_over();
    let command = ImportCommand::new(cell, &storm.oracle, project, &is_over);
    let rounds = async {
        command.prepare().await?;
        loop {
            let steps = if rng.chance(3, 4) { CUTOVER.len() } else { 1 + rng.index(CUTOVER.len()) };
            command.run_phase(Phase::Cutover, &CUTOVER[..steps]).await?;
            cell.exec.sleep(cell.outside_process, rng.span_nanos(1_000, 2_000_000) * storm.stretch).await;
            if steps == CUTOVER.len() && rng.chance(1, 8) {
                return command.run_phase(Phase::Commit, &[Action::Commit]).await;
            }
            let steps = if rng.chance(3, 4) { ROLLBACK.len() } else { 1 + rng.index(ROLLBACK.len()) };
            command.run_phase(Phase::Rollback, &ROLLBACK[..steps]).await?;
        }
    };
    let ended = Box::pin(rounds).await;
    cell.exec.note("operator", "takeover", &format!("ended: {ended:?}"));
}

/// The cell's part of `mainstay import openstack`, which its operator repeats until it succeeds.
pub(crate) struct ImportCommand<'a> {
    cell: &'a Cell,
    oracle: &'a Mutex<Oracle>,
    project: SourceProject,
    shared: Vec<Item>,
    items: Vec<Item>,
    gives_up: &'a (dyn Fn() -> bool + Sync),
}

impl<'a> ImportCommand<'a> {
    pub(crate) fn new(
        cell: &'a Cell,
        oracle: &'a Mutex<Oracle>,
        project: SourceProject,
        gives_up: &'a (dyn Fn() -> bool + Sync),
    ) -> ImportCommand<'a> {
        let documents = project.list_documents().into_iter().map(serde_json::from_value::<Document>);
        let inventory: Inventory = documents.collect::<Result<_, _>>().expect("they are documents");
        let options = Options::default();
        let manifest = Manifest::new(&inventory, &options);
        assert_eq!(manifest.findings.refusals().next(), None);
        let select = |is_shared: bool| {
            let entries = manifest.entries().iter().filter(|entry| entry.document.project.is_none() == is_shared);
            entries.map(|entry| entry.item.clone()).collect()
        };
        inventory.of_kind(ItemKind::Server).for_each(|server| oracle.lock().creating(server.name()));
        ImportCommand { cell, oracle, project, shared: select(true), items: select(false), gives_up }
    }

    /// Shares the other cloud's pool, and imports the shared resources.
    pub(crate) async fn prepare(&self) -> Result<(), ImportError> {
        self.write_in_source();
        self.run_phase(Phase::Prepare, &[Action::Create]).await
    }

    /// Performs `actions`. After a failure, a new run resumes with the action that has failed.
    pub(crate) async fn run_phase(&self, phase: Phase, actions: &[Action]) -> Result<(), ImportError> {
        let mut done = 0;
        let mut pause = PAUSE_MIN;
        loop {
            let result = Box::pin(self.run_once(phase, actions, &mut done)).await;
            self.cell.exec.note("operator", "takeover", &format!("{phase} after {:?}: {result:?}", &actions[..done]));
            if result.is_ok() {
                return result;
            }
            self.cell.outside.sleep(pause).await;
            if (self.gives_up)() {
                return result;
            }
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    async fn run_once(&self, phase: Phase, actions: &[Action], done: &mut usize) -> Result<(), ImportError> {
        let projects = Vec::from_iter((phase != Phase::Prepare).then(|| self.project.id()));
        let journal = projects.first().cloned().unwrap_or_else(|| "shared".to_owned());
        let stored = content::records::<Journal>(self.cell).into_iter().find(|stored| stored.id == journal);
        if stored.as_ref().is_some_and(|stored| stored.is_closed && stored.phase == phase) {
            return Ok(());
        }
        let epoch = stored.map_or(0, |stored| stored.epoch);
        let begin = Begin { journal, source: "old".into(), projects, phase, epoch, options: String::new() };
        let nonce = u64::from_le_bytes(self.cell.outside.random());
        let run = self.call(move |control| async move { control.journals().begin(&begin, nonce).await }).await?.run();
        if phase == Phase::Prepare {
            self.call(share_pool).await?;
            self.apply(&run, Action::Create, &self.shared).await?;
            *done = actions.len();
        }
        for &action in &actions[*done..] {
            self.take_step(&run, action).await?;
            *done += 1;
        }
        let closes = matches!(actions.last(), Some(Action::Withdraw | Action::Commit));
        let is_finished = phase == Phase::Prepare || actions.last() == CUTOVER.last();
        let progress = Progress { is_finished, ..Progress::default() };
        self.call(move |control| async move {
            let journals = control.journals();
            if closes { journals.close(&run).await } else { journals.record(&run, progress, 1).await }
        })
        .await
    }

    async fn take_step(&self, run: &Run, action: Action) -> Result<(), ImportError> {
        content::write(self.cell);
        self.check_source();
        if action == Action::Adopt {
            self.oracle.lock().foreign_volumes.clear();
            self.copy_disks(run).await?;
        }
        self.apply(run, action, &self.items).await?;
        if action == Action::ReturnDisks {
            self.oracle.lock().foreign_volumes = self.list_adopted();
            self.check_source();
            self.write_in_source();
        }
        if !matches!(action, Action::Activate | Action::Commit) {
            self.check_guests_are_off(action);
        }
        Ok(())
    }

    async fn apply(&self, run: &Run, action: Action, items: &[Item]) -> Result<(), ImportError> {
        let mut schedule = Schedule::new(items, action);
        while let Some(wave) = schedule.next_wave() {
            let selected: Vec<Item> = wave.iter().map(|position| items[*position].clone()).collect();
            // These attempts share an epoch, so one in a paused process may resume during a later action.
            for attempt in 1.. {
                match self.send_wave(run.clone(), action, selected.clone()).await {
                    Ok(()) => break,
                    Err(ImportError::Unavailable(_)) if attempt < WAVE_ATTEMPTS => {}
                    Err(error) => return Err(error),
                }
            }
            wave.into_iter().for_each(|position| schedule.record(position, Ok(())));
        }
        schedule.finish().into_iter().collect()
    }

    async fn send_wave(&self, run: Run, action: Action, items: Vec<Item>) -> Result<(), ImportError> {
        let outcomes = self.call(move |control| async move {
            let cx = client::cx(&control, "req-import");
            let until = cx.world().now() + WAVE_TIME;
            control.journals().confirm(&run).await?.permit(action)?;
            let services = control.import_services().fenced_by(&run);
            Ok::<_, JournalError>(importer::apply_wave(&services, &cx, action, &items, until).await)
        });
        outcomes.await?.into_iter().try_for_each(|outcome| match outcome {
            Outcome::Done => Ok(()),
            Outcome::Pending => Err(ImportError::Unavailable("an item is pending".to_owned())),
            Outcome::Failed(error) => Err(error),
        })
    }

    async fn copy_disks(&self, run: &Run) -> Result<(), ImportError> {
        let keys = self.items.iter().map(|item| item.key()).filter(|_| self.project.is_copied);
        let disks: Vec<_> =
            keys.filter(|key| matches!(key.kind, ItemKind::Server | ItemKind::Volume | ItemKind::Snapshot)).collect();
        for key in disks {
            let disk = key.id.parse().expect("it is a UUID");
            let copy = DiskCopy { disk, version: "1".into(), format: images::DiskFormat::Raw };
            let original = OriginalData { disk_version: Some(copy.version.clone()), ..OriginalData::default() };
            self.apply(run, Action::Create, &[importer::image::Item::DiskCopy(copy).into()]).await?;
            let run = run.clone();
            let uploaded = self.call(move |control| async move {
                let services = control.import_services().fenced_by(&run);
                let data = futures_util::stream::iter([Ok(Bytes::from(key.id))]);
                Box::pin(importer::image::upload(&services, &disk_copy::image_id(disk).to_string(), original, data))
                    .await
            });
            uploaded.await?;
        }
        Ok(())
    }

    async fn call<T, E, F>(&self, request: impl FnOnce(Control) -> F + Send) -> Result<T, ImportError>
    where
        T: Send + 'static,
        E: ToString + Send + 'static,
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        if (self.gives_up)() {
            return Err(ImportError::Failed("the operator has given up".to_owned()));
        }
        let answer = self.cell.ask(|control| Box::pin(request(control)));
        match self.cell.outside.timeout(CALL_TIMEOUT, answer).await {
            Ok(Answer::Received(result)) => result.map_err(|error| ImportError::Unavailable(error.to_string())),
            Ok(Answer::Down | Answer::Broken) | Err(_) => Err(ImportError::Unavailable("no answer".to_owned())),
        }
    }

    fn list_ids(&self, kind: ItemKind) -> Vec<String> {
        self.items.iter().map(|item| item.key()).filter(|key| key.kind == kind).map(|key| key.id).collect()
    }

    fn list_adopted(&self) -> Vec<VolumeId> {
        let ids = self.list_ids(ItemKind::Volume).into_iter().filter(|_| !self.project.is_copied);
        ids.map(|id| id.parse().expect("it is a UUID")).collect()
    }

    fn write_in_source(&self) {
        let volumes = self.list_adopted();
        for volume in &volumes {
            self.cell.machine.add_foreign_image(&node_spec::pool::openstack_id(POOL), *volume, 1);
        }
        self.oracle.lock().foreign_volumes = volumes;
    }

    fn check_source(&self) {
        let oracle = &mut *self.oracle.lock();
        oracle.complaints.extend(list_violations(&self.cell.machine, &oracle.foreign_volumes));
    }

    fn check_guests_are_off(&self, action: Action) {
        let servers = self.list_ids(ItemKind::Server);
        for (guest, state) in self.cell.nodes().iter().flat_map(|node| self.cell.machine.guests(node)) {
            if state != ObservedState::Stopped && servers.contains(&guest.to_string()) {
                self.oracle.lock().complaints.push(format!("the imported guest {guest} is {state:?} after {action:?}"));
            }
        }
    }
}

async fn share_pool(control: Control) -> Result<(), ImportError> {
    let slot = Slot { key: keys::OPENSTACK_POOLS.spec().name.to_owned(), scope: Scope::Cell };
    let request = ChangeRequest::Set(slot, POOL.to_owned());
    let changed = config::change(control.ring.world(), control.servers.view(), "operator", &request).await;
    changed.map(drop).map_err(|error| ImportError::Failed(error.to_string()))
}
