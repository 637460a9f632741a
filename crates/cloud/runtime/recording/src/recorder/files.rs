//! Saved recordings: a folder of bounded size, with one file for each.
//!
//! A file is replaced atomically. It begins with the summary, so that listing the folder reads little.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use proto::recording::v1::{self as wire, Outcome};
use world::{DiskError, Folder, World};

/// The limits of the folder. Recordings of operations that succeeded are removed first, then the oldest.
pub(super) const FILES_MAX: usize = 1000;
const FOLDER_BYTES_MAX: u64 = 64 << 20;
/// The start of a file that contains its summary.
const SUMMARY_BYTES_MAX: u64 = 8192;

pub(super) struct Files {
    access: Access,
    /// The size of each file, and its summary if it is readable.
    index: Mutex<BTreeMap<String, (u64, Option<wire::Summary>)>>,
}

enum Access {
    Locked(Arc<dyn Folder>),
    ReadOnly(PathBuf),
}

/// The name of a recording's file. Names sort by time.
pub(super) fn file_name(summary: &wire::Summary) -> String {
    format!("{:020}-{}-{}", summary.began_us, summary.operation, summary.epoch)
}

impl Files {
    /// Opens the folder; `None`, with a warning, if that fails.
    pub(super) async fn open(world: &World, path: &Path) -> Option<Files> {
        let error = match Files::try_open(world, path).await {
            Ok(Some(files)) => return Some(files),
            Ok(None) => "another process uses it".to_owned(),
            Err(error) => error.to_string(),
        };
        tracing::warn!(folder = %path.display(), error, "cannot open the folder of recordings; they stay in memory only");
        None
    }

    async fn try_open(world: &World, path: &Path) -> Result<Option<Files>, DiskError> {
        let Some(folder) = world.disk().open_folder(path).await? else { return Ok(None) };
        let mut index = BTreeMap::new();
        for (name, size) in folder.list().await? {
            let start = folder.read(&name, SUMMARY_BYTES_MAX).await.ok().flatten();
            let summary = summary_of(&name, start);
            index.insert(name, (size, summary));
        }
        Ok(Some(Files { access: Access::Locked(folder), index: Mutex::new(index) }))
    }

    /// The files of another process. A folder that cannot be read is empty.
    pub(super) fn read_only(path: &Path) -> Files {
        let index = std::fs::read_dir(path).into_iter().flatten().flatten().map(|file| {
            let name = file.file_name().to_string_lossy().into_owned();
            let summary = summary_of(&name, read_start(&file.path(), SUMMARY_BYTES_MAX));
            (name, (0, summary))
        });
        Files { access: Access::ReadOnly(path.to_owned()), index: Mutex::new(index.collect()) }
    }

    pub(super) fn summaries(&self) -> Vec<wire::Summary> {
        self.index.lock().values().filter_map(|(_, summary)| summary.clone()).collect()
    }

    /// The recording in the file `name`; `None` if that is absent or damaged.
    pub(super) async fn read(&self, name: &str) -> Option<wire::Recording> {
        let mut bytes = match &self.access {
            Access::Locked(folder) => folder.read(name, FOLDER_BYTES_MAX).await.ok()??,
            Access::ReadOnly(path) => read_start(&path.join(name), FOLDER_BYTES_MAX)?,
        };
        wire::Summary::decode_length_delimited(&mut bytes).ok()?;
        wire::Recording::decode(bytes).ok().filter(|recording| recording.summary.is_some())
    }

    /// Saves `recording`, or warns.
    pub(super) async fn write(&self, recording: &wire::Recording) {
        let Some(summary) = &recording.summary else { return };
        if let Err(error) = self.try_write(summary, recording).await {
            tracing::warn!(operation = summary.operation, %error, "cannot save the recording of an operation");
        }
    }

    async fn try_write(&self, summary: &wire::Summary, recording: &wire::Recording) -> Result<(), DiskError> {
        let Access::Locked(folder) = &self.access else { return Ok(()) };
        let name = file_name(summary);
        let bytes = [summary.encode_length_delimited_to_vec(), recording.encode_to_vec()].concat();
        let size = bytes.len() as u64;
        while let Some(evicted) = self.next_to_evict(&name, size) {
            folder.remove(&evicted).await?;
            self.index.lock().remove(&evicted);
        }
        folder.replace(&name, bytes.into()).await?;
        self.index.lock().insert(name, (size, Some(summary.clone())));
        Ok(())
    }

    /// The file to remove before `size` bytes are written under `name`, if they do not fit.
    fn next_to_evict(&self, name: &str, size: u64) -> Option<String> {
        let index = self.index.lock();
        let others = || index.iter().filter(|(other, _)| *other != name);
        if others().count() < FILES_MAX && others().map(|(_, (size, _))| size).sum::<u64>() + size <= FOLDER_BYTES_MAX {
            return None;
        }
        let is_failure = |summary: &wire::Summary| summary.outcome() != Outcome::Succeeded;
        others().min_by_key(|(_, (_, summary))| summary.as_ref().map(is_failure)).map(|(other, _)| other.clone())
    }
}

/// The summary at the `start` of the file `name`; `None` if that is no recording.
fn summary_of(name: &str, start: Option<Bytes>) -> Option<wire::Summary> {
    wire::Summary::decode_length_delimited(start?).ok().filter(|summary| file_name(summary) == name)
}

fn read_start(path: &Path, bytes_max: u64) -> Option<Bytes> {
    let mut bytes = Vec::new();
    std::fs::File::open(path).ok()?.take(bytes_max).read_to_end(&mut bytes).ok()?;
    Some(bytes.into())
}
