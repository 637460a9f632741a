//! Single fields of an encoded protobuf message, for frequent reads that need few of them. Pure.
//!
//! An operation's heading takes 0.3 µs that way, and 0.7 µs through generated messages. It also borrows from the view.

use prost::encoding::{WireType, decode_key, decode_varint};
use store::{Entry, Record};

/// The value of a field.
#[derive(Clone, Copy)]
pub(crate) enum Field<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// The encoded message in `entry`, if this release reads its version.
pub(crate) fn message_of<R: Record>(entry: &Entry) -> Option<&[u8]> {
    let (version, message) = entry.record()?.split_first()?;
    (*version <= R::VERSION).then_some(message)
}

/// The fields of `message` with their numbers, up to the first damaged one. Fixed-size numbers are returned as bytes.
pub(crate) fn of(mut message: &[u8]) -> impl Iterator<Item = (u32, Field<'_>)> {
    std::iter::from_fn(move || {
        if message.is_empty() {
            return None;
        }
        let (number, wire_type) = decode_key(&mut message).ok()?;
        let length = match wire_type {
            WireType::Varint => return Some((number, Field::Number(decode_varint(&mut message).ok()?))),
            WireType::LengthDelimited => usize::try_from(decode_varint(&mut message).ok()?).ok()?,
            WireType::SixtyFourBit => 8,
            WireType::ThirtyTwoBit => 4,
            WireType::StartGroup | WireType::EndGroup => return None,
        };
        let (value, rest) = message.split_at_checked(length)?;
        message = rest;
        Some((number, Field::Bytes(value)))
    })
}

/// The values of the string, bytes or message field `wanted`.
pub(crate) fn values(message: &[u8], wanted: u32) -> impl Iterator<Item = &[u8]> {
    of(message).filter_map(move |(number, field)| match field {
        Field::Bytes(value) if number == wanted => Some(value),
        Field::Bytes(_) | Field::Number(_) => None,
    })
}
