//! The checksum of a disk's content, by which two nodes compare their copies without sending them again.
//!
//! It depends only on the blocks that are not zero, so layers, holes and the disk's size do not affect it.

use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use driver::Extents;
use futures_util::{StreamExt, TryStreamExt, stream};
use qemu::{Context, Result, refused, spawn_error};
use ring::digest::{self, Digest, SHA256};
use serde::Deserialize;
use tokio::io::{AsyncBufReadExt, BufReader};
use volume_backup::Disk;

use crate::capture::ToolDisk;
use crate::layers::Chain;
use crate::nbd_client::NbdClient;
use crate::nbd_server::{Access, NbdDisk, THREADS};
use crate::storage::NodeStorage;

const CANNOT: &str = "cannot compute the checksum of a disk";
const BLOCK_BYTES: usize = Extents::GRANULE_BYTES as usize;
const READ_BYTES_MAX: usize = 2 << 20;
static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// A disk on this node that does not change.
pub enum IdleDisk {
    /// A raw file.
    Raw(PathBuf),
    /// A qcow2 file.
    Qcow2 {
        /// Its path.
        file: PathBuf,
        /// The backing file that its header names.
        backing: Option<PathBuf>,
    },
    /// The layers of a volume.
    Layers(Chain),
}

impl IdleDisk {
    /// Its format, for `qemu-img`.
    pub fn format(&self) -> &'static str {
        if matches!(self, IdleDisk::Raw(_)) { "raw" } else { "qcow2" }
    }

    /// Its name, for `qemu-img`.
    pub fn source(&self) -> PathBuf {
        match self {
            IdleDisk::Raw(file) | IdleDisk::Qcow2 { file, .. } => file.clone(),
            IdleDisk::Layers(chain) => chain.source(),
        }
    }

    /// The file that `qemu-img` also needs to read.
    pub fn backing(&self) -> Option<PathBuf> {
        if let IdleDisk::Qcow2 { backing, .. } = self { backing.clone() } else { None }
    }

    /// An estimate of the bytes that a copy transfers.
    pub fn used_bytes(&self) -> u64 {
        match self {
            IdleDisk::Raw(file) | IdleDisk::Qcow2 { file, .. } => file.metadata().map_or(0, |found| found.len()),
            IdleDisk::Layers(chain) => chain.used_bytes(),
        }
    }

    fn tool_disk(&self) -> Result<ToolDisk> {
        if let IdleDisk::Layers(chain) = self {
            return chain.tool_disk();
        }
        let mut disk = ToolDisk { options: format!("driver={}", self.format()), ..ToolDisk::default() };
        for (path, node) in [self.source()].into_iter().chain(self.backing()).zip(["file", "backing.file"]) {
            let name = ToolDisk::path_of(disk.files.len());
            // The QEMU that has received a disk still holds its lock.
            disk.options = format!("{},{node}.driver=file,{node}.locking=off,{node}.filename={name}", disk.options);
            disk.files.push(File::open(path).context(CANNOT)?);
        }
        Ok(disk)
    }
}

/// A line of `qemu-img map`.
#[derive(Deserialize)]
struct MapEntry {
    start: u64,
    length: u64,
    zero: bool,
}

/// Computes the checksum of a disk, in hexadecimal. `on_progress` is called after each read, and ends it with an error.
pub async fn checksum(
    storage: &NodeStorage,
    disk: &IdleDisk,
    mut on_progress: impl FnMut() -> Result<()>,
) -> Result<String> {
    let extents = find_data(storage, disk).await?;
    let nbd = NbdDisk::open(storage, &disk.tool_disk()?, Access::Read).await?;
    let mut total = digest::Context::new(&SHA256);
    for region in extents.regions() {
        let mut jobs = Vec::new();
        for range in plan_reads(&extents, region) {
            let client = Arc::clone(&nbd.client);
            jobs.push(nbd.workers.run(move || hash_blocks(&client, range)));
        }
        let mut results = stream::iter(jobs).buffered(THREADS);
        while let Some(hashes) = results.try_next().await? {
            for hash in hashes {
                total.update(hash.as_ref());
            }
            on_progress()?;
        }
    }
    nbd.close().await?;
    Ok(hex::encode(total.finish()))
}

/// The ranges that may have data. The map of a fragmented disk has millions of lines, so it is not collected.
async fn find_data(storage: &NodeStorage, disk: &IdleDisk) -> Result<Extents> {
    let arguments = ["map", "-U", "--output=json", "-f", disk.format()];
    let mut command = storage.img.reading(disk.backing()).command(CANNOT, &arguments, &[&disk.source()]).await?;
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut tool = command.spawn().map_err(|error| spawn_error(Path::new("qemu-img"), &error))?;
    let mut lines = BufReader::new(tool.stdout.take().expect("the output is piped")).lines();
    let mut extents = Extents::default();
    while let Some(line) = lines.next_line().await.context(CANNOT)? {
        let entry: MapEntry = serde_json::from_str(line.trim_matches(['[', ']', ',']))
            .map_err(|error| refused!(StorageBackendFailed, "{CANNOT}: qemu-img map: {error}"))?;
        if !entry.zero {
            extents.insert(entry.start..entry.start.saturating_add(entry.length));
        }
    }
    let output = tool.wait_with_output().await.context(CANNOT)?;
    if !output.status.success() {
        return Err(refused!(StorageBackendFailed, "{CANNOT}: {}", String::from_utf8_lossy(&output.stderr).trim()));
    }
    Ok(extents)
}

/// Joins the adjacent blocks of one region.
fn plan_reads(extents: &Extents, region: u64) -> Vec<Range<u64>> {
    let start = region * Extents::REGION_BYTES;
    let mut reads: Vec<Range<u64>> = Vec::new();
    for block in (start..start + Extents::REGION_BYTES).step_by(BLOCK_BYTES).filter(|block| extents.contains(*block)) {
        match reads.last_mut() {
            Some(last) if last.end == block && block - last.start < READ_BYTES_MAX as u64 => {
                last.end += Extents::GRANULE_BYTES
            }
            Some(_) | None => reads.push(block..block + Extents::GRANULE_BYTES),
        }
    }
    reads
}

/// The hash of each block that is not zero, together with its offset.
fn hash_blocks(client: &NbdClient, range: Range<u64>) -> Result<Vec<Digest>> {
    let mut data = vec![0; (range.end - range.start) as usize];
    // The disk may end inside its last block.
    let stored = range.end.min(client.bytes).saturating_sub(range.start) as usize;
    client.read(range.start, &mut data[..stored])?;
    let mut hashes = Vec::new();
    for (offset, block) in range.step_by(BLOCK_BYTES).zip(data.chunks(BLOCK_BYTES)) {
        if block != ZEROS {
            let mut hash = digest::Context::new(&SHA256);
            hash.update(&offset.to_be_bytes());
            hash.update(block);
            hashes.push(hash.finish());
        }
    }
    Ok(hashes)
}
