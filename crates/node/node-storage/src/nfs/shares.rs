//! This node's access to the layers of volumes in NFS pools.

use std::sync::Arc;
use std::time::Duration;

use driver::{DriverError, FailureCode, VolumeId};
use qemu::tools::Tools;
use qemu::{Context, Result, files};
use world::World;

use super::VolumeDir;
use super::maintenance::Tasks;
use crate::layers::{Layers, Lease, LockFile, Opener};
use crate::layout::Layout;
use crate::pools::Pools;

/// The file with the random number that identifies this node in the locks on a share.
const NODE_NUMBER: &str = "nfs-node.json";
/// The NFS client's own waiting for a lock backs off to half a minute.
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(25);
const CANNOT_LOCK: &str = "cannot lock the volume in the pool";

/// The NFS pools of this node. It has no lock that is held during an access to a share.
pub(crate) struct Shares {
    pub(super) world: World,
    pub(super) layout: Layout,
    pub(super) tasks: Tasks,
    pools: Arc<Pools>,
    tools: Tools,
    node_number: parking_lot::Mutex<Option<u32>>,
}

impl Shares {
    pub(crate) fn new(world: &World, layout: &Layout, tools: &Tools, pools: &Arc<Pools>) -> Shares {
        let (world, layout, tools, pools) = (world.clone(), layout.clone(), tools.clone(), Arc::clone(pools));
        Shares { world, layout, tasks: Tasks::default(), pools, tools, node_number: <_>::default() }
    }

    pub(crate) async fn dir(&self, pool: &str, volume: VolumeId) -> Result<VolumeDir> {
        self.pools.configured().await;
        VolumeDir::open(self.pools.share(pool)?, volume)
    }

    /// The layers of a pool, only to read them. They and their chains must not outlive `dir`.
    pub(crate) fn layers(&self, dir: &VolumeDir) -> Layers {
        Layers::new(&self.world, dir.share.volumes_dir(), &self.tools)
    }

    /// The same with the lease of the volume, whose directory exists.
    pub(crate) async fn lease(&self, dir: &VolumeDir) -> Result<Layers> {
        let lock = LockFile::of_record(dir.path()).context_as(FailureCode::StorageBackendFailed, CANNOT_LOCK)?;
        while !lock.try_lock().context_as(FailureCode::StorageBackendFailed, CANNOT_LOCK)? {
            self.world.sleep(LOCK_POLL_INTERVAL).await;
        }
        self.leased(dir, lock)
    }

    /// The same for a caller that cannot await it.
    pub(crate) fn lease_blocking(&self, dir: &VolumeDir) -> Result<Layers> {
        let lock = LockFile::of_record(dir.path()).context_as(FailureCode::StorageBackendFailed, CANNOT_LOCK)?;
        lock.0.lock().context_as(FailureCode::StorageBackendFailed, CANNOT_LOCK)?;
        self.leased(dir, lock)
    }

    pub(crate) fn random(&self) -> u64 {
        u64::from_le_bytes(self.world.random())
    }

    fn leased(&self, dir: &VolumeDir, lock: LockFile) -> Result<Layers> {
        let attachment_epoch = match dir.epoch() {
            // A volume with a damaged epoch cannot be attached, but it can be copied and removed.
            Err(DriverError::Refused(_)) => 0,
            stored @ (Ok(_) | Err(DriverError::Failed(_))) => stored?.number,
        };
        let opener = Opener { attachment_epoch, node: self.node_number()? };
        let lease = Lease::begin(dir.path(), lock, self.random(), opener)
            .context_as(FailureCode::StorageBackendFailed, CANNOT_LOCK)?;
        Ok(self.layers(dir).with_lease(lease))
    }

    /// It is stored, because guests and their locks outlive the agent.
    fn node_number(&self) -> Result<u32> {
        let (mut known, file) = (self.node_number.lock(), self.layout.root().join(NODE_NUMBER));
        if known.is_none() {
            *known = files::read(&file)?;
        }
        if let Some(number) = *known {
            return Ok(number);
        }
        let number = u32::from_le_bytes(self.world.random());
        files::write(&file, &number).context("cannot store the node's number for NFS locks")?;
        Ok(*known.insert(number))
    }
}
