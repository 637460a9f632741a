//! Converts the document to and from its wire form.

use bytes::Bytes;
use pki::KeyHash;
use prost::{DecodeError, Message};
use proto::config::v1 as wire;

use crate::document::{Document, Slot, StoredValue};
use crate::scope::Scope;

impl From<&Document> for wire::Document {
    fn from(document: &Document) -> wire::Document {
        let entry = |(slot, configured): (&Slot, &StoredValue)| wire::Entry {
            key: slot.key.clone(),
            scope: slot.scope.to_string(),
            schema: configured.schema,
            value: configured.text.clone(),
        };
        wire::Document {
            revision: document.revision,
            format: document.format.to_field(),
            entries: document.values.iter().map(entry).collect(),
            refused_keys: document.refused.iter().map(|key| Bytes::copy_from_slice(&key.0)).collect(),
        }
    }
}

impl From<wire::Document> for Document {
    fn from(message: wire::Document) -> Document {
        let value = |entry: wire::Entry| {
            let slot = Slot { key: entry.key, scope: Scope::from_text(&entry.scope) };
            (slot, StoredValue { schema: entry.schema, text: entry.value })
        };
        // An entry of the wrong length cannot be the hash of any key.
        let refused = message.refused_keys.iter().filter_map(|key| Some(KeyHash(key.as_ref().try_into().ok()?)));
        Document {
            revision: message.revision,
            refused: refused.collect(),
            format: proto::release::Format::new(message.format),
            values: message.entries.into_iter().map(value).collect(),
        }
    }
}

/// The document as bytes, for processes that forward it without parsing it.
pub fn encode(document: &Document) -> Bytes {
    wire::Document::from(document).encode_to_vec().into()
}

/// Decodes the output of [`encode`].
///
/// # Errors
/// If the bytes are not a document.
pub fn decode(bytes: &[u8]) -> Result<Document, DecodeError> {
    wire::Document::decode(bytes).map(Document::from)
}
