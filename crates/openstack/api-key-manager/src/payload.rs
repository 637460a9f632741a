//! Payloads as the bodies of requests and responses.

use api::Fault;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderMap, HeaderName, StatusCode, Uri};
use key_manager::{Access, ContentType, Error, PAYLOAD_BYTES_MAX, Payload, Secret};

use crate::call::{Call, to_fault};
use crate::unsupported::TRANSPORT_KEYS;

/// Enough for the largest payload in base64, with line breaks.
const UPLOAD_BYTES_MAX: usize = PAYLOAD_BYTES_MAX * 3 / 2;
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

pub(crate) fn refuse_member(property: &'static str, reason: &'static str) -> Fault {
    to_fault(Error::Invalid { property, reason })
}

/// Decodes base64 with line breaks, as the program `base64` writes it.
pub(crate) fn decode_base64(text: &[u8]) -> Result<Vec<u8>, Fault> {
    let compact: Vec<u8> = text.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect();
    let reason = "Invalid payload for payload_content_encoding. Encode the whole payload with `base64`";
    BASE64.decode(compact).map_err(|_| refuse_member("payload", reason))
}

fn parse_type(headers: &HeaderMap, name: HeaderName) -> Option<ContentType> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}

/// The type in which the client wants a payload of the type `stored`.
pub(crate) fn negotiate(headers: &HeaderMap, stored: ContentType) -> Option<ContentType> {
    let offers: Vec<&str> = [stored].into_iter().chain(ContentType::ALL).map(ContentType::name).collect();
    // The general negotiation does not know the parameter `charset`.
    parse_type(headers, ACCEPT).or_else(|| api::accept::best(headers, &offers)?.parse().ok())
}

/// If these were ignored, the client would take plain data for wrapped data, or the reverse.
fn refuse_transport_key(uri: &Uri) -> Result<(), Fault> {
    let mut names = uri.query().unwrap_or_default().split('&').filter_map(|pair| pair.split('=').next());
    if names.any(|name| ["transport_key_id", "trans_wrapped_session_key"].contains(&name)) {
        return Err(Fault::not_implemented(TRANSPORT_KEYS));
    }
    Ok(())
}

pub(crate) async fn upload(call: Call, headers: HeaderMap, uri: Uri, body: Body) -> Result<StatusCode, Fault> {
    let id = call.get::<Secret>(Access::Manage).await?.id;
    refuse_transport_key(&uri)?;
    let content_type = parse_type(&headers, CONTENT_TYPE).ok_or_else(|| {
        Fault::bad_media_type("Unexpected content type. Send the payload as text/plain or application/octet-stream.")
    })?;
    let sent = api::extract::read_body(&call.cx, &headers, body, UPLOAD_BYTES_MAX).await?;
    let encoding = headers.get(CONTENT_ENCODING).map(|value| value.as_bytes().to_ascii_lowercase()).unwrap_or_default();
    let bytes = match encoding.as_slice() {
        b"base64" if content_type != ContentType::Text => decode_base64(&sent)?,
        // Barbican never decodes text.
        b"" | b"base64" | b"binary" | b"identity" => sent.to_vec(),
        _ => return Err(Fault::bad_request("The content-encoding is not supported. Omit it, or use base64.")),
    };
    call.keys.put_payload(&call.caller, id, &Payload { content_type, bytes }).await.map_err(to_fault)?;
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) async fn download(call: Call, headers: HeaderMap, uri: Uri) -> Result<Response, Fault> {
    let id = call.parse_id::<Secret>()?;
    refuse_transport_key(&uri)?;
    let payload = call.keys.read_payload(&call.caller, id).await.map_err(to_fault)?;
    let content_type = match negotiate(&headers, payload.content_type) {
        Some(ContentType::Text) if str::from_utf8(&payload.bytes).is_ok() => "text/plain; charset=UTF-8",
        Some(binary @ (ContentType::Binary | ContentType::Pkcs8)) => binary.name(),
        Some(ContentType::Text) | None => {
            let text = "Wrong payload content-type. Accept application/octet-stream: \
                        `openstack secret get --payload_content_type application/octet-stream --file FILE`.";
            return Err(Fault::new(StatusCode::NOT_ACCEPTABLE, text));
        }
    };
    // Unlike other reads, a disclosure belongs in the audit log.
    world::origin::acts_on(&id.to_string());
    // The console shares this origin, so a browser must not take a payload for a page or a script.
    let head = [(CONTENT_TYPE, content_type), (CACHE_CONTROL, "no-store"), (X_CONTENT_TYPE_OPTIONS, "nosniff")];
    Ok((head, payload.bytes).into_response())
}
