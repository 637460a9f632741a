//! The one way to change records for a waiting caller: read, decide, commit, and resolve the outcome.
//!
//! A commit whose response is lost is retried until the store answers. If that answer is a refusal, the first attempt
//! may have succeeded. The store's history resolves this: it has every commit since the state on which the decision was
//! made.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use planted::Bug;
use throttle::BudgetSettings;
use world::Mono;

use super::attempts::ReadAttempts;
use super::relay::watch;
use super::{CATCH_UP_WAIT_MAX, Reader, View};
use crate::commit_hook::{CommitHook, Hookable};
use crate::port::{Batch, CommitError, Key, KeyRange, Op, ReadError, Revision, Txn, TxnError};
use crate::request;

/// The timeout of a decision whose caller has no deadline.
pub const DECIDE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a decision is retried after conflicts.
const DECISIONS_MAX: usize = 32;
/// The backoff before a transaction is resent: reconnecting to a store takes a moment.
const PAUSE_FIRST: Duration = Duration::from_millis(20);
const PAUSE_LAST: Duration = Duration::from_millis(160);
/// The budget for resends after an unknown outcome. They continue more slowly when it is empty.
pub(super) const RESENDS: BudgetSettings =
    BudgetSettings { slow: Duration::from_millis(320), ..BudgetSettings::DEFAULT };
/// The budget for the retries of a decision after its first conflict. When it is empty, random pauses separate the
/// competitors.
pub(super) const CONFLICTS: BudgetSettings =
    BudgetSettings { burst: 500, per_second: 500, percent: 0, slow: Duration::from_millis(20) };

/// A decision that was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecideOutcome<T> {
    /// The result of the decision.
    pub value: T,
    /// Its commit; `None`: nothing had to be changed.
    pub revision: Option<Revision>,
}

/// Why a decision was not applied, although the caller's own rules permit it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecideError {
    /// The store cannot be read. Nothing was changed.
    #[error(transparent)]
    Unreadable(#[from] ReadError),
    /// Every attempt conflicted with other callers. Nothing was changed.
    #[error("others keep changing the same thing ({0}); try again")]
    Contended(Key),
    /// The store refuses it: a limit is reached, it is too large, or the store is unavailable. Nothing was changed.
    #[error(transparent)]
    Refused(CommitError),
    /// It would exceed the [limit](crate::limit) of a table or of the store. The text is for the tenant. Nothing was
    /// changed.
    #[error("{0}")]
    RecordLimit(String),
    /// It may have been applied, or may still be.
    #[error("it is not known whether this has happened: {0}")]
    Unknown(String),
}

impl From<DecideError> for String {
    fn from(undecided: DecideError) -> String {
        undecided.to_string()
    }
}

/// The outcome of a transaction.
enum TxnOutcome {
    Committed(Revision),
    /// It was not applied, and never will be.
    Refused(CommitError),
    /// The last attempt was refused, and the outcome of an earlier one can no longer be determined.
    Unresolved,
}

/// A view through which records are changed, optionally with a [commit hook](crate::commit_hook). Cloning is cheap.
#[derive(Clone)]
pub struct Writer {
    view: Arc<View>,
    commit_hook: Option<Arc<dyn CommitHook>>,
}

impl Writer {
    /// Over `view`, without a commit hook.
    pub fn new(view: &Arc<View>) -> Writer {
        Writer { view: Arc::clone(view), commit_hook: None }
    }

    /// [`View::decide`], with the commit hook.
    pub fn decide<T, E: From<DecideError>>(
        &self,
        decide: impl Fn(&Reader<'_>, &mut Txn) -> Result<T, E>,
    ) -> impl Future<Output = Result<DecideOutcome<T>, E>> {
        self.view.run_decision(self.commit_hook.as_deref(), None, decide)
    }

    /// [`View::decide_until`], with the commit hook.
    pub fn decide_until<T, E: From<DecideError>>(
        &self,
        deadline: Mono,
        decide: impl Fn(&Reader<'_>, &mut Txn) -> Result<T, E>,
    ) -> impl Future<Output = Result<DecideOutcome<T>, E>> {
        self.view.run_decision(self.commit_hook.as_deref(), Some(deadline), decide)
    }
}

impl Deref for Writer {
    type Target = Arc<View>;
    fn deref(&self) -> &Arc<View> {
        &self.view
    }
}

impl Hookable for Writer {
    fn with_commit_hook(&self, commit_hook: Option<&Arc<dyn CommitHook>>) -> Writer {
        Writer { view: Arc::clone(&self.view), commit_hook: commit_hook.cloned() }
    }
}

impl View {
    /// [`View::decide_until`] with [`DECIDE_TIMEOUT`].
    pub fn decide<T, E: From<DecideError>>(
        &self,
        decide: impl Fn(&Reader<'_>, &mut Txn) -> Result<T, E>,
    ) -> impl Future<Output = Result<DecideOutcome<T>, E>> {
        self.run_decision(None, None, decide)
    }

    /// Lets `decide` fill a transaction on the newest state, and commits it; retries on a newer state after a conflict.
    /// If `decide` fails, nothing is changed. An empty transaction is not committed.
    ///
    /// After `deadline`, an unknown outcome stays unknown. If the process is killed, the change is applied entirely or
    /// not at all.
    pub fn decide_until<T, E: From<DecideError>>(
        &self,
        deadline: Mono,
        decide: impl Fn(&Reader<'_>, &mut Txn) -> Result<T, E>,
    ) -> impl Future<Output = Result<DecideOutcome<T>, E>> {
        self.run_decision(None, Some(deadline), decide)
    }

    /// It is compiled once for each caller, so the logic is in [`Decision`].
    async fn run_decision<T, E: From<DecideError>>(
        &self,
        commit_hook: Option<&dyn CommitHook>,
        deadline: Option<Mono>,
        decide: impl Fn(&Reader<'_>, &mut Txn) -> Result<T, E>,
    ) -> Result<DecideOutcome<T>, E> {
        let mut decision = Decision::new(self, commit_hook, deadline);
        loop {
            decision.prepare().await?;
            let value = {
                let state = self.inner.read();
                let reader = Reader::new(&state);
                let decided = decide(&reader, &mut decision.txn);
                if !decision.check(reader, decided.is_ok())? {
                    continue;
                }
                decided?
            };
            if let Progress::Done(revision) = decision.commit().await? {
                return Ok(DecideOutcome { value, revision });
            }
        }
    }

    /// Boxed, so that it is compiled once.
    fn pause_after_conflict(&self) -> world::BoxFuture<'_, ()> {
        Box::pin(self.conflicts.wait(&self.world, Duration::ZERO))
    }

    fn enforce_limits(&self, reader: &Reader<'_>, txn: &mut Txn) -> Result<(), DecideError> {
        self.limiter.get().map_or(Ok(()), |limiter| limiter.enforce(reader, txn)).map_err(DecideError::RecordLimit)
    }

    /// Compiled once, and not into each decision.
    fn commit_boxed<'a>(
        &'a self,
        commit_hook: Option<&'a dyn CommitHook>,
        deadline: Mono,
        txn: &'a Txn,
        seen: Revision,
    ) -> world::BoxFuture<'a, Result<TxnOutcome, DecideError>> {
        Box::pin(self.commit_with_retries(commit_hook, deadline, txn, seen))
    }

    /// Commits `txn`, which was decided on the state of `seen`, and retries while its outcome is unknown.
    async fn commit_with_retries(
        &self,
        commit_hook: Option<&dyn CommitHook>,
        deadline: Mono,
        txn: &Txn,
        seen: Revision,
    ) -> Result<TxnOutcome, DecideError> {
        let (mut doubt, mut pause) = (None, PAUSE_FIRST);
        loop {
            let sent = match commit_hook {
                Some(commit_hook) => commit_hook.commit(&*self.store, txn.clone()).await,
                None => self.store.commit_borrowed(txn).await,
            };
            let unknown = match (sent, doubt) {
                (Ok(revision), _) => return Ok(TxnOutcome::Committed(revision)),
                (Err(CommitError::Unknown { .. }), _) if planted::is(Bug::UnknownIsAccepted) => {
                    return Ok(TxnOutcome::Committed(seen));
                }
                (Err(CommitError::Unknown { .. }), _) if planted::is(Bug::UnknownIsRefused) => {
                    return Ok(TxnOutcome::Refused(CommitError::Invalid(TxnError::Repeatable)));
                }
                (Err(CommitError::Unknown { reason }), _) => reason,
                // Only a definite answer to a later attempt resolves an earlier one, and this is none.
                (Err(CommitError::NotNow { .. }), Some(reason)) => reason,
                (Err(refusal), Some(_)) => return Ok(self.resolve(txn, seen, refusal).await),
                (Err(refusal), None) => return Ok(TxnOutcome::Refused(refusal)),
            };
            if self.world.now() >= deadline {
                request::note_unknown_outcome();
                return Err(DecideError::Unknown(unknown));
            }
            doubt = Some(unknown);
            self.resends.wait(&self.world, pause).await;
            pause = (pause * 2).min(PAUSE_LAST);
        }
    }

    /// Resolves a transaction whose retry was refused after an unknown outcome.
    async fn resolve(&self, txn: &Txn, seen: Revision, refusal: CommitError) -> TxnOutcome {
        let searched = self.world.timeout(CATCH_UP_WAIT_MAX, self.search(txn, seen)).await;
        match searched {
            Ok(Some(Some(revision))) => TxnOutcome::Committed(revision),
            Ok(Some(None)) => TxnOutcome::Refused(refusal),
            Ok(None) | Err(_) => match self.trace(txn, seen).await {
                Some(revision) => TxnOutcome::Committed(revision),
                None => TxnOutcome::Unresolved,
            },
        }
    }

    /// Searches for `txn` among the commits after `seen`; `None`: some of them are compacted.
    async fn search(&self, txn: &Txn, seen: Revision) -> Option<Option<Revision>> {
        // Without a record the commit cannot be recognized.
        txn.ops.iter().find(|op| !matches!(op, Op::Add { .. }))?;
        let head = self.head().await.ok()?;
        if head <= seen {
            return Some(None);
        }
        let mut commits = watch(&self.relay, &self.plain, &KeyRange::all(), seen).await.ok()?;
        loop {
            for batch in commits.next().await.ok()? {
                if is_of(txn, &batch) {
                    return Some(Some(batch.revision));
                }
                if batch.revision >= head {
                    return Some(None);
                }
            }
        }
    }

    /// The revision of `txn`, if a record that it wrote after `seen` still exists.
    async fn trace(&self, txn: &Txn, seen: Revision) -> Option<Revision> {
        let written = self.read(|reader| {
            txn.ops.iter().find_map(|op| {
                let Op::Put(key, value) = op else { return None };
                let stored = reader.entry(key).filter(|entry| entry.modified > seen && guards(txn, key))?;
                (stored.record() == Some(value)).then_some(stored.modified)
            })
        });
        written.await.ok().flatten()
    }
}

/// The attempts of one decision. Each is [`prepare`](Self::prepare), the caller's function, [`check`](Self::check) and
/// [`commit`](Self::commit).
struct Decision<'a> {
    view: &'a View,
    commit_hook: Option<&'a dyn CommitHook>,
    deadline: Mono,
    read: ReadAttempts<'a>,
    /// The transaction of the current attempt.
    txn: Txn,
    /// The revision on which `txn` was decided.
    seen: Revision,
    commits: usize,
    /// The store's reason for the last retry.
    refusal: Option<CommitError>,
    /// Whether an earlier attempt may have been applied.
    is_unresolved: bool,
}

/// The result of an attempt to commit a decision.
enum Progress {
    /// With the commit's revision, unless the transaction was empty.
    Done(Option<Revision>),
    Retry,
}

impl<'a> Decision<'a> {
    fn new(view: &'a View, commit_hook: Option<&'a dyn CommitHook>, deadline: Option<Mono>) -> Decision<'a> {
        Decision {
            view,
            commit_hook,
            deadline: deadline.unwrap_or_else(|| view.world.now() + DECIDE_TIMEOUT),
            read: ReadAttempts::new(view),
            txn: Txn::new(),
            seen: Revision::ZERO,
            commits: 0,
            refusal: None,
            is_unresolved: false,
        }
    }

    async fn prepare(&mut self) -> Result<(), DecideError> {
        self.txn = Txn::new();
        self.read.prepare().await.map_err(|error| self.qualify(error.into()))
    }

    /// Whether the caller's result is valid; otherwise the state lacked keys. `is_accepted`: that result is no error.
    fn check(&mut self, reader: Reader<'_>, is_accepted: bool) -> Result<bool, DecideError> {
        // The limiter reads too, so its result counts only if the state was sufficient.
        let within_limits = if is_accepted { self.view.enforce_limits(&reader, &mut self.txn) } else { Ok(()) };
        if !reader.is_complete()
            && let Some(observer) = self.view.observed.observer.get()
        {
            observer.read_inputs(&reader, &self.txn);
        }
        self.seen = reader.revision();
        if !self.read.check(reader).map_err(|error| self.qualify(error.into()))? {
            return Ok(false);
        }
        // The caller may be refusing because of the effect of its own earlier attempt.
        if !is_accepted && self.is_unresolved {
            return Err(history_compacted());
        }
        within_limits.map_err(|error| self.qualify(error))?;
        Ok(true)
    }

    async fn commit(&mut self) -> Result<Progress, DecideError> {
        if self.txn.ops.is_empty() {
            return Ok(Progress::Done(None));
        }
        match self.view.commit_boxed(self.commit_hook, self.deadline, &self.txn, self.seen).await? {
            TxnOutcome::Committed(revision) => {
                request::note_commit(revision);
                return Ok(Progress::Done(Some(revision)));
            }
            TxnOutcome::Unresolved => {
                request::note_unknown_outcome();
                self.is_unresolved = true;
            }
            TxnOutcome::Refused(error @ CommitError::Conflict { .. }) => self.refusal = Some(error),
            // After another read, the counter may be below its limit, or the caller may give a better reason.
            TxnOutcome::Refused(error @ CommitError::OverLimit { .. })
                if self.refusal.as_ref().is_none_or(|before| !is_same_limit(before, &error)) =>
            {
                self.refusal = Some(error);
            }
            TxnOutcome::Refused(error) => return Err(self.qualify(DecideError::Refused(error))),
        }
        self.commits += 1;
        if self.commits == DECISIONS_MAX {
            let error = match self.refusal.take() {
                Some(CommitError::Conflict { key, .. }) => DecideError::Contended(key),
                Some(other) => DecideError::Refused(other),
                None => history_compacted(),
            };
            return Err(self.qualify(error));
        }
        if self.commits > 1 {
            self.view.pause_after_conflict().await;
        }
        self.read = ReadAttempts::new(self.view);
        Ok(Progress::Retry)
    }

    /// Replaces an error that means "nothing was changed", if an earlier attempt may have been applied.
    fn qualify(&self, error: DecideError) -> DecideError {
        if self.is_unresolved { history_compacted() } else { error }
    }
}

fn history_compacted() -> DecideError {
    DecideError::Unknown(
        "the store no longer has the history that would show whether the first attempt succeeded".into(),
    )
}

/// Whether both were refused because the same counter is full.
fn is_same_limit(before: &CommitError, now: &CommitError) -> bool {
    let full = |error: &CommitError| match error {
        CommitError::OverLimit { key, .. } => Some(key.clone()),
        CommitError::Conflict { .. }
        | CommitError::NotNow { .. }
        | CommitError::Unknown { .. }
        | CommitError::Invalid(_) => None,
    };
    full(before).is_some_and(|key| full(now) == Some(key))
}

/// Whether `txn` has a precondition on `key`.
fn guards(txn: &Txn, key: &Key) -> bool {
    txn.preconditions.iter().any(|precondition| precondition.key() == key)
}

/// Whether `batch` has the records that `txn` writes and removes. It may have more: transactions can share a revision.
/// Counters are ignored for that reason, since another transaction may have changed them too.
fn is_of(txn: &Txn, batch: &Batch) -> bool {
    txn.ops.iter().all(|op| {
        let event = batch.events.iter().find(|event| event.key == *op.key());
        match (op, event.map(|event| event.entry.as_ref())) {
            (Op::Put(_, value), Some(Some(entry))) => entry.record() == Some(value),
            (Op::Delete(_), Some(None)) | (Op::Add { .. }, _) => true,
            // A key that was absent already is not in the batch.
            (Op::Delete(key), None) => !guards(txn, key),
            (Op::Put(..), Some(None) | None) | (Op::Delete(_), Some(Some(_))) => false,
        }
    })
}

#[cfg(test)]
mod tests;
