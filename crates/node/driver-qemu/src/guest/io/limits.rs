//! The cgroup limits of a guest, from its devices. They only stop a runaway process, so each allowance is generous.

use driver::pool::PoolKind;
use driver::{GuestSpec, Hardware, Volume};
use qemu::accel::Accel;
use qemu::backing::{LAYER_CACHE_BYTES, LOWER_LAYERS_MAX};
use qemu::{Limits, l2_cache_bytes};

use crate::guest::hardware::io_profile::NIC_QUEUES_MAX;

/// The I/O thread with its own pool of 64 threads or 128 `io_uring` workers, 16 multifd channels with their TLS
/// handshakes, memory preallocation, and a TPM.
const BASE_THREADS: u64 = 256;
/// The buffers and sockets of multifd, the L2 cache of the base image, and a TPM.
const BASE_MIB: u64 = 192;
/// QEMU creates a Ceph client with 15 threads for each volume, and aborts if it cannot create a thread.
const CEPH_THREADS: u64 = 24;
/// The write-back cache and the messages of a Ceph client.
const CEPH_MIB: u64 = 96;
/// Connection threads of an NBD client or of a mirror.
const VOLUME_THREADS: u64 = 2;
/// Requests in flight, the bounce buffers of LUKS, and the buffer of a mirror.
const VOLUME_MIB: u64 = 32;
/// The L2 caches of the other layers of a volume.
const LAYERS_MIB: u64 = LOWER_LAYERS_MAX as u64 * (LAYER_CACHE_BYTES >> 20);
/// Packets in flight in one queue pair.
const QUEUE_MIB: u64 = 4;

/// The limits of a guest. `volume`: one that is about to be hot-plugged, and may be missing in `spec`.
pub(crate) fn of(spec: &GuestSpec, volume: Option<&Volume>, accel: Accel) -> Limits {
    let cache_mib = |bytes: u64| l2_cache_bytes(bytes) >> 20;
    let disk_bytes = spec.disk_gib.saturating_mul(1 << 30).max(spec.image.virtual_size_bytes);
    // One vhost-net thread for each queue pair.
    let queues = spec.nics.len() as u64 * u64::from(spec.vcpus.min(NIC_QUEUES_MAX.into()));
    let mut limits = Limits::of(spec.vcpus, spec.memory_mib, accel)
        .plus(BASE_THREADS + queues, BASE_MIB + cache_mib(disk_bytes) + queues * QUEUE_MIB);
    // A guest with invalid properties does not start.
    let wanted = Hardware::from_properties(&spec.hardware).unwrap_or_default();
    limits = limits.plus(0, wanted.devices.video_mib);
    if let Some(shares) = wanted.limits.cpu_shares() {
        limits = limits.with_cpu_shares(shares);
    }
    for disk in &spec.local_disks {
        limits = limits.plus(VOLUME_THREADS, VOLUME_MIB + cache_mib(disk.bytes()));
    }
    let added = volume.filter(|volume| spec.volumes.iter().all(|had| had.id != volume.id));
    for volume in spec.volumes.iter().chain(added) {
        limits = limits.plus(VOLUME_THREADS, VOLUME_MIB);
        limits = match volume.pool_kind() {
            Some(PoolKind::Ceph) => limits.plus(CEPH_THREADS, CEPH_MIB),
            // The top layer and the largest lower one have full caches.
            Some(PoolKind::Nfs | PoolKind::Unknown) | None => {
                limits.plus(0, 2 * cache_mib(volume.gib.saturating_mul(1 << 30)) + LAYERS_MIB)
            }
        };
    }
    limits
}
