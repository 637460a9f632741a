//! Appends chunks and indexes to packs, which are uploaded while they are written.
//!
//! A pack ends at the end of a segment, and refers only to itself and to the parent's packs. So any sequence of packs whose
//! trailers cover adjacent segments is a valid start of the backup, even if different attempts have stored them.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use driver::{Completion, Pack, PackPart};
use ring::digest;
use tokio::sync::mpsc;

use crate::chunk::Content;
use crate::format::{self, Chunk, Hash, Header, Index, PackId, PackTable, Segment, hash_of, sha256};
use crate::qcow2::Layout;

/// The size of the parts in which a pack is sent.
const PART_BYTES: usize = 512 << 10;
/// The parts that wait for the network.
const PARTS_QUEUED: usize = 8;
/// A pack also ends after this many times its size was read, so that a backup of mostly known data can resume.
const READ_FACTOR: u64 = 16;

/// A pack to upload: its number and its content.
pub(crate) type Upload = (u32, mpsc::Receiver<PackPart>);

struct OpenPack {
    id: PackId,
    parts: mpsc::Sender<PackPart>,
    digest: digest::Context,
    buffer: Vec<u8>,
    bytes: u64,
}

impl OpenPack {
    async fn append(&mut self, mut data: &[u8]) {
        self.bytes += data.len() as u64;
        while !data.is_empty() {
            let (part, rest) = data.split_at(data.len().min(PART_BYTES - self.buffer.len()));
            self.buffer.extend_from_slice(part);
            data = rest;
            if self.buffer.len() == PART_BYTES {
                let full = std::mem::replace(&mut self.buffer, Vec::with_capacity(PART_BYTES));
                self.send(full).await;
            }
        }
    }

    async fn send(&mut self, part: Vec<u8>) {
        self.digest.update(&part);
        let _reported_by_the_upload = self.parts.send(PackPart::Data(Bytes::from(part))).await;
    }

    async fn close(mut self) -> Pack {
        let rest = std::mem::take(&mut self.buffer);
        if !rest.is_empty() {
            self.send(rest).await;
        }
        let hash = hash_of(self.digest.finish());
        let _reported_by_the_upload = self.parts.send(PackPart::End(hash)).await;
        Pack { hash, bytes: self.bytes }
    }
}

/// The part of a backup that is in closed packs.
pub(crate) struct Progress {
    /// It covers the segments from 0.
    pub(crate) header: Header,
    pub(crate) table: PackTable,
    pub(crate) segments: Vec<Segment>,
    /// The number of its packs.
    pub(crate) packs: u32,
}

/// The end of a segment whose chunks were read.
pub(crate) struct SegmentEnd {
    pub(crate) number: u64,
    /// The parent's chunks that were not read.
    pub(crate) unchanged: Index,
    /// The parent's segment, if it may be shared.
    pub(crate) before: Option<(Segment, Index)>,
    pub(crate) read_bytes: u64,
}

pub(crate) struct Writer {
    closed: Progress,
    /// The segments that were finished since the last closed pack.
    segments: Vec<Segment>,
    read_bytes: u64,
    open: Option<OpenPack>,
    /// The chunks that were read of the current segment, by position and by hash.
    chunks: Index,
    by_hash: BTreeMap<Hash, Chunk>,
    uploads: mpsc::Sender<Upload>,
    pack_bytes: u64,
}

impl Writer {
    pub(crate) fn new(closed: Progress, uploads: mpsc::Sender<Upload>, pack_bytes: u64) -> Writer {
        let (segments, chunks, by_hash) = Default::default();
        Writer { closed, segments, read_bytes: 0, open: None, chunks, by_hash, uploads, pack_bytes }
    }

    /// Adds a segment of the parent.
    pub(crate) fn inherit(&mut self, segment: Segment) {
        self.segments.push(segment);
    }

    /// Adds a chunk to the current segment.
    pub(crate) async fn add(&mut self, position: u32, content: Content) {
        let chunk = match content {
            Content::Known(chunk) => chunk,
            Content::New(hash, data) => match self.by_hash.get(&hash).copied() {
                Some(chunk) => chunk,
                None => self.store(hash, &data).await,
            },
        };
        self.by_hash.insert(chunk.hash, chunk);
        self.chunks.insert(position, chunk);
    }

    pub(crate) async fn end_segment(&mut self, end: SegmentEnd) {
        let mut chunks = std::mem::take(&mut self.chunks);
        chunks.extend(end.unchanged);
        self.by_hash.clear();
        if let Some((segment, _)) = end.before.filter(|(_, before)| *before == chunks) {
            self.inherit(segment);
        } else if !chunks.is_empty() {
            let index = self.closed.table.encode_index(&chunks);
            let index = self.store(sha256(&index), &index).await;
            self.segments.push(Segment::new(end.number, index, &chunks));
        }
        self.read_bytes += end.read_bytes;
        let is_full = self.open.as_ref().is_some_and(|open| open.bytes >= self.pack_bytes);
        if is_full || self.read_bytes / READ_FACTOR >= self.pack_bytes {
            self.close_pack(end.number + 1).await;
        }
    }

    /// Closes the last pack and writes the manifest. Returns its hash, and those of the packs that it refers to.
    pub(crate) async fn finish(mut self, segment_count: u64) -> Completion {
        if self.open.is_some() {
            self.close_pack(segment_count).await;
        }
        self.closed.segments.append(&mut self.segments);
        self.closed.header.covers.end = segment_count;
        let mut pack = self.take_pack().await;
        let Progress { header, table, segments, .. } = &self.closed;
        pack.append(&format::encode_manifest(header, segments, table)).await;
        let used: BTreeSet<PackId> = segments.iter().flat_map(|it| &it.usage).map(|(pack, _)| *pack).collect();
        Completion {
            manifest: pack.close().await.hash,
            packs: used.into_iter().map(|pack| table.get(pack).hash).collect(),
            file_bytes: Layout::new(header.disk_bytes, segments).file_bytes(),
        }
    }

    async fn store(&mut self, hash: Hash, data: &[u8]) -> Chunk {
        let mut pack = self.take_pack().await;
        let chunk = Chunk { hash, pack: pack.id, offset: pack.bytes, length: data.len() as u32 };
        pack.append(data).await;
        self.open = Some(pack);
        chunk
    }

    /// The open pack, or a new one.
    async fn take_pack(&mut self) -> OpenPack {
        if let Some(open) = self.open.take() {
            return open;
        }
        let (parts, receiver) = mpsc::channel(PARTS_QUEUED);
        let _reported_by_the_upload = self.uploads.send((self.closed.packs, receiver)).await;
        let (id, digest) = (self.closed.table.open(), digest::Context::new(&digest::SHA256));
        OpenPack { id, parts, digest, buffer: Vec::new(), bytes: 0 }
    }

    /// Ends a pack that covers the segments before `end`.
    async fn close_pack(&mut self, end: u64) {
        let mut pack = self.take_pack().await;
        let closed = &mut self.closed;
        let header = Header { covers: closed.header.covers.end..end, ..closed.header.clone() };
        pack.append(&format::with_footer(format::encode_manifest(&header, &self.segments, &closed.table))).await;
        let id = pack.id;
        closed.table.close(id, pack.close().await);
        closed.segments.append(&mut self.segments);
        (closed.header.covers.end, closed.packs, self.read_bytes) = (end, closed.packs + 1, 0);
    }
}
