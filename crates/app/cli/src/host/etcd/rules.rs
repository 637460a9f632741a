//! Decides which changes of etcd's members are safe. Pure.
//!
//! An even number of voters tolerates no more failures than one voter less, and has one more that can fail. So a learner is promoted
//! only to reach an odd number.

use driver::known_bugs::Version;
use store_etcd::MemberReport;

/// More voters only slow down each commit.
pub const VOTERS_MAX: usize = 5;

/// The advice for a member that has failed.
const MEMBER_FIX: &str = "Check `journalctl -u mainstay-etcd` there. If its data is lost, run `mainstay quorum rejoin` \
     there; if its host is lost, `mainstay host remove`";

/// A change is not safe.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// No leader answers. Describes the failed members, as the next two do.
    #[error("etcd has no quorum: {0}. Start those members; if they are lost, see docs/operator/recovery.md")]
    NoQuorum(String),
    /// The change needs every member.
    #[error("an etcd member is not healthy: {0}. {MEMBER_FIX}")]
    Unhealthy(String),
    /// Too few of the remaining voters are live.
    #[error("etcd would lose its quorum, because another member has failed: {0}. {MEMBER_FIX}")]
    WouldLoseQuorum(String),
    /// Names the only voter.
    #[error("{0} is the only voter of etcd, and no learner can succeed it: join another control host first")]
    LastVoter(String),
    /// The joining host's etcd cannot run beside the oldest member.
    #[error(
        "this host has etcd {own}, which cannot join a cluster of version {major}.{minor}: install etcd \
         {major}.{minor} here, and repeat this command",
        major = oldest.0,
        minor = oldest.1
    )]
    IncompatibleVersion { own: Version, oldest: Version },
}

/// "voter" or "learner".
pub fn describe_role(member: &MemberReport) -> &'static str {
    if member.is_learner { "learner" } else { "voter" }
}

pub fn count_voters(members: &[MemberReport]) -> usize {
    members.iter().filter(|member| !member.is_learner).count()
}

pub fn find_at<'a>(members: &'a [MemberReport], peer_url: &str) -> Option<&'a MemberReport> {
    members.iter().find(|member| member.peer_url == peer_url)
}

pub fn find_leader(members: &[MemberReport]) -> Result<&MemberReport, Refusal> {
    let leader = members.iter().find(|member| member.is_leader && member.is_live());
    leader.ok_or_else(|| Refusal::NoQuorum(describe_failed(members).unwrap_or_else(|| "no member leads".to_owned())))
}

pub fn check_live<'a>(members: impl IntoIterator<Item = &'a MemberReport>) -> Result<(), Refusal> {
    describe_failed(members).map_or(Ok(()), |failed| Err(Refusal::Unhealthy(failed)))
}

fn describe_failed<'a>(members: impl IntoIterator<Item = &'a MemberReport>) -> Option<String> {
    let failed = members.into_iter().filter(|member| !member.is_live());
    let failed: Vec<_> =
        failed.map(|it| format!("{} ({})", it.label(), it.error.as_deref().unwrap_or_default())).collect();
    (!failed.is_empty()).then(|| failed.join(", "))
}

/// Checks that a new member at `peer_url` can run with the version `own`. A cluster has the minor version of its oldest member.
/// An older etcd exits at its start, and etcd supports only the next one beside it.
pub fn check_version(members: &[MemberReport], peer_url: &str, own: Version) -> Result<(), Refusal> {
    let others: Vec<_> = members.iter().filter(|it| it.peer_url != peer_url && it.responds).cloned().collect();
    let Some(oldest) = others.iter().filter_map(|member| Version::find_in(&member.version)).min() else {
        return Ok(());
    };
    let Version(major, minor, _) = oldest;
    let is_compatible = (Version(major, minor, 0)..Version(major, minor + 2, 0)).contains(&own);
    // With enough voters, the host gets no member.
    if is_compatible || count_voters(&others) >= VOTERS_MAX {
        Ok(())
    } else {
        Err(Refusal::IncompatibleVersion { own, oldest })
    }
}

/// Checks the removal of `leaving`, and returns the learner to promote before it. A further live voter never costs the quorum.
pub fn plan_removal<'a>(
    members: &'a [MemberReport],
    leaving: &MemberReport,
) -> Result<Option<&'a MemberReport>, Refusal> {
    if leaving.is_learner {
        return Ok(None);
    }
    let mut remaining: Vec<_> = members.iter().filter(|member| !member.is_learner && member.id != leaving.id).collect();
    let is_even = remaining.len().is_multiple_of(2);
    let successor = members.iter().find(|member| is_even && member.is_learner && member.is_live());
    remaining.extend(successor);
    if remaining.is_empty() {
        return Err(Refusal::LastVoter(leaving.label().to_owned()));
    }
    if remaining.iter().filter(|member| member.is_live()).count() <= remaining.len() / 2 {
        return Err(Refusal::WouldLoseQuorum(describe_failed(remaining).unwrap_or_default()));
    }
    Ok(successor)
}

/// The value of `--initial-cluster` for the member `name` at `peer_url`.
pub fn format_initial_cluster(members: &[MemberReport], name: &str, peer_url: &str) -> String {
    let mut entries = vec![format!("{name}={peer_url}")];
    let mut names = vec!["", name];
    for other in members.iter().filter(|member| member.peer_url != peer_url) {
        // etcd merges entries of one name, and identifies the other members by their URLs.
        let unique = if names.contains(&other.name.as_str()) { format!("{:x}", other.id) } else { other.name.clone() };
        entries.push(format!("{unique}={}", other.peer_url));
        names.push(&other.name);
    }
    entries.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `V`oters and `L`earners; dead ones are in lower case.
    fn parse(states: &str) -> Vec<MemberReport> {
        let to_member = |(state, id): (char, u64)| MemberReport {
            id,
            name: format!("c{id}"),
            peer_url: format!("u{id}"),
            is_learner: "Ll".contains(state),
            error: state.is_lowercase().then(|| "down".to_owned()),
            ..MemberReport::default()
        };
        states.chars().zip(1..).map(to_member).collect()
    }

    #[test]
    fn removal_never_costs_the_quorum() {
        let needs = |failed: &str| Err(Refusal::WouldLoseQuorum(failed.to_owned()));
        for (states, promoted) in [
            ("V", Err(Refusal::LastVoter("c1".to_owned()))),
            ("Vl", Err(Refusal::LastVoter("c1".to_owned()))),
            ("VL", Ok(Some(2))),
            ("lV", Ok(None)),
            ("VVL", Ok(None)),
            ("vVV", Ok(None)),
            ("vVVl", Ok(None)),
            ("vVVL", Ok(Some(4))),
            ("VvV", needs("c2 (down)")),
            ("VvVL", Ok(Some(4))),
            ("vvVVV", Ok(None)),
            ("VvvVV", needs("c2 (down), c3 (down)")),
        ] {
            let members = parse(states);
            assert_eq!(
                plan_removal(&members, &members[0]).map(|it| it.map(|learner| learner.id)),
                promoted,
                "{states}"
            );
        }
    }

    #[test]
    fn new_member_has_the_oldest_minor_version_or_the_next() {
        let mut members = parse("VVV");
        for (member, version) in members.iter_mut().zip(["3.6.1", "3.5.16", "3.4.23"]) {
            member.version = version.to_owned();
            member.responds = true;
        }
        let accepts =
            |peer_url: &str| [4, 5, 6, 7].map(|minor| check_version(&members, peer_url, Version(3, minor, 9)).is_ok());
        assert_eq!(accepts("u4"), [true, true, false, false]);
        assert_eq!(accepts("u3"), [false, true, true, false], "the replaced member does not count");
    }

    #[test]
    fn initial_cluster_has_distinct_names() {
        assert_eq!(format_initial_cluster(&parse("VVl"), "c1", "u3"), "c1=u3,1=u1,c2=u2");
    }
}
