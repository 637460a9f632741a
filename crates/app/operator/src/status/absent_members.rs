//! The certificates of members that are not connected: their expiry, and the requests that wait for an approval.

use members::Member;
use names::{Directory, Status};
use store::{Reader, Record};
use telemetry::problems::{CertificatePurpose, Problem, ProblemKind};
use world::TimeBounds;
use world::duration::describe;

/// At most one problem for each absent member.
pub(super) fn find_problems(reader: &Reader<'_>, directory: &Directory, time: TimeBounds) -> Vec<Problem> {
    let members = reader.all::<Member>().flatten().map(|(member, _)| member);
    let absent =
        members.filter(|member| directory.get(member.role, &member.name).is_none_or(|it| it.status != Status::Alive));
    absent.filter_map(|member| assess(&member, time)).collect()
}

fn assess(member: &Member, time: TimeBounds) -> Option<Problem> {
    let id = member.id();
    if let Some(request) = member.request.as_ref().filter(|request| request.is_open(time)) {
        let age = describe(time.latest().apparent_since(request.certificate_expires));
        let cause = match request.missed_rotation {
            true => "the cell's CA was replaced in its absence".to_owned(),
            false => format!("its certificate expired {age} ago"),
        };
        let message = format!(
            "{id} at {} asks to return, but {cause}. If the host is yours and the clocks are right, run `mainstay node \
             approve {id}`, or `mainstay node approve --all`",
            request.address
        );
        return (!request.is_approved(time)).then(|| Problem::new(ProblemKind::NodeAwaitsApproval, id, message));
    }
    let left = member.certificate?.expires.apparent_since(time.wall());
    let kind = CertificatePurpose::Process.problem(&id, left)?.kind;
    let state = match left.is_zero() {
        true => "has expired: start it, then run `mainstay node approve --all`".to_owned(),
        false => format!("expires in {}: start it before then, or its return needs an approval", describe(left)),
    };
    Some(Problem::new(kind, &id, format!("{id} is absent, and its certificate {state}")))
}
