//! A real guest that boots from a SCSI volume and has 40 more.

use driver::hardware::Bus;
use driver::{Hypervisor, Run, Storage, Volume};
use driver_qemu::{Networking, QemuDriver};

use super::volumes::{GRACE, existing, fresh};
use super::{Cleanup, File, describe, open, spec, tiny, wait_for_console};

/// At each change, prints the number and total GiB of the guest's SCSI disks, and the serial number of unit 40.
const WATCHER: &[u8] = br#"#!/bin/sh
cat > /var/watch <<'SCRIPT'
while sleep 1; do
    sizes=$(cat /sys/block/sd*/size | awk '{ gib += $1 / 2097152 } END { print NR " disks, " gib " GiB" }')
    now="$sizes, $(tail -c 36 /sys/class/scsi_disk/*:0:0:40/device/vpd_pg80)."
    [ "$now" = "$before" ] || echo "$now" > /dev/ttyS0
    before=$now
done
SCRIPT
echo '::once:/bin/sh /var/watch' >> /etc/inittab
sync
sh /var/watch < /dev/null > /dev/null 2>&1 &
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forty_scsi_volumes_keep_their_addresses() {
    let dir = tempfile::tempdir().unwrap();
    let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
    let source = File(tiny());
    let (mut spec, network) = spec(&world, describe(&source.0));
    let guest = spec.id;
    let _cleanup = Cleanup(guest);
    let scsi = || Volume { bus: Bus::Scsi, ..fresh(&world, 1) };
    let root = Volume { is_root: true, image: Some(spec.image.clone()), ..scsi() };
    let volumes: Vec<Volume> = (0..40).map(|_| scsi()).collect();
    (spec.user_data, spec.volumes) = (WATCHER.to_vec(), vec![root.clone()]);
    let agent = open(&world, dir.path(), Networking::User).await;
    agent.driver().network.ensure_network(&network).await.unwrap();
    agent.ensure_prepared(&spec, &source).await.unwrap();
    agent.ensure_running(&spec, Run(1)).await.unwrap();
    let says = async |agent: &QemuDriver, line: &str| wait_for_console(&world, agent, guest, line).await;
    says(&agent, "1 disks, 1 GiB, .").await;

    // The first volume brings the controller.
    for volume in &volumes {
        agent.ensure_attached(&spec, volume, &source).await.unwrap();
    }
    let last = volumes[39].id;
    says(&agent, &format!("41 disks, 41 GiB, {last}.")).await;
    agent.ensure_size(Some(guest), &volumes[2].location(), 3).await.unwrap();
    says(&agent, &format!("41 disks, 43 GiB, {last}.")).await;
    agent.ensure_detached(guest, volumes[0].id, GRACE).await.unwrap();
    agent.ensure_detached(guest, volumes[1].id, None).await.unwrap();
    says(&agent, &format!("39 disks, 41 GiB, {last}.")).await;

    // At the next start, the last volume is still unit 40.
    agent.ensure_detached(guest, volumes[2].id, GRACE).await.unwrap();
    agent.ensure_stopped(guest, None).await.unwrap();
    spec.volumes = [&root].into_iter().chain(&volumes[4..]).map(existing).collect();
    agent.ensure_running(&spec, Run(2)).await.unwrap();
    says(&agent, &format!("37 disks, 37 GiB, {last}.")).await;
    agent.ensure_stopped(guest, None).await.unwrap();
}
