//! The outcome of a host's scheduled backups. The file exists only once such a backup has run, so a cell without any has no problem.

use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use serde::{Deserialize, Serialize};
use world::Wall;

use crate::destination::Location;
use crate::text;

/// The file in the home.
pub const FILE: &str = "backup-status.json";
/// The file in the home with the time of the last snapshot that was taken by hand, in microseconds since 1970.
pub const MANUAL_FILE: &str = "run/last-manual-backup";
const FUTURE_MAX: Duration = Duration::from_secs(7 * 86_400);
/// The length of an error in the status.
const ERROR_CHARS_MAX: usize = 600;

/// The content of [`FILE`]. Times are microseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupStatus {
    overdue_after_secs: u64,
    first_run_us: u64,
    last_success_us: Option<u64>,
    /// The error of the last run that ended.
    error: Option<String>,
}

/// A condition that needs an operator, with its fix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupProblem {
    /// The last run failed, or its snapshot is incomplete.
    Failed(String),
    /// No run has succeeded for too long.
    Overdue(String),
}

/// When the host of `home` last wrote a complete snapshot, on schedule or by hand.
pub fn read_last_success(home: &Path) -> Option<Wall> {
    let scheduled_us = BackupStatus::read(home).and_then(|status| status.last_success_us);
    let manual_us = std::fs::read_to_string(home.join(MANUAL_FILE)).ok().and_then(|text| text.parse::<u64>().ok());
    scheduled_us.max(manual_us).map(Wall::from_micros)
}

impl BackupStatus {
    /// The status in a home; `None` if it has no readable one.
    pub fn read(home: &Path) -> Option<BackupStatus> {
        serde_json::from_slice(&std::fs::read(home.join(FILE)).ok()?).ok()
    }

    /// The status when a run begins. A run that is killed leaves it, and shows as overdue later.
    pub fn begin(previous: Option<BackupStatus>, now: Wall, overdue_after: Duration) -> BackupStatus {
        let first = BackupStatus { first_run_us: now.as_micros(), ..BackupStatus::default() };
        BackupStatus { overdue_after_secs: overdue_after.as_secs(), ..previous.unwrap_or(first) }
    }

    /// Returns `location` if a run may use it. After a success, a missing directory usually means an absent mount, and a new one
    /// would be on the host's own disk.
    ///
    /// # Errors
    /// For such a directory.
    pub fn check_destination(&self, location: Location) -> anyhow::Result<Location> {
        let is_missing = matches!(&location, Location::Directory(dir) if !dir.is_dir());
        ensure!(
            !is_missing || self.last_success_us.is_none(),
            "{location} is not a directory: mount its file system, or create it"
        );
        Ok(location)
    }

    /// Records the end of a run.
    pub fn end(&mut self, now: Wall, error: Option<&str>) {
        let printable = |char: char| if char.is_control() { ' ' } else { char };
        self.error = error.map(|error| error.chars().take(ERROR_CHARS_MAX).map(printable).collect());
        if error.is_none() {
            self.last_success_us = Some(now.as_micros());
        }
    }

    /// The problems at `now` of the host whose home is `home`.
    pub fn problems(&self, now: Wall, home: &Path) -> Vec<BackupProblem> {
        let failed = self.error.as_ref().map(|error| {
            format!("the last backup failed ({error}). Fix the cause, and run `systemctl start mainstay-backup` there")
        });
        let since_us = self.last_success_us.unwrap_or(self.first_run_us);

        let since = Wall::from_micros(since_us);
        let age = now.apparent_since(since);
        // A date from a wrong clock must not silence the report until then.
        let is_postdated = since.apparent_since(now) > FUTURE_MAX;
        let overdue = (is_postdated || age > Duration::from_secs(self.overdue_after_secs)).then(|| {
            format!(
                "no backup has succeeded since {}: check `systemctl status mainstay-backup.timer mainstay-backup` there. If the \
                 host no longer takes backups, delete {}",
                text::time(since_us),
                home.join(FILE).display()
            )
        });
        failed.map(BackupProblem::Failed).into_iter().chain(overdue.map(BackupProblem::Overdue)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_directory_is_refused_after_a_success() {
        let (dir, mut status) = (tempfile::tempdir().unwrap(), BackupStatus::default());
        let missing = Location::Directory(dir.path().join("mainstay"));
        assert!(status.check_destination(missing.clone()).is_ok());
        status.end(Wall::from_micros(1), None);
        assert!(status.check_destination(missing).is_err());
        assert!(status.check_destination(Location::Directory(dir.path().into())).is_ok());
    }

    #[test]
    fn failures_show_at_once_and_silence_after_the_limit() {
        let hour = |count: u64| Wall::from_micros(count * 3_600_000_000);
        let problems = |status: &BackupStatus, at| status.problems(hour(at), Path::new("/home"));
        let limit = Duration::from_secs(26 * 3600);
        let killed = BackupStatus::begin(None, hour(10), limit);
        let mut status = BackupStatus::begin(Some(killed), hour(34), limit);
        assert_eq!(problems(&status, 36), []);
        assert!(matches!(&problems(&status, 37)[..], [BackupProblem::Overdue(_)]));
        status.end(hour(35), Some("disk\u{1b}full"));
        assert!(matches!(&problems(&status, 35)[..], [BackupProblem::Failed(text)] if text.contains("(disk full)")));
        status.end(hour(40), None);
        assert_eq!((problems(&status, 66), problems(&status, 0)), (vec![], vec![]));
        assert_eq!(problems(&status, 67).len(), 1);
    }
}
