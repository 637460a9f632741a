//! The problems of etcd's members, with the number that may still fail. Pure.

use driver::known_bugs::{self, Version};
use proto::operator::v1 as wire;
use store_etcd::MemberReport;
use telemetry::problems::{Problem, ProblemKind};

/// One problem for each member that has failed, and one if exactly two members vote.
pub(super) fn problems(members: &[MemberReport]) -> Vec<Problem> {
    let voters = || members.iter().filter(|member| !member.is_learner);
    let (count, needed) = (voters().count(), voters().count() / 2 + 1);
    let responding = voters().filter(|member| member.responds).count();
    let healthy = voters().filter(|member| member.error.is_none()).count();
    let margin = match healthy.checked_sub(needed) {
        None if responding < needed => {
            format!("etcd has no quorum: {responding} of {count} members answer, and it needs {needed}")
        }
        None => format!("{healthy} of {count} members serve reads, and etcd needs {needed}"),
        Some(0) => format!("{healthy} of {count} members are healthy, and no other may fail"),
        Some(spare) => format!("{healthy} of {count} members are healthy, and {spare} more may fail"),
    };
    let problem = |member: &MemberReport| {
        // A member that only lacks its peers needs no repair.
        let error = member.error.as_ref().filter(|_| !member.responds || responding >= needed)?;
        let (state, fix) = match member.responds {
            _ if member.is_unstarted => (
                "does not run",
                "Repeat `mainstay host join` on its host, or run `mainstay quorum rejoin` there. If the host is gone, run \
                 `mainstay host remove`",
            ),
            true if member.is_learner => {
                ("does not follow the leader", "Check its disk, and its connections to the other members")
            }
            true => ("serves no reads", "Check its disk, and its connections to the other members"),
            false => (
                "does not answer",
                "Check `systemctl status mainstay-etcd` on its host. If its data is lost, run `mainstay quorum rejoin` there",
            ),
        };
        let margin =
            if member.is_learner { "it is a learner, which the quorum does not need" } else { margin.as_str() };
        let subject = member.label();
        let label =
            if member.name.is_empty() { subject.to_owned() } else { format!("{subject} at {}", member.address) };
        let message = format!("etcd member {label} {state} ({error}); {margin}. {fix}");
        Some(Problem::new(ProblemKind::EtcdMemberDown, subject, message))
    };
    members.iter().filter_map(problem).chain(find_two_voters(members)).collect()
}

/// Two voters are less available than one: the quorum needs both.
fn find_two_voters(members: &[MemberReport]) -> Option<Problem> {
    // A report without an id stands for a configured address, which may be a proxy.
    let voters: Vec<&str> = members.iter().filter(|it| it.id != 0 && !it.is_learner).map(MemberReport::label).collect();
    let [first, second] = voters.as_slice() else { return None };
    let fix = match members.iter().find(|member| member.is_learner) {
        Some(learner) => {
            format!(
                "On the host of the learner {}, repeat `mainstay host join`, or run `mainstay quorum rejoin`",
                learner.label()
            )
        }
        None => {
            "Join a third control host (`mainstay host add`). To stay with two, run `mainstay quorum rejoin` on one, \
                 which makes it a learner"
                .to_owned()
        }
    };
    let message = format!("etcd has two voters, {first} and {second}, so the loss of either stops the cell. {fix}");
    Some(Problem::new(ProblemKind::EtcdTwoVoters, "etcd", message))
}

/// One problem for each member that runs at another address than the one at which the others look for it.
pub(super) fn find_moved(members: &[MemberReport]) -> Vec<Problem> {
    fn strip_port(url: &str) -> Option<&str> {
        url.rsplit_once(':').map(|(host, _)| host)
    }
    let has_moved = |member: &&MemberReport| {
        member.error.is_none() && member.id != 0 && strip_port(&member.peer_url) != strip_port(&member.address)
    };
    let describe = |member: &MemberReport| {
        let message = format!(
            "etcd member {} runs at {}, and the others look for it at {}, so the next failure may stop the cell. Run \
             `mainstay host set-address IP` on its host, with the first of these addresses",
            member.label(),
            member.address,
            member.peer_url
        );
        Problem::new(ProblemKind::EtcdLinkDown, member.label(), message)
    };
    members.iter().filter(has_moved).map(describe).collect()
}

pub(super) fn describe_broken_link([one, other]: [&MemberReport; 2]) -> Problem {
    let message = format!(
        "the etcd members {} at {} and {} at {} cannot connect, so the loss of another member may stop the cell. Check the \
         firewalls and routes between them",
        one.label(),
        one.peer_url,
        other.label(),
        other.peer_url
    );
    Problem::new(ProblemKind::EtcdLinkDown, format!("{},{}", one.label(), other.label()), message)
}

/// One problem for each known bug of a member's running version.
pub(super) fn bad_versions(members: &[MemberReport]) -> Vec<Problem> {
    let mut problems = Vec::new();
    for member in members {
        let Some(version) = Version::find_in(&member.version) else { continue };
        let subject = member.label();
        for bug in known_bugs::of("etcd", version).filter_map(|bug| bug.describe(version)) {
            problems.push(Problem::new(ProblemKind::KnownBadVersion, subject, format!("etcd member {subject}: {bug}")));
        }
    }
    problems
}

pub(super) fn to_wire(member: &MemberReport) -> wire::EtcdMember {
    wire::EtcdMember {
        name: member.name.clone(),
        address: member.address.clone(),
        responds: member.responds,
        healthy: member.error.is_none(),
        leader: member.is_leader,
        learner: member.is_learner,
        version: member.version.clone(),
        size_bytes: member.file,
        in_use_bytes: member.in_use,
        lag: member.lag,
        alarms: member.alarms.clone(),
        error: member.error.clone().unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The problems of members that are `h`ealthy, `d`ead, `r`espond without serving reads, or are `l`earners, also `u`nstarted.
    fn of(states: &str) -> Vec<Problem> {
        let member = |(index, state): (usize, char)| MemberReport {
            name: format!("c{index}"),
            id: index as u64 + 1,
            is_learner: "lu".contains(state),
            is_unstarted: state == 'u',
            responds: !"du".contains(state),
            error: (!"hl".contains(state)).then(|| "cause".to_owned()),
            ..MemberReport::default()
        };
        problems(&states.chars().enumerate().map(member).collect::<Vec<_>>())
    }

    #[test]
    fn problem_says_how_many_more_members_may_fail() {
        assert_eq!(of("hhh"), []);
        for (states, subjects, margin) in [
            ("hhd", "c2", "2 of 3 members are healthy, and no other may fail"),
            ("hhrhh", "c2", "4 of 5 members are healthy, and 1 more may fail"),
            ("rdd", "c1 c2", "etcd has no quorum: 1 of 3 members answer, and it needs 2"),
            ("rrr", "c0 c1 c2", "0 of 3 members serve reads, and etcd needs 2"),
        ] {
            let found = of(states);
            assert_eq!(found.iter().map(|it| it.subject.as_str()).collect::<Vec<_>>().join(" "), subjects);
            assert!(found[0].message.contains(margin), "{found:?}");
        }
    }

    #[test]
    fn member_with_an_outdated_peer_url_is_named() {
        let member = |name: &str, peer_url: &str| MemberReport {
            name: name.to_owned(),
            id: 1,
            address: "https://[fd00::2]:2379".to_owned(),
            peer_url: peer_url.to_owned(),
            ..MemberReport::default()
        };
        let found = find_moved(&[member("c1", "https://[fd00::2]:2380"), member("c2", "https://[fd00::1]:2380")]);
        assert_eq!(found.iter().map(|it| it.subject.as_str()).collect::<Vec<_>>(), ["c2"]);
    }

    #[test]
    fn unfinished_membership_is_named_with_its_fix() {
        for states in ["h", "hl", "hhhl", "hhhh"] {
            assert_eq!(of(states), [], "{states}");
        }
        for (states, kind, fix) in [
            ("hh", ProblemKind::EtcdTwoVoters, "mainstay host add"),
            ("hhl", ProblemKind::EtcdTwoVoters, "learner c2, repeat `mainstay host join`"),
            ("hu", ProblemKind::EtcdMemberDown, "does not need. Repeat `mainstay host join`"),
        ] {
            let found = of(states);
            assert!(found.len() == 1 && found[0].kind == kind && found[0].message.contains(fix), "{found:?}");
        }
    }
}
