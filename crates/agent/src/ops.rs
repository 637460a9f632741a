//! Calls of the driver.

use std::sync::Arc;

use agent_core::{ImageId, Op};
use driver::{Data, DriverError, GuestId, ImageFormat, Volume};
use telemetry::Cx;

use crate::node::Node;

/// The guest that a call is about, if it is about one.
pub(crate) fn guest_of(op: &Op) -> Option<GuestId> {
    match op {
        Op::Network(_) | Op::NoNetwork(_) => None,
        Op::Prepare(spec) | Op::Run(spec, _) | Op::Remake(spec, _) | Op::Send(spec, _) | Op::Take(spec, _) => {
            Some(spec.id)
        }
        Op::Attach(spec, _) => Some(spec.id),
        Op::Plug(spec, _) => Some(spec.id),
        Op::Stop(guest, _)
        | Op::Pause(guest, _)
        | Op::Suspend(guest)
        | Op::Confirm(guest)
        | Op::Stay(guest, _)
        | Op::Absent(guest)
        | Op::Snapshot(guest, _)
        | Op::Detach(guest, ..)
        | Op::Unplug(guest, ..)
        | Op::Erase(guest, _) => Some(*guest),
        // An order about a volume that no guest has names the volume.
        Op::Lend(volume, _) => Some(GuestId::from_uuid(*volume.as_uuid())),
        Op::UploadUnmade(volume, _) => Some(GuestId::from_uuid(*volume.id.as_uuid())),
        Op::Copy(guest, Data { volume, .. }, _)
        | Op::Grow(guest, Data { volume, .. }, _)
        | Op::Upload(guest, Data { volume, .. }, _) => Some(guest.unwrap_or(GuestId::from_uuid(*volume.as_uuid()))),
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
        Op::Remake(..) => "driver.remake",
        Op::Confirm(_) => "driver.confirm",
        Op::Send(..) => "driver.send",
        Op::Stay(..) => "driver.stay",
        Op::Take(..) => "driver.take",
        Op::Absent(_) => "driver.absent",
        Op::Snapshot(..) => "driver.snapshot",
        Op::Attach(..) => "driver.attach",
        Op::Detach(..) => "driver.detach",
        Op::Grow(..) => "driver.grow",
        Op::Copy(..) => "driver.copy",
        Op::Upload(..) | Op::UploadUnmade(..) => "driver.upload",
        Op::Lend(..) => "driver.lend",
        Op::Erase(..) => "driver.erase",
        Op::Plug(..) => "driver.plug",
        Op::Unplug(..) => "driver.unplug",
    }
}

/// Makes the call, within the trace of whoever asked for it.
pub(crate) async fn call(node: &Node, cx: Option<Cx>, op: Op) -> Result<(), DriverError> {
    let (cx, mut span) = match &cx {
        Some(cx) => {
            let (inside, span) = cx.span(name(&op));
            (Some(inside), Some(span))
        }
        None => (None, None),
    };
    let what = name(&op);
    let result = act(node, cx.as_ref(), op).await;
    if let Err(error) = &result {
        tracing::warn!(node = node.name(), what, %error, "the driver could not do it");
        if let Some(span) = &mut span {
            span.failed(error);
        }
    }
    result
}

async fn act(node: &Node, cx: Option<&Cx>, op: Op) -> Result<(), DriverError> {
    let driver = &node.config.driver;
    match op {
        Op::Network(network) => driver.ensure_network(&network).await,
        Op::NoNetwork(network) => driver.ensure_no_network(network).await,
        Op::Prepare(spec) => driver.ensure_prepared(&spec, &node.blobs.within(cx)).await,
        Op::Run(spec, run) => driver.ensure_running(&spec, run).await,
        Op::Stop(guest, grace) => driver.ensure_stopped(guest, grace).await,
        Op::Pause(guest, paused) => driver.ensure_paused(guest, paused).await,
        Op::Suspend(guest) => driver.ensure_suspended(guest).await,
        Op::Remake(spec, disk) => driver.ensure_remade(&spec, &disk, &node.blobs.within(cx)).await,
        Op::Confirm(guest) => driver.ensure_confirmed(guest).await,
        Op::Send(spec, departure) => driver.ensure_sent(&spec, &departure).await,
        Op::Stay(guest, power) => driver.ensure_staying(guest, power).await,
        Op::Take(spec, power) => driver.ensure_taken(&spec, power).await,
        Op::Absent(guest) => driver.ensure_absent(guest).await,
        Op::Snapshot(guest, image) => upload(node, cx, image, Exported::Disk(guest)).await,
        Op::Copy(guest, from, to) => driver.ensure_copied(guest, &from, &to).await,
        Op::Upload(guest, volume, (image, format)) => {
            upload(node, cx, image, Exported::Volume(guest, volume, format)).await
        }
        Op::UploadUnmade(volume, (image, format)) => upload(node, cx, image, Exported::Unmade(volume, format)).await,
        Op::Attach(spec, volume) => driver.ensure_attached(&spec, &volume, &node.blobs.within(cx)).await,
        Op::Detach(guest, volume, grace) => driver.ensure_detached(guest, volume, grace).await,
        Op::Grow(guest, volume, gib) => driver.ensure_size(guest, &volume, gib).await,
        Op::Lend(volume, loan) => driver.ensure_lent(volume, &loan).await,
        Op::Erase(_, volume) => driver.ensure_no_volume(&volume).await,
        Op::Plug(spec, nic) => driver.ensure_card(&spec, &nic).await,
        Op::Unplug(guest, nic, grace) => driver.ensure_no_card(guest, &nic, grace).await,
    }
}

/// What becomes the content of an image.
enum Exported {
    Disk(GuestId),
    Volume(Option<GuestId>, Data, ImageFormat),
    Unmade(Arc<Volume>, ImageFormat),
}

/// Exports a disk and uploads it. What a crash leaves in the scratch directory is removed by the next start, which does
/// this anew unless the log says how it ended.
async fn upload(node: &Node, cx: Option<&Cx>, image: ImageId, what: Exported) -> Result<(), DriverError> {
    let failed = |error: std::io::Error| {
        DriverError::Failed(format!("the scratch directory {} cannot be used: {error}", node.config.scratch.display()))
    };
    node.config.files.make_dir(&node.config.scratch).map_err(failed)?;
    let path = node.config.scratch.join(format!("export-{image}"));
    let exported = match what {
        Exported::Disk(guest) => node.config.driver.export_disk(guest, &path).await,
        Exported::Volume(guest, volume, format) => {
            node.config.driver.export_volume(guest, &volume, format, &path).await
        }
        Exported::Unmade(volume, format) => {
            node.config.driver.export_unmade(&volume, &node.blobs.within(cx), format, &path).await
        }
    };
    let result = match exported {
        Ok(()) => node.blobs.upload(cx, image, &path).await,
        Err(error) => Err(error),
    };
    if let Err(error) = node.config.files.remove(&path).await {
        // What was uploaded is uploaded all the same.
        tracing::warn!(node = node.name(), path = %path.display(), %error, "an exported disk stays until the next start");
    }
    result
}
