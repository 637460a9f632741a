//! The fields of an encoded message. Working on them, not on decoded values, preserves the order of map entries.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, skip_field};

/// One occurrence of a field.
#[derive(Clone, Copy)]
pub(crate) struct WireField<'a> {
    pub(crate) number: u32,
    pub(crate) wire_type: WireType,
    /// The value, without its length prefix.
    pub(crate) content: &'a [u8],
    /// The key and the value, as encoded.
    pub(crate) encoded: &'a [u8],
}

/// All fields in order; `None` if `bytes` are not a message.
pub(crate) fn split(mut bytes: &[u8]) -> Option<Vec<WireField<'_>>> {
    let mut fields = Vec::new();
    while !bytes.is_empty() {
        let start = bytes;
        let (number, wire_type) = decode_key(&mut bytes).ok()?;
        let value = bytes;
        skip_field(wire_type, number, &mut bytes, DecodeContext::default()).ok()?;
        let mut content = &value[..value.len() - bytes.len()];
        if wire_type == WireType::LengthDelimited {
            decode_varint(&mut content).ok()?;
        }
        fields.push(WireField { number, wire_type, content, encoded: &start[..start.len() - bytes.len()] });
    }
    Some(fields)
}

/// The content of the field `number`; empty if it is absent.
pub(crate) fn content_of<'a>(fields: &[WireField<'a>], number: u32) -> &'a [u8] {
    fields.iter().rfind(|field| field.number == number).map(|field| field.content).unwrap_or_default()
}

/// Appends a length-delimited field.
pub(crate) fn put(out: &mut Vec<u8>, number: u32, content: &[u8]) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(content.len() as u64, out);
    out.extend_from_slice(content);
}
