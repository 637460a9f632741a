//! The schema of the file, and reading all of it.
//!
//! `entry` is the main table, with a row for each key: `kind` 0 is a record (its value is bytes), 1 is a counter (its
//! value is a number). Rows in `recent_a` and `recent_b` are newer, and the row with the highest `n` is the newest:
//! `kind` 2 is a tombstone, 3 means that the main table is current. `meta` holds the revision of the newest commit. The
//! view `readable` combines all this, with keys as text, for inspection: `sqlite3 store.db 'SELECT * FROM readable'`,
//! on a copy or while no process has the store open.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use rusqlite::{Connection, Row, types::ValueRef};
use store::core::Core;
use store::{Entry, Generation, Key, Revision, Value};

use crate::OpenError;
use crate::recent::{RecentRow, RecentRows, Rows, Table};

/// `PRAGMA application_id` of our files: "MsSt".
const APPLICATION: i32 = 0x4d73_5374;
/// `PRAGMA user_version`: the layout below. Raised with each change of it.
const VERSION: i32 = 2;
/// The previous layout, without recent rows.
const WITHOUT_RECENT: i32 = 1;

/// `kind` of a record.
pub(crate) const RECORD: i64 = 0;
/// `kind` of a counter.
pub(crate) const COUNTER: i64 = 1;
/// `kind` of a recent row: a tombstone.
pub(crate) const TOMBSTONE: i64 = 2;
/// `kind` of a recent row: the main table has the current value.
pub(crate) const IN_PLACE: i64 = 3;

const LAYOUT: &str = "
    CREATE TABLE entry (
        key      BLOB NOT NULL PRIMARY KEY,
        kind     INTEGER NOT NULL CHECK (kind IN (0, 1)),
        value    NOT NULL,
        created  INTEGER NOT NULL,
        modified INTEGER NOT NULL
    ) WITHOUT ROWID;
    CREATE TABLE meta (name TEXT NOT NULL PRIMARY KEY, value INTEGER NOT NULL) WITHOUT ROWID;
    INSERT INTO meta VALUES ('revision', 0);";

const RECENT: &str = "
    CREATE TABLE recent_a (
        n        INTEGER PRIMARY KEY,
        key      BLOB NOT NULL,
        kind     INTEGER NOT NULL CHECK (kind IN (0, 1, 2, 3)),
        value,
        created  INTEGER NOT NULL,
        modified INTEGER NOT NULL
    );
    CREATE TABLE recent_b (
        n        INTEGER PRIMARY KEY,
        key      BLOB NOT NULL,
        kind     INTEGER NOT NULL CHECK (kind IN (0, 1, 2, 3)),
        value,
        created  INTEGER NOT NULL,
        modified INTEGER NOT NULL
    );
    DROP VIEW IF EXISTS readable;
    CREATE VIEW readable AS
        WITH recent AS (SELECT * FROM recent_a UNION ALL SELECT * FROM recent_b),
             newest AS (SELECT key, kind, value, created, modified, max(n) FROM recent GROUP BY key),
             state AS (
                 SELECT key, kind, value, created, modified FROM entry
                 WHERE key NOT IN (SELECT key FROM newest WHERE kind <> 3)
                 UNION ALL
                 SELECT key, kind, value, created, modified FROM newest WHERE kind < 2
             )
        SELECT CAST(key AS TEXT) AS key, CASE kind WHEN 0 THEN 'record' ELSE 'counter' END AS kind,
               value, created, modified
        FROM state;";

/// Creates the layout in an empty file, or checks that the file has it.
pub(crate) fn prepare(connection: &mut Connection, path: &Path) -> Result<(), OpenError> {
    let sqlite = |source| OpenError::Sqlite { path: path.to_path_buf(), source };
    let number = |name| connection.pragma_query_value(None, name, |row| row.get::<_, i32>(0));
    let (application, version) = (number("application_id").map_err(sqlite)?, number("user_version").map_err(sqlite)?);
    let tables: i64 =
        connection.query_row("SELECT count(*) FROM sqlite_schema", [], |row| row.get(0)).map_err(sqlite)?;
    match (application, version) {
        (0, 0) if tables == 0 => {
            // One transaction: a crash in here leaves an empty file or a whole layout.
            let transaction = connection.transaction().map_err(sqlite)?;
            transaction.execute_batch(LAYOUT).map_err(sqlite)?;
            transaction.execute_batch(RECENT).map_err(sqlite)?;
            transaction.pragma_update(None, "application_id", APPLICATION).map_err(sqlite)?;
            transaction.pragma_update(None, "user_version", VERSION).map_err(sqlite)?;
            transaction.commit().map_err(sqlite)
        }
        (APPLICATION, VERSION) => Ok(()),
        (APPLICATION, WITHOUT_RECENT) => {
            let transaction = connection.transaction().map_err(sqlite)?;
            transaction.execute_batch(RECENT).map_err(sqlite)?;
            transaction.pragma_update(None, "user_version", VERSION).map_err(sqlite)?;
            transaction.commit().map_err(sqlite)
        }
        (APPLICATION, found) => Err(OpenError::OtherVersion { path: path.to_path_buf(), found, known: VERSION }),
        (_, _) => Err(OpenError::NotAStore { path: path.to_path_buf() }),
    }
}

/// Advances the revision to the first of `generation`, unless it is already in it.
pub(crate) fn raise(connection: &Connection, path: &Path, generation: Generation) -> Result<(), OpenError> {
    let sqlite = |source| OpenError::Sqlite { path: path.to_path_buf(), source };
    let newest = revision(connection).map_err(sqlite)?;
    if newest.generation() > generation {
        let found = newest.generation();
        return Err(OpenError::LaterGeneration { path: path.to_path_buf(), found, wanted: generation });
    }
    let first = Revision::first_of(generation).as_u64().cast_signed();
    let raised = "UPDATE meta SET value = ?1 WHERE name = 'revision' AND value < ?1";
    connection.execute(raised, [first]).map(drop).map_err(sqlite)
}

fn revision(connection: &Connection) -> rusqlite::Result<Revision> {
    let found: i64 = connection.query_row("SELECT value FROM meta WHERE name = 'revision'", [], |row| row.get(0))?;
    Ok(Revision::from_u64(found.cast_unsigned()))
}

/// Reads the whole state, and the rows that are not folded yet.
pub(crate) fn load(connection: &Connection, path: &Path, rows_max: u64) -> Result<(Core, RecentRows), OpenError> {
    let sqlite = |source| OpenError::Sqlite { path: path.to_path_buf(), source };
    let damaged = |what| OpenError::Damaged { path: path.to_path_buf(), what };
    let revision = revision(connection).map_err(sqlite)?;
    let mut tables = [(Table::A, Rows::default()), (Table::B, Rows::default())];
    for (table, rows) in &mut tables {
        let select = format!("SELECT key, kind, value, created, modified, n FROM {} ORDER BY n", table.name());
        let mut statement = connection.prepare(&select).map_err(sqlite)?;
        let mut found = statement.query([]).map_err(sqlite)?;
        while let Some(row) = found.next().map_err(sqlite)? {
            let (key, recent_row) = recent_row(row, revision).map_err(damaged)?;
            rows.newest.insert(key, recent_row);
            (rows.count, rows.last) = (rows.count + 1, row.get(5).map_err(sqlite)?);
        }
    }
    // Row numbers rise across both tables: the newer table has the last row.
    let [mut young, mut old] = tables;
    if old.1.last > young.1.last {
        std::mem::swap(&mut young, &mut old);
    }
    let last_row = young.1.last;
    let mut recent = RecentRows::load(rows_max, young.0, last_row, young.1, old.1);

    // In key order, which is the order of the file and makes building the map cheap.
    let mut statement =
        connection.prepare("SELECT key, kind, value, created, modified FROM entry ORDER BY key").map_err(sqlite)?;
    let mut rows = statement.query([]).map_err(sqlite)?;
    let mut main_rows = Vec::new();
    while let Some(row) = rows.next().map_err(sqlite)? {
        main_rows.push(entry(row, revision).map_err(damaged)?);
    }
    let mut state: BTreeMap<Key, Entry> = main_rows.into_iter().collect();
    for (key, recent_row) in recent.newest() {
        match recent_row {
            RecentRow::Value(entry) => drop(state.insert(key.clone(), entry.clone())),
            RecentRow::Deleted => drop(state.remove(key)),
            RecentRow::InPlace => {}
        }
    }
    state.iter().for_each(|(key, entry)| recent.note_size(key, Some(entry)));
    Ok((Core::open(state, revision), recent))
}

fn recent_row(row: &Row<'_>, newest: Revision) -> Result<(Key, RecentRow), String> {
    let kind: i64 = row.get(1).map_err(|error| error.to_string())?;
    let key = || {
        let ValueRef::Blob(key) = row.get_ref(0).map_err(|error| error.to_string())? else {
            return Err("a key is not bytes".to_owned());
        };
        Ok(Key::new(Bytes::copy_from_slice(key)))
    };
    match kind {
        TOMBSTONE => Ok((key()?, RecentRow::Deleted)),
        IN_PLACE => Ok((key()?, RecentRow::InPlace)),
        _ => entry(row, newest).map(|(key, entry)| (key, RecentRow::Value(entry))),
    }
}

fn entry(row: &Row<'_>, newest: Revision) -> Result<(Key, Entry), String> {
    let column = |index| row.get_ref(index).map_err(|error| error.to_string());
    let ValueRef::Blob(key) = column(0)? else { return Err("a key is not bytes".into()) };
    let key = Key::new(Bytes::copy_from_slice(key));
    let value = match (column(1)?, column(2)?) {
        (ValueRef::Integer(RECORD), ValueRef::Blob(bytes)) => Value::Record(Bytes::copy_from_slice(bytes)),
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
