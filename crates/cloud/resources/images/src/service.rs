//! [`Images`]: the operations on images.
//!
//! Reads are served from the process's view, and changes are planned on it.
//!
//! Every image service serves every image. Each has its own blob directory, and reads missing blobs from its peers.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use blobstore::blobs::Blobs;
use recycle_bin::{BinEntry, DeletionCause};
use store::{CommitHook, DecideError, Hookable, Index, ReadError, Reader, Record, Revision, Txn, Writer};
use tokio::sync::Mutex;
use world::World;

use crate::context::ServiceContext;
use crate::deleted::{self, Retention};
use crate::error::{ImageError, UpdateError};
use crate::holders::BY_BLOB;
use crate::image::{Image, ImageId, Project, Visibility};
use crate::import_queue::ImportQueue;
use crate::pack_page::{BY_PAGE, BY_WRITER, PackPage};
use crate::rules::{self, Change, Viewer};
use crate::state::ReconcilerState;
use crate::upload_slots::UploadSlots;
use crate::usage::{self, Usages};
use crate::{held, list, needed, page_conditions, quota, record, tasks, tombstone, upload_totals};

/// The index from the hash of chunked data to its images.
pub(crate) const IN_CHUNKS: &str = "image in pieces";

/// The indexes that a view needs for this crate.
pub fn indexes() -> Vec<Index> {
    vec![
        Index::new(BY_BLOB, Image::TABLE, |_, bytes| record::blob_terms(bytes)),
        Index::new(IN_CHUNKS, Image::TABLE, |_, bytes| record::in_chunks_terms(bytes)),
        Index::new(list::IN_ORDER, Image::TABLE, list::terms),
        Index::new(tasks::BY_TASK, Image::TABLE, tasks::terms),
        Index::derived(usage::BY_PROJECT, Image::TABLE, || Box::new(Usages::default())),
        Index::of::<Image>(list::BACKUPS_BY_SERVER, |image, terms| terms.extend(list::find_backed_up_server(image))),
        tombstone::index(),
        page_conditions::index(),
        upload_totals::index(),
        Index::of::<PackPage>(BY_BLOB, |page, terms| terms.extend(page.blobs().map(|blob| blob.hash))),
        Index::of::<Image>(BY_PAGE, |image, terms| terms.extend(image.layout.page_ids())),
        Index::of::<Image>(BY_WRITER, |image, terms| terms.extend(image.pending_packs().map(|it| &it.writer))),
        Index::of::<Image>(needed::NEEDED, |image, terms| terms.extend(image.pending_packs().and_then(|it| it.parent))),
        held::index(),
        Index::of::<BinEntry>(BY_BLOB, |entry, terms| {
            let blobs = held::list_in(entry).flat_map(|image| image.blobs());
            terms.extend(blobs.map(|blob| blob.hash).collect::<BTreeSet<_>>());
        }),
        Index::of::<BinEntry>(BY_PAGE, |entry, terms| {
            held::list_in(entry).for_each(|image| terms.extend(image.layout.page_ids()));
        }),
    ]
}

/// The limits of one image service.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Bytes of one image; `image.size_max_gib` may lower it.
    pub upload_bytes_max: u64,
    /// The maximum number of concurrent uploads; each needs about 2 MiB of memory. One project gets a quarter.
    pub uploads_max: usize,
    /// How long an upload may pause.
    pub upload_idle_max: Duration,
    /// The time limit of an upload, so that a trickling client cannot block others. Each MiB adds a second.
    pub upload_span_max: Duration,
}

impl Limits {
    /// The time within which this many bytes of an upload must have arrived.
    pub(crate) fn upload_time(&self, bytes: u64) -> Duration {
        self.upload_span_max + Duration::from_secs(bytes >> 20)
    }
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            upload_bytes_max: 64 << 40,
            uploads_max: 64,
            upload_idle_max: Duration::from_secs(60),
            upload_span_max: Duration::from_secs(4 * 3600),
        }
    }
}

/// Adds the deletion of an image's parts in other tables to the transaction that deletes it. They follow it into the
/// recycle bin.
pub type DeletionHook = fn(&Reader<'_>, &mut Txn, &Image, Option<&mut Retention<'_>>) -> Result<Deletion, ImageError>;

/// How much of an image's parts a transaction deletes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deletion {
    /// All that remain.
    Complete,
    /// All that remain. The image's data stays, because resources that its owner cannot delete need it.
    RetainingData,
    /// As many as fit. The image stays until a later one has deleted the others.
    Partial,
}

/// The image service.
#[derive(Clone)]
pub struct Images {
    pub(crate) world: World,
    pub(crate) view: Writer,
    pub(crate) blobs: Arc<Blobs>,
    pub(crate) limits: Limits,
    /// Identifies this run of the process in the uploads that it receives.
    pub(crate) run: String,
    pub(crate) upload_slots: Arc<UploadSlots>,
    /// Slots for the packs of backups, which must not delay tenants' uploads.
    pub(crate) pack_slots: Arc<UploadSlots>,
    /// This service's identity and peers.
    pub(crate) context: ServiceContext,
    /// The revision at which this process registered its name; empty while the store refuses that.
    pub(crate) registration: Arc<tokio::sync::OnceCell<Revision>>,
    /// The blob lock: held while a blob is published and recorded, and from the last check for references until its
    /// removal.
    pub(crate) blob_lock: Arc<Mutex<()>>,
    pub(crate) state: Arc<ReconcilerState>,
    pub(crate) imports: Arc<ImportQueue>,
}

impl Images {
    /// Whether this host has the space for data of this size.
    pub fn has_space(&self, bytes: u64) -> bool {
        self.blobs.check_space(bytes).is_ok()
    }

    /// Reads a state that is at least as new as this call, such as a page of an [`ImageList`](crate::ImageList).
    pub async fn read<T>(&self, read: impl Fn(&Reader<'_>) -> T) -> Result<T, ReadError> {
        self.view.read(read).await
    }

    /// The images that `keep` accepts, by id; scans every image. An unreadable record is logged and skipped.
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

    /// Builds a queued image without storing it.
    pub(crate) fn new_image(
        &self,
        viewer: &Viewer,
        owner: Project,
        id: Option<ImageId>,
        changes: Vec<Change>,
    ) -> Result<Image, ImageError> {
        let now = self.world.wall();
        let id = id.unwrap_or_else(|| ImageId::random(&self.world));
        let empty = Image {
            visibility: Visibility::Shared,
            disk_format: None,
            container_format: None,
            ..Image::minimal(id, owner, now)
        };
        viewer.may_change(&empty)?;
        Ok(rules::apply(&empty, viewer, changes, now)?)
    }

    /// Stores a new image, within its project's quota.
    pub(crate) async fn insert(&self, viewer: &Viewer, image: &Image) -> Result<(), ImageError> {
        self.view.decide(|reader, txn| add_image(reader, txn, viewer, image)).await?;
        Ok(())
    }

    /// Applies the changes that `make_changes` returns for the current image; it may be called more than once.
    pub async fn update<E>(
        &self,
        viewer: &Viewer,
        id: ImageId,
        make_changes: impl Fn(&Image) -> Result<Vec<Change>, E> + Send,
    ) -> Result<Image, UpdateError<E>> {
        let now = self.world.wall();
        self.rewrite(viewer, id, |image| {
            let changes = make_changes(image).map_err(UpdateError::Rejected)?;
            rules::apply(image, viewer, changes, now).map_err(|error| UpdateError::Image(error.into()))
        })
        .await
    }

    /// Deletes an image, and then its blobs that neither another image nor the recycle bin references. A running
    /// upload fails. Its id cannot be reused.
    pub async fn delete(self: &Arc<Self>, viewer: &Viewer, id: ImageId) -> Result<(), ImageError> {
        self.delete_with(viewer, id, |_, _, _, _| Ok(Deletion::Complete)).await
    }

    /// The same; `also` may add to the transaction or reject the deletion.
    pub async fn delete_with(
        self: &Arc<Self>,
        viewer: &Viewer,
        id: ImageId,
        also: DeletionHook,
    ) -> Result<(), ImageError> {
        self.remove(viewer, id, true, also).await
    }

    /// Deletes an image that was created for a request that was then rejected. A retry of that request uses the same
    /// id.
    pub async fn withdraw(self: &Arc<Self>, viewer: &Viewer, id: ImageId) -> Result<(), ImageError> {
        self.remove(viewer, id, false, |_, _, _, _| Ok(Deletion::Complete)).await
    }

    async fn remove(
        self: &Arc<Self>,
        viewer: &Viewer,
        id: ImageId,
        retires_id: bool,
        also: DeletionHook,
    ) -> Result<(), ImageError> {
        loop {
            let deleted = self.view.decide(|reader, txn| {
                let (image, revision) = visible(reader, viewer, id)?;
                viewer.may_change(&image)?;
                if image.protected {
                    return Err(ImageError::Protected);
                }
                let mut retention =
                    Retention::prepare(&self.world, reader, &image, DeletionCause::Request).filter(|_| retires_id);
                let deletion = also(reader, txn, &image, retention.as_mut())?;
                if deletion != Deletion::RetainingData {
                    needed::release(reader, &image, txn)?;
                }
                match deletion {
                    Deletion::Complete => txn.remove(image.key(), revision),
                    Deletion::RetainingData => {
                        txn.replace(image.key(), revision, crate::deleted::strip_attributes(image.clone()).encode())
                    }
                    Deletion::Partial => {
                        txn.unchanged(image.key(), revision);
                        return Ok(None);
                    }
                };
                // No tenant has seen the id of a backup's data as an image id.
                if retires_id && (image.name.is_some() || !needed::is_retained(&image)) {
                    tombstone::add(&image, self.world.time().latest(), txn);
                }
                if let Some(retention) = retention {
                    retention.finish(reader, txn, &image);
                }
                Ok(Some(image))
            });
            if let Some(image) = deleted.await?.value {
                self.drop_blobs_of(&image);
                return Ok(());
            }
        }
    }

    /// Removes, in the background, the blobs of a deleted image that no other image references.
    pub(crate) fn drop_blobs_of(self: &Arc<Self>, image: &Image) {
        let blobs = image.blobs();
        if blobs.is_empty() {
            return;
        }
        let images = Arc::clone(self);
        self.world.spawn("image blob removal", async move {
            let _blob_lock = images.blob_lock.lock().await;
            for blob in blobs {
                images.remove_if_unnamed(blob.hash).await;
            }
        });
    }

    /// Replaces an image with the result of `decide`.
    pub(crate) async fn rewrite<E: From<ImageError>>(
        &self,
        viewer: &Viewer,
        id: ImageId,
        decide: impl Fn(&Image) -> Result<Image, E>,
    ) -> Result<Image, E> {
        self.rewrite_with(viewer, id, decide, |_, _, _| Ok(())).await
    }

    /// The same; `also` may add to the transaction or reject the new image.
    pub(crate) async fn rewrite_with<E: From<ImageError>>(
        &self,
        viewer: &Viewer,
        id: ImageId,
        decide: impl Fn(&Image) -> Result<Image, E>,
        also: impl Fn(&Reader<'_>, &mut Txn, &Image) -> Result<(), E>,
    ) -> Result<Image, E> {
        let rewritten = self.view.decide(|reader, txn| {
            let (image, revision) = visible(reader, viewer, id).map_err(|error| CallerError(error.into()))?;
            let next = decide(&image).map_err(CallerError)?;
            txn.replace(image.key(), revision, next.encode());
            also(reader, txn, &next).map_err(CallerError)?;
            deleted::retain_members(&self.world, reader, txn, &image, &next);
            Ok::<_, CallerError<E>>(next)
        });
        Ok(rewritten.await.map_err(|CallerError(error)| error)?.value)
    }
}

impl Hookable for Images {
    fn with_commit_hook(&self, commit_hook: Option<&Arc<dyn CommitHook>>) -> Images {
        Images { view: self.view.with_commit_hook(commit_hook), ..self.clone() }
    }
}

/// Wraps an error from the caller's closure.
struct CallerError<E>(E);

impl<E: From<ImageError>> From<DecideError> for CallerError<E> {
    fn from(undecided: DecideError) -> CallerError<E> {
        CallerError(ImageError::from(undecided).into())
    }
}

/// Adds a new image to `txn`, within its project's quota.
pub(crate) fn add_image(reader: &Reader<'_>, txn: &mut Txn, viewer: &Viewer, image: &Image) -> Result<(), ImageError> {
    if reader.entry(&image.key()).is_some() || tombstone::is_retired(reader, image.id) {
        return Err(ImageError::Exists);
    }
    txn.absent(tombstone::key(image.id));
    if viewer.is_limited() {
        quota::charge_image(reader, txn, image)?;
    }
    txn.create(image.key(), image.encode());
    Ok(())
}

/// An image that the viewer may see, and its revision.
fn visible(reader: &Reader<'_>, viewer: &Viewer, id: ImageId) -> Result<(Image, Revision), ImageError> {
    reader.get::<Image>(&id)?.filter(|(image, _)| viewer.sees(image)).ok_or(ImageError::NotFound)
}
