//! Frees space on a full disk by evicting cached images that no guest of the node uses, oldest first.
//!
//! A guest is recorded with its image before the image is looked up, and the image is locked meanwhile, so an image that is
//! about to be used is never removed. An image that was removed too early is fetched again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::SystemTime;

use qemu::{Result, io_error};

use crate::storage::NodeStorage;

/// A cached image: when it was added, and its files.
type CachedImage = (SystemTime, Vec<PathBuf>);

impl NodeStorage {
    /// Whether this many bytes are free on the node's disk, after evicting unused images if needed.
    pub fn ensure_free_space(&self, bytes: u64) -> Result<bool> {
        let has_space = || self.pressure.read_space().map(|space| space.free_bytes >= bytes);
        let cannot = |error: std::io::Error| io_error("cannot free space on the node's disk", &error);
        if has_space()? {
            return Ok(true);
        }
        let mut unused: Vec<(String, CachedImage)> = self.cached().map_err(cannot)?.into_iter().collect();
        unused.sort_by_key(|(_, (added, _))| *added);
        for (image, (_, files)) in unused {
            // The layer for volumes has its own lock, and is pinned from its lookup until it is linked.
            let stems = files.iter().filter_map(|file| file.file_stem()?.to_str());
            let names: BTreeSet<&str> = stems.chain([image.as_str()]).collect();
            let locks: Option<Vec<_>> = names.into_iter().map(|name| self.images.try_lock(name)).collect();
            let Some(_locks) = locks else { continue };
            if files.iter().any(|file| self.layers.is_pinned(file)) || (self.images_in_use)()?.contains(&image) {
                continue;
            }
            files.iter().try_for_each(std::fs::remove_file).map_err(cannot)?;
            self.layers.wake();
            tracing::info!(image, "removed an unused image from the node's cache: its disk is full");
            if has_space()? {
                return Ok(true);
            }
        }
        self.pressure.note_refusal(bytes);
        Ok(false)
    }

    /// Updates the report of [`NodeStorage::pressure`], and returns whether it has changed.
    pub fn measure_pressure(&self) -> Result<bool> {
        // Cached images can be fetched again, so they are evicted before the recycle bin releases anything.
        self.pressure.measure(|bytes| self.ensure_free_space(bytes).map(drop))
    }

    /// All images of the cache, by their hash, without those that are being fetched.
    fn cached(&self) -> std::io::Result<BTreeMap<String, CachedImage>> {
        let mut found: BTreeMap<String, CachedImage> = BTreeMap::new();
        for entry in std::fs::read_dir(self.layout.images())? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.ends_with(".part") || name.ends_with(".new") {
                continue;
            }
            let hash = name.split(['.', '-']).next().unwrap_or_default().to_owned();
            let added = entry.metadata()?.modified()?;
            let cached = found.entry(hash).or_insert((added, Vec::new()));
            cached.0 = cached.0.max(added);
            cached.1.push(entry.path());
        }
        Ok(found)
    }
}
