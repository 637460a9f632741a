//! Verifies an operation before its first step runs in this process, and removes one that is refused.
//!
//! A refused operation's input cannot be trusted, so no step, undo or conclusion runs for it. Its subject becomes free for
//! other operations, and the workflow's [`RefusalHandler`] records the failure there.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use signing::operation::SignedOperation;
use signing::{Refusal, Signatures, VerifyError};
use store::{CompleteView, DecideError, Reader, Record, Revision};
use store_format::Mark;
use tokio::sync::Notify;
use world::World;

use crate::period::{self, AuthorityHash, SigningPeriod};
use crate::record::{self, Operation, OperationId};
use crate::verify::{self, EndedOperations};
use crate::workflow::RefusalHandler;

/// How long an operation signed under an unknown CA waits for this process to learn of that CA.
const AUTHORITY_WAIT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The decision about an operation.
pub(super) enum Admission {
    /// It may run. It has no signature if it was created before signatures were required.
    Run(Option<Arc<SignedOperation>>),
    /// It was refused, or no longer exists.
    Stop,
}

/// The signature checks of one coordinator.
pub(super) struct Admitter {
    world: World,
    view: CompleteView,
    signatures: Signatures,
    /// The revision after which operations must be signed. It is read once, so that rewriting the mark exempts nothing.
    required_after: OnceLock<Revision>,
    ended: Mutex<EndedOperations>,
    retired: Mutex<BTreeSet<AuthorityHash>>,
    period_due: Notify,
}

impl Admitter {
    pub(super) fn new(world: &World, view: &CompleteView, signatures: Signatures) -> Arc<Admitter> {
        Arc::new(Admitter {
            world: world.clone(),
            view: view.clone(),
            signatures,
            required_after: OnceLock::new(),
            ended: Mutex::default(),
            retired: Mutex::default(),
            period_due: Notify::new(),
        })
    }

    /// Begins signing periods until the process ends. The first one ends the time in which this process saw no operation
    /// end, so call it once the watch covers all further changes.
    pub(super) async fn begin_periods(self: Arc<Self>) {
        loop {
            let seen = self.view.revision();
            if self.view.peek(|reader| self.required_after(reader)).is_some() {
                break;
            }
            self.view.changed(&[Mark::TABLE], seen).await;
        }
        loop {
            let retired = self.retired.lock().clone();
            match period::begin(&self.world, &self.view, &retired).await {
                Ok(()) => self.period_due.notified().await,
                Err(error) => {
                    tracing::info!(%error, "no new signing period yet; retrying");
                    self.world.sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    /// Called when an operation's record was removed.
    pub(super) fn operation_ended(&self, id: OperationId) {
        if self.ended.lock().insert(id) {
            self.period_due.notify_one();
        }
    }

    /// Called when the watch has missed changes, and with them the ends of operations.
    pub(super) fn missed_changes(&self) {
        self.period_due.notify_one();
    }

    /// Begins a period that lists these retired CAs, unless the current one does.
    pub(super) fn retire(&self, authorities: BTreeSet<AuthorityHash>) {
        let period = self.view.peek(SigningPeriod::read).ok().flatten();
        let recorded = period.map(|(period, _)| period.retired_authorities).unwrap_or_default();
        let is_new = !authorities.is_subset(&recorded);
        *self.retired.lock() = authorities;
        if is_new {
            self.period_due.notify_one();
        }
    }

    /// Decides about `operation`, which was read under `id` at `revision`.
    pub(super) async fn admit(
        &self,
        id: OperationId,
        operation: &Operation,
        revision: Revision,
        on_refusal: Option<RefusalHandler>,
    ) -> Admission {
        let give_up_at = self.world.now() + AUTHORITY_WAIT;
        loop {
            let signer = verify::signer_of(&self.signatures.verifier, id, operation);
            let decided = self.view.peek(|reader| {
                self.signatures.signer.enter_period(period::current(reader).0);
                let created = reader.entry_of::<Operation>(&id)?.created;
                // Commits may share a revision, so one that shares the mark's may precede it.
                if self.required_after(reader).is_none_or(|since| created <= since) {
                    return Some(Ok(operation.signature.clone().filter(|_| signer.is_ok())));
                }
                let checked = signer.and_then(|signer| verify::check_key(reader, &signer, created, self.world.time()));
                Some(match checked {
                    Ok(()) if self.ended.lock().contains(id) => Err(Refusal::Replayed),
                    checked => checked.map(|()| operation.signature.clone()),
                })
            });
            match decided {
                None => return Admission::Stop,
                Some(Ok(signature)) => return Admission::Run(signature),
                Some(Err(Refusal::Forged(VerifyError::UnknownAuthority))) if self.world.now() < give_up_at => {
                    self.world.sleep(RETRY_PAUSE).await;
                }
                Some(Err(refusal)) => {
                    Box::pin(self.remove(id, operation, revision, &refusal, on_refusal)).await;
                    return Admission::Stop;
                }
            }
        }
    }

    /// Reports a refusal concerning `operation`.
    pub(super) fn report(&self, id: OperationId, operation: &Operation, refusal: &Refusal) {
        let description = format!("{id} ({} of {})", operation.kind, operation.subject);
        self.signatures.refusals.report("operation", &description, refusal);
    }

    /// Removes the operation and reports it, unless its record has changed since `revision`: the watch then delivers it
    /// again.
    async fn remove(
        &self,
        id: OperationId,
        operation: &Operation,
        revision: Revision,
        refusal: &Refusal,
        on_refusal: Option<RefusalHandler>,
    ) {
        let mut is_reported = false;
        loop {
            let removed = self.view.decide(|reader, txn| {
                let is_unchanged =
                    reader.entry(&Operation::key_of(&id)).is_some_and(|entry| entry.modified == revision);
                if is_unchanged
                    && let Some(subject) = record::discard(reader, id, revision, txn)
                    && let Some(record_failure) = on_refusal
                {
                    record_failure(reader, &subject, self.world.wall(), txn);
                }
                Ok::<_, DecideError>(is_unchanged)
            });
            let outcome = removed.await;
            if outcome.as_ref().is_ok_and(|outcome| !outcome.value) {
                return;
            }
            if !std::mem::replace(&mut is_reported, true) {
                self.report(id, operation, refusal);
            }
            if let Err(error) = outcome {
                tracing::warn!(operation = %id, %error, "cannot remove a refused operation yet; retrying");
                self.world.sleep(RETRY_PAUSE).await;
            }
        }
    }

    /// The revision after which operations must be signed; `None` in a store without a mark.
    fn required_after(&self, reader: &Reader<'_>) -> Option<Revision> {
        self.required_after.get().copied().or_else(|| {
            let (_, since) = store_format::mark::level(reader);
            (since != Revision::ZERO).then(|| *self.required_after.get_or_init(|| since))
        })
    }
}
