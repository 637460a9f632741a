//! A wall clock for each host, through libfaketime. The machine's own clock and monotonic time never change.
//!
//! Go programs, such as etcd and NATS, bypass the C library and see the real time.

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use tempfile::TempDir;

/// libfaketime caches an offset for one second, which it measures in whole seconds.
const CACHE_EXPIRES_WITHIN: Duration = Duration::from_millis(2100);

/// The offsets of the hosts' clocks, as one file per host.
pub struct Clocks {
    dir: TempDir,
    library: PathBuf,
    /// The offset of hosts that have no file yet, in seconds.
    initial_offset: AtomicI64,
}

impl Default for Clocks {
    fn default() -> Clocks {
        Clocks::new()
    }
}

impl Clocks {
    /// Clocks that show the real time.
    ///
    /// # Panics
    /// If libfaketime is not installed.
    pub fn new() -> Clocks {
        let library = format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH);
        let library = PathBuf::from(library);
        assert!(library.is_file(), "{} is missing: install the package libfaketime", library.display());
        let dir = tempfile::Builder::new().prefix("mainstay-clocks-").tempdir().expect("a directory for clocks");
        Clocks { dir, library, initial_offset: AtomicI64::new(0) }
    }

    /// Sets the clock of `host` ahead of the real time, or behind it. Returns when running processes see that.
    pub fn set(&self, host: &str, offset_secs: i64) {
        self.write(host, offset_secs);
        std::thread::sleep(CACHE_EXPIRES_WITHIN);
    }

    /// Sets the clocks of all hosts, including future ones.
    pub fn set_all(&self, offset_secs: i64) {
        self.initial_offset.store(offset_secs, Ordering::Relaxed);
        let files: Vec<_> = std::fs::read_dir(self.dir.path()).expect("the directory of clocks").flatten().collect();
        for file in files {
            self.write(&file.file_name().to_string_lossy(), offset_secs);
        }
        std::thread::sleep(CACHE_EXPIRES_WITHIN);
    }

    /// The variables that give a process the clock of `host`.
    pub fn environment(&self, host: &str) -> Vec<(String, OsString)> {
        let file = self.dir.path().join(host);
        if !file.exists() {
            self.write(host, self.initial_offset.load(Ordering::Relaxed));
        }
        let switches = ["FAKETIME_CACHE_DURATION", "FAKETIME_DONT_FAKE_MONOTONIC", "NO_FAKE_STAT"];
        let mut variables = Vec::from(switches.map(|name| (name.to_owned(), OsString::from("1"))));
        variables.push(("LD_PRELOAD".to_owned(), self.library.clone().into()));
        variables.push(("FAKETIME_TIMESTAMP_FILE".to_owned(), file.into()));
        variables
    }

    fn write(&self, host: &str, offset_secs: i64) {
        // Renamed into place, so that no process reads an empty file.
        let staged = self.dir.path().join(format!("{host}.new"));
        std::fs::write(&staged, format!("{offset_secs:+}\n")).expect("the offset can be written");
        std::fs::rename(staged, self.dir.path().join(host)).expect("the offset can be replaced");
    }
}

/// Removes the shared memory that libfaketime leaves when the process `pid` is killed. A later process with that PID
/// would fail to start.
pub(crate) fn remove_shared_memory(pid: u32) {
    for file in [format!("/dev/shm/faketime_shm_{pid}"), format!("/dev/shm/sem.faketime_sem_{pid}")] {
        let _absent_or_removed = std::fs::remove_file(file);
    }
}
