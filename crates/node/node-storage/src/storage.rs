//! The state that all backends share.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use driver::pool::PoolKind;
use driver::{DriverError, Failure, FailureCode, VolumeId};
use qemu::tools::Tools;
use qemu::{Cgroups, Result};
use world::{Mono, World};

use crate::backups::Backups;
use crate::ceph::Ceph;
use crate::ceph::cleanup::PoolTasks;
use crate::encryption::Keys;
use crate::exports::Exports;
use crate::images::Images;
use crate::layers::{Holders, Layers};
use crate::layout::Layout;
use crate::nfs::Shares;
use crate::pools::Pools;
use crate::pressure::DiskPressure;
use crate::qemu_img::QemuImg;
use crate::remote_volume::RemoteLocation;

/// The maximum age of the cached list of full pools.
const FULL_POOLS_AGE_MAX: Duration = Duration::from_secs(15);

/// Lists the hashes of the images that must not be evicted.
pub type ImagesInUse = Box<dyn Fn() -> Result<BTreeSet<String>> + Send + Sync>;

/// The storage of one node.
pub struct NodeStorage {
    pub(crate) world: World,
    /// Its files.
    pub layout: Layout,
    /// The disk image tool.
    pub img: QemuImg,
    /// The image cache.
    pub images: Images,
    /// The Ceph client, if this node has one.
    pub ceph: Option<Ceph>,
    /// The configured pools.
    pub pools: Arc<Pools>,
    pub(crate) shares: Arc<Shares>,
    pub(crate) pool_tasks: Arc<PoolTasks>,
    /// The running backups.
    pub backups: Backups,
    /// The keys of encrypted volumes.
    pub keys: Keys,
    /// The data of local volumes.
    pub layers: Arc<Layers>,
    /// The background merges end when this is dropped.
    merges: std::sync::OnceLock<tokio::sync::oneshot::Sender<()>>,
    /// The NBD exports of local volumes.
    pub exports: Arc<Exports>,
    /// Whether the agent may change the host's network settings: only a node with its own networks does.
    pub(crate) manages_host_network: bool,
    pub(crate) images_in_use: ImagesInUse,
    /// The sum of all reservations of disk space.
    pub(crate) reserved_bytes: AtomicU64,
    /// The report about a lack of space on the node's disk.
    pub pressure: Arc<DiskPressure>,
    /// The full pools, and the time of the query.
    full_pools: tokio::sync::Mutex<Option<(Mono, BTreeSet<String>)>>,
}

impl NodeStorage {
    /// Opens the storage in `layout`, without Ceph.
    pub fn open(
        world: &World,
        layout: &Layout,
        tools: &Tools,
        cgroups: &Cgroups,
        manages_host_network: bool,
        images_in_use: ImagesInUse,
    ) -> std::io::Result<NodeStorage> {
        let root = rustix::process::geteuid().is_root();
        let layers = Arc::new(Layers::new(world, layout.volumes(), tools));
        let pools = Arc::new(Pools::open(world, layout));
        Ok(NodeStorage {
            world: world.clone(),
            layout: layout.clone(),
            img: QemuImg::of(tools),
            images: Images::open(layout, tools)?,
            ceph: None,
            shares: Arc::new(Shares::new(world, layout, tools, &pools)),
            pools,
            pool_tasks: PoolTasks::new(world),
            backups: Backups::default(),
            keys: Keys::open(root),
            exports: Arc::new(Exports::new(world, layout, &layers, tools, cgroups, root)),
            layers,
            merges: <_>::default(),
            manages_host_network,
            images_in_use,
            reserved_bytes: 0.into(),
            pressure: Arc::new(DiskPressure::new(world, layout.root())),
            full_pools: <_>::default(),
        })
    }

    /// Starts the background merges of the layers of local volumes and of those in NFS pools, unless they run already.
    pub fn start_merges(&self, holders: Holders, holders_in_pools: Holders) {
        self.shares.start_maintenance(holders_in_pools);
        let (sender, dropped) = tokio::sync::oneshot::channel();
        if self.merges.set(sender).is_err() {
            return;
        }
        let merges = Box::pin(Arc::clone(&self.layers).maintain(holders));
        self.world.spawn("volume merges", async move {
            tokio::select! {
                biased;
                _ = dropped => {}
                () = merges => {}
            }
        });
    }

    /// The Ceph client, or the error for a node that has none or must not use it.
    pub fn ceph(&self) -> Result<&Ceph> {
        self.pools.check_permitted()?;
        self.ceph.as_ref().ok_or_else(|| {
            let text = "volumes in pools need the packages ceph-common and qemu-block-extra, which this node lacks";
            DriverError::Refused(Failure::new(FailureCode::StorageBackendFailed, text))
        })
    }

    /// The first full Ceph pool among those of these attached volumes. The cluster is queried once for all callers.
    pub async fn full_pool_of(&self, volumes: Vec<VolumeId>) -> Option<String> {
        let pool = |volume| match self.layout.remote_volume(volume).ok()??.location {
            RemoteLocation::Pool(pool) => Some(pool).filter(|pool| PoolKind::of(pool) == PoolKind::Ceph),
            RemoteLocation::Export { .. } => None,
        };
        let pools: Vec<String> = volumes.into_iter().filter_map(pool).collect();
        if pools.is_empty() {
            return None;
        }
        let mut known = self.full_pools.lock().await;
        if known.as_ref().is_none_or(|(at, _)| self.world.now().since(*at) >= FULL_POOLS_AGE_MAX) {
            let before = known.take().map(|(_, full)| full).unwrap_or_default();
            // If the cluster does not answer, keep the previous result.
            let full = self.ceph().ok()?.full_pools().await.unwrap_or(before);
            *known = Some((self.world.now(), full));
        }
        pools
            .into_iter()
            .find(|pool| known.as_ref().is_some_and(|(_, full)| full.contains(driver::pool::display_name(pool))))
    }
}
