//! Describes a store that is short of space, for operators: the cause and the fix.

use ::telemetry::problems::ProblemKind;

use crate::space::policy::{Assessment, Capacity, Quota};

const DEFRAGMENT: &str = "`mainstay quorum defrag`";
const RAISE_QUOTA: &str = "raise ETCD_QUOTA_BACKEND_BYTES on all members";
/// The alarm does not identify the member: depending on the release, it names none, or one that differs from the leader.
const REPLACE_CORRUPT: &str = "the members of etcd hold different data, so it refuses reads and writes (alarm CORRUPT): find the member \
     whose hash differs with `mainstay quorum check`, and replace it before you disarm the alarm";

impl Assessment {
    /// The current problems, each as one sentence with a suggested fix. `largest` names the owners of the largest records.
    pub fn problems(&self, largest: &str) -> Vec<(ProblemKind, String)> {
        let etcd = self.capacity.quota().and_then(|quota| {
            let kind = if quota.alarms.is_empty() { ProblemKind::EtcdSpaceLow } else { ProblemKind::EtcdAlarm };
            Some((kind, self.etcd_problem(quota)?))
        });
        let kind = if self.is_full() { ProblemKind::StoreFull } else { ProblemKind::StoreNearlyFull };
        self.size_problem(largest).map(|text| (kind, text)).into_iter().chain(etcd).collect()
    }

    fn size_problem(&self, largest: &str) -> Option<String> {
        if !self.is_low() {
            return None;
        }
        let state = if self.is_full() { "is full, so creates are refused" } else { "is nearly full" };
        let is_configured = self.limit() == self.configured;
        let fix = match &self.capacity {
            Capacity::Disk(disk) if !is_configured => {
                format!("free space on the store's disk, which has {} MiB left", disk.free >> 20)
            }
            Capacity::Quota(quota) if !is_configured || (self.is_full() && self.size < self.limit()) => {
                format!("{RAISE_QUOTA}, which is {} MiB", quota.limit >> 20)
            }
            Capacity::Unknown | Capacity::Disk(_) | Capacity::Quota(_) => "raise store.size_limit_mib".to_owned(),
        };
        let (size, limit) = (self.size >> 20, self.limit() >> 20);
        let owners = if largest.is_empty() { String::new() } else { format!(", above all those of {largest}") };
        Some(format!("the store {state}; its records take {size} of {limit} MiB{owners}: delete resources, or {fix}"))
    }

    fn etcd_problem(&self, quota: &Quota) -> Option<String> {
        let uses = |bytes: u64| format!("etcd uses {} of {} MiB", bytes >> 20, quota.limit >> 20);
        // Also beside another alarm: `alarm disarm` clears them all, and would let the corrupt member serve again.
        if quota.alarms.iter().any(|alarm| alarm.contains("CORRUPT")) {
            Some(REPLACE_CORRUPT.to_owned())
        } else if !quota.alarms.is_empty() {
            let (uses, alarms) = (uses(quota.file), quota.alarms.join("; "));
            Some(format!(
                "{uses} and raises an alarm ({alarms}): run {DEFRAGMENT}, which includes etcdctl's `alarm disarm`"
            ))
        } else if quota.is_fragmented() {
            Some(format!("{} including free pages, so large writes are refused: run {DEFRAGMENT}", uses(quota.file)))
        } else if quota.is_compaction_denied && quota.refuses_large_writes() {
            let uses = uses(quota.in_use);
            Some(format!(
                "{uses} and denies compaction, so large writes are refused: run {DEFRAGMENT} on a control host"
            ))
        } else if quota.refuses_large_writes() {
            Some(format!(
                "{} for {} MiB of records, so large writes are refused until its history is compacted: if this lasts, run \
                 {DEFRAGMENT}, or {RAISE_QUOTA}",
                uses(quota.in_use),
                self.size >> 20
            ))
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::space::policy::Disk;

    const MIB: u64 = 1 << 20;

    fn problems(size: u64, capacity: Capacity) -> String {
        let found = Assessment { size: size * MIB, configured: 1000 * MIB, capacity }.problems("project web");
        found.into_iter().map(|(_, text)| text).collect::<Vec<_>>().join("\n")
    }

    fn etcd(in_use: u64, file: u64, alarms: &[&str]) -> Capacity {
        let alarms = alarms.iter().map(|alarm| (*alarm).to_owned()).collect();
        Capacity::Quota(Quota {
            limit: 2048 * MIB,
            file: file * MIB,
            in_use: in_use * MIB,
            alarms,
            is_compaction_denied: false,
        })
    }

    #[test]
    fn each_problem_names_the_fix_for_its_cause() {
        assert_eq!(problems(100, etcd(400, 1500, &[])), "");
        let disk = Capacity::Disk(Disk { total: 10_000 * MIB, free: 100 * MIB, file: 200 * MIB });
        for (text, state, fix) in [
            (problems(900, Capacity::Unknown), "nearly full", "project web"),
            (problems(1000, Capacity::Unknown), "1000 of 1000 MiB", "store.size_limit_mib"),
            (problems(100, disk), "creates are refused", "100 MiB left"),
            (problems(820, etcd(900, 1000, &[])), "820 of 819 MiB", "ETCD_QUOTA_BACKEND_BYTES"),
            (problems(100, etcd(1200, 1300, &[])), "1200 of 2048 MiB", "compacted"),
            (problems(100, etcd(200, 1900, &[])), "free pages", "defrag"),
            (problems(1, etcd(1, 2048, &["alarm:NOSPACE"])), "NOSPACE", "alarm disarm"),
        ] {
            assert!(text.contains(state) && text.contains(fix), "{text}");
        }
    }

    #[test]
    fn denied_compaction_is_reported_while_space_is_short() {
        let denied = |in_use: u64| {
            let quota = etcd(in_use, 1300, &[]).quota().unwrap().clone();
            problems(100, Capacity::Quota(Quota { is_compaction_denied: true, ..quota }))
        };
        assert!(denied(1200).contains("denies compaction"));
        assert_eq!(denied(200), "");
    }

    #[test]
    fn corrupt_member_is_replaced_and_not_defragmented() {
        for alarms in [&["alarm:CORRUPT "][..], &["memberID:7 alarm:NOSPACE ", "memberID:9 alarm:CORRUPT "]] {
            let text = problems(1, etcd(1, 2, alarms));
            assert!(text.contains("replace it before") && !text.contains("defrag"), "{text}");
        }
    }
}
