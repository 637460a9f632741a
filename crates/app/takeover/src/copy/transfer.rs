//! Streams one image from Glance to the cell, which verifies it. Nothing is stored on the way.

use std::io::{self, Read};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use images::original::OriginalData;
use ring::digest::{Context, SHA512};
use serde_json::Value;

use super::Copier;
use super::disk::CopyError;
use crate::cell::CellError;
use crate::source::{Call, Download, SourceError};

/// How often an interrupted transfer starts.
const ATTEMPTS_MAX: usize = 3;
const REPORT_INTERVAL: Duration = Duration::from_secs(15);

/// The transfer of one image.
pub(super) struct Transfer<'a> {
    /// Its name in messages.
    pub(super) label: &'a str,
    /// Glance's description.
    pub(super) image: &'a Value,
    /// The id of the cell's image.
    pub(super) target: &'a str,
    /// The expectations besides Glance's size and hashes.
    pub(super) expected: OriginalData,
}

impl Transfer<'_> {
    /// Returns when the data is durable in the cell.
    pub(super) fn run(&self, copier: &Copier<'_>) -> Result<(), CopyError> {
        let mut result = self.attempt(copier);
        for _ in 1..ATTEMPTS_MAX {
            let Err(CopyError::Cell(CellError::Unavailable(cause))) = &result else { break };
            (copier.report)(&format!("{}: {cause}. Starting again", self.label));
            result = self.attempt(copier);
        }
        match result {
            Err(CopyError::Cell(CellError::Refused(cause) | CellError::Unavailable(cause))) => {
                Err(CopyError::failed(self.label, cause))
            }
            Err(CopyError::Source(error)) => Err(CopyError::failed(self.label, error)),
            result => result,
        }
    }

    fn attempt(&self, copier: &Copier<'_>) -> Result<(), CopyError> {
        let expected = self.describe(copier)?;
        let total_mib = expected.size_bytes.unwrap_or_default().div_ceil(1 << 20);
        (copier.report)(&format!("{}: copying {total_mib} MiB", self.label));
        let counter = Arc::new(AtomicU64::new(0));
        let data = CountingReader { download: self.download(copier)?, counter: Arc::clone(&counter) };
        let (running, ended) = mpsc::channel::<()>();
        std::thread::scope(|scope| {
            scope.spawn(move || {
                while ended.recv_timeout(REPORT_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
                    (copier.report)(&format!(
                        "{}: {} of {total_mib} MiB",
                        self.label,
                        counter.load(Ordering::Relaxed) >> 20
                    ));
                }
            });
            let uploaded = copier.cell.upload_image(copier.run, self.target, &expected, Box::new(data));
            drop(running);
            Ok(uploaded?)
        })
    }

    fn describe(&self, copier: &Copier<'_>) -> Result<OriginalData, CopyError> {
        let read = |name: &str| self.image[name].as_str().filter(|text| !text.is_empty()).map(str::to_owned);
        let read_hash = |algorithm: &str| read("os_hash_value").filter(|_| self.image["os_hash_algo"] == algorithm);
        let mut expected = OriginalData {
            size_bytes: self.image["size"].as_u64(),
            md5: read("checksum"),
            sha256: read_hash("sha256"),
            sha512: read_hash("sha512"),
            ..self.expected.clone()
        };
        // Glance has no hash of a snapshot that was made within Ceph. Two downloads must then agree.
        if expected.md5.is_none() && expected.sha256.is_none() && expected.sha512.is_none() {
            (copier.report)(&format!("{}: computing its checksum", self.label));
            let hash = hash_all(self.download(copier)?).map_err(|error| CopyError::failed(self.label, error))?;
            expected.sha512 = Some(hash);
        }
        Ok(expected)
    }

    fn download(&self, copier: &Copier<'_>) -> Result<Download, SourceError> {
        copier
            .source
            .download(Call::image("images").segment(self.image["id"].as_str().unwrap_or_default()).segment("file"))
    }
}

fn hash_all(mut data: impl Read) -> io::Result<String> {
    let mut context = Context::new(&SHA512);
    let mut buffer = vec![0; 1 << 20];
    loop {
        match data.read(&mut buffer)? {
            0 => return Ok(hex::encode(context.finish())),
            bytes => context.update(&buffer[..bytes]),
        }
    }
}

struct CountingReader {
    download: Download,
    counter: Arc<AtomicU64>,
}

impl Read for CountingReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let bytes = self.download.read(buffer)?;
        self.counter.fetch_add(bytes as u64, Ordering::Relaxed);
        Ok(bytes)
    }
}
