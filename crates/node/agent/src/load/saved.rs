//! Starts the load recorders of a process, and carries their histories over its restart in one file.
//!
//! A power loss gives no warning, so the file is written every five minutes while a guest runs. That is the only periodic write
//! in a cell; a node without running guests has none. The file is also written after a graph was read, and when the agent stops.
//! A file that cannot be read or written costs only the history.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use prost::Message;
use proto::agent::state::v1::SavedLoad;
use tokio::sync::{Mutex, Notify};
use world::{Folder, World};

use super::LoadRecorder;

const FILE: &str = "history";
/// Enough for 32,000 guests.
const FILE_BYTES_MAX: usize = 256 << 20;
/// The time between checkpoints while a guest runs, and so the most that a crash loses. One writes up to 8 kB for each guest.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(300);
/// The least time between checkpoints. Tenants cause them by reading graphs.
const CHECKPOINT_PAUSE: Duration = Duration::from_secs(60);

/// The running load recorders of a process.
#[derive(Clone)]
pub struct LoadRecorders {
    world: World,
    dir: PathBuf,
    recorders: Vec<Arc<LoadRecorder>>,
    /// The folder can be open only once, so the last write must wait for a checkpoint.
    writing: Arc<Mutex<()>>,
}

impl LoadRecorders {
    /// Restores the histories that were saved in the directory `dir`, and starts measuring.
    pub async fn start(world: &World, dir: PathBuf, recorders: Vec<Arc<LoadRecorder>>) -> LoadRecorders {
        let started = LoadRecorders { world: world.clone(), dir, recorders, writing: Arc::default() };
        let viewed = Arc::new(Notify::new());
        let saved = started.read().await.unwrap_or_else(|error| {
            tracing::warn!(error, "the saved load history cannot be read; the console's graphs start empty");
            SavedLoad::default()
        });
        for recorder in &started.recorders {
            if let Some(saved) = saved.nodes.get(recorder.node.name()) {
                recorder.history().restore(saved);
            }
            let _set_once = recorder.viewed.set(Arc::clone(&viewed));
            recorder.start();
        }
        world.spawn("agent load checkpoints", started.clone().write_checkpoints(viewed));
        started
    }

    async fn write_checkpoints(self, viewed: Arc<Notify>) {
        loop {
            let has_running_guest = || self.recorders.iter().any(|recorder| recorder.history().has_running_guest());
            wait_until_due(&self.world, &viewed, has_running_guest).await;
            self.save().await;
            self.world.sleep(CHECKPOINT_PAUSE).await;
        }
    }

    /// Saves the histories for the next process.
    pub async fn save(&self) {
        if let Err(error) = self.write().await {
            tracing::warn!(error, "the load history cannot be saved; the console's graphs will have a gap");
        }
    }

    async fn folder(&self) -> Result<Arc<dyn Folder>, String> {
        let disk = self.world.disk();
        let folder = disk.open_folder(&self.dir).await.map_err(|error| error.to_string())?;
        folder.ok_or_else(|| format!("another process has locked {}", self.dir.display()))
    }

    async fn read(&self) -> Result<SavedLoad, String> {
        let folder = self.folder().await?;
        let content = folder.read(FILE, FILE_BYTES_MAX as u64).await.map_err(|error| error.to_string())?;
        SavedLoad::decode(content.unwrap_or_default()).map_err(|error| error.to_string())
    }

    async fn write(&self) -> Result<(), String> {
        let _only_writer = self.writing.lock().await;
        let mut saved = SavedLoad::default();
        for recorder in &self.recorders {
            let history = recorder.history().save();
            saved.nodes.extend(history.map(|history| (recorder.node.name().to_owned(), history)));
        }
        if saved.nodes.is_empty() {
            return Ok(());
        }
        if saved.encoded_len() > FILE_BYTES_MAX {
            return Err(format!("it exceeds {} MiB", FILE_BYTES_MAX >> 20));
        }
        let folder = self.folder().await?;
        folder.replace(FILE, saved.encode_to_vec().into()).await.map_err(|error| error.to_string())
    }
}

/// Returns when a graph was read, or at the end of an interval at which a guest runs.
async fn wait_until_due(world: &World, viewed: &Notify, has_running_guest: impl Fn() -> bool + Send) {
    loop {
        let is_viewed = world.timeout(CHECKPOINT_INTERVAL - CHECKPOINT_PAUSE, viewed.notified()).await.is_ok();
        if is_viewed || has_running_guest() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoint_needs_a_running_guest_or_a_reader() {
        world_sim::run(async {
            let world = world_sim::world();
            let viewed = Notify::new();
            let day = Duration::from_secs(86_400);
            assert!(world.timeout(day, wait_until_due(&world, &viewed, || false)).await.is_err());
            assert!(world.timeout(CHECKPOINT_PAUSE, wait_until_due(&world, &viewed, || true)).await.is_err());
            assert!(world.timeout(CHECKPOINT_INTERVAL, wait_until_due(&world, &viewed, || true)).await.is_ok());
            viewed.notify_one();
            assert!(world.timeout(CHECKPOINT_PAUSE, wait_until_due(&world, &viewed, || false)).await.is_ok());
        });
    }
}
