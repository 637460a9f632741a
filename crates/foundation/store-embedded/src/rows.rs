//! The statements that write rows. The caller begins and ends the transaction.

use std::sync::LazyLock;

use rusqlite::types::ValueRef;
use rusqlite::{Connection, params};
use store::{Entry, Revision, Value};

use crate::log::{FIRST_LOG_ROW, Flush, Row, heap_rows};
use crate::schema::{COUNTER, HEAP, LOG, RECORD, TOMBSTONE};

/// Rows that one statement inserts. Starting and ending a statement costs more than a row.
const ROWS_PER_INSERT: usize = 8;

static NUMBERED_LOG: LazyLock<Insert> = LazyLock::new(|| Insert::new(LOG, true));
static CONTINUED_LOG: LazyLock<Insert> = LazyLock::new(|| Insert::new(LOG, false));
static NUMBERED_HEAP: LazyLock<Insert> = LazyLock::new(|| Insert::new(HEAP, true));

/// Appends `rows`, whose numbers continue those of the log.
pub(crate) fn append(connection: &Connection, rows: &[Row<'_>]) -> rusqlite::Result<()> {
    // SQLite gives a row without a number the next one, and then need not search the table for a duplicate.
    let is_first = rows.first().is_some_and(|(number, ..)| *number == FIRST_LOG_ROW);
    let (numbered, continued) = rows.split_at(usize::from(is_first));
    NUMBERED_LOG.run(connection, numbered)?;
    CONTINUED_LOG.run(connection, continued)
}

/// Empties the log, and makes the writes of `flush`. Deletions come first, so that it can succeed on a full disk.
pub(crate) fn flush(connection: &Connection, flush: &Flush<'_>) -> rusqlite::Result<()> {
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
        let (kind, value, created, modified) = columns(*entry);
        match entry {
            Some(_) => put_sorted.execute(params![key.as_bytes(), kind, value, created, modified])?,
            None => delete_sorted.execute([key.as_bytes()])?,
        };
    }
    NUMBERED_HEAP.run(connection, &flush.heap)
}

/// Sets the revision of the newest commit, in both rows of `meta`.
pub(crate) fn set_revision(connection: &Connection, revision: Revision) -> rusqlite::Result<()> {
    let mut update = connection.prepare_cached("UPDATE OR FAIL meta SET value = ?1")?;
    update.execute([signed(revision)]).map(drop)
}

/// The statements that insert 1 to [`ROWS_PER_INSERT`] rows into one table.
struct Insert {
    statements: Vec<String>,
    binds_number: bool,
}

impl Insert {
    fn new(table: &str, binds_number: bool) -> Insert {
        let (number, row) = if binds_number { (", n", "(?,?,?,?,?,?)") } else { ("", "(?,?,?,?,?)") };
        // With `OR FAIL`, SQLite keeps no journal for undoing the statement alone.
        let statement = |count: usize| {
            let values = vec![row; count].join(",");
            format!("INSERT OR FAIL INTO {table} (key, kind, value, created, modified{number}) VALUES {values}")
        };
        Insert { statements: (1..=ROWS_PER_INSERT).map(statement).collect(), binds_number }
    }

    fn run(&self, connection: &Connection, rows: &[Row<'_>]) -> rusqlite::Result<()> {
        let parameters = 5 + usize::from(self.binds_number);
        let (whole, rest) = rows.split_at(rows.len() - rows.len() % ROWS_PER_INSERT);
        for (rows, count) in [(whole, ROWS_PER_INSERT), (rest, rest.len())].into_iter().filter(|it| !it.0.is_empty()) {
            let mut statement = connection.prepare_cached(&self.statements[count - 1])?;
            for chunk in rows.chunks(count) {
                for (first, (number, key, entry)) in (1_usize..).step_by(parameters).zip(chunk) {
                    let (kind, value, created, modified) = columns(*entry);
                    statement.raw_bind_parameter(first, key.as_bytes())?;
                    statement.raw_bind_parameter(first + 1, kind)?;
                    statement.raw_bind_parameter(first + 2, value)?;
                    statement.raw_bind_parameter(first + 3, created)?;
                    statement.raw_bind_parameter(first + 4, modified)?;
                    if self.binds_number {
                        statement.raw_bind_parameter(first + 5, number)?;
                    }
                }
                statement.raw_execute()?;
            }
        }
        Ok(())
    }
}

/// `kind`, `value`, `created` and `modified`.
fn columns(entry: Option<&Entry>) -> (i64, ValueRef<'_>, i64, i64) {
    let Some(entry) = entry else { return (TOMBSTONE, ValueRef::Null, 0, 0) };
    let (kind, value) = match &entry.value {
        Value::Record(bytes) => (RECORD, ValueRef::Blob(bytes)),
        Value::Counter(number) => (COUNTER, ValueRef::Integer(number.cast_signed())),
    };
    (kind, value, signed(entry.created), signed(entry.modified))
}

/// SQLite's integers are signed; no cell lives long enough to reach the sign bit.
fn signed(revision: Revision) -> i64 {
    revision.as_u64().cast_signed()
}
