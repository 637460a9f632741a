//! The lane's part in [forwarding](crate::forwarding): as the sender of transactions, and as their writer.

use std::collections::VecDeque;

use store::forward::{BatchResults, SenderFence};
use store::{CommitError, Txn};

use super::{Answer, EXAMINED_MAX, Fence, Flight, Lane, PendingTxn};
use crate::events::EngineEvent;
use crate::merge::plan::BYTES_MAX;

impl Lane {
    /// Returns waiting transactions to those senders that `is_concerned` selects, which then commit them themselves.
    pub(crate) fn return_forwarded(&mut self, is_concerned: impl Fn(&SenderFence) -> bool) -> Vec<Answer> {
        let is_returned = |one: &PendingTxn| one.sender.as_deref().is_some_and(&is_concerned);
        if !self.waiting.iter().any(is_returned) {
            return Vec::new();
        }
        let (returned, rest): (VecDeque<_>, _) = std::mem::take(&mut self.waiting).into_iter().partition(is_returned);
        self.waiting = rest;
        let refusal = CommitError::NotNow { reason: "this process does not commit for others now".into() };
        returned.into_iter().map(|one| (one.ticket, Err(refusal.clone()))).collect()
    }

    /// Takes the next batch for another process. The fence must be known, and no forwarded transaction may wait.
    pub(crate) fn begin_forwarding(&mut self) -> Vec<Txn> {
        let mut bytes = 0;
        let fits = |one: &&PendingTxn| {
            let has_space = bytes < BYTES_MAX;
            bytes += one.bytes;
            has_space
        };
        let count = self.waiting.iter().take(EXAMINED_MAX).take_while(fits).count();
        let members: Vec<PendingTxn> = self.waiting.drain(..count).collect();
        let txns = members.iter().map(|one| one.txn.clone()).collect();
        // No commit writes this number, so the fence never shows the flight as applied.
        self.flight = Flight { members, number: self.number(), is_full: !self.waiting.is_empty(), ..Flight::default() };
        txns
    }

    /// Processes the results of that batch. The transactions that the writer has returned wait again.
    pub(crate) fn end_forwarding(&mut self, results: BatchResults) -> Vec<Answer> {
        let is_lost = results.iter().any(|result| matches!(result, Err(CommitError::Unknown { .. })));
        self.events.count_if(EngineEvent::Forwarded, results.iter().any(Result::is_ok));
        self.events.count_if(EngineEvent::ForwardLost, is_lost);
        // The writer may still commit them. The next request therefore changes the fence, before any other caller is answered.
        if is_lost && let Fence::At(number) = self.fence {
            self.fence = Fence::Doubtful(number);
        }
        let mut answers = Vec::new();
        for (one, result) in std::mem::take(&mut self.flight.members).into_iter().zip(results) {
            match result {
                Err(CommitError::NotNow { .. }) => self.flight.members.push(one),
                result => answers.push((one.ticket, result)),
            }
        }
        self.requeue();
        answers
    }
}
