//! The expiry of the certificates that processes report, and that etcd's members and NATS servers present. Pure.

use std::time::Duration;

use bus::nats::ProbedServer;
use proto::operator::v1 as wire;
use store_etcd::MemberReport;
use telemetry::problems::{CertificatePurpose, Problem, ProblemKind};
use world::Wall;

use super::processes::Process;

/// All certificates and their problems, and a problem for each NATS server that presented none.
pub(super) fn assess(
    processes: &[Process],
    members: &[MemberReport],
    nats: &[ProbedServer],
    now: Wall,
) -> (Vec<wire::CertificateExpiry>, Vec<Problem>) {
    let mut all: Vec<(CertificatePurpose, String, Wall)> = Vec::new();
    let mut problems = Vec::new();
    for process in processes {
        for (purpose, end) in process.report().into_iter().flat_map(|report| &report.certificates) {
            let is_shared = [CertificatePurpose::Ca, CertificatePurpose::EtcdCa].contains(purpose);
            all.push((*purpose, if is_shared { "cell".to_owned() } else { process.identity() }, *end));
        }
    }
    let mut presented = |purpose: CertificatePurpose, holder: &str, der: Option<&[u8]>, error: Option<&str>| {
        all.extend(der.and_then(|der| pki::end_of(der).ok()).map(|end| (purpose, holder.to_owned(), end)));
        // An expired certificate is not presented: the handshake fails.
        if error.is_some_and(is_expired_peer) {
            problems.extend(purpose.problem(holder, Duration::ZERO));
        }
    };
    for member in members {
        presented(CertificatePurpose::Etcd, &member.address, member.certificate.as_deref(), member.error.as_deref());
    }
    for ProbedServer { address, certificate } in nats {
        let error = certificate.as_ref().err().map(String::as_str);
        presented(CertificatePurpose::Nats, address, certificate.as_deref().ok(), error);
    }
    problems.extend(nats.iter().filter_map(nats_problem));
    // During a rotation, processes may trust different CAs: the first to expire counts.
    all.sort_by_cached_key(|(purpose, holder, end)| (*purpose, holder.clone(), end.sort_key()));
    all.dedup_by(|later, first| (later.0, &later.1) == (first.0, &first.1));
    let left = |end: &Wall| end.apparent_since(now);
    problems.extend(all.iter().filter_map(|(purpose, holder, end)| purpose.problem(holder, left(end))));
    let to_wire = |(purpose, holder, end): (CertificatePurpose, String, Wall)| wire::CertificateExpiry {
        purpose: purpose.name().to_owned(),
        holder,
        expires_us: end.as_micros(),
    };
    (all.into_iter().map(to_wire).collect(), problems)
}

/// Whether rustls has rejected the peer's certificate as expired.
fn is_expired_peer(error: &str) -> bool {
    error.contains("invalid peer certificate") && error.to_lowercase().contains("expired")
}

fn nats_problem(ProbedServer { address, certificate }: &ProbedServer) -> Option<Problem> {
    let error = certificate.as_ref().err()?;
    let message = format!(
        "the NATS server {address} accepts no connection ({error}); events are lost while no server does: check \
         `systemctl status mainstay-nats` on its host"
    );
    Some(Problem::new(ProblemKind::NatsUnreachable, address, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::Report;

    #[test]
    fn each_certificate_is_reported_once_by_its_holder() {
        let days = |days: u64| Wall::from_micros(days * 86_400_000_000);
        let process = |identity: &str, own: u64, ca: u64| {
            let certificates = [(CertificatePurpose::Process, days(own)), (CertificatePurpose::Ca, days(ca))].into();
            Process::example(identity, Some(Ok(Report { certificates, ..Report::default() })))
        };
        let processes = [process("control/c1", 60, 7000), process("control/c2", 15, 100)];
        let error = "invalid peer certificate: certificate expired: verification time 9 (UNIX)".to_owned();
        let nats = [ProbedServer { address: "c1:4222".into(), certificate: Err(error) }];
        let (all, problems) = assess(&processes, &[], &nats, days(10));
        let holders: Vec<_> = all.iter().map(|it| (&*it.purpose, &*it.holder)).collect();
        assert_eq!(holders, [("process", "control/c1"), ("process", "control/c2"), ("ca", "cell")]);
        let found: Vec<_> = problems.iter().map(|it| (it.kind.name(), &*it.subject)).collect();
        let expected = [
            ("certificate-expired", "c1:4222"),
            ("nats-unreachable", "c1:4222"),
            ("certificate-expiring", "control/c2"),
            ("certificate-expiring", "cell"),
        ];
        assert_eq!(found, expected);
    }
}
