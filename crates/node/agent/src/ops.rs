//! Driver calls, and the uploads that follow exports.

use std::path::Path;

use agent_core::{OperationId, SubjectId};
use driver::{DriverError, GuestId, ImageId, Op};
use telemetry::{Cx, Span};
use tracing::field::display;

use crate::blobs::Blobs;
use crate::config::Config;

/// The action that makes a call. A call for a shared network has none.
pub(crate) struct Caller {
    /// The context of the request, while its sender waits.
    pub(crate) cx: Option<Cx>,
    pub(crate) subject: Option<SubjectId>,
    pub(crate) operation: Option<OperationId>,
}

/// Makes the call, within the trace of its requester.
pub(crate) async fn call(config: &Config, blobs: &Blobs, caller: Caller, op: Op) -> Result<(), DriverError> {
    let (Caller { cx, subject, operation }, call) = (caller, op.name());
    let started = if let Op::Prepare(spec, _) | Op::Run(spec, _) = &op { Some(spec.id) } else { None };
    let backup = if let Op::BackUp(job) = &op { Some(job.image) } else { None };
    let (cx, mut span) = cx.map(|cx| cx.span(call)).unzip();
    let result = if let Op::Snapshot(_, image) | Op::Upload(.., (image, _)) | Op::UploadUnallocated(_, (image, _)) = op
    {
        // Boxed, so that the task of every other call is small.
        Box::pin(upload(config, blobs, cx.as_ref(), image, op)).await
    } else {
        config.driver.execute(op, &blobs.traced(cx.as_ref()), Path::new("")).await
    };
    if let Err(error) = &result {
        let (subject, operation) = (subject.map(display), operation.map(display));
        let request_id = cx.as_ref().and_then(Cx::request).map(|id| &**id);
        tracing::warn!(node = config.name, call, subject, request_id, operation, %error, "a driver call failed");
        if let Some(span) = &mut span {
            span.failed(error);
            if let Some(guest) = started {
                describe_failed_start(config, guest, error, span);
            }
        }
    }
    match backup {
        Some(backup) => blobs.interruptions.record_attempt(backup, result),
        None => result,
    }
}

/// Adds QEMU's version and command line to `span`, if `error` came from QEMU.
fn describe_failed_start(config: &Config, guest: GuestId, error: &DriverError, span: &mut Span) {
    let start = config.driver.hypervisor.failed_start(guest);
    if let Some(start) = start.filter(|start| start.error == Some(error.to_string())) {
        span.set_attribute("qemu_version", &start.version);
        span.set_attribute("qemu_command_line", &driver::shell_command(&start.command_line));
    }
}

/// Exports a disk and uploads it. After a crash, the next start clears the scratch directory and repeats the upload
/// unless its outcome is logged.
async fn upload(
    config: &Config,
    blobs: &Blobs,
    cx: Option<&Cx>,
    image: ImageId,
    export: Op,
) -> Result<(), DriverError> {
    let failed = |error: std::io::Error| {
        DriverError::failed(format!("the scratch directory {} cannot be used: {error}", config.scratch.display()))
    };
    config.files.create_dir(&config.scratch).map_err(failed)?;
    let path = config.scratch.join(format!("export-{image}"));
    let exported = config.driver.execute(export, &blobs.traced(cx), &path).await;
    let result = match exported {
        Ok(()) => blobs.upload(cx, image, &path).await,
        Err(error) => Err(error),
    };
    if let Err(error) = config.files.remove(&path).await {
        // The upload is valid regardless.
        tracing::warn!(node = config.name, path = %path.display(), %error, "an exported disk stays until the next start");
    }
    result
}
