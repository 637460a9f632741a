//! The store's records of which image services hold which blob.
//!
//! Each image service has its own directory and records its contents itself: a [`Replica`] is committed after the blob
//! is durable there, and removed before the blob is. So for readers a record is a hint (disks are lost without a
//! commit), and for repair it is authoritative. A starting service compares its directory with its own records. No
//! service writes another's records, unless it has the very directory that they describe.
//!
//! Buckets hold blobs too, but write no records: image services write an [`Object`] for each copy.
//!
//! Of two processes with the same name only the newest may write: every commit about a name's blobs has its [`Holder`],
//! unchanged since the writer's start, as a precondition.

use std::collections::{BTreeMap, BTreeSet};

use blobstore::Sha256;
use store::{KeyRange, Reader, Record, Revision};
use world::Wall;

use crate::image::{Image, ImageId, Status, Upload};
use crate::pack_page::PackPage;

/// The index from a blob's hash to the images, pages of packs and entries of the recycle bin that reference it.
pub(crate) const BY_BLOB: &str = "image-by-blob";

/// An image service: a process that stores blobs. Written at its start; removed by a service that has its directory
/// under another name, and by [`forget`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// Role and name of the process.
    pub name: String,
    /// A random id, generated at each start.
    pub run: String,
    /// The id of its directory, generated when that was created.
    pub disk: String,
}

/// The record that an image service holds a blob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replica {
    /// The blob.
    pub hash: Sha256,
    /// The service, by role and name.
    pub holder: String,
    /// When its content last matched its hash.
    pub verified: Option<Wall>,
}

impl Replica {
    /// A replica that has not been read back yet.
    pub fn new(hash: Sha256, holder: impl Into<String>) -> Replica {
        Replica { hash, holder: holder.into(), verified: None }
    }

    /// The keys of all replicas of `hash`.
    pub fn of(hash: Sha256) -> KeyRange {
        KeyRange::prefix(format!("{}{hash}/", Replica::TABLE).as_bytes())
    }
}

/// The state of an object in a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectState {
    /// It is being written, or was when its writer ended.
    Uploading,
    /// It is a complete copy of the blob.
    Complete,
    /// It must not be relied on. It may become a complete copy again.
    Closed,
    /// It is being removed, or has been.
    Deleting,
    /// It was missing, or had the wrong content, when it was last read. It is retained, and may be found intact again.
    Damaged,
}

/// An object that may exist in a bucket: recorded before it is written, and until after it is removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// The blob.
    pub hash: Sha256,
    /// A name that is never reused, so a removal never hits a newer copy.
    pub name: String,
    /// The address of the bucket.
    pub bucket: String,
    /// The service that wrote it, by role and name.
    pub holder: String,
    /// The run of that service.
    pub run: String,
    /// Its state.
    pub state: ObjectState,
    /// When its content last matched its hash.
    pub verified: Option<Wall>,
}

impl Object {
    /// All objects of a blob.
    pub(crate) fn of(reader: &Reader<'_>, hash: Sha256) -> impl Iterator<Item = (Object, Revision)> {
        let all = reader.range(KeyRange::prefix(format!("{}{hash}/", Object::TABLE).as_bytes()));
        all.filter_map(|(_, entry)| Object::decode_entry(entry).ok())
    }

    /// The replica of a blob in a bucket.
    pub(crate) fn find_complete(reader: &Reader<'_>, hash: Sha256, bucket: &str) -> Option<(Object, Revision)> {
        Object::of(reader, hash).find(|(object, _)| object.bucket == bucket && object.state == ObjectState::Complete)
    }

    /// The buckets with a replica of a blob.
    pub(crate) fn buckets(reader: &Reader<'_>, hash: Sha256) -> Vec<String> {
        Object::of(reader, hash)
            .filter(|(object, _)| object.state == ObjectState::Complete)
            .map(|(object, _)| object.bucket)
            .collect()
    }
}

/// What is known about some stored data. The condition of a whole is the lowest of its parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// A part has no replica.
    Lost,
    /// A part has not been read back yet.
    Unverified,
    /// Each part has a replica that was found intact at this time, or later.
    Verified(Wall),
}

impl Ord for Condition {
    fn cmp(&self, other: &Condition) -> std::cmp::Ordering {
        let rank = |it: &Condition| (*it != Condition::Lost, it.verified_at().map(Wall::sort_key));
        rank(self).cmp(&rank(other))
    }
}

impl PartialOrd for Condition {
    fn partial_cmp(&self, other: &Condition) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Condition {
    /// The condition of a blob, which is that of its best replica.
    pub(crate) fn of(reader: &Reader<'_>, hash: Sha256) -> Condition {
        let replicas = reader.range(Replica::of(hash)).map(|(_, entry)| Replica::decode_entry(entry).ok()?.0.verified);
        let objects = Object::of(reader, hash).filter(|(object, _)| object.state == ObjectState::Complete);
        let times = replicas.chain(objects.map(|(object, _)| object.verified));
        times.map(|time| time.map_or(Condition::Unverified, Condition::Verified)).max().unwrap_or(Condition::Lost)
    }

    /// The time of the last complete verification.
    pub fn verified_at(self) -> Option<Wall> {
        match self {
            Condition::Verified(time) => Some(time),
            Condition::Lost | Condition::Unverified => None,
        }
    }
}

/// Whether a service or a bucket has a recorded replica of a blob.
pub(crate) fn has_holder(reader: &Reader<'_>, hash: Sha256) -> bool {
    reader.range(Replica::of(hash)).next().is_some() || !Object::buckets(reader, hash).is_empty()
}

/// A snapshot of all blob records at one revision. An unreadable record is logged and skipped, and is assumed to
/// reference its blob.
#[derive(Debug, Default)]
pub(crate) struct ReplicaIndex {
    /// The blobs that images, pages of packs and the recycle bin reference, with their sizes.
    pub(crate) referenced: BTreeMap<Sha256, u64>,
    /// The services and buckets that hold each blob.
    pub(crate) replicas: BTreeMap<Sha256, BTreeSet<String>>,
    /// All objects in buckets, including incomplete ones.
    pub(crate) objects: Vec<Object>,
    /// The image services.
    pub(crate) holders: BTreeMap<String, Holder>,
    /// Uploads in progress, according to their images.
    pub(crate) uploads: Vec<(ImageId, Upload)>,
    /// Images with staged data, and when it was staged.
    pub(crate) staged: Vec<(ImageId, Wall)>,
    /// Whether every record of the cell could be read; if not, unreferenced blobs cannot be identified.
    pub(crate) complete: bool,
}

impl ReplicaIndex {
    pub(crate) fn read(reader: &Reader<'_>) -> ReplicaIndex {
        reader.skip_unreadable();
        let mut index = ReplicaIndex { complete: !reader.has_unreadable(), ..ReplicaIndex::default() };
        for found in reader.all::<Image>() {
            let Some(image) = readable(found) else {
                index.complete = false;
                continue;
            };
            index.referenced.extend(image.blobs().iter().map(|blob| (blob.hash, blob.size_bytes)));
            match image.status {
                Status::Queued | Status::Active(_) | Status::Deactivated(_) => {}
                Status::Saving(upload) => index.uploads.push((image.id, upload)),
                Status::StagedData(staged) => index.staged.push((image.id, staged.since)),
            }
        }
        match crate::held::list_all(reader) {
            Ok(held) => {
                index.referenced.extend(held.iter().flat_map(Image::blobs).map(|blob| (blob.hash, blob.size_bytes)));
            }
            Err(error) => {
                tracing::error!(%error, "cannot read an image in the recycle bin; no blob is removed");
                index.complete = false;
            }
        }
        for found in reader.all::<PackPage>() {
            match readable(found) {
                Some(page) => index.referenced.extend(page.blobs().map(|blob| (blob.hash, blob.size_bytes))),
                None => index.complete = false,
            }
        }
        for replica in reader.all::<Replica>().filter_map(readable) {
            index.replicas.entry(replica.hash).or_default().insert(replica.holder);
        }
        index.objects = reader.all::<Object>().filter_map(readable).collect();
        for object in index.objects.iter().filter(|object| object.state == ObjectState::Complete) {
            index.replicas.entry(object.hash).or_default().insert(object.bucket.clone());
        }
        index.holders =
            reader.all::<Holder>().filter_map(readable).map(|holder| (holder.name.clone(), holder)).collect();
        index
    }

    /// The blobs that `name` holds.
    pub(crate) fn held_by<'a>(&'a self, name: &'a str) -> impl Iterator<Item = Sha256> + 'a {
        self.replicas.iter().filter(move |(_, holders)| holders.contains(name)).map(|(hash, _)| *hash)
    }
}

fn readable<R: Record>(found: Result<(R, store::Revision), store::DecodeError>) -> Option<R> {
    match found {
        Ok((record, _)) => Some(record),
        Err(error) => {
            tracing::error!(error = %error, "cannot read a record; it is ignored");
            None
        }
    }
}

/// The tables behind [`ReplicaIndex`].
pub(crate) const TABLES: [&str; 5] = [Image::TABLE, PackPage::TABLE, Replica::TABLE, Holder::TABLE, Object::TABLE];

/// A summary of some records that differs after each change: a write raises `newest`, and a removal lowers `count`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fingerprint {
    count: usize,
    newest: Revision,
}

impl Fingerprint {
    /// The fingerprint of the records in [`TABLES`], and of the bin's entries that hold images.
    pub(crate) fn read(reader: &Reader<'_>) -> Fingerprint {
        let mut fingerprint = Fingerprint { count: 0, newest: Revision::ZERO };
        for table in TABLES {
            for (_, record) in reader.range(KeyRange::prefix(table.as_bytes())) {
                fingerprint.add(record);
            }
        }
        for record in crate::held::list_entries(reader) {
            fingerprint.add(record);
        }
        fingerprint
    }

    fn add(&mut self, record: &store::Entry) {
        self.count += 1;
        self.newest = self.newest.max(record.modified);
    }
}

/// Removes the records of an image service that has left the cell. If it starts again, it records its files again.
pub async fn forget(view: &store::CompleteView, holder: &str) -> Result<(), store::DecideError> {
    /// Each removal is a precondition and an operation.
    const REMOVALS_PER_COMMIT: usize = 40;
    let keys: Vec<store::Key> = view.peek(|reader| {
        reader
            .all::<Replica>()
            .flatten()
            .filter(|(replica, _)| replica.holder == holder)
            .map(|(replica, _)| replica.key())
            .chain([Holder::key_of(holder)])
            .collect()
    });
    for batch in keys.chunks(REMOVALS_PER_COMMIT) {
        let removal = view.decide(|reader, txn| {
            for key in batch {
                if let Some(entry) = reader.entry(key) {
                    txn.remove(key.clone(), entry.modified);
                }
            }
            Ok::<_, store::DecideError>(())
        });
        removal.await?;
    }
    Ok(())
}
