//! etcd's messages, and the one place where the committer's decisions are converted into them.

use bytes::Bytes;
use planted::Bug;
use store::forward::SenderFence;
use store::{Key, Value};

use crate::keys::{self, Author, ForeignValue, Keys};
use crate::merge::{Change, Comparison, KeyState, NESTED_LIST_MAX, NextRequest, Plan, Reply, ValueKind};

#[expect(unreachable_pub, clippy::all, reason = "generated code; the .proto files are documented")]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/all.rs"));
}

pub(crate) use generated::etcdserverpb as pb;
pub(crate) use generated::{authpb, mvccpb};

use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request;
use pb::response_op::Response;

/// A transaction for etcd, with the keys that its response will contain.
pub(crate) struct EtcdTxn {
    pub(crate) request: pb::TxnRequest,
    /// The keys read on success, and on failure. The fence follows them if it is read.
    on_success: Vec<(Key, bool)>,
    on_failure: Vec<(Key, bool)>,
    /// The fences of other processes, which a commit's failure reads next. The head may follow.
    senders: Vec<SenderFence>,
}

/// The committer that sends a request.
pub(crate) struct Requester<'a> {
    pub(crate) keys: &'a Keys,
    pub(crate) fence: &'a Bytes,
    /// See [`Author::writer`].
    pub(crate) writer: Option<&'a str>,
}

pub(crate) fn range(key: Bytes) -> pb::RangeRequest {
    pb::RangeRequest { key, ..pb::RangeRequest::default() }
}

pub(crate) fn read(request: pb::RangeRequest) -> pb::RequestOp {
    pb::RequestOp { request: Some(Request::RequestRange(request)) }
}

pub(crate) fn put(key: Bytes, value: Bytes) -> pb::RequestOp {
    pb::RequestOp { request: Some(Request::RequestPut(pb::PutRequest { key, value })) }
}

pub(crate) fn delete(key: Bytes) -> pb::RequestOp {
    pb::RequestOp { request: Some(Request::RequestDeleteRange(pb::DeleteRangeRequest { key })) }
}

/// Groups `changes` into unconditional transactions, which etcd applies in the revision of the enclosing one.
fn nest(mut changes: impl Iterator<Item = pb::RequestOp>) -> impl Iterator<Item = pb::RequestOp> {
    std::iter::from_fn(move || {
        let success = changes.by_ref().take(NESTED_LIST_MAX).collect();
        let nested = pb::TxnRequest { success, ..pb::TxnRequest::default() };
        (!nested.success.is_empty()).then_some(pb::RequestOp { request: Some(Request::RequestTxn(nested)) })
    })
}

fn compare(key: Bytes, result: CompareResult, target: CompareTarget, with: TargetUnion) -> pb::Compare {
    pb::Compare { result: result.into(), target: target.into(), key, target_union: Some(with) }
}

pub(crate) fn is_value(key: Bytes, value: Bytes) -> pb::Compare {
    compare(key, CompareResult::Equal, CompareTarget::Value, TargetUnion::Value(value))
}

/// Compares that the key does not exist.
fn is_absent(key: Bytes) -> pb::Compare {
    compare(key, CompareResult::Equal, CompareTarget::Version, TargetUnion::Version(0))
}

pub(crate) fn comparison(key: Bytes, comparison: Comparison) -> pb::Compare {
    match comparison {
        Comparison::Absent => is_absent(key),
        Comparison::Exist => compare(key, CompareResult::Greater, CompareTarget::Version, TargetUnion::Version(0)),
        Comparison::Record => {
            let above = Bytes::from_static(keys::ABOVE_RECORDS);
            compare(key, CompareResult::Less, CompareTarget::Value, TargetUnion::Value(above))
        }
        Comparison::Modified(number) => {
            let number = TargetUnion::ModRevision(number.cast_signed());
            compare(key, CompareResult::Equal, CompareTarget::Mod, number)
        }
        Comparison::Counter(number) => is_value(key, keys::counter(number)),
    }
}

fn number(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

/// Reads one key of the port, which is identified by its position in the response.
fn ask(keys: &Keys, (key, value): &(Key, bool)) -> pb::RequestOp {
    read(pb::RangeRequest { keys_only: !value, ..range(keys.data(key)) })
}

/// The transaction for `next`, if any.
pub(crate) fn question(next: &NextRequest, plan: &Plan, requester: &Requester<'_>) -> Option<EtcdTxn> {
    let Requester { keys, fence, writer } = *requester;
    let mut request = pb::TxnRequest::default();
    let mut senders = Vec::new();
    let (mut held, mut failed) = (Vec::new(), Vec::new());
    match next {
        NextRequest::Idle => return None,
        NextRequest::Register(write) => {
            request.compare.push(is_absent(fence.clone()));
            request.success.push(put(fence.clone(), number(*write)));
            request.failure.push(read(range(fence.clone())));
        }
        NextRequest::Settle { expect, write } => {
            request.compare.push(is_value(fence.clone(), number(*expect)));
            request.success.push(put(fence.clone(), number(*write)));
            request.failure.push(read(range(fence.clone())));
        }
        NextRequest::Ask => {
            held = plan.asks().map(|(key, value)| (key.clone(), value)).collect();
            request.success = held.iter().map(|asked| ask(keys, asked)).collect();
        }
        NextRequest::Commit { expect, write } => {
            held = plan.asks().map(|(key, value)| (key.clone(), value)).collect();
            failed = plan.reads().into_iter().map(|(key, value)| (key.clone(), value)).collect();
            request.compare.extend(plan.head().map(|head| comparison(keys.head(), Comparison::Modified(head))));
            request.compare.extend(plan.comparisons().map(|(key, what)| comparison(keys.data(key), what)));
            request.compare.push(is_value(fence.clone(), number(*expect)));
            if !planted::is(Bug::ForwardedCommitIsUnfenced) {
                senders = plan.senders().to_vec();
            }
            request.compare.extend(senders.iter().map(|it| is_value(keys.fence(&it.name), number(it.number))));
            request.success = held.iter().map(|asked| ask(keys, asked)).collect();
            let changes = plan.changes().map(|(key, change)| match change {
                Change::Put(value) => put(keys.data(key), keys::record(value)),
                Change::Delete => delete(keys.data(key)),
                Change::Sum(sum) => put(keys.data(key), keys::counter(*sum)),
            });
            if plan.is_nested() {
                request.success.extend(nest(changes));
            } else {
                request.success.extend(changes);
            }
            let author = Author { fence: fence.clone(), number: *write, writer: writer.map(str::to_owned) };
            // Never nested: every release of etcd checks the user's rights and its own quota for these two.
            request.success.push(put(keys.head(), keys.encode_head(plan.events_min() as u64, &author)));
            request.success.push(put(fence.clone(), number(*write)));
            request.failure = failed.iter().map(|asked| ask(keys, asked)).collect();
            request.failure.push(read(range(fence.clone())));
            request.failure.extend(senders.iter().map(|sender| read(range(keys.fence(&sender.name)))));
            // The end of a streak is no race, and so has no winner.
            request.failure.extend(plan.head().is_none().then(|| read(range(keys.head()))));
        }
    }
    Some(EtcdTxn { request, on_success: held, on_failure: failed, senders })
}

/// The range responses of a transaction, in the order of the requests.
pub(crate) fn ranges(responses: Vec<pb::ResponseOp>) -> impl Iterator<Item = pb::RangeResponse> {
    responses.into_iter().filter_map(|response| match response.response {
        Some(Response::ResponseRange(range)) => Some(range),
        Some(Response::ResponsePut(_) | Response::ResponseDeleteRange(_)) | None => None,
    })
}

/// Decodes the response to `question`.
pub(crate) fn reply(question: &EtcdTxn, keys: &Keys, response: pb::TxnResponse) -> Result<Reply, ForeignValue> {
    let held = response.succeeded;
    let revision = keys::number(response.header.map_or(0, |header| header.revision));
    let asked = if held { &question.on_success } else { &question.on_failure };
    let mut found = ranges(response.responses);
    let mut seen = Vec::with_capacity(asked.len());
    for (key, value) in asked {
        let kv = found.next().and_then(|range| range.kvs.into_iter().next());
        seen.push((key.clone(), kv.map_or(Ok(KeyState::Absent), |kv| key_state(&kv, *value))?));
    }
    let mut reply = Reply { succeeded: held, revision, seen, fence: fence(&mut found), ..Reply::default() };
    if !held {
        let is_cancelled = |sender: &&SenderFence| fence(&mut found).is_none_or(|(number, _)| number != sender.number);
        reply.cancelled = question.senders.iter().filter(is_cancelled).cloned().collect();
        let head = found.next().and_then(|range| range.kvs.into_iter().next());
        reply.last_writer = head.and_then(|head| keys.parse_author(&head.value)?.writer);
    }
    Ok(reply)
}

/// The fence's number and the revision that wrote it, if the next range has it.
pub(crate) fn fence(found: &mut impl Iterator<Item = pb::RangeResponse>) -> Option<(u64, u64)> {
    let kv = found.next()?.kvs.into_iter().next()?;
    Some((keys::fence_number(&kv.value)?, keys::number(kv.mod_revision)))
}

/// The state of a key that was read, with its value or without.
pub(crate) fn key_state(kv: &mvccpb::KeyValue, value: bool) -> Result<KeyState, ForeignValue> {
    let modified = keys::number(kv.mod_revision);
    if !value {
        return Ok(KeyState::Present { modified, kind: ValueKind::NotRead });
    }
    let kind = match keys::value(&kv.key, &kv.value)? {
        Value::Record(_) => ValueKind::Record,
        Value::Counter(number) => ValueKind::Counter(number),
    };
    Ok(KeyState::Present { modified, kind })
}
