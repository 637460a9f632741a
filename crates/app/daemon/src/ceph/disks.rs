//! The host's whole disks, and whether each is empty. Device names change, so a disk is known by its serial number.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use proto::operator::v1::HostDisk;
use serde::Deserialize;

use super::{CephError, osd, programs};

const BYTES_MIN: u64 = 2 << 30;
/// Precedes the OSD's UUID at the start of its disk.
const LABEL: &[u8] = b"bluestore block device\n";
/// Ceph 19 has copies of the label at these offsets, in GiB.
const LABEL_OFFSETS: [u64; 5] = [0, 1, 10, 100, 1000];

/// A device as `lsblk` lists it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Device {
    name: String,
    #[serde(rename = "type")]
    kind: String,
    size: u64,
    ro: bool,
    model: Option<String>,
    serial: Option<String>,
    wwn: Option<String>,
    /// Its partitions and holders.
    children: Vec<Device>,
}

#[derive(Deserialize)]
struct Listing {
    blockdevices: Vec<Device>,
}

fn list_devices() -> Result<Vec<Device>, CephError> {
    let output =
        programs::run("lsblk", &["--json", "--bytes", "--paths", "--output", "NAME,TYPE,SIZE,RO,MODEL,SERIAL,WWN"])?;
    let mut devices = programs::parse::<Listing>("lsblk", &output)?.blockdevices;
    // These are in memory, or on the network: perhaps in this very cluster.
    let is_virtual = |name: &str| {
        ["/dev/zram", "/dev/ram", "/dev/nbd", "/dev/rbd", "/dev/drbd", "/dev/zd"].iter().any(|it| name.starts_with(it))
    };
    devices.retain(|device| {
        let is_disk = device.kind == "disk" || (device.kind == "loop" && !device.ro);
        is_disk && device.size > 0 && !is_virtual(&device.name) && Path::new(&device.name).exists()
    });
    Ok(devices)
}

impl Device {
    fn find_serial(&self) -> String {
        let sys = Path::new("/sys/block").join(self.name.trim_start_matches("/dev/"));
        let read = |file: &str| std::fs::read_to_string(sys.join(file)).ok();
        let slot = sys
            .join("device")
            .canonicalize()
            .ok()
            .map(|path| path.display().to_string().replace("/sys/devices/", "slot:"));
        let candidates = [self.serial.clone(), read("serial"), self.wwn.clone(), read("loop/backing_file"), slot];
        let mut candidates = candidates.into_iter().flatten().map(|text| text.trim().to_owned());
        candidates.find(|text| !text.is_empty()).unwrap_or_else(|| self.name.clone())
    }

    fn find_holder(&self) -> Option<&str> {
        self.children
            .iter()
            .find_map(|child| if child.kind == "part" { child.find_holder() } else { Some(&child.name) })
    }

    /// Why it cannot even be wiped.
    fn check_unused(&self) -> Result<File, String> {
        if self.ro {
            return Err("is read-only".to_owned());
        }
        if let Some(holder) = self.find_holder() {
            return Err(format!("is used by {holder}"));
        }
        // The kernel refuses this for a device or a partition that is mounted, or is swap.
        File::options().read(true).custom_flags(libc::O_EXCL).open(&self.name).map_err(|error| {
            match error.raw_os_error() {
                Some(libc::EBUSY) => "is in use".to_owned(),
                _ => format!("cannot be read: {error}"),
            }
        })
    }

    fn check_empty(&self) -> Result<(), String> {
        self.check_unused()?;
        if !self.children.is_empty() {
            return Err("has partitions".to_owned());
        }
        // It probes the device itself. The database of udev may be outdated.
        let found = programs::run("wipefs", &["--no-act", "--noheadings", "--output", "TYPE", &self.name]);
        if let Some(signature) = found.map_err(|error| format!("cannot be read: {error}"))?.lines().next() {
            return Err(format!("has the signature {}", signature.trim()));
        }
        if self.size < BYTES_MIN {
            return Err(format!("has less than {} GiB", BYTES_MIN >> 30));
        }
        Ok(())
    }
}

/// The UUID of the OSD on a device, of any cluster.
pub fn read_label(path: &str) -> Option<String> {
    let mut start = [0; LABEL.len() + 36];
    File::open(path).ok()?.read_exact(&mut start).ok()?;
    String::from_utf8(start.strip_prefix(LABEL)?.to_vec()).ok()
}

/// The devices that have the OSD with this UUID.
pub(super) fn find_labelled(uuid: &str) -> Result<Vec<String>, CephError> {
    let paths = list_devices()?.into_iter().map(|device| device.name);
    Ok(paths.filter(|path| read_label(path).as_deref() == Some(uuid)).collect())
}

pub fn list() -> Result<Vec<HostDisk>, CephError> {
    let own = osd::list();
    let describe = |device: &Device| {
        let osd = read_label(&device.name).filter(|uuid| own.iter().any(|osd| osd.uuid == *uuid));
        // An exclusive open, however short, would make the start of its OSD fail.
        let refusal = if osd.is_some() { Some("is part of the pool".to_owned()) } else { device.check_empty().err() };
        let model = device.model.as_deref().map(str::trim).filter(|model| !model.is_empty());
        HostDisk {
            path: device.name.clone(),
            model: model.unwrap_or(&device.kind).to_owned(),
            serial: device.find_serial(),
            bytes: device.size,
            refusal: refusal.unwrap_or_default(),
            osd: osd.unwrap_or_default(),
        }
    };
    let mut disks: Vec<HostDisk> = list_devices()?.iter().map(describe).collect();
    refuse_ambiguous(&mut disks);
    Ok(disks)
}

/// Two devices with one serial number may be two paths to one disk.
fn refuse_ambiguous(disks: &mut [HostDisk]) {
    let serials: Vec<String> = disks.iter().map(|disk| disk.serial.clone()).collect();
    for disk in disks.iter_mut().filter(|disk| disk.refusal.is_empty()) {
        if serials.iter().filter(|serial| **serial == disk.serial).count() > 1 {
            "has the same serial number as another disk".clone_into(&mut disk.refusal);
        }
    }
}

/// Removes the partitions and signatures of an unused disk, if it still has this serial number.
pub fn wipe(disk: &HostDisk) -> Result<(), CephError> {
    let device = list_devices()?.into_iter().find(|it| it.name == disk.path && it.find_serial() == disk.serial);
    let device = device.ok_or_else(|| CephError::NoDisk(disk.serial.clone()))?;
    device.check_unused().map_err(|refusal| CephError::DiskRefused { path: disk.path.clone(), refusal })?;
    for path in device.children.iter().map(|child| &child.name).filter(|path| Path::new(path).exists()) {
        programs::run("wipefs", &["--all", path])?;
    }
    programs::run("wipefs", &["--all", &disk.path])?;
    let erase_labels = || {
        let file = File::options().write(true).custom_flags(libc::O_EXCL).open(&disk.path)?;
        for offset in LABEL_OFFSETS.into_iter().map(|gib| gib << 30).filter(|offset| offset + 4096 <= disk.bytes) {
            file.write_all_at(&[0; 4096], offset)?;
        }
        file.sync_all()
    };
    erase_labels().map_err(CephError::of_file(&disk.path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holder_of_a_partition_is_found() {
        let listed = r#"{"name": "/dev/sdb", "type": "disk", "size": 9, "ro": false, "model": null, "children": [
            {"name": "/dev/sdb1", "type": "part"},
            {"name": "/dev/sdb2", "type": "part", "children": [{"name": "/dev/mapper/vg-home", "type": "lvm"}]}]}"#;
        let device: Device = serde_json::from_str(listed).unwrap();
        assert_eq!(device.check_empty(), Err("is used by /dev/mapper/vg-home".to_owned()));
    }

    #[test]
    fn disks_with_one_serial_number_are_refused() {
        let mut disks = ["A", "B", "A"].map(|serial| HostDisk { serial: serial.into(), ..HostDisk::default() });
        refuse_ambiguous(&mut disks);
        assert_eq!(disks.map(|disk| disk.refusal.is_empty()), [false, true, false]);
    }
}
