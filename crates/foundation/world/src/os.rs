//! The real world: the operating system behind a [`crate::World`].
//!
//! This is the one place of the product that reads clocks, draws randomness and starts tasks.

mod folder;
mod log;
pub mod users;

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use async_trait::async_trait;
use bytes::Bytes;
use ring::rand::SecureRandom;

use crate::{BoxFuture, Disk, DiskError, Folder, Host, Log, Mono, Tally, Wall, World};

/// The random bytes that a thread fetches at once.
const RANDOM_RESERVE_BYTES: usize = 512;

thread_local! {
    /// Unused random bytes, so that an id does not cost a system call.
    static RANDOM_RESERVE: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// The operating system, with the logs of this process under one directory.
pub struct OsHost {
    runtime: tokio::runtime::Handle,
    start: Instant,
    random: ring::rand::SystemRandom,
    disk: Arc<OsDisk>,
}

impl OsHost {
    /// A world whose tasks run on `runtime` and whose logs are files under `dir` (made when the first log is opened).
    #[expect(clippy::disallowed_methods, reason = "this is where the monotonic clock enters")]
    pub fn world(runtime: tokio::runtime::Handle, dir: &Path) -> World {
        World::new(Arc::new(OsHost {
            runtime,
            start: Instant::now(),
            random: ring::rand::SystemRandom::new(),
            disk: Arc::new(OsDisk { dir: dir.to_path_buf(), counts: Arc::default() }),
        }))
    }
}

impl Host for OsHost {
    fn spawn(&self, _name: &'static str, task: BoxFuture<'static, ()>) {
        let _detached = self.runtime.spawn(task);
    }

    fn now(&self) -> Mono {
        // One second past the origin, so that "a moment before the start" can still be expressed in tests.
        Mono::from_nanos(1_000_000_000 + u64::try_from(self.start.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }

    #[expect(clippy::disallowed_methods, reason = "this is where the wall clock enters")]
    fn wall(&self) -> Wall {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
        Wall::from_micros(u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
    }

    #[expect(clippy::disallowed_methods, reason = "this is where timers enter the runtime")]
    fn sleep_until(&self, when: Mono) -> BoxFuture<'static, ()> {
        let span = when.since(self.now());
        let _inside = self.runtime.enter();
        Box::pin(tokio::time::sleep(span))
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        let fetch = |bytes: &mut [u8]| {
            self.random.fill(bytes).expect("the kernel's random source does not fail once the system has booted");
        };
        // Only numbers and ids. Keys and nonces must not repeat even after a snapshot of this process's memory is restored.
        if !matches!(bytes.len(), 1..=8 | 16) {
            return fetch(bytes);
        }
        RANDOM_RESERVE.with_borrow_mut(|reserve| {
            if reserve.len() < bytes.len() {
                reserve.resize(RANDOM_RESERVE_BYTES, 0);
                fetch(reserve);
            }
            let left = reserve.len() - bytes.len();
            bytes.copy_from_slice(&reserve[left..]);
            reserve[left..].fill(0);
            reserve.truncate(left);
        });
    }

    fn disk(&self) -> Arc<dyn Disk> {
        Arc::clone(&self.disk) as Arc<dyn Disk>
    }
}

struct OsDisk {
    dir: PathBuf,
    counts: Arc<log::Counts>,
}

#[async_trait]
impl Disk for OsDisk {
    fn tally(&self) -> Tally {
        self.counts.tally()
    }

    async fn open_log(&self, name: &str) -> Result<(Arc<dyn Log>, Vec<Bytes>), DiskError> {
        let (log, records) = log::FileLog::open(&self.dir, name, &self.counts)?;
        Ok((Arc::new(log), records))
    }

    async fn open_folder(&self, path: &Path) -> Result<Option<Arc<dyn Folder>>, DiskError> {
        let opened = folder::OsFolder::open(path.to_path_buf());
        let opened = opened.map_err(|error| log::classify(&path.display().to_string(), &error))?;
        Ok(opened.map(|folder| Arc::new(folder) as Arc<dyn Folder>))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[tokio::test]
    async fn ids_do_not_repeat_across_refills() {
        let world = OsHost::world(tokio::runtime::Handle::current(), Path::new("/nonexistent"));
        let halves = (0..1000).flat_map(|_| {
            let (_odd, id) = (world.random::<3>(), u128::from_le_bytes(world.random()));
            [id as u64, (id >> 64) as u64]
        });
        assert_eq!(halves.collect::<BTreeSet<_>>().len(), 2000);
    }
}
