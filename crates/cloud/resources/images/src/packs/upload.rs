//! Stores the packs of a pending backup, and lists them for a writer that resumes.
//!
//! ```text
//!   received and synced ── hash verified ── published ──commit──▶ a replica ── replicated ──commit──▶ in a page
//! ```
//! Until the last commit, the pack is an unreferenced blob that a pin protects. After a failure the reconciler removes it,
//! and after a crash the next start does.

use std::collections::BTreeMap;
use std::sync::Arc;

use blobstore::blobs::{BlobError, ReceivedBlob};
use blobstore::peers::ReplicaRequest;
use blobstore::{BlobRef, Sha256};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::BoxStream;
use node_spec::{PACK_BYTES_MAX, PACKS_MAX};
use store::{Reader, Record, Txn};

use super::{PackError, written_by};
use crate::holders::has_holder;
use crate::image::{Image, ImageId, Project};
use crate::ingest::SLOT_WAIT_MAX;
use crate::pack_page::{self, PAGE_PACKS, Pack, PackPage};
use crate::service::Images;
use crate::state::BlobPin;
use crate::upload_totals::UploadTotal;
use crate::verify::{UNLIMITED, time_for};

/// How often a writer may store its whole volume, or each pack number, with different content.
const ATTEMPTS_MAX: usize = 4;
/// The bytes and packs that a backup of any size may store in addition.
const EXTRA_BYTES: u64 = 1 << 30;
const EXTRA_PACKS: u64 = 1024;
/// A backup may store one pack for this many bytes of its volume.
const VOLUME_BYTES_PER_PACK: u64 = 4 << 20;

/// A part of a pack's upload.
#[derive(Clone, Debug)]
pub struct PackChunk {
    /// The bytes that follow the previous chunk.
    pub data: Bytes,
    /// The hash of the whole pack, in its last chunk.
    pub hash: Option<Sha256>,
}

/// The state of a backup, for its writer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Progress {
    /// The latest pack of each number, in order, unless it is lost.
    Pending(Vec<Pack>),
    /// It is complete, with this manifest.
    Complete(Sha256),
}

type Chunks = BoxStream<'static, Result<PackChunk, PackError>>;

impl Images {
    /// Stores a pack of the backup that `node` writes. Returns when it is durable, replicated and recorded. Idempotent.
    pub async fn put_pack(
        self: &Arc<Self>,
        node: &str,
        id: ImageId,
        number: u32,
        chunks: Chunks,
    ) -> Result<BlobRef, PackError> {
        if number as usize >= PACKS_MAX {
            return Err(PackError::Refused(format!("the backup {id} has more than {PACKS_MAX} packs")));
        }
        let allowed = self.view.read(|reader| allowed_bytes(reader, &written_by(reader, id, node)?.0)).await??;
        // Each node gets the share of a project.
        let owner = Project::new(node);
        let permit = self.world.timeout(SLOT_WAIT_MAX, self.pack_slots.acquire(Some(&owner))).await;
        let permit = permit.map_err(|_| PackError::Unavailable("too many packs are being uploaded".into()))?;
        let (reply, answer) = tokio::sync::oneshot::channel();
        let (images, node) = (Arc::clone(self), node.to_owned());
        // In its own task, so that a caller that disconnects cannot leave a file without a record.
        self.world.spawn("pack upload", async move {
            let stored = async {
                let (received, blob) = images.receive_pack(chunks, allowed.min(PACK_BYTES_MAX)).await?;
                let _pin = images.publish_pack(&received, blob.hash).await?;
                images.replicate_pack(blob).await?;
                let appended = images.view.decide(|reader, txn| {
                    let (image, revision) = written_by(reader, id, &node)?;
                    append(reader, &image, Pack { number, blob }, txn)?;
                    if !txn.ops.is_empty() {
                        txn.unchanged(image.key(), revision).exists(images.replica(blob.hash).key());
                    }
                    Ok::<_, PackError>(blob)
                });
                Ok::<_, PackError>(appended.await?.value)
            };
            let result = stored.await;
            drop(permit);
            let _caller_gone = reply.send(result);
        });
        answer.await.unwrap_or_else(|_| Err(PackError::Unavailable("the upload's task ended".into())))
    }

    /// The state of the backup that `node` writes, with its packs from the number `from` on.
    pub async fn backup_progress(&self, node: &str, id: ImageId, from: u32) -> Result<Progress, PackError> {
        let progress = self.view.read(|reader| {
            if let Some(content) = written_by(reader, id, node)?.0.content() {
                return Ok(Progress::Complete(content.sha256));
            }
            let latest: BTreeMap<u32, Pack> =
                pack_page::uploaded(reader, id, from)?.into_iter().map(|pack| (pack.number, pack)).collect();
            let stored = latest.into_values().filter(|pack| has_holder(reader, pack.blob.hash));
            Ok::<_, PackError>(Progress::Pending(stored.collect()))
        });
        progress.await?
    }

    /// There is no minimum rate: a writer that skips unchanged data sends empty chunks, possibly for hours.
    async fn receive_pack(&self, mut chunks: Chunks, max_bytes: u64) -> Result<(ReceivedBlob, BlobRef), PackError> {
        let mut receiver = self.blobs.receive(&world::ids::random_uuid(&self.world).simple().to_string()).await?;
        let (mut digest, mut size_bytes) = (ring::digest::Context::new(&ring::digest::SHA256), 0);
        let interrupted = |reason: &str| PackError::Unavailable(reason.to_owned());
        let expected = loop {
            let next = self.world.timeout(self.limits.upload_idle_max, chunks.next()).await;
            let next = next.map_err(|_| interrupted("the upload of a pack has stalled"))?;
            let chunk = next.ok_or_else(|| interrupted("the upload of a pack ended before its hash"))??;
            size_bytes += chunk.data.len() as u64;
            if size_bytes > max_bytes {
                return Err(PackError::Refused(format!("the pack is larger than the {max_bytes} bytes allowed")));
            }
            digest.update(&chunk.data);
            crate::reclaim::write(self, &mut receiver, &chunk.data).await?;
            if let Some(hash) = chunk.hash {
                break hash;
            }
        };
        let hash = Sha256::of(digest);
        if size_bytes == 0 {
            return Err(PackError::Refused("the pack is empty".into()));
        }
        if hash != expected {
            return Err(PackError::Refused(format!("the data sent as pack {expected} has the hash {hash}")));
        }
        Ok((receiver.finish().await?, BlobRef { hash, size_bytes }))
    }

    async fn publish_pack(&self, received: &ReceivedBlob, hash: Sha256) -> Result<BlobPin, PackError> {
        let _blob_lock = self.blob_lock.lock().await;
        if let Err(error) = self.blobs.publish(received, hash).await {
            self.blobs.discard(received).await;
            return Err(error.into());
        }
        if let Err(error) = self.record_replica(hash).await {
            self.remove_if_unnamed(hash).await;
            return Err(PackError::Unavailable(error.to_string()));
        }
        Ok(BlobPin::new(&self.state, hash))
    }

    /// Fails unless the pack has as many replicas as the reachable holders allow. With a bucket it has at least one
    /// remote replica, so that packs cannot accumulate on a small local disk.
    async fn replicate_pack(self: &Arc<Self>, blob: BlobRef) -> Result<(), PackError> {
        let (targets, needed) = self.replica_targets(blob.hash);
        let mut missing = needed.max(usize::from(self.context.bucket().is_some() && self.context.owns_buckets()));
        let from = vec![self.context.name.clone()];
        let request = ReplicaRequest { hash: blob.hash, size_bytes: blob.size_bytes, from };
        let (mut targets, mut refusals) = (targets.iter(), Vec::new());
        while missing > 0 {
            let mut calls = Vec::new();
            for target in targets.by_ref().take(missing) {
                calls.push(self.replicate_to(target, &request));
            }
            if calls.is_empty() {
                let reason = format!("a pack of the backup cannot be replicated: {}", refusals.join("; "));
                let full = BlobError::Full.to_string();
                let is_full = refusals.iter().all(|refusal: &String| refusal.contains(&full));
                return Err(if is_full { PackError::ReplicasFull(reason) } else { PackError::Unavailable(reason) });
            }
            for answer in join_all(calls).await {
                match answer {
                    Ok(()) => missing -= 1,
                    Err(refusal) => refusals.push(refusal),
                }
            }
        }
        Ok(())
    }

    async fn replicate_to(self: &Arc<Self>, target: &str, request: &ReplicaRequest) -> Result<(), String> {
        let wait = time_for(BlobRef { hash: request.hash, size_bytes: request.size_bytes }, UNLIMITED);
        match self.world.timeout(wait, self.request_replica(target, request)).await {
            Ok(answer) => answer.map_err(|refusal| format!("{target}: {}", refusal.reason)),
            Err(_) => Err(format!("{target} did not answer")),
        }
    }
}

/// The bytes that a backup may still store. Nodes are not trusted, so the size of the volume bounds them.
fn allowed_bytes(reader: &Reader<'_>, image: &Image) -> Result<u64, PackError> {
    let refused = |reason: &str| PackError::Refused(format!("the backup {} {reason}", image.id));
    let volume_bytes = image.pending_packs().ok_or_else(|| refused("is complete"))?.volume_bytes;
    let stored = UploadTotal::by(reader, image.id);
    let bytes_max = volume_bytes.saturating_mul(ATTEMPTS_MAX as u64).saturating_add(EXTRA_BYTES);
    if stored.bytes >= bytes_max || stored.packs >= EXTRA_PACKS + volume_bytes / VOLUME_BYTES_PER_PACK {
        return Err(refused("has stored more than its volume can need"));
    }
    Ok(bytes_max - stored.bytes)
}

/// Makes `pack` the latest with its number. Earlier ones stay, so a delayed upload cannot remove a pack that the
/// backup is about to reference.
fn append(reader: &Reader<'_>, image: &Image, pack: Pack, txn: &mut Txn) -> Result<(), PackError> {
    allowed_bytes(reader, image)?;
    let empty = PackPage::for_upload(image.id, pack.number);
    let (mut page, revision) = reader.get::<PackPage>(&empty.id())?.map_or((empty, None), |it| (it.0, Some(it.1)));
    if page.packs.iter().rfind(|stored| stored.number == pack.number) == Some(&pack) {
        return Ok(());
    }
    page.packs.retain(|stored| *stored != pack);
    page.packs.push(pack);
    if page.packs.len() > ATTEMPTS_MAX * PAGE_PACKS {
        return Err(PackError::Refused(format!("the backup {} has replaced its packs too often", image.id)));
    }
    txn.upsert(page.key(), revision, page.encode());
    Ok(())
}
