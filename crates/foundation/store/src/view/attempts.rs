//! The attempts of one linearizable read: on a view that is still loading, a read repeats until it has all its keys.
//!
//! [`View::read`] is compiled once for each of its many callers, so all of its logic is here and is not generic.

use planted::Bug;

use super::pages::MissingRanges;
use super::{Reader, View};
use crate::port::ReadError;

/// The progress of a read. Each attempt is [`prepare`](Self::prepare), the caller's function, and [`check`](Self::check).
pub(super) struct ReadAttempts<'a> {
    view: &'a View,
    /// The keys that the last attempt lacked.
    missing: Option<MissingRanges>,
    fetches: usize,
    /// Whether the read has waited for the whole state, so that its next attempt is the last.
    is_complete: bool,
}

impl<'a> ReadAttempts<'a> {
    pub(super) fn new(view: &'a View) -> ReadAttempts<'a> {
        ReadAttempts { view, missing: None, fetches: 0, is_complete: false }
    }

    /// Waits for the newest state before the first attempt, and for the missing keys before any other.
    pub(super) async fn prepare(&mut self) -> Result<(), ReadError> {
        if let Some(missing) = self.missing.take() {
            self.fetches += 1;
            self.is_complete = self.view.load_missing(missing, self.fetches).await?;
        } else if !self.view.is_current() {
            reach_head(self.view).await?;
        }
        Ok(())
    }

    /// Whether the result that was computed from `reader` is valid. If not, the read needs another attempt.
    pub(super) fn check(&mut self, reader: Reader<'_>) -> Result<bool, ReadError> {
        let (failure, missing) = reader.finish();
        if !missing.is_empty() && !self.is_complete {
            self.missing = Some(missing);
            return Ok(false);
        }
        if let Some(failure) = failure {
            return Err(failure);
        }
        self.view.confirm();
        Ok(true)
    }
}

/// Boxed, so that it does not enlarge the future of every read.
fn reach_head(view: &View) -> world::BoxFuture<'_, Result<(), ReadError>> {
    Box::pin(async {
        let head = view.head().await?;
        if planted::is(Bug::ReadsDoNotWait) { Ok(()) } else { view.reach(head).await }
    })
}

#[cfg(test)]
mod tests;
