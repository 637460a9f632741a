//! Microsoft's VHD, fixed and dynamic.
//!
//! A VHD has two sizes: the requested one, and the one from cylinders, heads and sectors. Virtual PC showed its guests
//! the second, which is a little smaller; Hyper-V and all others show the first. This code always uses the first: it is
//! never too small, and nodes are instructed to use it too.

use super::walk::File;
use super::{DiskInfo, FormatError, be32, be64};

const FOOTER: u64 = 512;
const FIXED: u32 = 2;
const DYNAMIC: u32 = 3;
const DIFFERENCING: u32 = 4;
const UNUSED: u32 = u32::MAX;
/// The size limit of the format.
const VHD_BYTES_MAX: u64 = 2040 << 30;

pub(crate) async fn check(file: File) -> Result<DiskInfo, FormatError> {
    let start = file.read("header", 0, file.bytes.min(FOOTER)).await?;
    // All but fixed disks begin with a copy of their footer.
    let copied = start.starts_with(b"conectix");
    let footer = if copied {
        start.clone()
    } else {
        file.read("footer", file.bytes.saturating_sub(FOOTER), start.len() as u64).await?
    };
    if !footer.starts_with(b"conectix") || footer.len() < 512 {
        return Err(match super::raw::found(&start) {
            Some(_) => FormatError::wrong_format(file.format, &start),
            None => FormatError::NoFooter { format: file.format },
        });
    }
    let virtual_bytes = file.disk(be64(&footer, 48))?;
    if virtual_bytes > VHD_BYTES_MAX {
        return Err(file.damaged("its virtual size exceeds the maximum of a VHD"));
    }
    match be32(&footer, 60) {
        FIXED if copied => Err(file.damaged("its type is fixed, but it begins with the footer of a dynamic disk")),
        FIXED => {
            file.contains("data", FOOTER, virtual_bytes)?;
            Ok(DiskInfo { virtual_bytes })
        }
        DYNAMIC => dynamic(&file, &footer, virtual_bytes).await,
        DIFFERENCING => Err(FormatError::NotSelfContained {
            format: file.format,
            what: "it depends on a parent disk",
            fix: "merge it into its parent with Hyper-V's Merge-VHD, and upload that",
        }),
        _ => Err(file.damaged("its type is none of fixed, dynamic and differencing")),
    }
}

async fn dynamic(file: &File, footer: &[u8], virtual_bytes: u64) -> Result<DiskInfo, FormatError> {
    let header = file.read("dynamic header", be64(footer, 16), 1024).await?;
    if !header.starts_with(b"cxsparse") {
        return Err(file.damaged("its dynamic header is missing"));
    }
    let (table, entries, block) = (be64(&header, 16), u64::from(be32(&header, 28)), u64::from(be32(&header, 32)));
    if !block.is_power_of_two() || block < 512 || entries.saturating_mul(block) < virtual_bytes {
        return Err(file.damaged("its table does not cover the disk"));
    }
    let bitmap = (block / 512).div_ceil(8).next_multiple_of(512);
    let inside = |_, entry: &[u8]| match be32(entry, 0) {
        UNUSED => Ok(()),
        sector => file.contains("data", u64::from(sector) * 512, bitmap + block),
    };
    file.table("block table", table, entries, 4, inside).await?;
    Ok(DiskInfo { virtual_bytes })
}
