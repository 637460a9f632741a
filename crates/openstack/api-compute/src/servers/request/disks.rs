//! Block device mappings of a new server: its local disks, and volumes. Errors name the unsupported field.

use api::body::{Any, Count, LenientBool, OrBlank, OrNull, Text, UnsupportedMember};
use api::{Fault, Microversion};
use node_spec::hardware::Bus;
use node_spec::local_disk::FileSystem;
use servers::{BlankDiskRequest, DiskRequest, VolumeRequest, VolumeSource};
use volumes::GIB_MAX;

use crate::body_types::Tag;
use crate::fault::invalid;

api::body! {
    /// A block device mapping: the boot image on local disk, an ephemeral or swap disk, or a volume.
    pub(crate) struct Disk {
        /// The id of the image or the volume.
        "uuid" => id: OrBlank<Text<1, 255>>,
        /// Legacy form of an image id.
        "image_id" => old_image: OrBlank<Text<1, 255>>,
        /// Legacy form of a volume id.
        "volume_id" => old_volume: OrBlank<Text<1, 255>>,
        /// `image`, `volume`, `snapshot` (of a volume), or `blank`.
        "source_type" => source: OrBlank<Text<1, 32>>,
        /// `volume`, or `local` for the boot image and for ephemeral and swap disks.
        "destination_type" => target: OrBlank<Text<1, 32>>,
        /// Its position in the boot order, from 0. Null or -1: the server does not boot from it.
        "boot_index" => boot_index: OrNull<Count<-1, 1000>>,
        /// Whether a volume is deleted with the server. A local disk always is.
        "delete_on_termination" => goes_with_server: OrBlank<LenientBool>,
        /// Reported back, but has no effect: the guest OS chooses the name.
        "device_name" => name: OrBlank<Text<1, 255>>,
        /// `virtio`, `scsi`, `sata`, `ide` or `usb`. Overrides the image property `hw_disk_bus`.
        "disk_bus" => bus: OrBlank<Text<1, 255>>,
        /// `disk` or `cdrom`.
        "device_type" => kind: OrBlank<Text<1, 255>>,
        /// The device tag by which the guest identifies the disk. In 2.32, and since 2.42.
        "tag" => tag: OrBlank<Tag>,
        /// The format of a blank local disk, such as `ext4` or `swap`. Has no effect on other disks, as in Nova.
        "guest_format" => guest_format: OrBlank<Text<1, 255>>,
        /// The size in GiB; for swap in MiB.
        "volume_size" => volume_size: OrBlank<Any>,
        /// The name or id of a new volume's type.
        "volume_type" => volume_type: OrBlank<Text<1, 255>>,
        /// Legacy form of a snapshot id.
        "snapshot_id" => old_snapshot: OrBlank<Text<1, 255>>,
        /// Must be false.
        "no_device" => none: OrBlank<LenientBool>,
        "virtual_name" => _virtual_name: UnsupportedMember,
        "connection_info" => _connection: UnsupportedMember,
    }
}

api::body! {
    /// A block device mapping in the older form: a volume, a copy of a snapshot, or an ephemeral or swap disk.
    pub(crate) struct LegacyDisk {
        "volume_id" => volume: OrBlank<Text<1, 255>>,
        "snapshot_id" => snapshot: OrBlank<Text<1, 255>>,
        /// `swap`, or `ephemeral` and a number.
        "virtual_name" => virtual_name: OrBlank<Text<1, 255>>,
        /// `vda` is the boot disk. Otherwise the guest OS chooses the name.
        "device_name" => name: OrBlank<Text<1, 255>>,
        /// The size in GiB; for swap in MiB.
        "volume_size" => volume_size: OrBlank<Any>,
        /// Whether a volume is deleted with the server.
        "delete_on_termination" => goes_with_server: OrBlank<LenientBool>,
        /// Must be false.
        "no_device" => none: OrBlank<LenientBool>,
        "connection_info" => _connection: UnsupportedMember,
    }
}

/// The mappings of a request in the current form. A request may use either form, but not both.
pub(super) fn unify(disks: Vec<Disk>, legacy: Vec<LegacyDisk>) -> Result<Vec<Disk>, Fault> {
    if legacy.is_empty() {
        return Ok(disks);
    }
    if !disks.is_empty() {
        return Err(invalid_mapping("use either block_device_mapping or block_device_mapping_v2."));
    }
    legacy.into_iter().map(from_legacy).collect()
}

fn from_legacy(old: LegacyDisk) -> Result<Disk, Fault> {
    let is_ephemeral = |name: &str| name.strip_prefix("ephemeral").is_some_and(|number| number.parse::<u32>().is_ok());
    let is_swap = old.virtual_name.as_deref() == Some("swap");
    let is_local = is_swap || old.virtual_name.as_deref().is_some_and(is_ephemeral);
    let (source, id) = match (old.snapshot, old.volume) {
        _ if is_local || old.none == Some(true) => ("blank", None),
        (Some(snapshot), _) => ("snapshot", Some(snapshot)),
        (None, Some(volume)) => ("volume", Some(volume)),
        (None, None) => {
            return Err(invalid_mapping(
                "it needs a volume_id, a snapshot_id, or the virtual_name swap or ephemeral0.",
            ));
        }
    };
    let is_root = !is_local && matches!(old.name.as_deref(), Some("vda" | "/dev/vda"));
    Ok(Disk {
        id,
        old_image: None,
        old_volume: None,
        old_snapshot: None,
        source: Some(source.to_owned()),
        target: Some(if is_local { "local" } else { "volume" }.to_owned()),
        boot_index: is_root.then_some(0),
        goes_with_server: old.goes_with_server,
        name: old.name,
        bus: None,
        kind: None,
        tag: None,
        guest_format: is_swap.then(|| "swap".to_owned()),
        volume_size: old.volume_size,
        volume_type: None,
        none: old.none,
        _virtual_name: (),
        _connection: (),
    })
}

/// All disks of a new server.
#[derive(Default)]
pub(super) struct Disks {
    /// The image of the local disk, if the mapping names one.
    pub(super) image: Option<String>,
    /// The other options of the local disk.
    pub(super) local: DiskRequest,
    pub(super) volumes: Vec<VolumeRequest>,
}

impl Disks {
    pub(super) fn boots_from_volume(&self) -> bool {
        self.volumes.iter().any(|volume| volume.is_root)
    }

    /// Adds `image` as a CD-ROM if the root volume is a new, empty one, and no other disk can boot.
    pub(super) fn add_installer(&mut self, image: String) {
        let is_blank = |volume: &VolumeRequest| matches!(volume.source, VolumeSource::New { image: None, .. });
        if self.volumes.iter().all(|volume| is_blank(volume) || (!volume.is_root && volume.boot_index.is_none())) {
            self.volumes.push(VolumeRequest {
                source: VolumeSource::New { image: Some(image), gib: 0, volume_type: None },
                is_root: false,
                is_cdrom: true,
                boot_index: Some(self.next_boot_index()),
                delete_on_termination: true,
                tag: None,
                device: None,
                bus: None,
            });
        }
    }

    fn next_boot_index(&self) -> u16 {
        self.volumes.iter().filter_map(|volume| volume.boot_index).max().unwrap_or(0) + 1
    }

    /// If a CD-ROM boots first, makes the next disk in the boot order the root volume.
    fn choose_root_after_cdrom(&mut self) -> Result<(), Fault> {
        if self.volumes.iter().all(|volume| volume.boot_index != Some(0)) {
            return Ok(());
        }
        let last = self.next_boot_index();
        let disks = self.volumes.iter_mut().filter(|volume| !volume.is_cdrom);
        let root = disks.min_by_key(|volume| volume.boot_index.unwrap_or(last));
        let root =
            root.ok_or_else(|| invalid_mapping("a server that boots from a CD-ROM volume needs a disk volume."))?;
        (root.is_root, root.boot_index) = (true, root.boot_index.or(Some(last)));
        Ok(())
    }
}

fn invalid_mapping(why: &str) -> Fault {
    Fault::bad_request(format!("Block Device Mapping is Invalid: {why}"))
}

pub(super) fn read(disks: Vec<Disk>, version: Microversion) -> Result<Disks, Fault> {
    let mut all = Disks::default();
    if disks.iter().filter(|disk| disk.boot_index == Some(0)).count() > 1 {
        return Err(invalid_mapping("a server can have only one boot disk."));
    }
    let mut indexes = std::collections::BTreeSet::new();
    for disk in disks {
        check(&disk, version)?;
        let (is_cdrom, boot_index) = (is_cdrom(&disk)?, disk.boot_index.and_then(|index| u16::try_from(index).ok()));
        if let Some(index) = boot_index.filter(|index| !indexes.insert(*index)) {
            return Err(invalid_mapping(&format!("two disks have the boot_index {index}.")));
        }
        let source = match (&disk.source, &disk.old_volume, &disk.old_image) {
            (Some(source), ..) => source.clone(),
            (None, Some(_), _) => "volume".to_owned(),
            (None, None, _) if disk.old_snapshot.is_some() => "snapshot".to_owned(),
            (None, None, _) if disk.id.is_some() || disk.old_image.is_some() => "image".to_owned(),
            (None, None, _) => "blank".to_owned(),
        };
        let old = [&disk.old_image, &disk.old_volume, &disk.old_snapshot].into_iter().flatten().next();
        let id = disk.id.clone().or_else(|| old.cloned());
        let is_local = match disk.target.as_deref() {
            Some("local") => true,
            Some("volume") => false,
            Some(other) => return Err(invalid("destination_type", other, "It must be local or volume")),
            None => source != "volume" && source != "snapshot",
        };
        let source = match (source.as_str(), id) {
            ("image", Some(image)) if is_local && (boot_index == Some(0) || !is_cdrom) => {
                set_local_disk(&mut all, disk, image, is_cdrom)?;
                continue;
            }
            ("volume", Some(volume)) if !is_local => VolumeSource::Existing(volume),
            ("image", Some(image)) => {
                let gib = if is_cdrom && disk.volume_size.is_none() { 0 } else { size(&disk)? };
                VolumeSource::New { image: Some(image), gib, volume_type: disk.volume_type.clone() }
            }
            ("blank", _) if is_cdrom => return Err(invalid("device_type", "cdrom", "A CD-ROM cannot be blank")),
            ("blank", _) if !is_local => {
                VolumeSource::New { image: None, gib: size(&disk)?, volume_type: disk.volume_type.clone() }
            }
            ("blank", _) => {
                all.local.blank.push(blank_disk(disk)?);
                continue;
            }
            ("snapshot", Some(id)) if !is_local => {
                let gib = disk.volume_size.is_some().then(|| size(&disk)).transpose()?;
                VolumeSource::Snapshot { id, gib, volume_type: disk.volume_type.clone() }
            }
            ("image" | "volume" | "snapshot", None) => {
                return Err(invalid_mapping("an image, volume or snapshot source requires a uuid."));
            }
            (..) => {
                return Err(invalid_mapping("this combination of source_type and destination_type is not supported."));
            }
        };
        let is_root = boot_index == Some(0) && !is_cdrom;
        all.volumes.push(VolumeRequest {
            source,
            is_root,
            is_cdrom,
            boot_index: boot_index.filter(|_| !is_root),
            // A local CD-ROM beside another boot disk becomes a volume.
            delete_on_termination: is_local || disk.goes_with_server.unwrap_or(false),
            tag: disk.tag,
            device: disk.name,
            bus: disk.bus,
        });
    }
    all.choose_root_after_cdrom()?;
    Ok(all)
}

/// Records the mapping of the local disk.
fn set_local_disk(all: &mut Disks, disk: Disk, image: String, is_cdrom: bool) -> Result<(), Fault> {
    if disk.boot_index != Some(0) {
        return Err(invalid_mapping("a local disk from an image must be the boot disk."));
    }
    let (gib, blank) = (local_size(&disk)?, std::mem::take(&mut all.local.blank));
    (all.image, all.local) =
        (Some(image), DiskRequest { copied_from: None, tag: disk.tag, bus: disk.bus, gib, is_cdrom, blank });
    Ok(())
}

/// The mapping of an ephemeral or swap disk.
fn blank_disk(disk: Disk) -> Result<BlankDiskRequest, Fault> {
    if disk.boot_index.is_some_and(|index| index >= 0) {
        return Err(invalid_mapping("a server cannot boot from a blank local disk. Use the boot_index -1."));
    }
    let format = |name: &str| FileSystem::parse(name).map_err(|why| invalid("guest_format", name, &why));
    let bus = |name: &str| Bus::parse("disk_bus", name).map_err(|why| invalid_mapping(&format!("{why}.")));
    Ok(BlankDiskRequest {
        size: local_size(&disk)?,
        file_system: disk.guest_format.as_deref().map(format).transpose()?,
        bus: disk.bus.as_deref().map(bus).transpose()?,
        tag: disk.tag,
    })
}

/// The size of a local disk, if its mapping names one. Rejects the options of volumes.
fn local_size(disk: &Disk) -> Result<Option<u64>, Fault> {
    if let Some(kind) = &disk.volume_type {
        return Err(invalid("volume_type", kind, "The disk is not a volume"));
    }
    let is_named = disk.volume_size.as_ref().is_some_and(|size| size.as_u64() != Some(0));
    is_named.then(|| size(disk)).transpose()
}

fn is_cdrom(disk: &Disk) -> Result<bool, Fault> {
    match disk.kind.as_deref().map(str::trim) {
        Some(kind) if kind.eq_ignore_ascii_case("cdrom") => Ok(true),
        Some(kind) if !kind.eq_ignore_ascii_case("disk") => {
            Err(invalid("device_type", kind, "It must be disk or cdrom"))
        }
        Some(_) | None => Ok(false),
    }
}

/// Rejects options that no disk supports.
fn check(disk: &Disk, version: Microversion) -> Result<(), Fault> {
    if disk.none == Some(true) {
        return Err(invalid("no_device", true, "A server cannot be without its disk"));
    }
    match disk.tag.as_ref().filter(|_| !is_tagged(version)) {
        Some(tag) => Err(unexpected_tag(tag)),
        None => Ok(()),
    }
}

/// The size of a new volume in GiB, which clients send as a number or a string.
fn size(disk: &Disk) -> Result<u64, Fault> {
    let Some(size) = &disk.volume_size else {
        return Err(invalid_mapping("a volume created with the server needs a volume_size."));
    };
    let gib = size.as_str().map_or_else(|| size.as_u64(), |text| text.trim().parse().ok());
    gib.filter(|gib| (1..=GIB_MAX).contains(gib))
        .ok_or_else(|| invalid("volume_size", size, "It must be a whole number of GiB, or of MiB for swap"))
}

/// Whether disks can have tags. Nova dropped them between these microversions.
fn is_tagged(version: Microversion) -> bool {
    version == Microversion(2, 32) || version.at_least(2, 42)
}

/// The error for a tag in a microversion that does not support it.
pub(super) fn unexpected_tag(tag: &str) -> Fault {
    invalid("tag", tag, "Additional properties are not allowed ('tag' was unexpected)")
}
