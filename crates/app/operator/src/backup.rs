//! One consistent state of the store, as the bytes of a backup file.

use std::collections::VecDeque;
use std::pin::Pin;

use bytes::Bytes;
use futures_util::{Stream, stream};
use proto::operator::v1 as wire;
use store::port::Snapshot;
use store::{Entry, Key};
use store_admin::copy::backup::{Header, Writer};
use tonic::Status;

use crate::context::{Context, unavailable};

/// Bytes of records after which a page is sent; one more record may still be in it.
const PAGE_BYTES: usize = 1 << 20;

/// The response stream of chunks.
pub(crate) type Chunks = Pin<Box<dyn Stream<Item = Result<wire::BackupResponse, Status>> + Send>>;

/// Starts a backup. The store retains the snapshot for as long as the stream is read.
pub(crate) async fn stream(context: &Context) -> Result<Chunks, Status> {
    let snapshot = context.view.store().snapshot().await.map_err(unavailable)?;
    let (cell, revision, at) = (context.cell.clone(), snapshot.revision(), context.ring.world().wall());
    tracing::info!(%revision, "a backup is being read");
    // Read after the snapshot has begun, so that the level is never lower than that of its records.
    let (cell_format, _) = context.view.read(store_format::mark::level).await.map_err(unavailable)?;
    let (writer, begin) =
        Writer::begin(&Header { cell, revision, at, release: context.release.to_owned(), cell_format });
    let state = BackupStreamState { snapshot, writer: Some(writer), ready: VecDeque::from([begin]) };
    Ok(Box::pin(stream::unfold(state, BackupStreamState::next)))
}

struct BackupStreamState {
    snapshot: Box<dyn Snapshot>,
    /// `None` once the trailer is written.
    writer: Option<Writer>,
    ready: VecDeque<Bytes>,
}

impl BackupStreamState {
    async fn next(mut self) -> Option<(Result<wire::BackupResponse, Status>, BackupStreamState)> {
        if self.ready.is_empty() {
            let mut writer = self.writer.take()?;
            match self.snapshot.next().await {
                Ok(page) if page.is_empty() => self.ready.push_back(writer.end()),
                Ok(page) => {
                    self.ready.extend(pages(page).iter().map(|page| writer.page(page)));
                    self.writer = Some(writer);
                }
                // The writer is dropped, so the stream ends without a trailer.
                Err(error) => return Some((Err(unavailable(error)), self)),
            }
        }
        let chunk = self.ready.pop_front()?;
        Some((Ok(wire::BackupResponse { piece: chunk }), self))
    }
}

/// Splits `all` into pages that fit into a message.
fn pages(all: Vec<(Key, Entry)>) -> Vec<Vec<(Key, Entry)>> {
    let (mut pages, mut page, mut bytes) = (Vec::new(), Vec::new(), 0);
    for (key, entry) in all {
        bytes += key.as_bytes().len() + entry.record().map_or(0, Bytes::len);
        page.push((key, entry));
        if bytes >= PAGE_BYTES {
            pages.push(std::mem::take(&mut page));
            bytes = 0;
        }
    }
    pages.push(page);
    pages
}
