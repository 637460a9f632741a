//! Completes a backup: writes its pages in batches, then activates its image in one commit.
//!
//! Pages are named after their content, so a repeated call continues, and concurrent calls cannot mix their lists.

use std::collections::BTreeSet;

use blobstore::{BlobRef, Sha256};
use node_spec::PACKS_MAX;
use store::{Reader, Record, Revision, Txn};
use world::Wall;

use super::{PackError, parent, written_by};
use crate::holders::has_holder;
use crate::image::{Content, Image, ImageId, Status};
use crate::layout::PackLayout;
use crate::pack_page::{self, PAGE_PACKS, PackPage};
use crate::service::Images;

/// Pages that are written in one commit: about 300 KiB.
const WRITTEN_AT_ONCE: usize = 24;
/// The pages that a backup may create, including those of abandoned calls.
const CREATED_MAX: usize = 4 * PACKS_MAX / PAGE_PACKS;

/// The end of a backup, as its node describes it.
#[derive(Clone, Debug)]
pub struct Completion {
    /// The pack at which a restore starts.
    pub manifest: Sha256,
    /// The other packs that it references, each its own or its parent's.
    pub packs: BTreeSet<Sha256>,
    /// The size of its disk as a qcow2 file.
    pub file_bytes: u64,
}

impl Images {
    /// Completes the backup that `node` writes. Idempotent.
    pub async fn complete_backup(&self, node: &str, id: ImageId, mut completion: Completion) -> Result<(), PackError> {
        completion.packs.insert(completion.manifest);
        let packs = &completion.packs;
        if packs.len() > PACKS_MAX {
            let reason = format!("the backup {id} needs more than {PACKS_MAX} packs: create a full backup");
            return Err(PackError::Refused(reason));
        }
        loop {
            let now = self.world.wall();
            let advanced = self.view.decide(|reader, txn| {
                let (image, revision) = written_by(reader, id, node)?;
                advance(reader, (image, revision), &completion, now, txn)
            });
            if advanced.await?.value {
                tracing::info!(image = %id, packs = packs.len(), "a streamed backup is complete");
                return Ok(());
            }
        }
    }
}

/// Fills `txn` with the next commit. Returns whether the backup is complete after it.
fn advance(
    reader: &Reader<'_>,
    (mut image, revision): (Image, Revision),
    completion: &Completion,
    now: Wall,
    txn: &mut Txn,
) -> Result<bool, PackError> {
    let id = image.id;
    let &Completion { manifest, packs: ref needed, file_bytes } = completion;
    let refused = |reason: &str| PackError::Refused(format!("the backup {id} {reason}"));
    let Some(layout) = image.pending_packs().cloned() else {
        let is_same = image.content().is_some_and(|content| content.sha256 == manifest);
        return if is_same { Ok(true) } else { Err(refused("is complete, with another manifest")) };
    };
    let mut inherited = Vec::new();
    for page in parent(reader, &image)?.iter().flat_map(|parent| parent.layout.page_ids()) {
        inherited.extend(reader.get::<PackPage>(page)?.map(|(page, _)| page));
    }
    let own: Vec<BlobRef> = pack_page::uploaded(reader, id, 0)?.iter().map(|pack| pack.blob).collect();
    let unknown = |hash: Sha256| refused(&format!("names the pack {hash}, which neither it nor its parent has stored"));
    let pages = paginate(id, inherited, &own, needed).map_err(unknown)?;
    if let Some(lost) = needed.iter().find(|hash| !has_holder(reader, **hash)) {
        return Err(PackError::Lost(*lost));
    }
    for page in pages.iter().filter(|page| reader.entry(&page.key()).is_none()).take(WRITTEN_AT_ONCE) {
        txn.create(page.key(), page.encode());
    }
    if !txn.ops.is_empty() {
        if reader.count(pack_page::created_by(id)) > CREATED_MAX {
            return Err(refused("has changed its list of packs too often"));
        }
        txn.unchanged(image.key(), revision);
        return Ok(false);
    }
    let manifest =
        pages.iter().flat_map(PackPage::blobs).find(|blob| blob.hash == manifest).ok_or_else(|| unknown(manifest))?;
    // Only clients of the image API use the other digests, and a streamed backup shows none.
    image.status = Status::Active(Content {
        size_bytes: manifest.size_bytes,
        virtual_bytes: layout.volume_bytes,
        packed: false,
        sha256: manifest.hash,
        sha512: [0; 64],
        md5: [0; 16],
    });
    let pages = pages.iter().map(Record::id).collect();
    image.layout.packs = Some(Box::new(PackLayout { parent: None, pages, file_bytes, ..layout }));
    image.updated = now;
    txn.replace(image.key(), revision, image.encode());
    Ok(true)
}

/// The pages that list exactly the `needed` packs, or a needed pack that is unknown. All but the last page are full.
/// Packs stay in the order of their age, because those of one age tend to become unneeded together.
fn paginate(
    image: ImageId,
    inherited: Vec<PackPage>,
    own: &[BlobRef],
    needed: &BTreeSet<Sha256>,
) -> Result<Vec<PackPage>, Sha256> {
    let is_shared =
        |page: &PackPage| page.packs.len() == PAGE_PACKS && page.blobs().all(|blob| needed.contains(&blob.hash));
    let (mut pages, rewritten): (Vec<_>, Vec<_>) = inherited.into_iter().partition(is_shared);
    let mut unlisted = needed.clone();
    for blob in pages.iter().flat_map(PackPage::blobs) {
        unlisted.remove(&blob.hash);
    }
    let candidates = rewritten.iter().flat_map(PackPage::blobs).chain(own.iter().copied());
    let rest: Vec<BlobRef> = candidates.filter(|blob| unlisted.remove(&blob.hash)).collect();
    pages.extend(rest.chunks(PAGE_PACKS).map(|blobs| PackPage::immutable(image, blobs)));
    unlisted.first().map_or(Ok(pages), |unknown| Err(*unknown))
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use world::ids::uuid::Uuid;

    use super::*;

    fn blobs(numbers: Range<u32>) -> Vec<BlobRef> {
        let blob = |number: u32| {
            let mut hash = [0; 32];
            hash[..4].copy_from_slice(&number.to_le_bytes());
            BlobRef { hash: Sha256(hash), size_bytes: node_spec::PACK_BYTES_MAX }
        };
        numbers.map(blob).collect()
    }

    fn hashes(blobs: &[BlobRef]) -> BTreeSet<Sha256> {
        blobs.iter().map(|blob| blob.hash).collect()
    }

    fn image(number: u128) -> ImageId {
        ImageId::from_uuid(Uuid::from_u128(number))
    }

    #[test]
    fn incremental_backup_shares_unchanged_pages() {
        let full = paginate(image(1), Vec::new(), &blobs(0..10_000), &hashes(&blobs(0..10_000))).unwrap();
        assert_eq!(full.len(), 40);
        let needed = [blobs(0..300), blobs(301..10_020)].concat();
        let next = paginate(image(2), full.clone(), &blobs(10_000..10_030), &hashes(&needed)).unwrap();
        assert_eq!((next.len(), next.iter().filter(|page| page.image == image(2)).count()), (40, 2));
        let listed: Vec<BlobRef> = next.iter().flat_map(PackPage::blobs).collect();
        assert_eq!((listed.len(), hashes(&listed)), (needed.len(), hashes(&needed)));
        let foreign = blobs(20_000..20_001);
        assert_eq!(paginate(image(2), full, &[], &hashes(&foreign)), Err(foreign[0].hash));
    }

    #[test]
    fn largest_batch_of_pages_fits_a_transaction() {
        let mut txn = Txn::new();
        for page in blobs(0..(WRITTEN_AT_ONCE * PAGE_PACKS) as u32).chunks(PAGE_PACKS) {
            let page = PackPage::immutable(image(1), page);
            assert_eq!(PackPage::decode(&page.encode()).as_ref(), Ok(&page));
            txn.create(page.key(), page.encode());
        }
        txn.check().unwrap();
    }
}
