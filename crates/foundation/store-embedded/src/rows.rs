//! The statements that write rows. The caller begins and ends the transaction.

use rusqlite::types::{ToSqlOutput, ValueRef};
use rusqlite::{Connection, params};
use store::{Entry, Key, Revision, Value};

use crate::log::{Flush, heap_rows};
use crate::schema::{COUNTER, HEAP, LOG, RECORD, TOMBSTONE};

/// Rows that one statement inserts. Starting and ending a statement costs more than a row.
const ROWS_PER_INSERT: usize = 8;
const COLUMNS: usize = 6;

/// The number, key and entry of a row; without an entry it is a tombstone.
pub(crate) type Row<'a> = (i64, &'a Key, Option<&'a Entry>);

/// Appends `rows` to the log.
pub(crate) fn append(connection: &Connection, rows: &[Row<'_>]) -> rusqlite::Result<()> {
    insert(connection, LOG, rows)
}

/// Empties the log, and makes the writes of `flush`. Deletions come first, so that it can succeed on a full disk.
pub(crate) fn flush(connection: &Connection, flush: &Flush) -> rusqlite::Result<()> {
    connection.prepare_cached(&format!("DELETE FROM {LOG}"))?.execute([])?;
    let mut delete_sorted = connection.prepare_cached("DELETE FROM entry WHERE key = ?1")?;
    // The key is unique, and a statement that names one row needs no rollback journal of its own.
    let mut delete_heap = connection.prepare_cached(&format!(
        "DELETE FROM {HEAP} WHERE n = (SELECT n FROM {HEAP} WHERE n BETWEEN ?1 AND ?2 AND key = ?3)"
    ))?;
    for (revision, key) in &flush.replaced {
        let (first, last) = heap_rows(*revision).into_inner();
        if delete_heap.execute(params![first, last, key.as_bytes()])? == 0 {
            delete_sorted.execute([key.as_bytes()])?;
        }
    }
    let mut put_sorted = connection.prepare_cached(
        "INSERT INTO entry (key, kind, value, created, modified) VALUES (?1, ?2, ?3, ?4, ?5)
         ON CONFLICT (key) DO UPDATE SET value = ?3, kind = ?2, created = ?4, modified = ?5",
    )?;
    for (key, entry) in &flush.sorted {
        let (kind, value, created, modified) = columns(entry.as_ref());
        match entry {
            Some(_) => put_sorted.execute(params![key.as_bytes(), kind, value, created, modified])?,
            None => delete_sorted.execute([key.as_bytes()])?,
        };
    }
    let rows: Vec<Row<'_>> = flush.heap.iter().map(|(number, key, entry)| (*number, key, Some(entry))).collect();
    insert(connection, HEAP, &rows)
}

/// Sets the revision of the newest commit, in both rows of `meta`.
pub(crate) fn set_revision(connection: &Connection, revision: Revision) -> rusqlite::Result<()> {
    let mut update = connection.prepare_cached("UPDATE OR FAIL meta SET value = ?1")?;
    update.execute([signed(revision)]).map(drop)
}

fn insert(connection: &Connection, table: &str, rows: &[Row<'_>]) -> rusqlite::Result<()> {
    let (whole, rest) = rows.split_at(rows.len() - rows.len() % ROWS_PER_INSERT);
    for (rows, count) in [(whole, ROWS_PER_INSERT), (rest, rest.len())].into_iter().filter(|it| !it.0.is_empty()) {
        // With `OR FAIL`, SQLite keeps no journal for undoing the statement alone.
        let values = vec!["(?,?,?,?,?,?)"; count].join(",");
        let mut statement = connection.prepare_cached(&format!("INSERT OR FAIL INTO {table} VALUES {values}"))?;
        for chunk in rows.chunks(count) {
            for (first, (number, key, entry)) in (1_usize..).step_by(COLUMNS).zip(chunk) {
                let (kind, value, created, modified) = columns(*entry);
                statement.raw_bind_parameter(first, number)?;
                statement.raw_bind_parameter(first + 1, key.as_bytes())?;
                statement.raw_bind_parameter(first + 2, kind)?;
                statement.raw_bind_parameter(first + 3, value)?;
                statement.raw_bind_parameter(first + 4, created)?;
                statement.raw_bind_parameter(first + 5, modified)?;
            }
            statement.raw_execute()?;
        }
    }
    Ok(())
}

/// `kind`, `value`, `created` and `modified`.
fn columns(entry: Option<&Entry>) -> (i64, ToSqlOutput<'_>, i64, i64) {
    let Some(entry) = entry else { return (TOMBSTONE, ToSqlOutput::Borrowed(ValueRef::Null), 0, 0) };
    let (kind, value) = match &entry.value {
        Value::Record(bytes) => (RECORD, ValueRef::Blob(bytes)),
        Value::Counter(number) => (COUNTER, ValueRef::Integer(number.cast_signed())),
    };
    (kind, ToSqlOutput::Borrowed(value), signed(entry.created), signed(entry.modified))
}

/// SQLite's integers are signed; no cell lives long enough to reach the sign bit.
fn signed(revision: Revision) -> i64 {
    revision.as_u64().cast_signed()
}
