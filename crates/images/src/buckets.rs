//! Buckets of object storage, which hold blobs as image services do: any service can read them there.
//!
//! A bucket is known by its address, which the key `image.bucket` has. One that was in use before is read for as long as it holds
//! something.

mod s3;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use object_store::path::Path;
use object_store::{GetOptions, GetRange, ObjectStore};
use store::View;

pub use self::s3::S3;
use crate::copies::is_bucket;
use crate::holders::Object;
use crate::image::Sha256;
use crate::layout::BlobRef;
use crate::others::{Others, Refusal, Wanted, unknown};
use crate::verify::Health;

/// Opens buckets.
pub trait Buckets: Send + Sync {
    /// The bucket at an address, or why it cannot be used. Asks nobody.
    fn open(&self, address: &str) -> Result<Arc<dyn ObjectStore>, String>;
}

impl Object {
    /// Where it is in its bucket.
    pub fn path(&self) -> Path {
        Path::from(format!("{}/{}", self.hash, self.name))
    }
}

/// The other image services, and the buckets beside them.
pub(crate) struct WithBuckets {
    pub(crate) others: Arc<dyn Others>,
    pub(crate) buckets: Arc<dyn Buckets>,
    pub(crate) view: Arc<View>,
}

#[async_trait]
impl Others for WithBuckets {
    fn there(&self) -> BTreeMap<String, String> {
        self.others.there()
    }

    fn changes(&self) -> u64 {
        self.others.changes()
    }

    async fn changed(&self, seen: u64) {
        self.others.changed(seen).await;
    }

    async fn hold(&self, who: &str, wanted: &Wanted) -> Result<(), Refusal> {
        self.others.hold(who, wanted).await
    }

    async fn verify(&self, who: &str, blob: BlobRef, bytes_per_second: u64) -> Result<Health, Refusal> {
        self.others.verify(who, blob, bytes_per_second).await
    }

    async fn read(
        &self,
        who: &str,
        hash: Sha256,
        range: Range<u64>,
    ) -> Result<BoxStream<'static, Result<Bytes, Refusal>>, Refusal> {
        if !is_bucket(who) {
            return self.others.read(who, hash, range).await;
        }
        let who = who.to_owned();
        let refused = move |reason: String| Refusal { who: who.clone(), reason };
        let object = self.view.peek(|reader| Object::whole(reader, hash, &refused(String::new()).who));
        let (object, _) = object.ok_or_else(|| unknown(&refused(String::new()).who))?;
        let files = self.buckets.open(&object.bucket).map_err(&refused)?;
        let options = GetOptions { range: Some(GetRange::Bounded(range)), ..GetOptions::default() };
        let found = files.get_opts(&object.path(), options).await.map_err(|error| refused(error.to_string()))?;
        Ok(found.into_stream().map(move |piece| piece.map_err(|error| refused(error.to_string()))).boxed())
    }
}
