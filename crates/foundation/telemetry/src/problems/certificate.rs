//! The certificates whose expiry is watched, and the time from which it is a problem.

use std::time::Duration;

use crate::problems::kind::ProblemKind;
use crate::problems::problem::Problem;

const DAY_SECS: u64 = 86_400;

/// The purpose of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CertificatePurpose {
    /// A process's own.
    Process,
    /// The cell's CA.
    Ca,
    /// The public API's, from the cell's CA.
    Api,
    /// The public API's, from the operator.
    OperatorApi,
    /// etcd's CA.
    EtcdCa,
    /// A process's, for its connections to etcd.
    EtcdClient,
    /// An etcd member's.
    Etcd,
    /// A NATS server's.
    Nats,
}

impl CertificatePurpose {
    /// All purposes.
    pub const ALL: [CertificatePurpose; 8] = [
        CertificatePurpose::Process,
        CertificatePurpose::Ca,
        CertificatePurpose::Api,
        CertificatePurpose::OperatorApi,
        CertificatePurpose::EtcdCa,
        CertificatePurpose::EtcdClient,
        CertificatePurpose::Etcd,
        CertificatePurpose::Nats,
    ];

    /// Its name in JSON and in metrics.
    pub const fn name(self) -> &'static str {
        match self {
            CertificatePurpose::Process => "process",
            CertificatePurpose::Ca => "ca",
            CertificatePurpose::Api => "api",
            CertificatePurpose::OperatorApi => "api-operator",
            CertificatePurpose::EtcdCa => "etcd-ca",
            CertificatePurpose::EtcdClient => "etcd-client",
            CertificatePurpose::Etcd => "etcd",
            CertificatePurpose::Nats => "nats",
        }
    }

    /// The purpose with this name, if this release knows it.
    pub fn named(name: &str) -> Option<CertificatePurpose> {
        CertificatePurpose::ALL.into_iter().find(|purpose| purpose.name() == name)
    }

    /// The problem of a certificate of `subject`, if any. `left` is zero once it has expired.
    pub fn problem(self, subject: &str, left: Duration) -> Option<Problem> {
        const RENEWAL: &str = "its renewal has failed; find the cause in the log of the process";
        // The previous release renews only 30 days before the end. A CA must be replaced at the clients too.
        let (certificate, days_min, fix) = match self {
            CertificatePurpose::Process => ("its certificate", 21, RENEWAL),
            CertificatePurpose::Api => ("the API's certificate", 21, RENEWAL),
            // Its lifetime may be a few days. The process that loads it reports its expiry.
            CertificatePurpose::OperatorApi => return None,
            CertificatePurpose::EtcdClient => ("its certificate for etcd", 21, RENEWAL),
            CertificatePurpose::Ca => ("the cell's CA", 180, "run `mainstay keys rotate ca`"),
            CertificatePurpose::EtcdCa => ("etcd's CA", 180, "run `mainstay keys rotate etcd-ca`"),
            CertificatePurpose::Etcd => {
                ("the etcd member's certificate", 21, "run `systemctl start mainstay-etcd-certificate` on its host")
            }
            CertificatePurpose::Nats => {
                ("the NATS server's certificate", 21, "run `systemctl start mainstay-nats-certificate` on its host")
            }
        };
        let (kind, state) = match left.as_secs() / DAY_SECS {
            _ if left.is_zero() => (ProblemKind::CertificateExpired, "has expired".to_owned()),
            0..2 => (ProblemKind::CertificateExpiring, format!("expires in {} h", left.as_secs() / 3600)),
            days if days < days_min => (ProblemKind::CertificateExpiring, format!("expires in {days} days")),
            _ => return None,
        };
        Some(Problem::new(kind, subject, format!("{subject}: {certificate} {state}: {fix}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_is_a_problem_only_after_renewal_failed() {
        let kind = |purpose: CertificatePurpose, hours: u64| {
            purpose.problem("agent/n1", Duration::from_secs(hours * 3600)).map(|problem| problem.kind)
        };
        assert_eq!(kind(CertificatePurpose::Process, 27 * 24), None);
        assert_eq!(kind(CertificatePurpose::Process, 20 * 24), Some(ProblemKind::CertificateExpiring));
        assert_eq!(kind(CertificatePurpose::Process, 1), Some(ProblemKind::CertificateExpiring));
        assert_eq!(kind(CertificatePurpose::Process, 0), Some(ProblemKind::CertificateExpired));
        assert_eq!(kind(CertificatePurpose::Ca, 100 * 24), Some(ProblemKind::CertificateExpiring));
    }
}
