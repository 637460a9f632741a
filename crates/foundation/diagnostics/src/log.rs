//! The recent log lines of a process, in two files that rotate.
//!
//! Each line is one `write` without a sync, so it survives `kill -9`, but not always a power failure. Lines that cannot
//! be written, because the directory is not known yet or the disk is full, wait in a small buffer.

mod layer;

use std::fs::{DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::part::{Part, Provider, Request};
use crate::text::{private_file, read_tail, timestamp};

const CURRENT: &str = "log";
const PREVIOUS: &str = "log.1";
const FILE_BYTES_MAX: u64 = 4 << 20;
const UNWRITTEN_BYTES_MAX: usize = 256 << 10;

/// The retained log of this process, and the `tracing` layer that fills it. Clones share it.
#[derive(Clone, Default)]
pub struct RetainedLog(Arc<Mutex<LogState>>);

#[derive(Default)]
struct LogState {
    dir: Option<PathBuf>,
    /// The current file and its size.
    file: Option<(File, u64)>,
    unwritten: Vec<u8>,
}

impl RetainedLog {
    /// Writes earlier and later lines to files in `dir`.
    pub fn write_to(&self, dir: &Path) {
        let mut state = self.0.lock();
        (state.dir, state.file) = (Some(dir.to_owned()), None);
        state.flush();
    }

    /// Adds a line that is not a `tracing` event.
    pub fn note(&self, level: tracing::Level, message: &str) {
        self.append(&layer::line(level, message));
    }

    fn append(&self, line: &str) {
        let mut state = self.0.lock();
        if state.unwritten.len() > UNWRITTEN_BYTES_MAX {
            state.unwritten.drain(..UNWRITTEN_BYTES_MAX / 2);
        }
        state.unwritten.extend_from_slice(line.as_bytes());
        state.unwritten.push(b'\n');
        state.flush();
    }
}

impl LogState {
    fn flush(&mut self) {
        // An error cannot be logged. The next line tries again.
        if self.try_flush().is_err() {
            self.file = None;
        }
    }

    fn try_flush(&mut self) -> io::Result<()> {
        let Some(dir) = self.dir.as_ref().filter(|_| !self.unwritten.is_empty()) else { return Ok(()) };
        let (mut file, size) = match self.file.take() {
            Some((file, size)) if size < FILE_BYTES_MAX => (file, size),
            Some(_) | None => open(dir)?,
        };
        let written = file.write(&self.unwritten)?;
        self.unwritten.drain(..written);
        self.file = Some((file, size + written as u64));
        Ok(())
    }
}

/// Opens the current file, after a rotation if it is full.
fn open(dir: &Path) -> io::Result<(File, u64)> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let path = dir.join(CURRENT);
    if path.symlink_metadata().is_ok_and(|metadata| metadata.len() >= FILE_BYTES_MAX) {
        std::fs::rename(&path, dir.join(PREVIOUS))?;
    }
    let file = private_file().append(true).create(true).open(path)?;
    let size = file.metadata()?.len();
    Ok((file, size))
}

/// Provides `log.txt`.
pub struct LogFiles {
    /// The directory of the process.
    pub dir: PathBuf,
    /// Its log, if it is running.
    pub running: Option<RetainedLog>,
}

#[async_trait::async_trait]
impl Provider for LogFiles {
    fn name(&self) -> &'static str {
        "log"
    }

    async fn collect(&self, request: &Request, part: &mut Part) {
        let mut content = Vec::new();
        for name in [PREVIOUS, CURRENT] {
            match read_tail(&self.dir.join(name), 2 * FILE_BYTES_MAX) {
                Ok(tail) => content.extend(tail),
                Err(error) => part.omit(format_args!("cannot read {}: {error}", self.dir.join(name).display())),
            }
        }
        let unwritten = self.running.as_ref().map(|log| log.0.lock().unwritten.clone()).unwrap_or_default();
        if !unwritten.is_empty() {
            part.omit(format_args!("log lines may be missing, because {} cannot be written", self.dir.display()));
        }
        content.extend(unwritten);
        let (text, since) = (String::from_utf8_lossy(&content), timestamp(request.since));
        let lines: Vec<&str> = text.lines().filter(|line| has_timestamp(line) && **line >= *since).collect();
        part.add_tail("log.txt", &lines.join("\n"), usize::MAX);
    }
}

/// Whether `line` starts like a log line, and not like the rest of a torn one.
fn has_timestamp(line: &str) -> bool {
    let bytes = line.as_bytes();
    bytes.get(10) == Some(&b'T') && bytes.get(26) == Some(&b'Z') && bytes[..4].iter().all(u8::is_ascii_digit)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tracing::Level;
    use tracing_subscriber::layer::SubscriberExt;
    use world::Wall;

    use super::*;

    fn collect(dir: &Path, running: Option<RetainedLog>, since: Wall) -> (String, Vec<String>) {
        let files = LogFiles { dir: dir.to_owned(), running };
        world_sim::run(async move {
            let world = world_sim::world();
            let mut part = Part::new(&world, 1 << 20, world.now() + Duration::from_secs(1));
            files.collect(&Request { since, ..Request::default() }, &mut part).await;
            let part = part.into_response();
            (part.files.iter().map(|file| String::from_utf8_lossy(&file.content)).collect(), part.omissions)
        })
    }

    #[test]
    fn lines_survive_a_restart_without_credentials() {
        let dir = tempfile::tempdir().unwrap();
        let first = RetainedLog::default();
        tracing::subscriber::with_default(tracing_subscriber::registry().with(first.clone()), || {
            tracing::warn!(url = "https://me:secret@host/a", name = %"two\nlines", count = 2, "early");
        });
        first.write_to(dir.path());
        let second = RetainedLog::default();
        second.write_to(dir.path());
        second.note(Level::ERROR, "late");
        let (text, omissions) = collect(dir.path(), None, Wall::default());
        let lines: Vec<&str> = text.lines().map(|line| &line[28..]).collect();
        assert_eq!(lines, [r#"WARN early url="https://[redacted]@host/a" name=two\nlines count=2"#, "ERROR late"]);
        assert!(omissions.is_empty());
        let year_2100 = Wall::from_micros(4_102_444_800_000_000);
        assert_eq!(collect(dir.path(), None, year_2100).0, "");
    }

    #[test]
    fn files_rotate_and_retain_the_newest_lines() {
        let dir = tempfile::tempdir().unwrap();
        let log = RetainedLog::default();
        log.write_to(dir.path());
        let start = layer::line(Level::INFO, &"x".repeat(2000));
        (0..7000).for_each(|number| log.append(&format!("{start} {number}")));
        let sizes = std::fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().metadata().unwrap().len());
        assert!(sizes.sum::<u64>() < 2 * FILE_BYTES_MAX + 8192);
        let (text, omissions) = collect(dir.path(), None, Wall::default());
        assert!(text.ends_with(" 6999\n") && omissions[0].contains("lacks its first"));
    }

    #[test]
    fn unwritable_directory_leaves_recent_lines_in_memory() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join(CURRENT)).unwrap();
        let log = RetainedLog::default();
        log.write_to(dir.path());
        let start = layer::line(Level::INFO, &"x".repeat(1000));
        (0..1000).for_each(|number| log.append(&format!("{start} {number}")));
        assert!(log.0.lock().unwritten.len() < UNWRITTEN_BYTES_MAX + 2000);
        let (text, omissions) = collect(dir.path(), Some(log.clone()), Wall::default());
        assert!(text.ends_with(" 999\n") && omissions.concat().contains("cannot be written"));
        std::fs::remove_dir(dir.path().join(CURRENT)).unwrap();
        log.note(Level::INFO, "repaired");
        assert!(collect(dir.path(), None, Wall::default()).0.contains(" 999\n"));
    }
}
