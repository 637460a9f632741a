//! A minimal model of etcd, which accepts the same messages as the real one.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::Message;

use crate::keys::{self, Keys};
use crate::merge::{KeyState, NextRequest, Plan, Reply};
use crate::wire::pb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::wire::pb::request_op::Request;
use crate::wire::pb::response_op::Response;
use crate::wire::{self, EtcdTxn, mvccpb, pb};

/// The state of an etcd.
#[derive(Clone, Default)]
pub(super) struct Model {
    state: BTreeMap<Bytes, mvccpb::KeyValue>,
    pub(super) revision: u64,
    pub(super) largest_list: usize,
    pub(super) largest_bytes: usize,
    incarnations: BTreeMap<&'static str, u64>,
}

fn cell() -> Keys {
    Keys::new("/c/")
}

/// The number that etcd limits: the longest list, plus that of the largest nested transaction.
fn count_operations(request: &pb::TxnRequest) -> usize {
    let nested = request.success.iter().filter_map(|op| {
        let Some(Request::RequestTxn(nested)) = &op.request else { return None };
        Some(count_operations(nested))
    });
    request.compare.len().max(request.success.len()).max(request.failure.len()) + nested.max().unwrap_or(0)
}

impl Model {
    /// The request that `next` sends.
    pub(super) fn prepared(&self, name: &'static str, next: &NextRequest, plan: &Plan) -> EtcdTxn {
        let incarnation = self.incarnations.get(name).copied().unwrap_or(0);
        wire::question(next, plan, &cell(), &cell().fence(name, incarnation)).unwrap()
    }

    /// Applies the request for `next`, and returns the reply.
    pub(super) fn apply(&mut self, name: &'static str, next: &NextRequest, plan: &Plan) -> Reply {
        let question = self.prepared(name, next, plan);
        self.arrives(&question)
    }

    pub(super) fn arrives(&mut self, question: &EtcdTxn) -> Reply {
        let response = self.txn(&question.request);
        wire::reply(question, response).unwrap()
    }

    /// Removes all fences; the committer continues with its next one.
    pub(super) fn clear_fences(&mut self) {
        let (start, end) = cell().fences();
        self.state.retain(|key, _| *key < start || *key >= end);
        *self.incarnations.entry("one").or_default() += 1;
    }

    pub(super) fn key_state(&self, key: &store::Key) -> KeyState {
        self.state.get(&cell().data(key)).map_or(KeyState::Absent, |kv| wire::key_state(kv, true).unwrap())
    }

    pub(super) fn counter(&self, name: &str) -> u64 {
        let kv = &self.state[&cell().data(&store::Key::from(name))];
        match keys::value(&kv.key, &kv.value).unwrap() {
            store::Value::Counter(number) => number,
            store::Value::Record(_) => panic!("{name} is a record"),
        }
    }

    fn txn(&mut self, request: &pb::TxnRequest) -> pb::TxnResponse {
        self.largest_list = self.largest_list.max(count_operations(request));
        self.largest_bytes = self.largest_bytes.max(request.encoded_len());
        let succeeded = request.compare.iter().all(|compare| self.holds(compare));
        let ops = if succeeded { &request.success } else { &request.failure };
        let changes = |op: &pb::RequestOp| !matches!(op.request, Some(Request::RequestRange(_)));
        if ops.iter().any(changes) {
            self.revision += 1;
        }
        let responses = ops.iter().map(|op| self.op(op)).collect();
        let header = Some(pb::ResponseHeader { revision: self.revision.cast_signed(), raft_term: 1, cluster_id: 1 });
        pb::TxnResponse { header, succeeded, responses }
    }

    fn holds(&self, compare: &pb::Compare) -> bool {
        let kv = self.state.get(&compare.key);
        let ordering = match (compare.target(), compare.target_union.as_ref().unwrap()) {
            (CompareTarget::Version, TargetUnion::Version(0)) => i64::from(kv.is_some()).cmp(&0),
            (CompareTarget::Mod, TargetUnion::ModRevision(wanted)) => kv.map_or(0, |kv| kv.mod_revision).cmp(wanted),
            (CompareTarget::Value, TargetUnion::Value(wanted)) => {
                let Some(kv) = kv else { return false };
                kv.value.cmp(wanted)
            }
            other => panic!("nothing compares {other:?}"),
        };
        ordering
            == match compare.result() {
                CompareResult::Equal => std::cmp::Ordering::Equal,
                CompareResult::Greater => std::cmp::Ordering::Greater,
                CompareResult::Less => std::cmp::Ordering::Less,
            }
    }

    fn op(&mut self, op: &pb::RequestOp) -> pb::ResponseOp {
        let now = self.revision.cast_signed();
        let response = match op.request.clone().unwrap() {
            Request::RequestRange(range) => {
                let mut kvs: Vec<_> = self.state.get(&range.key).cloned().into_iter().collect();
                if range.keys_only {
                    kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
                }
                Response::ResponseRange(pb::RangeResponse { kvs, ..pb::RangeResponse::default() })
            }
            Request::RequestPut(put) => {
                let create_revision = self.state.get(&put.key).map_or(now, |kv| kv.create_revision);
                let (key, value) = (put.key.clone(), put.value);
                let version = self.state.get(&key).map_or(0, |kv| kv.version) + 1;
                let kv = mvccpb::KeyValue { key, create_revision, mod_revision: now, version, value };
                self.state.insert(put.key, kv);
                Response::ResponsePut(pb::PutResponse {})
            }
            Request::RequestTxn(nested) => {
                assert!(nested.compare.is_empty());
                for op in &nested.success {
                    self.op(op);
                }
                // The client does not decode this kind of response.
                return pb::ResponseOp { response: None };
            }
            Request::RequestDeleteRange(delete) => {
                self.state.remove(&delete.key);
                Response::ResponseDeleteRange(pb::DeleteRangeResponse {})
            }
        };
        pb::ResponseOp { response: Some(response) }
    }
}
