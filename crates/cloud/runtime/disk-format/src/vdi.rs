//! VirtualBox's VDI, fixed and dynamic.

use super::walk::File;
use super::{DiskInfo, FormatError, le32, le64};

const BLOCK: u64 = 1 << 20;
/// Entries from this value up reference no data: the block was never written, or was discarded.
const UNUSED: u32 = 0xffff_fffe;

pub(crate) async fn check(file: File) -> Result<DiskInfo, FormatError> {
    let header = file.read("header", 0, file.bytes.min(512)).await?;
    if header.get(64..68) != Some(b"\x7f\x10\xda\xbe") {
        return Err(FormatError::wrong_format(file.format, &header));
    }
    if header.len() < 512 {
        return Err(FormatError::Truncated { what: "header", end: 512, file_bytes: file.bytes });
    }
    if le32(&header, 68) != 0x0001_0001 {
        return Err(FormatError::Unsupported { format: file.format, what: "its version is not supported" });
    }
    // Types 1 and 2 are dynamic and fixed; the others, and a link to another disk, are snapshots.
    let alone = matches!(le32(&header, 76), 1 | 2) && header[424..456].iter().all(|byte| *byte == 0);
    if !alone {
        return Err(FormatError::NotSelfContained {
            format: file.format,
            what: "it depends on a parent disk (it is a snapshot)",
            fix: "copy the disk with \"VBoxManage clonemedium\", and upload the copy",
        });
    }
    let (table, data) = (u64::from(le32(&header, 340)), u64::from(le32(&header, 344)));
    let (sector, block, blocks) = (le32(&header, 360), u64::from(le32(&header, 376)), u64::from(le32(&header, 384)));
    let virtual_bytes = file.disk(le64(&header, 368))?;
    if sector != 512 || block != BLOCK || !table.is_multiple_of(512) || !data.is_multiple_of(512) {
        return Err(FormatError::Unsupported {
            format: file.format,
            what: "its blocks have an unusual size or offset",
        });
    }
    if blocks.saturating_mul(BLOCK) < virtual_bytes {
        return Err(file.damaged("its table does not cover the disk"));
    }
    let inside = |number: u64, entry: &[u8]| match le32(entry, 0) {
        UNUSED.. => Ok(()),
        index => {
            let visible = BLOCK.min(virtual_bytes.saturating_sub(number * BLOCK));
            file.contains("data", data + u64::from(index) * BLOCK, visible)
        }
    };
    file.table("block table", table, blocks, 4, inside).await?;
    Ok(DiskInfo { virtual_bytes })
}
