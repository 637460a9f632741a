//! Conversions for ids and optional strings in stored messages.

use std::fmt::Display;
use std::str::FromStr;

use bytes::Bytes;
use world::ids::uuid::Uuid;

/// The stored form of an id.
pub fn bytes(uuid: &Uuid) -> Bytes {
    Bytes::copy_from_slice(uuid.as_bytes())
}

/// The id in a stored field.
pub fn uuid(bytes: &(impl AsRef<[u8]> + ?Sized)) -> Result<Uuid, String> {
    Uuid::from_slice(bytes.as_ref()).map_err(|error| error.to_string())
}

/// The id in a stored field, unless that is empty.
pub fn optional_uuid(bytes: &[u8]) -> Result<Option<Uuid>, String> {
    if bytes.is_empty() { Ok(None) } else { uuid(bytes).map(Some) }
}

/// Maps the empty string to `None`.
pub fn non_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

/// The value of a field that is stored as text.
pub fn parsed<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|error| format!("{text:?}: {error}"))
}
