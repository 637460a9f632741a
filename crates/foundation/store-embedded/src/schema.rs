//! The schema of the file.
//!
//! `entry` is sorted by key: `kind` 0 is a record (its value is bytes), 1 is a counter (its value is a number). Rows in
//! `recent_a` and `recent_b` override it, and the row with the highest `n` is the newest: `kind` 2 is a tombstone, 3
//! means that `entry` is current. `meta` holds the revision of the newest commit. The view `readable` combines all this,
//! with keys as text, for inspection: `sqlite3 store.db 'SELECT * FROM readable'`, on a copy or while no process has the
//! store open.
//!
//! This release uses `recent_a` as the log and `recent_b` as the heap ([`crate::log`]). The previous release reads such a
//! file, but writes to both tables in turn. It does not update the row `heap` of `meta`, which reveals its commits.

use std::path::Path;

use rusqlite::Connection;
use store::{Generation, Revision};

use crate::OpenError;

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
/// `kind` of a tombstone.
pub(crate) const TOMBSTONE: i64 = 2;

/// The table to which each group appends its changes.
pub(crate) const LOG: &str = "recent_a";
/// The table of records in the order of their revisions.
pub(crate) const HEAP: &str = "recent_b";

const LAYOUT: &str = "
    CREATE TABLE entry (
        key      BLOB NOT NULL PRIMARY KEY,
        kind     INTEGER NOT NULL CHECK (kind IN (0, 1)),
        value    NOT NULL,
        created  INTEGER NOT NULL,
        modified INTEGER NOT NULL
    ) WITHOUT ROWID;
    CREATE TABLE meta (name TEXT NOT NULL PRIMARY KEY, value INTEGER NOT NULL) WITHOUT ROWID;
    INSERT INTO meta VALUES ('revision', 0), ('heap', 0);";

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

/// Moves the newest row of each key from both other tables to the sorted one.
const SORT_ALL: &str = "
    CREATE TEMP TABLE newest AS
        SELECT key, kind, value, created, modified, max(n)
        FROM (SELECT * FROM recent_a UNION ALL SELECT * FROM recent_b) GROUP BY key;
    DELETE FROM recent_a;
    DELETE FROM recent_b;
    DELETE FROM entry WHERE key IN (SELECT key FROM newest WHERE kind = 2);
    INSERT OR REPLACE INTO entry SELECT key, kind, value, created, modified FROM newest WHERE kind NOT IN (2, 3);
    DROP TABLE newest;
    INSERT OR REPLACE INTO meta SELECT 'heap', value FROM meta WHERE name = 'revision';";

/// Creates the layout in an empty file, or checks that the file has it. Afterwards its tables are a log and a heap.
pub(crate) fn prepare(connection: &mut Connection, path: &Path) -> Result<(), OpenError> {
    let sqlite = |source| OpenError::Sqlite { path: path.to_path_buf(), source };
    prepare_layout(connection, path)?;
    let is_heap = "SELECT count(*) = 1 FROM meta
                   WHERE name = 'heap' AND value = (SELECT value FROM meta WHERE name = 'revision')";
    if connection.query_row(is_heap, [], |row| row.get::<_, bool>(0)).map_err(sqlite)? {
        return Ok(());
    }
    let transaction = connection.transaction().map_err(sqlite)?;
    transaction.execute_batch(SORT_ALL).map_err(sqlite)?;
    transaction.commit().map_err(sqlite)
}

fn prepare_layout(connection: &mut Connection, path: &Path) -> Result<(), OpenError> {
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
    let raised = "UPDATE meta SET value = ?1 WHERE value < ?1";
    connection.execute(raised, [first]).map(drop).map_err(sqlite)
}

/// The revision of the newest commit.
pub(crate) fn revision(connection: &Connection) -> rusqlite::Result<Revision> {
    let found: i64 = connection.query_row("SELECT value FROM meta WHERE name = 'revision'", [], |row| row.get(0))?;
    Ok(Revision::from_u64(found.cast_unsigned()))
}
