//! The content of a server's own disk from before a resize, as a capture that the revert restores. No data is copied.
//!
//! A deleted or evacuated server can leave such a capture behind, so a revert uses it only if it has the expected size.

use driver::VolumeId;
use qemu::Result;

use super::{Chain, Layers};

/// The name of the capture. Those of backups are UUIDs.
pub(super) const PRE_RESIZE: &str = "pre-resize";

impl Layers {
    /// Retains the content of an idle volume that is about to grow to `bytes`.
    pub async fn retain_pre_resize(&self, volume: VolumeId, bytes: u64) -> Result<()> {
        if self.check(volume).await? >= bytes {
            return Ok(());
        }
        let _volume = self.lock(volume).await;
        self.freeze_top(volume, None).await?;
        self.update(volume, |record| drop(record.captures.insert(PRE_RESIZE.to_owned(), record.lower.clone())))
    }

    /// That content, if it is retained.
    pub async fn read_pre_resize(&self, volume: VolumeId) -> Result<Option<Chain>> {
        let chain = {
            let _records = self.records.lock();
            let record = self.record(volume)?;
            let Some(names) = record.captures.get(PRE_RESIZE) else { return Ok(None) };
            self.pin(&self.dir(volume), names)?
        };
        chain.checked().await.map(Some)
    }

    /// Returns an idle volume to that content, if it then had `bytes` and has grown since.
    pub async fn revert_resize(&self, volume: VolumeId, bytes: u64) -> Result<()> {
        if let Some(chain) = self.read_pre_resize(volume).await?
            && chain.bytes() == bytes
            && self.check(volume).await? > bytes
        {
            self.create_from(volume, &chain, bytes).await?;
        }
        self.forget_pre_resize(volume)
    }

    /// Releases that content. Its space is freed in the background.
    pub fn forget_pre_resize(&self, volume: VolumeId) -> Result<()> {
        if self.dir(volume).stored()?.is_none() {
            return Ok(());
        }
        self.update(volume, |record| drop(record.captures.remove(PRE_RESIZE)))
    }
}
