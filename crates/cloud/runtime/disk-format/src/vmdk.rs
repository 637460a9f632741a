//! VMware's VMDK, where one file holds the whole disk: monolithicSparse, and streamOptimized as exports have it.
//!
//! Other variants are a text descriptor that references further files, or an extent that such a descriptor references.

use super::walk::File;
use super::{DiskInfo, FormatError, le16, le32, le64};

const SECTOR: u64 = 512;
/// The header's value if the tables follow the data; a copy of the header at the end has their location.
const AT_END: u64 = u64::MAX;
/// The flag of files whose compressed grains are preceded by markers.
const MARKED: u32 = 1 << 17;
/// The offset at which programs look for a parent's name, regardless of the header.
const DESCRIPTOR: u64 = 512;
const DESCRIPTOR_BYTES: u64 = 20 * SECTOR;
/// The number of grain tables that the largest disk has with the usual sizes. Their locations take 32 MiB of memory.
const TABLES_MAX: u64 = 1 << 21;
const TO_ONE_FILE: &str = "convert it with \"qemu-img convert -O vmdk -o subformat=streamOptimized\"";

pub(crate) async fn check(file: File) -> Result<DiskInfo, FormatError> {
    let start = file.read("header", 0, file.bytes.min(SECTOR)).await?;
    if start.starts_with(b"# Disk DescriptorFile") {
        let what = "this file only describes a disk whose data is in other files (as a file that ends in -flat.vmdk, \
                    which can be uploaded by itself as raw)";
        return Err(FormatError::NotSelfContained { format: file.format, what, fix: TO_ONE_FILE });
    }
    if !start.starts_with(b"KDMV") {
        return Err(FormatError::wrong_format(file.format, &start));
    }
    if start.len() < 512 {
        return Err(FormatError::Truncated { what: "header", end: SECTOR, file_bytes: file.bytes });
    }
    if le64(&start, 12) == 0 {
        let what = "this file only describes a disk whose data is in other files";
        return Err(FormatError::NotSelfContained { format: file.format, what, fix: TO_ONE_FILE });
    }
    descriptor(&file, le64(&start, 28)).await?;
    let header = if le64(&start, 56) == AT_END { at_end(&file).await? } else { start };
    tables(&file, &header).await
}

/// The embedded descriptor: it must exist and name no parent.
async fn descriptor(file: &File, sector: u64) -> Result<(), FormatError> {
    let stated = sector.saturating_mul(SECTOR);
    if sector == 0 || file.read("descriptor", stated, SECTOR).await?.first() == Some(&0) {
        let what = "this file is one of several parts of a disk";
        return Err(FormatError::NotSelfContained { format: file.format, what, fix: TO_ONE_FILE });
    }
    for at in [DESCRIPTOR, stated] {
        let text = file.read("descriptor", at, DESCRIPTOR_BYTES.min(file.bytes.saturating_sub(at))).await?;
        if text.windows(18).any(|part| part == b"parentFileNameHint") {
            let what = "it depends on a parent disk (it is a snapshot)";
            let fix = "delete the snapshots of the VM, or export it, and upload the result";
            return Err(FormatError::NotSelfContained { format: file.format, what, fix });
        }
    }
    Ok(())
}

/// The header's copy in the last sector but one.
async fn at_end(file: &File) -> Result<Vec<u8>, FormatError> {
    let end = file.bytes.next_multiple_of(SECTOR);
    let footer = file.read("footer", end.saturating_sub(2 * SECTOR), SECTOR).await?;
    if footer.starts_with(b"KDMV") && le64(&footer, 56) != AT_END {
        Ok(footer)
    } else {
        Err(FormatError::NoFooter { format: file.format })
    }
}

async fn tables(file: &File, header: &[u8]) -> Result<DiskInfo, FormatError> {
    let (version, sectors, grain) = (le32(header, 4), le64(header, 12), le64(header, 20));
    let (entries, directory) = (u64::from(le32(header, 44)), le64(header, 56));
    if !(1..=3).contains(&version) {
        return Err(FormatError::Unsupported { format: file.format, what: "its version is not supported" });
    }
    let compressed = le16(header, 77) == 1;
    if !grain.is_power_of_two() || grain > 1 << 16 || !(1..=512).contains(&entries) {
        return Err(file.damaged("its tables have an invalid size"));
    }
    let virtual_bytes = file.disk(sectors.saturating_mul(SECTOR))?;
    let mut tables = Vec::new();
    let directory_bytes = directory.saturating_mul(SECTOR);
    let count = sectors.div_ceil(grain * entries);
    // Each table has sectors of its own. Tables that share them would cost more time than the file's size accounts for.
    let tables_max = file.bytes.div_ceil((entries * 4).next_multiple_of(SECTOR)).min(TABLES_MAX);
    let remember = |number, entry: &[u8]| {
        let table = u64::from(le32(entry, 0));
        if table != 0 {
            tables.push((number, table * SECTOR));
        }
        if tables.len() as u64 > tables_max { Err(file.damaged("it has too many grain tables")) } else { Ok(()) }
    };
    file.table("grain directory", directory_bytes, count, 4, remember).await?;
    let mut last = 0;
    for (number, table) in tables {
        let first = number * entries;
        let used = entries.min(sectors.div_ceil(grain) - first);
        let inside = |index, entry: &[u8]| match u64::from(le32(entry, 0)) {
            // 1 is a grain of zeros.
            0 | 1 => Ok(()),
            sector if compressed => {
                last = last.max(sector * SECTOR);
                file.contains("data", sector * SECTOR, SECTOR)
            }
            sector => {
                let visible = grain.min(sectors - (first + index) * grain);
                file.contains("data", sector * SECTOR, visible * SECTOR)
            }
        };
        file.table("grain table", table, used, 4, inside).await?;
    }
    // A compressed grain is preceded by its size.
    if last != 0 && le32(header, 8) & MARKED != 0 {
        let mark = file.read("data", last, 12).await?;
        file.contains("data", last + 12, le32(&mark, 8).into())?;
    }
    Ok(DiskInfo { virtual_bytes })
}
