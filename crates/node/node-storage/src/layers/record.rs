//! The files of one volume, and the record that orders them.
//!
//! ```text
//! disk.qcow2     the data of a flat volume; garbage once there is a record
//! chain.json     the record of a layered volume
//! layers/<name>  its top layer, and hard links to its lower layers
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use qemu::{Context, Result, files};
use serde::{Deserialize, Serialize};

use super::lease::Lease;

/// The file of a flat volume, which is also the name of its top in a [`Record`] that is not stored.
pub(super) const FLAT: &str = "disk.qcow2";
pub(crate) const RECORD: &str = "chain.json";
const LAYERS: &str = "layers";

/// The layers of a volume, by their names. Lists go from the bottom up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    /// The writable layer.
    pub(super) top: String,
    pub(super) lower: Vec<String>,
    /// The layers of each capture, by its id.
    pub(super) captures: BTreeMap<String, Vec<String>>,
    /// Increases whenever `lower` changes.
    pub(super) generation: u32,
    /// The head number of `top`, while a QEMU may still write to the highest lower layer. `top` is empty as long as it
    /// does, so the chain has every write on both sides of the switch.
    pub(super) switch: Option<u32>,
    /// Whether a QEMU may have the layers of an earlier generation open. Their links remain meanwhile.
    pub(super) is_stale: bool,
}

impl Record {
    /// Whether any QEMU that has the volume open uses exactly these layers.
    pub(super) fn is_settled(&self) -> bool {
        self.switch.is_none() && !self.is_stale
    }

    pub(super) fn settle(&mut self) {
        (self.switch, self.is_stale) = (None, false);
    }

    /// Puts a new top above the current one.
    pub(super) fn push(&mut self, top: String) {
        self.lower.push(std::mem::replace(&mut self.top, top));
        self.generation += 1;
    }

    /// The lower layers that no process writes to.
    pub(super) fn immutable(&self) -> &[String] {
        &self.lower[..self.lower.len().saturating_sub(usize::from(self.switch.is_some()))]
    }

    /// The layers that a QEMU may write to.
    pub(super) fn writable(&self) -> impl Iterator<Item = &String> {
        self.lower[self.immutable().len()..].iter().chain([&self.top])
    }

    /// The lower layers of the volume and of its captures.
    pub(super) fn shared(&self) -> BTreeSet<&String> {
        self.immutable().iter().chain(self.captures.values().flatten()).collect()
    }

    pub(super) fn refers_to(&self, name: &str) -> bool {
        self.writable().chain(self.shared()).any(|other| other == name)
    }
}

/// The directory of a volume.
pub(super) struct VolumeDir {
    pub(super) path: PathBuf,
    /// Its lease, if other nodes share it.
    pub(super) lease: Option<Arc<Lease>>,
}

impl VolumeDir {
    pub(super) fn layers(&self) -> PathBuf {
        self.path.join(LAYERS)
    }

    pub(super) fn record_file(&self) -> PathBuf {
        self.path.join(RECORD)
    }

    pub(super) fn layer(&self, name: &str) -> PathBuf {
        if name == FLAT { self.path.join(FLAT) } else { self.layers().join(name) }
    }

    /// The record of a layered volume.
    pub(super) fn stored(&self) -> Result<Option<Record>> {
        files::read(&self.record_file())
    }

    /// The record of a layered or flat volume.
    pub(super) fn record(&self) -> Result<Option<Record>> {
        let flat = || self.layer(FLAT).exists().then(|| Record { top: FLAT.into(), ..Record::default() });
        Ok(self.stored()?.or_else(flat))
    }

    /// Stores the record, after the links that it refers to.
    pub(super) fn store(&self, record: &Record) -> Result<()> {
        let stored = File::open(self.layers()).and_then(|layers| layers.sync_all());
        let write = |()| match &self.lease {
            Some(lease) => lease.write(&self.record_file(), &serde_json::to_vec(record)?),
            None => files::write(&self.record_file(), record),
        };
        stored.and_then(write).context("cannot record the volume's layers")
    }

    /// The files of layers, including those that the record does not refer to.
    pub(super) fn files(&self) -> Vec<(String, PathBuf)> {
        let entries = std::fs::read_dir(self.layers()).into_iter().flatten().flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        let names = names.chain(self.layer(FLAT).exists().then(|| FLAT.to_owned()));
        names.map(|name| (name.clone(), self.layer(&name))).collect()
    }
}

/// Whether the directory of a volume has its data.
pub(crate) fn has_data(dir: &Path) -> bool {
    // A volume that becomes layered gets its record before it loses the flat file.
    dir.join(FLAT).exists() || dir.join(RECORD).exists()
}

/// The space that the disks in these directories of volumes or guests take. A shared layer counts once.
pub fn disk_bytes(dirs: impl IntoIterator<Item = PathBuf>) -> u64 {
    let files = dirs.into_iter().flat_map(|path| VolumeDir { path, lease: None }.files());
    let found = files.filter_map(|(_, path)| path.metadata().ok());
    let by_inode: BTreeMap<_, _> = found.map(|file| ((file.dev(), file.ino()), file.blocks() * 512)).collect();
    by_inode.values().sum()
}
