//! Creates the parts of a guest before it runs: its record, its image, its disks, its config drive.

use std::collections::BTreeSet;
use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use driver::hardware::Firmware;
use driver::{DriverError, GuestId, GuestSpec, ImageSource, Nic, content_path};

use crate::guests::Guests;
use crate::hardware::{self, Kept};
use crate::images::{FREE_BYTES_MIN, room_for};
use crate::iso;
use crate::layout::{GuestDir, GuestRecord, PortRecord, failed, write_whole};
use crate::share::Choice;
use crate::{argv, arrive};

/// The users under which guests run: no account has such a number.
pub(crate) const USERS_FIRST: u32 = 2_000_000_000;
const USERS: u64 = 100_000_000;
/// How long another agent of the machine may take to choose one.
const CHOICE_WAIT_MAX: Duration = Duration::from_secs(5);
const CHOOSE_AGAIN: Duration = Duration::from_millis(5);

impl Guests {
    pub(crate) async fn prepare(
        self: &Arc<Self>,
        spec: &GuestSpec,
        images: &dyn ImageSource,
    ) -> Result<(), DriverError> {
        let (dir, spec) = (self.layout.guest(spec.id), &*arrive::as_run(spec));
        let cannot = |error: std::io::Error| failed("cannot prepare the guest", &error);
        std::fs::create_dir_all(dir.path()).map_err(cannot)?;
        if dir.disk().exists() && dir.record()?.is_some_and(|record| record.image != spec.image.sha256) {
            let text = "the guest's disk was made of another image, by a rebuild that failed: rebuild it again";
            return Err(DriverError::Refused(text.into()));
        }
        self.record(&dir, spec).await?;
        // If this is not enough, what does not fit says so.
        self.make_room(room_for(&spec.image).saturating_add(FREE_BYTES_MIN))?;
        let wanted = hardware::wanted(spec)?;
        if let Some(kept) = spec.arrival().map(arrive::hardware_of).transpose()?.flatten() {
            kept.write(&dir)?;
        }
        // One that has a disk and no record was made by an earlier release, and gets its record at its next start.
        if !dir.disk().exists() && Kept::read(&dir)?.is_none() {
            Kept::fresh(&self.tools, &wanted, &self.processor).await?.write(&dir)?;
        }
        if wanted.firmware == Firmware::Uefi {
            hardware::ensure_nvram(&dir)?;
        }
        if let Some(image) = &spec.rescue {
            let base = self.images.ensure(image, images, &self.tools).await?;
            self.tools.ensure_overlay(&dir.rescue_disk(), &base, image, 0).await?;
        }
        if spec.is_flat {
            self.tools.ensure_flat(&dir.disk(), &spec.image, spec.disk_gib).await?;
        } else if spec.has_disk() {
            let base = self.images.ensure(&spec.image, images, &self.tools).await?;
            self.tools.ensure_overlay(&dir.disk(), &base, &spec.image, spec.disk_gib).await?;
        }
        for volume in &spec.volumes {
            self.ensure_data(volume, images).await?;
        }
        if self.wants_config_drive(spec) {
            let drive = config_drive(spec);
            if std::fs::read(dir.config()).ok().as_ref() != Some(&drive) {
                write_whole(&dir.config(), &drive).map_err(cannot)?;
            }
        }
        Ok(())
    }

    pub(crate) fn wants_config_drive(&self, spec: &GuestSpec) -> bool {
        let by_image = || hardware::wanted(spec).is_ok_and(|wanted| wanted.config_drive);
        spec.config_drive || !self.net.serves_metadata() || by_image()
    }

    /// Writes down what taking the guest away will need, before anything of it is made.
    pub(crate) async fn record(&self, dir: &GuestDir, spec: &GuestSpec) -> Result<GuestRecord, DriverError> {
        let _one_at_a_time = self.users.lock().await;
        let before = dir.record()?;
        // A guest keeps its user. Until a new one is recorded, no other agent of the machine may choose the same.
        let held = if self.root && before.is_none() { self.choose_alone().await? } else { None };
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
        drop(held);
        Ok(record)
    }

    /// Holds off the other agents of the machine. One that was stopped while it chose holds us up, but not for ever.
    async fn choose_alone(&self) -> Result<Option<File>, DriverError> {
        let cannot = |error: std::io::Error| failed("cannot choose a user for the guest", &error);
        let deadline = self.world.now() + CHOICE_WAIT_MAX;
        loop {
            match self.share.choose_alone().map_err(cannot)? {
                Choice::Ours(held) => return Ok(held),
                Choice::Theirs if self.world.now() < deadline => self.world.sleep(CHOOSE_AGAIN).await,
                Choice::Theirs => {
                    return Err(DriverError::Failed(
                        "another agent of this machine has been choosing a user for a guest for too long".into(),
                    ));
                }
            }
        }
    }

    fn free_user(&self, guest: GuestId) -> Result<u32, DriverError> {
        if !self.root {
            return Ok(rustix::process::geteuid().as_raw());
        }
        let mut taken = BTreeSet::new();
        let cannot = |error: std::io::Error| failed("cannot list the guests", &error);
        let others = self.share.others(&self.layout).map_err(cannot)?;
        for layout in std::iter::once(&self.layout).chain(&others) {
            for other in layout.all_guests().map_err(cannot)? {
                taken.extend(layout.guest(other).record()?.map(|record| record.uid));
            }
        }
        Ok(user_for(guest, &taken))
    }
}

/// A user that no guest in `taken` has; for one guest mostly the same.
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
        // An operator has nothing to add. Readers ask for both, and some warn if they are not there.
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
    async fn nor_have_guests_of_several_agents_on_a_machine() {
        let dir = tempfile::tempdir().unwrap();
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let open = |node: &str| {
            let share = crate::Share { among: Some(dir.path().to_path_buf()), ..crate::Share::default() };
            let config = crate::Config { share, ..crate::tests_support::config(&dir.path().join(node)) };
            let net = crate::net::open(&world, &config.networking).unwrap();
            let mut guests = Guests::open(world.clone(), config, net, (0, 0, 0)).unwrap();
            // Users are chosen as root does; nothing is given to them here.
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
        assert_eq!(users.len(), 2, "one each, and it keeps it: {users:?}");

        // Another that was stopped while it chose is waited for, and then it is said so.
        let held = one.share.choose_alone().unwrap();
        let other = GuestSpec { id: GuestId::random(&world), ..spec };
        let place = two.layout.guest(other.id);
        std::fs::create_dir_all(place.path()).unwrap();
        assert!(two.record(&place, &other).await.unwrap_err().to_string().contains("another agent"));
        drop(held);
        two.record(&place, &other).await.unwrap();
    }
}
