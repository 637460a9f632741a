//! Images that cannot be deleted because other resources still have to read them, such as a volume that is filled only
//! when it is first attached.
//!
//! Some images exist only for such resources ([`new_retained`]), such as the data of a backup. They are deleted
//! automatically once nothing needs them.
//!
//! This crate does not know those resources. Their records appear in the index [`NEEDED`], and the commit that creates
//! one calls [`need`], so that a concurrent deletion either sees it or commits first.

use std::collections::BTreeMap;

use bytes::Bytes;
use disk_format::DiskFormat;
use store::{Key, Reader, Record, Revision, Txn};
use world::Wall;

use crate::image::{Image, ImageId, Project, Visibility};
use crate::list::{ImageList, Part};
use crate::rules::ChangeError;

/// The index from an image's id to the records that need its data. The crates that own those records define it.
pub const NEEDED: &str = "image needed by";

/// The owner of retained images. It is not a project id: no quota applies, and only administrators see them.
const RETAINED_OWNER: &str = "kept for others";

/// The key that every commit which needs an image writes. It is deleted with the image.
fn mark(image: ImageId) -> Key {
    Key::from(format!("image-needed/{image}"))
}

/// Adds a precondition that `image` is unchanged to `txn`, which creates a record that needs its data. Such commits do
/// not conflict with each other.
pub fn need(image: &Image, revision: Revision, txn: &mut Txn) {
    let mark = mark(image.id);
    txn.unchanged(image.key(), revision);
    if !txn.ops.iter().any(|op| *op.key() == mark) {
        txn.put(mark, Bytes::from_static(b"1"));
    }
}

/// A queued image for data that other resources need. The commit that creates it must also create such a resource's
/// record.
pub fn new_retained(id: ImageId, format: DiskFormat, now: Wall) -> Image {
    Image { disk_format: Some(format), hidden: true, ..Image::minimal(id, Project::new(RETAINED_OWNER), now) }
}

/// An image that its owner has deleted. Its data is retained as long as other resources need it.
pub fn disowned(image: Image, now: Wall) -> Image {
    let (owner, visibility) = (Project::new(RETAINED_OWNER), Visibility::Private);
    Image { owner, visibility, hidden: true, members: BTreeMap::new(), updated: now, ..image }
}

/// Whether an image is retained for other resources.
pub fn is_retained(image: &Image) -> bool {
    image.owner.as_str() == RETAINED_OWNER
}

fn retained() -> ImageList {
    let part = Part::Owned(Project::new(RETAINED_OWNER), Visibility::Private);
    ImageList { parts: vec![part], hidden: true, name: None }
}

/// Whether any image is retained.
pub(crate) fn has_retained(reader: &Reader<'_>) -> bool {
    retained().keys(reader).next().is_some()
}

/// The retained images that are no longer needed. A protected one belongs to a running operation.
pub(crate) fn unneeded(reader: &Reader<'_>) -> Vec<ImageId> {
    if reader.has_unreadable() {
        return Vec::new();
    }
    let list = retained();
    let ids = list.keys(reader).filter_map(|key| key.to_text().strip_prefix(Image::TABLE)?.parse().ok());
    let ids = ids.filter(|id: &ImageId| reader.keys_by(NEEDED, &id.to_string()).next().is_none());
    ids.filter(|id| reader.get::<Image>(id).is_ok_and(|found| found.is_some_and(|(image, _)| !image.protected)))
        .collect()
}

/// Adds to `txn`, which deletes `image`, a precondition that nothing needs it; fails if something does.
pub(crate) fn release(reader: &Reader<'_>, image: &Image, txn: &mut Txn) -> Result<(), ChangeError> {
    if reader.keys_by(NEEDED, &image.id.to_string()).next().is_some() {
        let needed = "delete the volumes and backups that need it, or attach the volumes to servers first";
        return Err(ChangeError::Status { status: "in use", needed });
    }
    let mark = mark(image.id);
    match reader.entry(&mark) {
        Some(entry) => txn.remove(mark, entry.modified),
        None => txn.absent(mark),
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use store::{CommitError, View};

    use super::*;
    use crate::rules::Viewer;
    use crate::{Images, Limits};

    #[test]
    fn need_and_delete_conflict_with_each_other() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), crate::indexes()).await.unwrap();
            let root = std::env::temp_dir().join(format!("mainstay-needed-{}", std::process::id()));
            let images = Images::open(&world, Arc::clone(&view), &root, Limits::default()).await.unwrap();
            let decide = async |decide: fn(&Reader<'_>, &Image, Revision, &mut Txn)| {
                let image = images.create(&Viewer::CLOUD, crate::Project::new("p"), None, Vec::new()).await.unwrap();
                let txn = view.read(|reader| {
                    let (image, revision) = reader.get::<Image>(&image.id).unwrap().unwrap();
                    let mut txn = Txn::new();
                    decide(reader, &image, revision, &mut txn);
                    txn
                });
                (image.id, txn.await.unwrap())
            };
            let needing = |_: &Reader<'_>, image: &Image, revision: Revision, txn: &mut Txn| {
                need(image, revision, txn);
                txn.create(Key::from(format!("volume/{}", image.id)), "");
            };
            let deleting = |reader: &Reader<'_>, image: &Image, revision: Revision, txn: &mut Txn| {
                release(reader, image, txn).unwrap();
                txn.remove(image.key(), revision);
            };
            let (image, needs) = decide(needing).await;
            images.delete(&Viewer::CLOUD, image).await.unwrap();
            let late = view.store().commit(needs).await;
            assert!(matches!(late, Err(CommitError::Conflict { .. })), "{late:?}");

            let (image, deletes) = decide(deleting).await;
            let found = view.read(|reader| reader.get::<Image>(&image).unwrap().unwrap()).await.unwrap();
            let mut needs = Txn::new();
            view.try_complete().unwrap().peek(|reader| needing(reader, &found.0, found.1, &mut needs));
            view.store().commit(needs).await.unwrap();
            let late = view.store().commit(deletes).await;
            assert!(matches!(late, Err(CommitError::Conflict { .. })), "{late:?}");
            std::fs::remove_dir_all(root).unwrap();
        });
    }
}
