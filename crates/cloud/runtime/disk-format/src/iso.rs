//! A CD or DVD: ISO 9660, or UDF alone.

use super::walk::File;
use super::{DiskInfo, FormatError, VIRTUAL_BYTES_MAX, le32};

const VOLUME: u64 = 16 * 2048;
/// Padding sectors that programs append to a CD, and that some copies lack.
const PADDING: u64 = 150 * 2048;

pub(crate) async fn check(file: File) -> Result<DiskInfo, FormatError> {
    if file.bytes > VIRTUAL_BYTES_MAX {
        return Err(FormatError::DiskTooLarge { virtual_bytes: file.bytes });
    }
    let start = file.read("header", 0, file.bytes.min(512)).await?;
    if file.bytes < VOLUME + 2048 {
        return Err(FormatError::wrong_format(file.format, &start));
    }
    let volume = file.read("volume", VOLUME, 2048).await?;
    match volume.get(1..6) {
        Some(b"CD001") => {
            let bytes = u64::from(le32(&volume, 80)) * 2048;
            file.contains("volume", 0, bytes.saturating_sub(PADDING))?;
        }
        Some(b"BEA01") => {}
        Some(_) | None => return Err(FormatError::wrong_format(file.format, &start)),
    }
    Ok(DiskInfo { virtual_bytes: file.bytes })
}
