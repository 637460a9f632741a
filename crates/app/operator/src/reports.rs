//! The health reports of processes: their validation, and the last ones of agents, for surveys.
//!
//! An agent is not trusted: its report is bounded, its texts are escaped, and it can raise only the kinds of problems that
//! concern its own node.

use std::collections::BTreeMap;
use std::sync::Arc;

use names::Listing;
use parking_lot::Mutex;
use pki::Role;
use proto::health::v1 as health;
use telemetry::problems::{CertificatePurpose, ProblemKind, Severity, printable};
use world::{Mono, Wall};

/// The most problems in an agent's report, and the most characters in each of its texts.
const AGENT_PROBLEMS_MAX: usize = 10;
const AGENT_TEXT_MAX: usize = 600;
/// The kinds of problems that an agent detects itself.
const AGENT_KINDS: [ProblemKind; 17] = [
    ProblemKind::SignatureRefused,
    ProblemKind::OffersFileInvalid,
    ProblemKind::BootstrapFileInvalid,
    ProblemKind::KnownBadVersion,
    ProblemKind::VersionWorkaround,
    ProblemKind::GuestQemuOutdated,
    ProblemKind::GuestCannotMigrate,
    ProblemKind::NetworkSetupFailing,
    ProblemKind::VolumeExportFailing,
    ProblemKind::NodeDiskNearlyFull,
    ProblemKind::CollectorFailing,
    ProblemKind::StorageUnavailable,
    ProblemKind::StorageDegraded,
    ProblemKind::StorageMonitorDown,
    ProblemKind::StorageDiskDown,
    ProblemKind::StorageRecoveryUnfit,
    ProblemKind::LeaseExpired,
];
/// The most agents that one survey asks. Up to half of them are those that last reported a problem or did not answer.
pub(crate) const SURVEYED_AGENTS_MAX: usize = 250;

/// The bounds of the time by which a process's clock is ahead of this process's, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClockOffset {
    pub(crate) least: i64,
    pub(crate) most: i64,
}

/// A process's validated report.
#[derive(Clone, Debug, Default)]
pub(crate) struct Report {
    /// The response, without its problems and certificates.
    pub(crate) response: health::CheckResponse,
    pub(crate) problems: Vec<(ProblemKind, String)>,
    pub(crate) certificates: BTreeMap<CertificatePurpose, Wall>,
    /// `None`: its release does not report its clock.
    pub(crate) clock: Option<ClockOffset>,
}

/// A report, or the reason why there is none.
pub(crate) type Answer = Result<Report, String>;

impl Report {
    /// All nodes of a cell may have the same notice, which must not displace the failing ones from a survey.
    fn has_only_notices(&self) -> bool {
        self.problems.iter().all(|(kind, _)| kind.severity() == Severity::Notice)
    }

    /// Validates the `response` of a process with `role`, which was requested at `sent` and arrived at `received`.
    pub(crate) fn new(role: Role, mut response: health::CheckResponse, (sent, received): (Wall, Wall)) -> Report {
        let is_agent = role == Role::Agent;
        let kinds = std::mem::take(&mut response.problem_kinds);
        let kind = |index: usize| {
            let kind = kinds.get(index).and_then(|name| ProblemKind::named(name));
            kind.filter(|kind| !is_agent || AGENT_KINDS.contains(kind)).unwrap_or(ProblemKind::Unclassified)
        };
        let texts = std::mem::take(&mut response.problems).into_iter().enumerate();
        let texts = texts.take(if is_agent { AGENT_PROBLEMS_MAX } else { usize::MAX });
        let problems = texts.map(|(index, text)| (kind(index), if is_agent { bounded(&text) } else { text })).collect();
        let certificates = std::mem::take(&mut response.certificates).into_iter().filter_map(|certificate| {
            let purpose = CertificatePurpose::named(&certificate.purpose)?;
            (!is_agent || purpose == CertificatePurpose::Process)
                .then_some((purpose, Wall::from_micros(certificate.expires_us)))
        });
        let certificates = certificates.collect();
        if is_agent {
            (response.release, response.metrics) = (bounded(&response.release), bounded(&response.metrics));
            (response.roles, response.limited) = (vec![role.to_string()], Vec::new());
            response.running_takeovers.clear();
        }
        // The process read its clock at some time between the two, however long the call waited on either side.
        let signed = |micros: u64| i64::try_from(micros).unwrap_or(i64::MAX);
        let ahead_of = |own: Wall| signed(response.now_us).saturating_sub(signed(own.as_micros()));
        let clock = (response.now_us > 0).then(|| ClockOffset { least: ahead_of(received), most: ahead_of(sent) });
        Report { response, problems, certificates, clock }
    }
}

/// The beginning of an agent's text, escaped.
pub(crate) fn bounded(text: &str) -> String {
    printable(&text.chars().take(AGENT_TEXT_MAX).collect::<String>())
}

/// The last answer of each live agent, by name.
#[derive(Default)]
pub(crate) struct RetainedAnswers(Mutex<BTreeMap<String, RetainedAnswer>>);

struct RetainedAnswer {
    session: u64,
    at: Mono,
    answer: Answer,
}

impl RetainedAnswers {
    /// The agents that a survey asks, of the live `agents`. Answers of all others, and of earlier sessions, are dropped.
    pub(crate) fn due(&self, agents: &[Arc<Listing>]) -> Vec<Arc<Listing>> {
        let mut retained = self.0.lock();
        let sessions: BTreeMap<&str, u64> = agents.iter().map(|it| (it.identity.name.as_str(), it.session)).collect();
        retained.retain(|name, last| sessions.get(name.as_str()) == Some(&last.session));
        let last = |agent: &Arc<Listing>| retained.get(&agent.identity.name);
        let mut oldest_first = agents.to_vec();
        oldest_first.sort_by_cached_key(|agent| last(agent).map(|last| last.at));
        let (mut failing, mut others) = (Vec::new(), Vec::new());
        for agent in oldest_first {
            let is_well = last(&agent).is_none_or(|last| last.answer.as_ref().is_ok_and(Report::has_only_notices));
            if is_well || failing.len() >= SURVEYED_AGENTS_MAX / 2 { others.push(agent) } else { failing.push(agent) }
        }
        failing.into_iter().chain(others).take(SURVEYED_AGENTS_MAX).collect()
    }

    pub(crate) fn insert(&self, agent: &Listing, at: Mono, answer: Answer) {
        self.0.lock().insert(agent.identity.name.clone(), RetainedAnswer { session: agent.session, at, answer });
    }

    pub(crate) fn get(&self, agent: &Listing) -> Option<Answer> {
        self.0.lock().get(&agent.identity.name).map(|last| last.answer.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use pki::Identity;

    use super::*;

    fn report(role: Role, response: health::CheckResponse) -> Report {
        Report::new(role, response, (Wall::from_micros(100), Wall::from_micros(130)))
    }

    #[test]
    fn agent_cannot_report_for_the_cell_or_flood_it() {
        let certificate = |purpose: &str| health::Certificate { purpose: purpose.into(), expires_us: 5 };
        let response = health::CheckResponse {
            problems: vec![format!("\x1b{}", "x".repeat(100_000)); 500],
            problem_kinds: vec!["store-full".into(), "offers-file-invalid".into()],
            certificates: vec![certificate("ca"), certificate("process")],
            limited: vec![health::LimitedClient::default()],
            now_us: u64::MAX,
            ..health::CheckResponse::default()
        };
        let agent = report(Role::Agent, response.clone());
        assert_eq!([agent.problems[0].0, agent.problems[1].0], [ProblemKind::Unclassified, AGENT_KINDS[1]]);
        assert_eq!((agent.problems.len(), agent.response.limited.len()), (AGENT_PROBLEMS_MAX, 0));
        assert!(agent.problems[0].1.len() < 2 * AGENT_TEXT_MAX && !agent.problems[0].1.contains('\x1b'));
        assert_eq!(agent.certificates.into_keys().collect::<Vec<_>>(), [CertificatePurpose::Process]);
        assert_eq!(report(Role::Control, response).problems[0].0, ProblemKind::StoreFull);
    }

    #[test]
    fn previous_release_has_no_clock_and_no_kinds() {
        let old = report(Role::Control, health::CheckResponse { problems: vec!["a".into()], ..<_>::default() });
        assert_eq!((old.clock, old.problems), (None, vec![(ProblemKind::Unclassified, "a".to_owned())]));
        let new = report(Role::Control, health::CheckResponse { now_us: 120, ..<_>::default() });
        assert_eq!(new.clock, Some(ClockOffset { least: -10, most: 20 }));
    }

    #[test]
    fn surveys_rotate_and_repeat_failing_agents() {
        let agent = |number: usize| {
            let identity = Identity { cell: "c".into(), role: Role::Agent, name: format!("n{number}") };
            Arc::new(Listing::new(identity, [Role::Agent], "127.0.0.1:1"))
        };
        let (agents, retained): (Vec<_>, _) = ((0..5000).map(agent).collect(), RetainedAnswers::default());
        let mut asked = BTreeSet::new();
        for round in 0..21 {
            let due = retained.due(&agents);
            assert_eq!((due.len(), &*due[0].identity.name), (SURVEYED_AGENTS_MAX, "n0"));
            for agent in due {
                let answer = if agent.identity.name == "n0" { Err("silent".into()) } else { Ok(Report::default()) };
                retained.insert(&agent, Mono::from_nanos(round), answer);
                asked.insert(agent.identity.name.clone());
            }
        }
        assert_eq!(asked.len(), agents.len());
        let restarted = Arc::new(Listing { session: 2, ..Listing::clone(&agents[0]) });
        retained.due(&[Arc::clone(&restarted)]);
        assert!(retained.get(&restarted).is_none() && retained.get(&agents[1]).is_none());
    }
}
