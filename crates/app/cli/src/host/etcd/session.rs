//! The exclusive right to change etcd's members, and retries against their current state.

use std::time::Duration;

use store_etcd::admin::{Admin, AdminError};
use store_etcd::{Lock, MemberReport};

use super::rules;
use crate::host::local::report;

const LOCK_WAIT_MAX: Duration = Duration::from_secs(600);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The waits of a session.
#[derive(Clone, Copy)]
pub struct Timing {
    /// How long a step is retried: longer than an election or the restart of a member.
    pub retry_for: Duration,
    /// How long the voters must have been connected before etcd adds or removes a live member.
    pub settle_for: Duration,
}

impl Timing {
    pub const DEFAULT: Timing = Timing { retry_for: Duration::from_secs(20), settle_for: Duration::from_secs(5) };
}

/// A client that holds the lock.
pub struct Session<'a> {
    pub admin: &'a Admin,
    pub lock: Lock,
    pub timing: Timing,
}

impl<'a> Session<'a> {
    /// Waits for other sessions to end.
    pub async fn begin(admin: &'a Admin, purpose: &str, timing: Timing) -> anyhow::Result<Session<'a>> {
        let acquired =
            Lock::acquire(admin, purpose, LOCK_WAIT_MAX, |other| report(&format!("waiting for {other}"))).await;
        if matches!(acquired, Err(AdminError::Unavailable(_))) {
            // This error names the missing members.
            rules::find_leader(&admin.probe().await)?;
        }
        Ok(Session { admin, lock: acquired?, timing })
    }

    /// Releases the lock, and returns `result`.
    pub async fn end<T>(self, result: anyhow::Result<T>) -> anyhow::Result<T> {
        self.lock.release().await;
        result
    }

    /// Runs `attempt` on fresh reports until it succeeds. An attempt that has failed may still have had its effect.
    pub async fn retry<T>(&self, attempt: impl AsyncFn(&[MemberReport]) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let world = &self.admin.world;
        let deadline = world.now() + self.timing.retry_for;
        loop {
            let members = self.admin.probe().await;
            // Without a leader the list is outdated or empty, and a missing member would look like a removed one.
            let result = match rules::find_leader(&members) {
                Ok(_) => Box::pin(attempt(&members)).await,
                Err(refusal) => Err(refusal.into()),
            };
            if result.is_ok() || world.now() >= deadline {
                return result;
            }
            world.sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns all members, once etcd has a leader and those that `is_needed` selects are live.
    pub async fn wait_for(&self, is_needed: impl Fn(&MemberReport) -> bool) -> anyhow::Result<Vec<MemberReport>> {
        self.retry(async |members| {
            rules::check_live(members.iter().filter(|member| is_needed(member)))?;
            Ok(members.to_vec())
        })
        .await
    }

    /// Returns all members, once etcd has a leader.
    pub async fn list(&self) -> anyhow::Result<Vec<MemberReport>> {
        self.wait_for(|_| false).await
    }
}
