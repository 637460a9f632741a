//! Copies an encoded message, and treats each field according to its class.

use std::collections::BTreeSet;

use prost::encoding::WireType;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use crate::rules::Class;
use crate::scope::{OpenMessage, Scope};
use crate::tables::TableClass;
use crate::wire::{self, WireField};
use crate::{PLACEHOLDER, urls};

/// The properties that workflows read, beside those that select virtual hardware.
const INTERPRETED_PROPERTIES: [&str; 5] =
    ["backup_type", "image_id", "image_type", "instance_uuid", "os_glance_automatic"];
const HARDWARE_PREFIX: &str = "hw_";

/// `None` if `bytes` are not such a message.
pub(crate) fn message(descriptor: &MessageDescriptor, bytes: &[u8], scope: Scope<'_>) -> Option<Vec<u8>> {
    let open = scope.open(descriptor, bytes)?;
    let mut out = Vec::with_capacity(bytes.len());
    let mut collapsed = BTreeSet::new();
    for found in &open.fields {
        let Some(field) = descriptor.get_field(found.number) else { continue };
        let is_entry = field.kind().as_message().is_some();
        let is_delimited = found.wire_type == WireType::LengthDelimited;
        let class = scope.rules.class_of(&field);
        let is_copied = *class == Class::Public && is_number(&field);
        // Of numbers, only a packed list has a length.
        if is_delimited == is_copied && !(is_copied && field.is_list()) {
            return None;
        }
        let content = match class {
            Class::Dropped => continue,
            Class::Public if is_copied => {
                out.extend_from_slice(found.encoded);
                continue;
            }
            Class::Public => public(&field, found.content, open.scope)?,
            Class::Secret if (field.is_list() || field.is_map()) && !collapsed.insert(found.number) => continue,
            Class::Secret if is_entry => placeholder_entry(field.kind().as_message()?),
            Class::Secret if found.content.is_empty() && !field.is_list() => Vec::new(),
            Class::Secret => PLACEHOLDER.into(),
            Class::Zeroed => vec![0; found.content.len()],
            Class::Properties => {
                if collapsed.insert(found.number) {
                    properties(&field, &open, &mut out)?;
                }
                continue;
            }
            Class::Key => scope.rules.redact_key(found.content).into_owned(),
            Class::Record => record(open.sibling("key"), found.content, open.scope),
            Class::Encoded(encoded) => {
                open.resolve(encoded).and_then(|inner| message(&inner, found.content, open.scope)).unwrap_or_default()
            }
        };
        let is_default = content.is_empty() && !(field.supports_presence() || field.is_list() || field.is_map());
        if !is_default {
            wire::put(&mut out, found.number, &content);
        }
    }
    Some(out)
}

/// The redacted value of `key`: a version byte and a message, or the id in a claim.
pub(crate) fn record(key: &[u8], value: &[u8], scope: Scope<'_>) -> Vec<u8> {
    let Some((version, bytes)) = value.split_first() else { return Vec::new() };
    let redacted = match (scope.rules.classify_key)(key) {
        Some(TableClass::Records { package, name }) if value != PLACEHOLDER.as_bytes() => scope
            .rules
            .pool
            .get_message_by_name(&format!("{package}.{name}"))
            .and_then(|descriptor| message(&descriptor, bytes, scope.of_record(key)))
            .map(|redacted| [&[*version][..], &redacted[..]].concat()),
        Some(TableClass::Claims) => Some(value.to_vec()),
        Some(TableClass::Records { .. } | TableClass::Withheld(_)) | None => None,
    };
    redacted.unwrap_or_else(|| PLACEHOLDER.into())
}

fn is_number(field: &FieldDescriptor) -> bool {
    !matches!(field.kind(), Kind::String | Kind::Bytes | Kind::Message(_))
}

fn public(field: &FieldDescriptor, content: &[u8], scope: Scope<'_>) -> Option<Vec<u8>> {
    let kind = field.kind();
    match kind.as_message() {
        Some(entry) if field.is_map() => public_entry(entry, content, scope),
        Some(inner) => message(inner, content, scope),
        None if kind == Kind::String => Some(urls::text(std::str::from_utf8(content).ok()?).as_bytes().to_vec()),
        None => Some(content.to_vec()),
    }
}

/// A name and a value that are both public.
fn public_entry(entry: &MessageDescriptor, bytes: &[u8], scope: Scope<'_>) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(bytes.len());
    for found in wire::split(bytes)? {
        let Some(field) = entry.get_field(found.number) else { continue };
        match found.wire_type == WireType::LengthDelimited {
            true => wire::put(&mut out, found.number, &public(&field, found.content, scope)?),
            false => out.extend_from_slice(found.encoded),
        }
    }
    Some(out)
}

fn placeholder_entry(entry: &MessageDescriptor) -> Vec<u8> {
    let mut out = Vec::new();
    for field in entry.fields().filter(|field| matches!(field.kind(), Kind::String | Kind::Bytes)) {
        wire::put(&mut out, field.number(), PLACEHOLDER.as_bytes());
    }
    out
}

/// Writes all entries of `field`: one placeholder for the secret ones, then the interpreted ones.
fn properties(field: &FieldDescriptor, open: &OpenMessage<'_>, out: &mut Vec<u8>) -> Option<()> {
    let kind = field.kind();
    let entry = kind.as_message()?;
    let entries = open.fields.iter().filter(|found| found.number == field.number());
    let (interpreted, secret): (Vec<&WireField<'_>>, Vec<_>) = entries.partition(|found| is_interpreted(found.content));
    if !secret.is_empty() {
        wire::put(out, field.number(), &placeholder_entry(entry));
    }
    for found in interpreted {
        wire::put(out, field.number(), &public_entry(entry, found.content, open.scope)?);
    }
    Some(())
}

fn is_interpreted(entry: &[u8]) -> bool {
    let name = wire::split(entry).map(|fields| wire::content_of(&fields, 1)).unwrap_or_default();
    name.starts_with(HARDWARE_PREFIX.as_bytes()) || INTERPRETED_PROPERTIES.iter().any(|known| known.as_bytes() == name)
}
