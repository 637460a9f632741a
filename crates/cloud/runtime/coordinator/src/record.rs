//! Operations and their journals as they are stored, and the transaction fragments that begin, abort, hand over and end them.
//!
//! `w/work/ID` (named for compatibility) is the operation and `w/journal/ID/N` its journal; `w/busy/SUBJECT` is the
//! operation that runs on a subject and `w/next/SUBJECT` the one that waits for it. All have one prefix, so that a
//! coordinator needs only one watch.

use std::sync::Arc;

use bytes::Bytes;
use node_spec::Failure;
use prost::Message;
use proto::work::state::v1 as stored;
use signing::operation::{OperationClaims, SignedOperation};
use store::{
    About, AuditClass, DecodeError, Generation, Key, KeyRange, Reader, Record, RecordLimit, Redaction, Revision, Txn,
    WrittenBy,
};
use telemetry::{SpanId, TraceId};
use world::Wall;

use crate::name::Incarnation;

world::uuid_id! {
    /// The id of an operation.
    pub struct OperationId;
}

/// Prefix of all keys of this crate.
pub const PREFIX: &str = "w/";
/// Prefix of each [`busy_key`].
pub const BUSY: &str = "w/busy/";

/// Maximum journal entries that an operation's final transaction can delete; a longer journal is shortened first.
const ENTRIES_AT_END_MAX: usize = 24;
/// Unneeded entries that one transaction removes.
const ENTRIES_PER_COMMIT: usize = 90;
/// Maximum preconditions and changes in a step's transaction, including those of the workflow's conclusion. The rest is
/// reserved for the journal and for ending the operation.
pub const STEP_OPS_MAX: usize = store::port::LIMITS.operations - ENTRIES_AT_END_MAX - 6;

/// The fencing token of an operation's owner. Only accepting and taking over create one.
///
/// As in a [`Revision`], its upper part is the generation of the cell. Commands of a restored cell therefore outrank
/// all commands that the cell sent before it was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Epoch(u64);

impl Epoch {
    /// The epoch of the first owner of an operation that is accepted in `generation`.
    pub(crate) fn first(generation: Generation) -> Epoch {
        Epoch(Revision::first_of(generation).next().as_u64())
    }

    /// The epoch of the next owner, after a takeover in `generation`.
    #[must_use]
    pub(crate) fn raised(self, generation: Generation) -> Epoch {
        Epoch(self.0.max(Epoch::first(generation).0) + 1)
    }

    /// Whether there can have been no earlier owner.
    pub(crate) fn is_first(self) -> bool {
        self == Epoch::first(self.generation())
    }

    /// The generation of the cell in which its owner acts.
    pub fn generation(self) -> Generation {
        Revision::from_u64(self.0).generation()
    }

    /// The number, for the wire.
    pub const fn as_u64(self) -> u64 {
        self.0
    }
}

/// A durable operation of the coordinator.
#[derive(Clone, Debug, PartialEq)]
pub struct Operation {
    /// Its id.
    pub id: OperationId,
    /// The workflow.
    pub kind: String,
    /// The workflow's version.
    pub version: u32,
    /// The resource that it changes, such as a server.
    pub subject: String,
    /// The workflow's input.
    pub input: Bytes,
    /// The trace that it belongs to.
    pub trace: TraceId,
    /// The span that accepted it.
    pub span: SpanId,
    /// The request that asked for it.
    pub request_id: String,
    /// Its timeout, in milliseconds.
    pub budget_ms: u64,
    /// The coordinator that owns it.
    pub owner: String,
    /// The incarnation of that owner that it is assigned to.
    pub incarnation: Incarnation,
    /// The owner's fencing token.
    pub epoch: Epoch,
    /// Why it is to be undone, if it is.
    pub abort: Option<Failure>,
    /// When it was accepted.
    pub accepted: Wall,
    /// The revision that created it, if that was in another store: a copy has revisions of its own, and nodes know the
    /// operation by its age.
    pub began: Option<Revision>,
    /// How often it was restored from a backup.
    pub restores: u32,
    /// Its previous owner, if it was taken over.
    pub taken_from: Option<String>,
    /// The signature of the process that accepted it.
    pub signature: Option<Arc<SignedOperation>>,
}

impl Operation {
    /// Its age: the revision that created it, given its entry.
    pub fn began_at(&self, entry: &store::Entry) -> Revision {
        self.began.unwrap_or(entry.created)
    }

    /// The claims of its signature. They are not verified, and may only order and count operations.
    pub(crate) fn decode_claims(&self) -> Option<OperationClaims> {
        OperationClaims::decode(self.signature.as_ref()?.claims.clone()).ok()
    }
}

impl Record for Operation {
    const TABLE: &'static str = "w/work/";
    const ABOUT: About<Operation> =
        About::new("operation", WrittenBy::Both, RecordLimit::Parent("one running and one queued per resource"))
            .with_redaction(Redaction::Included)
            .with_audit_class(AuditClass::Internal);
    type Stored = stored::Operation;
    type Id = OperationId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> stored::Operation {
        stored::Operation {
            id: Bytes::copy_from_slice(self.id.as_uuid().as_bytes()),
            kind: self.kind.clone(),
            version: self.version,
            subject: self.subject.clone(),
            input: self.input.clone(),
            trace: Bytes::copy_from_slice(&self.trace.0.to_be_bytes()),
            span: self.span.0,
            request_id: self.request_id.clone(),
            budget_ms: self.budget_ms,
            owner: self.owner.clone(),
            owner_incarnation: Bytes::copy_from_slice(&self.incarnation),
            epoch: self.epoch.0,
            abort: self.abort.as_deref().unwrap_or_default().to_owned(),
            abort_cause: self.abort.as_ref().and_then(Failure::cause),
            accepted_us: self.accepted.as_micros(),
            began: self.began.map(Revision::as_u64),
            restores: self.restores,
            taken_from: self.taken_from.clone().unwrap_or_default(),
            signature: self.signature.as_deref().cloned(),
        }
    }

    fn from_stored(stored: stored::Operation) -> Result<Operation, String> {
        let id = world::ids::uuid::Uuid::from_slice(&stored.id).map_err(|error| error.to_string())?;
        let trace = <[u8; 16]>::try_from(&stored.trace[..]).map_err(|error| error.to_string())?;
        Ok(Operation {
            id: OperationId::from_uuid(id),
            kind: stored.kind,
            version: stored.version,
            subject: stored.subject,
            input: stored.input,
            trace: TraceId(u128::from_be_bytes(trace)),
            span: SpanId(stored.span),
            request_id: stored.request_id,
            budget_ms: stored.budget_ms,
            owner: stored.owner,
            // An earlier release named none: the process that has the name now takes the operation over.
            incarnation: Incarnation::try_from(&stored.owner_incarnation[..]).unwrap_or_default(),
            epoch: Epoch(stored.epoch),
            abort: Failure::from_optional_fields(stored.abort, stored.abort_cause),
            accepted: Wall::from_micros(stored.accepted_us),
            began: stored.began.map(Revision::from_u64),
            restores: stored.restores,
            taken_from: (!stored.taken_from.is_empty()).then_some(stored.taken_from),
            signature: stored.signature.map(Arc::new),
        })
    }
}

/// An event in an operation's journal.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// The step is done.
    Done,
    /// The step made progress and continues.
    Progress,
    /// The step failed permanently: undo from here on.
    Failed {
        /// The failed step left no effect, so only earlier steps are undone.
        clean: bool,
        /// The step from which to resume after the undo; `None` fails the operation.
        resume: Option<usize>,
        /// The reason.
        reason: Failure,
    },
    /// The step is undone.
    Undone,
}

/// One line of a journal.
#[derive(Clone, Debug, PartialEq)]
pub struct JournalEntry {
    /// The operation.
    pub operation: OperationId,
    /// Its index in the journal.
    pub number: u32,
    /// The event.
    pub event: Event,
    /// The step that it happened to.
    pub step: usize,
    /// The workflow's state afterwards.
    pub state: Bytes,
    /// The remaining time budget.
    pub left_ms: u64,
    /// When it happened.
    pub at: Wall,
    /// The owner's epoch.
    pub epoch: u64,
}

impl JournalEntry {
    /// All entries of `operation`.
    pub fn of(operation: OperationId) -> KeyRange {
        KeyRange::prefix(JournalEntry::key_text(operation, "").as_bytes())
    }

    /// The key of entry `number` of `operation`.
    pub fn key_at(operation: OperationId, number: u32) -> Key {
        Key::from(JournalEntry::key_text(operation, &format!("{number:06}")))
    }

    fn key_text(operation: OperationId, number: &str) -> String {
        [JournalEntry::TABLE, operation.as_uuid().hyphenated().encode_lower(&mut [0; 36]), "/", number].concat()
    }
}

impl Record for JournalEntry {
    const TABLE: &'static str = "w/journal/";
    const ABOUT: About<JournalEntry> =
        About::new("journal entry", WrittenBy::Cell, RecordLimit::Parent("deleted with its operation"))
            .with_redaction(Redaction::Included)
            .with_audit_class(AuditClass::Internal);
    type Stored = stored::JournalEntry;
    type Id = str;

    fn id(&self) -> String {
        format!("{}/{:06}", self.operation, self.number)
    }

    fn to_stored(&self) -> stored::JournalEntry {
        let mut out = stored::JournalEntry {
            step: u32::try_from(self.step).unwrap_or(u32::MAX),
            state: self.state.clone(),
            left_ms: self.left_ms,
            at_us: self.at.as_micros(),
            epoch: self.epoch,
            ..stored::JournalEntry::default()
        };
        let event = match &self.event {
            Event::Done => stored::Event::Done,
            Event::Progress => stored::Event::Progress,
            Event::Undone => stored::Event::Undone,
            Event::Failed { clean, resume, reason } => {
                out.clean = *clean;
                out.resume = resume.map_or(0, |step| u32::try_from(step + 1).unwrap_or(u32::MAX));
                (out.reason, out.cause) = reason.clone().into_fields();
                stored::Event::Failed
            }
        };
        out.set_event(event);
        // `operation` and `number` are filled in from the key.
        out
    }

    fn from_stored(stored: stored::JournalEntry) -> Result<JournalEntry, String> {
        let event = match stored.event() {
            stored::Event::Done => Event::Done,
            stored::Event::Progress => Event::Progress,
            stored::Event::Undone => Event::Undone,
            stored::Event::Failed => Event::Failed {
                clean: stored.clean,
                resume: (stored.resume > 0).then(|| stored.resume as usize - 1),
                reason: Failure::from_fields(stored.reason, stored.cause),
            },
            stored::Event::Unspecified => return Err(format!("no such event: {}", stored.event)),
        };
        Ok(JournalEntry {
            operation: OperationId::from_uuid(world::ids::uuid::Uuid::nil()),
            number: 0,
            event,
            step: stored.step as usize,
            state: stored.state,
            left_ms: stored.left_ms,
            at: Wall::from_micros(stored.at_us),
            epoch: stored.epoch,
        })
    }
}

/// The journal of `operation`, in order. Entries of a long one that are not needed any more may have been removed.
///
/// # Errors
/// If an entry cannot be read.
pub fn journal(reader: &Reader<'_>, operation: OperationId) -> Result<Vec<JournalEntry>, DecodeError> {
    let entries = reader.range(JournalEntry::of(operation)).map(|(key, entry)| {
        let (entry, _) = JournalEntry::decode_entry(entry)?;
        Ok(JournalEntry { operation, number: number_in(key), ..entry })
    });
    entries.collect()
}

fn number_in(key: &Key) -> u32 {
    key.to_text().rsplit_once('/').and_then(|(_, number)| number.parse().ok()).unwrap_or_default()
}

/// The key that a running operation holds on its subject.
pub fn busy_key(subject: &str) -> Key {
    Key::from([BUSY, subject].concat())
}

/// The key of the operation that waits for a subject.
pub fn next_key(subject: &str) -> Key {
    Key::from(["w/next/", subject].concat())
}

fn id_bytes(id: OperationId) -> Bytes {
    Bytes::copy_from_slice(id.as_uuid().as_bytes())
}

/// The id in a `w/busy/…` or `w/next/…` entry.
pub fn id_in(entry: &store::Entry) -> Option<OperationId> {
    let bytes = entry.record()?;
    world::ids::uuid::Uuid::from_slice(bytes).ok().map(OperationId::from_uuid)
}

/// The operation that runs on `subject`, with the revision of its record.
pub fn running(reader: &Reader<'_>, subject: &str) -> Option<(Operation, Revision)> {
    let id = reader.entry(&busy_key(subject)).and_then(id_in)?;
    reader.get::<Operation>(&id).ok().flatten()
}

/// Whether an operation already waits for `subject`.
pub fn waits(reader: &Reader<'_>, subject: &str) -> bool {
    reader.entry(&next_key(subject)).is_some()
}

/// The parameters for accepting an operation.
pub struct NewOperation {
    /// Its id, drawn by the caller.
    pub id: OperationId,
    /// The workflow.
    pub kind: &'static str,
    /// The workflow's version.
    pub version: u32,
    /// The resource that it changes, such as a server.
    pub subject: String,
    /// The workflow's input.
    pub input: Bytes,
    /// Its timeout.
    pub budget: std::time::Duration,
    /// Its first owner.
    pub owner: String,
    /// The incarnation that has the owner's name ([`present`](crate::name::present)).
    pub incarnation: Incarnation,
    /// The generation of the store in which it is accepted.
    pub generation: Generation,
    /// Its signature.
    pub signature: Option<Arc<SignedOperation>>,
}

impl NewOperation {
    fn into_operation(self, cx: &telemetry::Cx) -> Operation {
        Operation {
            id: self.id,
            kind: self.kind.to_owned(),
            version: self.version,
            subject: self.subject,
            input: self.input,
            trace: cx.trace(),
            span: cx.span_id(),
            request_id: cx.request().map(|request| request.to_string()).unwrap_or_default(),
            budget_ms: u64::try_from(self.budget.as_millis()).unwrap_or(u64::MAX),
            owner: self.owner,
            incarnation: self.incarnation,
            epoch: Epoch::first(self.generation),
            abort: None,
            accepted: cx.world().wall(),
            began: None,
            restores: 0,
            taken_from: None,
            signature: self.signature,
        }
    }

    /// Begins this operation with `txn`. Conflicts on [`busy_key`] if another one runs on the subject.
    pub fn begin(self, cx: &telemetry::Cx, txn: &mut Txn) {
        let operation = self.into_operation(cx);
        txn.create(busy_key(&operation.subject), id_bytes(operation.id));
        txn.create(operation.key(), operation.encode());
    }

    /// Begins this operation with `txn` if its subject is free. Otherwise it begins when the running one has ended, and
    /// replaces one that waits already.
    pub fn enqueue(self, cx: &telemetry::Cx, reader: &Reader<'_>, txn: &mut Txn) {
        let (busy, next) = (busy_key(&self.subject), next_key(&self.subject));
        if reader.entry(&busy).is_none() {
            return self.begin(cx, txn);
        }
        let operation = self.into_operation(cx);
        txn.exists(busy);
        if let Some(entry) = reader.entry(&next) {
            txn.replace(next, entry.modified, id_bytes(operation.id));
            if let Some((id, replaced)) = id_in(entry).and_then(|id| Some((id, reader.entry_of::<Operation>(&id)?))) {
                txn.remove(Operation::key_of(&id), replaced.modified);
            }
        } else {
            txn.create(next, id_bytes(operation.id));
        }
        txn.create(operation.key(), operation.encode());
    }

    /// Undoes `running` for `reason` with `txn`, and lets this operation begin when that one has ended. Conflicts if `running`
    /// has ended meanwhile, or if another operation waits already.
    pub fn supersede(
        self,
        cx: &telemetry::Cx,
        running: &(Operation, Revision),
        reason: impl Into<Failure>,
        txn: &mut Txn,
    ) {
        let operation = self.into_operation(cx);
        let (old, revision) = running;
        let aborted = Operation { abort: Some(reason.into()), ..old.clone() };
        txn.replace(old.key(), *revision, aborted.encode());
        txn.create(next_key(&operation.subject), id_bytes(operation.id));
        txn.create(operation.key(), operation.encode());
    }
}

/// The next transaction on the way to an operation's end.
pub(crate) enum Ending {
    /// It removes unneeded entries of a journal that is too long to be removed with the operation.
    Shorten(Txn),
    /// It ends the operation, and begins the one that waits for its subject.
    End(Txn),
}

/// Plans the end of `operation`, whose journal entries before `since` are not needed.
pub(crate) fn ending(reader: &Reader<'_>, operation: &Operation, since: u32) -> Ending {
    let (mut ended, mut shortened) = (Txn::new(), Txn::new());
    end(reader, operation, &mut ended);
    if ended.ops.len() > ENTRIES_AT_END_MAX && shorten(reader, operation, since, &mut shortened) {
        return Ending::Shorten(shortened);
    }
    Ending::End(ended)
}

/// Removes entries before `since` with `txn`, if there are more than the end of an operation can remove. Returns whether there
/// are.
fn shorten(reader: &Reader<'_>, operation: &Operation, since: u32, txn: &mut Txn) -> bool {
    let entries: Vec<_> = reader.range(JournalEntry::of(operation.id)).collect();
    if entries.len() <= ENTRIES_AT_END_MAX {
        return false;
    }
    let unneeded = entries.into_iter().filter(|(key, _)| number_in(key) < since).take(ENTRIES_PER_COMMIT);
    for (key, entry) in unneeded {
        if txn.ops.is_empty() {
            txn.unchanged(key.clone(), entry.modified);
        }
        txn.delete(key.clone());
    }
    !txn.ops.is_empty()
}

/// Ends `operation` with `txn`, and begins the operation that waits for its subject.
pub(crate) fn end(reader: &Reader<'_>, operation: &Operation, txn: &mut Txn) {
    for (key, _) in reader.range(JournalEntry::of(operation.id)) {
        txn.delete(key.clone());
    }
    txn.delete(Operation::key_of(&operation.id));
    release(reader, &operation.subject, txn);
}

/// Removes the operation under `id` with `txn`, without trusting its record. If its journal is long, removes only a part
/// of that. Returns the subject that `txn` frees.
pub(crate) fn discard(reader: &Reader<'_>, id: OperationId, revision: Revision, txn: &mut Txn) -> Option<String> {
    txn.unchanged(Operation::key_of(&id), revision);
    let names_it = |(_, entry): &(&Key, &store::Entry)| id_in(entry) == Some(id);
    let keys_of = |prefix: Key| reader.range(KeyRange::prefix(prefix.as_bytes())).filter(names_it);
    let parts: Vec<_> =
        reader.range(JournalEntry::of(id)).chain(keys_of(next_key(""))).take(ENTRIES_AT_END_MAX).collect();
    for (key, entry) in &parts {
        txn.remove((*key).clone(), entry.modified);
    }
    if !parts.is_empty() {
        return None;
    }
    let (mut held, mut freed) = (keys_of(busy_key("")), None);
    if let Some((key, entry)) = held.next() {
        let subject = key.to_text()[busy_key("").as_bytes().len()..].to_owned();
        txn.unchanged(key.clone(), entry.modified);
        release(reader, &subject, txn);
        freed = Some(subject);
    }
    if held.next().is_none() {
        txn.delete(Operation::key_of(&id));
    }
    freed
}

/// Frees `subject` with `txn`, or passes it to the operation that waits for it.
fn release(reader: &Reader<'_>, subject: &str, txn: &mut Txn) {
    let (busy, next) = (busy_key(subject), next_key(subject));
    match reader.entry(&next) {
        Some(entry) => {
            txn.remove(next, entry.modified);
            txn.put(busy, entry.record().cloned().unwrap_or_default());
        }
        None => {
            txn.absent(next);
            txn.delete(busy);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn journal_keys_match_the_keys_of_their_records() {
        let id = OperationId::from_uuid(world::ids::uuid::Uuid::from_u128(0xab));
        let key = JournalEntry::key_at(id, 7);
        assert_eq!(key, JournalEntry::key_of(&format!("{id}/000007")));
        assert_eq!(JournalEntry::of(id), KeyRange::prefix(format!("w/journal/{id}/").as_bytes()));
    }

    #[test]
    fn a_journal_entry_survives_its_stored_form() {
        let failed =
            |resume| Event::Failed { clean: true, resume, reason: node_spec::failure!(NoSpace, "no capacity") };
        for event in [Event::Done, Event::Progress, Event::Undone, failed(None), failed(Some(0)), failed(Some(3))] {
            let entry = JournalEntry {
                operation: OperationId::from_uuid(world::ids::uuid::Uuid::nil()),
                number: 0,
                event,
                step: 2,
                state: Bytes::from_static(b"s"),
                left_ms: 7,
                at: Wall::from_micros(9),
                epoch: 3,
            };
            assert_eq!(JournalEntry::decode(&entry.encode()), Ok(entry));
        }
    }
}
