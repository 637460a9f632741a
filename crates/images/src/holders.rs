//! Which image services hold which blob, as the store knows it.
//!
//! Each image service has a directory of its own and records its content itself: a [`Held`] is written in a commit after the
//! blob is durable there, and removed in a commit before the blob is. So for readers a record is a hint (disks are lost without
//! a commit), and for repair it is what counts. A service that starts compares its directory with its own records. No service
//! writes the records of another, with one exception: the service that has the very directory that they describe.
//!
//! Buckets hold blobs too, and write no records: image services do that for them, with an [`Object`] for each copy.
//!
//! Of two processes of one name only the newest may write: every commit about the blobs of a name has its [`Holder`], unchanged
//! since the writer's start, as a precondition.

use std::collections::{BTreeMap, BTreeSet};

use store::{KeyRange, Reader, Record, Revision};
use world::Wall;

use crate::image::{Image, ImageId, Sha256, Status, Upload};

/// An image service: a process that keeps blobs. Written at its start; removed by who has its directory under another name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// Role and name of the process.
    pub name: String,
    /// Drawn at each of its starts.
    pub run: String,
    /// Which directory it has, drawn when that was made.
    pub disk: String,
}

/// An image service holds a blob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    /// The blob.
    pub hash: Sha256,
    /// The service, by role and name.
    pub holder: String,
}

impl Held {
    /// The keys of all who hold `hash`.
    pub fn of(hash: Sha256) -> KeyRange {
        KeyRange::prefix(format!("{}{hash}/", Held::TABLE).as_bytes())
    }
}

/// How far an object in a bucket is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectState {
    /// It is being written, or was when its writer ended.
    Arriving,
    /// It is a copy of the blob.
    Whole,
    /// Nobody may rely on it any more. It may become a copy again.
    Closed,
    /// It is being removed, or has been.
    Leaving,
}

/// An object in a bucket that may be there: on record from before it is written until after it is removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// The blob.
    pub hash: Sha256,
    /// Its own name, which no other object ever has: so what is removed is never a newer copy.
    pub name: String,
    /// The address of the bucket.
    pub bucket: String,
    /// The service that wrote it, by role and name.
    pub holder: String,
    /// The run of that service.
    pub run: String,
    /// How far it is.
    pub state: ObjectState,
}

impl Object {
    /// The copy of a blob in a bucket.
    pub(crate) fn whole(reader: &Reader<'_>, hash: Sha256, bucket: &str) -> Option<(Object, Revision)> {
        let all = reader.range(KeyRange::prefix(format!("{}{hash}/", Object::TABLE).as_bytes()));
        let mut all = all.filter_map(|(_, entry)| Object::decode_entry(entry).ok());
        all.find(|(object, _)| object.bucket == bucket && object.state == ObjectState::Whole)
    }

    /// The buckets with a copy of a blob.
    pub(crate) fn buckets(reader: &Reader<'_>, hash: Sha256) -> Vec<String> {
        let all = reader.range(KeyRange::prefix(format!("{}{hash}/", Object::TABLE).as_bytes()));
        let all = all.filter_map(|(_, entry)| Object::decode_entry(entry).ok());
        all.filter(|(object, _)| object.state == ObjectState::Whole).map(|(object, _)| object.bucket).collect()
    }
}

/// Everything that the store says of blobs, at one revision. A record that cannot be read is logged and left out, and
/// counts as one that names its blob.
#[derive(Debug, Default)]
pub(crate) struct Shelves {
    /// Blobs that images name, with their sizes.
    pub(crate) named: BTreeMap<Sha256, u64>,
    /// The services that hold each blob, and the buckets.
    pub(crate) held: BTreeMap<Sha256, BTreeSet<String>>,
    /// The objects in buckets, those among them that are no copies.
    pub(crate) objects: Vec<Object>,
    /// The image services.
    pub(crate) holders: BTreeMap<String, Holder>,
    /// Uploads that are running, as far as their images say.
    pub(crate) uploads: Vec<(ImageId, Upload)>,
    /// Images with data that waits to be imported, and since when.
    pub(crate) staged: Vec<(ImageId, Wall)>,
    /// Whether every record of the cell could be read: if not, it is not known which blobs are unnamed.
    pub(crate) complete: bool,
}

impl Shelves {
    pub(crate) fn read(reader: &Reader<'_>) -> Shelves {
        reader.skip_unreadable();
        let mut shelves = Shelves { complete: !reader.has_unreadable(), ..Shelves::default() };
        for found in reader.all::<Image>() {
            let Some(image) = readable(found) else {
                shelves.complete = false;
                continue;
            };
            shelves.named.extend(image.blobs().iter().map(|blob| (blob.hash, blob.size_bytes)));
            match image.status {
                Status::Queued | Status::Active(_) | Status::Deactivated(_) => {}
                Status::Saving(upload) => shelves.uploads.push((image.id, upload)),
                Status::Staged(staged) => shelves.staged.push((image.id, staged.since)),
            }
        }
        for held in reader.all::<Held>().filter_map(readable) {
            shelves.held.entry(held.hash).or_default().insert(held.holder);
        }
        shelves.objects = reader.all::<Object>().filter_map(readable).collect();
        for object in shelves.objects.iter().filter(|object| object.state == ObjectState::Whole) {
            shelves.held.entry(object.hash).or_default().insert(object.bucket.clone());
        }
        shelves.holders =
            reader.all::<Holder>().filter_map(readable).map(|holder| (holder.name.clone(), holder)).collect();
        shelves
    }

    /// The blobs that `name` holds.
    pub(crate) fn held_by<'a>(&'a self, name: &'a str) -> impl Iterator<Item = Sha256> + 'a {
        self.held.iter().filter(move |(_, holders)| holders.contains(name)).map(|(hash, _)| *hash)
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

/// How far the records are that [`Shelves`] is made of: equal as long as none of them has changed.
pub(crate) fn extent(reader: &Reader<'_>) -> [(usize, u64); 4] {
    [Image::all(), Held::all(), Holder::all(), Object::all()].map(|range| {
        reader.range(range).fold((0, 0), |(count, newest), (_, entry)| (count + 1, newest.max(entry.modified.as_u64())))
    })
}
