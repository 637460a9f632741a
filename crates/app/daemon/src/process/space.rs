//! Connects each store engine to the monitor of the store's size.

mod etcd;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use config::{Settings, keys};
use proto::store::v1::GetDiskSpaceResponse;
use store::View;
use store::tally::Usage;
use store_admin::space::{Backend, Capacity, Disk, Monitor};
use store_remote::RemoteStore;
use world::World;

pub use etcd::EtcdBackend;

/// The embedded store in this process, by the path of its file.
pub struct LocalBackend(pub PathBuf);

/// The embedded store in another process.
pub struct RemoteBackend(pub RemoteStore);

/// Refuses creates while the store is full.
struct CreateCheck(Arc<Monitor>);

/// Measures the disk of the embedded store at `path`.
pub fn disk_space(path: &Path) -> std::io::Result<GetDiskSpaceResponse> {
    let disk = rustix::fs::statvfs(path)?;
    // Some file systems do not report their size.
    if disk.f_blocks == 0 {
        return Err(std::io::ErrorKind::Unsupported.into());
    }
    Ok(GetDiskSpaceResponse {
        total_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
        free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
        file_bytes: std::fs::metadata(path)?.len(),
    })
}

fn capacity(disk: GetDiskSpaceResponse) -> Capacity {
    Capacity::Disk(Disk { total: disk.total_bytes, free: disk.free_bytes, file: disk.file_bytes })
}

#[async_trait]
impl Backend for LocalBackend {
    async fn measure(&self) -> Option<Capacity> {
        disk_space(&self.0).ok().map(capacity)
    }
}

#[async_trait]
impl Backend for RemoteBackend {
    async fn measure(&self) -> Option<Capacity> {
        self.0.disk_space().await.ok().map(capacity)
    }
}

impl records::limits::SpaceCheck for CreateCheck {
    fn refusal(&self, stored: Usage) -> Option<String> {
        self.0.refuse_create(stored)
    }
}

/// Applies the size limit to the creates that `limits` checks.
pub fn enforce(
    world: &World,
    monitor: &Arc<Monitor>,
    view: &Arc<View>,
    settings: &Arc<Settings>,
    limits: &records::limits::RecordLimits,
) {
    monitor.attach(view);
    let configured = Arc::clone(monitor);
    settings.follow(world, move |settings| configured.set_limit(settings.get(&keys::STORE_SIZE_LIMIT) << 20));
    limits.set_space_check(Arc::new(CreateCheck(Arc::clone(monitor))));
}
