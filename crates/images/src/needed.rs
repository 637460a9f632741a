//! Images that others still have to read, as a volume whose data is made only when a server has it: they are not deleted.
//!
//! Some images are there for such others only ([`kept`]), as the data of a backup. Nobody deletes these: they go when none needs them.
//!
//! This crate knows nobody who does. Their records say it in an index of the name [`NEEDED`], and the commit that makes one says
//! it with [`need`], so that a deletion at the same moment sees it or comes first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use store::{Key, Reader, Record, Revision, Txn};
use world::Wall;

use crate::image::{ContainerFormat, DiskFormat, Image, ImageId, Project, Status, Visibility};
use crate::layout::Layout;
use crate::list::{ImageList, Part};
use crate::rules::{ChangeError, Viewer};
use crate::service::{ImageError, Images};

/// The index from an image's id to the records that need its data. It is made by those who have the records.
pub const NEEDED: &str = "image needed by";

/// Who owns images that are kept for others. It is no project's id: no limits hold for it, and only administrators see them.
const NOBODY: &str = "kept for others";

/// What each commit that needs an image writes. It goes with the image.
fn mark(image: ImageId) -> Key {
    Key::from(format!("image-needed/{image}"))
}

/// Adds to `txn`, which makes a record that needs the data of `image`, that the image is there. Such commits do not conflict.
pub fn need(image: &Image, revision: Revision, txn: &mut Txn) {
    let mark = mark(image.id);
    txn.unchanged(image.key(), revision);
    if !txn.ops.iter().any(|op| *op.key() == mark) {
        txn.put(mark, Bytes::from_static(b"1"));
    }
}

/// An image that awaits data which others need. The commit that makes it makes the record of one who does, too.
pub fn kept(id: ImageId, format: DiskFormat, now: Wall) -> Image {
    Image {
        id,
        name: None,
        owner: Project::new(NOBODY),
        status: Status::Queued,
        visibility: Visibility::Private,
        disk_format: Some(format),
        container_format: Some(ContainerFormat::Bare),
        min_disk_gib: 0,
        min_ram_mib: 0,
        tags: BTreeSet::new(),
        properties: BTreeMap::new(),
        protected: false,
        hidden: true,
        created: now,
        updated: now,
        members: BTreeMap::new(),
        imports: Vec::new(),
        layout: Layout::default(),
    }
}

/// An image that its owner has no more. Its data stays for as long as others need it.
pub fn given_up(image: Image, now: Wall) -> Image {
    let (owner, visibility) = (Project::new(NOBODY), Visibility::Private);
    Image { owner, visibility, hidden: true, members: BTreeMap::new(), updated: now, ..image }
}

/// Whether an image is kept for others.
pub fn is_kept(image: &Image) -> bool {
    image.owner.as_str() == NOBODY
}

impl Images {
    /// Deletes the images that were kept for others and that nobody needs any more.
    pub(crate) async fn drop_unneeded(self: &Arc<Self>) -> Result<(), ImageError> {
        for id in self.read(unneeded).await? {
            match self.delete(&Viewer::CLOUD, id).await {
                // Another process does the same.
                Ok(()) | Err(ImageError::NotFound) => tracing::info!(image = %id, "nobody needs it any more: deleted"),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// The images that were kept for others and that nobody needs any more.
pub(crate) fn unneeded(reader: &Reader<'_>) -> Vec<ImageId> {
    if reader.has_unreadable() {
        return Vec::new();
    }
    let of_nobody = Part::Owned(Project::new(NOBODY), Visibility::Private);
    let kept = ImageList { parts: vec![of_nobody], hidden: true, name: None };
    let ids = kept.keys(reader).filter_map(|key| key.to_text().strip_prefix(Image::TABLE)?.parse().ok());
    ids.filter(|id: &ImageId| reader.keys_by(NEEDED, &id.to_string()).next().is_none()).collect()
}

/// Adds to `txn`, which deletes `image`, that nobody needs it; refuses if somebody does.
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
    fn who_needs_an_image_and_who_deletes_it_exclude_each_other() {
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
            view.peek(|reader| needing(reader, &found.0, found.1, &mut needs));
            view.store().commit(needs).await.unwrap();
            let late = view.store().commit(deletes).await;
            assert!(matches!(late, Err(CommitError::Conflict { .. })), "{late:?}");
            std::fs::remove_dir_all(root).unwrap();
        });
    }
}
