//! The bug that is enabled in this thread.
//!
//! Tests run concurrently, in threads or in processes, and must not see each other's bugs. The [`Guard`] also disables
//! the bug when a run panics, which some bugs cause.

use std::cell::Cell;
use std::sync::LazyLock;

use crate::Bug;

thread_local! {
    static PLANTED: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Keeps the bug enabled until it is dropped.
#[must_use = "the bug is disabled when this guard is dropped"]
#[derive(Debug)]
pub struct Guard {
    before: Option<Bug>,
    /// Makes the guard `!Send`.
    _here: std::marker::PhantomData<*const ()>,
}

/// Enables `bug` in this thread, or disables all bugs with `None`, until the guard is dropped.
pub fn plant(bug: Option<Bug>) -> Guard {
    Guard { before: PLANTED.replace(bug), _here: std::marker::PhantomData }
}

impl Drop for Guard {
    fn drop(&mut self) {
        PLANTED.set(self.before);
    }
}

pub(crate) fn is(bug: Bug) -> bool {
    PLANTED.get().or_else(in_process) == Some(bug)
}

/// The bug that the environment enables in this process.
pub fn in_process() -> Option<Bug> {
    static NAMED: LazyLock<Option<Bug>> = LazyLock::new(|| {
        let name = std::env::var("MAINSTAY_PLANTED_BUG").ok()?;
        Bug::ALL.iter().copied().find(|bug| bug.name() == name)
    });
    // An optimised build of the whole workspace has the feature too, and its binary might be installed.
    if cfg!(debug_assertions) { *NAMED } else { None }
}

#[cfg(test)]
mod tests {
    use super::{is, plant};
    use crate::Bug;

    #[test]
    fn bug_is_thread_local_and_ends_with_its_guard() {
        let (one, other) = (Bug::ALL[0], Bug::ALL[1]);
        let planted = plant(Some(one));
        assert!(is(one) && !is(other));
        assert!(!std::thread::spawn(move || is(one)).join().unwrap());
        drop(planted);
        assert!(!is(one));
    }
}
