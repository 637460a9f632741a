//! The fields and enum values that were added since each earlier release, and whether an encoded message uses one.
//!
//! The build script compares `proto/` with the descriptors of those releases. The comment of every addition must declare
//! its format level; a test here fails otherwise.

#[cfg(test)]
mod declared;
#[cfg(test)]
mod tests;

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use crate::release::Format;

/// The part of a message that needs a newer format.
#[derive(Clone, Copy, Debug)]
pub enum Addition {
    /// The message itself, even if it is empty.
    Message,
    /// The field with this number.
    Field(u32),
    /// This value of the enum field with this number.
    Value(u32, i32),
    /// An addition inside the message of this type, in the field with this number.
    Nested(u32, &'static str),
}

// `ADDITIONS` of each level, newest first, sorted by the full name of their message; and `UNDECLARED`.
include!(concat!(env!("OUT_DIR"), "/additions.rs"));

/// The oldest level that allows `bytes`, an encoded message of the type `package.name`.
pub fn required_format(package: &str, name: &str, bytes: &[u8]) -> Format {
    let message = format!("{package}.{name}");
    let newest_used = ADDITIONS.iter().find(|(_, additions)| uses_addition(additions, &message, bytes));
    newest_used.map_or(Format::V2, |(format, _)| *format)
}

fn uses_addition(all: &[(&str, Addition)], message: &str, mut bytes: &[u8]) -> bool {
    let from = all.partition_point(|(name, _)| *name < message);
    let additions = || all[from..].iter().take_while(|(name, _)| *name == message).map(|(_, addition)| *addition);
    match additions().next() {
        None => return false,
        Some(Addition::Message) => return true,
        Some(Addition::Field(_) | Addition::Value(..) | Addition::Nested(..)) => {}
    }
    while let Some((tag, content)) = next_field(&mut bytes) {
        let is_used = |addition| match addition {
            Addition::Message => true,
            Addition::Field(number) => number == tag,
            Addition::Value(number, value) => number == tag && varints(content).any(|found| found == i64::from(value)),
            Addition::Nested(number, inner) => number == tag && uses_addition(all, inner, content),
        };
        if additions().any(is_used) {
            return true;
        }
    }
    false
}

/// The number and the content of the next field, without its length prefix.
fn next_field<'a>(bytes: &mut &'a [u8]) -> Option<(u32, &'a [u8])> {
    let (tag, wire_type) = decode_key(bytes).ok()?;
    let start = *bytes;
    skip_field(wire_type, tag, bytes, DecodeContext::default()).ok()?;
    let mut content = &start[..start.len() - bytes.len()];
    if wire_type == WireType::LengthDelimited {
        decode_varint(&mut content).ok()?;
    }
    Some((tag, content))
}

/// The value of an enum field, or the values of a packed one.
fn varints(mut content: &[u8]) -> impl Iterator<Item = i64> {
    std::iter::from_fn(move || decode_varint(&mut content).ok().map(u64::cast_signed))
}
