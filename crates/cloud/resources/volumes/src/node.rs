//! Translates a volume's record into its description for a node.

use std::collections::BTreeMap;

use images::DiskFormat;
use node_spec::hardware::Bus;
use node_spec::{ImageFormat, ImageRef};
use proto::agent::v1 as wire;

use crate::volume::VolumeRecord;

/// The node's name for a disk format.
pub fn image_format(format: DiskFormat) -> ImageFormat {
    match format {
        DiskFormat::Raw => ImageFormat::Raw,
        DiskFormat::Qcow2 => ImageFormat::Qcow2,
        DiskFormat::Vmdk => ImageFormat::Vmdk,
        DiskFormat::Vhd => ImageFormat::Vhd,
        DiskFormat::Vhdx => ImageFormat::Vhdx,
        DiskFormat::Vdi => ImageFormat::Vdi,
        DiskFormat::Iso => ImageFormat::Iso,
    }
}

/// The wire representation of a disk format.
pub fn format_on_node(of: DiskFormat) -> wire::ImageFormat {
    image_format(of).into()
}

/// A volume as sent to its node, with its type's I/O limits. `fresh` means that it has no data yet. The caller
/// sets the exporter and the bus of an attachment.
pub fn disk(
    volume: &VolumeRecord,
    limits: BTreeMap<String, u64>,
    fresh: bool,
    (is_root, attachment_epoch): (bool, u64),
) -> node_spec::Volume {
    let image = volume.image.as_ref().map(|image| ImageRef {
        sha256: image.sha256.clone(),
        format: if image.is_streamed { ImageFormat::Backup } else { image_format(image.format) },
        size_bytes: image.size_bytes,
        virtual_size_bytes: image.virtual_bytes,
        packed: image.packed,
    });
    let pool = volume.pool.clone();
    let copy_of = volume.pending_snapshot().filter(|_| fresh);
    let encryption = volume.encryption.as_ref();
    let encryption = encryption
        .map(|settings| node_spec::Encryption { bits: settings.bits, encrypts_source: fresh && settings.is_new });
    node_spec::Volume {
        id: volume.id,
        gib: volume.gib,
        image,
        fresh,
        is_root,
        limits,
        pool,
        attachment_epoch,
        copy_of,
        exporter: None,
        encryption,
        is_read_only: volume.is_read_only(),
        bus: Bus::Virtio,
        is_cdrom: false,
        boot_index: None,
        is_server_disk: volume.is_server_disk(),
        own_disk: None,
        foreign_source: None,
    }
}

/// The description of a volume that is the destination of a copy, outside any attachment.
pub(crate) fn detached_disk(volume: &VolumeRecord, fresh: bool) -> wire::Volume {
    (&disk(volume, BTreeMap::new(), fresh, (false, 0))).into()
}
