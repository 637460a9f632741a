//! Image data upload and download, streamed and never fully buffered in memory.

use std::ops::Range;

use api::{Fault, Param, Parameters, Path, QueryParams};
use axum::body::Body;
use axum::response::Response;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use images::{Blob, Content};

use crate::{Call, fault, viewer};

const CONTENT_MD5: HeaderName = HeaderName::from_static("content-md5");
const OCTETS: &str = "application/octet-stream";
const SIZE: &str = "x-openstack-image-size";

/// Headers of an upload that OpenStack documents.
pub(crate) const UPLOAD_IGNORED: &[Param] = &[Param::ignored_header("X-Image-Meta-Store", "there is only one store.")];

/// Upload parameters.
pub(crate) struct UploadParameters;

impl Parameters for UploadParameters {
    const ALL: &'static [Param] = &[Param {
        is_header: true,
        ..Param::new(SIZE, "The expected size in bytes, if there is no `Content-Length`.")
    }];
}

/// `PUT /v2/images/{id}/file`.
pub(crate) async fn upload(
    Call { cloud: images, caller, .. }: Call,
    Path(id): Path<String>,
    _params: QueryParams<UploadParameters>,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, Fault> {
    let (id, announced) = (fault::image_id(&id)?, announced(&headers)?);
    let result = images.ingest(&viewer(&caller)?, id, announced, body.into_data_stream()).await;
    result.map_err(fault::ingest(id))?;
    Ok(StatusCode::NO_CONTENT)
}

/// `PUT /v2/images/{id}/stage`: stages the data for a later import.
pub(crate) async fn stage(
    Call { cloud: images, caller, .. }: Call,
    Path(id): Path<String>,
    _params: QueryParams<UploadParameters>,
    headers: HeaderMap,
    body: Body,
) -> Result<StatusCode, Fault> {
    let (id, announced) = (fault::image_id(&id)?, announced(&headers)?);
    let result = images.stage(&viewer(&caller)?, id, announced, body.into_data_stream()).await;
    result.map_err(fault::ingest(id))?;
    Ok(StatusCode::NO_CONTENT)
}

/// The declared size in bytes, if any. Rejects content types other than octet-stream.
fn announced(headers: &HeaderMap) -> Result<Option<u64>, Fault> {
    let content_type = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    if content_type.is_none_or(|content_type| !content_type.trim().eq_ignore_ascii_case(OCTETS)) {
        return Err(Fault::bad_media_type(format!("Image data must be sent as {OCTETS}.")));
    }
    let length = headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
    let Some(size) = headers.get(SIZE) else { return Ok(length) };
    let size = size.to_str().ok().and_then(|size| size.trim().parse::<u64>().ok());
    let size = size.ok_or_else(|| Fault::bad_request(format!("The header {SIZE} must be a number of bytes.")))?;
    match length {
        Some(length) if length != size => {
            Err(Fault::bad_request(format!("{SIZE} announces {size} bytes, and Content-Length {length}.")))
        }
        Some(_) | None => Ok(Some(size)),
    }
}

/// Download parameters.
pub(crate) struct DownloadParameters;

impl Parameters for DownloadParameters {
    const ALL: &'static [Param] = &[
        Param { is_header: true, ..Param::new("Range", "A single byte range, such as `bytes=0-1023`.") },
        Param::ignored("prefer", "there is only one store."),
    ];
}

/// `GET /v2/images/{id}/file`.
pub(crate) async fn download(
    Call { cloud: images, caller, .. }: Call,
    Path(id): Path<String>,
    _params: QueryParams<DownloadParameters>,
    headers: HeaderMap,
) -> Result<Response, Fault> {
    let (id, viewer) = (fault::image_id(&id)?, viewer(&caller)?);
    let image = images.get(&viewer, id).await.map_err(fault::image(id))?;
    // A snapshot contains a server's disk, which a reader cannot open in any other way.
    if !viewer.writes {
        return Err(Fault::forbidden(
            "You are not authorized to complete download_image action. It needs the role member.",
        ));
    }
    if !viewer.may_download(&image) {
        return Err(Fault::forbidden("The requested image has been deactivated. Image data download is forbidden."));
    }
    let Some(content) = image.content().filter(|content| !content.is_empty()) else {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::NO_CONTENT;
        return Ok(response);
    };
    let size_bytes = image.file_bytes().unwrap_or_default();
    let range = headers.get(header::RANGE).map(|value| parse_range(value, size_bytes)).transpose()?.flatten();
    let partial = range.is_some();
    let blob = images.open_file(&image, content, range).await.map_err(fault::blob)?;
    Ok(download_response(blob, image.checksums(), partial))
}

fn download_response(blob: Blob, checksums: Option<&Content>, partial: bool) -> Response {
    let length = blob.range.end - blob.range.start;
    let content_range = format!("bytes {}-{}/{}", blob.range.start, blob.range.end.saturating_sub(1), blob.size_bytes);
    let mut response = Response::new(Body::from_stream(blob.bytes));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(OCTETS));
    headers.insert(header::CONTENT_LENGTH, HeaderValue::from(length));
    headers.insert(header::ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    if partial {
        if let Ok(content_range) = HeaderValue::from_str(&content_range) {
            headers.insert(header::CONTENT_RANGE, content_range);
        }
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    } else if let Some(Ok(md5)) = checksums.map(|content| HeaderValue::from_str(&hex::encode(content.md5))) {
        // Hexadecimal, as Glance sends it, although the header's specification says otherwise.
        headers.insert(CONTENT_MD5, md5);
    }
    response
}

/// Parses a single byte range. Other units are ignored, as HTTP specifies; multiple ranges are not supported.
fn parse_range(value: &HeaderValue, size_bytes: u64) -> Result<Option<Range<u64>>, Fault> {
    let outside = || fault::blob(images::BlobError::Range { size_bytes });
    let Some(ranges) = value.to_str().ok().and_then(|text| text.trim().strip_prefix("bytes=")) else {
        return Ok(None);
    };
    let Some((first, last)) = ranges.split_once('-') else { return Err(outside()) };
    let number = |text: &str| text.trim().parse::<u64>().map_err(|_| outside());
    let range = match (first.trim(), last.trim()) {
        ("", last) => size_bytes.saturating_sub(number(last)?)..size_bytes,
        (first, "") => number(first)?..size_bytes,
        (first, last) => number(first)?..number(last)?.saturating_add(1).min(size_bytes),
    };
    if range.is_empty() { Err(outside()) } else { Ok(Some(range)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &'static str, expected: Result<Option<Range<u64>>, u16>) {
        let found = parse_range(&HeaderValue::from_static(text), 100).map_err(|fault| fault.status.as_u16());
        assert_eq!(found, expected, "{text}");
    }

    #[test]
    fn range_header_is_parsed() {
        check("bytes=0-9", Ok(Some(0..10)));
        check("bytes=90-", Ok(Some(90..100)));
        check("bytes=-10", Ok(Some(90..100)));
        check("bytes=50-5000", Ok(Some(50..100)));
        check("bytes=0-18446744073709551615", Ok(Some(0..100)));
        check("bytes=100-", Err(416));
        check("bytes=9-0", Err(416));
        check("bytes=-0", Err(416));
        check("bytes=0-1,5-6", Err(416));
        check("bytes=x", Err(416));
        check("lines=1-2", Ok(None));
    }
}
