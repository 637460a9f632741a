//! Lets one command at a time change or defragment etcd's members, across all hosts.
//!
//! The holder rewrites a key every second. A waiter takes over when it has seen the same revision often enough, so no clock is
//! compared, and an outage of etcd expires nothing. The holder calls [`Lock::confirm`] before each change.
//! During an alarm the key cannot be written. Every caller then gets the lock, because repairs must remain possible.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::admin::{Admin, AdminError};
use crate::keys::number;
use crate::merge::Comparison;
use crate::wire::{self, pb};

const RENEW_EVERY: Duration = Duration::from_secs(1);
const POLL_EVERY: Duration = Duration::from_millis(250);
/// The holder counts as dead after this many polls without a renewal: ten seconds.
const UNCHANGED_POLLS_MAX: u32 = 40;

/// The lock. If it is dropped without [`Lock::release`], it expires.
pub struct Lock(Arc<Holder>);

struct Holder {
    admin: Admin,
    key: Bytes,
    /// A random number, and the purpose.
    value: Bytes,
}

impl Lock {
    /// Acquires the lock for `purpose`, such as "the join of c2". `on_wait` receives the purpose of each other holder.
    pub async fn acquire(
        admin: &Admin,
        purpose: &str,
        wait_max: Duration,
        on_wait: impl Fn(&str),
    ) -> Result<Lock, AdminError> {
        let world = &admin.world;
        let value = format!("{:x} {purpose}", u64::from_le_bytes(world.random())).into();
        let holder = Arc::new(Holder { admin: admin.clone(), key: admin.store.reader.keys.lock(), value });
        let deadline = world.now() + wait_max;
        let mut seen = wire::mvccpb::KeyValue::default();
        let mut unchanged_polls = 0;
        loop {
            let expected = match unchanged_polls < UNCHANGED_POLLS_MAX {
                true => Comparison::Absent,
                false => Comparison::Modified(number(seen.mod_revision)),
            };
            let Some(other) = holder.try_acquire(expected).await? else { break };
            let text = String::from_utf8_lossy(&other.value).into_owned();
            let other_purpose = text.split_once(' ').map_or("another command", |(_, purpose)| purpose);
            if world.now() >= deadline {
                return Err(AdminError::Busy(other_purpose.to_owned()));
            }
            if other.value != seen.value {
                on_wait(other_purpose);
            }
            unchanged_polls = if other.mod_revision == seen.mod_revision { unchanged_polls + 1 } else { 0 };
            seen = other;
            world.sleep(POLL_EVERY).await;
        }
        let renewed = Arc::downgrade(&holder);
        let timer = world.clone();
        world.spawn("etcd lock", async move {
            loop {
                timer.sleep(RENEW_EVERY).await;
                let Some(holder) = renewed.upgrade() else { return };
                let _reported_by_the_next_confirmation = Lock(holder).confirm().await;
            }
        });
        Ok(Lock(holder))
    }

    /// Renews the lock, and fails if it was taken over. This appends an entry to etcd's log.
    pub async fn confirm(&self) -> Result<(), AdminError> {
        self.0.run_if_held(wire::put(self.0.key.clone(), self.0.value.clone())).await
    }

    /// Releases the lock.
    pub async fn release(self) {
        let _expires_otherwise = self.0.run_if_held(wire::delete(self.0.key.clone())).await;
    }
}

impl Holder {
    /// Returns the key of the other holder, if the attempt has failed.
    async fn try_acquire(&self, expected: Comparison) -> Result<Option<wire::mvccpb::KeyValue>, AdminError> {
        let request = pb::TxnRequest {
            compare: vec![wire::comparison(self.key.clone(), expected)],
            success: vec![wire::put(self.key.clone(), self.value.clone())],
            failure: vec![wire::read(wire::range(self.key.clone()))],
        };
        let Some(refusal) = self.admin.write(request).await?.filter(|response| !response.succeeded) else {
            return Ok(None);
        };
        let found = wire::ranges(refusal.responses).flat_map(|range| range.kvs).next().unwrap_or_default();
        // The value is this holder's if the response to an earlier attempt was lost.
        Ok((found.value != self.value).then_some(found))
    }

    async fn run_if_held(&self, operation: pb::RequestOp) -> Result<(), AdminError> {
        let compare = vec![wire::is_value(self.key.clone(), self.value.clone())];
        let response =
            self.admin.write(pb::TxnRequest { compare, success: vec![operation], failure: Vec::new() }).await?;
        if response.is_none_or(|response| response.succeeded) { Ok(()) } else { Err(AdminError::LockLost) }
    }
}
