//! Block device mappings of a new server: the local image-backed disk, and volumes. Errors name the unsupported field.

use api::body::{Any, Count, LenientBool, OrBlank, OrNull, Text};
use api::{Fault, Microversion};
use servers::{DiskRequest, VolumeRequest, VolumeSource};
use volumes::GIB_MAX;

use crate::body_types::Tag;
use crate::fault::invalid;

api::body! {
    /// A block device mapping: the boot image on local disk, or a volume.
    pub(crate) struct Disk {
        /// The id of the image or the volume.
        "uuid" => id: OrBlank<Text<1, 255>>,
        /// Legacy form of an image id.
        "image_id" => old_image: OrBlank<Text<1, 255>>,
        /// Legacy form of a volume id.
        "volume_id" => old_volume: OrBlank<Text<1, 255>>,
        /// `image`, `volume`, `snapshot` (of a volume), or `blank` for an empty volume.
        "source_type" => source: OrBlank<Text<1, 32>>,
        /// `volume`, or `local` for the boot image.
        "destination_type" => target: OrBlank<Text<1, 32>>,
        /// 0: the server boots from it.
        "boot_index" => boot_index: OrNull<Count<-1, 1000>>,
        /// Whether a volume is deleted with the server. A local disk always is.
        "delete_on_termination" => goes_with_server: OrBlank<LenientBool>,
        /// Reported back, but has no effect: the guest OS chooses the name.
        "device_name" => name: OrBlank<Text<1, 255>>,
        /// `virtio` or `scsi`; for the boot disk also `sata`, `ide` or `usb`. Overrides the image property `hw_disk_bus`.
        "disk_bus" => bus: OrBlank<Text<1, 255>>,
        /// Only `disk`.
        "device_type" => kind: OrBlank<Text<1, 255>>,
        /// The device tag by which the guest identifies the disk. In 2.32, and since 2.42.
        "tag" => tag: OrBlank<Tag>,
        /// Must be null.
        "guest_format" => guest_format: OrBlank<Any>,
        /// The size of a new volume in GiB.
        "volume_size" => volume_size: OrBlank<Any>,
        /// The name or id of a new volume's type.
        "volume_type" => volume_type: OrBlank<Text<1, 255>>,
        /// Legacy form of a snapshot id.
        "snapshot_id" => old_snapshot: OrBlank<Text<1, 255>>,
        /// Must be false.
        "no_device" => none: OrBlank<LenientBool>,
    }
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
}

fn invalid_mapping(why: &str) -> Fault {
    Fault::bad_request(format!("Block Device Mapping is Invalid: {why}"))
}

pub(super) fn read(disks: Vec<Disk>, version: Microversion) -> Result<Disks, Fault> {
    let mut all = Disks::default();
    if disks.iter().filter(|disk| disk.boot_index == Some(0)).count() > 1 {
        return Err(invalid_mapping("a server can have only one boot disk."));
    }
    for disk in disks {
        check(&disk, version)?;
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
            Some(target) => target == "local",
            None => source != "volume" && source != "snapshot",
        };
        let source = match (source.as_str(), id) {
            ("image", Some(image)) if is_local => {
                set_local_disk(&mut all, disk, image)?;
                continue;
            }
            ("volume", Some(volume)) if !is_local => VolumeSource::Existing(volume),
            ("image", Some(image)) => {
                VolumeSource::New { image: Some(image), gib: size(&disk)?, volume_type: disk.volume_type.clone() }
            }
            ("blank", _) if !is_local => {
                VolumeSource::New { image: None, gib: size(&disk)?, volume_type: disk.volume_type.clone() }
            }
            ("blank", _) => return Err(invalid_mapping("blank local disks are not supported; use a volume.")),
            ("snapshot", Some(id)) if !is_local => {
                let gib = disk.volume_size.is_some().then(|| size(&disk)).transpose()?;
                VolumeSource::Snapshot { id, gib }
            }
            ("image" | "volume" | "snapshot", None) => {
                return Err(invalid_mapping("an image, volume or snapshot source requires a uuid."));
            }
            (..) => {
                return Err(invalid_mapping("this combination of source_type and destination_type is not supported."));
            }
        };
        all.volumes.push(VolumeRequest {
            source,
            is_root: disk.boot_index == Some(0),
            delete_on_termination: disk.goes_with_server.unwrap_or(false),
            tag: disk.tag,
            device: disk.name,
            bus: disk.bus,
        });
    }
    Ok(all)
}

/// Records the mapping of the local disk.
fn set_local_disk(all: &mut Disks, disk: Disk, image: String) -> Result<(), Fault> {
    if disk.boot_index != Some(0) {
        return Err(invalid_mapping("a local disk from an image must be the boot disk."));
    }
    if let Some(size) = disk.volume_size {
        return Err(invalid("volume_size", size, "The flavor determines the size of the disk"));
    }
    if let Some(kind) = disk.volume_type {
        return Err(invalid("volume_type", kind, "The disk is not a volume"));
    }
    (all.image, all.local) = (Some(image), DiskRequest { tag: disk.tag, bus: disk.bus });
    Ok(())
}

/// Rejects options that no disk supports.
fn check(disk: &Disk, version: Microversion) -> Result<(), Fault> {
    if let Some(value) = &disk.guest_format {
        return Err(invalid("guest_format", value, "Disks have the format of their images, or none"));
    }
    if let Some(kind) = disk.kind.as_ref().filter(|kind| !kind.trim().eq_ignore_ascii_case("disk")) {
        return Err(invalid(
            "device_type",
            kind,
            "Only the device type disk is supported. For a CD-ROM, boot from an ISO image",
        ));
    }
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
        .ok_or_else(|| invalid("volume_size", size, "It must be a number of GiB"))
}

/// Whether disks can have tags. Nova dropped them between these microversions.
fn is_tagged(version: Microversion) -> bool {
    version == Microversion(2, 32) || version.at_least(2, 42)
}

/// The error for a tag in a microversion that does not support it.
pub(super) fn unexpected_tag(tag: &str) -> Fault {
    invalid("tag", tag, "Additional properties are not allowed ('tag' was unexpected)")
}
