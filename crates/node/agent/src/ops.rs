//! Driver calls.

use std::sync::Arc;

use agent_core::{ImageId, Op};
use driver::{DriverError, GuestId, ImageFormat, Volume, VolumeLocation};
use telemetry::Cx;

use crate::node::Node;

/// The guest that a call targets, if any.
pub(crate) fn guest_of(op: &Op) -> Option<GuestId> {
    match op {
        Op::Network(_) | Op::NoNetwork(_) => None,
        Op::Prepare(spec) | Op::Run(spec, _) | Op::Reconfigure(spec, _) | Op::Send(spec, _) | Op::Activate(spec, _) => {
            Some(spec.id)
        }
        Op::Attach(spec, _) => Some(spec.id),
        Op::Plug(spec, _) => Some(spec.id),
        Op::Stop(guest, _)
        | Op::Pause(guest, _)
        | Op::Suspend(guest)
        | Op::Confirm(guest)
        | Op::RollBack(guest, _)
        | Op::Absent(guest)
        | Op::Snapshot(guest, _)
        | Op::Detach(guest, ..)
        | Op::Unplug(guest, ..)
        | Op::Erase(guest, _) => Some(*guest),
        // A command for an unattached volume names the volume.
        Op::Export(volume, _) => Some(GuestId::from_uuid(*volume.as_uuid())),
        Op::UploadUnallocated(volume, _) => Some(GuestId::from_uuid(*volume.id.as_uuid())),
        Op::Copy(guest, VolumeLocation { volume, .. }, _)
        | Op::Grow(guest, VolumeLocation { volume, .. }, _)
        | Op::Upload(guest, VolumeLocation { volume, .. }, _) => {
            Some(guest.unwrap_or(GuestId::from_uuid(*volume.as_uuid())))
        }
    }
}

fn name(op: &Op) -> &'static str {
    match op {
        Op::Network(_) => "driver.network",
        Op::NoNetwork(_) => "driver.no_network",
        Op::Prepare(_) => "driver.prepare",
        Op::Run(..) => "driver.run",
        Op::Stop(..) => "driver.stop",
        Op::Pause(..) => "driver.pause",
        Op::Suspend(_) => "driver.suspend",
        Op::Reconfigure(..) => "driver.remake",
        Op::Confirm(_) => "driver.confirm",
        Op::Send(..) => "driver.send",
        Op::RollBack(..) => "driver.stay",
        Op::Activate(..) => "driver.take",
        Op::Absent(_) => "driver.absent",
        Op::Snapshot(..) => "driver.snapshot",
        Op::Attach(..) => "driver.attach",
        Op::Detach(..) => "driver.detach",
        Op::Grow(..) => "driver.grow",
        Op::Copy(..) => "driver.copy",
        Op::Upload(..) | Op::UploadUnallocated(..) => "driver.upload",
        Op::Export(..) => "driver.lend",
        Op::Erase(..) => "driver.erase",
        Op::Plug(..) => "driver.plug",
        Op::Unplug(..) => "driver.unplug",
    }
}

/// Makes the call, within the trace of its requester.
pub(crate) async fn call(node: &Node, cx: Option<Cx>, op: Op) -> Result<(), DriverError> {
    let (cx, mut span) = match &cx {
        Some(cx) => {
            let (inside, span) = cx.span(name(&op));
            (Some(inside), Some(span))
        }
        None => (None, None),
    };
    let what = name(&op);
    let result = dispatch(node, cx.as_ref(), op).await;
    if let Err(error) = &result {
        tracing::warn!(node = node.name(), what, %error, "a driver call failed");
        if let Some(span) = &mut span {
            span.failed(error);
        }
    }
    result
}

async fn dispatch(node: &Node, cx: Option<&Cx>, op: Op) -> Result<(), DriverError> {
    let driver = &node.config.driver;
    match op {
        Op::Network(network) => driver.ensure_network(&network).await,
        Op::NoNetwork(network) => driver.ensure_no_network(network).await,
        Op::Prepare(spec) => driver.ensure_prepared(&spec, &node.blobs.traced(cx)).await,
        Op::Run(spec, run) => driver.ensure_running(&spec, run).await,
        Op::Stop(guest, grace) => driver.ensure_stopped(guest, grace).await,
        Op::Pause(guest, paused) => driver.ensure_paused(guest, paused).await,
        Op::Suspend(guest) => driver.ensure_suspended(guest).await,
        Op::Reconfigure(spec, disk) => driver.ensure_reconfigured(&spec, &disk, &node.blobs.traced(cx)).await,
        Op::Confirm(guest) => driver.ensure_confirmed(guest).await,
        Op::Send(spec, outgoing) => driver.ensure_sent(&spec, &outgoing).await,
        Op::RollBack(guest, power) => driver.ensure_rolled_back(guest, power).await,
        Op::Activate(spec, power) => driver.ensure_activated(&spec, power).await,
        Op::Absent(guest) => driver.ensure_absent(guest).await,
        Op::Snapshot(guest, image) => upload(node, cx, image, ExportSource::Disk(guest)).await,
        Op::Copy(guest, from, to) => driver.ensure_copied(guest, &from, &to).await,
        Op::Upload(guest, volume, (image, format)) => {
            upload(node, cx, image, ExportSource::Volume(guest, volume, format)).await
        }
        Op::UploadUnallocated(volume, (image, format)) => {
            upload(node, cx, image, ExportSource::Unallocated(volume, format)).await
        }
        Op::Attach(spec, volume) => driver.ensure_attached(&spec, &volume, &node.blobs.traced(cx)).await,
        Op::Detach(guest, volume, grace) => driver.ensure_detached(guest, volume, grace).await,
        Op::Grow(guest, volume, gib) => driver.ensure_size(guest, &volume, gib).await,
        Op::Export(volume, export) => driver.ensure_exported(volume, &export).await,
        Op::Erase(_, volume) => driver.ensure_no_volume(&volume).await,
        Op::Plug(spec, nic) => driver.ensure_nic(&spec, &nic).await,
        Op::Unplug(guest, nic, grace) => driver.ensure_no_nic(guest, &nic, grace).await,
    }
}

/// The source of an image's content.
enum ExportSource {
    Disk(GuestId),
    Volume(Option<GuestId>, VolumeLocation, ImageFormat),
    Unallocated(Arc<Volume>, ImageFormat),
}

/// Exports a disk and uploads it. After a crash, the next start clears the scratch directory and repeats the upload
/// unless its outcome is logged.
async fn upload(node: &Node, cx: Option<&Cx>, image: ImageId, source: ExportSource) -> Result<(), DriverError> {
    let failed = |error: std::io::Error| {
        DriverError::Failed(format!("the scratch directory {} cannot be used: {error}", node.config.scratch.display()))
    };
    node.config.files.create_dir(&node.config.scratch).map_err(failed)?;
    let path = node.config.scratch.join(format!("export-{image}"));
    let exported = match source {
        ExportSource::Disk(guest) => node.config.driver.export_disk(guest, &path).await,
        ExportSource::Volume(guest, volume, format) => {
            node.config.driver.export_volume(guest, &volume, format, &path).await
        }
        ExportSource::Unallocated(volume, format) => {
            node.config.driver.export_unallocated(&volume, &node.blobs.traced(cx), format, &path).await
        }
    };
    let result = match exported {
        Ok(()) => node.blobs.upload(cx, image, &path).await,
        Err(error) => Err(error),
    };
    if let Err(error) = node.config.files.remove(&path).await {
        // The upload is valid regardless.
        tracing::warn!(node = node.name(), path = %path.display(), %error, "an exported disk stays until the next start");
    }
    result
}
