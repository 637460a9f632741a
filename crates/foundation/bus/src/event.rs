//! An event in the form of CloudEvents 1.0, JSON.
//!
//! Attributes are text; details of the subject are in `data`. A consumer must tolerate unknown attributes and members
//! of `data`: they may be added under the same [`VERSION`]. A change of meaning needs a new version.

use serde_json::{Map, Value};
use world::Wall;

/// The version of the schema, in `dataschema`. Documented in `docs/operator/events.md`.
pub const VERSION: u32 = 1;

/// An event before it is signed.
#[derive(Clone, Debug, PartialEq)]
pub struct Draft {
    /// Its type, as OpenStack names its notifications: `compute.instance.create.end`.
    pub kind: String,
    /// The id of the resource that it is about.
    pub subject: String,
    /// When it was committed.
    pub at: Wall,
    /// Further data.
    pub data: Map<String, Value>,
}

/// A signed event: a JSON object.
#[derive(Clone, Debug, PartialEq)]
pub struct Event(Map<String, Value>);

impl Event {
    /// From its attributes.
    pub(crate) fn new(attributes: Map<String, Value>) -> Event {
        Event(attributes)
    }

    /// Parses JSON; `None` if it is not an object.
    pub fn read(json: &[u8]) -> Option<Event> {
        match serde_json::from_slice(json).ok()? {
            Value::Object(attributes) => Some(Event(attributes)),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => None,
        }
    }

    /// An attribute that is text.
    pub fn text(&self, name: &str) -> &str {
        self.0.get(name).and_then(Value::as_str).unwrap_or_default()
    }

    /// The type of the event.
    pub fn kind(&self) -> &str {
        self.text("type")
    }

    /// All attributes.
    pub fn attributes(&self) -> &Map<String, Value> {
        &self.0
    }

    /// As JSON.
    pub fn json(&self) -> String {
        Value::Object(self.0.clone()).to_string()
    }

    /// The signed form: all attributes except the signature, in the order of their names, without blanks. serde_json writes
    /// objects in that order.
    pub(crate) fn canonical(&self) -> Vec<u8> {
        let mut signed = self.0.clone();
        signed.remove("signature");
        Value::Object(signed).to_string().into_bytes()
    }
}
