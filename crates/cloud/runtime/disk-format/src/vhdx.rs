//! Microsoft's VHDX, fixed and dynamic.

use super::walk::File;
use super::{DiskInfo, FormatError, le32, le64};

const HEADERS: [u64; 2] = [64 << 10, 128 << 10];
const REGIONS: u64 = 192 << 10;
const MIB: u64 = 1 << 20;

// GUIDs in their on-disk byte order.
const BLOCK_TABLE: [u8; 16] = *b"\x66\x77\xc2\x2d\x23\xf6\x00\x42\x9d\x64\x11\x5e\x9b\xfd\x4a\x08";
const METADATA: [u8; 16] = *b"\x06\xa2\x7c\x8b\x90\x47\x9a\x4b\xb8\xfe\x57\x5f\x05\x0f\x88\x6e";
const PARAMETERS: [u8; 16] = *b"\x37\x67\xa1\xca\x36\xfa\x43\x4d\xb3\xb6\x33\xf0\xaa\x44\xe7\x6b";
const DISK_SIZE: [u8; 16] = *b"\x24\x42\xa5\x2f\x1b\xcd\x76\x48\xb2\x11\x5d\xbe\xd8\x3b\xf4\xb8";
const SECTOR_SIZE: [u8; 16] = *b"\x1d\xbf\x41\x81\x6f\xa9\x09\x47\xba\x47\xf2\x33\xa8\xfa\xab\x5f";

pub(crate) async fn check(file: File) -> Result<DiskInfo, FormatError> {
    let start = file.read("header", 0, file.bytes.min(512)).await?;
    if !start.starts_with(b"vhdxfile") {
        return Err(FormatError::wrong_format(file.format, &start));
    }
    // The newer of the two headers applies. If it names a log, that log has not been replayed.
    let mut newest = None;
    for at in HEADERS {
        let header = file.read("header", at, 4096).await?;
        if header.starts_with(b"head") {
            newest = newest.max(Some((le64(&header, 8), header.get(48..64) != Some(&[0; 16]))));
        }
    }
    match newest {
        None => return Err(file.damaged("it has no valid header")),
        Some((_, true)) => {
            return Err(FormatError::Unfinished {
                format: file.format,
                fix: "shut the VM down and copy the file again, or run \"qemu-img check -r all\" on it",
            });
        }
        Some((_, false)) => {}
    }
    let (table, metadata) = regions(&file).await?;
    let disk = Disk::read(&file, metadata).await?;
    disk.blocks(&file, table).await
}

/// Where the block table and the metadata are.
async fn regions(file: &File) -> Result<(u64, u64), FormatError> {
    let head = file.read("region table", REGIONS, 16).await?;
    let count = u64::from(le32(&head, 8));
    if !head.starts_with(b"regi") || count > 2047 {
        return Err(file.damaged("its region table is missing"));
    }
    let (mut table, mut metadata) = (None, None);
    let find = |_, entry: &[u8]| {
        match entry.first_chunk::<16>() {
            Some(&BLOCK_TABLE) => table = Some(le64(entry, 16)),
            Some(&METADATA) => metadata = Some(le64(entry, 16)),
            Some(_) | None => {}
        }
        Ok(())
    };
    file.table("region table", REGIONS + 16, count, 32, find).await?;
    table.zip(metadata).ok_or_else(|| file.damaged("its region table lacks the block table or the metadata"))
}

struct Disk {
    virtual_bytes: u64,
    block: u64,
}

impl Disk {
    async fn read(file: &File, metadata: u64) -> Result<Disk, FormatError> {
        let head = file.read("metadata", metadata, 32).await?;
        let count = u64::from(u16::from_le_bytes([head[10], head[11]]));
        if !head.starts_with(b"metadata") || count > 2047 {
            return Err(file.damaged("its metadata is missing"));
        }
        let mut items = [None; 3];
        let find = |_, entry: &[u8]| {
            let at = metadata.saturating_add(le32(entry, 16).into());
            let known = [PARAMETERS, DISK_SIZE, SECTOR_SIZE];
            if let Some(index) = known.iter().position(|id| entry.starts_with(id)) {
                items[index] = Some(at);
            }
            Ok(())
        };
        file.table("metadata", metadata + 32, count, 32, find).await?;
        let [Some(parameters), Some(disk_size), Some(sector_size)] = items else {
            return Err(file.damaged("its metadata does not describe the disk"));
        };
        let parameters = file.read("metadata", parameters, 8).await?;
        if le32(&parameters, 4) & 2 != 0 {
            return Err(FormatError::NotSelfContained {
                format: file.format,
                what: "it depends on a parent disk (it is a checkpoint)",
                fix: "merge it into its parent with Hyper-V's Merge-VHD, or export the VM, and upload the result",
            });
        }
        if le32(&file.read("metadata", sector_size, 4).await?, 0) != 512 {
            return Err(FormatError::Unsupported {
                format: file.format,
                what: "its disk has sectors of 4096 bytes, which are not supported for guests",
            });
        }
        let virtual_bytes = file.disk(le64(&file.read("metadata", disk_size, 8).await?, 0))?;
        let block = u64::from(le32(&parameters, 0));
        if !block.is_power_of_two() || !(MIB..=256 * MIB).contains(&block) {
            return Err(file.damaged("its blocks have an invalid size"));
        }
        Ok(Disk { virtual_bytes, block })
    }

    async fn blocks(&self, file: &File, table: u64) -> Result<DiskInfo, FormatError> {
        let blocks = self.virtual_bytes.div_ceil(self.block);
        // After each chunk of so many blocks comes an entry that only disks with a parent use.
        let chunk = (512 << 23) / self.block;
        let entries = blocks + blocks.saturating_sub(1) / chunk;
        let inside = |number, entry: &[u8]| {
            let entry = le64(entry, 0);
            let (state, offset) = (entry & 7, (entry >> 20) * MIB);
            let data = number % (chunk + 1) != chunk && (state == 6 || state == 7);
            if data { file.contains("data", offset, self.block) } else { Ok(()) }
        };
        file.table("block table", table, entries, 8, inside).await?;
        Ok(DiskInfo { virtual_bytes: self.virtual_bytes })
    }
}
