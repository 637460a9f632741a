//! Checks a request's rights in each state that it reads or changes.
//!
//! An API verifies a token first, perhaps on an old view, and the handler reads a newer state later. So authentication
//! registers the caller's [`Rights`], and each [`View::read`](crate::View::read) and decision of that task checks them
//! again. The checks end with the request's first commit: it has taken effect, and may have removed those rights itself.
//!
//! Out of scope: the meaning of a right, and the response to a refusal.

use std::sync::Arc;

use parking_lot::Mutex;

use super::reader::Reader;
use crate::port::{ReadError, Revision, Txn};

tokio::task_local! {
    static CURRENT: RequestState;
}

/// The client's message if [`RequestState::is_revoked`].
pub const REVOKED: &str = "The token has lost a right while this request waited. Nothing was changed. Log in again.";

/// The client's message if a request fails for a temporary reason after a commit.
const INCOMPLETE: &str = "This request has taken effect, at least in part, but the cell cannot finish its response now. \
                          Check the resource before you repeat the request.";

/// The rights with which a request was admitted. Its methods run under the view's lock.
pub trait Rights: Send + Sync {
    /// Whether the caller has all of them in this state.
    fn hold_in(&self, reader: &Reader<'_>) -> bool;

    /// Adds preconditions that fail if the caller loses any of them after this state.
    fn add_preconditions(&self, reader: &Reader<'_>, txn: &mut Txn);
}

/// The rights and the commits of one request. Clones share them.
#[derive(Clone, Default)]
pub struct RequestState(Arc<Mutex<Progress>>);

#[derive(Default)]
struct Progress {
    /// Empty after a commit.
    rights: Vec<Arc<dyn Rights>>,
    committed: Option<Revision>,
    has_unknown_outcome: bool,
    has_lost_rights: bool,
}

impl RequestState {
    /// The state for a request that begins. One that another request forwards needs the rights of both.
    pub fn begin() -> RequestState {
        let rights = CURRENT.try_with(|outer| outer.0.lock().rights.clone()).unwrap_or_default();
        RequestState(Arc::new(Mutex::new(Progress { rights, ..Progress::default() })))
    }

    /// Runs the request's handler. Tasks that it spawns are not checked.
    pub fn scope<F: Future>(&self, handler: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), handler)
    }

    /// The client's message for a temporary failure, if the request has or may have changed something.
    pub fn describe_effect(&self) -> Option<&'static str> {
        let progress = self.0.lock();
        if progress.has_unknown_outcome { Some(crate::UNDECIDED) } else { progress.committed.map(|_| INCOMPLETE) }
    }

    /// Whether a read has found a right missing, and nothing was changed. The handler's response must then be discarded.
    pub fn is_revoked(&self) -> bool {
        let progress = self.0.lock();
        progress.has_lost_rights && progress.committed.is_none() && !progress.has_unknown_outcome
    }
}

/// `None` outside a request, and in housekeeping that merely runs in a request's task.
fn with_progress<T>(access: impl FnOnce(&mut Progress) -> T) -> Option<T> {
    let is_background = || world::origin::current().is_some_and(|origin| origin.is_background());
    CURRENT.try_with(|request| (!is_background()).then(|| access(&mut request.0.lock()))).ok().flatten()
}

/// Makes the further reads and decisions of the current request depend on `rights`.
pub fn require(rights: Arc<dyn Rights>) {
    with_progress(|progress| progress.rights.push(rights));
}

/// Makes `txn` fail if the current request loses a right between this decision and its commit.
pub fn add_preconditions(reader: &Reader<'_>, txn: &mut Txn) {
    with_progress(|progress| progress.rights.iter().for_each(|rights| rights.add_preconditions(reader, txn)));
}

pub(crate) fn has_rights(reader: &Reader<'_>) -> bool {
    with_progress(|progress| progress.rights.iter().all(|rights| rights.hold_in(reader))).unwrap_or(true)
}

/// Notes that the current request has lost a right, and returns the error of its read.
pub(crate) fn refuse() -> ReadError {
    with_progress(|progress| progress.has_lost_rights = true);
    ReadError { reason: "the caller has lost a right during this request".to_owned() }
}

pub(crate) fn note_commit(revision: Revision) {
    with_progress(|progress| {
        progress.rights.clear();
        progress.committed = progress.committed.max(Some(revision));
    });
}

pub(crate) fn note_unknown_outcome() {
    with_progress(|progress| progress.has_unknown_outcome = true);
}

/// The latest commit of the current request.
pub(crate) fn find_commit() -> Option<Revision> {
    with_progress(|progress| progress.committed).flatten()
}
