//! Removes secrets and tenants' data from protobuf messages and stored records, by the types of their fields.
//!
//! Every string and bytes field that may leave the cell has its class as an option. A field without a class is treated as
//! secret, and unknown fields are dropped. Numbers, booleans and enums stay.
//!
//! The result is deterministic, unchanged by a second redaction, and still decodes into the domain types, so that an
//! operation can be replayed from it. An empty value stays empty, and any other becomes [`PLACEHOLDER`]. A secret list or
//! map becomes a single element, so that sets and merges of redacted values compare equal.
//!
//! Out of scope: finding secrets in free text. [`text()`] only removes the credentials in URLs.

mod check;
mod filter;
mod render;
mod rules;
mod scope;
mod tables;
mod urls;
mod wire;

use std::borrow::Cow;
use std::sync::OnceLock;

use prost::{Message, Name};
use prost_reflect::DescriptorPool;
use proto::schema::Schema;
use serde_json::Value;

use crate::rules::Rules;
use crate::scope::Scope;

pub use tables::{ClassifyKey, TableClass};
pub use urls::text;

/// The replacement of a secret value.
pub const PLACEHOLDER: &str = "[redacted]";

/// Redacts the messages of one schema; any other message becomes empty. Its first use decodes the schema, so it belongs in a
/// `static`.
pub struct Redactor {
    schema: &'static Schema,
    classify_key: ClassifyKey,
    rules: OnceLock<Rules>,
}

impl Redactor {
    /// A redactor that knows no tables, and so withholds all keys and values of the store.
    pub const fn new(schema: &'static Schema) -> Redactor {
        Redactor::with_tables(schema, |_| Some(TableClass::Withheld("")))
    }

    /// A redactor for the store's records too.
    pub const fn with_tables(schema: &'static Schema, classify_key: ClassifyKey) -> Redactor {
        Redactor { schema, classify_key, rules: OnceLock::new() }
    }

    fn rules(&self) -> &Rules {
        self.rules.get_or_init(|| Rules::read(self.schema, self.classify_key))
    }

    /// The descriptors of the schema.
    pub fn pool(&self) -> &DescriptorPool {
        &self.rules().pool
    }

    /// The redacted form of `value`.
    pub fn typed<M: Message + Name + Default>(&self, value: &M) -> M {
        let redacted = self.message(&M::full_name(), &value.encode_to_vec());
        redacted.and_then(|bytes| M::decode(&*bytes).ok()).unwrap_or_default()
    }

    /// Redacts an encoded message of the type `full_name`. `None`: the type is unknown, or the bytes are not such a message.
    pub fn message(&self, full_name: &str, bytes: &[u8]) -> Option<Vec<u8>> {
        filter::message(&self.pool().get_message_by_name(full_name)?, bytes, Scope::new(self.rules()))
    }

    /// The redacted form of a key of the store. Only keys of withheld tables change.
    pub fn key<'k>(&self, key: &'k [u8]) -> Cow<'k, [u8]> {
        self.rules().redact_key(key)
    }

    /// Redacts the value of a key of the store. A journal entry loses its state.
    pub fn record(&self, key: &[u8], value: &[u8]) -> Vec<u8> {
        filter::record(key, value, Scope::new(self.rules()))
    }

    /// Redacts `value`, and renders it for people: ids as text, enums by name, and encoded messages as objects. Fields with
    /// their default value are left out.
    pub fn json<M: Message + Name>(&self, value: &M) -> Value {
        self.message_json(&M::full_name(), &value.encode_to_vec()).unwrap_or(Value::Null)
    }

    fn message_json(&self, full_name: &str, bytes: &[u8]) -> Option<Value> {
        let redacted = self.message(full_name, bytes)?;
        render::message(&self.pool().get_message_by_name(full_name)?, &redacted, Scope::new(self.rules()))
    }

    /// Redacts and renders the value of a key. Journal entries of `operation`, whose workflow is `kind`, retain their state.
    pub fn record_json(&self, kind: &str, operation: &str, key: &[u8], value: &[u8]) -> Value {
        let scope = Scope::new(self.rules()).of_operation(kind, operation);
        render::record(key, &filter::record(key, value, scope), scope)
    }

    /// Whether a message declares itself the input of the workflow `kind`. The input and the state of any other are removed.
    pub fn is_known_workflow(&self, kind: &str) -> bool {
        self.rules().workflows.contains_key(kind)
    }

    /// The full name of the message that is the state of the workflow `kind`; `None` if it has no state, or is unknown.
    pub fn state_type(&self, kind: &str) -> Option<&str> {
        self.rules().state_type(kind)
    }

    /// The same for its input.
    pub fn input_type(&self, kind: &str) -> Option<&str> {
        self.rules().input_type(kind)
    }

    /// Describes each invalid class, and each missing one in a workflow's messages or in those named in `roots`.
    pub fn check(&self, roots: Vec<String>) -> Vec<String> {
        let mut problems = check::find_unclassified(self.rules(), roots);
        problems.extend(check::find_misclassified(self.rules()));
        problems
    }
}
