//! Prevents the deletion of chunks while a backup relies on them.
//!
//! A run writes its lock file, and then lists the others: so of two runs, at least one sees the other. That needs no conditional
//! writes, which not every S3 service has. Backups run side by side, and wait for a prune; a prune yields to every other run.
//!
//! A run rewrites its file regularly. The file of a dead run expires by the destination's own clock, or is replaced by the next run
//! of the same home.

use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use world::Mono;

use crate::destination::{Destination, ListedFile};
use crate::repository::LOCKS;

const REFRESH_INTERVAL: Duration = Duration::from_secs(60);
/// The age at which a lock file is ignored.
const EXPIRY_SECS: i64 = 900;
/// The age at which its backup no longer counts as making progress.
const ACTIVE_SECS: i64 = 100;
/// A prune stops if its last refresh is this old, well before other runs ignore it.
const PRUNE_PAUSE_MAX: Duration = Duration::from_secs(450);
const PRUNE_POLL: Duration = Duration::from_secs(1);
const PRUNE_WAIT_MAX: Duration = Duration::from_secs(3600);

const BACKUP: &str = "backup-";
const PRUNE: &str = "prune-";

pub(crate) struct Lock<'a> {
    destination: &'a Destination,
    name: String,
    refreshed: Mono,
    /// The destination's time at the last listing, in seconds since 1970.
    pub(crate) listed_at: i64,
    /// Whether that listing had another backup that is making progress.
    pub(crate) has_active_peer: bool,
}

fn path(name: &str) -> String {
    format!("{LOCKS}/{name}")
}

/// The names of the other lock files: those that count, and those that have expired. `None` if `own` is not listed.
fn others(files: Vec<ListedFile>, own: &str) -> Option<(Vec<String>, Vec<String>)> {
    let now = files.iter().find(|file| file.name == own)?.modified;
    let (mut live, mut expired) = (Vec::new(), Vec::new());
    for file in files.into_iter().filter(|file| file.name != own) {
        // A dead run may have left a file from the future.
        let names = if (now - file.modified).abs() < EXPIRY_SECS { &mut live } else { &mut expired };
        names.push(file.name);
    }
    Some((live, expired))
}

impl<'a> Lock<'a> {
    /// The lock of a backup, which must call [`Lock::wait_for_prunes`] next. `owner` runs nothing else at present.
    pub(crate) async fn for_backup(destination: &'a Destination, owner: &str) -> anyhow::Result<Lock<'a>> {
        destination.delete(path(&format!("{PRUNE}{owner}"))).await?;
        Ok(Lock {
            destination,
            name: format!("{BACKUP}{owner}"),
            refreshed: destination.world.now(),
            listed_at: 0,
            has_active_peer: false,
        })
    }

    /// The lock of a prune; `None` if another run is in progress.
    pub(crate) async fn for_prune(destination: &'a Destination, owner: &str) -> anyhow::Result<Option<Lock<'a>>> {
        destination.delete(path(&format!("{BACKUP}{owner}"))).await?;
        let mut lock = Lock {
            destination,
            name: format!("{PRUNE}{owner}"),
            refreshed: destination.world.now(),
            listed_at: 0,
            has_active_peer: false,
        };
        let (live, expired) = lock.announce().await?;
        if !live.is_empty() {
            lock.release().await;
            return Ok(None);
        }
        for name in expired {
            destination.delete(path(&name)).await?;
        }
        Ok(Some(lock))
    }

    async fn refresh(&mut self) -> anyhow::Result<()> {
        let now = self.destination.world.now();
        // An empty file needs no space, so a full destination can be pruned.
        self.destination.put_locked(path(&self.name), Bytes::new(), None).await?;
        self.refreshed = now;
        Ok(())
    }

    async fn announce(&mut self) -> anyhow::Result<(Vec<String>, Vec<String>)> {
        self.refresh().await?;
        let location = &self.destination.location;
        let files = self.destination.list(LOCKS).await?;
        self.listed_at = files.iter().find(|file| file.name == self.name).map_or(0, |file| file.modified);
        let is_active =
            |file: &ListedFile| file.name != self.name && (self.listed_at - file.modified).abs() < ACTIVE_SECS;
        self.has_active_peer = files.iter().any(|file| file.name.starts_with(BACKUP) && is_active(file));
        others(files, &self.name).with_context(|| {
            format!("{location} does not list a file that was just written: it needs consistent listings")
        })
    }

    /// Returns when no prune runs. None begins until this lock is released or expires.
    pub(crate) async fn wait_for_prunes(&mut self) -> anyhow::Result<()> {
        let destination = self.destination;
        let deadline = destination.world.now() + PRUNE_WAIT_MAX;
        loop {
            let (live, _) = self.announce().await?;
            let Some(prune) = live.into_iter().find(|name| name.starts_with(PRUNE)) else { return Ok(()) };
            ensure!(
                destination.world.now() < deadline,
                "another host has been pruning {} for an hour ({}): run this again when it has finished",
                destination.location,
                path(&prune)
            );
            destination.world.sleep(PRUNE_POLL).await;
        }
    }

    /// Rewrites the file if that is due. Fails for a prune that other runs may no longer wait for.
    pub(crate) async fn renew(&mut self) -> anyhow::Result<()> {
        let age = self.destination.world.now() - self.refreshed;
        ensure!(
            age < PRUNE_PAUSE_MAX || !self.name.starts_with(PRUNE),
            "pruning of {} was paused for too long, and has stopped: run it again",
            self.destination.location
        );
        if self.name.starts_with(PRUNE) {
            // The prune has deleted all expired files. A new one that is as far from its own belongs to a run that ignores it.
            let listed = others(self.destination.list(LOCKS).await?, &self.name);
            ensure!(
                listed.is_some_and(|(_, distant)| distant.is_empty()),
                "the clock of {} has jumped while another run began, so pruning has stopped: run it again",
                self.destination.location
            );
        }
        if age >= REFRESH_INTERVAL { self.refresh().await } else { Ok(()) }
    }

    pub(crate) async fn release(self) {
        let deletion = Box::pin(self.destination.delete(path(&self.name)));
        // The destination may be the cause of a failure, which should be reported soon.
        let _expires_otherwise = self.destination.world.timeout(Duration::from_secs(10), deletion).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn locks_expire_by_the_clock_of_the_destination() {
        let file = |(name, modified): (&str, i64)| ListedFile { name: name.to_owned(), size_bytes: 0, modified };
        let files = || Vec::from([("own", 5000), ("dead", 4100), ("slow", 4101), ("later", 5001)].map(file));
        let names = |names: &[&str]| names.iter().map(|name| name.to_string()).collect::<Vec<_>>();
        assert_eq!(others(files(), "own"), Some((names(&["slow", "later"]), names(&["dead"]))));
        assert_eq!(others(files(), "unlisted"), None);
    }
}
