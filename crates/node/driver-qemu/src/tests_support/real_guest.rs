//! A real guest that does nothing, and agents that crash.

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use driver::{DriverError, GuestSpec, ImageFormat, ImageRef, ImageSource};
use qemu::Cgroups;

use crate::guest::guests::Guests;

pub(crate) struct Disk(Vec<u8>);

#[async_trait]
impl ImageSource for Disk {
    async fn fetch(&self, _: &ImageRef, into: &Path) -> Result<(), DriverError> {
        std::fs::write(into, &self.0).map_err(|error| DriverError::Failed(error.to_string().into()))
    }
}

/// A guest whose boot sector halts, and its disk.
pub(crate) fn halting_guest() -> (GuestSpec, Disk) {
    let mut disk = vec![0; 1 << 20];
    disk[..3].copy_from_slice(&[0xf4, 0xeb, 0xfd]);
    disk[510..512].copy_from_slice(&[0x55, 0xaa]);
    let (bytes, sha256) = (disk.len() as u64, hex::encode(ring::digest::digest(&ring::digest::SHA256, &disk)));
    let spec = super::spec();
    let image = ImageRef {
        sha256,
        size_bytes: bytes,
        virtual_size_bytes: bytes,
        format: ImageFormat::Raw,
        ..spec.image.clone()
    };
    (GuestSpec { image, nics: Vec::new(), ..spec }, Disk(disk))
}

/// Runs `test` in a new agent, which then ends without any cleanup.
pub(crate) fn in_agent(home: &Path, test: impl AsyncFnOnce(Arc<Guests>)) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), home);
        let mut guests = super::guests(&world, &home.join("state"));
        (guests.root, guests.cgroups) = (false, Cgroups::default());
        test(Arc::new(guests)).await;
    });
}
