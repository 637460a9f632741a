//! Retains the disks of a destroyed guest for the recycle bin, and reuses or erases them.
//!
//! One rename moves the guest's directory out of `guests`, and another moves it back. So no disk is copied, a crash leaves
//! it in exactly one location, and the code that finds, starts and removes guests never sees retained files.
//!
//! The disks of a server that continues with new ones are retained under another id, and return as a separate guest.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use driver::local_disk::{FileSystem, LocalDisk};
use driver::{GuestId, GuestSpec};
use qemu::commands::{GuestFsfreezeFreeze, GuestPing};
use qemu::files::{remove_synced, rename_synced};
use qemu::{Context, Result, Running};

use crate::agent_channel::AgentChannel;
use crate::guest::firmware;
use crate::guest::guests::Guests;
use crate::guest::hardware::HardwareRecord;
use crate::guest::local_disks::LocalDisks;
use crate::layout::{GuestDir, GuestRecord, local_disk_files};

/// A guest can delay its deletion by at most these times: without a responding guest agent, and with one. A busy
/// guest responds late, and has the most unwritten data.
const PING_TIMEOUT: Duration = Duration::from_secs(2);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// Destroys a guest, and retains its lasting files as `owner`. It writes no file, so it succeeds on a full disk.
pub(crate) async fn retain(guests: &Arc<Guests>, guest: GuestId, owner: GuestId) -> Result<()> {
    const CANNOT: &str = "cannot retain the guest's disks";
    if let Some(running) = guests.find_running(guest).await? {
        let _best_effort = guests.world.timeout(FLUSH_TIMEOUT, flush_file_systems(&running)).await;
    }
    guests.release(guest).await?;
    let dir = guests.layout.guest(guest);
    if !dir.path().try_exists().context(CANNOT)? {
        return Ok(());
    }
    HardwareRecord::volumes_in(&dir)?.into_iter().for_each(|volume| guests.storage.keys.forget(volume));
    dir.remove_except(|path| is_lasting(&dir, path)).context(CANNOT)?;
    let retained = guests.layout.retained_guest(owner);
    if owner == guest {
        // A guest that was built again without its retained files has superseded them.
        retained.remove().context(CANNOT)?;
    } else if list_data_disks(&dir).context(CANNOT)?.is_empty() {
        return dir.remove().context(CANNOT);
    }
    rename_synced(dir.path(), retained.path()).context(CANNOT)
}

/// Moves the disks of a stopped guest that is being rebuilt to the retained files of `owner`.
///
/// It replaces no file there, because a repeated rebuild finds the new disks in the guest's directory.
pub(crate) fn set_aside(guests: &Guests, guest: GuestId, owner: GuestId) -> Result<()> {
    const CANNOT: &str = "cannot retain the guest's previous disks";
    let dir = guests.layout.guest(guest);
    let retained = guests.layout.retained_guest(owner);
    let Some(record) = dir.record()? else { return Ok(()) };
    let disks = list_data_disks(&dir).context(CANNOT)?;
    if !disks.is_empty() && retained.record()?.is_none() {
        std::fs::create_dir_all(retained.path()).context(CANNOT)?;
        std::fs::File::open(guests.layout.retained()).and_then(|parent| parent.sync_all()).context(CANNOT)?;
        firmware::copy_state(&dir, &retained)?;
        if let Some(hardware) = HardwareRecord::read(&dir)? {
            hardware.write(&retained)?;
        }
        // It marks the copies as complete, and protects the base image from eviction.
        retained.write_record(&record)?;
    }
    for disk in disks {
        let target = retained.path().join(disk.file_name().unwrap_or_default());
        if !target.try_exists().context(CANNOT)? {
            rename_synced(&disk, &target).context(CANNOT)?;
        }
    }
    Ok(())
}

/// The root disk and the ephemeral disks that `dir` has.
fn list_data_disks(dir: &GuestDir) -> std::io::Result<Vec<PathBuf>> {
    let mut disks = local_disk_files(dir.path())?;
    disks.retain(|file| is_lasting(dir, file) && file.file_stem().is_some_and(|stem| stem != FileSystem::Swap.name()));
    if dir.disk().try_exists()? {
        disks.push(dir.disk());
    }
    Ok(disks)
}

/// Makes a guest with a guest agent write its page cache to its disks. It ends next, and needs no thaw.
async fn flush_file_systems(running: &Running) {
    if let Ok(mut channel) = AgentChannel::connect(running).await
        && channel.call(GuestPing, PING_TIMEOUT).await.is_some()
    {
        let _best_effort = channel.call(GuestFsfreezeFreeze, FLUSH_TIMEOUT).await;
    }
}

/// Whether a restored guest needs this entry of its directory. The others describe a process, a claim or an unfinished
/// action. Saved memory is among those, because the guest's volumes may change while it is deleted.
fn is_lasting(dir: &GuestDir, path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    [dir.disk(), dir.hardware(), dir.nvram()].iter().any(|file| file == path)
        || name.strip_suffix(".qcow2").is_some_and(LocalDisk::is_name)
        || name.starts_with("firmware")
        || name.starts_with("console.log")
}

/// Makes the retained files those of a stopped guest, unless the guest exists.
pub(crate) async fn reuse(guests: &Guests, spec: &GuestSpec) -> Result<()> {
    const CANNOT: &str = "cannot reuse the guest's retained disks";
    let retained = guests.layout.retained_guest(spec.id);
    let dir = guests.layout.guest(spec.id);
    if dir.path().try_exists().context(CANNOT)? {
        return Ok(());
    }
    if !spec.has_disk() && !spec.local_disks.is_empty() {
        // A guest that had lost its directory has left no files, but its boot volume is intact.
        std::fs::create_dir_all(retained.path()).context(CANNOT)?;
    } else if !retained.path().try_exists().context(CANNOT)? {
        return Ok(());
    }
    if spec.has_blank_disk() && !retained.disk().try_exists().context(CANNOT)? {
        // Only ephemeral disks were retained. The records describe the original's root disk, so they change first.
        remove_synced(&retained.hardware())?;
        if let Some(record) = retained.record()? {
            retained.write_record(&GuestRecord { image: spec.image.sha256.clone(), root: None, ..record })?;
        }
        guests.storage.img.ensure_flat(&retained.disk(), &spec.image, spec.disk_gib).await?;
    }
    // An ephemeral disk that the guest had lost must not make its other disks unreachable.
    LocalDisks { storage: &guests.storage, dir: &retained }.ensure(spec).await?;
    // Its former volumes, ports and uid may belong to other guests by now, and its next removal would release them.
    if let Some(mut hardware) = HardwareRecord::read(&retained)? {
        hardware.retain_volumes(|id| spec.volumes.iter().any(|volume| volume.id == id));
        hardware.retain_nics(|port| spec.nics.iter().any(|nic| nic.port == port));
        hardware.write(&retained)?;
    }
    let _one_at_a_time = guests.users.lock().await;
    let _other_agents = guests.lock_uid_allocation().await?;
    if let Some(record) = retained.record()? {
        retained.write_record(&GuestRecord { uid: guests.free_user(spec.id)?, ports: Vec::new(), ..record })?;
    }
    rename_synced(retained.path(), dir.path()).context(CANNOT)
}

/// Erases the retained files of a guest.
pub(crate) fn erase(guests: &Guests, guest: GuestId) -> Result<()> {
    const CANNOT: &str = "cannot erase the guest's retained disks";
    guests.layout.retained_guest(guest).remove().context(CANNOT)?;
    // The cell forgets the disks next, so they must not return after a power failure.
    std::fs::File::open(guests.layout.retained()).and_then(|dir| dir.sync_all()).context(CANNOT)?;
    guests.storage.pressure.note_erasure();
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use driver::hardware::Bus;
    use driver::{DiskChange, FailureCode, ObservedState, Run, Volume, VolumeId};

    use super::*;
    use crate::tests_support::{halting_guest, in_agent, rerun_in_namespaces, volume};

    #[test]
    fn repeated_rebuild_retains_the_first_disk() {
        let name = "guest::retained::tests::repeated_rebuild_retains_the_first_disk";
        if rerun_in_namespaces(name, "--mount", "mount -t tmpfs none /mnt") {
            return;
        }
        let (spec, image) = halting_guest();
        in_agent(Path::new("/mnt"), async |guests| {
            let read_inode = |guest| guests.layout.guest(guest).disk().metadata().unwrap().ino();
            let copy = GuestSpec { id: GuestId::random(&guests.world), ..spec.clone() };
            guests.prepare(&spec, &image).await.unwrap();
            let inode = read_inode(spec.id);
            for _ in 0..2 {
                guests.reconfigure(&spec, &DiskChange::Rebuild(None), Some(copy.id), &image).await.unwrap();
                guests.prepare(&spec, &image).await.unwrap();
            }
            // The retained files lack this disk.
            let lost = LocalDisk { number: 0, mib: 8, file_system: FileSystem::Ext2, bus: Bus::Virtio };
            let copy = GuestSpec { local_disks: vec![lost], ..copy };
            reuse(&guests, &copy).await.unwrap();
            guests.check_disks(&copy).unwrap();
            guests.prepare(&copy, &image).await.unwrap();
            assert_eq!(read_inode(copy.id), inode);
            assert_ne!(read_inode(spec.id), inode);

            std::fs::remove_file(guests.layout.guest(spec.id).disk()).unwrap();
            retain(&guests, spec.id, GuestId::random(&guests.world)).await.unwrap();
            assert_eq!(guests.layout.all_retained().unwrap(), [], "a guest without disks leaves nothing");
        });
    }

    #[test]
    fn retained_disk_boots_again_until_it_is_erased() {
        let name = "guest::retained::tests::retained_disk_boots_again_until_it_is_erased";
        if rerun_in_namespaces(name, "--mount", "mount -t tmpfs none /mnt") {
            return;
        }
        let home = Path::new("/mnt");
        let (spec, image) = halting_guest();
        let read_inode = |guests: &Guests| guests.layout.guest(spec.id).disk().metadata().unwrap().ino();
        let mut inode = 0;
        in_agent(home, async |guests| {
            guests.prepare(&spec, &image).await.unwrap();
            guests.run(&spec, Run(1)).await.unwrap();
            inode = read_inode(&guests);
            assert_eq!(guests.has_unused_disks(), Ok(false));
            std::fs::write(guests.layout.guest(spec.id).pre_resize_disk(), "outdated").unwrap();
            retain(&guests, spec.id, spec.id).await.unwrap();
        });
        in_agent(home, async |guests| {
            retain(&guests, spec.id, spec.id).await.unwrap();
            guests.remove(spec.id).await.unwrap();
            let inventory = guests.inventory().await.unwrap();
            assert_eq!((inventory.guests.len(), inventory.retained), (0, vec![spec.id]));
            assert_eq!(guests.has_unused_disks(), Ok(true));
            assert_eq!(guests.storage.ensure_free_space(u64::MAX), Ok(false));
            assert!(guests.layout.storage.base(&spec.image).exists(), "its base image is not evicted");

            for _ in 0..2 {
                reuse(&guests, &spec).await.unwrap();
            }
            guests.prepare(&spec, &image).await.unwrap();
            guests.run(&spec, Run(2)).await.unwrap();
            assert_eq!(guests.find().await.unwrap()[0].observed, ObservedState::Running(Run(2)));
            assert_eq!(read_inode(&guests), inode);
            assert!(!guests.layout.guest(spec.id).pre_resize_disk().exists());

            retain(&guests, spec.id, spec.id).await.unwrap();
            erase(&guests, spec.id).unwrap();
            reuse(&guests, &spec).await.unwrap();
            assert_eq!(guests.check_disks(&spec).unwrap_err().failure().code(), FailureCode::RootDiskLost);
            assert_eq!(guests.layout.all_retained().unwrap(), []);

            // With a boot volume, only the ephemeral disk is lost.
            let root = Volume { is_root: true, ..volume(VolumeId::random(&guests.world)) };
            let lost = LocalDisk { number: 0, mib: 8, file_system: FileSystem::Ext2, bus: Bus::Virtio };
            let spec = GuestSpec { volumes: vec![root], local_disks: vec![lost], ..spec.clone() };
            reuse(&guests, &spec).await.unwrap();
            guests.check_disks(&spec).unwrap();
        });
    }
}
