//! The root disk of a new image-backed server: the options of its mapping, and its location.
//!
//! With `server.root_disk_pool` the disk is a hidden boot volume, so the workflows handle it like any volume in a pool.
//! The server still has its image, and is image-backed in the API.

use auth::Caller;
use images::DiskFormat;
use node_spec::Hardware;
use store::{Reader, Record, Txn};
use telemetry::Cx;
use volumes::{Attachment, AttachmentId, NewServerDisk, Phase, VolumeId};

use super::request::DiskRequest;
use crate::accept::error::AcceptError;
use crate::flavor::Flavor;
use crate::server::{Content, Server};
use crate::volume::{bus, cdrom};

const GIB: u64 = 1 << 30;

/// `content` with the options of its mapping, and with its location.
pub(super) fn resolve(
    reader: &Reader<'_>,
    request: &DiskRequest,
    flavor: &Flavor,
    mut content: Content,
) -> Result<Content, AcceptError> {
    let invalid = |why: String| Err(AcceptError::Invalid(format!("Block Device Mapping is Invalid: {why}.")));
    let is_iso = content.format == DiskFormat::Iso;
    let gib = if flavor.disk_gib == 0 { content.virtual_bytes.div_ceil(GIB).max(1) } else { flavor.disk_gib };
    if let Some(requested) = request.gib.filter(|requested| *requested > gib) {
        return invalid(format!(
            "the volume_size {requested} exceeds the flavor's root disk of {gib} GiB. Choose a larger flavor, or the \
             destination_type volume"
        ));
    }
    if request.is_cdrom && !is_iso {
        return invalid("a local disk with the device_type cdrom needs an image with the disk format iso".to_owned());
    }
    if request.is_cdrom && request.bus.is_some() {
        let hardware = Hardware::from_properties(&content.hardware).unwrap_or_default();
        let bus = cdrom::choose_bus(bus::parse(request.bus.as_deref())?, &hardware)?;
        content.hardware.insert(cdrom::PROPERTY.to_owned(), bus.word().to_owned());
    }
    // A boot volume cannot have the image as a CD beside it.
    Ok(Content { is_in_pool: !is_iso && config::pools::root_disk_pool(reader).is_some(), ..content })
}

/// Adds to `txn` the hidden volume of a server whose root disk is in a pool.
pub(super) fn assign(
    cx: &Cx,
    reader: &Reader<'_>,
    caller: &Caller,
    server: &Server,
    txn: &mut Txn,
) -> Result<(), AcceptError> {
    let Some(pool) = server.content.is_in_pool.then(|| config::pools::root_disk_pool(reader)).flatten() else {
        return Ok(());
    };
    let new = NewServerDisk { image: &server.content.image, gib: server.flavor.disk_gib, pool };
    let volume = volumes::new_server_disk(reader, txn, caller, new, (VolumeId::random(cx.world()), server.created))?;
    let attachment = Attachment {
        volume: volume.id,
        id: AttachmentId::random(cx.world()),
        server: server.id.guest(),
        phase: Phase::Attaching,
        delete_on_termination: true,
        tag: None,
        device: bus::root_device(server).to_owned(),
        bus: bus::of_root(&server.content.hardware),
        is_root: true,
        is_cdrom: false,
        boot_index: None,
        since: server.created,
        is_new: true,
        is_fresh: false,
        is_spared: false,
        own_disk: None,
        export: None,
        attachment_epoch: 0,
    };
    txn.create(attachment.key(), attachment.encode());
    Ok(())
}
