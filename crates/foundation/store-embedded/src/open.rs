//! Opening a store: take the lock, read everything, start the committer's thread.

use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::panic::AssertUnwindSafe;
use std::path::Path;

use rusqlite::{Connection, OpenFlags};
use store::Generation;
use store::core::Core;
use store::engine::Engine;

use crate::error::OpenError;
use crate::journal::SqliteJournal;
use crate::load::load;
use crate::lock::Lock;
use crate::schema;

/// Is notified, from the committer's thread, of every group of commits that is written.
pub trait Observer: Send {
    /// A group is about to be written.
    fn begins(&mut self);
    /// The group was written and synced, or refused. `bytes` counts keys and values.
    fn ended(&mut self, commits: usize, bytes: usize);
}

/// Tuning of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Changes that are appended to the log before it is flushed. More: fewer bytes written; fewer: shorter flushes, and
    /// faster to open. Any value is safe.
    pub recent_rows_max: u64,
}

impl Default for Settings {
    fn default() -> Settings {
        // About 1,500 creates, so that most operations have ended before their rows would be moved.
        Settings { recent_rows_max: 32_768 }
    }
}

/// An observer that does nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoObserver;

impl Observer for NoObserver {
    fn begins(&mut self) {}
    fn ended(&mut self, _commits: usize, _bytes: usize) {}
}

/// Opens the store in the file `path`, or creates it there; its directory must exist.
///
/// `on_broken` is called, at most once and from the committer's thread, when a failed write leaves the state of the
/// disk unknown. The engine refuses everything from then on; the process must exit and open the store again.
///
/// The engine ends, and the file is released, when [`Engine::close`] returns, or some time after the last handle is gone.
pub fn open(path: &Path, on_broken: impl FnOnce(String) + Send + 'static) -> Result<Engine, OpenError> {
    open_with(path, on_broken, NoObserver, Settings::default())
}

/// As [`open`], with `settings`, and with an `observer` of every group that is written. Both may differ between opens.
pub fn open_with(
    path: &Path,
    on_broken: impl FnOnce(String) + Send + 'static,
    observer: impl Observer + 'static,
    settings: Settings,
) -> Result<Engine, OpenError> {
    open_from(path, Generation::FIRST, on_broken, observer, settings)
}

/// As [`open`], in this generation: the next commit is its first, and existing entries keep their revisions. A store
/// that is already in that generation is only opened.
///
/// # Errors
/// As [`open`], and if the store is of a later generation.
pub fn open_at(
    path: &Path,
    generation: Generation,
    on_broken: impl FnOnce(String) + Send + 'static,
) -> Result<Engine, OpenError> {
    open_from(path, generation, on_broken, NoObserver, Settings::default())
}

fn open_from(
    path: &Path,
    generation: Generation,
    on_broken: impl FnOnce(String) + Send + 'static,
    observer: impl Observer + 'static,
    settings: Settings,
) -> Result<Engine, OpenError> {
    let lock = Lock::acquire(path)?;
    let mut connection = connect(path)?;
    schema::prepare(&mut connection, path)?;
    if generation > Generation::FIRST {
        schema::raise(&connection, path, generation)?;
    }
    let (core, log) = load(&connection, path, settings.recent_rows_max)?;
    let journal = SqliteJournal::new(connection, log, lock, Box::new(observer))
        .map_err(|source| OpenError::Sqlite { path: path.to_path_buf(), source })?;
    start(core, journal, on_broken).map_err(|source| OpenError::Io { path: path.to_path_buf(), source })
}

/// Runs the committer over `journal` on a thread of its own.
pub(crate) fn start(
    core: Core,
    journal: SqliteJournal,
    on_broken: impl FnOnce(String) + Send + 'static,
) -> std::io::Result<Engine> {
    let (engine, committer) = Engine::new(core, journal);
    let run = move || {
        let outcome = std::panic::catch_unwind(AssertUnwindSafe(|| futures_executor::block_on(committer.run())));
        match outcome {
            Ok(Ok(())) => {}
            Ok(Err(error)) => on_broken(error.to_string()),
            Err(_) => on_broken("the committer panicked".into()),
        }
    };
    std::thread::Builder::new().name("store-committer".into()).spawn(run)?;
    Ok(engine)
}

pub(crate) fn connect(path: &Path) -> Result<Connection, OpenError> {
    let io = |source| OpenError::Io { path: path.to_path_buf(), source };
    let sqlite = |source| OpenError::Sqlite { path: path.to_path_buf(), source };
    // Created here, so that only its owner can read it; SQLite gives its log the same mode.
    OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path).map_err(io)?;
    let flags = OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let connection = Connection::open_with_flags(path, flags).map_err(sqlite)?;
    let set = |name, value: &dyn rusqlite::ToSql| connection.pragma_update(None, name, value).map_err(sqlite);
    // Before the WAL is first used: its index then lives in memory, and no other program can write to the file.
    set("locking_mode", &"EXCLUSIVE")?;
    set("journal_mode", &"WAL")?;
    // FULL: every commit syncs the WAL before it returns.
    set("synchronous", &"FULL")?;
    // The journal checkpoints explicitly, so that it can detect failures.
    set("wal_autocheckpoint", &0)?;
    set("temp_store", &"MEMORY")?;
    // The check of `kind` builds a temporary index for every row. Loading checks the rows instead.
    set("ignore_check_constraints", &true)?;
    // KiB. Only flushes read pages; the state itself is in memory already.
    set("cache_size", &-8192)?;
    // The directory entries of new files must be as durable as their content.
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    File::open(directory).and_then(|directory| directory.sync_all()).map_err(io)?;
    Ok(connection)
}
