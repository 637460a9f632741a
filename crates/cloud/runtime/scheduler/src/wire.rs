//! Converts between wire messages and scheduler types: the only module that knows both.

use bytes::Bytes;
use proto::failure::v1::Rejection;
use proto::scheduler::v1 as wire;
use scheduler_core::{
    Choice, Group, GroupPolicy, Id, Policy, ReasonKind, Refusals, Request, RequestGroup, Scores, Weigher,
};

use crate::program::ProgramStats;
use crate::recent::DecisionRecord;
use crate::shadow::Report;

/// The maximum number of candidates in a response.
const CANDIDATES_MAX: u32 = 16;

/// The requirements in a message.
pub fn request(message: wire::SelectRequest) -> Request {
    let given = |text: String| (!text.is_empty()).then_some(text);
    let aggregate = |id: &Bytes| Id::try_from(id.as_ref()).ok();
    let any = |list: &wire::AnyAggregate| list.aggregates.iter().filter_map(aggregate).collect();
    let group = |group: wire::RequestGroup| RequestGroup {
        name: group.name,
        resources: group.resources,
        one_of: group.one_of.into_iter().collect(),
        required: group.required_traits,
        affinity: group.affinity_traits,
    };
    Request {
        resources: message.resources,
        groups: message.groups.into_iter().map(group).collect(),
        zone: given(message.availability_zone),
        host: given(message.host),
        excluded: message.excluded,
        physical_networks: message.physical_networks,
        needs_vlans: message.needs_vlans,
        may_use_spare: message.may_use_spare,
        group: GroupPolicy::named(&message.group_policy).map(|policy| Group { policy, hosts: message.group_hosts }),
        different_host: message.apart_hosts,
        same_host: message.beside_hosts.map(|hosts| hosts.names),
        near: given(message.near).and_then(|near| near.parse().ok()),
        required: message.required_traits,
        forbidden: message.forbidden_traits,
        member_of: message.member_of.iter().map(any).collect(),
        aggregate_specs: message.aggregate_specs,
        project: message.project,
        image: message.image_sha256,
        limit: message.limit.clamp(1, CANDIDATES_MAX) as usize,
        subject: message.subject.iter().take(8).fold(0, |sum: u64, byte| sum << 8 | u64::from(*byte)),
    }
}

pub(crate) fn refusals(refusals: &Refusals) -> Vec<wire::Refusal> {
    let refusal = |(reason, (count, hosts)): (&String, &(u32, Vec<_>))| {
        let (rejection, name) = rejection(refusals.kinds.get(reason).unwrap_or(&ReasonKind::Unavailable));
        wire::Refusal {
            rejection: rejection.into(),
            name: name.to_owned(),
            reason: reason.clone(),
            count: *count,
            hosts: hosts.iter().map(|host: &std::sync::Arc<str>| host.to_string()).collect(),
        }
    };
    refusals.by_reason.iter().map(refusal).collect()
}

/// The code of `kind`, and the resource class or trait that it names.
fn rejection(kind: &ReasonKind) -> (Rejection, &str) {
    match kind {
        ReasonKind::Unavailable => (Rejection::Unavailable, ""),
        ReasonKind::Broken => (Rejection::Broken, ""),
        ReasonKind::OutOfRange => (Rejection::OutOfRange, ""),
        ReasonKind::MetadataMismatch => (Rejection::MetadataMismatch, ""),
        ReasonKind::Tried => (Rejection::Tried, ""),
        ReasonKind::Disconnected => (Rejection::Disconnected, ""),
        ReasonKind::OtherHost => (Rejection::OtherHost, ""),
        ReasonKind::OtherZone => (Rejection::OtherZone, ""),
        ReasonKind::AntiAffinity => (Rejection::AntiAffinity, ""),
        ReasonKind::Affinity => (Rejection::Affinity, ""),
        ReasonKind::DifferentHost => (Rejection::DifferentHost, ""),
        ReasonKind::SameHost => (Rejection::SameHost, ""),
        ReasonKind::OtherAggregate => (Rejection::OtherAggregate, ""),
        ReasonKind::Reserved => (Rejection::Reserved, ""),
        ReasonKind::Insufficient(name) => (Rejection::Insufficient, name),
        ReasonKind::MissingTrait(name) => (Rejection::MissingTrait, name),
        ReasonKind::ForbiddenTrait(name) => (Rejection::ForbiddenTrait, name),
    }
}

pub(crate) fn candidate(policy: &Policy, host: &str, total: f64, scores: &Scores) -> wire::Candidate {
    let weighted = Weigher::ALL.iter().zip(scores).filter(|(weigher, _)| policy.weight(**weigher) > 0.0);
    let score = |(weigher, score): (&Weigher, &f64)| wire::Score {
        weigher: weigher.name().to_owned(),
        weight: policy.weight(*weigher),
        score: *score,
    };
    wire::Candidate { host: host.to_owned(), total, scores: weighted.map(score).collect() }
}

pub(crate) fn candidates(policy: &Policy, choices: &[Choice]) -> Vec<wire::Candidate> {
    choices.iter().map(|choice| candidate(policy, &choice.host, choice.total, &choice.scores)).collect()
}

pub(crate) fn decision(decided: &DecisionRecord, process: &str) -> wire::Decision {
    wire::Decision {
        at_us: decided.at.as_micros(),
        trace: decided.trace.0.to_be_bytes().to_vec().into(),
        policy: decided.decided_by(),
        revision: decided.revision,
        weighed: u32::try_from(decided.weighed).unwrap_or(u32::MAX),
        candidates: candidates(&decided.policy.policy, &decided.choices),
        refusals: decided.refusals.as_ref().map(refusals).unwrap_or_default(),
        process: process.to_owned(),
    }
}

pub(crate) fn program(record: ProgramStats) -> wire::Program {
    wire::Program {
        address: record.address.to_string(),
        answers: record.answers,
        failures: record.failures.into_iter().map(|(kind, count)| (kind.to_owned(), count)).collect(),
        resting: record.backing_off,
        last_error: record.last_error,
    }
}

pub(crate) fn shadow(report: Report) -> wire::Shadow {
    // The decisions in which both chose a host.
    let both = report.compared.saturating_sub(report.one_sided).max(1) as f64;
    let difference = |(subject, chosen, preferred): (Bytes, std::sync::Arc<str>, std::sync::Arc<str>)| {
        wire::Difference { subject, chosen: chosen.to_string(), preferred: preferred.to_string() }
    };
    wire::Shadow {
        policy: report.policy.to_string(),
        since_us: report.since.as_micros(),
        compared: report.compared,
        agreed: report.agreed,
        among: report.among,
        one_sided: report.one_sided,
        fullness: report.fullness.0 / both,
        shadow_fullness: report.fullness.1 / both,
        differences: report.differences.into_iter().map(difference).collect(),
        skipped: report.skipped,
    }
}
