//! Renders a redacted message as JSON for people.

use prost::encoding::{WireType, decode_varint};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde_json::{Map, Value};

use crate::PLACEHOLDER;
use crate::rules::Class;
use crate::scope::{OpenMessage, Scope};
use crate::tables::TableClass;
use crate::wire::WireField;

const UUID_BYTES: usize = 16;

/// `None` if `bytes` are not such a message.
pub(crate) fn message(descriptor: &MessageDescriptor, bytes: &[u8], scope: Scope<'_>) -> Option<Value> {
    let open = scope.open(descriptor, bytes)?;
    let mut object = Map::new();
    for found in &open.fields {
        let Some(field) = descriptor.get_field(found.number) else { continue };
        let mut values = values(&field, found, &open)?;
        let slot = object.entry(field.name());
        if field.is_map() {
            let mut entry = values.pop()?;
            let name = entry["key"].as_str().map_or_else(|| entry["key"].to_string(), str::to_owned);
            slot.or_insert_with(|| Map::new().into()).as_object_mut()?.insert(name, entry["value"].take());
        } else if field.is_list() {
            slot.or_insert_with(|| Value::Array(Vec::new())).as_array_mut()?.extend(values);
        } else {
            *slot.or_insert(Value::Null) = values.pop()?;
        }
    }
    Some(Value::Object(object))
}

/// The value of `key`.
pub(crate) fn record(key: &[u8], value: &[u8], scope: Scope<'_>) -> Value {
    let rendered = match (scope.rules.classify_key)(key) {
        Some(TableClass::Records { package, name }) if value != PLACEHOLDER.as_bytes() => scope
            .rules
            .pool
            .get_message_by_name(&format!("{package}.{name}"))
            .and_then(|descriptor| message(&descriptor, value.get(1..)?, scope.of_record(key))),
        Some(TableClass::Records { .. } | TableClass::Claims | TableClass::Withheld(_)) | None => None,
    };
    rendered.unwrap_or_else(|| opaque(value))
}

/// The value of a field, or the values of a packed list.
fn values(field: &FieldDescriptor, found: &WireField<'_>, open: &OpenMessage<'_>) -> Option<Vec<Value>> {
    let (kind, mut content) = (field.kind(), found.content);
    if let Some(inner) = kind.as_message() {
        return Some(vec![message(inner, content, open.scope)?]);
    }
    if kind == Kind::String {
        return Some(vec![String::from_utf8_lossy(content).into()]);
    }
    if kind == Kind::Bytes {
        return Some(vec![bytes(field, content, open)]);
    }
    let mut numbers = vec![];
    while !content.is_empty() {
        numbers.push(number(&kind, &mut content)?);
    }
    (found.wire_type == WireType::LengthDelimited || numbers.len() == 1).then_some(numbers)
}

fn bytes(field: &FieldDescriptor, content: &[u8], open: &OpenMessage<'_>) -> Value {
    match open.scope.rules.class_of(field) {
        Class::Key => String::from_utf8_lossy(content).into(),
        Class::Record => record(open.sibling("key"), content, open.scope),
        Class::Encoded(encoded) => {
            open.resolve(encoded).and_then(|inner| message(&inner, content, open.scope)).unwrap_or(Value::Null)
        }
        Class::Public if field.name() == "trace" => hex::encode(content).into(),
        Class::Public | Class::Secret | Class::Zeroed | Class::Dropped | Class::Properties => opaque(content),
    }
}

/// Text if it is printable, a UUID if it has that size, and otherwise hexadecimal digits.
fn opaque(content: &[u8]) -> Value {
    if content.iter().all(|byte| byte.is_ascii_graphic() || *byte == b' ') {
        return String::from_utf8_lossy(content).into();
    }
    let digits = hex::encode(content);
    if content.len() != UUID_BYTES {
        return digits.into();
    }
    [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| &digits[part]).join("-").into()
}

fn number(kind: &Kind, content: &mut &[u8]) -> Option<Value> {
    Some(match kind {
        Kind::Double => f64::from_le_bytes(fixed(content)?).into(),
        Kind::Float => f32::from_le_bytes(fixed(content)?).into(),
        Kind::Fixed32 => u32::from_le_bytes(fixed(content)?).into(),
        Kind::Sfixed32 => i32::from_le_bytes(fixed(content)?).into(),
        Kind::Fixed64 => u64::from_le_bytes(fixed(content)?).into(),
        Kind::Sfixed64 => i64::from_le_bytes(fixed(content)?).into(),
        Kind::Uint32 | Kind::Uint64 => decode_varint(content).ok()?.into(),
        Kind::Int32 | Kind::Int64 => decode_varint(content).ok()?.cast_signed().into(),
        Kind::Sint32 | Kind::Sint64 => {
            let zigzag = decode_varint(content).ok()?;
            ((zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed()).into()
        }
        Kind::Bool => (decode_varint(content).ok()? != 0).into(),
        Kind::Enum(names) => {
            let number = decode_varint(content).ok()?.cast_signed();
            let named = i32::try_from(number).ok().and_then(|number| names.get_value(number));
            named.map_or(number.into(), |value| value.name().into())
        }
        Kind::String | Kind::Bytes | Kind::Message(_) => return None,
    })
}

fn fixed<const N: usize>(content: &mut &[u8]) -> Option<[u8; N]> {
    let (value, rest) = content.split_first_chunk::<N>()?;
    *content = rest;
    Some(*value)
}
