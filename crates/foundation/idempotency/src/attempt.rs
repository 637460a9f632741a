//! One attempt at a request: adds the record to the deciding transaction, and tracks the outcome.
//!
//! The first qualifying transaction carries the record; later ones are committed unchanged. After an unknown outcome,
//! the next one carries the record again. If that conflicts with our own record, the first was committed. If it
//! conflicts with anything else, the first was not and never will be (a response to a later commit also settles those
//! before it).
//! | state | the next commit |
//! | --- | --- |
//! | open | carries the record |
//! | unsure: its outcome is unknown | carries the record again, and decides |
//! | committed | is committed unchanged; if it creates more in the deciding table, the record is extended |
//! | over: another attempt was committed, or the owner is at its limit | is refused |

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use store::{CommitError, CommitHook, Op, Precondition, ReadError, Record, Revision, Store, Txn};

use crate::Once;
use crate::name::Name;
use crate::record::IdempotencyRecord;

/// The limit of bytes of created keys in a record.
const CREATED_BYTES_MAX: usize = 16 * 1024;

/// The outcome of an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The deciding transaction was not committed.
    Nothing,
    /// It was sent, and its outcome is unknown. It cannot happen any more once another attempt has.
    Unsure,
    /// It has happened, with this record, written at this revision.
    Happened(Box<IdempotencyRecord>, Revision),
    /// It has happened, but the handler does not know it: its answer is wrong.
    HappenedUnnoticed,
    /// Another attempt has happened, or may have.
    Another,
    /// The owner of the key has reached its limit of records.
    LimitReached,
}

/// One attempt.
pub struct Attempt {
    name: String,
    counter: store::Key,
    /// The limit of that counter.
    limit_kib: u64,
    deciding_table: Option<&'static str>,
    blank: IdempotencyRecord,
    state: Mutex<State>,
}

#[derive(Clone)]
enum State {
    Open,
    Unsure(Txn),
    Committed(Box<IdempotencyRecord>, Revision),
    Over(Outcome),
}

impl Attempt {
    /// An attempt at the request with this digest. The deciding transaction is the one that creates a record in
    /// `deciding_table`; if `None`, the first one.
    pub async fn new(
        once: &Once,
        name: &Name,
        digest: &[u8],
        request_id: &str,
        deciding_table: Option<&'static str>,
    ) -> Result<Attempt, ReadError> {
        let world = &once.world;
        let blank = IdempotencyRecord {
            name: name.to_string(),
            digest: Bytes::copy_from_slice(digest),
            at: world.time().estimate(),
            token: world.random::<16>().to_vec().into(),
            created: Vec::new(),
            request_id: request_id.to_owned(),
            answer: Bytes::new(),
            charge: 0,
        };
        Ok(Attempt {
            name: name.to_string(),
            counter: name.counter(),
            limit_kib: once.limit_kib(name).await?,
            deciding_table,
            blank,
            state: Mutex::new(State::Open),
        })
    }

    /// Continues a request that has partly happened: everything else that is created is added to its record.
    pub fn resume(
        name: &Name,
        happened: IdempotencyRecord,
        revision: Revision,
        deciding_table: Option<&'static str>,
    ) -> Attempt {
        let happened = IdempotencyRecord { name: name.to_string(), ..happened };
        let state = Mutex::new(State::Committed(Box::new(happened.clone()), revision));
        // The record exists, so the limit is not checked again.
        Attempt {
            name: name.to_string(),
            counter: name.counter(),
            limit_kib: 0,
            deciding_table,
            blank: happened,
            state,
        }
    }

    /// The outcome so far.
    pub fn outcome(&self) -> Outcome {
        match &*self.state.lock() {
            State::Open => Outcome::Nothing,
            State::Unsure(_) => Outcome::Unsure,
            State::Committed(record, revision) => Outcome::Happened(record.clone(), *revision),
            State::Over(outcome) => outcome.clone(),
        }
    }

    /// The keys that `txn` creates in the deciding table; `None`: it does not decide.
    fn created_keys(&self, txn: &Txn) -> Option<Vec<String>> {
        let Some(table) = self.deciding_table else { return Some(Vec::new()) };
        let absent = |key: &store::Key| txn.preconditions.contains(&Precondition::Absent(key.clone()));
        let mut bytes = 0;
        let created = txn.ops.iter().filter_map(|op| match op {
            Op::Put(key, _) if key.as_bytes().starts_with(table.as_bytes()) && absent(key) => Some(key.to_string()),
            Op::Put(..) | Op::Delete(_) | Op::Add { .. } => None,
        });
        let created: Vec<String> = created
            .take_while(|key| {
                bytes += key.len();
                bytes <= CREATED_BYTES_MAX
            })
            .collect();
        (!created.is_empty()).then_some(created)
    }

    /// Commits `txn` together with `record`.
    async fn decide(
        &self,
        store: &dyn Store,
        txn: Txn,
        mut record: IdempotencyRecord,
    ) -> Result<Revision, CommitError> {
        let key = IdempotencyRecord::key_of_text(&self.name);
        let before = self.state.lock().clone();
        let mut all = txn.clone();
        record.create(self.counter.clone(), self.limit_kib, &mut all);
        match store.commit(all).await {
            Ok(revision) => Ok(self.set_committed(record, revision)),
            Err(error @ CommitError::Conflict { .. }) if conflicts_on(&error, &key) => {
                self.handle_existing_record(store, &before, &txn, error).await
            }
            Err(error @ CommitError::Conflict { .. }) => match &before {
                // The conflict may be with our own earlier commit.
                State::Unsure(_) => self.own_outcome(store, &before, &txn).await?.unwrap_or(Err(error)),
                State::Open | State::Committed(..) | State::Over(_) => Err(error),
            },
            Err(CommitError::OverLimit { key: full, .. }) if full == self.counter => Err(self
                .over(Outcome::LimitReached, "this project has reached its limit of remembered requests with a key")),
            Err(error @ CommitError::Unknown { .. }) => {
                *self.state.lock() = State::Unsure(txn);
                Err(error)
            }
            Err(error @ (CommitError::OverLimit { .. } | CommitError::NotNow { .. } | CommitError::Invalid(_))) => {
                Err(error)
            }
        }
    }

    /// Commits a transaction that creates more than the earlier ones, and extends the record.
    async fn grow(
        &self,
        store: &dyn Store,
        txn: Txn,
        (mut record, before): (Box<IdempotencyRecord>, Revision),
        more: Vec<String>,
    ) -> Result<Revision, CommitError> {
        let key = IdempotencyRecord::key_of_text(&self.name);
        record.created.extend(more.iter().cloned());
        let mut all = txn;
        record.replace(before, self.counter.clone(), &mut all);
        let error = match store.commit(all).await {
            Ok(revision) => return Ok(self.set_committed(*record, revision)),
            Err(error @ CommitError::Conflict { .. }) => error,
            Err(error) => return Err(error),
        };
        // After an unknown outcome, the conflict may be with our own commit.
        let found = store.get(&key).await.map_err(|unread| CommitError::Unknown { reason: unread.reason })?;
        let found = found.as_ref().and_then(|entry| IdempotencyRecord::decode_entry(entry).ok());
        match found {
            Some((existing, revision)) if more.iter().all(|key| existing.created.contains(key)) => {
                Ok(self.set_committed(existing, revision))
            }
            Some((_, revision)) if revision == before => Err(error),
            Some(_) | None => Err(self.over(Outcome::Another, "another attempt continues this request")),
        }
    }

    /// Handles an existing record under the key, from this attempt or another one.
    async fn handle_existing_record(
        &self,
        store: &dyn Store,
        before: &State,
        txn: &Txn,
        conflict: CommitError,
    ) -> Result<Revision, CommitError> {
        if let Some(known) = self.own_outcome(store, before, txn).await? {
            return known;
        }
        let refusal = self.over(Outcome::Another, "another request with the same key is in progress");
        match before {
            // A caller whose earlier commit is unsettled waits for a final answer, and a conflict is one.
            State::Unsure(_) => Err(conflict),
            State::Open | State::Committed(..) | State::Over(_) => Err(refusal),
        }
    }

    /// The outcome of the earlier commit, if our record exists; `None`: it did not happen, and will not.
    async fn own_outcome(
        &self,
        store: &dyn Store,
        before: &State,
        txn: &Txn,
    ) -> Result<Option<Result<Revision, CommitError>>, CommitError> {
        let found = store.get(&IdempotencyRecord::key_of_text(&self.name)).await;
        let found = found.map_err(|unread| CommitError::Unknown { reason: unread.reason })?;
        let found = found.as_ref().and_then(|entry| IdempotencyRecord::decode_entry(entry).ok());
        let Some((record, revision)) = found.filter(|(record, _)| record.token == self.blank.token) else {
            *self.state.lock() = State::Open;
            return Ok(None);
        };
        Ok(Some(match before {
            State::Unsure(sent) if sent == txn => Ok(self.set_committed(record, revision)),
            // A recomputed transaction differs from the one that was committed.
            State::Unsure(_) | State::Open | State::Committed(..) | State::Over(_) => {
                Err(self.over(Outcome::HappenedUnnoticed, "an earlier attempt at this request has already happened"))
            }
        }))
    }

    fn set_committed(&self, record: IdempotencyRecord, revision: Revision) -> Revision {
        let record = IdempotencyRecord { name: self.name.clone(), ..record };
        *self.state.lock() = State::Committed(Box::new(record), revision);
        revision
    }

    fn over(&self, outcome: Outcome, reason: &str) -> CommitError {
        *self.state.lock() = State::Over(outcome);
        CommitError::NotNow { reason: reason.to_owned() }
    }
}

#[async_trait]
impl CommitHook for Attempt {
    async fn commit(&self, store: &dyn Store, txn: Txn) -> Result<Revision, CommitError> {
        let state = self.state.lock().clone();
        match state {
            State::Committed(record, revision) => match self.deciding_table.and_then(|_| self.created_keys(&txn)) {
                Some(more) => self.grow(store, txn, (record, revision), more).await,
                None => store.commit(txn).await,
            },
            State::Over(_) => {
                Err(CommitError::NotNow { reason: "another attempt at this request has already happened".to_owned() })
            }
            State::Open | State::Unsure(_) => match self.created_keys(&txn) {
                Some(created) => {
                    let record = IdempotencyRecord { created, ..self.blank.clone() };
                    self.decide(store, txn, record).await
                }
                None => store.commit(txn).await,
            },
        }
    }
}

fn conflicts_on(error: &CommitError, with: &store::Key) -> bool {
    matches!(error, CommitError::Conflict { key, .. } if key == with)
}
