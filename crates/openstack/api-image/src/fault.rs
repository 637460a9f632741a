//! Maps the errors of the `images` crate to HTTP statuses.

use api::Fault;
use http::StatusCode;
use images::{BlobError, ChangeError, ImageError, ImageId, ImportError, IngestError, UnpackError, UpdateError};

/// Parses the image id in a path. A malformed id yields 404.
pub(crate) fn image_id(text: &str) -> Result<ImageId, Fault> {
    text.parse().map_err(|_| no_image(text))
}

fn no_image(id: &str) -> Fault {
    Fault::not_found(format!("No image found with ID {id}"))
}

pub(crate) fn image(id: ImageId) -> impl Fn(ImageError) -> Fault {
    move |error| match error {
        ImageError::NotFound => no_image(&id.to_string()),
        ImageError::Exists => Fault::conflict(format!("Image ID {id} already exists!")),
        ImageError::Protected => Fault::forbidden(format!("Image {id} is protected and cannot be deleted.")),
        ImageError::OverLimit { .. } | ImageError::RecordLimit(_) => Fault::too_large(error.to_string()),
        ImageError::Change(error) => change(error),
        ImageError::Damaged(_) | ImageError::Unavailable { .. } => store(error),
    }
}

/// Maps a deletion error. A status error means that the image is in use, and yields 409.
pub(crate) fn deletion(id: ImageId) -> impl Fn(ImageError) -> Fault {
    move |error| {
        if matches!(error, ImageError::Change(ChangeError::Status { .. })) {
            Fault::conflict(error.to_string())
        } else {
            image(id)(error)
        }
    }
}

/// Maps an error that concerns no particular image.
pub(crate) fn store(error: ImageError) -> Fault {
    match error {
        ImageError::Change(error) => change(error),
        ImageError::OverLimit { .. } | ImageError::RecordLimit(_) => Fault::too_large(error.to_string()),
        ImageError::Unavailable { reason } => Fault::unavailable(reason),
        ImageError::NotFound | ImageError::Exists | ImageError::Protected | ImageError::Damaged(_) => {
            Fault::internal(error)
        }
    }
}

pub(crate) fn update(id: ImageId) -> impl Fn(UpdateError<Fault>) -> Fault {
    move |error| match error {
        UpdateError::Rejected(fault) => fault,
        UpdateError::Image(error) => image(id)(error),
    }
}

pub(crate) fn change(error: ChangeError) -> Fault {
    let message = error.to_string();
    match error {
        ChangeError::Forbidden
        | ChangeError::AdminOnly { .. }
        | ChangeError::HasData { .. }
        | ChangeError::Status { .. }
        | ChangeError::NotShared { .. } => Fault::forbidden(message),
        ChangeError::TooMany { .. } => Fault::too_large(message),
        ChangeError::Invalid { .. } => Fault::bad_request(message),
        ChangeError::Missing { .. } => Fault::not_found(message),
        ChangeError::MemberTwice { .. } => Fault::conflict(message),
    }
}

pub(crate) fn ingest(id: ImageId) -> impl Fn(IngestError) -> Fault {
    move |error| {
        let message = error.to_string();
        match error {
            IngestError::Image(error) => image(id)(error),
            IngestError::NotQueued { .. } => Fault::conflict(message),
            IngestError::Packed(UnpackError::TooLarge { .. }) => Fault::too_large(message),
            IngestError::FormatMissing { .. }
            | IngestError::Length { .. }
            | IngestError::Broken { .. }
            | IngestError::Refused(_)
            | IngestError::Packed(_)
            | IngestError::Mismatch(_)
            | IngestError::NotArchive => Fault::bad_request(message),
            IngestError::Busy { .. } => Fault::unavailable(message),
            IngestError::TooLarge { .. } => Fault::too_large(message),
            IngestError::Idle { .. } | IngestError::Slow { .. } => Fault::new(StatusCode::REQUEST_TIMEOUT, message),
            IngestError::Blob(error) => blob(error),
            IngestError::Gone => Fault::new(StatusCode::GONE, message),
        }
    }
}

pub(crate) fn import(id: ImageId) -> impl Fn(ImportError) -> Fault {
    move |error| {
        let message = error.to_string();
        match error {
            ImportError::NotStaged { .. } | ImportError::Upload(IngestError::FormatMissing { .. }) => {
                Fault::conflict(message)
            }
            ImportError::Upload(error) => ingest(id)(error),
            ImportError::NoWeb | ImportError::Web(_) => Fault::bad_request(message),
            ImportError::Busy { .. } => Fault::unavailable(message),
        }
    }
}

/// Maps the error of an import that creates its own image, so there is no image id to report.
pub(crate) fn new_import(error: ImportError) -> Fault {
    match error {
        ImportError::Upload(IngestError::Image(error)) => store(error),
        ImportError::Busy { .. } | ImportError::Upload(IngestError::Busy { .. }) => {
            Fault::unavailable(error.to_string())
        }
        ImportError::Upload(_) | ImportError::NotStaged { .. } | ImportError::NoWeb | ImportError::Web(_) => {
            Fault::bad_request(error.to_string())
        }
    }
}

pub(crate) fn blob(error: BlobError) -> Fault {
    match error {
        BlobError::Range { size_bytes } => {
            let fault = Fault::new(StatusCode::RANGE_NOT_SATISFIABLE, error.to_string());
            match http::HeaderValue::from_str(&format!("bytes */{size_bytes}")) {
                Ok(value) => fault.header(http::header::CONTENT_RANGE, value),
                Err(_) => fault,
            }
        }
        BlobError::Full => Fault::too_large(
            "There is not enough space left for this image. Contact the operator, or upload a smaller image.",
        ),
        BlobError::Missing { hash } => Fault::internal(format_args!("the blob {hash} of an image is missing")),
        BlobError::Unreachable { .. } => {
            Fault::unavailable("The hosts that store this image's data are unreachable. Try again soon.")
        }
        BlobError::Failed(source) => Fault::internal(format_args!("the image directory failed: {source}")),
    }
}
