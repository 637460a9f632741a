//! Applies the requests of lanes to the model of etcd, and measures them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use prost::Message;

use crate::keys::{self, Keys};
use crate::merge::{KeyState, NextRequest, Plan, Reply};
use crate::model::{EtcdModel, count_operations};
use crate::wire::{self, EtcdTxn, Requester, mvccpb, pb};

/// The state of an etcd. A clone serves as a view: it shares the history, and reads it at its own revision.
#[derive(Clone, Default)]
pub(super) struct Model {
    state: Rc<RefCell<EtcdModel>>,
    pub(super) revision: u64,
    pub(super) largest_list: usize,
    pub(super) largest_bytes: usize,
    incarnations: BTreeMap<&'static str, u64>,
}

fn cell() -> Keys {
    Keys::new("/c/")
}

impl Model {
    /// The request that `next` sends.
    pub(super) fn prepared(&self, name: &'static str, next: &NextRequest, plan: &Plan) -> EtcdTxn {
        let incarnation = self.incarnations.get(name).copied().unwrap_or(0);
        let fence = cell().fence(&format!("{name}/{incarnation}"));
        wire::question(next, plan, &Requester { keys: &cell(), fence: &fence, writer: Some(name) }).unwrap()
    }

    /// Applies the request for `next`, and returns the reply.
    pub(super) fn apply(&mut self, name: &'static str, next: &NextRequest, plan: &Plan) -> Reply {
        let question = self.prepared(name, next, plan);
        self.arrives(&question)
    }

    pub(super) fn arrives(&mut self, question: &EtcdTxn) -> Reply {
        let response = self.txn(&question.request);
        wire::reply(question, &cell(), response).unwrap()
    }

    /// Removes all fences; the committer continues with its next one.
    pub(super) fn clear_fences(&mut self) {
        let (start, range_end) = cell().fences();
        let fences = self.state.borrow().read(&pb::RangeRequest { range_end, ..wire::range(start) }).kvs;
        let success = fences.into_iter().map(|kv| wire::delete(kv.key)).collect();
        self.txn(&pb::TxnRequest { success, ..pb::TxnRequest::default() });
        *self.incarnations.entry("one").or_default() += 1;
    }

    fn get(&self, key: &store::Key) -> Option<mvccpb::KeyValue> {
        // Zero would select the newest revision.
        let revision = self.revision.max(1).cast_signed();
        self.state.borrow().read(&pb::RangeRequest { revision, ..wire::range(cell().data(key)) }).kvs.pop()
    }

    pub(super) fn key_state(&self, key: &store::Key) -> KeyState {
        self.get(key).map_or(KeyState::Absent, |kv| wire::key_state(&kv, true).unwrap())
    }

    pub(super) fn counter(&self, name: &str) -> u64 {
        let kv = self.get(&store::Key::from(name)).unwrap();
        match keys::value(&kv.key, &kv.value).unwrap() {
            store::Value::Counter(number) => number,
            store::Value::Record(_) => panic!("{name} is a record"),
        }
    }

    fn txn(&mut self, request: &pb::TxnRequest) -> pb::TxnResponse {
        self.largest_list = self.largest_list.max(count_operations(request));
        self.largest_bytes = self.largest_bytes.max(request.encoded_len());
        let response = self.state.borrow_mut().run_txn(request).unwrap();
        self.revision = self.state.borrow().revision();
        response
    }
}
