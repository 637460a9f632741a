//! Messages as flat lists of fields, for display and comparison. Pure.

use std::collections::BTreeMap;

use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, Value};
use world::ids::uuid::Uuid;

/// The longest value that is shown.
const SHOWN_CHARS_MAX: usize = 120;
/// The field of a journal entry whose type depends on the workflow.
const JOURNAL_STATE: &str = "mainstay.work.state.v1.JournalEntry.state";
/// The same of an operation.
const OPERATION_INPUT: &str = "mainstay.work.state.v1.Operation.input";

/// Values by their path. Fields with default values are absent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Fields(BTreeMap<String, String>);

impl Fields {
    pub(crate) fn insert(&mut self, path: impl Into<String>, value: impl ToString) {
        self.0.insert(path.into(), value.to_string());
    }

    /// Adds the message of type `name` in `bytes`, or else the bytes. `state` is the type of the workflow's state.
    pub(crate) fn add_message(&mut self, path: &str, name: Option<&str>, bytes: &[u8], state: Option<&str>) {
        let descriptor = name.and_then(|name| records::REDACTOR.pool().get_message_by_name(name));
        match descriptor.and_then(|descriptor| DynamicMessage::decode(descriptor, bytes).ok()) {
            Some(message) => self.add_fields(path, &message, state),
            None if bytes.is_empty() => {}
            None => self.insert(path, show_bytes(bytes)),
        }
    }

    /// Each field as `path: value`.
    pub(crate) fn lines(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|(path, value)| format!("{path}: {}", shorten(value)))
    }

    /// The fields in which `replayed` differs from these.
    pub(crate) fn differences(&self, replayed: &Fields) -> Vec<String> {
        let paths = self.0.keys().chain(replayed.0.keys().filter(|path| !self.0.contains_key(*path)));
        let show = |value: Option<&String>| value.map_or_else(|| "nothing".to_owned(), |value| shorten(value));
        let differences = paths.filter_map(|path| {
            let (old, new) = (self.0.get(path), replayed.0.get(path));
            (old != new).then(|| format!("{path}: recorded {}, replayed {}", show(old), show(new)))
        });
        differences.collect()
    }

    fn add_fields(&mut self, path: &str, message: &DynamicMessage, state: Option<&str>) {
        for (field, value) in message.fields().filter(|(field, _)| !is_incidental(field.name()) && !is_cause(field)) {
            let path = if path.is_empty() { field.name().to_owned() } else { format!("{path}.{}", field.name()) };
            match (value.as_bytes(), field.full_name()) {
                (Some(bytes), JOURNAL_STATE) => self.add_message(&path, state, bytes, None),
                (Some(bytes), OPERATION_INPUT) => {
                    let input =
                        message.get_field_by_name("kind").and_then(|kind| records::REDACTOR.input_type(kind.as_str()?));
                    self.add_message(&path, input, bytes, None);
                }
                _ => self.add_value(path, &field.kind(), value, state),
            }
        }
    }

    fn add_value(&mut self, path: String, kind: &Kind, value: &Value, state: Option<&str>) {
        match value {
            Value::Message(message) if message.fields().next().is_none() => self.insert(path, "{}"),
            Value::Message(message) => self.add_fields(&path, message, state),
            Value::List(items) => {
                for (index, item) in items.iter().enumerate() {
                    self.add_value(format!("{path}[{index}]"), kind, item, state);
                }
            }
            Value::Map(items) => {
                for (key, item) in items {
                    let key = key.as_str().map_or_else(|| format!("{key:?}"), str::to_owned);
                    self.add_value(format!("{path}[{key}]"), kind, item, state);
                }
            }
            Value::EnumNumber(number) => match kind.as_enum().and_then(|values| values.get_value(*number)) {
                Some(value) => self.insert(path, value.name()),
                None => self.insert(path, number),
            },
            Value::String(text) => self.insert(path, format!("{text:?}")),
            Value::Bytes(bytes) => self.insert(path, show_bytes(bytes)),
            Value::Bool(value) => self.insert(path, value),
            Value::I32(number) => self.insert(path, number),
            Value::I64(number) => self.insert(path, number),
            Value::U32(number) => self.insert(path, number),
            Value::U64(number) => self.insert(path, number),
            Value::F32(number) => self.insert(path, number),
            Value::F64(number) => self.insert(path, number),
        }
    }
}

/// Whether a field is no part of a decision: times and ids of spans change with every added reading of a clock, and signatures
/// need keys.
fn is_incidental(name: &str) -> bool {
    name.ends_with("_us") || matches!(name, "left_ms" | "span" | "trace" | "signature")
}

/// Whether a field has the code of a failure. Recordings of release 0.2.0 lack it, so only the text beside it is compared.
fn is_cause(field: &FieldDescriptor) -> bool {
    field.kind().as_message().is_some_and(|message| message.full_name() == "mainstay.failure.v1.Cause")
}

fn show_bytes(bytes: &[u8]) -> String {
    Uuid::from_slice(bytes).map_or_else(|_| format!("0x{}", hex::encode(bytes)), |id| id.to_string())
}

/// The start of a long text.
pub(crate) fn shorten(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use proto::compute::state::v1::ServerImageOperation;
    use proto::failure::v1::{Cause, FailureCode};
    use proto::work::state::v1::Operation;

    use super::*;

    fn assembly(failure: &str, cause: Option<Cause>) -> Fields {
        let input = ServerImageOperation { failure: failure.into(), cause: cause.clone(), ..<_>::default() };
        let input = input.encode_to_vec().into();
        let operation = Operation { kind: "image.assemble".into(), input, abort_cause: cause, ..<_>::default() };
        let mut fields = Fields::default();
        fields.add_message("", Some("mainstay.work.state.v1.Operation"), &operation.encode_to_vec(), None);
        fields
    }

    #[test]
    fn recording_without_failure_codes_does_not_diverge() {
        let replayed = assembly("full", Some(Cause { code: FailureCode::NoSpace.into(), ..Cause::default() }));
        assert_eq!(assembly("full", None), replayed);
        assert_ne!(assembly("lost", None), replayed);
    }
}
