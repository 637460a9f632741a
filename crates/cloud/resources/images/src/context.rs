//! The identity and dependencies of an image service.

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use blobstore::Sha256;
use blobstore::blobs::{Blob, BlobError};
use blobstore::peers::{NoPeers, PeerServices};
use blobstore::s3::Buckets;
use config::{Settings, keys};

use crate::service::Images;
use crate::web::Web;

/// Reads streamed backups. Their format belongs to the nodes' layer, so the process supplies this.
#[async_trait]
pub trait BackupExporter: Send + Sync {
    /// Opens the backup with this manifest as a qcow2 file, or a range of that.
    async fn open(&self, images: Arc<Images>, manifest: Sha256, range: Option<Range<u64>>) -> Result<Blob, BlobError>;
}

/// The identity and dependencies of an image service.
#[derive(Clone)]
pub struct ServiceContext {
    /// Role and name of its process.
    pub name: String,
    /// Its machine.
    pub machine: String,
    /// Its peers.
    pub peers: Arc<dyn PeerServices>,
    /// Settings for the number of replicas, and how soon a lost one is replaced.
    pub settings: Arc<Settings>,
    /// The client for web imports; `None` disables them.
    pub web: Option<Arc<dyn Web>>,
    /// The client for buckets; `None` disables them.
    pub buckets: Option<Arc<dyn Buckets>>,
    /// The reader of streamed backups; `None` disables their download.
    pub exporter: Option<Arc<dyn BackupExporter>>,
}

impl ServiceContext {
    /// The only image service of its cell.
    pub fn standalone() -> ServiceContext {
        ServiceContext {
            name: "control/only".into(),
            machine: String::new(),
            peers: Arc::new(NoPeers),
            settings: Settings::defaults(),
            web: None,
            buckets: None,
            exporter: None,
        }
    }

    /// Whether the cell may change its buckets. A restored copy only reads them: they are the original's.
    pub(crate) fn owns_buckets(&self) -> bool {
        self.settings.get(&keys::REPLACES_ORIGINAL)
    }

    /// The bucket that should have every blob.
    pub(crate) fn bucket(&self) -> Option<String> {
        self.buckets.as_ref().and_then(|_| self.settings.get(&keys::IMAGE_BUCKET)).map(|bucket| bucket.to_string())
    }
}
