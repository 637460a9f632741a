//! Lets a format check be written as sequential code, although it does no I/O itself.
//!
//! [`Walk`] runs a check until it needs bytes, reports which, and continues when it receives them. A check never waits for
//! anything else, so no executor is involved.

use std::fmt;
use std::future::poll_fn;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

use super::{DiskInfo, FormatError, Step, VIRTUAL_BYTES_MAX};

/// Small reads fetch this much, since adjacent bytes are usually read next.
const READAHEAD_BYTES: u64 = 64 << 10;
/// Bytes that a check may read in addition to twice the file size. Only overlapping tables need more.
const SPARE_BYTES: u64 = 1 << 20;

#[derive(Debug, Default)]
struct ReadBuffer {
    wanted: Option<Range<u64>>,
    start: u64,
    bytes: Vec<u8>,
    read_bytes: u64,
}

/// The file under check.
#[derive(Clone, Debug)]
pub(crate) struct File {
    buffer: Arc<Mutex<ReadBuffer>>,
    /// The display name of its declared format.
    pub(crate) format: &'static str,
    /// Its size.
    pub(crate) bytes: u64,
}

impl File {
    /// Reads the named structure: `length` bytes (at most 64 KiB) from `at`. Fails if they lie outside the file.
    pub(crate) async fn read(&self, what: &'static str, at: u64, length: u64) -> Result<Vec<u8>, FormatError> {
        self.contains(what, at, length)?;
        let end = at + length;
        let is_buffered = |buffer: &ReadBuffer| at >= buffer.start && end <= buffer.start + buffer.bytes.len() as u64;
        if !is_buffered(&self.buffer.lock()) {
            let mut buffer = self.buffer.lock();
            let range = at..end.max(self.bytes.min(at + READAHEAD_BYTES));
            buffer.read_bytes += range.end - range.start;
            if buffer.read_bytes > self.bytes.saturating_mul(2).saturating_add(SPARE_BYTES) {
                return Err(self.damaged("its tables overlap"));
            }
            buffer.wanted = Some(range);
        }
        poll_fn(|_| if self.buffer.lock().wanted.is_some() { Poll::Pending } else { Poll::Ready(()) }).await;
        let buffer = self.buffer.lock();
        // Both are within the 64 KiB buffer.
        let (first, last) = ((at - buffer.start) as usize, (end - buffer.start) as usize);
        Ok(buffer.bytes.get(first..last).unwrap_or_default().to_vec())
    }

    /// Reads a table of `count` entries of `width` bytes from `at`, and hands each to `entry` with its number.
    pub(crate) async fn table(
        &self,
        what: &'static str,
        at: u64,
        count: u64,
        width: u64,
        mut entry: impl FnMut(u64, &[u8]) -> Result<(), FormatError>,
    ) -> Result<(), FormatError> {
        self.contains(what, at, count.saturating_mul(width))?;
        let at_once = READAHEAD_BYTES / width;
        let mut first = 0;
        while first < count {
            let entries = (count - first).min(at_once);
            let bytes = self.read(what, at + first * width, entries * width).await?;
            for (number, bytes) in (first..).zip(bytes.chunks_exact(width as usize)) {
                entry(number, bytes)?;
            }
            first += entries;
        }
        Ok(())
    }

    /// Fails if the named structure lies outside the file.
    pub(crate) fn contains(&self, what: &'static str, at: u64, length: u64) -> Result<(), FormatError> {
        let end = at.saturating_add(length);
        if end > self.bytes { Err(FormatError::Truncated { what, end, file_bytes: self.bytes }) } else { Ok(()) }
    }

    /// Validates the virtual size that the file declares.
    pub(crate) fn disk(&self, virtual_bytes: u64) -> Result<u64, FormatError> {
        match virtual_bytes {
            0 => Err(self.damaged("its virtual size is zero")),
            1..=VIRTUAL_BYTES_MAX => Ok(virtual_bytes),
            _ => Err(FormatError::DiskTooLarge { virtual_bytes }),
        }
    }

    /// The error for an inconsistent file.
    pub(crate) fn damaged(&self, what: &'static str) -> FormatError {
        FormatError::Damaged { format: self.format, what }
    }
}

type Verdict = Result<DiskInfo, FormatError>;

/// A running check.
pub(crate) struct Walk {
    buffer: Arc<Mutex<ReadBuffer>>,
    check: Pin<Box<dyn Future<Output = Verdict> + Send + Sync>>,
    verdict: Option<Verdict>,
}

impl Walk {
    /// `check` over a file of `bytes` bytes.
    pub(crate) fn new<F>(format: &'static str, bytes: u64, check: impl FnOnce(File) -> F) -> Walk
    where
        F: Future<Output = Verdict> + Send + Sync + 'static,
    {
        let buffer = Arc::default();
        let file = File { buffer: Arc::clone(&buffer), format, bytes };
        Walk { buffer, check: Box::pin(check(file)), verdict: None }
    }

    pub(crate) fn next_step(&mut self) -> Result<Step, FormatError> {
        if self.verdict.is_none()
            && let Poll::Ready(verdict) = self.check.as_mut().poll(&mut Context::from_waker(Waker::noop()))
        {
            self.verdict = Some(verdict);
        }
        match (&self.verdict, &self.buffer.lock().wanted) {
            (Some(verdict), _) => verdict.clone().map(Step::Accepted),
            (None, Some(range)) => Ok(Step::Read(range.clone())),
            (None, None) => {
                Err(FormatError::Damaged { format: "image", what: "its check stalled without requesting data" })
            }
        }
    }

    pub(crate) fn feed(&mut self, bytes: &[u8]) {
        let mut buffer = self.buffer.lock();
        if let Some(range) = buffer.wanted.take() {
            buffer.start = range.start;
            buffer.bytes = bytes.to_vec();
        }
    }
}

impl fmt::Debug for Walk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Walk").field("desk", &self.buffer).finish_non_exhaustive()
    }
}
