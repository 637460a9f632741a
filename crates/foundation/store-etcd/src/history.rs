//! Confines a client to one history of etcd.
//!
//! After a restore, etcd reuses revisions for other commits, possibly under its old cluster id. So a client remembers the newest
//! commit that it has seen, its *witness*, and uses a connection only after that has shown the witness: the head's value is unique
//! to its commit. If that revision is compacted, the fence of its committer is the proof. A fence's number only rises, and a
//! committer that misses one of its commits writes no more.
//!
//! A restore ends all connections, but their responses may still wait in a buffer. So each new connection begins an *epoch*, and an
//! older one must show the witness again before its next response is used. One to a replaced etcd cannot.
//!
//! Out of scope: a restore that has lost no commit that this client has seen. The client then has a single history.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tonic::Status;

use crate::cluster::{Call, txn};
use crate::connection::unsent;
use crate::keys::{self, Keys};
use crate::wire::mvccpb::KeyValue;
use crate::wire::pb::request_op::Request;
use crate::wire::pb::response_op::Response;
use crate::wire::{self, pb};

/// The epoch of a connection before its first use.
const UNUSED: u64 = 0;
/// The epoch of a connection that has yet to show the witness. Real epochs are greater.
const UNVERIFIED: u64 = 1;

/// The reason why a store refuses all further calls. Data that was read from it must be discarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HistoryBreak {
    /// etcd lacks the commit that had this revision.
    #[error("etcd lacks the commit that this process has seen at revision {0}: it was emptied or set back")]
    SetBack(u64),
    /// etcd has another cluster id.
    #[error("etcd is not the cluster that this process has used before: it was emptied or set back")]
    OtherCluster,
    /// etcd has retained no evidence for or against the commit that had this revision.
    #[error(
        "etcd has compacted revision {0}, the last that this process has seen, and cannot show that it continues from it"
    )]
    Unproven(u64),
}

/// The history that a client has seen.
pub(crate) struct History {
    keys: Keys,
    state: Mutex<State>,
    broken: Notify,
}

struct State {
    epoch: u64,
    cluster_id: Option<u64>,
    witness: Option<Witness>,
    /// Never cleared.
    fault: Option<HistoryBreak>,
}

/// The head, as one commit wrote it.
#[derive(Clone, PartialEq, Eq)]
struct Witness {
    revision: u64,
    /// A copy, because a slice would retain its whole response.
    value: Vec<u8>,
}

impl Witness {
    fn from_head(head: &KeyValue) -> Witness {
        Witness { revision: keys::number(head.mod_revision), value: head.value.to_vec() }
    }
}

impl History {
    pub(crate) fn new(keys: Keys) -> History {
        let state = State { epoch: UNVERIFIED, cluster_id: None, witness: None, fault: None };
        History { keys, state: Mutex::new(state), broken: Notify::new() }
    }

    pub(crate) fn fault(&self) -> Option<HistoryBreak> {
        self.state.lock().fault
    }

    pub(crate) async fn wait_for_break(&self) -> HistoryBreak {
        loop {
            let broken = self.broken.notified();
            if let Some(fault) = self.fault() {
                return fault;
            }
            broken.await;
        }
    }

    /// Runs a transaction, if the member has this client's history.
    pub(crate) async fn run_txn(
        self: Arc<Self>,
        call: Call,
        request: pb::TxnRequest,
    ) -> Result<pb::TxnResponse, Status> {
        self.admit(&call).await?;
        let seen = self.state.lock().witness.as_ref().map_or(0, |witness| witness.revision);
        let written = request.success.iter().rev().find_map(|op| {
            let Some(Request::RequestPut(put)) = &op.request else { return None };
            self.keys.is_head(&put.key).then(|| put.value.to_vec())
        });
        let response = txn(call.clone(), request).await?;
        let header = response.header.unwrap_or_default();
        let revision = keys::number(header.revision);
        if revision < seen {
            // A stale read, or a restore behind a proxy that has retained the connection. The next call finds out which.
            call.connection.epoch.store(UNVERIFIED, Ordering::Relaxed);
            return Err(Status::unavailable(format!("it has answered with revision {revision} after {seen}")));
        }
        let head = match written.filter(|_| response.succeeded) {
            Some(value) => Some(Witness { revision, value }),
            None => self.find_head(response.responses.iter().filter_map(first_entry)),
        };
        self.accept(&call, head).await?;
        self.state.lock().cluster_id.get_or_insert(header.cluster_id);
        Ok(response)
    }

    /// Passes a response of the watch that `call` has opened.
    pub(crate) async fn accept_events(
        self: Arc<Self>,
        call: Call,
        response: pb::WatchResponse,
    ) -> Result<pb::WatchResponse, Status> {
        let head = self.find_head(response.events.iter().rev().filter_map(|event| event.kv.as_ref()));
        self.accept(&call, head).await?;
        Ok(response)
    }

    fn find_head<'a>(&self, mut entries: impl Iterator<Item = &'a KeyValue>) -> Option<Witness> {
        entries.find(|kv| self.keys.is_head(&kv.key)).map(Witness::from_head)
    }

    /// Verifies the connection before a request is sent on it.
    pub(crate) async fn admit(&self, call: &Call) -> Result<(), Status> {
        self.record(call, None).await.map_err(|status| {
            // etcd's own errors select another identity or a new login.
            if status.message().starts_with("etcdserver:") { status } else { unsent(status.message().to_owned()) }
        })
    }

    /// Verifies the connection after a response. Its request has had its effect, so no error may look like a refusal.
    async fn accept(&self, call: &Call, head: Option<Witness>) -> Result<(), Status> {
        let recorded = self.record(call, head).await;
        recorded.map_err(|status| Status::unavailable(format!("its response was discarded: {}", status.message())))
    }

    /// Makes a newer `head` the witness, at a moment when the connection is verified in the current epoch.
    async fn record(&self, call: &Call, head: Option<Witness>) -> Result<(), Status> {
        let verified = &call.connection.epoch;
        loop {
            let (epoch, witness) = {
                let mut state = self.state.lock();
                if let Some(fault) = state.fault {
                    return Err(Status::unavailable(fault.to_string()));
                }
                if verified.load(Ordering::Relaxed) == UNUSED {
                    verified.store(UNVERIFIED, Ordering::Relaxed);
                    state.epoch += 1;
                }
                if verified.load(Ordering::Relaxed) == state.epoch {
                    state.witness = head.into_iter().chain(state.witness.take()).max_by_key(|it| it.revision);
                    return Ok(());
                }
                (state.epoch, state.witness.clone())
            };
            // Twice, because some releases of etcd answer one read with a stale state after a pause.
            if let Some(witness) = witness
                && Box::pin(self.find_break(call, &witness)).await?.is_some()
                && let Some(fault) = Box::pin(self.find_break(call, &witness)).await?
            {
                self.state.lock().fault.get_or_insert(fault);
                self.broken.notify_waiters();
            } else {
                verified.fetch_max(epoch, Ordering::Relaxed);
            }
        }
    }

    /// Searches the member's history for `witness`. `None`: it is there.
    async fn find_break(&self, call: &Call, witness: &Witness) -> Result<Option<HistoryBreak>, Status> {
        let set_back = HistoryBreak::SetBack(witness.revision);
        let newest = read(call, wire::range(self.keys.head())).await?;
        if self.state.lock().cluster_id.is_some_and(|known| known != newest.cluster_id) {
            return Ok(Some(HistoryBreak::OtherCluster));
        }
        let newest = Witness::from_head(&newest.entry);
        if newest.revision <= witness.revision {
            return Ok((newest != *witness).then_some(set_back));
        }
        let past = pb::RangeRequest { revision: witness.revision.cast_signed(), ..wire::range(self.keys.head()) };
        match read(call, past).await {
            Ok(past) => return Ok((Witness::from_head(&past.entry) != *witness).then_some(set_back)),
            Err(status) if status.message().contains("revision has been compacted") => {}
            Err(status) => return Err(status),
        }
        let unproven = HistoryBreak::Unproven(witness.revision);
        let Some(author) = self.keys.parse_author(&witness.value) else { return Ok(Some(unproven)) };
        Ok(match keys::fence_number(&read(call, wire::range(author.fence)).await?.entry.value) {
            Some(number) => (number < author.number).then_some(set_back),
            // Its committer has ended, or had not begun in this history.
            None => Some(unproven),
        })
    }
}

/// A member's response for one key.
struct KeyResponse {
    cluster_id: u64,
    /// All zero if the key is absent.
    entry: KeyValue,
}

async fn read(call: &Call, key: pb::RangeRequest) -> Result<KeyResponse, Status> {
    let response =
        txn(call.clone(), pb::TxnRequest { success: vec![wire::read(key)], ..pb::TxnRequest::default() }).await?;
    let entry = response.responses.first().and_then(first_entry).cloned().unwrap_or_default();
    Ok(KeyResponse { cluster_id: response.header.unwrap_or_default().cluster_id, entry })
}

fn first_entry(op: &pb::ResponseOp) -> Option<&KeyValue> {
    let Some(Response::ResponseRange(range)) = &op.response else { return None };
    range.kvs.first()
}
