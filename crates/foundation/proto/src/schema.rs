//! The protocols as data: their descriptors, and the fields and enum values that each format level added.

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

/// The protocols of one layer and those below it. `proto-build` generates it as `SCHEMA`.
pub struct Schema {
    /// The next lower layer.
    pub lower: Option<&'static Schema>,
    /// The layer's own files as an encoded `FileDescriptorSet`, without comments.
    pub files: &'static [u8],
    /// The additions of each level, newest first. They are sorted by the full name of their message.
    pub additions: &'static [(Format, &'static [(&'static str, Addition)])],
}

impl Schema {
    /// All files as an encoded `FileDescriptorSet`.
    pub fn descriptors(&self) -> Vec<u8> {
        // Concatenating encoded messages joins their lists.
        let mut encoded = self.lower.map(Schema::descriptors).unwrap_or_default();
        encoded.extend_from_slice(self.files);
        encoded
    }

    /// The oldest level that allows `bytes`, an encoded message whose type has the full name `message`.
    pub fn required_format(&self, message: &str, bytes: &[u8]) -> Format {
        match self.additions.iter().find(|(_, additions)| uses_addition(additions, message, bytes)) {
            Some((format, _)) => *format,
            None => self.lower.map_or(Format::V2, |lower| lower.required_format(message, bytes)),
        }
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn previous_release_is_frozen() {
        assert_eq!(crate::SCHEMA.additions[0].0, Format::CURRENT, "add it to `RELEASES` in proto-build");
    }

    #[test]
    fn only_messages_that_use_an_addition_need_it() {
        let all = [
            ("Inner", Addition::Field(2)),
            ("Inner", Addition::Value(1, 7)),
            ("Outer", Addition::Nested(1, "Inner")),
            ("Table", Addition::Message),
        ];
        let cases: [(&str, &[u8], bool); 9] = [
            ("Inner", &[0x08, 6], false),
            ("Inner", &[0x08, 7], true),
            ("Inner", &[0x0a, 2, 6, 7], true),
            ("Inner", &[0x1a, 2, 0x10, 1], false),
            ("Outer", &[0x0a, 2, 0x08, 6], false),
            ("Outer", &[0x10, 1, 0x0a, 2, 0x10, 1], true),
            ("Outer", &[0x0a, 9], false),
            ("Table", &[], true),
            ("Other", &[0x10, 1], false),
        ];
        for (message, bytes, expected) in cases {
            assert_eq!(uses_addition(&all, message, bytes), expected, "{message} {bytes:?}");
        }
    }
}
