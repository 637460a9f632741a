//! Validates image data against its declared format. Runs once, after an upload and before the image can be used.
//!
//! Hypervisors that guess a format can be made to read files of their host: by a "raw" disk that begins like qcow2, or
//! a qcow2 that names a backing file. So an image has a declared format, and data that contradicts it is rejected with
//! a reason that its owner can act on. A qcow2 is also walked: all of its tables must lie inside the file and must not
//! overlap.
//!
//! [`Check`] does no I/O: it returns the byte range that it needs next and is fed those bytes. So it is pure, and needs
//! little memory however large the image is. Its reads are bounded by the size of the file.
//!
//! Formats that can store part of their disk elsewhere (a backing file, extents, a parent) must not do so.
//!
//! Not done here: inspecting the contents of the disk, repairing, converting. Reference counts are not recomputed,
//! because images are never written.

mod format;
mod iso;
mod qcow2;
mod raw;
#[cfg(test)]
mod tests;
mod vdi;
mod vhd;
mod vhdx;
mod vmdk;
mod walk;

use std::ops::Range;

pub use self::format::DiskFormat;
use self::walk::Walk;

/// The maximum virtual size of an image: it fits, with a margin, in one file on a node's ext4 or XFS.
pub const VIRTUAL_BYTES_MAX: u64 = 64 << 40;

/// Why image data is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// A raw image that another program would detect as a different format.
    #[error(
        "the image is declared as raw, but its data is {found}: upload it with its real disk format, or \
         convert it with \"qemu-img convert -O raw\""
    )]
    NotRaw {
        /// The detected format.
        found: &'static str,
    },
    /// Another format, or none.
    #[error("the image is declared as {format}, but does not begin with {} {format} header{}", article(format), detected_suffix(*found))]
    WrongFormat {
        /// The declared format.
        format: &'static str,
        /// The detected format.
        found: Option<&'static str>,
    },
    /// No bytes.
    #[error("the file is empty")]
    Empty,
    /// The footer is missing.
    #[error("the {format} has no valid footer: it is truncated, or has trailing data")]
    NoFooter {
        /// The format.
        format: &'static str,
    },
    /// Its data is elsewhere, wholly or in part.
    #[error("the {format} is not self-contained: {what}; {fix}")]
    NotSelfContained {
        /// The format.
        format: &'static str,
        /// The data that is stored elsewhere.
        what: &'static str,
        /// How to get a self-contained file.
        fix: &'static str,
    },
    /// Its last writer has left changes in a log.
    #[error("the {format} was in use when it was copied, and has changes in its log that are not in its data; {fix}")]
    Unfinished {
        /// The format.
        format: &'static str,
        /// The fix.
        fix: &'static str,
    },
    /// An unsupported variant of the format.
    #[error("this {format} cannot be used: {what}")]
    Unsupported {
        /// The format.
        format: &'static str,
        /// The reason.
        what: &'static str,
    },
    /// The file is inconsistent.
    #[error("the {format} is damaged: {what}")]
    Damaged {
        /// The format.
        format: &'static str,
        /// The problem.
        what: &'static str,
    },
    /// A version that this release cannot read.
    #[error("the qcow2 has version {version}; only 2 and 3 are supported")]
    Version {
        /// The version in the header.
        version: u32,
    },
    /// Part of its data is elsewhere.
    #[error("the qcow2 has a backing file; merge it with \"qemu-img convert -O qcow2\" and upload the result")]
    BackingFile,
    /// Its data is elsewhere.
    #[error("the qcow2 stores its data in an external file; merge it with \"qemu-img convert -O qcow2\"")]
    ExternalData,
    /// The cell does not have its key.
    #[error("the qcow2 is encrypted; convert it to a plain one")]
    Encrypted,
    /// It is marked dirty or corrupt.
    #[error("the qcow2 is marked {mark}; repair it with \"qemu-img check -r all\"")]
    Marked {
        /// The mark.
        mark: &'static str,
    },
    /// Unknown incompatible features.
    #[error("the qcow2 needs unsupported features (bits {bits:#x})")]
    UnknownFeature {
        /// The unknown bits.
        bits: u64,
    },
    /// Internal snapshots, which are not checked and could not be used.
    #[error("the qcow2 has {count} internal snapshots; remove them with \"qemu-img convert -O qcow2\"")]
    Snapshots {
        /// Their number.
        count: u32,
    },
    /// An invalid header field.
    #[error("the qcow2 header is damaged: {what}")]
    Header {
        /// The problem.
        what: &'static str,
    },
    /// The virtual size is too large.
    #[error("the virtual size of the image is {virtual_bytes} bytes; the maximum is {VIRTUAL_BYTES_MAX}")]
    DiskTooLarge {
        /// The virtual size in the header.
        virtual_bytes: u64,
    },
    /// A structure extends past the end of the file.
    #[error("the image is truncated: its {what} ends at byte {end}, the file has {file_bytes}")]
    Truncated {
        /// The structure.
        what: &'static str,
        /// Where it ends.
        end: u64,
        /// The file's size.
        file_bytes: u64,
    },
    /// An invalid table entry.
    #[error("the qcow2 is corrupt: an entry of its {table} is {entry:#x}: {what}")]
    Entry {
        /// The table.
        table: &'static str,
        /// The entry.
        entry: u64,
        /// The problem.
        what: &'static str,
    },
    /// Two structures overlap.
    #[error("the qcow2 is corrupt: its {what} at byte {offset} overlaps another structure")]
    Overlap {
        /// The second of them.
        what: &'static str,
        /// The offset of the overlap.
        offset: u64,
    },
}

impl FormatError {
    /// The error for a file that begins with `head` instead of a `format` header.
    fn wrong_format(format: &'static str, head: &[u8]) -> FormatError {
        FormatError::WrongFormat { format, found: raw::found(head) }
    }
}

fn article(format: &str) -> &'static str {
    if format.starts_with('I') { "an" } else { "a" }
}

fn detected_suffix(found: Option<&str>) -> String {
    found.map(|found| format!(": its data is {found}")).unwrap_or_default()
}

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskInfo {
    /// The size of the disk that a guest will see.
    pub virtual_bytes: u64,
}

/// The next step of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Read these bytes of the file. Never empty, never past the file's end, at most 2 MiB.
    Read(Range<u64>),
    /// Done: the image matches its declared format.
    Accepted(DiskInfo),
}

/// A check in progress. Call [`Check::next_step`], then [`Check::feed`] the requested bytes, until it accepts or rejects.
#[derive(Debug)]
pub struct Check {
    kind: FormatCheck,
}

#[derive(Debug)]
enum FormatCheck {
    Empty,
    Raw(raw::Check),
    Qcow2(Box<qcow2::Check>),
    Walk(Walk),
}

impl Check {
    /// Starts the check of a file of this size that is declared as `format`.
    pub fn new(format: DiskFormat, file_bytes: u64) -> Check {
        let kind = match format {
            _ if file_bytes == 0 => FormatCheck::Empty,
            DiskFormat::Raw => FormatCheck::Raw(raw::Check::new(file_bytes)),
            DiskFormat::Qcow2 => FormatCheck::Qcow2(Box::new(qcow2::Check::new(file_bytes))),
            DiskFormat::Vmdk => FormatCheck::Walk(Walk::new("VMDK", file_bytes, vmdk::check)),
            DiskFormat::Vhd => FormatCheck::Walk(Walk::new("VHD", file_bytes, vhd::check)),
            DiskFormat::Vhdx => FormatCheck::Walk(Walk::new("VHDX", file_bytes, vhdx::check)),
            DiskFormat::Vdi => FormatCheck::Walk(Walk::new("VDI", file_bytes, vdi::check)),
            DiskFormat::Iso => FormatCheck::Walk(Walk::new("ISO", file_bytes, iso::check)),
        };
        Check { kind }
    }

    /// The next step. Idempotent.
    pub fn next_step(&mut self) -> Result<Step, FormatError> {
        match &mut self.kind {
            FormatCheck::Empty => Err(FormatError::Empty),
            FormatCheck::Raw(check) => check.next_step(),
            FormatCheck::Qcow2(check) => check.next_step(),
            FormatCheck::Walk(walk) => walk.next_step(),
        }
    }

    /// Supplies the bytes of the range that [`Check::next_step`] returned.
    pub fn feed(&mut self, bytes: &[u8]) -> Result<(), FormatError> {
        match &mut self.kind {
            FormatCheck::Empty => Ok(()),
            FormatCheck::Raw(check) => check.feed(bytes),
            FormatCheck::Qcow2(check) => check.feed(bytes),
            FormatCheck::Walk(walk) => {
                walk.feed(bytes);
                Ok(())
            }
        }
    }
}

/// A big-endian number at `at`; zero where the bytes end before it, which the callers have excluded.
fn be32(bytes: &[u8], at: usize) -> u32 {
    bytes.get(at..at + 4).and_then(|part| part.try_into().ok()).map_or(0, u32::from_be_bytes)
}

/// A big-endian number at `at`; zero where the bytes end before it, which the callers have excluded.
fn be64(bytes: &[u8], at: usize) -> u64 {
    bytes.get(at..at + 8).and_then(|part| part.try_into().ok()).map_or(0, u64::from_be_bytes)
}

/// A little-endian number at `at`; zero where the bytes end before it.
fn le16(bytes: &[u8], at: usize) -> u16 {
    bytes.get(at..at + 2).and_then(|part| part.try_into().ok()).map_or(0, u16::from_le_bytes)
}

/// A little-endian number at `at`; zero where the bytes end before it.
fn le32(bytes: &[u8], at: usize) -> u32 {
    bytes.get(at..at + 4).and_then(|part| part.try_into().ok()).map_or(0, u32::from_le_bytes)
}

/// A little-endian number at `at`; zero where the bytes end before it.
fn le64(bytes: &[u8], at: usize) -> u64 {
    bytes.get(at..at + 8).and_then(|part| part.try_into().ok()).map_or(0, u64::from_le_bytes)
}
