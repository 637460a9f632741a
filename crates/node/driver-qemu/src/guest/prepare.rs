//! Creates the parts of a guest before it runs: its record, its image, its disks, its config drive.

use std::collections::BTreeSet;
use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use driver::hardware::Firmware;
use driver::{DriverError, GuestId, GuestSpec, ImageSource, Nic, content_path};
use node_storage::{FREE_BYTES_MIN, space_needed};
use qemu::files::write_atomic;
use qemu::{Result, failed, io_error, refused};

use crate::guest::guests::Guests;
use crate::guest::hardware::HardwareRecord;
use crate::guest::local_disks::LocalDisks;
use crate::guest::{argv, hardware, iso};
use crate::layout::{GuestDir, GuestRecord, PortRecord};
use crate::migration::incoming;
use crate::share::UidLock;

/// The uids under which guests run: no account uses this range.
pub(crate) const USERS_FIRST: u32 = 2_000_000_000;
const USERS: u64 = 100_000_000;
/// How long another agent on the host may take to choose one.
const CHOICE_WAIT_MAX: Duration = Duration::from_secs(5);
const CHOOSE_AGAIN: Duration = Duration::from_millis(5);

impl Guests {
    pub(crate) fn check_disks(&self, spec: &GuestSpec) -> Result<()> {
        let dir = self.layout.guest(spec.id);
        if spec.has_disk() && !dir.disk().try_exists().map_err(|error| io_error("cannot read its root disk", &error))? {
            return Err(refused!(RootDiskLost, "its root disk {} is missing", dir.disk().display()));
        }
        LocalDisks { storage: &self.storage, dir: &dir }.check_present(spec)
    }

    pub(crate) async fn prepare(self: &Arc<Self>, spec: &GuestSpec, images: &dyn ImageSource) -> Result<()> {
        let (dir, spec) = (self.layout.guest(spec.id), &*incoming::effective_spec(spec));
        let cannot = |error: std::io::Error| io_error("cannot prepare the guest", &error);
        std::fs::create_dir_all(dir.path()).map_err(cannot)?;
        if dir.disk().exists() && dir.record()?.is_some_and(|record| record.image != spec.image.sha256) {
            let text = "the guest's disk is based on another image, after a rebuild that failed: rebuild it again";
            return Err(DriverError::Refused(text.into()));
        }
        self.record(&dir, spec).await?;
        self.reserve_devices(spec.id, &spec.assignment).await?;
        // If this does not free enough, the step that runs out of space fails.
        self.storage.ensure_free_space(space_needed(&spec.image).saturating_add(FREE_BYTES_MIN))?;
        let wanted = hardware::wanted(spec)?;
        if let Some(mut recorded) = spec.incoming_migration().map(incoming::hardware_of).transpose()?.flatten() {
            crate::guest::io::profile::adapt(&mut recorded, self.boot_node());
            recorded.write(&dir)?;
        }
        // A guest with a disk and no record was created by an earlier release, and gets its record at its next start.
        if !dir.disk().exists() && HardwareRecord::read(&dir)?.is_none() {
            let fresh = self.fresh_hardware(spec, &wanted).await?;
            hardware::machine::restore(&self.tools, spec, fresh).await?.write(&dir)?;
        }
        if wanted.firmware == Firmware::Uefi && !wanted.security.has_state() {
            hardware::ensure_nvram(&dir)?;
        }
        if let Some(image) = &spec.rescue {
            let base = self.storage.ensure_image(image, images).await?;
            self.storage.img.ensure_overlay(&dir.rescue_disk(), &base, image, 0).await?;
        }
        if spec.opens_image() {
            let base = self.storage.ensure_image(&spec.image, images).await?;
            if spec.has_disk() {
                self.storage.img.ensure_overlay(&dir.disk(), &base, &spec.image, spec.disk_gib).await?;
            }
        } else if spec.is_flat && spec.root_volume().is_none() {
            self.storage.img.ensure_flat(&dir.disk(), &spec.image, spec.disk_gib).await?;
        }
        if !spec.local_disks.is_empty() {
            Box::pin(LocalDisks { storage: &self.storage, dir: &dir }.ensure(spec)).await?;
        }
        for volume in &spec.volumes {
            if let Some(source) = volume.foreign_source.as_ref().filter(|_| volume.fresh) {
                Box::pin(self.storage.copy(self.writer(None), source, volume)).await?;
            }
            self.storage.backend(volume).ensure(volume, images).await?;
        }
        if self.wants_config_drive(spec) {
            let drive = config_drive(spec);
            if std::fs::read(dir.config()).ok().as_ref() != Some(&drive) {
                write_atomic(&dir.config(), &drive).map_err(cannot)?;
            }
        }
        Ok(())
    }

    /// The user of the guest's process, if it has its own.
    pub(crate) fn user(&self, dir: &GuestDir) -> Result<Option<u32>> {
        Ok(dir.record()?.map(|record| record.uid).filter(|_| self.root))
    }

    pub(crate) fn wants_config_drive(&self, spec: &GuestSpec) -> bool {
        let by_image = || hardware::wanted(spec).is_ok_and(|wanted| wanted.config_drive);
        spec.config_drive || !self.net.serves_metadata() || by_image()
    }

    /// Records everything needed to remove the guest, before any of its resources is created.
    pub(crate) async fn record(&self, dir: &GuestDir, spec: &GuestSpec) -> Result<GuestRecord> {
        let _one_at_a_time = self.users.lock().await;
        let before = dir.record()?;
        // A guest keeps its uid. Until a new uid is recorded, no other agent on the host may choose the same.
        let lock = if self.root && before.is_none() { self.lock_uid_allocation().await? } else { None };
        let uid = match &before {
            Some(record) => record.uid,
            None => self.free_user(spec.id)?,
        };
        let device = argv::device(hardware::wanted(spec)?.nic).to_owned();
        let port = |nic: &Nic| PortRecord {
            network: nic.network.to_string(),
            port: nic.port.to_string(),
            mac: nic.mac.clone(),
            mtu: nic.mtu,
            device: device.clone(),
        };
        let ports = spec.nics.iter().map(port).collect();
        let root = spec.root_volume().map(|volume| volume.id.to_string());
        let (name, image) = (spec.name.clone(), spec.image.sha256.clone());
        let record = GuestRecord { version: 1, name, uid, image, root, ports };
        if before.as_ref() != Some(&record) {
            dir.write_record(&record)?;
        }
        drop(lock);
        Ok(record)
    }

    /// Locks out the other agents on the host. An agent that was stopped while holding the lock delays this call until
    /// the timeout.
    pub(crate) async fn lock_uid_allocation(&self) -> Result<Option<File>> {
        let cannot = |error: std::io::Error| io_error("cannot choose a user for the guest", &error);
        let deadline = self.world.now() + CHOICE_WAIT_MAX;
        loop {
            match self.share.try_lock_uid_allocation().map_err(cannot)? {
                UidLock::Acquired(lock) => return Ok(lock),
                UidLock::Busy if self.world.now() < deadline => self.world.sleep(CHOOSE_AGAIN).await,
                UidLock::Busy => {
                    return Err(failed!(
                        "another agent of this machine has been choosing a user for a guest for too long"
                    ));
                }
            }
        }
    }

    pub(crate) fn free_user(&self, guest: GuestId) -> Result<u32> {
        if !self.root {
            return Ok(rustix::process::geteuid().as_raw());
        }
        let mut taken = BTreeSet::new();
        let cannot = |error: std::io::Error| io_error("cannot list the guests", &error);
        let others = self.share.others(&self.layout).map_err(cannot)?;
        for layout in std::iter::once(&self.layout).chain(&others) {
            for other in layout.all_guests().map_err(cannot)? {
                taken.extend(layout.guest(other).record()?.map(|record| record.uid));
            }
        }
        Ok(user_for(guest, &taken))
    }
}

/// A uid that is not in `taken`; usually the same for one guest.
pub(crate) fn user_for(guest: GuestId, taken: &BTreeSet<u32>) -> u32 {
    let (high, low) = guest.as_uuid().as_u64_pair();
    let start = (high ^ low) % USERS;
    (0..USERS)
        .map(|step| USERS_FIRST + u32::try_from((start + step) % USERS).expect("the range is below 2^32"))
        .find(|user| !taken.contains(user))
        .expect("a node has fewer than a hundred million guests")
}

fn config_drive(spec: &GuestSpec) -> Vec<u8> {
    let mut files: Vec<(&str, &[u8])> = vec![
        ("openstack/latest/meta_data.json", spec.meta_data.as_bytes()),
        ("openstack/latest/network_data.json", spec.network_data.as_bytes()),
        // There is no vendor data. Readers request both files, and some warn if they are missing.
        ("openstack/latest/vendor_data.json", b"{}"),
        ("openstack/latest/vendor_data2.json", br#"{"static": {}}"#),
    ];
    if !spec.user_data.is_empty() {
        files.push(("openstack/latest/user_data", &spec.user_data));
    }
    let paths: Vec<String> =
        (0..spec.contents.len()).map(|number| format!("openstack{}", content_path(number))).collect();
    files.extend(paths.iter().zip(&spec.contents).map(|(path, content)| (&**path, &**content)));
    iso::build("config-2", &files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_two_guests_have_one_user() {
        let guest = crate::tests_support::spec().id;
        let first = user_for(guest, &BTreeSet::new());
        let second = user_for(guest, &BTreeSet::from([first]));
        assert!(first >= USERS_FIRST && second >= USERS_FIRST && first != second);
    }

    #[tokio::test]
    async fn guests_of_agents_on_one_host_get_distinct_users() {
        let dir = tempfile::tempdir().unwrap();
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let open = |node: &str| {
            let share = crate::Share { among: Some(dir.path().to_path_buf()), ..crate::Share::default() };
            let mut guests = crate::tests_support::guests(&world, &dir.path().join(node));
            guests.share = share;
            // Choose uids as root does; this test chowns nothing.
            guests.root = true;
            guests
        };
        let (one, two) = (open("node-1"), open("node-2"));
        let spec = crate::tests_support::spec();
        let mut users = BTreeSet::new();
        for guests in [&one, &two, &one] {
            let dir = guests.layout.guest(spec.id);
            std::fs::create_dir_all(dir.path()).unwrap();
            users.insert(guests.record(&dir, &spec).await.unwrap().uid);
        }
        assert_eq!(users.len(), 2, "one stable uid per agent: {users:?}");

        // An agent that was stopped while holding the lock is waited for, and then reported.
        let lock = one.share.try_lock_uid_allocation().unwrap();
        let other = GuestSpec { id: GuestId::random(&world), ..spec };
        let guest_dir = two.layout.guest(other.id);
        std::fs::create_dir_all(guest_dir.path()).unwrap();
        assert!(two.record(&guest_dir, &other).await.unwrap_err().to_string().contains("another agent"));
        drop(lock);
        two.record(&guest_dir, &other).await.unwrap();
    }
}
