//! The parts of a bundle that this host's home holds, for processes that do not answer.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, ensure};
use bundle::{LocalProcess, RecordFiles, RecordingFiles};
use diagnostics::log::LogFiles;
use diagnostics::process::{ProcessFiles, ProcessNote};
use diagnostics::spans::{FailedTraces, SpanFiles};
use diagnostics::{Diagnostics, Part, Provider, Request};
use pki::Role;
use rpc::Target;
use serde_json::{Value, json};
use store::View;
use world::World;

use crate::home::Home;
use crate::process::bundle_part::{DIR, RECORDINGS};

const STORE: &str = "store/cell.db";
/// A stopped store is loaded into memory, so a larger one is left out.
const STORE_BYTES_MAX: u64 = 256 << 20;

/// The processes that have left a directory in the home.
pub(super) fn processes(world: &World, home: &Home) -> Vec<LocalProcess> {
    let entries = |name: &str| fs::read_dir(home.path(name)).into_iter().flatten().flatten().map(|entry| entry.path());
    let controls = entries(DIR).filter_map(|dir| {
        let (role, name) = dir.file_name()?.to_str()?.split_once('-')?;
        let process = stopped(world, &dir, role.parse().ok()?, name);
        process.files.add(Arc::new(RecordingFiles(recording::Recorder::read_only(
            world,
            &dir.join(RECORDINGS),
            &records::REDACTOR,
        ))));
        Some(process)
    });
    let agents = entries("agents").filter(|dir| dir.is_dir()).filter_map(|dir| {
        let process = stopped(world, &dir.join(DIR), Role::Agent, dir.file_name()?.to_str()?);
        process.files.add(agent::offline_diagnostics_provider(&dir, driver_qemu::stored_starts(&dir)));
        Some(process)
    });
    controls.chain(agents).collect()
}

fn stopped(world: &World, dir: &Path, role: Role, name: &str) -> LocalProcess {
    let note = ProcessNote::read(dir).unwrap_or_default();
    let is_running = note.pid != 0 && Path::new("/proc").join(note.pid.to_string()).exists();
    let endpoint = if is_running { note.endpoint.clone() } else { String::new() };
    let (files, release) = (Diagnostics::new(world), note.release.clone());
    files.add(Arc::new(ProcessFiles { note, running: None }));
    files.add(Arc::new(LogFiles { dir: dir.to_owned(), running: None }));
    files.add(Arc::new(SpanFiles { failed: Some(FailedTraces::read_only(dir)), ring: None }));
    LocalProcess { target: Target { role, name: name.to_owned(), endpoint }, release, files }
}

/// The home's settings, and the records of its embedded store if no process has that open.
pub(super) async fn files(world: &World, home: &Home, local: &[LocalProcess]) -> Diagnostics {
    let cell = &home.cell;
    let settings = json!({
        "name": cell.name, "listen": cell.listen, "driver": cell.driver.as_str(),
        "store": redact::text(&cell.store.to_string()), "has_joined": cell.joined.is_some(),
        "resume_guests_after_boot": cell.resume_guests_after_boot,
        "liveness": home.bootstrap().map(|bootstrap| bootstrap.liveness).unwrap_or_default(),
        "generation": home.generation().ok().map(store::Generation::as_u64),
        "kernel": rustix::system::uname().release().to_string_lossy(),
    });
    let running = local.iter().map(|process| process.target.clone()).filter(|target| !target.endpoint.is_empty());
    let mut running = running.chain(home.processes().unwrap_or_default());
    let is_stopped = !running.any(|target| [Role::Control, Role::Store].contains(&target.role));
    let (files, mut omissions) = (Diagnostics::new(world), Vec::new());
    for name in ["agents", DIR] {
        let error = fs::read_dir(home.path(name)).err().filter(|error| error.kind() != ErrorKind::NotFound);
        omissions.extend(error.map(|error| format!("cannot read {}: {error}; run as root", home.path(name).display())));
    }
    if cell.store.is_embedded() && is_stopped && home.path(STORE).exists() {
        match view_of_copy(world, home).await {
            Ok(view) => files.add(Arc::new(RecordFiles { world: world.clone(), view })),
            Err(error) => omissions.push(format!("the stopped store was not read: {error:#}")),
        }
    }
    files.add(Arc::new(HomeSettings { settings, omissions }));
    files
}

/// Opening the store itself would change its files, and keep its process from starting.
async fn view_of_copy(world: &World, home: &Home) -> anyhow::Result<Arc<View>> {
    let copy = tempfile::Builder::new().prefix("bundle-").tempdir_in(home.path("run"))?;
    let files = ["", "-wal"].map(|suffix| (home.path(format!("{STORE}{suffix}")), format!("cell.db{suffix}")));
    let files: Vec<&(PathBuf, String)> = files.iter().filter(|(path, _)| path.exists()).collect();
    let bytes: u64 = files.iter().filter_map(|(path, _)| path.metadata().ok()).map(|metadata| metadata.len()).sum();
    ensure!(bytes <= STORE_BYTES_MAX, "it is larger than {} MiB", STORE_BYTES_MAX >> 20);
    for (path, name) in files {
        fs::copy(path, copy.path().join(name)).with_context(|| format!("cannot copy {}", path.display()))?;
    }
    let engine = store_embedded::open(&copy.path().join("cell.db"), drop)?;
    Ok(View::open(world, Arc::new(engine), records::indexes()).await?)
}

/// Provides `home.json`.
struct HomeSettings {
    settings: Value,
    omissions: Vec<String>,
}

#[async_trait::async_trait]
impl Provider for HomeSettings {
    fn name(&self) -> &'static str {
        "home"
    }

    async fn collect(&self, _: &Request, part: &mut Part) {
        part.add_json("home.json", &self.settings);
        self.omissions.iter().for_each(|sentence| part.omit(sentence));
    }
}
