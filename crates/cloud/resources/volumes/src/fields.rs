//! Conversions for ids and optional strings in stored messages.

use bytes::Bytes;
use world::ids::uuid::Uuid;

pub(crate) fn bytes(uuid: &Uuid) -> Bytes {
    Bytes::copy_from_slice(uuid.as_bytes())
}

pub(crate) fn uuid(bytes: &Bytes) -> Result<Uuid, String> {
    Uuid::from_slice(bytes).map_err(|error| error.to_string())
}

/// An optional id.
pub(crate) fn optional_uuid(bytes: &Bytes) -> Result<Option<Uuid>, String> {
    if bytes.is_empty() { Ok(None) } else { uuid(bytes).map(Some) }
}

/// Maps the empty string to `None`.
pub(crate) fn non_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}
