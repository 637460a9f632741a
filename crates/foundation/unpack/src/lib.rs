//! Unpacks a file: one that is compressed, or the one disk in an OVA archive.
//!
//! The first bytes identify the packing. The content's format is not guessed: the caller knows it and checks it
//! afterwards. The output is sparse, so a small file that unpacks to many zeros takes no disk space, and it never
//! exceeds the caller's limit.
//!
//! The decoders are Rust code and need at most [`MEMORY_BYTES_MAX`] of memory.
//!
//! No threads are used: [`unpack`] blocks until it is done.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;

/// The memory limit for a decoder's window: enough for the highest ordinary levels of `xz` and `zstd`, and their
/// `--long` modes.
pub const MEMORY_BYTES_MAX: u32 = 128 << 20;
/// Bytes at the start of a file that [`Packing::of`] needs.
pub const HEAD_BYTES: usize = 512;

/// Zeros are omitted from the output in chunks of this size.
const HOLE_BYTES: usize = 64 << 10;
/// The limit on the headers of one file in an archive, with its long name and attributes: they are read into memory.
const HEADERS_BYTES_MAX: u64 = 1 << 20;
/// File extensions of disks in an OVA.
const DISKS: [&str; 6] = [".vmdk", ".vhd", ".vhdx", ".vdi", ".img", ".qcow2"];

/// How a file is packed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Packing {
    /// By gzip.
    Gzip,
    /// By xz.
    Xz,
    /// By zstd.
    Zstd,
    /// By bzip2.
    Bzip2,
    /// In a tar archive, as an OVA is.
    Tar,
}

impl Packing {
    /// How a file that begins with `head` is packed; `None`: not at all.
    pub fn of(head: &[u8]) -> Option<Packing> {
        let zstd_skippable = |head: &[u8]| matches!(head, [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..]);
        match head {
            [0x1f, 0x8b, 8, ..] => Some(Packing::Gzip),
            [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => Some(Packing::Xz),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Some(Packing::Zstd),
            [b'B', b'Z', b'h', b'1'..=b'9', 0x31, 0x41, 0x59, 0x26, 0x53, 0x59, ..] => Some(Packing::Bzip2),
            _ if zstd_skippable(head) => Some(Packing::Zstd),
            _ if head.get(257..262) == Some(b"ustar") => Some(Packing::Tar),
            _ => None,
        }
    }

    /// Its human-readable name.
    pub fn name(self) -> &'static str {
        match self {
            Packing::Gzip => "gzip",
            Packing::Xz => "xz",
            Packing::Zstd => "zstd",
            Packing::Bzip2 => "bzip2",
            Packing::Tar => "a tar archive",
        }
    }
}

/// Why a file was not unpacked.
#[derive(Debug, thiserror::Error)]
pub enum UnpackError {
    /// It is not packed in a known way.
    #[error("the file is not compressed with gzip, xz, zstd or bzip2, and is not an OVA archive")]
    NotPacked,
    /// It ends too early.
    #[error("the file is truncated: its compressed data ({}) does not end", packing.name())]
    Truncated {
        /// How it is packed.
        packing: Packing,
    },
    /// It cannot be decoded.
    #[error("the compressed file ({}) is damaged: {reason}", packing.name())]
    Damaged {
        /// How it is packed.
        packing: Packing,
        /// The decoder's error.
        reason: String,
    },
    /// An archive must hold one disk.
    #[error(
        "the archive has {disks} disks, and an image is one disk: upload each disk by itself, as in \
         \"Move VMs from VMware or Proxmox\" (docs/tenant/import.md)"
    )]
    Disks {
        /// How many it has.
        disks: usize,
    },
    /// The output exceeds the caller's limit.
    #[error("the file unpacks to more than {max_bytes} bytes, which is the limit of this cell")]
    TooLarge {
        /// The limit.
        max_bytes: u64,
    },
    /// The output exceeds the free space.
    #[error("no space is left to unpack the file")]
    NoSpace,
    /// The output cannot be written, or the input cannot be read.
    #[error("the file cannot be unpacked: {0}")]
    Io(#[source] io::Error),
}

/// Writes the content of `from` to the empty file `into`: at most `max_bytes`, of which at most `free_bytes` are
/// allocated. Returns the number of bytes.
///
/// Blocks until all is unpacked. After an error `into` holds a part.
pub fn unpack(from: &File, into: &File, max_bytes: u64, free_bytes: u64) -> Result<u64, UnpackError> {
    let mut input = BufReader::with_capacity(HOLE_BYTES, from);
    input.seek(SeekFrom::Start(0)).map_err(UnpackError::Io)?;
    let packing = next(&mut input, from)?.ok_or(UnpackError::NotPacked)?;
    let mut output = Output { into, at: 0, max_bytes, free_bytes };
    if packing == Packing::Tar {
        disk_of(from, &mut output)?;
    } else {
        // A compressed file may consist of several concatenated parts. Trailing data is ignored, as the tools do.
        while next(&mut input, from)? == Some(packing) {
            part(packing, &mut input, &mut output)?;
        }
    }
    into.set_len(output.at).map_err(UnpackError::Io)?;
    Ok(output.at)
}

/// How the next part of the input is packed.
fn next(input: &mut BufReader<&File>, from: &File) -> Result<Option<Packing>, UnpackError> {
    let at = input.stream_position().map_err(UnpackError::Io)?;
    let mut head = [0; HEAD_BYTES];
    let mut filled = 0;
    while filled < head.len() {
        match from.read_at(&mut head[filled..], at + filled as u64).map_err(UnpackError::Io)? {
            0 => break,
            count => filled += count,
        }
    }
    Ok(Packing::of(&head[..filled]))
}

fn part(packing: Packing, input: &mut BufReader<&File>, output: &mut Output<'_>) -> Result<(), UnpackError> {
    match packing {
        Packing::Gzip => output.copy(packing, flate2::bufread::GzDecoder::new(input)),
        Packing::Bzip2 => output.copy(packing, bzip2::bufread::BzDecoder::new(input)),
        Packing::Xz => output.copy(packing, lzma_rust2::XzReader::new_mem_limit(input, true, MEMORY_BYTES_MAX >> 10)),
        Packing::Zstd => zstd_frame(input, output),
        Packing::Tar => Ok(()),
    }
}

fn zstd_frame(input: &mut BufReader<&File>, output: &mut Output<'_>) -> Result<(), UnpackError> {
    let head = input.fill_buf().map_err(UnpackError::Io)?;
    if head.first() != Some(&0x28) {
        // A skippable frame: its magic number, its length, and that many bytes of user data.
        let mut head = [0; 8];
        let cut = |_| UnpackError::Truncated { packing: Packing::Zstd };
        input.read_exact(&mut head).map_err(cut)?;
        let length = u32::from_le_bytes([head[4], head[5], head[6], head[7]]);
        return input.seek_relative(length.into()).map_err(UnpackError::Io);
    }
    let decoder = ruzstd::decoding::StreamingDecoder::new_with_max_window_size(input, MEMORY_BYTES_MAX.into());
    match decoder {
        Ok(decoder) => output.copy(Packing::Zstd, decoder),
        Err(error) => Err(UnpackError::Damaged { packing: Packing::Zstd, reason: error.to_string() }),
    }
}

/// Copies the one disk of an archive.
fn disk_of(from: &File, output: &mut Output<'_>) -> Result<(), UnpackError> {
    let packing = Packing::Tar;
    let damaged = |error: io::Error| UnpackError::Damaged { packing, reason: error.to_string() };
    let mut disks = 0;
    // Counted first: an archive with several disks is refused before anything is written.
    for count_only in [true, false] {
        let left = Cell::new(HEADERS_BYTES_MAX);
        let mut input = ArchiveInput { from, left: &left };
        input.seek(SeekFrom::Start(0)).map_err(UnpackError::Io)?;
        let mut archive = tar::Archive::new(input);
        for entry in archive.entries_with_seek().map_err(damaged)? {
            let entry = entry.map_err(damaged)?;
            left.set(HEADERS_BYTES_MAX);
            let name = String::from_utf8_lossy(&entry.path_bytes()).to_lowercase();
            if !entry.header().entry_type().is_file() || !DISKS.iter().any(|ending| name.ends_with(ending)) {
                continue;
            }
            if count_only {
                disks += 1;
            } else {
                let (size, before) = (entry.size(), output.at);
                left.set(u64::MAX);
                output.copy(packing, entry)?;
                left.set(HEADERS_BYTES_MAX);
                if output.at - before != size {
                    return Err(UnpackError::Truncated { packing });
                }
            }
        }
        if disks != 1 {
            return Err(UnpackError::Disks { disks });
        }
    }
    Ok(())
}

/// An archive, of which only `left` more bytes may be read. Seeking is free.
struct ArchiveInput<'a> {
    from: &'a File,
    left: &'a Cell<u64>,
}

impl Read for ArchiveInput<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.left.get() == 0 {
            return Err(io::Error::other(format!("the headers of a file have more than {HEADERS_BYTES_MAX} bytes")));
        }
        let count = Read::take(self.from, self.left.get()).read(buffer)?;
        self.left.set(self.left.get() - count as u64);
        Ok(count)
    }
}

impl Seek for ArchiveInput<'_> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.from.seek(to)
    }
}

struct Output<'a> {
    into: &'a File,
    at: u64,
    max_bytes: u64,
    free_bytes: u64,
}

impl Output<'_> {
    /// Writes the decoder's output, skipping zeros.
    fn copy(&mut self, packing: Packing, mut decoder: impl Read) -> Result<(), UnpackError> {
        let mut buffer = vec![0; HOLE_BYTES];
        loop {
            let mut filled = 0;
            while filled < buffer.len() {
                match decoder.read(&mut buffer[filled..]) {
                    Ok(0) => break,
                    Ok(count) => filled += count,
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) => return Err(broken(packing, &error)),
                }
            }
            if filled == 0 {
                return Ok(());
            }
            if self.at + filled as u64 > self.max_bytes {
                return Err(UnpackError::TooLarge { max_bytes: self.max_bytes });
            }
            if buffer[..filled].iter().any(|byte| *byte != 0) {
                self.free_bytes = self.free_bytes.checked_sub(filled as u64).ok_or(UnpackError::NoSpace)?;
                self.into.write_all_at(&buffer[..filled], self.at).map_err(UnpackError::Io)?;
            }
            self.at += filled as u64;
        }
    }
}

fn broken(packing: Packing, error: &io::Error) -> UnpackError {
    // The zstd decoder reports the end of its input only in the error text.
    let text = error.to_string();
    if error.kind() == io::ErrorKind::UnexpectedEof || text.contains("failed to fill whole buffer") {
        return UnpackError::Truncated { packing };
    }
    UnpackError::Damaged { packing, reason: text }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;
    use std::path::Path;
    use std::process::Command;

    use super::*;

    fn run(dir: &Path, script: &str) {
        let status = Command::new("sh").args(["-ec", script]).current_dir(dir).status().unwrap();
        assert!(status.success(), "{script}");
    }

    fn unpacked(path: &Path, max_bytes: u64) -> Result<(Vec<u8>, u64), UnpackError> {
        let into = tempfile::tempfile().unwrap();
        let bytes = unpack(&File::open(path).unwrap(), &into, max_bytes, 1 << 20)?;
        let mut content = vec![0; usize::try_from(bytes).unwrap()];
        into.read_exact_at(&mut content, 0).unwrap();
        Ok((content, into.metadata().unwrap().blocks() * 512))
    }

    #[test]
    fn compressed_files_unpack_whole_and_cut_ones_fail() {
        let dir = tempfile::tempdir().unwrap();
        // Text, a megabyte of zeros, text: with an odd end.
        run(dir.path(), "seq 10000 > disk; truncate -s 1M disk; seq 9 >> disk");
        let disk = std::fs::read(dir.path().join("disk")).unwrap();
        for (tool, ending) in [("gzip", "gz"), ("xz -T1", "xz"), ("zstd -q", "zst"), ("bzip2", "bz2")] {
            run(dir.path(), &format!("{tool} -k disk && cat disk.{ending} disk.{ending} > twice"));
            let path = dir.path().join(format!("disk.{ending}"));
            let (content, on_disk) = unpacked(&path, disk.len() as u64).unwrap();
            assert!(content == disk && on_disk < 256 << 10, "{tool}: {} bytes, {on_disk} on the disk", content.len());
            let (twice, _) = unpacked(&dir.path().join("twice"), 1 << 30).unwrap();
            assert!(twice == [&disk[..], &disk].concat(), "{tool}: two parts");
            let too_large = unpacked(&path, disk.len() as u64 - 1);
            assert!(matches!(too_large, Err(UnpackError::TooLarge { .. })), "{tool}: {too_large:?}");
            let packed = std::fs::read(&path).unwrap();
            std::fs::write(dir.path().join("half"), &packed[..packed.len() / 2]).unwrap();
            let half = unpacked(&dir.path().join("half"), 1 << 30).map(|_| ());
            assert!(matches!(half, Err(UnpackError::Truncated { .. })), "{tool}: {half:?}");
        }
        assert!(matches!(unpacked(&dir.path().join("disk"), 1 << 30), Err(UnpackError::NotPacked)));
    }

    #[test]
    fn archive_with_a_huge_file_name_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let with_name_of = |bytes: usize| {
            let mut archive = tar::Builder::new(File::create(dir.path().join("ova")).unwrap());
            let mut header = tar::Header::new_gnu();
            header.set_size(4);
            archive.append_data(&mut header, format!("{}.vmdk", "x".repeat(bytes)), &b"disk"[..]).unwrap();
            archive.finish().unwrap();
            unpacked(&dir.path().join("ova"), 1 << 20).map(|(content, _)| content).map_err(|error| error.to_string())
        };
        assert_eq!(with_name_of(4000).unwrap(), b"disk");
        assert!(with_name_of(2 << 20).unwrap_err().contains("the headers of a file have more than"));
    }

    #[test]
    fn ova_with_one_disk_unpacks_to_that_disk() {
        let dir = tempfile::tempdir().unwrap();
        run(dir.path(), "echo an envelope > vm.ovf; seq 1000 > vm-disk1.vmdk; echo more > vm-disk2.vmdk");
        run(dir.path(), "tar cf one.ova vm.ovf vm-disk1.vmdk; tar cf two.ova vm*; tar cf none.ova vm.ovf");
        run(dir.path(), "head -c 3000 one.ova > cut.ova");
        let disk = std::fs::read(dir.path().join("vm-disk1.vmdk")).unwrap();
        assert_eq!(unpacked(&dir.path().join("one.ova"), 1 << 20).unwrap().0, disk);
        for (name, expected) in [("two", 2), ("none", 0)] {
            let refused = unpacked(&dir.path().join(format!("{name}.ova")), 1 << 20);
            assert!(matches!(refused, Err(UnpackError::Disks { disks }) if disks == expected), "{refused:?}");
            assert!(refused.unwrap_err().to_string().contains("docs/tenant/import.md"));
        }
        let cut = unpacked(&dir.path().join("cut.ova"), 1 << 20);
        assert!(matches!(cut, Err(UnpackError::Truncated { .. })), "{cut:?}");
    }
}
