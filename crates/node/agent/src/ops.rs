//! Driver calls, and the uploads that follow exports.

use std::path::Path;

use driver::{DriverError, ImageId, Op};
use telemetry::Cx;

use crate::blobs::Blobs;
use crate::config::Config;

/// Makes the call, within the trace of its requester.
pub(crate) async fn call(config: &Config, blobs: &Blobs, cx: Option<Cx>, op: Op) -> Result<(), DriverError> {
    let call = op.name();
    let (cx, mut span) = cx.map(|cx| cx.span(call)).unzip();
    let result = if let Op::Snapshot(_, image) | Op::Upload(.., (image, _)) | Op::UploadUnallocated(_, (image, _)) = op
    {
        upload(config, blobs, cx.as_ref(), image, op).await
    } else {
        config.driver.execute(op, &blobs.traced(cx.as_ref()), Path::new("")).await
    };
    if let Err(error) = &result {
        tracing::warn!(node = config.name, call, %error, "a driver call failed");
        if let Some(span) = &mut span {
            span.failed(error);
        }
    }
    result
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
        DriverError::Failed(format!("the scratch directory {} cannot be used: {error}", config.scratch.display()))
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
