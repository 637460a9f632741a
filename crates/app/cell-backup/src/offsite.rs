//! The settings of `mainstay backup setup`, which every control host has among its shared files.

use std::num::NonZeroU64;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use blobstore::s3::Credentials;
use serde::{Deserialize, Serialize};

use crate::create::Continuous;
use crate::destination::{Access, Location};
use crate::encryption::HostKey;
use crate::manifest::Manifest;
use crate::text;

/// The file in the home.
pub const FILE: &str = "shared/backup.json";
/// The file in the home with the error of this host's last attempt.
pub const ERROR_FILE: &str = "run/backup-sync-error";
/// With the pause between snapshots, it keeps the records under five minutes old.
const COPY_TIME: Duration = Duration::from_secs(90);
const DAY_SECS: i64 = 86_400;
/// Locks end at multiples of this time, so each chunk's is extended only that often.
const LOCK_STEP_SECS: i64 = 7 * DAY_SECS;
/// The jump of the destination's clock beyond which nothing is locked.
const JUMP_MAX_SECS: i64 = 30 * DAY_SECS;

/// The content of [`FILE`].
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsiteSettings {
    /// The directory, or the bucket's URL.
    pub destination: String,
    /// Those of the bucket.
    pub credentials: Option<Credentials>,
    /// The key of the repository.
    pub key: HostKey,
    /// The number of daily snapshots.
    pub keep_days: u32,
    /// The least time for which Object Lock protects each snapshot; 0: it is not used.
    pub lock_days: u32,
    /// The limit on uploads in MiB per second; 0: none.
    pub rate_mib: u32,
    /// When an operator has written them, in seconds since 1970.
    pub written_at: i64,
}

impl OffsiteSettings {
    /// Those of a home; `None` if it has none.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn read(home: &Path) -> anyhow::Result<Option<OffsiteSettings>> {
        let file = home.join(FILE);
        match std::fs::read(&file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            content => {
                let content = content.with_context(|| format!("cannot read {}", file.display()))?;
                serde_json::from_slice(&content)
                    .map(Some)
                    .with_context(|| format!("{} is damaged: copy it from another control host", file.display()))
            }
        }
    }

    /// The destination.
    ///
    /// # Errors
    /// If it is an invalid URL.
    pub fn locate(&self) -> anyhow::Result<Location> {
        Ok(Location::of(Path::new(&self.destination))?
            .unwrap_or_else(|| Location::Directory(self.destination.clone().into())))
    }

    /// The access to it.
    pub fn access(&self) -> Access {
        Access { credentials: self.credentials.clone(), key: Some(self.key.clone()), as_of: None }
    }

    /// The options of its snapshots.
    pub fn options(&self) -> Continuous {
        Continuous {
            copy_time: COPY_TIME,
            rate: NonZeroU64::new(u64::from(self.rate_mib) << 20),
            lock_days: Some(self.lock_days).filter(|days| *days > 0),
            confirmed_time: self.written_at,
        }
    }
}

/// The end of the locks of a snapshot at `now`, by the destination's clock. No account can shorten a lock.
pub(crate) fn choose_lock_end(options: Continuous, newest: Option<&Manifest>, now: i64) -> anyhow::Result<Option<i64>> {
    let Some(days) = options.lock_days else { return Ok(None) };
    let known = newest.map_or(0, |manifest| manifest.confirmed_at).max(options.confirmed_time);
    let format = |seconds: i64| text::time(seconds.unsigned_abs().saturating_mul(1_000_000));
    ensure!(
        now - known <= JUMP_MAX_SECS,
        "the destination's clock shows {}, and was last known at {}, so data could be locked for too long. If that clock is right, \
         repeat `mainstay backup setup`",
        format(now),
        format(known)
    );
    let end = ((now + i64::from(days) * DAY_SECS) / LOCK_STEP_SECS + 1) * LOCK_STEP_SECS;
    // An earlier end would be refused for the chunks that snapshots share.
    Ok(Some(end).max(newest.and_then(|manifest| manifest.locked_until)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_clock_locks_nothing_for_years() {
        let now = 1_800_000_000;
        let options = Continuous { copy_time: COPY_TIME, rate: None, lock_days: Some(14), confirmed_time: now };
        let end = choose_lock_end(options, None, now).unwrap().unwrap();
        assert!((now + 14 * DAY_SECS..=now + 21 * DAY_SECS).contains(&end));
        assert!(choose_lock_end(options, None, now + 400 * DAY_SECS).is_err());
    }
}
