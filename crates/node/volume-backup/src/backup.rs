//! Writes a backup, or resumes one.
//!
//! Three stages overlap: workers read, hash and compress batches of chunks; the writer appends them to packs in their
//! order; packs are uploaded. Each queue between them is short, so the memory depends only on the number of segments.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use driver::{BackupJob, CaptureId, Completion, DriverError, Extents, Pack, PackStore, StoredPacks, failure};
use futures_util::future::{BoxFuture, try_join};
use futures_util::{TryStreamExt, stream};
use tokio::sync::mpsc;

use crate::chunk::{self, Area, Content};
use crate::fetch::{self, Manifest};
use crate::format::{self, CHUNK_BYTES, Header, Index, SEGMENT_BYTES, Segment};
use crate::plan::{Planner, SegmentPlan};
use crate::workers::{Task, Workers};
use crate::writer::{Progress, SegmentEnd, Upload, Writer};
use crate::{Disk, Result};

/// The chunks of one job for a worker: 2 MiB.
const BATCH_CHUNKS: usize = 32;
/// The batches that are read ahead of the writer.
const BATCHES_QUEUED: usize = 8;
/// One pack is replicated while the next is sent.
const UPLOADS: usize = 2;

/// The size at which a pack of a disk of this size ends. Each pack costs records in the cell's store, so a large disk
/// has large packs.
pub fn pack_bytes(disk_bytes: u64) -> u64 {
    (disk_bytes / 8192).clamp(64 << 20, 2 << 30)
}

/// The capture that a backup reads.
pub struct Source {
    /// Its data.
    pub disk: Arc<dyn Disk>,
    /// Its size.
    pub bytes: u64,
    /// The ranges that may have data.
    pub allocated: Extents,
    /// The ranges that may have changed since [`Backup::parent_capture`]; `None`: unknown.
    pub changed: Option<Extents>,
}

/// A backup that is not complete.
pub struct Backup<'a> {
    job: &'a BackupJob,
    store: &'a dyn PackStore,
    stored: Vec<Pack>,
    parent: Option<Manifest>,
}

/// An input of the writer.
enum WriterInput {
    Inherit(Segment),
    Batch(Task<Vec<(u32, Content)>>),
    End(SegmentEnd),
}

/// The queue in front of the writer.
struct Pipeline {
    queue: VecDeque<WriterInput>,
    writer: Writer,
}

impl Pipeline {
    async fn push(&mut self, input: WriterInput) -> Result<()> {
        self.queue.push_back(input);
        self.drain_to(BATCHES_QUEUED).await
    }

    async fn drain_to(&mut self, length: usize) -> Result<()> {
        while self.queue.len() > length
            && let Some(input) = self.queue.pop_front()
        {
            match input {
                WriterInput::Inherit(segment) => self.writer.inherit(segment),
                WriterInput::Batch(task) => {
                    for (position, content) in task.result().await? {
                        self.writer.add(position, content).await;
                    }
                }
                WriterInput::End(end) => self.writer.end_segment(end).await,
            }
        }
        Ok(())
    }
}

impl<'a> Backup<'a> {
    /// Finds the stored packs and the parent of a backup; `None` if it is already complete.
    pub async fn open(job: &'a BackupJob, store: &'a dyn PackStore) -> Result<Option<Backup<'a>>> {
        let StoredPacks::Partial(stored) = store.list(job.image).await? else { return Ok(None) };
        let parent = match job.parent {
            Some(manifest) => unless_damaged(Manifest::fetch(store, manifest).await)?,
            None => None,
        };
        Ok(Some(Backup { job, store, stored, parent }))
    }

    /// The capture that its parent was read from.
    pub fn parent_capture(&self) -> Option<CaptureId> {
        self.parent.as_ref().map(|parent| parent.header.capture)
    }

    /// Stores the packs that are missing, and the manifest. A pack ends with the segment in which it reaches `pack_bytes`.
    pub async fn write(&self, source: &Source, workers: &Workers, pack_bytes: u64) -> Result<Completion> {
        let disk_bytes = source.bytes.min(self.job.disk_bytes);
        if source.bytes > disk_bytes && source.allocated.end() > disk_bytes.next_multiple_of(CHUNK_BYTES as u64) {
            return Err(DriverError::Refused(failure!(
                BackupSourceExtended,
                "the volume was extended before the backup began"
            )));
        }
        let progress = self.resume(disk_bytes).await?;
        let start = progress.header.covers.end;
        let (uploads, packs) = mpsc::channel(1);
        let pipeline = Pipeline { queue: VecDeque::new(), writer: Writer::new(progress, uploads, pack_bytes) };
        let read = Box::pin(self.read(source, (start, disk_bytes), workers, pipeline));
        Ok(try_join(self.upload(packs), read).await?.1)
    }

    /// The part of the backup that earlier attempts have stored.
    async fn resume(&self, disk_bytes: u64) -> Result<Progress> {
        let header = Header { capture: self.job.capture, disk_bytes, covers: 0..0 };
        let table = self.parent.as_ref().map(|parent| parent.table.clone()).unwrap_or_default();
        let mut progress = Progress { header, table, segments: Vec::new(), packs: 0 };
        for pack in &self.stored {
            let Some(trailer) = unless_damaged(fetch::trailer(self.store, *pack).await)?.flatten() else { break };
            let (found, segments) = format::decode_manifest(trailer, *pack, &mut progress.table)?;
            if found != (Header { covers: progress.header.covers.end..found.covers.end, ..progress.header.clone() }) {
                break;
            }
            progress.segments.extend(segments);
            (progress.header.covers.end, progress.packs) = (found.covers.end, progress.packs + 1);
        }
        Ok(progress)
    }

    fn upload(&self, mut packs: mpsc::Receiver<Upload>) -> BoxFuture<'a, Result<()>> {
        let (store, image) = (self.store, self.job.image);
        let packs = stream::poll_fn(move |context| packs.poll_recv(context).map(|pack| pack.map(Ok::<_, DriverError>)));
        Box::pin(packs.try_for_each_concurrent(UPLOADS, move |(number, parts)| store.put(image, number, parts)))
    }

    /// Passes the segments from `start` on to the writer.
    async fn read(
        &self,
        source: &Source,
        (start, disk_bytes): (u64, u64),
        workers: &Workers,
        mut pipeline: Pipeline,
    ) -> Result<Completion> {
        let (parent, end) = (self.parent.as_ref(), disk_bytes.div_ceil(SEGMENT_BYTES));
        let planner = Planner::new(parent, &source.allocated, source.changed.as_ref(), disk_bytes);
        for number in self.segment_numbers(source) {
            if !(start..end).contains(&number) {
                continue;
            }
            let before = parent.and_then(|parent| parent.segment(number));
            if planner.is_inherited(number, before) {
                if let Some(segment) = before {
                    pipeline.push(WriterInput::Inherit(segment.clone())).await?;
                }
                continue;
            }
            let (plan, before) = self.plan(&planner, number, before).await?;
            let (known, area) = (Arc::new(plan.known), Area { segment: number, disk_bytes });
            for positions in plan.positions.chunks(BATCH_CHUNKS) {
                let (disk, positions, known) = (Arc::clone(&source.disk), positions.to_vec(), Arc::clone(&known));
                let task = workers.submit(move || chunk::read(&*disk, area, &positions, &known));
                pipeline.push(WriterInput::Batch(task)).await?;
            }
            let read_bytes = (plan.positions.len() * CHUNK_BYTES) as u64;
            pipeline
                .push(WriterInput::End(SegmentEnd { number, unchanged: plan.unchanged, before, read_bytes }))
                .await?;
        }
        pipeline.drain_to(0).await?;
        Ok(pipeline.writer.finish(end).await)
    }

    /// The segments that have data now, or had in the parent.
    fn segment_numbers(&self, source: &Source) -> BTreeSet<u64> {
        let earlier = self.parent.iter().flat_map(|parent| &parent.segments).map(|segment| segment.number);
        source.allocated.regions().chain(earlier).collect()
    }

    /// The plan for a segment, and the parent's segment if it may be shared.
    async fn plan(
        &self,
        planner: &Planner<'_>,
        number: u64,
        before: Option<&Segment>,
    ) -> Result<(SegmentPlan, Option<(Segment, Index)>)> {
        let Some((parent, segment)) = self.parent.as_ref().zip(before) else {
            return Ok((planner.plan(number, None), None));
        };
        let Some(index) = unless_damaged(parent.index(self.store, segment).await)? else {
            return Ok((planner.read_all(number), None));
        };
        let plan = planner.plan(number, Some((segment, &index)));
        let before = plan.may_share_index.then(|| (segment.clone(), index));
        Ok((plan, before))
    }
}

/// `None` if stored data is unreadable for good. The backup then reads that part of the disk instead.
fn unless_damaged<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(DriverError::Refused(reason)) => {
            tracing::warn!(%reason, "a backup cannot reuse stored data, and reads it from the volume");
            Ok(None)
        }
        Err(error @ DriverError::Failed(_)) => Err(error),
    }
}
