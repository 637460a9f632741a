//! Removes secrets and tenants' data from protobuf messages and stored records, by the types of their fields.
//!
//! `fields.txt` classifies every string and bytes field that may leave the cell. A field without a class is treated as
//! secret, and unknown fields are dropped. Numbers, booleans and enums stay.
//!
//! The result is deterministic, unchanged by a second redaction, and still decodes into the domain types, so that an
//! operation can be replayed from it. An empty value stays empty, and any other becomes [`PLACEHOLDER`]. A secret list or
//! map becomes a single element, so that sets and merges of redacted values compare equal.
//!
//! Out of scope: finding secrets in free text. [`text()`] only removes the credentials in URLs.

mod fields;
mod filter;
mod render;
mod scope;
mod tables;
#[cfg(test)]
mod tests;
mod urls;
mod wire;
mod workflows;

use prost::{Message, Name};
use serde_json::Value;

use crate::scope::Scope;

pub use fields::pool;
pub use tables::{TableClass, key, table_class};
pub use urls::text;
pub use workflows::{input_type, is_known_workflow, state_type};

/// The replacement of a secret value.
pub const PLACEHOLDER: &str = "[redacted]";

/// The redacted form of `value`.
pub fn typed<M: Message + Name + Default>(value: &M) -> M {
    let redacted = message(&M::full_name(), &value.encode_to_vec());
    redacted.and_then(|bytes| M::decode(&*bytes).ok()).unwrap_or_default()
}

/// Redacts an encoded message of the type `full_name`. `None`: the type is unknown, or the bytes are not such a message.
pub fn message(full_name: &str, bytes: &[u8]) -> Option<Vec<u8>> {
    filter::message(&pool().get_message_by_name(full_name)?, bytes, Scope::default())
}

/// Redacts the value of a key of the store. A journal entry loses its state: see [`record_of`].
pub fn record(key: &[u8], value: &[u8]) -> Vec<u8> {
    record_of("", "", key, value)
}

/// The same, but journal entries of `operation`, whose workflow is `kind`, retain their redacted state.
pub fn record_of(kind: &str, operation: &str, key: &[u8], value: &[u8]) -> Vec<u8> {
    filter::record(key, value, Scope::of_operation(kind, operation))
}

/// Redacts the state of a workflow of `kind`. It becomes empty if its type is unknown.
pub fn state(kind: &str, bytes: &[u8]) -> Vec<u8> {
    state_type(kind).and_then(|name| message(name, bytes)).unwrap_or_default()
}

/// Redacts `value`, and renders it for people: ids as text, enums by name, and encoded messages as objects. Fields with
/// their default value are left out.
pub fn json<M: Message + Name>(value: &M) -> Value {
    let rendered = pool().get_message_by_name(&M::full_name()).and_then(|descriptor| {
        let redacted = filter::message(&descriptor, &value.encode_to_vec(), Scope::default())?;
        render::message(&descriptor, &redacted, Scope::default())
    });
    rendered.unwrap_or(Value::Null)
}

/// As [`record_of`], rendered as by [`json()`].
pub fn record_json(kind: &str, operation: &str, key: &[u8], value: &[u8]) -> Value {
    render::record(key, &record_of(kind, operation, key, value), Scope::of_operation(kind, operation))
}
