//! Text that is safe to show in a terminal, and files that are safe to read as root.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use time::OffsetDateTime;
use world::Wall;

/// At most about `bytes_max` of `text`, without credentials in URLs, and with control characters escaped.
pub fn one_line(text: &str, bytes_max: usize) -> String {
    let mut line = String::new();
    for character in redact::text(text).chars() {
        if line.len() >= bytes_max {
            line.push('…');
            break;
        }
        match character.is_control() {
            true => line.extend(character.escape_default()),
            false => line.push(character),
        }
    }
    line
}

/// `2026-12-25T14:30:00.000000Z`, as in log lines. Such texts sort by time.
pub fn timestamp(time: Wall) -> String {
    let nanos = i128::from(time.as_micros()) * 1000;
    let at = OffsetDateTime::from_unix_timestamp_nanos(nanos).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (hour, minute, second, micro) = at.to_hms_micro();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{micro:06}Z", at.date())
}

/// Options for a private file. The directory's owner could have replaced it by a symbolic link or a FIFO.
pub(crate) fn private_file() -> OpenOptions {
    let mut options = File::options();
    options.mode(0o600).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK);
    options
}

/// The last `bytes_max` of a file; empty if it does not exist.
pub(crate) fn read_tail(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut file = match private_file().read(true).open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        opened => opened?,
    };
    let size = file.metadata()?.len();
    file.seek(SeekFrom::Start(size.saturating_sub(bytes_max)))?;
    let mut content = Vec::new();
    file.take(bytes_max).read_to_end(&mut content)?;
    Ok(content)
}
