//! [`Images`]: the operations on images.
//!
//! Reads are answered by the process's view, and changes decided on it.
//!
//! Every image service answers for every image. Each has its own directory of blobs, and reads missing ones from the others.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use store::{DecodeError, Index, Key, ReadError, Reader, Record, Revision, Rider, Rides, Txn, Undecided, Writer};
use tokio::sync::{Mutex, Semaphore};
use world::World;

use crate::blobs::Blobs;
use crate::fetch::Turns;
use crate::image::{Image, ImageId, Project, Status, Visibility};
use crate::keeper::Keeping;
use crate::layout::Layout;
use crate::others::Among;
use crate::rules::{self, Change, ChangeError, Viewer};
use crate::usage::{self, Usages};
use crate::{list, needed, quota, record, tasks};

/// The index from a blob's hash to the images that name it.
pub(crate) const BY_BLOB: &str = "image-by-blob";
/// The index from the hash of data that is kept in pieces to its images.
pub(crate) const IN_PIECES: &str = "image in pieces";

/// The indexes that a view needs for this crate.
pub fn indexes() -> Vec<Index> {
    vec![
        Index::new(BY_BLOB, Image::TABLE, |_, bytes| record::blob_terms(bytes)),
        Index::new(IN_PIECES, Image::TABLE, |_, bytes| record::in_pieces_terms(bytes)),
        Index::new(list::IN_ORDER, Image::TABLE, list::terms),
        Index::new(tasks::BY_TASK, Image::TABLE, tasks::terms),
        Index::derived(usage::BY_PROJECT, Image::TABLE, || Box::new(Usages::default())),
    ]
}

/// The limits of one image service.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Bytes of one image.
    pub upload_bytes_max: u64,
    /// Uploads at the same time; each needs about 2 MiB of memory.
    pub uploads_max: usize,
    /// How long an upload may pause.
    pub upload_idle_max: Duration,
    /// How long an upload may take: who sends a byte now and then keeps others from uploading.
    pub upload_span_max: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            upload_bytes_max: 64 << 30,
            uploads_max: 16,
            upload_idle_max: Duration::from_secs(60),
            upload_span_max: Duration::from_secs(4 * 3600),
        }
    }
}

/// Why an operation on an image did not happen.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    /// There is no such image, as far as the viewer can tell.
    #[error("no such image")]
    NotFound,
    /// The id is taken.
    #[error("an image with this id exists or has existed: choose another id, or omit it")]
    Exists,
    /// It must be unprotected first.
    #[error("the image is protected: clear that before deleting it")]
    Protected,
    /// Its project has as much as it may have.
    #[error("the project may have {limit} of {resource}: it has {used}, and {more} more are asked for")]
    OverLimit {
        /// The limit's name.
        resource: &'static str,
        /// How much there may be.
        limit: u64,
        /// How much there is.
        used: u64,
        /// How much is to come, as far as that is known.
        more: u64,
    },
    /// The rules refuse it.
    #[error(transparent)]
    Change(#[from] ChangeError),
    /// The record cannot be understood.
    #[error(transparent)]
    Damaged(#[from] DecodeError),
    /// The store does not answer now, or the outcome is unknown.
    #[error("{reason}")]
    Unavailable {
        /// Why.
        reason: String,
    },
}

impl From<Undecided> for ImageError {
    fn from(undecided: Undecided) -> ImageError {
        let reason = match undecided {
            Undecided::Unreadable(error) => return error.into(),
            Undecided::Contended(_) => "the image kept changing",
            Undecided::Refused(_) => store::UNWRITABLE,
            Undecided::Unknown(_) => store::UNDECIDED,
        };
        tracing::warn!(error = %undecided, "a change to an image was not made");
        ImageError::Unavailable { reason: reason.into() }
    }
}

impl From<ReadError> for ImageError {
    fn from(error: ReadError) -> ImageError {
        tracing::warn!(%error, "a request could not read the store");
        ImageError::Unavailable { reason: error.for_tenants().into() }
    }
}

/// Why an update did not happen.
#[derive(Debug, thiserror::Error)]
pub enum UpdateError<E> {
    /// The caller refuses the change after seeing the image.
    #[error("the wish does not fit the image")]
    Wish(E),
    /// The image.
    #[error(transparent)]
    Image(#[from] ImageError),
}

/// The image service.
#[derive(Clone)]
pub struct Images {
    pub(crate) world: World,
    pub(crate) view: Writer,
    pub(crate) blobs: Arc<Blobs>,
    pub(crate) limits: Limits,
    /// Names this run of the process in the uploads that it receives.
    pub(crate) run: String,
    pub(crate) places: Arc<Semaphore>,
    /// This service, and the others.
    pub(crate) among: Among,
    /// The revision at which this process took its name.
    pub(crate) standing: Revision,
    /// Held while a blob gets its name and is put on record, and from the last look for who names it to its removal.
    pub(crate) shelf: Arc<Mutex<()>>,
    pub(crate) keeping: Arc<Keeping>,
    pub(crate) turns: Arc<Turns>,
}

impl Images {
    /// Reads a state that is at least as new as this call, such as a page of an [`ImageList`](crate::ImageList).
    pub async fn read<T>(&self, read: impl Fn(&Reader<'_>) -> T) -> Result<T, ReadError> {
        self.view.read(read).await
    }

    /// The images for which `keep` says so, by id: looks at every image. A record that cannot be read is logged and left out.
    pub async fn list(&self, keep: impl Fn(&Image) -> bool) -> Result<Vec<Image>, ReadError> {
        self.view
            .read(|reader| {
                let readable = reader.all::<Image>().filter_map(|found| match found {
                    Ok((image, _)) => Some(image),
                    Err(error) => {
                        tracing::error!(error = %error, "an image record cannot be read");
                        None
                    }
                });
                readable.filter(|image| keep(image)).collect()
            })
            .await
    }

    /// One image.
    pub async fn get(&self, viewer: &Viewer, id: ImageId) -> Result<Image, ImageError> {
        let found = self.view.read(|reader| reader.get::<Image>(&id)).await??;
        found.map(|(image, _)| image).filter(|image| viewer.sees(image)).ok_or(ImageError::NotFound)
    }

    /// Creates a queued image of `owner`, with `changes` applied to an empty one that is not shared. The client may have chosen
    /// its id.
    pub async fn create(
        &self,
        viewer: &Viewer,
        owner: Project,
        id: Option<ImageId>,
        changes: Vec<Change>,
    ) -> Result<Image, ImageError> {
        let image = self.new_image(viewer, owner, id, changes)?;
        self.insert(viewer, &image).await?;
        Ok(image)
    }

    /// A queued image that nobody knows yet.
    pub(crate) fn new_image(
        &self,
        viewer: &Viewer,
        owner: Project,
        id: Option<ImageId>,
        changes: Vec<Change>,
    ) -> Result<Image, ImageError> {
        let now = self.world.wall();
        let empty = Image {
            id: id.unwrap_or_else(|| ImageId::random(&self.world)),
            name: None,
            owner,
            status: Status::Queued,
            visibility: Visibility::Shared,
            disk_format: None,
            container_format: None,
            min_disk_gib: 0,
            min_ram_mib: 0,
            tags: BTreeSet::new(),
            properties: BTreeMap::new(),
            protected: false,
            hidden: false,
            created: now,
            updated: now,
            members: BTreeMap::new(),
            imports: Vec::new(),
            layout: Layout::default(),
        };
        viewer.may_change(&empty)?;
        Ok(rules::apply(&empty, viewer, changes, now)?)
    }

    /// Puts a new image on record, within the limits of its project.
    pub(crate) async fn insert(&self, viewer: &Viewer, image: &Image) -> Result<(), ImageError> {
        let created = self.view.decide(|reader, txn| {
            if reader.entry(&image.key()).is_some() || reader.entry(&tombstone(image.id)).is_some() {
                return Err(ImageError::Exists);
            }
            txn.absent(tombstone(image.id));
            if viewer.is_limited() {
                quota::take_image(reader, txn, image)?;
            }
            txn.create(image.key(), image.encode());
            Ok(())
        });
        created.await?;
        Ok(())
    }

    /// Changes an image as `wish` says when it sees the image; it may be asked more than once.
    pub async fn update<E>(
        &self,
        viewer: &Viewer,
        id: ImageId,
        wish: impl Fn(&Image) -> Result<Vec<Change>, E> + Send,
    ) -> Result<Image, UpdateError<E>> {
        let now = self.world.wall();
        self.rewrite(viewer, id, |image| {
            let changes = wish(image).map_err(UpdateError::Wish)?;
            rules::apply(image, viewer, changes, now).map_err(|error| UpdateError::Image(error.into()))
        })
        .await
    }

    /// Deletes an image; its blobs follow that no other image names. An upload that is running comes to nothing.
    /// Its id cannot be used again.
    pub async fn delete(self: &Arc<Self>, viewer: &Viewer, id: ImageId) -> Result<(), ImageError> {
        self.remove(viewer, id, true).await
    }

    /// Deletes an image that was created for a request which was then refused. A repetition of that request uses the same id.
    pub async fn withdraw(self: &Arc<Self>, viewer: &Viewer, id: ImageId) -> Result<(), ImageError> {
        self.remove(viewer, id, false).await
    }

    async fn remove(self: &Arc<Self>, viewer: &Viewer, id: ImageId, retires_id: bool) -> Result<(), ImageError> {
        let deleted = self.view.decide(|reader, txn| {
            let (image, revision) = visible(reader, viewer, id)?;
            viewer.may_change(&image)?;
            if image.protected {
                return Err(ImageError::Protected);
            }
            needed::release(reader, &image, txn)?;
            txn.remove(image.key(), revision);
            // No tenant has seen the id of the data of a backup as that of an image.
            if retires_id && (image.name.is_some() || !needed::is_kept(&image)) {
                txn.put(tombstone(id), Bytes::from_static(b"1"));
            }
            Ok(image)
        });
        self.drop_blobs_of(&deleted.await?.value);
        Ok(())
    }

    /// Removes the blobs of a deleted image that no other one names. The caller does not wait for that.
    fn drop_blobs_of(self: &Arc<Self>, image: &Image) {
        let blobs = image.blobs();
        if blobs.is_empty() {
            return;
        }
        let images = Arc::clone(self);
        self.world.spawn("image blob removal", async move {
            let _shelf = images.shelf.lock().await;
            for blob in blobs {
                images.remove_if_unnamed(blob.hash).await;
            }
        });
    }

    /// Replaces an image by what `decide` makes of it.
    pub(crate) async fn rewrite<E: From<ImageError>>(
        &self,
        viewer: &Viewer,
        id: ImageId,
        decide: impl Fn(&Image) -> Result<Image, E>,
    ) -> Result<Image, E> {
        self.rewrite_with(viewer, id, decide, |_, _, _| Ok(())).await
    }

    /// The same, with what `also` adds to the transaction for the new image, or refuses.
    pub(crate) async fn rewrite_with<E: From<ImageError>>(
        &self,
        viewer: &Viewer,
        id: ImageId,
        decide: impl Fn(&Image) -> Result<Image, E>,
        also: impl Fn(&Reader<'_>, &mut Txn, &Image) -> Result<(), E>,
    ) -> Result<Image, E> {
        let rewritten = self.view.decide(|reader, txn| {
            let (image, revision) = visible(reader, viewer, id).map_err(|error| Refused(error.into()))?;
            let next = decide(&image).map_err(Refused)?;
            txn.replace(image.key(), revision, next.encode());
            also(reader, txn, &next).map_err(Refused)?;
            Ok::<_, Refused<E>>(next)
        });
        Ok(rewritten.await.map_err(|Refused(error)| error)?.value)
    }
}

impl Rides for Images {
    fn riding(&self, rider: Option<&Arc<dyn Rider>>) -> Images {
        Images { view: self.view.riding(rider), ..self.clone() }
    }
}

/// An error of the caller that decides on an image.
struct Refused<E>(E);

impl<E: From<ImageError>> From<Undecided> for Refused<E> {
    fn from(undecided: Undecided) -> Refused<E> {
        Refused(ImageError::from(undecided).into())
    }
}

/// The key that prevents the reuse of a deleted image's id. Servers and tenants' scripts still refer to that id.
fn tombstone(id: ImageId) -> Key {
    Key::from(format!("image-deleted/{id}"))
}

/// An image that the viewer may see, and its revision.
fn visible(reader: &Reader<'_>, viewer: &Viewer, id: ImageId) -> Result<(Image, Revision), ImageError> {
    reader.get::<Image>(&id)?.filter(|(image, _)| viewer.sees(image)).ok_or(ImageError::NotFound)
}
