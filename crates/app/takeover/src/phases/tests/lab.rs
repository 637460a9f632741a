//! The mock source beside a cell whose nodes are a model. The journal and the copies of disks are real.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::sync::Arc;

use images::original::OriginalData;
use importer::{Action, ImportError, Presence};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::cell::{Batch, Begin, Capacity, Cell, CellError, Journal, Progress, Run};
use crate::document::{Inventory, ItemKind, Key};
use crate::hashes::Hashes;
use crate::mock::sample::{LAN, OFFICE, SERVER, SHOP, VOLUME};
use crate::mock::{MockSource, State};
use crate::options::Options;
use crate::phases::{self, Context, Input, PhaseError, Summary, Terminal};
use crate::scratch::ScratchCell;
use crate::source::{Access, Call, Source};

type Hook = Box<dyn FnOnce(&Arc<Lab>) + Send>;

/// The items of projects in the cell, and the faults.
#[derive(Default)]
pub(super) struct Model {
    pub staged: BTreeSet<Key>,
    pub adopted: BTreeSet<Key>,
    pub active: BTreeSet<Key>,
    pub committed: BTreeSet<Key>,
    pub lost: BTreeSet<Key>,
    /// No node confirms this action for the server.
    pub failing: Option<Action>,
    /// The importer is dead: each change of either cloud needs a call to the cell, and they all fail.
    pub is_killed: bool,
    /// The importer dies just before it journals this step.
    pub fatal_step: Option<&'static str>,
    pub declines: bool,
    pub lines: Vec<String>,
    /// It runs once, when a line with this prefix is printed.
    hooks: BTreeMap<String, Hook>,
    /// It runs once, between a successful check of the epoch and the change of the source.
    pub after_confirm: Option<Box<dyn FnOnce() + Send>>,
}

pub(super) struct Lab {
    pub mock: MockSource,
    pub source: Source,
    pub model: Mutex<Model>,
    scratch: ScratchCell,
}

impl Lab {
    /// A prepared cell. The server boots from a volume in Ceph.
    pub(super) fn start() -> Arc<Lab> {
        Lab::start_with(|_| {})
    }

    /// The same after a change of the source.
    pub(super) fn start_with(change: impl FnOnce(&mut State)) -> Arc<Lab> {
        let mock = MockSource::start();
        change(&mut mock.state());
        let source = mock.open(Access::ReadWrite);
        let lab = Arc::new(Lab { mock, source, model: Mutex::default(), scratch: ScratchCell::start().unwrap() });
        let summary = lab.run(|context| phases::prepare(context, &build_input(Options::default()), &[])).unwrap();
        assert_eq!(summary.refused, [""; 0]);
        lab
    }

    /// The same with a root disk that must be copied.
    pub(super) fn start_with_local_disk() -> Arc<Lab> {
        let lab = Lab::start();
        lab.edit("compute/servers", SERVER, |server| {
            server["image"] = json!({ "id": "e0000000-0000-4000-8000-00000000ffff" })
        });
        lab.edit("volume/volumes", VOLUME, |volume| volume["attachments"][0]["device"] = json!("/dev/vdb"));
        lab
    }

    /// Runs a phase as a new process.
    pub(super) fn run<T>(self: &Arc<Lab>, phase: impl FnOnce(Context<'_>) -> T) -> T {
        let cell: Arc<dyn Cell> = Arc::<Lab>::clone(self);
        let result = phase(Context { source: &self.source, cell: &cell, terminal: self });
        self.model.lock().is_killed = false;
        self.check_addresses();
        result
    }

    pub(super) fn cut_over(self: &Arc<Lab>) -> Result<Summary, PhaseError> {
        self.run(|context| phases::cut_over(context, &build_input(Options::default()), &["shop".to_owned()]))
    }

    pub(super) fn roll_back(self: &Arc<Lab>) -> Result<Summary, PhaseError> {
        self.run(|context| phases::roll_back(context, "shop", &[]))
    }

    pub(super) fn commit(self: &Arc<Lab>) -> Result<Summary, PhaseError> {
        self.run(|context| phases::commit(context, "shop"))
    }

    pub(super) fn on_line(&self, prefix: &str, hook: impl FnOnce(&Arc<Lab>) + Send + 'static) {
        self.model.lock().hooks.insert(prefix.to_owned(), Box::new(hook));
    }

    pub(super) fn count_lines(&self, text: &str) -> usize {
        self.model.lock().lines.iter().filter(|line| line.contains(text)).count()
    }

    pub(super) fn read(&self, collection: &str, id: &str) -> Value {
        self.mock.state().find(collection, id).cloned().unwrap_or_default()
    }

    pub(super) fn edit(&self, collection: &str, id: &str, change: impl FnOnce(&mut Value)) {
        change(self.mock.state().find(collection, id).unwrap());
    }

    /// Acts as the source's operator.
    pub(super) fn act_on_server(&self, action: &str) {
        self.source.post(Call::compute("servers").segment(SERVER).segment("action"), &json!({ action: null })).unwrap();
    }

    /// The requests that could have changed the source.
    pub(super) fn count_changes(&self) -> usize {
        self.mock
            .state()
            .requests
            .iter()
            .filter(|request| request.method != "GET" && !request.matches("auth/tokens"))
            .count()
    }

    pub(super) fn assert_in_source(&self) {
        self.assert_source_serves(true);
        let model = self.model.lock();
        assert_eq!([model.staged.len(), model.adopted.len(), model.active.len()], [0; 3]);
    }

    pub(super) fn assert_in_cell(&self) {
        self.assert_source_serves(false);
        self.assert_cell_serves();
    }

    pub(super) fn assert_cell_serves(&self) {
        let model = self.model.lock();
        assert!(model.active.contains(&Key::new(ItemKind::Server, SERVER)));
        assert_eq!(model.active, model.staged);
    }

    fn assert_source_serves(&self, serves: bool) {
        let server = self.read("compute/servers", SERVER);
        let signs = [
            server["status"] == "ACTIVE",
            server["locked"] == false,
            self.read("identity/projects", SHOP)["enabled"] == true,
            self.read("network/ports", &LAN.port_id(10))["admin_state_up"] == true,
            self.read("network/ports", &OFFICE.port_id(10))["admin_state_up"] == true,
            self.read("network/subnets", &OFFICE.subnet_id())["allocation_pools"][1].is_null(),
        ];
        assert_eq!(signs, [serves; 6], "{:#?}", self.model.lock().lines);
    }

    fn check_addresses(&self) {
        for port in self.model.lock().active.iter().filter(|key| key.kind == ItemKind::Port) {
            assert_ne!(self.read("network/ports", &port.id)["admin_state_up"], true, "{port} has two owners");
        }
    }

    fn reach(&self) -> Result<&dyn Cell, CellError> {
        if self.model.lock().is_killed {
            Err(CellError::Unavailable("killed".to_owned()))
        } else {
            Ok(self.scratch.cell())
        }
    }

    fn apply(&self, action: Action, key: &Key) -> Result<(), ImportError> {
        let mut model = self.model.lock();
        let server = Key::new(ItemKind::Server, SERVER);
        if *key == server && model.failing == Some(action) {
            return Err(ImportError::Failed("its node is unreachable".to_owned()));
        }
        let status = self.read("compute/servers", SERVER)["status"].clone();
        match action {
            Action::Create => model.staged.insert(key.clone()),
            Action::Verify => true,
            Action::Adopt => model.adopted.insert(key.clone()),
            Action::Activate => {
                assert!(model.staged.contains(key) && model.adopted.contains(key), "{key} is activated too early");
                assert_ne!(status, "ACTIVE", "the server runs twice");
                model.active.insert(key.clone())
            }
            Action::Deactivate => model.active.remove(key),
            Action::ReturnDisks => {
                assert!(!model.active.contains(&server) && status != "ACTIVE", "a guest still uses the disks");
                model.adopted.remove(key)
            }
            Action::Withdraw => {
                assert_ne!(status, "SHUTOFF", "{key} is erased before the source runs");
                model.staged.remove(key)
            }
            Action::Commit => {
                assert!(status.is_null(), "the old server could still be started");
                model.committed.insert(key.clone())
            }
        };
        Ok(())
    }
}

pub(super) fn build_input(options: Options) -> Input {
    Input { options, hashes: Hashes::read(&[]).unwrap() }
}

fn has_copies(batch: &Batch<'_>) -> bool {
    batch.items.iter().any(|item| item.key.kind == ItemKind::DiskCopy)
}

impl Terminal for Arc<Lab> {
    fn print(&self, line: &str) {
        self.check_addresses();
        let mut model = self.model.lock();
        model.lines.push(line.to_owned());
        let prefix = model.hooks.keys().find(|prefix| line.starts_with(prefix.as_str())).cloned();
        let hook = prefix.and_then(|prefix| model.hooks.remove(&prefix));
        drop(model);
        if let Some(hook) = hook {
            hook(self);
        }
    }

    fn confirm(&self, question: &str) -> bool {
        self.print(question);
        !self.model.lock().declines
    }
}

impl Cell for Lab {
    fn draw_number(&self) -> u64 {
        self.scratch.cell().draw_number()
    }

    fn list_journals(&self) -> Result<Vec<Journal>, CellError> {
        self.reach()?.list_journals()
    }

    fn begin(&self, begin: &Begin) -> Result<Journal, CellError> {
        self.reach()?.begin(begin)
    }

    fn record(&self, run: &Run, progress: &Progress) -> Result<(), CellError> {
        let is_fatal = self.model.lock().fatal_step.take_if(|step| *step == progress.step).is_some();
        self.model.lock().is_killed |= is_fatal;
        self.reach()?.record(run, progress)
    }

    fn send_heartbeat(&self, _run: &Run) {}

    fn confirm(&self, run: &Run) -> Result<(), CellError> {
        self.reach()?.confirm(run)?;
        let hook = self.model.lock().after_confirm.take();
        if let Some(hook) = hook {
            hook();
        }
        Ok(())
    }

    fn save_documents(&self, run: &Run, set: &str, documents: &Inventory) -> Result<(), CellError> {
        self.reach()?.save_documents(run, set, documents)
    }

    fn load_documents(&self, journal: &str, set: &str) -> Result<Option<Inventory>, CellError> {
        self.reach()?.load_documents(journal, set)
    }

    fn close(&self, run: &Run) -> Result<(), CellError> {
        let is_fatal = self.model.lock().fatal_step.take_if(|step| *step == "close").is_some();
        self.model.lock().is_killed |= is_fatal;
        self.reach()?.close(run)
    }

    fn list_owned(&self, _project: &str) -> Result<Vec<Key>, CellError> {
        Ok(self.model.lock().staged.iter().cloned().collect())
    }

    fn read_capacity(&self) -> Result<Capacity, CellError> {
        self.reach()?.read_capacity()
    }

    fn upload_image(
        &self,
        run: &Run,
        id: &str,
        expected: &OriginalData,
        data: Box<dyn Read + Send>,
    ) -> Result<(), CellError> {
        self.reach()?.upload_image(run, id, expected, data)
    }

    fn check_batch(&self, batch: &Batch<'_>) -> Result<Vec<Presence>, CellError> {
        if has_copies(batch) {
            return self.reach()?.check_batch(batch);
        }
        let model = self.model.lock();
        let find = |key: &Key| match model.staged.contains(key) {
            true if model.lost.contains(key) => Presence::Conflict("it is lost".to_owned()),
            true => Presence::Present,
            false => Presence::Absent,
        };
        Ok(batch.items.iter().map(|item| find(item.key)).collect())
    }

    fn apply_batch(
        &self,
        run: &Run,
        action: Action,
        batch: &Batch<'_>,
    ) -> Result<Vec<Result<(), ImportError>>, CellError> {
        if has_copies(batch) {
            return self.reach()?.apply_batch(run, action, batch);
        }
        self.reach()?.confirm(run)?;
        let items = batch.items.iter();
        let results =
            items.map(|item| item.document.project.as_ref().map_or(Ok(()), |_| self.apply(action, item.key))).collect();
        self.check_addresses();
        Ok(results)
    }
}
