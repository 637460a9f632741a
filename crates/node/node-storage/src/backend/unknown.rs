//! The backend of a pool whose kind this release does not know. It refuses every operation.

use std::path::Path;

use async_trait::async_trait;
use driver::{ImageSource, Volume, VolumeId};
use qemu::{Result, Running, VolumeData, refused};

use crate::backend::{Backend, Writer};

/// It has the pool's id.
pub(super) struct Unknown(pub(super) String);

impl Unknown {
    fn refuse<T>(&self) -> Result<T> {
        Err(refused!(PoolInaccessible, "the pool {} is of an unknown kind: upgrade this node", self.0))
    }
}

#[async_trait]
impl Backend for Unknown {
    async fn ensure(&self, _: &Volume, _: &dyn ImageSource) -> Result<()> {
        self.refuse()
    }

    async fn check(&self, _: &Volume) -> Result<()> {
        self.refuse()
    }

    fn open(&self, _: VolumeId, _: Option<u32>) -> Result<VolumeData> {
        self.refuse()
    }

    async fn grow(&self, _: VolumeId, _: u64) -> Result<()> {
        self.refuse()
    }

    async fn copy_within(&self, _: Writer<'_>, _: VolumeId, _: &Volume) -> Result<()> {
        self.refuse()
    }

    async fn acquire(&self, _: &Volume) -> Result<bool> {
        self.refuse()
    }

    async fn confirm(&self, _: &Path, _: &Running, _: VolumeId) -> Result<()> {
        self.refuse()
    }
}
