//! The attempts of one linearizable read: on a view that is still loading, a read repeats until it has all its keys.
//!
//! [`View::read`] is compiled once for each of its many callers, so all of its logic is here and is not generic.

use planted::Bug;

use super::pages::MissingRanges;
use super::{Reader, View};
use crate::port::ReadError;
use crate::request;

/// The progress of a read. Each attempt is [`prepare`](Self::prepare), the caller's function, and [`check`](Self::check).
pub(super) struct ReadAttempts<'a> {
    view: &'a View,
    /// The keys that the last attempt lacked.
    missing: Option<MissingRanges>,
    fetches: usize,
    /// Whether the read has waited for the whole state, so that its next attempt is the last.
    is_complete: bool,
    /// Whether the read uses the view without an answer of the store.
    is_stale: bool,
}

impl<'a> ReadAttempts<'a> {
    pub(super) fn new(view: &'a View) -> ReadAttempts<'a> {
        ReadAttempts { view, missing: None, fetches: 0, is_complete: false, is_stale: false }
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

    /// Excuses a failure of [`prepare`](Self::prepare) if the current request has committed, and the view shows that commit.
    /// An error would make its client repeat the change.
    pub(super) fn excuse(&mut self, error: ReadError) -> Result<(), ReadError> {
        self.is_stale =
            self.view.is_complete() && request::find_commit().is_some_and(|commit| commit <= self.view.revision());
        if self.is_stale { Ok(()) } else { Err(error) }
    }

    /// Whether the result that was computed from `reader` is valid. If not, the read needs another attempt.
    pub(super) fn check(&mut self, reader: Reader<'_>) -> Result<bool, ReadError> {
        // This reads too, so its result counts only if the state was sufficient.
        let has_rights = request::has_rights(&reader);
        let (failure, missing) = reader.finish();
        if !missing.is_empty() && !self.is_complete {
            self.missing = Some(missing);
            return Ok(false);
        }
        if let Some(failure) = failure {
            return Err(failure);
        }
        if !has_rights {
            return Err(request::refuse());
        }
        if !self.is_stale {
            self.view.confirm();
        }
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
