//! Applies the disk and vCPU limits of a guest's flavor to its process. Every function is idempotent.
//!
//! A disk is throttled at its device. The throttle node of a volume would slow down migrations and snapshots too, because
//! a mirror reads the top node.

use std::path::Path;

use driver::GuestSpec;
use driver::hardware::FlavorLimits;
use driver::local_disk::LocalDisk;
use qemu::commands::{BlockSetIoThrottle, IoThrottle, QueryBlock, QueryCpusFast};
use qemu::{Cgroups, Context, Drive, Result, Running, failed, files, refused};
use serde::{Deserialize, Serialize};

use crate::layout::GuestDir;

const RECORD: &str = "disk-limits.json";

/// The disk limits of the current run. Format 4.
#[derive(Serialize, Deserialize)]
struct DiskLimits {
    /// The top block nodes of the disks.
    nodes: Vec<String>,
    limits: IoThrottle,
}

/// Records the disk limits of a guest that is about to start. As in Nova, they do not cover its volumes.
pub(crate) fn record_disk_limits(dir: &GuestDir, spec: &GuestSpec) -> Result<()> {
    let flavor = FlavorLimits::of(&spec.hardware);
    let bytes = flavor.disk_bytes();
    let requests = flavor.disk_requests();
    let limits = IoThrottle {
        bps: bytes.total,
        bps_rd: bytes.read,
        bps_wr: bytes.write,
        iops: requests.total,
        iops_rd: requests.read,
        iops_wr: requests.write,
    };
    if limits == IoThrottle::default() {
        return files::remove_synced(&dir.join(RECORD));
    }
    let mut nodes = vec!["disk".to_owned(), "rescue-disk".to_owned()];
    nodes.extend(spec.local_disks.iter().map(LocalDisk::name));
    nodes.extend(spec.volumes.iter().filter(|volume| volume.is_server_disk).map(|volume| Drive(volume.id).top()));
    files::write(&dir.join(RECORD), &DiskLimits { nodes, limits }).context("cannot record the guest's disk limits")
}

/// Gives each of the guest's own disks the recorded limits.
pub(crate) async fn limit_disks(dir: &GuestDir, running: &Running) -> Result<()> {
    let Some(DiskLimits { nodes, limits }) = files::read(&dir.join(RECORD))? else { return Ok(()) };
    for disk in running.execute(QueryBlock).await.context("cannot list the guest's disks")? {
        if let Some(id) = &disk.qdev
            && disk.inserted.is_some_and(|node| nodes.contains(&node.node_name))
        {
            running.execute(BlockSetIoThrottle { id, limits }).await.context("cannot limit the guest's disks")?;
        }
    }
    Ok(())
}

/// Gives each vCPU the flavor's quota.
pub(crate) async fn limit_vcpus(cgroups: &Cgroups, spec: &GuestSpec, running: &Running) -> Result<()> {
    let Some(quota) = FlavorLimits::of(&spec.hardware).cpu_quota() else { return Ok(()) };
    for vcpu in running.execute(QueryCpusFast).await.context("cannot list the vCPUs")? {
        // QEMU is not trusted to name only its own threads.
        if !Path::new(&format!("/proc/{}/task/{}", running.pid(), vcpu.thread_id)).exists() {
            return Err(failed!("QEMU has no thread for vCPU {}", vcpu.cpu_index));
        }
        let limited = cgroups.limit_vcpu(spec.id, &vcpu, quota);
        limited.map_err(|error| refused!(HypervisorStartFailed, "cannot apply quota:cpu_quota: {error}"))?;
    }
    Ok(())
}
