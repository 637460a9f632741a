//! The other image services, as one of them calls them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use config::{Settings, keys};
use futures_util::stream::BoxStream;

use crate::buckets::Buckets;
use crate::image::Sha256;
use crate::layout::BlobRef;
use crate::verify::Health;
use crate::web::Web;

/// Another image service did not do what it was asked. It may be asked again, and so may another.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{who}: {reason}")]
pub struct Refusal {
    /// The service.
    pub who: String,
    /// Its answer, or the error of the call.
    pub reason: String,
}

/// A blob that a service is asked to hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// The blob.
    pub hash: Sha256,
    /// Its size.
    pub size_bytes: u64,
    /// The services that have it, even if no record says so yet.
    pub from: Vec<String>,
}

/// The others. Names are role and name, as certificates have them.
#[async_trait]
pub trait Others: Send + Sync {
    /// Those that take calls now, with their machines. The one who asks is not among them.
    fn there(&self) -> BTreeMap<String, String>;

    /// How many changes of that there have been.
    fn changes(&self) -> u64;

    /// Waits until there have been more than `seen`.
    async fn changed(&self, seen: u64);

    /// Returns when `who` holds a blob, complete and durable. Repeating it is harmless. The caller limits the wait.
    async fn hold(&self, who: &str, wanted: &Wanted) -> Result<(), Refusal>;

    /// Verifies the replica of a blob that `who` holds itself, and repairs it if possible. 0 bytes per second: no limit.
    async fn verify(&self, who: &str, blob: BlobRef, bytes_per_second: u64) -> Result<Health, Refusal>;

    /// Bytes of a blob that `who` holds itself.
    async fn read(
        &self,
        who: &str,
        hash: Sha256,
        range: Range<u64>,
    ) -> Result<BoxStream<'static, Result<Bytes, Refusal>>, Refusal>;
}

/// The identity of an image service, and the others.
#[derive(Clone)]
pub struct Among {
    /// Role and name of its process.
    pub name: String,
    /// Its machine.
    pub machine: String,
    /// The others.
    pub others: Arc<dyn Others>,
    /// How many copies there shall be, and how soon a lost one is replaced.
    pub settings: Arc<Settings>,
    /// What it fetches images from the web with; `None`: it fetches none.
    pub web: Option<Arc<dyn Web>>,
    /// What it opens buckets with; `None`: it uses none.
    pub buckets: Option<Arc<dyn Buckets>>,
}

impl Among {
    /// The only image service of its cell.
    pub fn nobody() -> Among {
        Among {
            name: "control/only".into(),
            machine: String::new(),
            others: Arc::new(Nobody),
            settings: Settings::defaults(),
            web: None,
            buckets: None,
        }
    }

    /// The bucket that should have every blob.
    pub(crate) fn bucket(&self) -> Option<String> {
        self.buckets.as_ref().and_then(|_| self.settings.get(&keys::IMAGE_BUCKET)).map(|bucket| bucket.to_string())
    }
}

/// No others.
struct Nobody;

#[async_trait]
impl Others for Nobody {
    fn there(&self) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    fn changes(&self) -> u64 {
        0
    }

    async fn changed(&self, _: u64) {
        std::future::pending().await
    }

    async fn hold(&self, who: &str, _: &Wanted) -> Result<(), Refusal> {
        Err(unknown(who))
    }

    async fn verify(&self, who: &str, _: BlobRef, _: u64) -> Result<Health, Refusal> {
        Err(unknown(who))
    }

    async fn read(
        &self,
        who: &str,
        _: Sha256,
        _: Range<u64>,
    ) -> Result<BoxStream<'static, Result<Bytes, Refusal>>, Refusal> {
        Err(unknown(who))
    }
}

/// No process of that name accepts calls.
pub(crate) fn unknown(who: &str) -> Refusal {
    Refusal { who: who.to_owned(), reason: "it is not available".into() }
}
