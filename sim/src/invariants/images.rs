//! What an image is said to have is there, and nothing else is.
//!
//! An image without its bytes is lost data that was acknowledged; bytes without an image fill a disk that nobody looks at.
//! The first holds at any moment: some disk has them, whoever is there. What an upload that was cut off left, a record that is `saving` or a blob that nobody
//! names, is promised to be gone only after the next start of the image service, and is looked for only then; and so is a
//! disk that a node exported, after the next start of its agent.

use std::collections::BTreeSet;

use bytes::Bytes;
use images::{Held, Image, Object, ObjectState, Status};

use super::{Scene, all};
use crate::cell::{BLOBS, sha256};

pub(super) fn check(scene: &Scene<'_>) -> Vec<String> {
    let images = match all::<Image>(scene.reader) {
        Ok(images) => images,
        Err(error) => return vec![format!("an image record cannot be read: {error}")],
    };
    let objects = match all::<Object>(scene.reader) {
        Ok(objects) => objects,
        Err(error) => return vec![format!("a record of an object cannot be read: {error}")],
    };
    let mut complaints = Vec::new();
    let mut named = BTreeSet::new();
    for image in &images {
        if matches!(image.status, Status::Saving(_)) && scene.files.restarted {
            complaints.push(format!("image {} is saving for ever", image.id));
        }
        // Data in pieces is in several, which other images may name, too.
        for blob in image.blobs() {
            let path = format!("{BLOBS}{}", blob.hash);
            let mut copies: Vec<_> = scene.files.images.iter().filter_map(|(_, files)| files.get(&path)).collect();
            let of_it = |object: &&Object| object.hash == blob.hash && object.state == ObjectState::Whole;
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
        let all = scene.files.images.iter().flat_map(|(who, files)| files.keys().map(move |path| (who, path)));
        let unnamed = all.filter(|(_, path)| !named.contains(*path) && !path.starts_with(images::blobs::DAMAGED));
        complaints.extend(unnamed.map(|(who, path)| format!("{who}: {path} is left, and no image names it")));
        complaints.extend(not_as_recorded(scene));
        let recorded: BTreeSet<String> = objects.iter().map(|object| object.path().to_string()).collect();
        let there: BTreeSet<String> = scene.files.bucket.keys().cloned().collect();
        complaints.extend(there.difference(&recorded).map(|path| format!("the bucket has {path}, which nobody knows")));
        let whole =
            objects.iter().filter(|object| object.state == ObjectState::Whole).map(|object| object.path().to_string());
        let missing = whole.filter(|path| !there.contains(path));
        complaints.extend(missing.map(|path| format!("the bucket does not have {path}, as a record says")));
        complaints.extend(scene.files.exports.iter().map(|path| format!("the exported disk {path} is left")));
    }
    complaints
}

/// What each process of the cell holds on record is what its directory has.
fn not_as_recorded(scene: &Scene<'_>) -> Vec<String> {
    let held = match all::<Held>(scene.reader) {
        Ok(held) => held,
        Err(error) => return vec![format!("a record of a blob cannot be read: {error}")],
    };
    let lies = |one: &&Held| {
        let path = format!("{BLOBS}{}", one.hash);
        let mut own = scene.files.images.iter().filter(|(who, _)| one.holder.ends_with(&format!("/{who}")));
        !own.any(|(_, files)| files.contains_key(&path))
    };
    held.iter().filter(lies).map(|one| format!("{} holds {} on record and not on disk", one.holder, one.hash)).collect()
}
