//! Restores a backup into a checksum, with the node's code, from the files of a stopped cell.

use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use bytes::Bytes;
use cell_tests::{Cell, records};
use driver::{DriverError, ImageFormat, ImageRef, PackHash, PackReader};
use images::Image;
use ring::digest::{Context, Digest, SHA256, digest};
use store::Record;
use volume_backup::{Disk, Restore, Workers};

pub(crate) const BLOCK_BYTES: usize = 64 << 10;
const THREADS: usize = 4;

/// A disk that retains only the hash of each block, by offset. Blocks may arrive in any order.
#[derive(Default)]
pub(crate) struct Checksum(Mutex<BTreeMap<u64, Digest>>);

impl Checksum {
    pub(crate) fn add(&self, offset: u64, data: &[u8]) {
        for (offset, block) in (offset..).step_by(BLOCK_BYTES).zip(data.chunks(BLOCK_BYTES)) {
            assert_eq!(block.len(), BLOCK_BYTES, "the block at {offset}");
            let hash = digest(&SHA256, block);
            let earlier = self.0.lock().expect("no thread has panicked").insert(offset, hash);
            assert!(earlier.is_none(), "the block at {offset} was written twice");
        }
    }

    /// The bytes that were written.
    pub(crate) fn bytes(&self) -> u64 {
        self.0.lock().expect("no thread has panicked").len() as u64 * BLOCK_BYTES as u64
    }

    /// The SHA-256 of the offsets and hashes of all blocks.
    pub(crate) fn digest(&self) -> String {
        let mut all = Context::new(&SHA256);
        for (offset, hash) in &*self.0.lock().expect("no thread has panicked") {
            all.update(&offset.to_le_bytes());
            all.update(hash.as_ref());
        }
        hex::encode(all.finish())
    }
}

impl Disk for Checksum {
    fn read(&self, _: u64, _: &mut [u8]) -> Result<(), DriverError> {
        Err(DriverError::Refused("a checksum cannot be read".into()))
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), DriverError> {
        self.add(offset, data);
        Ok(())
    }
}

/// The image service's directory of blobs.
struct Blobs(PathBuf);

#[async_trait]
impl PackReader for Blobs {
    async fn read(&self, pack: PackHash, range: Range<u64>, _: bool) -> Result<Bytes, DriverError> {
        let file = File::open(self.0.join(hex::encode(pack))).expect("the pack is stored");
        let end = range.end.min(file.metadata().expect("it is a file").len());
        let mut data = vec![0; end.saturating_sub(range.start) as usize];
        file.read_exact_at(&mut data, range.start).expect("it can be read");
        Ok(data.into())
    }
}

/// The checksum of the data that a restore of `backup` writes.
pub(crate) fn restore(cell: &Cell, backup: &str) -> Arc<Checksum> {
    let records = records::read_stopped(cell);
    let all = records.under(Image::TABLE).into_iter();
    let mut all = all.map(|key| Image::decode(&records.records[key]).expect("an image is readable"));
    let image = all.find(|image| image.id.to_string() == backup).expect("a backup's image has its id");
    let content = image.content().expect("it is complete");
    let manifest = ImageRef {
        sha256: content.sha256.to_string(),
        format: ImageFormat::Backup,
        size_bytes: content.size_bytes,
        virtual_size_bytes: content.virtual_bytes,
        packed: false,
    };
    let (blobs, checksum) = (Blobs(cell.path("images/blobs")), Arc::new(Checksum::default()));
    let disk: Arc<dyn Disk> = Arc::<Checksum>::clone(&checksum);
    let restored = async { Restore::open(&manifest, &blobs).await?.write(&disk, &Workers::threads(THREADS)?).await };
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(restored).expect("the backup is intact");
    checksum
}
