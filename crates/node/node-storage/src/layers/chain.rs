//! Open layers, which keep their content and their links for as long as a reader needs them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use driver::DriverError;
use qemu::{Result, io_error, refused};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::qcow2::Qcow2;

/// Identifies a layer in all directories that link it.
pub(super) type Inode = u64;

/// The layers that are being read, and the signal for the background tasks.
#[derive(Default)]
pub(super) struct Pins {
    readers: parking_lot::Mutex<BTreeMap<Inode, usize>>,
    pub(super) changed: watch::Sender<()>,
}

impl Pins {
    pub(super) fn contains(&self, inode: Inode) -> bool {
        self.readers.lock().contains_key(&inode)
    }
}

/// The error for a layer that cannot be read.
pub(super) fn unreadable(path: &Path, error: &std::io::Error) -> DriverError {
    if matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::NotFound) {
        return refused!(DataMissing, "the volume is damaged: {}: {error}", path.display());
    }
    io_error("cannot read the volume", error)
}

/// One open file.
pub(super) struct Layer {
    pub(super) path: PathBuf,
    pub(super) file: File,
    pub(super) inode: Inode,
    pub(super) links: u64,
    /// Whether it is the layer of an image, which is never written to again. Its file is read-only.
    pub(super) is_sealed: bool,
    /// The size of its disk.
    pub(super) bytes: u64,
    /// The space that it takes.
    pub(super) used_bytes: u64,
}

impl Layer {
    pub(super) fn open(path: PathBuf) -> Result<Layer> {
        let opened = File::open(&path).and_then(|file| {
            let (found, bytes) = (file.metadata()?, Qcow2::open(&file)?.bytes);
            let (inode, links, used_bytes) = (found.ino(), found.nlink(), found.blocks() * 512);
            let is_sealed = found.permissions().readonly();
            Ok(Layer { path: path.clone(), file, inode, links, is_sealed, bytes, used_bytes })
        });
        opened.map_err(|error| unreadable(&path, &error))
    }

    /// Reads its tables.
    pub(super) fn inspect<T>(&self, read: impl FnOnce(&Qcow2<'_>) -> std::io::Result<T>) -> Result<T> {
        Qcow2::open(&self.file).and_then(|image| read(&image)).map_err(|error| unreadable(&self.path, &error))
    }

    pub(super) fn is_empty(&self) -> Result<bool> {
        self.inspect(|image| image.is_empty())
    }
}

/// The content of a volume at one point in time. It must outlive every tool that reads it.
pub struct Chain {
    /// From the bottom up.
    pub(super) layers: Vec<Layer>,
    pins: Arc<Pins>,
    /// Whether its end may allow a merge that it has prevented.
    pub(super) wakes: bool,
    /// Whether its files are on NFS, where closing them may block.
    pub(super) is_shared: bool,
}

impl Chain {
    /// Opens and pins these layers. The caller holds the lock of the records that refer to them.
    pub(super) fn open(pins: &Arc<Pins>, paths: impl IntoIterator<Item = PathBuf>) -> Result<Chain> {
        let layers = paths.into_iter().map(Layer::open).collect::<Result<Vec<_>>>()?;
        let mut readers = pins.readers.lock();
        for layer in &layers {
            *readers.entry(layer.inode).or_default() += 1;
        }
        Ok(Chain { layers, pins: Arc::clone(pins), wakes: true, is_shared: false })
    }

    /// The size of its disk.
    pub fn bytes(&self) -> u64 {
        self.layers.last().map_or(0, |layer| layer.bytes)
    }

    /// An upper estimate of the space that a copy takes.
    pub fn used_bytes(&self) -> u64 {
        let largest = self.layers.iter().map(|layer| layer.used_bytes).max().unwrap_or(0);
        self.layers.iter().map(|layer| layer.used_bytes).sum::<u64>().min(self.bytes().max(largest))
    }

    /// Its file, if it has only one.
    pub fn single_file(&self) -> Option<&Path> {
        if let [only] = self.layers.as_slice() { Some(&only.path) } else { None }
    }

    /// The file name by which `qemu-img` reads it, with the format `qcow2`.
    pub fn source(&self) -> PathBuf {
        let nodes = self.layers.iter().fold(Value::Null, |backing, layer| unlocked_node(&layer.path, backing));
        format!("json:{nodes}").into()
    }

    /// Refuses truncated layers: the guest would overwrite data that could still be recovered.
    pub async fn checked(self) -> Result<Chain> {
        qemu::files::off_thread("check a volume", move || {
            self.layers.iter().try_for_each(|layer| layer.inspect(|image| image.check_length()))?;
            Ok(self)
        })
        .await
    }
}

impl Drop for Chain {
    fn drop(&mut self) {
        let mut readers = self.pins.readers.lock();
        for layer in &self.layers {
            if let Some(count) = readers.remove(&layer.inode).filter(|count| *count > 1) {
                readers.insert(layer.inode, count - 1);
            }
        }
        drop(readers);
        if self.wakes {
            self.pins.changed.send_replace(());
        }
        if self.is_shared {
            world::blocking::call(|| self.layers.clear());
        }
    }
}

/// The options of a layer that a tool only reads.
pub(super) fn unlocked_node(path: &Path, backing: Value) -> Value {
    let file = json!({"driver": "file", "filename": path.to_string_lossy(), "locking": "off"});
    json!({"driver": "qcow2", "file": file, "backing": backing})
}
