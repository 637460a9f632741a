//! Raw data may be anything that format probing would not detect as another format.
//!
//! The list holds the formats that can reference other files or that QEMU would open as a container. File systems,
//! partition tables and ISO 9660 are fine: they are normal contents of raw disks.

use super::{DiskInfo, FormatError, Step, VIRTUAL_BYTES_MAX};

/// Bytes examined at the start: the farthest magic number (VDI's) ends at 68.
const HEAD_BYTES: u64 = 512;
/// Bytes examined at the end: a VHD's footer.
const TAIL_BYTES: u64 = 512;

/// Magic numbers at the start: offset, bytes, format.
const HEAD_MAGICS: [(usize, &[u8], &str); 10] = [
    (0, b"QFI\xfb", "qcow2 (or an older qcow)"),
    (0, b"QED\0", "QED"),
    (0, b"KDMV", "VMDK"),
    (0, b"COWD", "VMDK"),
    (0, b"# Disk DescriptorFile", "a VMDK descriptor"),
    (0, b"vhdxfile", "VHDX"),
    (0, b"conectix", "VHD"),
    (0, b"LUKS\xba\xbe", "a LUKS container"),
    (0, b"WithoutFreeSpace", "a Parallels disk"),
    (64, b"\x7f\x10\xda\xbe", "VDI"),
];

/// The format that probing would detect for a file with this start.
pub(crate) fn found(head: &[u8]) -> Option<&'static str> {
    let found = HEAD_MAGICS.iter().find(|(at, magic, _)| head.get(*at..).is_some_and(|bytes| bytes.starts_with(magic)));
    found.map(|(_, _, found)| *found)
}

#[derive(Debug)]
enum State {
    Head,
    Tail,
    Done,
}

#[derive(Debug)]
pub(crate) struct Check {
    file_bytes: u64,
    state: State,
}

impl Check {
    pub(crate) fn new(file_bytes: u64) -> Check {
        Check { file_bytes, state: if file_bytes == 0 { State::Done } else { State::Head } }
    }

    pub(crate) fn next_step(&mut self) -> Result<Step, FormatError> {
        if self.file_bytes > VIRTUAL_BYTES_MAX {
            return Err(FormatError::DiskTooLarge { virtual_bytes: self.file_bytes });
        }
        Ok(match self.state {
            State::Head => Step::Read(0..HEAD_BYTES.min(self.file_bytes)),
            State::Tail => Step::Read(self.file_bytes.saturating_sub(TAIL_BYTES)..self.file_bytes),
            State::Done => Step::Accepted(DiskInfo { virtual_bytes: self.file_bytes }),
        })
    }

    pub(crate) fn feed(&mut self, bytes: &[u8]) -> Result<(), FormatError> {
        match self.state {
            State::Head => {
                if let Some(found) = found(bytes) {
                    return Err(FormatError::NotRaw { found });
                }
                self.state = State::Tail;
            }
            State::Tail => {
                if bytes.starts_with(b"conectix") {
                    return Err(FormatError::NotRaw { found: "VHD" });
                }
                self.state = State::Done;
            }
            State::Done => {}
        }
        Ok(())
    }
}
