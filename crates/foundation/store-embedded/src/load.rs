//! Reads the whole file: the sorted table, the heap, and then the log. A second thread indexes the entries meanwhile.

use std::path::Path;
use std::sync::mpsc;

use bytes::{Bytes, BytesMut};
use rusqlite::{Connection, Row, types::ValueRef};
use store::core::Core;
use store::{Entry, Key, Revision, Value};

use crate::OpenError;
use crate::log::Log;
use crate::schema::{self, COUNTER, HEAP, LOG, RECORD, TOMBSTONE};

/// Small keys and values share buffers of this size, which saves four allocations for each entry. A buffer is freed when
/// all its entries are deleted, so the memory that they retain never exceeds the size of the opened state.
const BUFFER_BYTES: usize = 16 << 10;
const SHARED_BYTES_MAX: usize = 1024;
/// Entries that are passed to the indexing thread at once, and the number of such chunks that may wait for it.
const CHUNK_ENTRIES: usize = 4096;
const CHUNKS_WAITING_MAX: usize = 16;

/// The state of the file, and the content of its log.
pub(crate) fn load(connection: &Connection, path: &Path, rows_max: u64) -> Result<(Core, Log), OpenError> {
    let sqlite = |source| OpenError::Sqlite { path: path.to_path_buf(), source };
    let damaged = |what| OpenError::Damaged { path: path.to_path_buf(), what };
    let revision = schema::revision(connection).map_err(sqlite)?;
    let mut decoder = RowDecoder { newest: revision, buffer: BytesMut::new() };

    let columns = "key, kind, value, created, modified";
    let select = format!("SELECT {columns} FROM entry UNION ALL SELECT {columns} FROM {HEAP}");
    let mut statement = connection.prepare(&select).map_err(sqlite)?;
    let mut rows = statement.query([]).map_err(sqlite)?;
    let (sender, chunks) = mpsc::sync_channel(CHUNKS_WAITING_MAX);
    let index = move || Core::open(chunks.into_iter().flatten(), revision);
    let indexer = std::thread::Builder::new().name("store-indexer".into()).spawn(index);
    let indexer = indexer.map_err(|source| OpenError::Io { path: path.to_path_buf(), source })?;
    let mut is_last = false;
    while !is_last {
        let mut chunk = Vec::with_capacity(CHUNK_ENTRIES);
        while chunk.len() < CHUNK_ENTRIES
            && let Some(row) = rows.next().map_err(sqlite)?
        {
            chunk.push(decoder.entry(row).map_err(damaged)?);
        }
        is_last = chunk.len() < CHUNK_ENTRIES;
        // The channel closes only if the thread panics.
        is_last |= sender.send(chunk).is_err();
    }
    drop(sender);
    let mut core = indexer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));

    let mut log = Log::new(rows_max);
    let mut statement = connection.prepare(&format!("SELECT {columns}, n FROM {LOG} ORDER BY n")).map_err(sqlite)?;
    let mut rows = statement.query([]).map_err(sqlite)?;
    while let Some(row) = rows.next().map_err(sqlite)? {
        let (key, after) = decoder.change(row).map_err(damaged)?;
        let before = core.recover(key.clone(), after.clone());
        log.add(&key, before.as_ref(), after.as_ref());
        log.continue_after(row.get(5).map_err(sqlite)?);
    }
    Ok((core, log))
}

struct RowDecoder {
    /// The revision of the store.
    newest: Revision,
    buffer: BytesMut,
}

impl RowDecoder {
    fn copy(&mut self, bytes: &[u8]) -> Bytes {
        if bytes.len() > SHARED_BYTES_MAX {
            return Bytes::copy_from_slice(bytes);
        }
        if self.buffer.capacity() < bytes.len() {
            self.buffer = BytesMut::with_capacity(BUFFER_BYTES);
        }
        self.buffer.extend_from_slice(bytes);
        self.buffer.split().freeze()
    }

    fn key(&mut self, row: &Row<'_>) -> Result<Key, String> {
        let Ok(ValueRef::Blob(key)) = row.get_ref(0) else { return Err("a key is not bytes".into()) };
        Ok(Key::new(self.copy(key)))
    }

    /// A row of the log.
    fn change(&mut self, row: &Row<'_>) -> Result<(Key, Option<Entry>), String> {
        if matches!(row.get_ref(1), Ok(ValueRef::Integer(TOMBSTONE))) {
            return Ok((self.key(row)?, None));
        }
        self.entry(row).map(|(key, entry)| (key, Some(entry)))
    }

    fn entry(&mut self, row: &Row<'_>) -> Result<(Key, Entry), String> {
        let column = |index: usize| row.get_ref(index).map_err(|error| error.to_string());
        let (key, newest) = (self.key(row)?, self.newest);
        let value = match (column(1)?, column(2)?) {
            (ValueRef::Integer(RECORD), ValueRef::Blob(bytes)) => Value::Record(self.copy(bytes)),
            (ValueRef::Integer(COUNTER), ValueRef::Integer(number)) if number >= 0 => {
                Value::Counter(number.cast_unsigned())
            }
            (_, _) => return Err(format!("the value of {key} does not fit its kind")),
        };
        let revision = |index| match column(index)? {
            ValueRef::Integer(number) if number > 0 && number.cast_unsigned() <= newest.as_u64() => {
                Ok(Revision::from_u64(number.cast_unsigned()))
            }
            ValueRef::Integer(_) | ValueRef::Null | ValueRef::Real(_) | ValueRef::Text(_) | ValueRef::Blob(_) => {
                Err(format!("a revision of {key} is none of this store's, whose newest is {newest}"))
            }
        };
        let (created, modified) = (revision(3)?, revision(4)?);
        Ok((key, Entry { value, created, modified }))
    }
}
