//! The volumes that a new server comes with: what is asked for is there or is made, and is the server's from the start.

use std::collections::BTreeMap;

use identity::Caller;
use images::Image;
use placement::Node;
use store::{Reader, Record, Txn};
use telemetry::Cx;
use volumes::{Attachment, AttachmentId, CopyOf, NewVolume, Phase, Shelf, Volume, VolumeId};

use super::copies::{complete, copied};
use super::request::{VolumeRequest, VolumeSource};
use super::volumes::{device, free_volume, own};
use super::{AcceptError, NewServer};
use crate::server::Server;

/// What comes with a server is placed together with it: one transaction has room for so many.
const VOLUMES_MAX: usize = 8;

/// Refuses what cannot be, whatever the state of the cell.
pub(super) fn check(new: &NewServer) -> Result<(), AcceptError> {
    if new.volumes.len() > VOLUMES_MAX {
        return Err(AcceptError::Invalid(format!("A server can be made with at most {VOLUMES_MAX} volumes.")));
    }
    let is_there = |volume: &VolumeRequest| matches!(volume.source, VolumeSource::There(_));
    if new.max_count > 1 && new.volumes.iter().any(is_there) {
        return Err(AcceptError::Invalid("Cannot attach one or more volumes to multiple instances".into()));
    }
    Ok(())
}

/// What is said of the disk that a server boots from, if that is a volume.
pub(super) fn root_properties(
    reader: &Reader<'_>,
    caller: &Caller,
    root: &VolumeRequest,
) -> Result<BTreeMap<String, String>, AcceptError> {
    match &root.source {
        VolumeSource::There(id) => {
            let (volume, _) = volumes::visible(reader, caller, id)?.ok_or_else(|| lacking(id))?;
            if !volume.bootable {
                return Err(AcceptError::Invalid(format!("Block Device {id} is not bootable.")));
            }
            Ok(volume.system())
        }
        VolumeSource::Snapshot { id, .. } => {
            let snapshot = volumes::visible_in(reader, caller, (Shelf::Snapshots, id))?;
            let (snapshot, _) = snapshot.ok_or_else(|| lacking_snapshot(id))?;
            if !snapshot.bootable {
                return Err(AcceptError::Invalid(format!("Block Device {id} is not bootable.")));
            }
            Ok(snapshot.system())
        }
        VolumeSource::New { image: Some(image), .. } => {
            // What may not be seen, or is not there, is refused where the volume is made.
            let id: Option<images::ImageId> = image.parse().ok();
            let found = id.map(|id| reader.get::<Image>(&id)).transpose()?.flatten();
            Ok(found.map(|(image, _)| image.properties).unwrap_or_default())
        }
        VolumeSource::New { image: None, .. } => Err(AcceptError::Invalid(
            "Block Device Mapping is Invalid: a server cannot boot from an empty disk.".into(),
        )),
    }
}

fn lacking_snapshot(id: &str) -> AcceptError {
    AcceptError::Invalid(format!("Block Device Mapping is Invalid: failed to get snapshot {id}."))
}

fn lacking(id: &str) -> AcceptError {
    AcceptError::Invalid(format!("Block Device Mapping is Invalid: failed to get volume {id}."))
}

/// Adds to `txn` that `server` gets the volumes that were asked for. Returns the host on which it has to be for that, if it has to.
pub(super) fn give(
    cx: &Cx,
    reader: &Reader<'_>,
    caller: &Caller,
    server: &Server,
    wanted: &[VolumeRequest],
    txn: &mut Txn,
) -> Result<Option<String>, AcceptError> {
    let mut given: Vec<Attachment> = Vec::new();
    let mut host: Option<String> = None;
    for request in wanted {
        let mut source = None;
        let (volume, is_new) = match &request.source {
            VolumeSource::There(id) => (there(reader, caller, server, id, txn)?, false),
            VolumeSource::Snapshot { id, gib } => {
                let (snapshot, copy) = copied_from(cx, reader, caller, (id, *gib), txn)?;
                source = snapshot.host().map(str::to_owned);
                (copy, true)
            }
            VolumeSource::New { image, gib, kind } => {
                let (image, kind) = (image.clone(), kind.clone());
                let is_known = |zone: &String| reader.all::<Node>().flatten().any(|(node, _)| node.zone == *zone);
                let zone = server.zone.clone().filter(is_known);
                let new = NewVolume { gib: *gib, image, kind, zone, ..NewVolume::default() };
                let made = (VolumeId::random(cx.world()), server.created);
                (volumes::make(reader, txn, caller, &new, made)?, true)
            }
        };
        if given.iter().any(|other| other.volume == volume.id) {
            return Err(AcceptError::Invalid(format!("The volume {} was named twice.", volume.id)));
        }
        // A snapshot is copied where it is. What is there already is lent to other hosts.
        match (&host, &source) {
            (Some(one), Some(other)) if one != other => {
                return Err(AcceptError::Conflict(format!(
                    "the volume {} starts from a snapshot on the host {other}, and another one from one on {one}",
                    volume.id
                )));
            }
            (Some(_), _) => {}
            (None, _) => host = source,
        }
        let attachment = Attachment {
            volume: volume.id,
            id: AttachmentId::random(cx.world()),
            server: server.id.guest(),
            phase: Phase::Coming,
            goes_with_server: request.goes_with_server,
            tag: request.tag.clone(),
            device: device(server, request.device.as_deref(), request.is_root, &given)?,
            is_root: request.is_root,
            since: server.created,
            is_new,
            is_fresh: false,
            loan: None,
            turn: 0,
        };
        txn.create(attachment.key(), attachment.encode());
        given.push(attachment);
    }
    Ok(host)
}

/// Adds to `txn` a volume that gets the data of a snapshot on the host of its server; the snapshot, and the volume.
fn copied_from(
    cx: &Cx,
    reader: &Reader<'_>,
    caller: &Caller,
    (id, gib): (&str, Option<u64>),
    txn: &mut Txn,
) -> Result<(Volume, Volume), AcceptError> {
    let found = own(reader, caller, (Shelf::Snapshots, id))
        .map_err(|error| if matches!(error, AcceptError::NotFound { .. }) { lacking_snapshot(id) } else { error });
    let (snapshot, revision) = found?;
    complete(reader, &snapshot)?;
    let gib = gib.unwrap_or(snapshot.gib);
    if gib < snapshot.gib {
        let text = format!("Volume size {gib} GiB is smaller than the snapshot's {} GiB.", snapshot.gib);
        return Err(AcceptError::Invalid(text));
    }
    // Two volumes of one server may start from it.
    if !txn.ops.iter().any(|op| *op.key() == snapshot.key()) {
        txn.unchanged(snapshot.key(), revision);
    }
    let copy = Volume {
        name: String::new(),
        description: None,
        metadata: BTreeMap::new(),
        gib,
        node: None,
        copy_of: Some(CopyOf::Snapshot(snapshot.id)),
        awaits: snapshot.node.is_some().then_some(snapshot.id),
        ..copied(cx, caller, VolumeId::random(cx.world()), &snapshot)
    };
    volumes::enter(reader, txn, &copy)?;
    Ok((snapshot, copy))
}

fn there(
    reader: &Reader<'_>,
    caller: &Caller,
    server: &Server,
    id: &str,
    txn: &mut Txn,
) -> Result<Volume, AcceptError> {
    let found = free_volume(reader, caller, server, id)
        .map_err(|error| if matches!(error, AcceptError::NotFound { .. }) { lacking(id) } else { error });
    let (volume, revision) = found?;
    txn.unchanged(volume.key(), revision);
    Ok(volume)
}
