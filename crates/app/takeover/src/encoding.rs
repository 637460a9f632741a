//! The forms in which documents travel between the command and the cell, and are saved in the journal.

use std::collections::BTreeMap;
use std::io::{Read, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use importer::Item;
use importer::journal::CHUNK_BYTES_MAX;
use proto::takeover::v1 as wire;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cell::{CellError, ItemRef, Run};
use crate::document::{Document, Inventory, Key};
use crate::findings::Findings;
use crate::options::Options;
use crate::translate::translate;

/// The largest message: a batch with one very large document, or the keys of a very large project.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// A message or a saved set cannot be read. It omits the parser's error, which may quote a secret.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the command and the cell read a document differently. Use the binary of the cell's release")]
pub(crate) struct EncodingError;

impl From<EncodingError> for CellError {
    fn from(error: EncodingError) -> CellError {
        CellError::Refused(error.to_string())
    }
}

impl From<EncodingError> for tonic::Status {
    fn from(error: EncodingError) -> tonic::Status {
        tonic::Status::invalid_argument(error.to_string())
    }
}

pub(crate) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("the keys of all maps are strings")
}

pub(crate) fn from_json<T: DeserializeOwned>(text: &str) -> Result<T, EncodingError> {
    serde_json::from_str(text).map_err(|_| EncodingError)
}

pub(crate) fn encode_run(run: &Run) -> Option<wire::Run> {
    Some(wire::Run { journal: run.journal.clone(), epoch: run.epoch })
}

pub(crate) fn decode_run(run: Option<wire::Run>) -> Result<Run, EncodingError> {
    run.map(|run| Run { journal: run.journal, epoch: run.epoch }).ok_or(EncodingError)
}

pub(crate) fn encode_batch(options: &Options, items: &[ItemRef<'_>]) -> Option<wire::Batch> {
    let selections = items.chunk_by(|one, next| std::ptr::eq(one.document, next.document)).map(|items| {
        let keys: Vec<&Key> = items.iter().map(|item| item.key).collect();
        wire::Selection { document: to_json(items[0].document), keys: to_json(&keys) }
    });
    Some(wire::Batch { options: to_json(options), selections: selections.collect() })
}

/// Translates the documents of a batch, and returns the selected items in its order.
pub(crate) fn decode_batch(batch: Option<wire::Batch>) -> Result<Vec<Item>, EncodingError> {
    let batch = batch.ok_or(EncodingError)?;
    let options: Options = from_json(&batch.options)?;
    let mut selected = Vec::new();
    for selection in batch.selections {
        let items = translate(&from_json(&selection.document)?, &options, &mut Findings::default());
        // As in the manifest, the first item with a key counts.
        let mut items: BTreeMap<Key, Item> = items.into_iter().rev().map(|item| (item.key(), item)).collect();
        for key in from_json::<Vec<Key>>(&selection.keys)? {
            selected.push(items.remove(&key).ok_or(EncodingError)?);
        }
    }
    Ok(selected)
}

/// The chunks of a set, at least one: a line of JSON for each document, compressed with gzip, in base64.
pub(crate) fn encode_set(documents: &Inventory) -> Vec<String> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    let written = documents.iter().try_for_each(|document| writeln!(encoder, "{}", to_json(document)));
    let compressed = written.and_then(|()| encoder.finish()).expect("a vector accepts every write");
    compressed.chunks(CHUNK_BYTES_MAX / 4 * 3).map(|chunk| STANDARD.encode(chunk)).collect()
}

/// The documents in the concatenated chunks of a set. The checksum of gzip covers them all.
pub(crate) fn decode_set(chunks: &str) -> Result<Inventory, EncodingError> {
    let compressed = STANDARD.decode(chunks).map_err(|_| EncodingError)?;
    let mut lines = String::new();
    GzDecoder::new(compressed.as_slice()).read_to_string(&mut lines).map_err(|_| EncodingError)?;
    lines.lines().map(from_json::<Document>).collect()
}
