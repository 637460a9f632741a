//! A model of etcd for tests and the simulator, which accepts the same messages as the real one. Pure.
//!
//! It has revisions, transactions and their default limits, reads of past states, watches, compaction and the alarm `NOSPACE`.
//!
//! Out of scope: Raft, users and maintenance. All members share one linearizable state.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use store::Batch;
use tonic::Status;

use crate::keys::{self, Keys};
use crate::revision::Generation;
use crate::wire::mvccpb::event::EventType;
use crate::wire::mvccpb::{Event, KeyValue};
use crate::wire::pb;
use crate::wire::pb::compare::{CompareResult, TargetUnion};
use crate::wire::pb::request_op::Request;
use crate::wire::pb::response_op::Response;
use crate::wire::pb::watch_request::RequestUnion;

/// etcd's default limits of a transaction.
const OPERATIONS_MAX: usize = 128;
const REQUEST_BYTES_MAX: usize = 1536 * 1024;
/// The revision of an empty etcd.
const FIRST_REVISION: i64 = 1;

/// The state of etcd's quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Quota {
    /// Writes succeed.
    #[default]
    Free,
    /// The next write is applied, but raises the alarm and is answered with its error.
    AlmostFull,
    /// Writes are refused.
    Full,
}

/// The state of an etcd cluster.
#[derive(Clone, Default)]
pub struct EtcdModel {
    /// The writes of each key, oldest first. A deletion has version zero.
    versions: BTreeMap<Bytes, Vec<KeyValue>>,
    /// The same writes, by revision.
    log: BTreeMap<i64, Vec<KeyValue>>,
    compacted: i64,
    /// Whether it has space.
    pub quota: Quota,
}

/// A watch, at the next revision that it will send.
pub struct WatchCursor(pb::WatchCreateRequest);

impl EtcdModel {
    /// The newest revision.
    pub fn revision(&self) -> u64 {
        keys::number(self.newest())
    }

    fn newest(&self) -> i64 {
        self.log.last_key_value().map_or(FIRST_REVISION, |(revision, _)| *revision)
    }

    fn header(&self) -> Option<pb::ResponseHeader> {
        Some(pb::ResponseHeader { revision: self.newest(), raft_term: 1, cluster_id: 1 })
    }

    /// Answers the encoded `message` to the unary `method`.
    pub fn call(&mut self, method: &str, message: Bytes) -> Result<Vec<u8>, Status> {
        match method {
            "Txn" => Ok(self.run_txn(&decode(message)?)?.encode_to_vec()),
            "Compact" => {
                let pb::CompactionRequest { revision, .. } = decode(message)?;
                self.check_retained(revision)?;
                self.compacted = revision;
                Ok(pb::CompactionResponse::default().encode_to_vec())
            }
            _ => Err(Status::unimplemented(format!("etcdserver: the model lacks the method {method}"))),
        }
    }

    /// Whether `message` is a transaction that may write.
    pub fn is_write(message: Bytes) -> bool {
        decode(message).is_ok_and(|request| may_write(&request))
    }

    /// Compacts the whole history.
    pub fn compact(&mut self) {
        self.compacted = self.newest();
    }

    /// The newest revision, if that is a commit of the cell at `prefix` in its first generation.
    pub fn last_batch(&self, prefix: &str) -> Option<Batch> {
        let cell = Keys::new(prefix);
        let (_, writes) = self.log.last_key_value()?;
        writes.iter().find(|kv| cell.is_head(&kv.key))?;
        let events = writes.iter().filter_map(|kv| {
            let key = cell.of_data(&kv.key)?;
            let entry = (kv.version > 0).then(|| keys::entry(kv, Generation(0)).expect("only the engine writes"));
            Some(store::Event { key, entry })
        });
        Some(Batch { revision: Generation(0).revision(self.revision()), events: events.collect() })
    }

    /// Opens the watch that `message` requests, and returns its first response too.
    pub fn open_watch(&self, message: Bytes) -> Result<(WatchCursor, Vec<u8>), Status> {
        let pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) } = decode(message)? else {
            return Err(Status::invalid_argument("etcdserver: the request creates no watch"));
        };
        let created = pb::WatchResponse { header: self.header(), created: true, ..pb::WatchResponse::default() };
        Ok((WatchCursor(create), created.encode_to_vec()))
    }

    /// Advances a watch to the newest revision. Returns its response, in fragments of at most `events_max` events.
    pub fn advance_watch(&self, WatchCursor(watch): &mut WatchCursor, events_max: usize) -> Vec<Vec<u8>> {
        let empty = pb::WatchResponse { header: self.header(), ..pb::WatchResponse::default() };
        if watch.start_revision < self.compacted {
            return vec![
                pb::WatchResponse { canceled: true, compact_revision: self.compacted, ..empty }.encode_to_vec(),
            ];
        }
        let writes = self.log.range(watch.start_revision..).flat_map(|(_, writes)| writes);
        let watched = writes.filter(|kv| watch.key <= kv.key && kv.key < watch.range_end);
        // As in etcd, a compaction silently removes the deletions of its own revision.
        let retained = watched.filter(|kv| kv.version > 0 || kv.mod_revision > self.compacted);
        let events = Vec::from_iter(retained.map(|kv| {
            let kind = if kv.version > 0 { EventType::Put } else { EventType::Delete };
            Event { r#type: kind.into(), kv: Some(kv.clone()) }
        }));
        watch.start_revision = watch.start_revision.max(self.newest() + 1);
        let count = events.len().div_ceil(events_max);
        let fragments = events.chunks(events_max).enumerate().map(|(index, events)| {
            pb::WatchResponse { events: events.to_vec(), fragment: index + 1 < count, ..empty.clone() }.encode_to_vec()
        });
        fragments.collect()
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&KeyValue> {
        find_version(self.versions.get(key)?, i64::MAX)
    }

    pub(crate) fn run_txn(&mut self, request: &pb::TxnRequest) -> Result<pb::TxnResponse, Status> {
        if count_operations(request) > OPERATIONS_MAX || request.encoded_len() > REQUEST_BYTES_MAX {
            return Err(Status::invalid_argument("etcdserver: request is too large"));
        }
        let no_space = || Status::resource_exhausted("etcdserver: mvcc: database space exceeded");
        if self.quota == Quota::Full && may_write(request) {
            return Err(no_space());
        }
        let succeeded = request.compare.iter().all(|compare| self.holds(compare));
        let ops = if succeeded { &request.success } else { &request.failure };
        self.validate(ops, &mut BTreeSet::new())?;
        let responses = self.apply(ops, self.newest() + 1);
        if self.quota == Quota::AlmostFull && may_write(request) {
            self.quota = Quota::Full;
            return Err(no_space());
        }
        Ok(pb::TxnResponse { header: self.header(), succeeded, responses })
    }

    fn check_retained(&self, revision: i64) -> Result<(), Status> {
        if revision < self.compacted {
            Err(Status::out_of_range("etcdserver: mvcc: required revision has been compacted"))
        } else if revision > self.newest() {
            Err(Status::out_of_range("etcdserver: mvcc: required revision is a future revision"))
        } else {
            Ok(())
        }
    }

    /// Finds every error first, so that a transaction is never applied in part.
    fn validate(&self, ops: &[pb::RequestOp], written: &mut BTreeSet<Bytes>) -> Result<(), Status> {
        for request in ops.iter().filter_map(|op| op.request.as_ref()) {
            match request {
                Request::RequestRange(range) if range.revision == 0 => {}
                Request::RequestRange(range) => self.check_retained(range.revision)?,
                Request::RequestTxn(nested) if nested.compare.is_empty() => self.validate(&nested.success, written)?,
                Request::RequestTxn(_) => {
                    return Err(Status::unimplemented("etcdserver: the model lacks nested comparisons"));
                }
                Request::RequestPut(pb::PutRequest { key, .. })
                | Request::RequestDeleteRange(pb::DeleteRangeRequest { key }) => {
                    if !written.insert(key.clone()) {
                        return Err(Status::invalid_argument("etcdserver: duplicate key given in txn request"));
                    }
                }
            }
        }
        Ok(())
    }

    fn holds(&self, compare: &pb::Compare) -> bool {
        let kv = self.get(&compare.key);
        let found = compare.target_union.as_ref().and_then(|target| match target {
            TargetUnion::Version(wanted) => Some(kv.map_or(0, |kv| kv.version).cmp(wanted)),
            TargetUnion::ModRevision(wanted) => Some(kv.map_or(0, |kv| kv.mod_revision).cmp(wanted)),
            // No comparison of an absent key's value holds.
            TargetUnion::Value(wanted) => kv.map(|kv| kv.value.cmp(wanted)),
        });
        let wanted = match compare.result() {
            CompareResult::Equal => Ordering::Equal,
            CompareResult::Greater => Ordering::Greater,
            CompareResult::Less => Ordering::Less,
        };
        found == Some(wanted)
    }

    fn apply(&mut self, ops: &[pb::RequestOp], revision: i64) -> Vec<pb::ResponseOp> {
        let requests = ops.iter().filter_map(|op| op.request.as_ref());
        requests.map(|request| pb::ResponseOp { response: self.apply_one(request, revision) }).collect()
    }

    fn apply_one(&mut self, request: &Request, mod_revision: i64) -> Option<Response> {
        match request {
            Request::RequestRange(range) => Some(Response::ResponseRange(self.read(range))),
            Request::RequestPut(pb::PutRequest { key, value }) => {
                let before = self.get(key);
                let create_revision = before.map_or(mod_revision, |kv| kv.create_revision);
                let version = before.map_or(0, |kv| kv.version) + 1;
                self.write(KeyValue { key: key.clone(), create_revision, mod_revision, version, value: value.clone() });
                Some(Response::ResponsePut(pb::PutResponse {}))
            }
            Request::RequestDeleteRange(pb::DeleteRangeRequest { key }) => {
                if self.get(key).is_some() {
                    self.write(KeyValue { key: key.clone(), mod_revision, ..KeyValue::default() });
                }
                Some(Response::ResponseDeleteRange(pb::DeleteRangeResponse {}))
            }
            Request::RequestTxn(nested) => {
                self.apply(&nested.success, mod_revision);
                // The client does not decode this kind of response.
                None
            }
        }
    }

    fn write(&mut self, kv: KeyValue) {
        self.versions.entry(kv.key.clone()).or_default().push(kv.clone());
        self.log.entry(kv.mod_revision).or_default().push(kv);
    }

    pub(crate) fn read(&self, range: &pb::RangeRequest) -> pb::RangeResponse {
        let revision = if range.revision == 0 { i64::MAX } else { range.revision };
        let is_inside =
            |key: &Bytes| if range.range_end.is_empty() { *key == range.key } else { *key < range.range_end };
        let inside = self.versions.range::<Bytes, _>(&range.key..).take_while(|(key, _)| is_inside(key));
        let found = Vec::from_iter(inside.filter_map(|(_, versions)| find_version(versions, revision)));
        let limit = usize::try_from(range.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        let mut kvs = Vec::from_iter(found.iter().copied().take(limit).cloned());
        if range.keys_only {
            kvs.iter_mut().for_each(|kv| kv.value.clear());
        }
        pb::RangeResponse { header: None, kvs, more: found.len() > limit, count: found.len() as i64 }
    }
}

/// The state of a key at `revision`, if it existed then.
fn find_version(versions: &[KeyValue], revision: i64) -> Option<&KeyValue> {
    versions.iter().rfind(|kv| kv.mod_revision <= revision).filter(|kv| kv.version > 0)
}

/// The number that etcd limits: the longest list, plus that of the largest nested transaction.
pub(crate) fn count_operations(request: &pb::TxnRequest) -> usize {
    let nested = request.success.iter().filter_map(|op| {
        let Some(Request::RequestTxn(nested)) = &op.request else { return None };
        Some(count_operations(nested))
    });
    request.compare.len().max(request.success.len()).max(request.failure.len()) + nested.max().unwrap_or(0)
}

fn may_write(request: &pb::TxnRequest) -> bool {
    request.success.iter().any(|op| !matches!(op.request, Some(Request::RequestRange(_))))
}

fn decode<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    M::decode(message).map_err(|error| Status::invalid_argument(format!("etcdserver: {error}")))
}
