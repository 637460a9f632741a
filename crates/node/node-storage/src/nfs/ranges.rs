//! The ranges of a qcow2 file that have data.

use std::path::Path;
use std::process::Stdio;

use driver::Extents;
use qemu::{Context, Result, failed, spawn_error};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;

use crate::qemu_img::QemuImg;

const CANNOT: &str = "cannot list the data of the capture";

#[derive(Deserialize)]
struct MapEntry {
    start: u64,
    length: u64,
    zero: bool,
}

/// The output of `qemu-img map` may have millions of entries, so it is read line by line.
pub(crate) async fn data_ranges(img: &QemuImg, file: &Path) -> Result<Extents> {
    let mut command = Command::new(&img.qemu_img);
    command.args(["map", "-f", "qcow2", "--output=json"]).arg(file).stdin(Stdio::null()).stdout(Stdio::piped());
    let mut tool = command.kill_on_drop(true).spawn().map_err(|error| spawn_error(&img.qemu_img, &error))?;
    let mut lines = BufReader::new(tool.stdout.take().expect("the output is piped")).lines();
    let mut ranges = Extents::default();
    while let Some(line) = lines.next_line().await.context(CANNOT)? {
        let entry = serde_json::from_str(line.trim_matches(['[', ']', ',', ' ']));
        let MapEntry { start, length, zero } = entry.map_err(|error| failed!("{CANNOT}: {error}"))?;
        if !zero {
            ranges.insert(start..start.saturating_add(length));
        }
    }
    let status = tool.wait().await.context(CANNOT)?;
    if status.success() { Ok(ranges) } else { Err(failed!("{CANNOT}: qemu-img has ended with {status}")) }
}
