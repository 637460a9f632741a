//! The capacity of an etcd cluster: frequent measurements of one member, combined with rare ones of all members.
//!
//! Any member that exceeds its own quota raises the alarm for the whole cluster, so the lowest quota and the largest file count.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use store_admin::space::{Backend, Capacity, Quota};
use store_etcd::{CompactionError, EtcdSpace, EtcdStore, MemberSpace};
use world::{Mono, World};

use crate::home::{Home, StoredAt};
use crate::process::{etcd_store, etcd_voters};

/// etcd's default quota, which is assumed until a member has reported its own.
const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;
/// The minimum time between two measurements of all members: normally, while a file exceeds half of the quota, and if they are
/// the only ones that etcd permits.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(60);
const MEMBERS_INTERVAL_CROWDED: Duration = Duration::from_secs(5);
const MEMBERS_INTERVAL_ALONE: Duration = Duration::from_secs(1);
/// History is retained for this long by an early compaction. A process whose watch lags further must reload its view.
const COMPACTION_DELAY: Duration = Duration::from_secs(5);

/// The store on etcd.
pub struct EtcdBackend {
    world: World,
    home: Home,
    store: EtcdStore,
    members: Arc<Mutex<Members>>,
}

#[derive(Default)]
struct Members {
    asked: Option<Mono>,
    /// The last answer of each member that has given one.
    spaces: Vec<Option<MemberSpace>>,
    is_compaction_denied: bool,
}

impl Members {
    /// A silent member's quota still applies. Its sizes are outdated, and the others' stand in for them.
    fn update(&mut self, answers: Vec<Option<MemberSpace>>) {
        self.spaces.resize(answers.len(), None);
        for (space, answer) in self.spaces.iter_mut().zip(answers) {
            *space = answer.or(space.map(|last| MemberSpace { file: 0, in_use: 0, ..last }));
        }
    }

    fn combine(&self, one: Option<&EtcdSpace>) -> Option<Quota> {
        let all = || self.spaces.iter().flatten();
        let in_use = one.map(|one| one.in_use).or_else(|| all().map(|member| member.in_use).max())?;
        let quotas = all().map(|member| member.quota).chain(one.and_then(|one| one.quota));
        Some(Quota {
            limit: quotas.min().unwrap_or(DEFAULT_QUOTA_BYTES),
            file: all().map(|member| member.file).chain(one.map(|one| one.file)).max()?,
            in_use,
            alarms: one.map(|one| one.alarms.clone()).unwrap_or_default(),
            is_compaction_denied: self.is_compaction_denied,
        })
    }

    /// Whether all members must be measured; if so, that counts as begun.
    fn begin(&mut self, now: Mono, one: Option<&EtcdSpace>) -> bool {
        let interval = match self.combine(one) {
            _ if one.is_none() => MEMBERS_INTERVAL_ALONE,
            Some(quota) if quota.file >= quota.limit / 2 => MEMBERS_INTERVAL_CROWDED,
            Some(_) | None => MEMBERS_INTERVAL,
        };
        let is_due = self.asked.is_none_or(|asked| now.since(asked) >= interval);
        if is_due {
            self.asked = Some(now);
        }
        is_due
    }
}

impl EtcdBackend {
    /// Measures the members of `store`.
    pub fn new(world: &World, home: &Home, store: &EtcdStore) -> EtcdBackend {
        EtcdBackend { world: world.clone(), home: home.clone(), store: store.clone(), members: Arc::default() }
    }

    /// A client of etcd's root user, if this home has the key of etcd's CA.
    fn open_as_root(&self) -> Option<EtcdStore> {
        let StoredAt::Etcd(members) = etcd_voters::read_location(&self.home) else { return None };
        let admin = etcd_store::open_admin_at(&self.world, &self.home, &members);
        Some(admin.inspect_err(|error| tracing::warn!("cannot act as etcd's root user: {error:#}")).ok()?.store)
    }
}

#[async_trait]
impl Backend for EtcdBackend {
    async fn measure(&self) -> Option<Capacity> {
        let one = self.store.space().await;
        let is_due = self.members.lock().begin(self.world.now(), one.as_ref());
        if is_due {
            let (world, store, members) = (self.world.clone(), self.store.clone(), Arc::clone(&self.members));
            let (done, updated) = tokio::sync::oneshot::channel();
            // Spawned, so that the answers are stored also if this measurement times out.
            self.world.spawn("etcd quotas", async move {
                let answers = store.member_spaces(&world).await;
                members.lock().update(answers);
                let _timed_out = done.send(());
            });
            updated.await.ok()?;
        }
        let members = self.members.lock();
        // Another measurement is still waiting for the first answers, and the default quota would be a guess.
        if members.spaces.is_empty() {
            return None;
        }
        members.combine(one.as_ref()).map(Capacity::Quota)
    }

    async fn compact(&self) {
        let Some(revision) = self.store.find_compactable(&self.world, COMPACTION_DELAY).await else { return };
        let mut compacted = self.store.compact(revision).await;
        if compacted == Err(CompactionError::Denied)
            && let Some(root) = self.open_as_root()
        {
            compacted = root.compact(revision).await;
        }
        self.members.lock().is_compaction_denied = compacted == Err(CompactionError::Denied);
        if let Err(error) = compacted {
            tracing::warn!(%error, "etcd is short of space, and its history was not compacted");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn member(quota: u64, file: u64) -> Option<MemberSpace> {
        Some(MemberSpace { file, in_use: file / 2, quota })
    }

    #[test]
    fn lowest_quota_and_largest_file_count() {
        let one = EtcdSpace { file: 50, in_use: 20, quota: None, alarms: Vec::new() };
        let sizes = |members: &Members, one| members.combine(one).map(|quota| (quota.limit, quota.file, quota.in_use));
        let mut members = Members::default();
        members.update(vec![None, None]);
        assert_eq!(sizes(&members, None), None);
        assert_eq!(sizes(&members, Some(&one)), Some((2 * GIB, 50, 20)), "the default quota");
        members.update(vec![member(8 * GIB, 40), member(GIB, 90)]);
        assert_eq!(sizes(&members, Some(&one)), Some((GIB, 90, 20)));
        assert_eq!(sizes(&members, None), Some((GIB, 90, 45)), "etcd denies the status call");
        members.update(vec![member(8 * GIB, 40), None]);
        assert_eq!(sizes(&members, Some(&one)), Some((GIB, 50, 20)), "a member is down");
        members.update(vec![member(8 * GIB, 40), member(8 * GIB, 40)]);
        assert_eq!(sizes(&members, Some(&one)), Some((8 * GIB, 50, 20)));
    }
}
