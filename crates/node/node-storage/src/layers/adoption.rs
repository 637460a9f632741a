//! Makes the file of a guest's own disk the top layer of a new volume.
//!
//! The record is the point of no return. The file keeps its old name until its header is that of a layer, so the remaining
//! steps can be repeated after a crash.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use driver::VolumeId;
use qemu::files::remove_synced;
use qemu::{Context, Result};

use super::{Chain, Layers};

const CANNOT: &str = "cannot make the disk a volume";
/// The fields of a qcow2 header with the offset and the length of the name of its backing file.
const BACKING_NAME_OFFSET: u64 = 8;
const BACKING_NAME_BYTES: usize = 12;

impl Layers {
    /// Moves `file`, which no process has open, into `volume`. `base` has the content of its backing file.
    pub async fn adopt_file(&self, volume: VolumeId, file: &Path, base: Option<&Chain>) -> Result<()> {
        let _volume = self.lock(volume).await;
        if !self.exists(volume) {
            let dir = self.dir(volume);
            std::fs::create_dir_all(dir.layers()).context(CANNOT)?;
            let link = |path: &Path| {
                let name = self.new_name();
                std::fs::hard_link(path, dir.layer(&name)).context(CANNOT).map(|()| name)
            };
            let lower = base.iter().flat_map(|base| &base.layers).map(|layer| link(&layer.path));
            self.replace_chain(volume, lower.collect::<Result<_>>()?, link(file)?).await?;
        }
        if !file.try_exists().context(CANNOT)? {
            return Ok(());
        }
        let top = File::options().write(true).open(file).context(CANNOT)?;
        top.write_all_at(&[0; BACKING_NAME_BYTES], BACKING_NAME_OFFSET).context(CANNOT)?;
        top.sync_data().context(CANNOT)?;
        remove_synced(file)
    }
}
