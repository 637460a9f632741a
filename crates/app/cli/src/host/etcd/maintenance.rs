//! Defragments the voters of etcd, and compares their data. etcd allows neither on a learner.

use std::time::Duration;

use anyhow::{Context, ensure};
use futures_util::future::try_join_all;
use serde::Serialize;
use store_etcd::MemberReport;
use store_etcd::admin::{Admin, Alarm};

use super::rules;
use super::session::{Session, Timing};
use crate::host::local::report;

/// etcd reuses free pages, so fewer than this are not worth a pause.
const FREE_BYTES_MIN: u64 = 256 << 20;
/// With fewer than three voters the whole cell pauses. That is done unasked only for this much data.
const PAUSING_BYTES_MAX: u64 = 128 << 20;
/// A compaction during a comparison makes the checksums incomparable.
const COMPARISONS_MAX: usize = 5;
/// A process whose watch lags further behind a requested compaction must reload its view.
const COMPACTION_DELAY: Duration = Duration::from_secs(1);

/// The members to defragment.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Selection {
    /// All voters, after their history is compacted.
    All,
    /// Those whose file is mostly free pages.
    Worthwhile,
}

/// A member that was defragmented.
#[derive(Debug, Serialize)]
pub struct DefragmentedMember {
    pub name: String,
    pub before_bytes: u64,
    pub after_bytes: u64,
}

/// The next voter to defragment after those in `done`. The leader is last, because its pause can cause an election.
fn select_next<'a>(members: &'a [MemberReport], done: &[u64], selection: Selection) -> Option<&'a MemberReport> {
    let is_worthwhile = |member: &MemberReport| {
        let is_fragmented = member.file.saturating_sub(member.in_use) >= member.in_use.max(FREE_BYTES_MIN);
        is_fragmented && (rules::count_voters(members) >= 3 || member.in_use <= PAUSING_BYTES_MAX)
    };
    let pending = members.iter().filter(|member| !member.is_learner && !done.contains(&member.id));
    pending.filter(|member| selection == Selection::All || is_worthwhile(member)).min_by_key(|member| member.is_leader)
}

/// Defragments one voter at a time, each only while all are healthy. Stops at the first failure.
pub async fn defragment(admin: &Admin, selection: Selection) -> anyhow::Result<Vec<DefragmentedMember>> {
    if selection == Selection::Worthwhile {
        let members = admin.probe().await;
        // The lock does not work during an alarm, and `status` reports that as well as failed members.
        let is_healthy = members.iter().all(|it| it.alarms.is_empty() && (it.is_learner || it.error.is_none()));
        if !is_healthy || select_next(&members, &[], selection).is_none() {
            return Ok(Vec::new());
        }
    }
    let session = Session::begin(admin, "a defragmentation", Timing::DEFAULT).await?;
    let result = Box::pin(defragment_each(&session, selection)).await;
    session.end(result).await
}

pub(super) async fn defragment_each(
    session: &Session<'_>,
    selection: Selection,
) -> anyhow::Result<Vec<DefragmentedMember>> {
    // A member that an interrupted command left defragmenting serves no reads, so this waits for it too.
    let mut members = session.wait_for(|member| !member.is_learner).await.context("no member was defragmented")?;
    let is_corrupt = session.admin.is_raised(rules::find_leader(&members)?, Alarm::Corrupt).await?;
    ensure!(
        !is_corrupt,
        "etcd has the alarm CORRUPT, which a defragmentation does not repair: run `mainstay quorum check`"
    );
    let compactable = match selection {
        Selection::All => session.admin.store.find_compactable(&session.admin.world, COMPACTION_DELAY).await,
        Selection::Worthwhile => None,
    };
    let mut done = Vec::new();
    let mut results = Vec::new();
    while let Some(next) = select_next(&members, &done, selection).cloned() {
        let stopped = || format!("the defragmentation stopped at {}", next.label());
        report(&format!("defragmenting {}", next.label()));
        session.lock.confirm().await?;
        if let Some(revision) = compactable {
            session.admin.compact(&next, revision).await.with_context(stopped)?;
        }
        session.admin.defragment(&next).await.with_context(stopped)?;
        members = session.wait_for(|member| !member.is_learner).await.with_context(stopped)?;
        let after_bytes = members.iter().find(|member| member.id == next.id).map_or(0, |member| member.file);
        done.push(next.id);
        results.push(DefragmentedMember { name: next.label().to_owned(), before_bytes: next.file, after_bytes });
    }
    Ok(results)
}

/// The leader; an error names the members that etcd lacks for a quorum.
pub fn find_leader(members: &[MemberReport]) -> anyhow::Result<&MemberReport> {
    Ok(rules::find_leader(members)?)
}

/// The checksum of one voter's data.
#[derive(Debug, Serialize)]
pub struct MemberHash {
    pub name: String,
    /// `None`: it lacks the compared revision.
    pub hash: Option<u32>,
    /// Whether a majority of the voters has the same.
    pub agrees: bool,
}

/// Compares the data of all voters at one revision, while the cell continues to write.
pub async fn compare(admin: &Admin) -> anyhow::Result<Vec<MemberHash>> {
    let mut result = compare_once(admin).await;
    for _ in 1..COMPARISONS_MAX {
        if result.is_err() {
            result = compare_once(admin).await;
        }
    }
    result.context("the members of etcd were not compared")
}

async fn compare_once(admin: &Admin) -> anyhow::Result<Vec<MemberHash>> {
    let mut voters = probe_voters(admin).await?;
    let mut hashes = try_join_all(voters.iter().map(|voter| admin.hash(voter, None))).await?;
    let newest = hashes.iter().flatten().map(|hash| hash.revision).max();
    if hashes.iter().flatten().any(|hash| Some(hash.revision) != newest) {
        // After the probe's read, every intact voter has that revision.
        voters = probe_voters(admin).await?;
        hashes = try_join_all(voters.iter().map(|voter| admin.hash(voter, newest))).await?;
    }
    let compacted: Vec<u64> = hashes.iter().flatten().map(|hash| hash.compacted).collect();
    ensure!(
        compacted.windows(2).all(|pair| pair[0] == pair[1]),
        "their histories begin at different revisions, {compacted:?}: if one stays apart, replace that member"
    );
    let sums: Vec<Option<u32>> = hashes.iter().map(|hash| hash.map(|hash| hash.hash)).collect();
    let mut results = Vec::new();
    for (voter, hash) in voters.iter().zip(&sums) {
        let agrees = sums.iter().filter(|other| *other == hash).count() > sums.len() / 2;
        results.push(MemberHash { name: voter.label().to_owned(), hash: *hash, agrees });
    }
    Ok(results)
}

async fn probe_voters(admin: &Admin) -> Result<Vec<MemberReport>, rules::Refusal> {
    let mut voters = admin.probe().await;
    voters.retain(|member| !member.is_learner);
    rules::check_live(&voters)?;
    Ok(voters)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The order for `count` voters of these sizes in MiB, of which the first leads, and a learner.
    fn list_order(count: u64, file: u64, in_use: u64, selection: Selection) -> Vec<u64> {
        let sized = MemberReport { file: file << 20, in_use: in_use << 20, ..MemberReport::default() };
        let to_member = |id| MemberReport { id, is_learner: id == 0, is_leader: id == 1, ..sized.clone() };
        let members: Vec<_> = (0..=count).map(to_member).collect();
        let mut done = Vec::new();
        while let Some(next) = select_next(&members, &done, selection) {
            done.push(next.id);
        }
        done
    }

    #[test]
    fn leader_is_last_and_small_gains_are_skipped() {
        assert_eq!(list_order(3, 1, 1, Selection::All), [2, 3, 1]);
        assert_eq!(list_order(3, 2000, 900, Selection::Worthwhile), [2, 3, 1]);
        assert!(list_order(3, 2000, 1100, Selection::Worthwhile).is_empty());
        assert!(list_order(3, 200, 1, Selection::Worthwhile).is_empty());
        assert!(list_order(1, 2000, 900, Selection::Worthwhile).is_empty(), "the cell would pause for long");
        assert_eq!(list_order(1, 2000, 50, Selection::Worthwhile), [1]);
    }
}
