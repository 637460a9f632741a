//! Helpers that encode and decode message fields: ids as 16 bytes, addresses as strings.

use std::fmt::Display;
use std::str::FromStr;

use bytes::Bytes;
use world::ids::uuid::Uuid;

use crate::ids::GuestId;

/// A message that this release cannot decode.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DecodeError(pub(crate) String);

/// The result of decoding.
pub type Result<T, E = DecodeError> = std::result::Result<T, E>;

/// An error with this cause.
pub fn decode_error(cause: impl Into<String>) -> DecodeError {
    DecodeError(cause.into())
}

/// Encodes an id.
pub fn bytes(id: &Uuid) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

/// Decodes an id.
pub fn id(bytes: &[u8]) -> Result<Uuid> {
    Uuid::from_slice(bytes).map_err(|_| decode_error(format!("an id of {} bytes", bytes.len())))
}

/// Encodes the id of a guest; `None` becomes empty.
pub fn encode_guest(guest: Option<GuestId>) -> Bytes {
    guest.map(|guest| bytes(guest.as_uuid())).unwrap_or_default()
}

/// The inverse of [`encode_guest`].
pub fn decode_guest(bytes: &[u8]) -> Result<Option<GuestId>> {
    if bytes.is_empty() { Ok(None) } else { Ok(Some(GuestId::from_uuid(id(bytes)?))) }
}

pub(crate) fn texts<T: Display>(values: &[T]) -> Vec<String> {
    values.iter().map(ToString::to_string).collect()
}

/// Formats a value; `None` becomes the empty string.
pub(crate) fn text<T: Display>(value: Option<T>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

pub(crate) fn parse<T: FromStr>(text: &str) -> Result<T> {
    text.parse().map_err(|_| decode_error(format!("{text:?} is not an address")))
}

pub(crate) fn parse_all<T: FromStr>(texts: &[String]) -> Result<Vec<T>> {
    collect_tightly(texts.iter().map(|text| parse(text)))
}

pub(crate) fn optional<T: FromStr>(text: &str) -> Result<Option<T>> {
    if text.is_empty() { Ok(None) } else { parse(text).map(Some) }
}

/// Decodes a repeated field.
pub fn all<M, T: TryFrom<M, Error = DecodeError>>(messages: Vec<M>) -> Result<Vec<T>> {
    collect_tightly(messages.into_iter().map(T::try_from))
}

/// Collects without spare capacity. `collect` would reuse the larger buffer of the messages, which a node then retains.
fn collect_tightly<T>(results: impl ExactSizeIterator<Item = Result<T>>) -> Result<Vec<T>> {
    let mut values = Vec::with_capacity(results.len());
    for result in results {
        values.push(result?);
    }
    Ok(values)
}

pub(crate) fn to_u16(value: u32) -> Result<u16> {
    u16::try_from(value).map_err(|_| decode_error(format!("{value} is above 65535")))
}

pub(crate) fn to_u8(value: u32) -> Result<u8> {
    u8::try_from(value).map_err(|_| decode_error(format!("{value} is above 255")))
}
