//! The embedded engine in one process: the conformance suite, the file's content, full disks and foreign files.
//!
//! Kills are in `tests/kill.rs`, which needs processes.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use async_trait::async_trait;
use rusqlite::Connection;
use store::conformance::{self, Subject};
use store::engine::Engine;
use store::{CommitError, Entry, Generation, Key, KeyRange, Revision, Store, Txn};
use tempfile::TempDir;
use world::World;

use crate::journal::{SqliteJournal, pause};
use crate::load::load;
use crate::log::Log;
use crate::open::{connect, open_with, start};
use crate::{NoObserver, OpenError, Settings, lock::Lock, open, open_at, schema};

fn open_in(dir: &Path) -> Engine {
    open(&dir.join("store.db"), |reason| panic!("broken: {reason}")).unwrap()
}

fn create(name: &str, value: Vec<u8>) -> Txn {
    let mut txn = Txn::new();
    txn.create(Key::from(name), value);
    txn
}

async fn everything(store: &Engine) -> (Vec<(Key, Entry)>, Revision) {
    let page = store.range(&KeyRange::all(), usize::MAX).await.unwrap();
    (page.entries, page.revision)
}

struct EmbeddedSubject {
    dir: TempDir,
    opened: std::sync::atomic::AtomicUsize,
}

#[async_trait]
impl Subject for EmbeddedSubject {
    fn world(&self) -> World {
        world::os::OsHost::world(tokio::runtime::Handle::current(), self.dir.path())
    }

    async fn open_empty(&self) -> Arc<dyn Store> {
        let number = self.opened.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let path = self.dir.path().join(format!("{number}.db"));
        Arc::new(open(&path, |reason| panic!("broken: {reason}")).unwrap())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conforms() {
    conformance::run(&EmbeddedSubject { dir: TempDir::new().unwrap(), opened: Default::default() }).await;
}

#[tokio::test]
async fn pages_of_deleted_large_values_are_reused() {
    let dir = TempDir::new().unwrap();
    for round in 0..6 {
        // The values of odd rounds are deleted without a restart.
        let mut store = open_in(dir.path());
        let mut delete = Txn::new();
        for number in 0..10 {
            let name = format!("{round}/{number}");
            store.commit(create(&name, vec![1; 100 << 10])).await.unwrap();
            delete.exists(Key::from(name.as_str())).delete(Key::from(name));
        }
        if round % 2 == 0 {
            store.close().await;
            store = open_in(dir.path());
        }
        store.commit(delete).await.unwrap();
        store.close().await;
    }
    let bytes = std::fs::metadata(dir.path().join("store.db")).unwrap().len();
    assert!(bytes < 1500 << 10, "{bytes}");
}

#[tokio::test]
async fn state_survives_reopening() {
    let dir = TempDir::new().unwrap();
    let store = open_in(dir.path());
    let mut first = create("a/record", vec![0, 159, 146, 150]);
    first.put(Key::new(vec![0xff, 0]), "").add(Key::from("counter"), 5, None).add(Key::from("zero"), 0, None);
    first.put(Key::from("gone"), "");
    store.commit(first).await.unwrap();
    let mut second = create("b", vec![]);
    second.add(Key::from("counter"), i64::MAX - 5, None).delete(Key::from("gone"));
    store.commit(second).await.unwrap();
    let before = everything(&store).await;
    store.close().await;

    let store = open_in(dir.path());
    assert_eq!(everything(&store).await, before);
    // History is not persisted: a watcher that was disconnected must list again.
    assert!(store.watch(&KeyRange::all(), Revision::ZERO).await.is_err());
    assert_eq!(store.commit(create("c", vec![])).await, Ok(before.1.next()), "revisions continue after reopening");
    let mut only_deletes = Txn::new();
    only_deletes.remove(Key::from("c"), before.1.next());
    let last = store.commit(only_deletes).await.unwrap();
    store.close().await;
    let store = open_in(dir.path());
    assert_eq!(store.head().await, Ok(last), "also when the newest commit left no entry");
    assert_eq!(everything(&store).await.0, before.0);
}

#[tokio::test]
async fn store_continues_only_in_a_later_generation() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("store.db");
    let opened = |generation| open_at(&path, Generation::new(generation).unwrap(), |reason| panic!("broken: {reason}"));
    let store = open_in(dir.path());
    store.commit(create("a", vec![])).await.unwrap();
    let before = everything(&store).await.0;
    store.close().await;

    let store = opened(3).unwrap();
    assert_eq!(everything(&store).await.0, before, "entries keep their revisions");
    assert!(store.watch(&KeyRange::all(), before[0].1.modified).await.is_err(), "earlier watchers must list again");
    let next = store.commit(create("b", vec![])).await.unwrap();
    assert_eq!(next, Revision::from_u64((3 << 40) + 1));
    store.close().await;
    for (generation, fits) in [(2, false), (3, true)] {
        let again = opened(generation);
        assert_eq!(again.is_ok(), fits, "generation {generation}");
        if let Ok(store) = again {
            assert_eq!(store.head().await, Ok(next));
            store.close().await;
        }
    }
    assert_eq!(open_in(dir.path()).head().await, Ok(next), "a plain open keeps the generation");
    assert_eq!(Generation::new(8192), None, "revisions must fit in JSON numbers");
    assert!(Revision::first_of(Generation::MAX).as_u64() + ((1 << 40) - 1) < 1 << 53);
}

#[tokio::test]
async fn store_is_exclusive_and_private() {
    let dir = TempDir::new().unwrap();
    let store = open_in(dir.path());
    store.commit(create("a", vec![])).await.unwrap();
    for file in std::fs::read_dir(dir.path()).unwrap() {
        let file = file.unwrap();
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600, "{:?}", file.path());
    }
    let second = open(&dir.path().join("store.db"), |_| {});
    let Err(OpenError::InUse { holder, .. }) = second else { panic!("the store was opened twice") };
    assert_eq!(holder, format!("process {}", std::process::id()));
    store.close().await;
    open_in(dir.path());
}

#[tokio::test]
async fn the_file_can_be_read_by_hand() {
    let dir = TempDir::new().unwrap();
    let store = open_in(dir.path());
    let mut txn = create("server/1", b"text".to_vec());
    txn.add(Key::from("usage"), 7, None);
    store.commit(txn).await.unwrap();
    store.close().await;
    let file = Connection::open(dir.path().join("store.db")).unwrap();
    let rows = |sql: &str| -> Vec<(String, String, String)> {
        let mut statement = file.prepare(sql).unwrap();
        let row = |row: &rusqlite::Row<'_>| Ok((row.get(0)?, row.get(1)?, row.get(2)?));
        statement.query_map([], row).unwrap().map(Result::unwrap).collect()
    };
    let expected =
        [("server/1", "record", "text"), ("usage", "counter", "7")].map(|(a, b, c)| (a.into(), b.into(), c.into()));
    assert_eq!(rows("SELECT key, kind, CAST(value AS TEXT) FROM readable ORDER BY key"), expected);
}

fn refusal(path: &Path) -> String {
    let Err(error) = open(path, |_| {}) else { panic!("{path:?} was opened") };
    error.to_string()
}

#[tokio::test]
async fn foreign_newer_and_damaged_files_are_refused() {
    let dir = TempDir::new().unwrap();
    let path: PathBuf = dir.path().join("store.db");
    std::fs::write(&path, "this is no database, only a file of some length".repeat(100)).unwrap();
    assert!(refusal(&path).contains("SQLite cannot open"), "{}", refusal(&path));

    std::fs::remove_file(&path).unwrap();
    Connection::open(&path).unwrap().execute_batch("CREATE TABLE song (title)").unwrap();
    assert!(refusal(&path).contains("another program"), "{}", refusal(&path));

    std::fs::remove_file(&path).unwrap();
    let store = open_in(dir.path());
    store.commit(create("a", vec![])).await.unwrap();
    store.close().await;
    let tamper = |sql: &str| Connection::open(&path).unwrap().execute_batch(sql).unwrap();
    tamper("PRAGMA user_version = 3");
    assert!(refusal(&path).contains("layout version 3, this release reads version 2"), "{}", refusal(&path));
    tamper("PRAGMA user_version = 2; UPDATE recent_a SET kind = 1");
    assert!(refusal(&path).contains("the value of a does not fit its kind"), "{}", refusal(&path));
    tamper("UPDATE recent_a SET kind = 0, modified = 9");
    assert!(refusal(&path).contains("none of this store's"), "{}", refusal(&path));
    tamper("UPDATE recent_a SET modified = 1; INSERT INTO entry VALUES (x'62', 1, 'text', 1, 1)");
    assert!(refusal(&path).contains("the value of b does not fit its kind"), "{}", refusal(&path));
}

#[tokio::test]
async fn previous_layout_is_upgraded() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("store.db");
    let file = Connection::open(&path).unwrap();
    file.execute_batch(
        "CREATE TABLE entry (key BLOB NOT NULL PRIMARY KEY, kind INTEGER NOT NULL, value NOT NULL,
             created INTEGER NOT NULL, modified INTEGER NOT NULL) WITHOUT ROWID;
         CREATE TABLE meta (name TEXT NOT NULL PRIMARY KEY, value INTEGER NOT NULL) WITHOUT ROWID;
         CREATE VIEW readable AS SELECT CAST(key AS TEXT) AS key, value FROM entry;
         INSERT INTO entry VALUES (x'61', 0, x'01', 3, 4), (x'62', 1, 7, 5, 5);
         INSERT INTO meta VALUES ('revision', 5);
         PRAGMA application_id = 1299403636; PRAGMA user_version = 1;",
    )
    .unwrap();
    drop(file);
    let store = open_in(dir.path());
    assert_eq!(store.commit(create("c", vec![])).await, Ok(Revision::from_u64(6)));
    let before = everything(&store).await;
    assert_eq!(before.0.len(), 3);
    store.close().await;
    assert_eq!(everything(&open_in(dir.path())).await, before);
}

fn number(file: &Connection, query: &str) -> i64 {
    file.query_row(query, [], |row| row.get(0)).unwrap()
}

/// Opens a store that flushes its log with every second group.
fn open_flushing(path: &Path) -> Engine {
    open_with(path, |reason| panic!("broken: {reason}"), NoObserver, Settings { recent_rows_max: 1 }).unwrap()
}

#[tokio::test]
async fn commits_of_the_previous_release_are_adopted() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("store.db");
    let store = open_flushing(&path);
    for name in ["a", "b", "c", "d", "e"] {
        store.commit(create(name, b"old".to_vec())).await.unwrap();
    }
    store.close().await;
    // It deletes `a`, replaces `b` twice and `c` in place, has copied `d` to the sorted table, and switches tables.
    let file = Connection::open(&path).unwrap();
    assert_eq!(number(&file, "SELECT count(*) FROM recent_b"), 4);
    file.execute_batch(
        "INSERT INTO recent_a VALUES (NULL, x'61', 2, NULL, 0, 0), (NULL, x'62', 0, x'01', 2, 6), (NULL, x'63', 3, NULL, 3, 6);
         INSERT INTO entry VALUES (x'63', 0, x'03', 3, 6), (x'64', 0, CAST('old' AS BLOB), 4, 4);
         INSERT INTO recent_b SELECT max(n) + 1, x'62', 0, x'02', 2, 7 FROM recent_a;
         UPDATE meta SET value = 7 WHERE name = 'revision';",
    )
    .unwrap();
    drop(file);
    let values = |(entries, _): (Vec<(Key, Entry)>, Revision)| -> Vec<(String, Vec<u8>)> {
        entries.iter().map(|(key, entry)| (key.to_string(), entry.record().unwrap().to_vec())).collect()
    };
    let pair = |name: &str, value: &[u8]| (name.to_owned(), value.to_vec());
    let store = open_flushing(&path);
    assert_eq!(
        values(everything(&store).await),
        [pair("b", &[2]), pair("c", &[3]), pair("d", b"old"), pair("e", b"old")]
    );

    // The records are in the sorted table now, where later changes must find them.
    let mut txn = create("f", vec![6]);
    txn.delete(Key::from("b")).delete(Key::from("e")).put(Key::from("d"), vec![4]);
    store.commit(txn).await.unwrap();
    let mut txn = Txn::new();
    txn.exists(Key::from("f")).delete(Key::from("f"));
    store.commit(txn).await.unwrap();
    store.close().await;
    assert_eq!(number(&Connection::open(&path).unwrap(), "SELECT count(*) FROM recent_a"), 0);
    assert_eq!(values(found_in(dir.path()).await), [pair("c", &[3]), pair("d", &[4])]);
}

#[tokio::test]
async fn flush_of_new_records_is_independent_of_size() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("store.db");
    let mut created = 0_u64;
    // Fifty scattered keys for each commit. Closing empties the WAL, so its size is what was written since.
    let mut written_by = async |commits: usize| {
        let store = open_flushing(&path);
        for _ in 0..commits {
            let mut txn = Txn::new();
            for _ in 0..50 {
                created += 1;
                txn.create(Key::from(format!("{:016x}", created.wrapping_mul(0x9e37_79b9_7f4a_7c15))), vec![1; 300]);
            }
            store.commit(txn).await.unwrap();
        }
        let bytes = std::fs::metadata(dir.path().join("store.db-wal")).unwrap().len();
        store.close().await;
        bytes
    };
    written_by(2).await;
    let small = written_by(4).await;
    written_by(100).await;
    let large = written_by(4).await;
    assert_eq!(found_in(dir.path()).await.0.len(), 110 * 50, "more than one chunk is loaded");
    assert!(large < small + small / 4, "{small} bytes in a small store, {large} in a large one");
}

#[test]
fn only_small_groups_on_a_fast_disk_pause() {
    let micros = Duration::from_micros;
    assert_eq!(pause(10, micros(100)), Some(micros(400)));
    assert_eq!(pause(10, micros(1500)), Some(micros(500)));
    assert_eq!(pause(64, micros(3000)), Some(micros(7000)));
    assert_eq!([pause(1, micros(100)), pause(200, micros(100)), pause(10, micros(5000))], [None; 3]);
}

async fn found_in(dir: &Path) -> (Vec<(Key, Entry)>, Revision) {
    let store = open_in(dir);
    let found = everything(&store).await;
    store.close().await;
    found
}

/// A short log, so that it is flushed often; large and small values, deletions and counters; reopened repeatedly,
/// after a clean close and after a crash.
#[tokio::test]
async fn flushing_never_changes_the_state() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("store.db");
    let mut seed = 7_u64;
    let mut draw = |below: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) % below
    };
    let mut copies = 0;
    for round in 0..60 {
        let settings = Settings { recent_rows_max: 1 + draw(50) };
        let broken = |reason| panic!("broken: {reason}");
        let store = open_with(&path, broken, NoObserver, settings).unwrap();
        for commit in 0..draw(40) {
            let mut txn = create(&format!("once/{round:03}/{commit:03}"), vec![1; 10]);
            for _ in 0..draw(6) {
                let key = Key::from(format!("key/{}", draw(30)));
                match draw(5) {
                    0 => txn.delete(key),
                    4 => txn.add(key, 1, None),
                    1 => txn.put(key, vec![2; 3_000]),
                    _ => txn.put(key, vec![3; 20]),
                };
            }
            txn.add(Key::from("count"), 1, None);
            let audit_entry = Key::from(format!("{}{}", Key::AUDIT_ENTRIES, draw(5)));
            if draw(2) == 0 {
                txn.delete(audit_entry)
            } else {
                txn.put(audit_entry, "entry")
            };
            // A transaction that names a key twice, or mistakes its kind, is refused and has no effect.
            let _refused = store.commit(txn).await;
        }
        let before = everything(&store).await;
        if draw(2) == 0 {
            // A kill leaves the files as they are.
            let copy = dir.path().join(format!("copy-{copies}"));
            std::fs::create_dir(&copy).unwrap();
            for name in ["store.db", "store.db-wal"] {
                std::fs::copy(dir.path().join(name), copy.join(name)).unwrap();
            }
            copies += 1;
            assert!(found_in(&copy).await == before, "round {round}: the state differs after a kill");
        }
        store.close().await;
        let file = Connection::open(&path).unwrap();
        let shown: i64 = file.query_row("SELECT count(*) FROM readable", [], |row| row.get(0)).unwrap();
        assert_eq!(usize::try_from(shown).unwrap(), before.0.len(), "round {round}");
        let twice =
            "SELECT count(*) - count(DISTINCT key) FROM (SELECT key FROM entry UNION ALL SELECT key FROM recent_b)";
        assert_eq!(number(&file, twice), 0, "round {round}: outside the log, a key has one row");
        let misordered = "SELECT count(*) FROM recent_b WHERE n >= (SELECT min(n) FROM recent_a)";
        assert_eq!(number(&file, misordered), 0, "round {round}: the previous release finds the newer table by `n`");
        drop(file);
        assert!(found_in(dir.path()).await == before, "round {round}: the state differs after reopening");
    }
    assert!(copies > 10);
}

#[tokio::test]
async fn without_space_commits_are_refused_until_there_is_some() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("store.db");
    let lock = Lock::acquire(&path).unwrap();
    let mut connection = connect(&path).unwrap();
    schema::prepare(&mut connection, &path).unwrap();
    // SQLite then behaves as on a full disk.
    connection.pragma_update(None, "max_page_count", 60).unwrap();
    let (core, log) = load(&connection, &path, 40).unwrap();
    let store =
        start(core, SqliteJournal::new(connection, log, lock, Box::new(crate::open::NoObserver)).unwrap(), |reason| {
            panic!("broken: {reason}")
        })
        .unwrap();

    let mut accepted = Vec::new();
    let refused = loop {
        match store.commit(create(&format!("key/{:04}", accepted.len()), vec![7; 10_000])).await {
            Ok(revision) => accepted.push(revision),
            Err(error) => break error,
        }
    };
    assert!(matches!(refused, CommitError::NotNow { .. }), "{refused:?}");
    assert!(accepted.len() > 10);
    let before = everything(&store).await;
    assert_eq!(before.0.len(), accepted.len(), "reads continue, and show the accepted commits");
    let mut delete = Txn::new();
    delete.remove(Key::from("key/0000"), accepted[0]);
    store.commit(delete).await.expect("a delete succeeds on a full disk");
    store.commit(create("late", vec![7; 5_000])).await.expect("the freed space is usable");
    let before = everything(&store).await;
    store.close().await;
    assert_eq!(everything(&open_in(dir.path())).await, before);
}

#[test]
fn refused_flush_is_retried_rarely_or_for_a_delete() {
    let mut log = Log::new(1000);
    (0..1024).for_each(|_| log.add(&Key::from("a"), None, None));
    assert!(log.attempts_flush(false));
    log.postpone_flush();
    let attempts = [false, true, false, false, false].map(|deletes| log.attempts_flush(deletes));
    assert_eq!(attempts, [false, true, false, false, true]);
}

#[tokio::test]
async fn write_with_unknown_outcome_ends_the_engine() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("store.db");
    let lock = Lock::acquire(&path).unwrap();
    let mut connection = connect(&path).unwrap();
    schema::prepare(&mut connection, &path).unwrap();
    let (core, log) = load(&connection, &path, 40).unwrap();
    // A commit that SQLite reports as failed although it happened.
    let mut journal = SqliteJournal::new(connection, log, lock, Box::new(crate::open::NoObserver)).unwrap();
    journal.fail_after_commit();
    let (sender, broken) = mpsc::channel();
    let store = start(core, journal, move |reason| sender.send(reason).unwrap()).unwrap();
    let unknown = store.commit(create("a", vec![])).await;
    assert!(matches!(unknown, Err(CommitError::Unknown { .. })), "{unknown:?}");
    broken.recv_timeout(Duration::from_secs(20)).expect("the owner is notified");
    store.get(&Key::from("a")).await.expect_err("the state of the key is unknown");
    let store = open_in(dir.path());
    assert!(store.get(&Key::from("a")).await.unwrap().is_some(), "reopening shows the outcome");
}

#[tokio::test]
async fn checkpoints_keep_the_wal_short() {
    let dir = TempDir::new().unwrap();
    let store = open_in(dir.path());
    let (mut last, mut bytes) = (Revision::ZERO, 0);
    for number in 0..120_u64 {
        let mut txn = create(&format!("once/{number}"), vec![]);
        // The same two keys repeatedly: the state stays small, the bytes written do not.
        txn.put(Key::from("large/1"), vec![1; 250 * 1024]).put(Key::from("large/2"), vec![2; 250 * 1024]);
        bytes += 500 * 1024;
        last = store.commit(txn).await.unwrap();
    }
    let log = std::fs::metadata(dir.path().join("store.db-wal")).unwrap().len();
    assert!(log < bytes / 2, "{log} bytes of log after {bytes} bytes of values");
    store.close().await;
    assert_eq!(open_in(dir.path()).head().await, Ok(last));
}
