//! Ends the retries of a backup that makes no progress. One that stores further packs is retried without limit.

use std::collections::BTreeMap;

use driver::{DriverError, ImageId};
use parking_lot::Mutex;

/// The attempts that may fail in a row without a new pack: about half an hour of backoff.
const FAILURES_MAX: u32 = 64;

#[derive(Default)]
struct Progress {
    /// The highest number of a stored pack. Storing an earlier one again is no progress.
    last_pack: Option<u32>,
    failures: u32,
}

/// The failed attempts of each running backup since its last progress.
#[derive(Default)]
pub(crate) struct Interruptions(Mutex<BTreeMap<ImageId, Progress>>);

impl Interruptions {
    pub(super) fn record_pack(&self, backup: ImageId, number: u32) {
        let mut backups = self.0.lock();
        let progress = backups.entry(backup).or_default();
        if progress.last_pack < Some(number) {
            *progress = Progress { last_pack: Some(number), failures: 0 };
        }
    }

    /// Returns the result of an attempt, or a refusal if too many have failed.
    pub(crate) fn record_attempt(&self, backup: ImageId, result: Result<(), DriverError>) -> Result<(), DriverError> {
        let mut backups = self.0.lock();
        let mut progress = backups.remove(&backup).unwrap_or_default();
        let Err(DriverError::Failed(reason)) = result else { return result };
        progress.failures += 1;
        if progress.failures >= FAILURES_MAX {
            return Err(DriverError::Refused(reason));
        }
        backups.insert(backup, progress);
        Err(DriverError::Failed(reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_backup_without_new_packs_is_refused() {
        let interruptions = Interruptions::default();
        let backup: ImageId = "00000000-0000-4000-8000-000000000001".parse().unwrap();
        let is_retried_after = |pack: u32| {
            interruptions.record_pack(backup, pack);
            let result = interruptions.record_attempt(backup, Err(DriverError::Failed("reset".into())));
            matches!(result, Err(DriverError::Failed(_)))
        };
        assert!((0..1000).all(|attempt| is_retried_after(attempt / 50)));
        assert_eq!((0..1000).take_while(|_| is_retried_after(20)).count(), FAILURES_MAX as usize - 1);
        assert!(interruptions.0.lock().is_empty());
    }
}
