//! Starts the load recorders of a process, and carries their histories over its restart in one file.
//!
//! The file is written only when the agent stops, since an idle cell writes nothing. So a crash loses the points since the
//! agent's start. A file that cannot be read or written costs only the history.

use std::path::PathBuf;
use std::sync::Arc;

use prost::Message;
use proto::agent::state::v1::SavedLoad;
use world::{Folder, World};

use super::LoadRecorder;

const FILE: &str = "history";
/// Enough for 32,000 guests.
const FILE_BYTES_MAX: usize = 256 << 20;

/// The running load recorders of a process.
pub struct LoadRecorders {
    world: World,
    dir: PathBuf,
    recorders: Vec<Arc<LoadRecorder>>,
}

impl LoadRecorders {
    /// Restores the histories that were saved in the directory `dir`, and starts measuring.
    pub async fn start(world: &World, dir: PathBuf, recorders: Vec<Arc<LoadRecorder>>) -> LoadRecorders {
        let started = LoadRecorders { world: world.clone(), dir, recorders };
        let saved = started.read().await.unwrap_or_else(|error| {
            tracing::warn!(error, "the saved load history cannot be read; the console's graphs start empty");
            SavedLoad::default()
        });
        for recorder in &started.recorders {
            if let Some(saved) = saved.nodes.get(recorder.node.name()) {
                recorder.history().restore(saved);
            }
            recorder.start();
        }
        started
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
