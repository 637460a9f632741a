//! A cell and a destination in memory, each with faults.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use images::{Content, Image, ImageId, Project, Replica, Status};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMultipartOptions,
    PutOptions, PutPayload, PutResult,
};
use parking_lot::Mutex;
use store::{Entry, Key, Record, Revision, Value};
use store_admin::copy::backup::{Header, Writer};

use crate::create::{BlobRange, BlobStream, BlobUnavailable, Source};
use crate::destination::{Destination, Location};
use crate::files::EncryptedFiles;
use crate::manifest::checksum;
use crate::repository::{CellId, Repository};

/// One client of shared files. Requests take random times, and hang for ever once `requests_left` is used up.
#[derive(Debug)]
struct Client {
    files: Arc<InMemory>,
    requests_left: Arc<AtomicU64>,
}

async fn request(left: Arc<AtomicU64>) {
    let world = world_sim::world();
    world.sleep(Duration::from_millis(world.random_below(400))).await;
    if left.load(Ordering::Relaxed) == 0 {
        std::future::pending::<()>().await;
    }
    left.fetch_sub(1, Ordering::Relaxed);
}

impl std::fmt::Display for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("client")
    }
}

#[async_trait]
impl ObjectStore for Client {
    async fn put_opts(&self, path: &Path, content: PutPayload, options: PutOptions) -> object_store::Result<PutResult> {
        request(Arc::clone(&self.requests_left)).await;
        self.files.put_opts(path, content, options).await
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> object_store::Result<Box<dyn MultipartUpload>> {
        self.files.put_multipart_opts(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> object_store::Result<GetResult> {
        request(Arc::clone(&self.requests_left)).await;
        self.files.get_opts(path, options).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, object_store::Result<Path>>,
    ) -> BoxStream<'static, object_store::Result<Path>> {
        let (files, delay) = (Arc::clone(&self.files), request(Arc::clone(&self.requests_left)));
        let deleted = async move {
            delay.await;
            files.delete_stream(paths)
        };
        stream::once(deleted).flatten().boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, object_store::Result<ObjectMeta>> {
        let (files, delay, prefix) =
            (Arc::clone(&self.files), request(Arc::clone(&self.requests_left)), prefix.cloned());
        let listed = async move {
            delay.await;
            files.list(prefix.as_ref())
        };
        stream::once(listed).flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> object_store::Result<ListResult> {
        self.files.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> object_store::Result<()> {
        self.files.copy_opts(from, to, options).await
    }
}

/// The repository in `files` of the cell with `tag`, for a client that hangs after `requests`.
pub(super) async fn open(files: &Arc<InMemory>, tag: &str, requests: u64) -> anyhow::Result<Repository> {
    let files = Arc::new(Client { files: Arc::clone(files), requests_left: Arc::new(AtomicU64::new(requests)) });
    let location = Location::Bucket(config::Bucket::parse("s3://backup").unwrap());
    let destination = Destination { world: world_sim::world(), location, files, bucket: None, past: None };
    Repository::claim(destination, &CellId { name: "one.cloud.example".into(), tag: tag.into() }, None).await
}

/// A cell whose images have replicas on `c1` and `c2`.
#[derive(Default)]
pub(super) struct FakeCell {
    pub(super) records: Mutex<BTreeMap<Key, Bytes>>,
    /// By service and hash.
    pub(super) replicas: Mutex<BTreeMap<(String, String), Bytes>>,
    /// A record that is deleted right after the next backup of the store.
    pub(super) deleted_next: Mutex<Option<Key>>,
    pub(super) hanging: Mutex<BTreeSet<String>>,
    pub(super) blob_reads: AtomicU64,
    pub(super) revision: AtomicU64,
}

impl FakeCell {
    /// Returns the key of the image's record, and the hash of its blob.
    pub(super) fn add_image(&self, name: &str, content: impl Into<Bytes>) -> (Key, String) {
        let (world, content): (_, Bytes) = (world_sim::world(), content.into());
        let (hash, size_bytes) = (checksum(&content), content.len() as u64);
        let sha256 = hash.parse().unwrap();
        let stored =
            Content { size_bytes, virtual_bytes: size_bytes, packed: false, sha256, sha512: [0; 64], md5: [0; 16] };
        let image = Image {
            name: Some(name.to_owned()),
            status: Status::Active(stored),
            ..Image::minimal(ImageId::random(&world), Project::new("tenant"), world.wall())
        };
        self.records.lock().insert(image.key(), image.encode());
        for holder in ["c1", "c2"] {
            let replica = Replica::new(sha256, holder);
            self.records.lock().insert(replica.key(), replica.encode());
            self.replicas.lock().insert((holder.to_owned(), hash.clone()), content.clone());
        }
        (image.key(), hash)
    }

    pub(super) fn lose_blob(&self, hash: &str) {
        self.replicas.lock().retain(|(_, blob), _| blob != hash);
    }
}

#[async_trait]
impl Source for FakeCell {
    async fn records(&self) -> anyhow::Result<File> {
        let (mut writer, begin) = Writer::begin(&Header {
            cell: "one.cloud.example".into(),
            revision: Revision::from_u64(self.revision.fetch_add(1, Ordering::Relaxed)),
            at: world_sim::world().wall(),
            release: "1".into(),
            cell_format: proto::release::Format::CURRENT,
        });
        let mut records = self.records.lock();
        let entry = |value: &Bytes| Entry {
            value: Value::Record(value.clone()),
            created: Revision::ZERO,
            modified: Revision::ZERO,
        };
        let entries: Vec<_> = records.iter().map(|(key, value)| (key.clone(), entry(value))).collect();
        if let Some(key) = self.deleted_next.lock().take() {
            records.remove(&key);
        }
        let mut file = tempfile::tempfile()?;
        file.write_all(&[&begin[..], &writer.page(&entries), &writer.end()].concat())?;
        Ok(file)
    }

    async fn image_services(&self) -> anyhow::Result<Vec<String>> {
        Ok(vec!["c1".into(), "c2".into()])
    }

    async fn read_blob(&self, service: &str, range: BlobRange) -> Result<BlobStream, BlobUnavailable> {
        self.blob_reads.fetch_add(1, Ordering::Relaxed);
        if self.hanging.lock().contains(service) {
            return Ok(stream::pending().boxed());
        }
        let content = self.replicas.lock().get(&(service.to_owned(), range.blob.hash.to_string())).cloned();
        let content = content.ok_or_else(|| BlobUnavailable { reason: "no such blob".into(), is_host_down: false })?;
        Ok(stream::iter([Ok(content.slice(range.start as usize..))]).boxed())
    }

    fn audit_folder(&self) -> &std::path::Path {
        std::path::Path::new("/nonexistent")
    }

    async fn fetch_audit_blocks(&self, _: RangeInclusive<u64>) -> Vec<Bytes> {
        Vec::new()
    }

    fn files(&self) -> anyhow::Result<EncryptedFiles> {
        let (host, keys, settings) = ("c1".into(), "keys".into(), "settings".into());
        Ok(EncryptedFiles { host, authorities: String::new(), keys, settings, unlock_key: None, omissions: Vec::new() })
    }
}
