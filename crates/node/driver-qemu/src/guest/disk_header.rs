//! Checks the header of a guest's root, ephemeral or swap disk before `qemu-img` opens it.
//!
//! The guest's QEMU can write any header, and `qemu-img` opens the files that a header names. Its sandbox denies them; this
//! check gives the reason, selects the one backing file that the sandbox allows, and also works without Landlock.
//! Damage that names no file is left to `qemu-img`, which can still read a disk that is marked as corrupt.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use qemu::{Result, refused};

use crate::layout::GuestDir;

/// The first cluster of a guest's disk, which has the header, its extensions and the name of the backing file.
const HEADER_BYTES: u64 = 64 << 10;
const MAGIC: &[u8] = b"QFI\xfb";
/// The incompatible feature of an external data file.
const DATA_FILE: usize = 1 << 2;
/// The type of the header extension with the format of the backing file.
const BACKING_FORMAT: usize = 0xe279_2aca;

/// Refuses a root disk, current or pre-resize, that refers to any file but the guest's cached image. Returns its backing file.
pub(crate) fn check_root(dir: &GuestDir, disk: &Path) -> Result<Option<PathBuf>> {
    check(disk, dir.record()?.map(|record| record.image).as_deref())
}

/// Refuses a disk that refers to any other file.
pub(crate) fn check_standalone(disk: &Path) -> Result<()> {
    check(disk, None).map(drop)
}

/// `image` is the hash of the image that may be the backing file.
fn check(disk: &Path, image: Option<&str>) -> Result<Option<PathBuf>> {
    let mut header = Vec::new();
    let read = File::open(disk).and_then(|file| file.take(HEADER_BYTES).read_to_end(&mut header));
    read.map_err(|error| refused!("cannot read the guest's disk: {error}"))?;
    let damaged = || refused!("the guest's disk is damaged: its header is invalid, or refers to an unexpected file");
    let name = backing_name(&header).ok_or_else(damaged)?;
    if name.is_empty() {
        return Ok(None);
    }
    // Every release writes one of these; the second is that of a converted image.
    let names = image.map(|hash| [format!("../../images/{hash}"), format!("../../images/{hash}-disk")]);
    let base = names.into_iter().flatten().find(|own| own.as_bytes() == name).ok_or_else(damaged)?;
    let base = disk.with_file_name(base);
    match backing_format(&header) {
        Some(b"raw") => Ok(Some(base)),
        // The content of a raw image may look like a header that names further files.
        Some(b"qcow2") => check_standalone(&base).map(|()| Some(base)),
        _ => Err(damaged()),
    }
}

/// The big-endian number with this offset and length.
fn number(header: &[u8], at: usize, bytes: usize) -> Option<usize> {
    let field = header.get(at..)?.get(..bytes)?;
    usize::try_from(field.iter().fold(0_u64, |sum, byte| (sum << 8) | u64::from(*byte))).ok()
}

/// The name of the backing file, empty if there is none. `None`: the header is invalid, or has an external data file.
fn backing_name(header: &[u8]) -> Option<&[u8]> {
    let features = match number(header, 4, 4)? {
        2 => 0,
        3 => number(header, 72, 8)?,
        _ => return None,
    };
    if !header.starts_with(MAGIC) || features & DATA_FILE != 0 {
        return None;
    }
    let (at, bytes) = (number(header, 8, 8)?, number(header, 16, 4)?);
    if at == 0 || bytes == 0 { header.get(..0) } else { header.get(at..)?.get(..bytes) }
}

/// The stated format of the backing file. As in QEMU, the extensions end at its name, and the last one counts.
fn backing_format(header: &[u8]) -> Option<&[u8]> {
    let extensions = header.get(..number(header, 8, 8)?)?;
    let mut at = if number(header, 4, 4)? == 2 { 72 } else { number(header, 100, 4)? };
    let mut found = None;
    while at < extensions.len() {
        let (kind, bytes) = (number(extensions, at, 4)?, number(extensions, at + 4, 4)?);
        match kind {
            0 => break,
            BACKING_FORMAT => found = Some(extensions.get(at + 8..)?.get(..bytes)?),
            _ => {}
        }
        at += 8 + bytes.next_multiple_of(8);
    }
    found
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn disk_may_refer_only_to_its_own_image() {
        let state = tempfile::tempdir().unwrap();
        let dir = state.path().join("guests/one");
        std::fs::create_dir_all(&dir).unwrap();
        std::fs::create_dir_all(state.path().join("images")).unwrap();
        let create = |file: &str, options: &str| {
            let mut command = Command::new("qemu-img");
            command.current_dir(&dir).args(["create", "-q", "-f", "qcow2"]).args(options.split_whitespace());
            assert!(command.args([file, "1M"]).status().unwrap().success(), "{options}");
            dir.join(file)
        };
        create("../../images/aa", "-o compat=0.10");
        create("../../images/aa-disk", "");
        create("../../images/bb", "-F qcow2 -b aa");
        for (options, image, is_accepted) in [
            ("", None, true),
            ("", Some("aa"), true),
            ("-F qcow2 -b ../../images/aa", Some("aa"), true),
            ("-F qcow2 -b ../../images/aa-disk", Some("aa"), true),
            ("-F raw -b ../../images/bb", Some("bb"), true),
            ("-F qcow2 -b ../../images/bb", Some("bb"), false),
            ("-F qcow2 -b ../../images/aa", Some("bb"), false),
            ("-F qcow2 -b ../../images/aa", None, false),
            ("-u -F vmdk -b ../../images/aa", Some("aa"), false),
            ("-o data_file=data", Some("aa"), false),
        ] {
            assert_eq!(check(&create("disk.qcow2", options), image).is_ok(), is_accepted, "{options} for {image:?}");
        }
    }
}
