//! The load balancers that are in `ERROR`, have no node, do not run on their node, or have an expired certificate.

use std::collections::BTreeSet;
use std::time::Duration;

use balancers::{Balancer, BalancerId, health, query, tls_file};
use store::Reader;
use telemetry::problems::{Problem, ProblemKind};
use world::Wall;

use crate::reports::bounded;

/// The most balancers that are examined for each cause.
const EXAMINED_MAX: usize = 1000;
/// For how long after a request a balancer may be without a node.
const PLACEMENT_WAIT_MAX: Duration = Duration::from_secs(60);

pub(super) fn all(reader: &Reader<'_>, now: Wall) -> Vec<Problem> {
    let causes = [query::failed(reader), query::unplaced(reader), query::not_running(reader)];
    let ids: BTreeSet<BalancerId> = causes.into_iter().flat_map(|ids| ids.into_iter().take(EXAMINED_MAX)).collect();
    ids.into_iter().filter_map(|id| problem(reader, id, now)).chain(report_expired(reader, now)).collect()
}

/// One problem for each balancer that refers to an expired file.
fn report_expired(reader: &Reader<'_>, now: Wall) -> Vec<Problem> {
    let expired = tls_file::list_expired(reader, now, EXAMINED_MAX);
    let files: BTreeSet<_> = expired.iter().map(|file| file.id).collect();
    let ids: BTreeSet<BalancerId> = expired.iter().map(|file| file.balancer).collect();
    let report = |id: BalancerId| {
        let balancer = reader.get::<Balancer>(&id).ok()??.0;
        let message = format!(
            "load balancer {id} of project {} has an expired certificate or revocation list. Ask its owner to replace it",
            balancer.project
        );
        let is_used = !balancer.list_tls_files().is_disjoint(&files);
        is_used.then(|| Problem::new(ProblemKind::BalancerCertificateExpired, format!("balancer/{id}"), message))
    };
    ids.into_iter().filter_map(report).collect()
}

fn problem(reader: &Reader<'_>, id: BalancerId, now: Wall) -> Option<Problem> {
    let (balancer, _) = reader.get::<Balancer>(&id).ok()??;
    let cause = match (&balancer.failure, &balancer.node) {
        (Some(reason), _) => format!("is in ERROR ({})", bounded(reason)),
        (None, _) if balancer.deleting => return None,
        (None, None) => {
            // A date in the future must not hide it.
            let age = now.apparent_since(balancer.common.updated).max(balancer.common.updated.apparent_since(now));
            (age > PLACEMENT_WAIT_MAX).then(|| "has no node".to_owned())?
        }
        (None, Some(node)) => {
            let reason = health::of(reader, &balancer).ok()??.problem?;
            format!("does not run on {node} ({})", bounded(&reason))
        }
    };
    let retry = if balancer.deleting { "delete" } else { "failover" };
    let message = format!(
        "load balancer {id} of project {} {cause}. Fix the cause, then run `openstack loadbalancer {retry} {id}`",
        balancer.project
    );
    Some(Problem::new(ProblemKind::BalancerFailed, format!("balancer/{id}"), message))
}

#[cfg(test)]
mod tests {
    use balancers::Health;
    use proto::balancer::state::v1 as pb;
    use store::{Batch, Entry, Event, Record, Revision, State, Value};

    use super::*;

    fn balancer(number: u8, node: &str, failure: Option<&str>) -> Balancer {
        let id = || bytes::Bytes::from(vec![number; 16]);
        let stored = pb::Balancer {
            id: id(),
            project: "p".into(),
            common: Some(pb::Common::default()),
            provider: "amphora".into(),
            vip_network: id(),
            vip_port: id(),
            vip: Some(pb::Vip { subnet: id(), address: "10.0.0.5".into() }),
            node: node.into(),
            failure: failure.map(str::to_owned),
            ..pb::Balancer::default()
        };
        Balancer::from_stored(stored).unwrap()
    }

    fn stored(record: &impl Record) -> Event {
        let revision = Revision::ZERO.next();
        let entry = Entry { value: Value::Record(record.encode()), created: revision, modified: revision };
        Event { key: record.key(), entry: Some(entry) }
    }

    #[test]
    fn failed_unplaced_and_stopped_balancers_are_reported() {
        let records = [
            balancer(1, "n1", None),
            balancer(2, "n1", Some("no address")),
            balancer(3, "", None),
            balancer(4, "n2", None),
        ];
        let health = |index: usize, epoch: u64| Health {
            balancer: records[index].id,
            epoch,
            failed_members: BTreeSet::new(),
            problem: Some("no haproxy".into()),
        };
        let events = records.iter().map(stored).chain([stored(&health(0, 9)), stored(&health(3, 0))]);
        let mut state = State::new(balancers::indexes());
        state.apply(&Batch { revision: Revision::ZERO.next(), events: events.collect() });

        assert_eq!(state.read(|reader| all(reader, Wall::default())).len(), 2, "placement may take a moment");
        let later = state.read(|reader| all(reader, Wall::default() + PLACEMENT_WAIT_MAX * 2));
        assert_eq!(later.len(), 3, "{later:?}");
        for (problem, cause) in later.iter().zip(["ERROR (no address)", "has no node", "on n2 (no haproxy)"]) {
            assert!(problem.message.contains(cause), "{problem:?}");
        }
    }

    #[test]
    fn certificate_in_use_is_reported_once_it_expires() {
        let id = |number: u8| bytes::Bytes::from(vec![number; 16]);
        let file = |number: u8, expires_us: u64| {
            let file = pb::TlsFile {
                id: id(number),
                project: "p".into(),
                balancer: id(1),
                expires_us: Some(expires_us),
                ..pb::TlsFile::default()
            };
            stored(&tls_file::TlsFile::from_stored(file).unwrap())
        };
        let certificate = Some(pb::TlsReference { text: "reference".into(), file: id(7) });
        let mut record = balancer(1, "n1", None).to_stored();
        record.pools.push(pb::Pool {
            id: id(2),
            common: Some(pb::Common::default()),
            protocol: "HTTP".into(),
            algorithm: "ROUND_ROBIN".into(),
            tls: Some(pb::PoolTls { settings: Some(pb::TlsSettings { certificate, ..<_>::default() }), enabled: true }),
            ..pb::Pool::default()
        });
        let events = [stored(&Balancer::from_stored(record).unwrap()), file(7, 300), file(8, 100)];
        let mut state = State::new(balancers::indexes());
        state.apply(&Batch { revision: Revision::ZERO.next(), events: events.into_iter().collect() });
        let counts = [200, 400].map(|now| state.read(|reader| all(reader, Wall::from_micros(now))).len());
        assert_eq!(counts, [0, 1]);
    }
}
