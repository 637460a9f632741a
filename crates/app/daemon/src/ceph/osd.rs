//! The OSDs of this host: BlueStore on a whole disk, without LVM.
//!
//! An OSD uses a device node of its own, which each start points to the disk with its label. So neither a new device name nor
//! udev's ownership of the usual node affects it.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use proto::operator::v1::CreateOsdRequest;
use rustix::fs::{CWD, FileType, Mode};

use super::{CephError, conf, disks, programs};

const PARENT: &str = "/var/lib/ceph/osd";
/// Written before the disk is changed, so that an interrupted format is recognized as ours.
const UUID_FILE: &str = "mainstay-uuid";
/// Ceph writes it when the format is complete.
const READY_FILE: &str = "ready";

#[derive(Clone, Debug)]
pub struct LocalOsd {
    pub id: u32,
    pub uuid: String,
}

fn locate(id: u32) -> String {
    format!("{PARENT}/ceph-{id}")
}

fn name_unit(id: u32) -> String {
    format!("mainstay-ceph-osd@{id}.service")
}

fn name_node(id: u32) -> String {
    format!("/dev/mainstay-osd-{id}")
}

/// The OSDs that Mainstay has created here.
pub fn list() -> Vec<LocalOsd> {
    let read = |entry: std::fs::DirEntry| {
        let id = entry.file_name().to_str()?.strip_prefix("ceph-")?.parse().ok()?;
        Some(LocalOsd { id, uuid: std::fs::read_to_string(entry.path().join(UUID_FILE)).ok()? })
    };
    std::fs::read_dir(PARENT).into_iter().flatten().flatten().filter_map(read).collect()
}

/// Formats the disk if it is still empty, and starts its OSD.
pub fn create(request: &CreateOsdRequest) -> Result<(), CephError> {
    let CreateOsdRequest { id, uuid, key, .. } = request;
    let planned = request.disk.as_ref().ok_or(CephError::Invalid("disk"))?;
    uuid.parse::<world::ids::uuid::Uuid>().map_err(|_| CephError::Invalid("UUID"))?;
    conf::read()?.ok_or(CephError::NotManaged)?;
    let dir = locate(*id);
    let own = list().into_iter().find(|osd| osd.id == *id);
    let has_files =
        std::fs::read_dir(&dir).is_ok_and(|mut files| files.any(|it| it.is_ok_and(|it| it.file_name() == "keyring")));
    if own.as_ref().map_or(has_files, |own| own.uuid != *uuid) {
        return Err(CephError::StaleOsd(*id));
    }
    let mut present = disks::list()?.into_iter();
    let disk = present.find(|disk| disk.serial == planned.serial && disk.bytes == planned.bytes);
    let disk = disk.ok_or_else(|| CephError::NoDisk(planned.serial.clone()))?;
    let is_begun = disk.osd == *uuid;
    if !is_begun && !disk.refusal.is_empty() {
        return Err(CephError::DiskRefused { path: disk.path, refusal: disk.refusal });
    }
    if !is_begun || !Path::new(&dir).join(READY_FILE).exists() {
        programs::disable(&name_unit(*id))?;
        if is_begun {
            disks::wipe(&disk)?;
        }
        programs::run("rm", &["-rf", &dir])?;
        conf::write_file(&format!("{dir}/{UUID_FILE}"), uuid, 0o644)?;
        conf::write_keyring(&format!("{dir}/keyring"), &format!("osd.{id}"), key)?;
        programs::run("ln", &["--symbolic", &name_node(*id), &format!("{dir}/block")])?;
        programs::give_to_ceph(&dir)?;
        point_node(*id, &disk.path)?;
        let as_ceph = ["--setuser", "ceph", "--setgroup", "ceph"];
        programs::run(
            "ceph-osd",
            &[&["--mkfs", "--no-mon-config", "--id", &id.to_string(), "--osd-uuid", uuid], &as_ceph[..]].concat(),
        )?;
    }
    programs::enable(&name_unit(*id))
}

fn point_node(id: u32, device: &str) -> Result<(), CephError> {
    let node = name_node(id);
    let number = std::fs::metadata(device).map_err(CephError::of_file(device))?.rdev();
    programs::run("rm", &["-f", &node])?;
    let created = rustix::fs::mknodat(CWD, &node, FileType::BlockDevice, Mode::RUSR | Mode::WUSR, number);
    created.map_err(|error| CephError::of_file(&node)(error.into()))?;
    programs::give_to_ceph(&node)
}

/// Finds the disk of an OSD. Its unit calls this before each start.
pub fn attach_disk(id: u32) -> Result<(), CephError> {
    let missing = || CephError::NoDisk(format!("with the label of osd.{id}"));
    let osd = list().into_iter().find(|osd| osd.id == id).ok_or_else(missing)?;
    match &disks::find_labelled(&osd.uuid)?[..] {
        [] => Err(missing()),
        [only] => point_node(id, only),
        [first, other, ..] => Err(CephError::DiskRefused {
            path: first.clone(),
            refusal: format!("has the same label as {other}. Remove the copy"),
        }),
    }
}

/// Stops an OSD and removes its directory. Its disk retains the data until it is wiped.
pub fn remove(uuid: &str) -> Result<(), CephError> {
    for osd in list().into_iter().filter(|osd| osd.uuid == uuid) {
        programs::disable(&name_unit(osd.id))?;
        programs::run("rm", &["-rf", &name_node(osd.id), &locate(osd.id)])?;
    }
    Ok(())
}

/// Starts the complete OSDs, or restarts them at the address that their units have now.
pub fn start_all(restarts: bool) -> Result<(), CephError> {
    for osd in list().into_iter().filter(|osd| Path::new(&locate(osd.id)).join(READY_FILE).exists()) {
        let unit = name_unit(osd.id);
        programs::run("systemctl", &["enable", "--no-reload", &unit])?;
        // One whose disk is dead must not stop the others.
        programs::run("systemctl", &[if restarts { "restart" } else { "start" }, "--no-block", &unit])?;
    }
    Ok(())
}
