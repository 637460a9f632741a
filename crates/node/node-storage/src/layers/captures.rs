//! Captures: chains that a volume's record retains. Two of them differ only where their unshared layers were written.

use driver::{CaptureId, Extents, VolumeId};
use qemu::files::off_thread;
use qemu::{Context, Result, Running, refused};

use super::chain::Layer;
use super::qcow2::Clusters;
use super::{Chain, Layers};
use crate::capture::{OpenCapture, ToolDisk};

/// The layers of a capture, and those of the earlier one with which it is compared.
pub(crate) struct PinnedCapture {
    chain: Chain,
    earlier: Option<Chain>,
}

impl PinnedCapture {
    /// Reads their tables.
    pub(crate) async fn open(self) -> Result<OpenCapture> {
        let (chain, earlier) = (self.chain.checked().await?, self.earlier);
        off_thread("read a capture's tables", move || {
            let allocated = extents(&chain.layers, Clusters::Data, chain.bytes())?;
            let changed = earlier.and_then(|earlier| changes(&earlier, &chain).ok());
            let (bytes, disk) = (chain.bytes(), chain.tool_disk()?);
            Ok(OpenCapture { bytes, disk, allocated, changed, guard: Some(Box::new(chain)) })
        })
        .await
    }
}

impl Layers {
    /// Retains the volume's present content as the capture `id`, unless that exists.
    pub async fn capture(&self, volume: VolumeId, holder: Option<&Running>, id: CaptureId) -> Result<()> {
        let _plugging = self.plugging(holder).await;
        let _volume = self.lock(volume).await;
        if self.record(volume)?.captures.contains_key(&id.to_string()) {
            return Ok(());
        }
        self.freeze_top(volume, holder).await?;
        self.update(volume, |record| drop(record.captures.insert(id.to_string(), record.lower.clone())))
    }

    /// Opens a capture, with its differences from the capture `since` if that exists.
    pub async fn open_capture(&self, volume: VolumeId, id: CaptureId, since: Option<CaptureId>) -> Result<OpenCapture> {
        self.pin_capture(volume, id, since)?.open().await
    }

    /// The part of [`Layers::open_capture`] that needs the record.
    pub(crate) fn pin_capture(
        &self,
        volume: VolumeId,
        id: CaptureId,
        since: Option<CaptureId>,
    ) -> Result<PinnedCapture> {
        let (dir, _records) = (self.dir(volume), self.records.lock());
        let record = self.record(volume)?;
        let open = |id: CaptureId| record.captures.get(&id.to_string()).map(|names| self.pin(&dir, names));
        let location = if self.lease.is_some() { "in the pool" } else { "on this node" };
        let chain = open(id)
            .ok_or_else(|| refused!(DataMissing, "the capture {id} of the volume {volume} is not {location}"))??;
        Ok(PinnedCapture { chain, earlier: since.and_then(open).and_then(Result::ok) })
    }

    /// Deletes all captures but those in `keep`. Their space is freed in the background.
    pub fn retain_captures(&self, volume: VolumeId, keep: &[CaptureId]) -> Result<()> {
        if self.dir(volume).stored()?.is_none() {
            return Ok(());
        }
        let is_needed =
            |id: &str| id == super::pre_resize::PRE_RESIZE || keep.iter().any(|kept| kept.to_string() == id);
        self.update(volume, |record| record.captures.retain(|id, _| is_needed(id)))
    }
}

/// After a revert, the earlier chain has layers of its own too.
fn changes(earlier: &Chain, later: &Chain) -> Result<Extents> {
    let common = earlier.layers.iter().zip(&later.layers).take_while(|(one, other)| one.inode == other.inode).count();
    extents(earlier.layers[common..].iter().chain(&later.layers[common..]), Clusters::Written, later.bytes())
}

fn extents<'a>(layers: impl IntoIterator<Item = &'a Layer>, which: Clusters, bytes: u64) -> Result<Extents> {
    let mut found = Extents::default();
    for layer in layers {
        layer.inspect(|image| {
            image.walk(which, |range| {
                if range.start < bytes {
                    found.insert(range.start..range.end.min(bytes));
                }
            })
        })?;
    }
    Ok(found)
}

impl Chain {
    /// The chain as a tool opens it for reading.
    pub(crate) fn tool_disk(&self) -> Result<ToolDisk> {
        let (mut options, mut files) = (Vec::new(), Vec::new());
        for (position, layer) in self.layers.iter().rev().enumerate() {
            let (prefix, path) = ("backing.".repeat(position), ToolDisk::path_of(position));
            let own = ["driver=qcow2", "file.driver=file", "file.locking=off", &format!("file.filename={path}")];
            options.extend(own.map(|option| format!("{prefix}{option}")));
            files.push(layer.file.try_clone().context("cannot open the capture")?);
        }
        Ok(ToolDisk { options: options.join(","), files, ..ToolDisk::default() })
    }
}
