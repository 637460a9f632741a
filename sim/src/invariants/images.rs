//! Every image has its recorded data, and no other data exists.
//!
//! An image without its bytes is acknowledged data that was lost; bytes without an image fill a disk unnoticed. The
//! first must hold at any moment: some disk has the bytes, whichever processes run. The leftovers of an interrupted
//! upload, a `saving` record or an unreferenced blob, are promised to be gone only after the next start of the image
//! service, and are checked only then; likewise a disk that a node exported, after the next start of its agent.

use std::collections::BTreeSet;

use bytes::Bytes;
use images::packs::{self, PackPage};
use images::{Image, Object, ObjectState, Replica, Status};

use super::{Scene, all};
use crate::cell::{BLOBS, sha256};
use crate::content::list_deleted_images;

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let mut images = match all::<Image>(scene.reader) {
        Ok(images) => images,
        Err(error) => return vec![format!("an image record cannot be read: {error}")],
    };
    images.extend(list_deleted_images(&all(scene.reader).unwrap_or_default()));
    let objects = match all::<Object>(scene.reader) {
        Ok(objects) => objects,
        Err(error) => return vec![format!("a record of an object cannot be read: {error}")],
    };
    let pages = match all::<PackPage>(scene.reader) {
        Ok(pages) => pages,
        Err(error) => return vec![format!("a page of packs cannot be read: {error}")],
    };
    let mut complaints = Vec::new();
    let mut named: BTreeSet<String> =
        pages.iter().flat_map(PackPage::blobs).map(|blob| format!("{BLOBS}{}", blob.hash)).collect();
    for image in &images {
        if matches!(image.status, Status::Saving(_)) && scene.files.restarted {
            complaints.push(format!("image {} is saving for ever", image.id));
        }
        let missing = image.layout.page_ids().iter().filter(|id| scene.reader.entry_of::<PackPage>(id).is_none());
        complaints.extend(missing.map(|id| format!("image {} lacks the page {id}", image.id)));
        // A backup consists of several blobs, which other images may share.
        for blob in packs::blobs(scene.reader, image) {
            let path = format!("{BLOBS}{}", blob.hash);
            let mut copies: Vec<_> = scene.files.images.iter().filter_map(|(_, files)| files.get(&path)).collect();
            let of_it = |object: &&Object| object.hash == blob.hash && object.state == ObjectState::Complete;
            let objects = objects.iter().filter(of_it);
            copies.extend(objects.filter_map(|object| scene.files.bucket.get(object.path().as_ref())));
            let differs = |bytes: &Bytes| sha256(bytes) != blob.hash || bytes.len() as u64 != blob.size_bytes;
            if scene.files.damage.degraded.contains(&blob.hash) {
                copies.retain(|bytes| !differs(bytes));
            }
            if copies.is_empty() && !scene.files.damage.destroyed.contains(&blob.hash) {
                complaints.push(format!("image {} is {} and lacks {}", image.id, image.status.name(), blob.hash));
            }
            if copies.into_iter().any(differs) {
                complaints.push(format!("image {} has other bytes than it says", image.id));
            }
            named.insert(path);
        }
    }
    if scene.files.restarted {
        let all = scene.files.images.iter().flat_map(|(daemon, files)| files.keys().map(move |path| (daemon, path)));
        let unnamed = all.filter(|(_, path)| !named.contains(*path) && !path.starts_with(blobstore::blobs::DAMAGED));
        complaints.extend(unnamed.map(|(daemon, path)| format!("{daemon}: {path} is left, and no image names it")));
        complaints.extend(not_as_recorded(scene));
        let recorded: BTreeSet<String> = objects.iter().map(|object| object.path().to_string()).collect();
        let in_bucket: BTreeSet<String> = scene.files.bucket.keys().cloned().collect();
        complaints
            .extend(in_bucket.difference(&recorded).map(|path| format!("the bucket has {path}, which has no record")));
        let whole = objects
            .iter()
            .filter(|object| object.state == ObjectState::Complete)
            .map(|object| object.path().to_string());
        let missing = whole.filter(|path| !in_bucket.contains(path));
        complaints.extend(missing.map(|path| format!("the bucket does not have {path}, as a record says")));
        complaints.extend(scene.files.exports.iter().map(|path| format!("the exported disk {path} is left")));
    }
    complaints
}

/// The replicas recorded for each process exist in its directory.
fn not_as_recorded(scene: &Scene<'_>) -> Vec<String> {
    let replicas = match all::<Replica>(scene.reader) {
        Ok(replicas) => replicas,
        Err(error) => return vec![format!("a record of a blob cannot be read: {error}")],
    };
    let is_missing = |one: &&Replica| {
        let path = format!("{BLOBS}{}", one.hash);
        let mut own = scene.files.images.iter().filter(|(daemon, _)| one.holder.ends_with(&format!("/{daemon}")));
        !own.any(|(_, files)| files.contains_key(&path))
    };
    replicas
        .iter()
        .filter(is_missing)
        .map(|one| format!("{} holds {} on record and not on disk", one.holder, one.hash))
        .collect()
}
