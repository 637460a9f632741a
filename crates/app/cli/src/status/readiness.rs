//! Decides whether a cell is ready for the restart of another host. Pure.
//!
//! Readiness concerns the cell's own processes and data. A tenant's crashed server or an overdue backup does not end by
//! waiting, and must not stop an upgrade. Only fields that the previous release sends are used.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::operator::v1 as wire;
use telemetry::problems::{ProblemKind, Severity};

use crate::ask::status::describe_replicas;

/// The store lists the processes that belong to the cell, so these kinds also cover a process that a restarted
/// coordinator has not seen yet. A node in maintenance counts, because a drained node may be the one that restarts.
const ABSENCES: [ProblemKind; 3] =
    [ProblemKind::ControlProcessDown, ProblemKind::NodeDown, ProblemKind::NodeInMaintenance];

/// The reasons why the cell is not ready. With `is_strict`, every problem but a notice is one.
pub fn find_blockers(status: &wire::GetStatusResponse, is_strict: bool) -> Vec<String> {
    let mut blockers = Vec::new();
    if status.as_of_us != 0 {
        blockers.push("the store does not answer, so the status may be out of date".to_owned());
    }
    if status.processes.is_empty() {
        blockers.push("the coordinator lists no process yet".to_owned());
    }
    blockers.extend(status.etcd_members.iter().filter_map(check_member));
    let is_absence = |problem: &&wire::Problem| ABSENCES.iter().any(|kind| kind.name() == problem.kind);
    let absent: Vec<_> = status.problems.iter().filter(is_absence).collect();
    blockers.extend(absent.iter().map(|problem| problem.message.clone()));
    let present = status.processes.iter().filter(|process| absent.iter().all(|it| it.subject != process.identity));
    blockers.extend(present.filter_map(check_process));
    let without_address = status.problems.iter().filter(|problem| problem.kind == ProblemKind::VirtualIpDown.name());
    blockers.extend(without_address.map(|problem| problem.message.clone()));
    blockers.extend(status.images_lacking.iter().map(describe_replicas));
    // Until then, the problems would mostly repeat the blockers above.
    if is_strict && blockers.is_empty() {
        let problems = status.problems.iter().filter(|problem| problem.severity != Severity::Notice.name());
        blockers.extend(problems.map(|problem| problem.message.clone()));
    }
    blockers
}

fn check_member(member: &wire::EtcdMember) -> Option<String> {
    let name = if member.name.is_empty() { &member.address } else { &member.name };
    if !member.responds {
        return Some(format!("etcd member {name} does not answer"));
    }
    if !member.healthy {
        return Some(format!("etcd member {name} is not healthy: {}", member.error));
    }
    (!member.alarms.is_empty()).then(|| format!("etcd member {name} has the alarm {}", member.alarms.join(", ")))
}

fn check_process(process: &wire::Process) -> Option<String> {
    let state = match process.status.as_str() {
        "alive" if !process.up => "does not answer",
        "alive" if !process.serving => "has not finished starting",
        "suspected" => "is suspected",
        // A process that is down without a problem was removed, and only its listing lingers.
        _ => return None,
    };
    Some(format!("{} {state}", process.identity))
}

/// The processes that have started between two statuses, which are at least `gap` apart.
pub fn find_restarts(before: &wire::GetStatusResponse, after: &wire::GetStatusResponse, gap: Duration) -> Vec<String> {
    let uptime = |process: &wire::Process| Duration::from_micros(process.uptime_us);
    let earlier: BTreeMap<_, _> = before.processes.iter().map(|process| (&process.identity, uptime(process))).collect();
    // The monotonic clocks of two hosts run at slightly different rates.
    let growth_min = gap * 9 / 10;
    let has_started = |process: &&wire::Process| {
        process.up && earlier.get(&process.identity).is_none_or(|earlier| uptime(process) < *earlier + growth_min)
    };
    after.processes.iter().filter(has_started).map(|process| format!("{} has just started", process.identity)).collect()
}

/// The findings and gaps of an audit.
pub fn find_audit_blockers(audit: &wire::AuditResponse) -> Vec<String> {
    let gaps = audit.silent.iter().map(|gap| format!("the audit cannot compare {}: {}", gap.node, gap.reason));
    let findings = audit.findings.iter().map(|it| format!("`mainstay audit` reports {}: {}", it.about, it.text));
    gaps.chain(findings).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    type Change = fn(&mut wire::GetStatusResponse);

    fn status_with(change: Change) -> wire::GetStatusResponse {
        let process = wire::Process {
            identity: "agent/n1".into(),
            status: "alive".into(),
            up: true,
            serving: true,
            uptime_us: 300_000,
            ..<_>::default()
        };
        let member = wire::EtcdMember { name: "c1".into(), responds: true, healthy: true, ..<_>::default() };
        let mut status =
            wire::GetStatusResponse { processes: vec![process], etcd_members: vec![member], ..<_>::default() };
        change(&mut status);
        status
    }

    fn problem(kind: ProblemKind) -> wire::Problem {
        wire::Problem {
            kind: kind.name().into(),
            severity: kind.severity().name().into(),
            message: kind.name().into(),
            ..<_>::default()
        }
    }

    #[test]
    fn each_defect_of_the_cell_is_one_blocker() {
        let cases: [(Change, &str); 12] = [
            (|status| status.problems.push(problem(ProblemKind::VirtualIpDown)), "virtual-ip-down"),
            (|status| status.as_of_us = 1, "out of date"),
            (|status| status.processes.clear(), "no process"),
            (|status| status.processes[0].up = false, "agent/n1 does not answer"),
            (|status| status.processes[0].serving = false, "starting"),
            (|status| status.processes[0].status = "suspected".into(), "suspected"),
            (|status| status.etcd_members[0].responds = false, "c1 does not answer"),
            (|status| status.etcd_members[0].healthy = false, "not healthy"),
            (|status| status.etcd_members[0].alarms.push("CORRUPT".into()), "CORRUPT"),
            (|status| status.images_lacking.push(<_>::default()), "replicas"),
            (|status| status.problems.push(problem(ProblemKind::ControlProcessDown)), "control-process-down"),
            (|status| status.problems.push(problem(ProblemKind::NodeInMaintenance)), "node-in-maintenance"),
        ];
        for (change, text) in cases {
            let blockers = find_blockers(&status_with(change), false);
            assert!(blockers.len() == 1 && blockers[0].contains(text), "{text}: {blockers:?}");
        }
    }

    #[test]
    fn other_problems_block_only_a_strict_wait() {
        let status = status_with(|status| {
            status.problems = vec![problem(ProblemKind::ServerDown), problem(ProblemKind::AutoRestartOff)];
            status.etcd_members.push(wire::EtcdMember {
                responds: true,
                healthy: true,
                learner: true,
                ..<_>::default()
            });
            status.processes.push(wire::Process { status: "dead".into(), ..<_>::default() });
        });
        assert!(find_blockers(&status, false).is_empty());
        assert_eq!(find_blockers(&status, true), ["server-down"]);
    }

    #[test]
    fn restart_is_noticed_although_the_uptime_grew() {
        let find = |change: Change| find_restarts(&status_with(|_| ()), &status_with(change), Duration::from_secs(1));
        assert!(find(|status| status.processes[0].uptime_us = 1_300_000).is_empty());
        assert_eq!(find(|status| status.processes[0].uptime_us = 700_000), ["agent/n1 has just started"]);
    }

    #[test]
    fn findings_and_gaps_of_an_audit_block() {
        let audit = wire::AuditResponse {
            silent: vec![wire::SilentNode { node: "n1".into(), reason: "no session".into() }],
            findings: vec![wire::Finding { about: "port".into(), text: "unbound".into(), ..<_>::default() }],
            ..<_>::default()
        };
        let expected = ["the audit cannot compare n1: no session", "`mainstay audit` reports port: unbound"];
        assert_eq!(find_audit_blockers(&audit), expected);
    }
}
