//! A log in a file: framed records, and one thread that writes and syncs for all callers.
//!
//! Opening reads [`frames`](crate::frames) until the first incomplete one, and truncates the file there: that tail was
//! never acknowledged.
//!
//! A large log is extended with zeros ahead of its appends. Their syncs then change neither the size of the file nor its
//! blocks, so the file system writes no metadata.

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use crate::frames::{FRAME_HEADER_BYTES, frame, parse};
use crate::{DiskError, Log, Tally};

/// The queue length of the log's thread. When the queue is full an append waits, which bounds memory.
const WAITING_APPENDS_MAX: usize = 1024;
/// A log is read and rewritten in chunks of this size, so that it needs no second copy in memory.
const CHUNK_BYTES: usize = 256 * 1024;
/// The zeros that extend a log of at least [`PADDED_BYTES_MIN`], unless a single append is nearly as large.
const PADDING_BYTES: usize = 512 * 1024;
const PADDED_BYTES_MIN: u64 = 1024 * 1024;
/// The zeros are written a page at a time. Linux caches a larger write in large folios, and then accounts each small
/// append to the process as a write of the whole folio.
const PAGE_BYTES: usize = 4096;
/// The logs may contain secrets: commands carry the data that users pass to their guests.
pub(super) const OWNERS_ONLY: u32 = 0o600;

enum Request {
    Append(Vec<Bytes>, oneshot::Sender<Result<(), DiskError>>),
    Rewrite(Box<dyn Iterator<Item = Bytes> + Send>, oneshot::Sender<Result<(), DiskError>>),
}

/// Counters of all logs of a process.
#[derive(Default)]
pub(super) struct Counts {
    appends: AtomicU64,
    syncs: AtomicU64,
    bytes: AtomicU64,
    nanos: AtomicU64,
}

impl Counts {
    pub(super) fn tally(&self) -> Tally {
        Tally {
            appends: self.appends.load(Ordering::Relaxed),
            syncs: self.syncs.load(Ordering::Relaxed),
            bytes: self.bytes.load(Ordering::Relaxed),
            spent: Duration::from_nanos(self.nanos.load(Ordering::Relaxed)),
        }
    }

    fn wrote(&self, appends: usize, bytes: usize, since: Instant) {
        let nanos = u64::try_from(since.elapsed().as_nanos()).unwrap_or(u64::MAX);
        for (counter, more) in
            [(&self.appends, appends as u64), (&self.syncs, 1), (&self.bytes, bytes as u64), (&self.nanos, nanos)]
        {
            counter.fetch_add(more, Ordering::Relaxed);
        }
    }
}

pub(super) struct FileLog {
    requests: mpsc::Sender<Request>,
    bytes: Arc<AtomicU64>,
    name: String,
}

impl FileLog {
    pub(super) fn open(dir: &Path, name: &str, counts: &Arc<Counts>) -> Result<(FileLog, Vec<Bytes>), DiskError> {
        let failed = |error: std::io::Error| classify(name, &error);
        std::fs::create_dir_all(dir).map_err(failed)?;
        let path = dir.join(name);
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(OWNERS_ONLY);
        let mut file = options.open(&path).map_err(failed)?;
        let (records, whole) = read_records(&mut file).map_err(failed)?;
        if (whole as u64) < file.metadata().map_err(failed)?.len() {
            file.set_len(whole as u64).map_err(failed)?;
            file.sync_all().map_err(failed)?;
        }
        sync_dir(dir).map_err(failed)?;

        let (requests, inbox) = mpsc::channel(WAITING_APPENDS_MAX);
        let bytes = Arc::new(AtomicU64::new(whole as u64));
        let writer = Writer {
            file,
            path,
            dir: dir.to_path_buf(),
            name: name.to_owned(),
            bytes: Arc::clone(&bytes),
            padded_bytes: 0,
            counts: Arc::clone(counts),
            broken: None,
        };
        std::thread::Builder::new().name(format!("log {name}")).spawn(move || writer.run(inbox)).map_err(failed)?;
        Ok((FileLog { requests, bytes, name: name.to_owned() }, records))
    }

    async fn ask(&self, request: Request, answer: oneshot::Receiver<Result<(), DiskError>>) -> Result<(), DiskError> {
        let gone = || DiskError::Failed { log: self.name.clone(), reason: "the log's thread has ended".into() };
        self.requests.send(request).await.map_err(|_| gone())?;
        answer.await.map_err(|_| gone())?
    }
}

#[async_trait]
impl Log for FileLog {
    async fn append(&self, records: Vec<Bytes>) -> Result<(), DiskError> {
        let (done, answer) = oneshot::channel();
        self.ask(Request::Append(records, done), answer).await
    }

    async fn rewrite(&self, records: Vec<Bytes>) -> Result<(), DiskError> {
        self.rewrite_from(Box::new(records.into_iter())).await
    }

    async fn rewrite_from(&self, records: Box<dyn Iterator<Item = Bytes> + Send>) -> Result<(), DiskError> {
        let (done, answer) = oneshot::channel();
        self.ask(Request::Rewrite(records, done), answer).await
    }

    fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

struct Writer {
    file: File,
    path: PathBuf,
    dir: PathBuf,
    name: String,
    bytes: Arc<AtomicU64>,
    /// The offset up to which zeros were written.
    padded_bytes: u64,
    counts: Arc<Counts>,
    /// The first failure. The file's content after it is unknown, so nothing more may be written.
    broken: Option<DiskError>,
}

impl Writer {
    #[expect(clippy::disallowed_methods, reason = "how long the disk takes is measured where it is used")]
    fn run(mut self, mut inbox: mpsc::Receiver<Request>) {
        let mut next = inbox.blocking_recv();
        while let Some(request) = next.take() {
            match request {
                Request::Rewrite(records, done) => {
                    let begun = Instant::now();
                    let result = self.guarded(|writer| writer.rewrite(records));
                    if result.is_err() {
                        // The partial copy would occupy the space that further appends need.
                        let _removed_or_absent = std::fs::remove_file(self.path.with_extension("new"));
                    }
                    let written = if result.is_ok() { self.bytes.load(Ordering::Relaxed) } else { 0 };
                    self.counts.wrote(1, written as usize, begun);
                    let _caller_left = done.send(result);
                }
                Request::Append(records, done) => {
                    let mut frames = Vec::with_capacity(framed_bytes(&records));
                    records.iter().for_each(|record| frame(record, &mut frames));
                    let mut waiting = vec![done];
                    while next.is_none() {
                        match inbox.try_recv() {
                            Ok(Request::Append(records, done)) => {
                                records.iter().for_each(|record| frame(record, &mut frames));
                                waiting.push(done);
                            }
                            Ok(rewrite @ Request::Rewrite(..)) => next = Some(rewrite),
                            Err(_) => break,
                        }
                    }
                    let begun = Instant::now();
                    let result = self.guarded(|writer| writer.append(&frames));
                    self.counts.wrote(waiting.len(), frames.len(), begun);
                    waiting.into_iter().for_each(|done| drop(done.send(result.clone())));
                }
            }
            if next.is_none() {
                next = inbox.blocking_recv();
            }
        }
    }

    fn guarded(&mut self, write: impl FnOnce(&mut Writer) -> std::io::Result<()>) -> Result<(), DiskError> {
        if let Some(error) = &self.broken {
            return Err(error.clone());
        }
        write(self).map_err(|error| {
            let error = classify(&self.name, &error);
            match &error {
                // Nothing of the refused append stayed in the file, so the log continues once there is free space.
                DiskError::Full { .. } => {}
                DiskError::Failed { .. } => self.broken = Some(error.clone()),
            }
            error
        })
    }

    fn append(&mut self, frames: &[u8]) -> std::io::Result<()> {
        let start = self.bytes.load(Ordering::Relaxed);
        let end = start + frames.len() as u64;
        if let Err(error) = self.write_synced(frames, start, end) {
            self.truncate_to(start)?;
            return Err(error);
        }
        self.bytes.store(end, Ordering::Relaxed);
        Ok(())
    }

    fn write_synced(&mut self, frames: &[u8], start: u64, end: u64) -> std::io::Result<()> {
        self.file.write_all_at(frames, start)?;
        if end > self.padded_bytes && start >= PADDED_BYTES_MIN && frames.len() < PADDING_BYTES / 4 {
            self.padded_bytes = end + PADDING_BYTES as u64;
            // On a nearly full disk, the remaining space is left to the appends.
            let mut pages = (end..self.padded_bytes).step_by(PAGE_BYTES);
            if pages.try_for_each(|at| self.file.write_all_at(&[0; PAGE_BYTES], at)).is_err() {
                self.truncate_to(end)?;
            }
        }
        self.file.sync_data()
    }

    /// Truncates the torn frame that a full disk leaves. Otherwise a part of it could be read back.
    fn truncate_to(&mut self, start: u64) -> std::io::Result<()> {
        self.file.set_len(start)
    }

    fn rewrite(&mut self, records: impl Iterator<Item = Bytes>) -> std::io::Result<()> {
        let fresh = self.path.with_extension("new");
        let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(OWNERS_ONLY).open(&fresh)?;
        let (mut frames, mut bytes) = (Vec::new(), 0);
        for record in records {
            frame(&record, &mut frames);
            bytes += FRAME_HEADER_BYTES + record.len();
            if frames.len() >= CHUNK_BYTES {
                file.write_all(&frames)?;
                frames.clear();
            }
        }
        file.write_all(&frames)?;
        file.sync_all()?;
        std::fs::rename(&fresh, &self.path)?;
        sync_dir(&self.dir)?;
        (self.file, self.padded_bytes) = (file, 0);
        self.bytes.store(bytes as u64, Ordering::Relaxed);
        Ok(())
    }
}

/// The whole records at the start of `file`, and how many bytes they take.
fn read_records(file: &mut File) -> std::io::Result<(Vec<Bytes>, usize)> {
    let (mut records, mut whole, mut unparsed) = (Vec::new(), 0, Vec::new());
    loop {
        // The amount doubles while no frame is complete.
        let amount = CHUNK_BYTES.max(unparsed.len()) as u64;
        if Read::take(&mut *file, amount).read_to_end(&mut unparsed)? == 0 {
            return Ok((records, whole));
        }
        let (parsed, length) = parse(&unparsed);
        records.extend(parsed);
        whole += length;
        unparsed.drain(..length);
    }
}

fn framed_bytes(records: &[Bytes]) -> usize {
    records.iter().map(|record| record.len() + FRAME_HEADER_BYTES).sum()
}

pub(super) fn classify(name: &str, error: &std::io::Error) -> DiskError {
    if error.kind() == std::io::ErrorKind::StorageFull {
        DiskError::Full { log: name.to_owned() }
    } else {
        DiskError::Failed { log: name.to_owned(), reason: error.to_string() }
    }
}

pub(super) fn sync_dir(dir: &Path) -> std::io::Result<()> {
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The writer of an empty log in `dir`.
    fn writer(dir: &Path) -> Writer {
        std::fs::create_dir_all(dir).unwrap();
        let path = dir.join("wal");
        Writer {
            file: File::create(&path).unwrap(),
            path,
            dir: dir.to_path_buf(),
            name: "wal".into(),
            bytes: Arc::default(),
            padded_bytes: 0,
            counts: Arc::default(),
            broken: None,
        }
    }

    #[test]
    fn refused_append_leaves_no_gap() {
        let framed = |record: &'static str| {
            let mut out = Vec::new();
            frame(&Bytes::from_static(record.as_bytes()), &mut out);
            out
        };
        let dir = std::env::temp_dir().join(format!("mainstay-log-full-{}", std::process::id()));
        let mut writer = writer(&dir);
        writer.append(&framed("one")).unwrap();
        // The part of the next frame that a full disk accepted.
        writer.file.write_all_at(&framed("refused")[..10], framed("one").len() as u64).unwrap();
        writer.truncate_to(framed("one").len() as u64).unwrap();
        writer.append(&framed("two")).unwrap();
        let (records, _) = parse(&std::fs::read(&writer.path).unwrap());
        assert_eq!(records, [Bytes::from_static(b"one"), Bytes::from_static(b"two")]);
        std::fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn small_append_to_a_padded_log_dirties_few_pages() {
        const APPENDS: usize = 300;
        let dirtied_bytes = || -> usize {
            let io = std::fs::read_to_string("/proc/thread-self/io").unwrap();
            io.lines().find_map(|line| line.strip_prefix("write_bytes: ")).unwrap().parse().unwrap()
        };
        let dir = std::env::temp_dir().join(format!("mainstay-log-pages-{}", std::process::id()));
        let mut writer = writer(&dir);
        writer.append(&vec![1; PADDED_BYTES_MIN as usize]).unwrap();
        let before = dirtied_bytes();
        (0..APPENDS).for_each(|_| writer.append(&[1; 1500]).unwrap());
        let each = (dirtied_bytes() - before) / APPENDS;
        std::fs::remove_dir_all(&dir).unwrap();
        assert!(each < 8 * PAGE_BYTES, "{each} bytes for each append");
    }

    #[tokio::test]
    async fn padding_is_overwritten_and_never_read_back() {
        let dir = std::env::temp_dir().join(format!("mainstay-log-padded-{}", std::process::id()));
        let (counts, size) = (Arc::default(), || std::fs::metadata(dir.join("wal")).unwrap().len());
        let mut written = vec![Bytes::from(vec![1; PADDED_BYTES_MIN as usize])];
        FileLog::open(&dir, "wal", &counts).unwrap().0.append(written.clone()).await.unwrap();
        for round in 0..2 {
            let (log, records) = FileLog::open(&dir, "wal", &counts).unwrap();
            assert!(records == written && log.bytes() == size());
            let mut sizes = std::collections::BTreeSet::new();
            for _ in 0..8 {
                written.push(Bytes::from(vec![round; 100_000]));
                log.append(written[written.len() - 1..].to_vec()).await.unwrap();
                sizes.insert(size());
            }
            assert!(sizes.len() == 2 && log.bytes() < size());
        }
        std::fs::remove_dir_all(&dir).unwrap();
    }

    #[tokio::test]
    async fn records_are_read_back_after_a_rewrite() {
        let dir = std::env::temp_dir().join(format!("mainstay-log-{}", std::process::id()));
        let counts = Arc::default();
        let (log, records) = FileLog::open(&dir, "wal", &counts).unwrap();
        assert!(records.is_empty());
        log.append(vec![Bytes::from_static(b"a"), Bytes::from_static(b"b")]).await.unwrap();
        log.rewrite(vec![Bytes::from_static(b"b")]).await.unwrap();
        log.append(vec![Bytes::from_static(b"c")]).await.unwrap();
        drop(log);
        let mode = std::os::unix::fs::PermissionsExt::mode(&std::fs::metadata(dir.join("wal")).unwrap().permissions());
        assert_eq!(mode & 0o777, OWNERS_ONLY);
        let tally = counts.tally();
        assert_eq!((tally.appends, tally.syncs, tally.bytes), (3, 3, 2 * 9 + 9 + 9));
        let (log, records) = FileLog::open(&dir, "wal", &counts).unwrap();
        assert_eq!(records, [Bytes::from_static(b"b"), Bytes::from_static(b"c")]);
        assert_eq!(log.bytes(), 2 * 9);
        std::fs::remove_dir_all(&dir).unwrap();
    }
}
