//! Gives a disk of a paused guest the block nodes of a volume, in place of those of a file.
//!
//! ```text
//! device ─▶ file's node   becomes   device ─▶ top ─▶ placeholder
//! ```
//!
//! [`VolumeMirror::reopen`] then opens the volume's data. The state is read from QEMU, so this can be repeated.

use crate::commands::{BlockdevAdd, BlockdevDel, QomSetString, QueryBlock};
use crate::monitor::CommandError;
use crate::relocation::VolumeMirror;

/// Closes the file with the format node `node`, and its `base` image. All I/O of its device fails afterwards.
pub async fn close_file(volume: VolumeMirror<'_>, node: &str, base: Option<&str>) -> Result<(), CommandError> {
    let VolumeMirror { running, drive, .. } = volume;
    let disks = running.execute(QueryBlock).await?;
    let device = disks.into_iter().find(|disk| disk.inserted.as_ref().is_some_and(|it| it.node_name == node));
    // Setting the drive that a device has already would abort QEMU.
    if let Some(path) = device.and_then(|device| device.qdev) {
        if !running.nodes().await?.contains(&drive.top()) {
            running.execute(BlockdevAdd(drive.top_over(node))).await?;
        }
        running.execute(QomSetString { path: &path, property: "drive", value: &drive.top() }).await?;
    }
    volume.close().await?;
    let present = running.nodes().await?;
    let names = [node].into_iter().chain(base).flat_map(|name| [name.to_owned(), format!("{name}-file")]);
    for name in names.filter(|name| present.contains(name)) {
        running.execute(BlockdevDel { node_name: &name }).await?;
    }
    Ok(())
}
