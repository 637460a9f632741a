//! Reads that do not ask the store for its newest revision, and the type that makes them infallible.
//!
//! A view that is loading lacks records that exist. So [`CompleteView::peek`] needs the proof that the load has ended,
//! and each such read of a plain [`View`] can fail. No read presents an unknown record as absent.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use world::{Wall, World};

use super::{CATCH_UP_WAIT_MAX, Index, Reader, State, View};
use crate::port::ReadError;

/// How long a read that accepts an older state waits for the newest.
const ANY_STATE_WAIT_MAX: Duration = Duration::from_secs(1);

/// A view that has loaded all records. It remains complete, because a reload replaces its state at once. Cloning is cheap.
#[derive(Clone)]
pub struct CompleteView(Arc<View>);

/// Why an answer may be outdated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Staleness {
    /// When its state was last known to be the newest.
    pub as_of: Wall,
    /// Why the newest state was not available.
    pub reason: String,
}

impl CompleteView {
    /// A view of no cell, which stays at revision zero. For replays, whose reads come from a recording.
    pub fn detached(world: &World, indexes: Vec<Index>) -> CompleteView {
        CompleteView(View::over(world, Arc::new(crate::memory::open(world)), State::empty, indexes))
    }

    /// Runs `read` on the view's current state, which may be old: for reports, and decisions that a commit checks again.
    ///
    /// `read` runs under the view's lock, here and in [`View::read`]. It must be short, and must use the view only through its
    /// [`Reader`], or it may deadlock.
    pub fn peek<T>(&self, read: impl FnOnce(&Reader<'_>) -> T) -> T {
        self.0.inner.read().read(read)
    }

    /// As [`View::read_skipping_unreadable`]. If the store does not answer within a second, it runs on the state that the
    /// view has, and returns how old that may be. For code that must continue without the store.
    pub async fn read_or_peek<T>(&self, read: impl Fn(&Reader<'_>) -> T + Sync) -> (T, Option<Staleness>) {
        let reason = match self.world.timeout(ANY_STATE_WAIT_MAX, self.read_skipping_unreadable(&read)).await {
            Ok(Ok(found)) => return (found, None),
            Ok(Err(ReadError { reason })) => reason,
            Err(_) => format!("the store has not answered within {} s", ANY_STATE_WAIT_MAX.as_secs()),
        };
        let as_of = Wall::from_micros(self.confirmed.load(Ordering::Relaxed));
        (self.peek(read), Some(Staleness { as_of, reason }))
    }
}

impl Deref for CompleteView {
    type Target = Arc<View>;
    fn deref(&self) -> &Arc<View> {
        &self.0
    }
}

impl View {
    /// Waits until everything is loaded, without a time limit: for background tasks.
    pub async fn complete(self: &Arc<Self>) -> CompleteView {
        self.request_load().await;
        CompleteView(Arc::clone(self))
    }

    /// Waits some seconds until everything is loaded: for requests.
    pub async fn complete_soon(self: &Arc<Self>) -> Result<CompleteView, ReadError> {
        if !self.is_complete() {
            let _checked_below = self.world.timeout(CATCH_UP_WAIT_MAX, self.request_load()).await;
        }
        self.try_complete()
    }

    /// Fails unless everything is loaded.
    pub fn try_complete(self: &Arc<Self>) -> Result<CompleteView, ReadError> {
        if self.is_complete() { Ok(CompleteView(Arc::clone(self))) } else { Err(self.still_loading()) }
    }

    /// [`CompleteView::peek`] that fails if `read` has used a key or range that is not loaded yet.
    pub fn try_peek<T>(&self, read: impl Fn(&Reader<'_>) -> T) -> Result<T, ReadError> {
        let state = self.inner.read();
        let reader = Reader::new(&state);
        let found = read(&reader);
        let (_unreadable, missing) = reader.finish();
        if missing.is_empty() { Ok(found) } else { Err(self.still_loading()) }
    }

    /// [`View::try_peek`] that fetches the missing keys from the store.
    pub async fn peek_or_fetch<T>(&self, read: impl Fn(&Reader<'_>) -> T) -> Result<T, ReadError> {
        if let Ok(found) = self.try_peek(&read) {
            return Ok(found);
        }
        // Boxed, because it is rare and would enlarge the future of each caller.
        Box::pin(self.read_skipping_unreadable(read)).await
    }

    /// [`CompleteView::read_or_peek`]. During the load there is no older state, so it fails if the store does not answer.
    pub async fn try_read_or_peek<T>(
        self: &Arc<Self>,
        read: impl Fn(&Reader<'_>) -> T + Sync,
    ) -> Result<(T, Option<Staleness>), ReadError> {
        match self.try_complete() {
            Ok(view) => Ok(view.read_or_peek(read).await),
            Err(_) => Ok((self.read_skipping_unreadable(read).await?, None)),
        }
    }
}
