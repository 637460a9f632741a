//! Copies that are interrupted around every commit, and backups that are truncated, changed and extended at every byte.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use store::double::ForgetfulStore;
use store::port::Snapshot;
use store::{CommitError, Entry, Generation, Key, KeyRange, ReadError, Revision, Store, Txn, Value, View, memory};
use store_format::mark::{Mark, NotACell, State, check, wait_until_unusable};
use world::{Wall, World};

use crate::copy::StoreNames;
use crate::copy::backup::{BackupError, Header, Reader, Writer};
use crate::copy::{CopyError, copy, fill};

fn world() -> World {
    world_sim::world()
}

/// A store whose process crashes at the n-th commit, before or after it is applied.
struct CrashingStore {
    inner: Arc<dyn Store>,
    left: Arc<AtomicUsize>,
    after: bool,
}

#[async_trait]
impl store::double::Double for CrashingStore {
    fn real(&self) -> &dyn Store {
        &*self.inner
    }

    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        let dead = || CommitError::NotNow { reason: "dead".into() };
        match self.left.fetch_sub(1, Ordering::Relaxed) {
            0 => {
                self.left.store(0, Ordering::Relaxed);
                Err(dead())
            }
            1 if self.after => {
                self.inner.commit(txn).await.expect("the commit succeeds");
                Err(dead())
            }
            _ => self.inner.commit(txn).await,
        }
    }
}

async fn put(store: &dyn Store, name: &str, value: &str) {
    let mut txn = Txn::new();
    txn.create(Key::from(name), value.to_owned());
    store.commit(txn).await.unwrap();
}

/// A cell with more records and counters than fit in one batch, and one record too large to share its batch.
async fn cell(world: &World) -> Arc<dyn Store> {
    let store: Arc<dyn Store> = Arc::new(memory::open(world));
    for number in 0..150 {
        put(&*store, &format!("key/{number:03}"), "value").await;
    }
    put(&*store, "large", &"x".repeat(256 * 1024)).await;
    let mut txn = Txn::new();
    txn.create(Key::from("last"), "").add(Key::from("count"), 7, None).add(Key::from("zero"), 0, None);
    store.commit(txn).await.unwrap();
    store
}

fn ends() -> StoreNames {
    StoreNames { from: "embedded:/a".into(), to: "embedded:/b".into(), at: Wall::from_micros(1) }
}

/// Transforms one record, so that tests can recognize it.
fn transform(key: &Key, entry: &Entry) -> Result<Option<Bytes>, String> {
    let changed = *key == Key::from("key/001");
    Ok(changed.then(|| format!("was created at {}", entry.created).into()))
}

async fn contents(store: &dyn Store) -> Vec<(Key, Value)> {
    let all = store.range(&KeyRange::all(), usize::MAX).await.unwrap().entries;
    all.into_iter().filter(|(key, _)| *key != Mark::KEY).map(|(key, entry)| (key, entry.value)).collect()
}

async fn is_cell(store: &dyn Store) -> bool {
    check(store).await.is_ok() && !contents(store).await.is_empty()
}

#[test]
fn killed_copy_leaves_at_most_one_cell_and_is_repeatable() {
    world_sim::run(async {
        let world = world();
        for after in [false, true] {
            let mut commits = 0;
            loop {
                let source = cell(&world).await;
                let target: Arc<dyn Store> = Arc::new(memory::open_at(&world, Generation::new(1).unwrap()));
                let left = Arc::new(AtomicUsize::new(commits + usize::from(after)));
                let crashing =
                    |inner: &Arc<dyn Store>| CrashingStore { inner: Arc::clone(inner), left: Arc::clone(&left), after };
                let died = copy(&crashing(&source), &crashing(&target), &ends(), &transform).await.is_err();
                let both = (is_cell(&*source).await, is_cell(&*target).await);
                assert_ne!(both, (true, true), "after {commits} commits there are two cells");
                // A source that is not abandoned stays usable, and its writes in the meantime are not lost.
                if both.0 {
                    put(&*source, "meanwhile", "").await;
                }
                let copied = copy(&*source, &*target, &ends(), &transform).await;
                copied.unwrap_or_else(|error| panic!("after {commits} commits, run again: {error}"));
                assert_eq!((is_cell(&*source).await, is_cell(&*target).await), (false, true));
                let mut wanted = contents(&*source).await;
                wanted.iter_mut().filter(|(key, _)| *key == Key::from("key/001")).for_each(|(_, value)| {
                    *value = Value::Record("was created at 2".into());
                });
                assert!(contents(&*target).await == wanted, "after {commits} commits");
                assert_eq!(target.head().await.unwrap().generation(), Generation::new(1).unwrap());
                if !died {
                    break;
                }
                commits += 1;
            }
            assert!(commits > 5, "{commits} commits only");
        }
    });
}

#[test]
fn copy_refuses_to_overwrite_or_fork_a_cell() {
    world_sim::run(async {
        let world = world();
        let source = cell(&world).await;
        let later = |generation| memory::open_at(&world, Generation::new(generation).unwrap());

        let other = later(1);
        put(&other, "something", "").await;
        let refused = copy(&*source, &other, &ends(), &transform).await;
        assert!(matches!(refused, Err(CopyError::NotEmpty { .. })), "{refused:?}");
        let refused = copy(&*source, &later(0), &ends(), &transform).await;
        assert!(matches!(refused, Err(CopyError::Generation { .. })), "{refused:?}");

        let target = later(1);
        copy(&*source, &target, &ends(), &transform).await.unwrap();
        let left = check(&*source).await.unwrap_err();
        assert!(left.to_string().contains("since generation 1 it is in embedded:/b"), "{left}");
        let elsewhere = StoreNames { to: "embedded:/c".into(), ..ends() };
        let refused = copy(&*source, &later(2), &elsewhere, &transform).await;
        assert!(matches!(refused, Err(CopyError::NotACell(NotACell::Abandoned { .. }))), "{refused:?}");
        // The cell can be copied again, also back into an emptied location.
        let back = StoreNames { from: "embedded:/b".into(), to: "embedded:/a".into(), ..ends() };
        let home = later(2);
        copy(&target, &home, &back, &transform).await.unwrap();
        assert!(is_cell(&home).await && !is_cell(&target).await);
    });
}

#[test]
fn copy_survives_unknown_outcomes_but_not_writers() {
    world_sim::run(async {
        let world = world();
        let source = cell(&world).await;
        let target: Arc<dyn Store> = Arc::new(memory::open_at(&world, Generation::new(1).unwrap()));
        let forgetful = ForgetfulStore::new(Arc::clone(&target));
        copy(&ForgetfulStore::new(Arc::clone(&source)), &forgetful, &ends(), &transform).await.unwrap();
        assert_eq!(contents(&*source).await.len(), contents(&*target).await.len());

        let (source, target) = (cell(&world).await, memory::open_at(&world, Generation::new(1).unwrap()));
        let refused = copy(&BusyStore(Arc::clone(&source)), &target, &ends(), &transform).await;
        assert!(matches!(refused, Err(CopyError::StillWritten)), "{refused:?}");
        assert!(is_cell(&*source).await && !is_cell(&target).await);
    });
}

#[test]
fn view_learns_that_its_store_was_abandoned() {
    world_sim::run(async {
        let world = world();
        let (source, target) = (cell(&world).await, memory::open_at(&world, Generation::new(1).unwrap()));
        let view = View::open(&world, Arc::clone(&source), Vec::new()).await.unwrap();
        let ends = ends();
        let view = view.complete().await;
        let (why, copied) = tokio::join!(wait_until_unusable(&view), copy(&*source, &target, &ends, &transform));
        copied.unwrap();
        assert!(matches!(why, NotACell::Abandoned { .. }), "{why}");
    });
}

/// A store that is written to whenever it is read.
struct BusyStore(Arc<dyn Store>);

#[async_trait]
impl store::double::Double for BusyStore {
    fn real(&self) -> &dyn Store {
        &*self.0
    }

    async fn snapshot(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        let snapshot = self.0.snapshot().await;
        put(&*self.0, &format!("late/{}", self.0.head().await?), "").await;
        snapshot
    }
}

/// A backup of three entries in two pages.
fn backup() -> (Header, Vec<u8>, Vec<(Key, Entry)>) {
    let header = Header {
        cell: "c".into(),
        revision: Revision::from_u64(9),
        at: Wall::from_micros(1),
        release: "1".into(),
        cell_format: proto::release::Format::CURRENT,
    };
    let entry = |name: &str, value| {
        let (created, modified) = (Revision::from_u64(1), Revision::from_u64(9));
        (Key::from(name), Entry { value, created, modified })
    };
    let entries = vec![
        entry("a", Value::Record("text".into())),
        entry("b", Value::Counter(u64::MAX >> 1)),
        entry("c", Value::Record(Bytes::new())),
    ];
    let (mut writer, begin) = Writer::begin(&header);
    let mut file = begin.to_vec();
    file.extend(writer.page(&entries[..2]));
    file.extend(writer.page(&entries[2..]));
    file.extend(writer.end());
    (header, file, entries)
}

fn read(file: &[u8]) -> Result<(Header, Vec<(Key, Entry)>), BackupError> {
    let mut reader = Reader::open(file)?;
    let mut all = Vec::new();
    loop {
        let page = reader.page()?;
        if page.is_empty() {
            return Ok((reader.header, all));
        }
        all.extend(page);
    }
}

#[test]
fn a_backup_is_read_whole_or_not_at_all() {
    let (header, file, entries) = backup();
    assert_eq!(read(&file).unwrap(), (header, entries));
    for length in 0..file.len() {
        let cut = read(&file[..length]).expect_err("cut").to_string();
        assert!(cut.contains("incomplete") || cut.contains("not a backup"), "{length} bytes: {cut}");
    }
    for at in 0..file.len() {
        let mut changed = file.clone();
        changed[at] ^= 0x40;
        assert!(read(&changed).is_err(), "byte {at} was changed");
    }
    let longer = [file.as_slice(), b"x"].concat();
    assert!(read(&longer).unwrap_err().to_string().contains("follows behind its end"));
}

struct File(Vec<u8>);

#[async_trait]
impl crate::copy::Source for File {
    async fn open(&self) -> Result<Box<dyn Snapshot>, ReadError> {
        let reader = Reader::open(std::io::Cursor::new(self.0.clone()));
        Ok(Box::new(reader.map_err(|error| ReadError { reason: error.to_string() })?))
    }
}

#[test]
fn complete_restore_starts_the_next_generation() {
    world_sim::run(async {
        let (_, file, entries) = backup();
        let generation = Generation::new(4).unwrap();
        let target = memory::open_at(&world(), generation);
        let arriving = Mark {
            state: State::Filling,
            location: "b".into(),
            generation,
            at: Wall::from_micros(1),
            format: proto::release::Format::CURRENT,
        };
        let cut = File(file[..file.len() - 1].to_vec());
        fill(&cut, &target, &arriving, &transform, Txn::new()).await.unwrap_err();
        assert!(matches!(check(&target).await, Err(NotACell::Incomplete { .. })));
        fill(&File(file), &target, &arriving, &transform, Txn::new()).await.unwrap();
        check(&target).await.unwrap();
        assert_eq!(
            contents(&target).await,
            entries.into_iter().map(|(key, entry)| (key, entry.value)).collect::<Vec<_>>()
        );
        assert_eq!(target.head().await.unwrap().generation(), generation);
    });
}
