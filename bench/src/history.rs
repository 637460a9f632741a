//! Measures etcd's history over a range of revisions, with a watch like that of each process of a cell.

use anyhow::{Context, bail};
use futures_util::{StreamExt, stream};
use prost::Message;
use tonic::transport::{Channel, Endpoint};

use crate::peers::etcd::wire::etcdserverpb as pb;
use pb::kv_client::KvClient;
use pb::watch_client::WatchClient;
use pb::watch_request::RequestUnion;

/// The key range of all cells: its start and its exclusive end.
const CELLS: (&str, &str) = ("/mainstay/", "/mainstay0");
/// Keys that only committers read; the cell's watches exclude them.
const UNWATCHED: &[u8] = b"/committer/";
/// The gRPC frame header of each streamed message.
const FRAME_BYTES: usize = 5;
/// Size of the revision key under which etcd stores a change.
const REVISION_BYTES: usize = 17;

/// The size of a range of history.
#[derive(Debug, Default, Clone, Copy)]
pub struct HistorySize {
    /// Number of etcd revisions.
    pub revisions: u64,
    /// Bytes sent to each process that watches the cell.
    pub watch_bytes: u64,
    /// Bytes that etcd retains until the history is compacted.
    pub retained_bytes: u64,
}

/// A plaintext client of a cell's etcd.
pub struct History(Channel);

impl History {
    /// Connects to a member.
    pub async fn of(endpoint: &str) -> anyhow::Result<History> {
        Ok(History(Endpoint::from_shared(endpoint.to_owned())?.connect().await?))
    }

    /// The newest revision.
    pub async fn now(&self) -> anyhow::Result<i64> {
        let any = pb::RangeRequest { key: CELLS.0.into(), ..Default::default() };
        let answer = KvClient::new(self.0.clone()).range(any).await?.into_inner();
        Ok(answer.header.context("the response has no header")?.revision)
    }

    /// Measures the revisions after `from`, up to and including `to`, which is a commit of the cell. They must not be
    /// compacted yet.
    pub async fn between(&self, from: i64, to: i64) -> anyhow::Result<HistorySize> {
        let (key, range_end) = (CELLS.0.into(), CELLS.1.into());
        let create = pb::WatchCreateRequest { key, range_end, start_revision: from + 1, fragment: true };
        let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        // Closing the request stream would end the watch.
        let requests = stream::iter([request]).chain(stream::pending());
        let mut client = WatchClient::new(self.0.clone()).max_decoding_message_size(usize::MAX);
        let mut answers = client.watch(requests).await?.into_inner();
        let mut found = HistorySize { revisions: u64::try_from(to - from)?, ..HistorySize::default() };
        loop {
            let mut answer = answers.message().await?.context("etcd ended the watch")?;
            if answer.compact_revision > 0 {
                bail!("etcd has compacted the revisions to be counted");
            }
            let at =
                |event: &crate::peers::etcd::wire::mvccpb::Event| event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
            let over = answer.events.iter().any(|event| at(event) >= to) && !answer.fragment;
            answer.events.retain(|event| at(event) <= to);
            let retained = answer.events.iter().filter_map(|event| event.kv.as_ref());
            found.retained_bytes += retained.map(|kv| (kv.encoded_len() + REVISION_BYTES) as u64).sum::<u64>();
            let unwatched = |key: &[u8]| key.windows(UNWATCHED.len()).any(|part| part == UNWATCHED);
            answer.events.retain(|event| event.kv.as_ref().is_some_and(|kv| !unwatched(&kv.key)));
            if !answer.events.is_empty() {
                found.watch_bytes += (answer.encoded_len() + FRAME_BYTES) as u64;
            }
            if over {
                return Ok(found);
            }
        }
    }
}
