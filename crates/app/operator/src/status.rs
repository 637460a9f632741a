//! The cell's status: counts from the store, each process's health report, and all problems.
//!
//! [`of`] asks every process and names every resource. [`Operator::survey`] finds the same problems at a bounded cost, for metrics.
//! Both query processes, etcd and the store concurrently, and work without a quorum.

mod absent;
mod absent_members;
mod bin;
mod certificates;
mod clocks;
mod deleted_projects;
mod etcd;
mod load_balancers;
mod log;
mod node_problems;
mod pools;
mod processes;
mod provider_networks;
mod settings;
mod takeovers;
mod tenants;
mod unlisted_secrets;
mod virtual_ip;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::{OptionFuture, join5};
use pki::Role;
use proto::operator::v1 as wire;
use store::{Record, Staleness};
use telemetry::problems::{Problem, ProblemKind, Severity};

use crate::context::{Context, Detail, Operator};
use crate::{content, forecast, operations, overload};

use processes::Process;

/// The most problems of one kind that the status lists.
const LISTED_PER_KIND_MAX: usize = 100;

/// The problems and measurements of the cell.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// All problems, the most severe first.
    pub problems: Vec<Problem>,
    /// The members of etcd; none: the store is embedded.
    pub etcd_members: Vec<wire::EtcdMember>,
    /// The certificates of all processes, etcd members and NATS servers that answer.
    pub certificates: Vec<wire::CertificateExpiry>,
    /// For each process, the least by which its clock is ahead of the control hosts', in microseconds. Negative: behind.
    pub clock_skews: Vec<(String, i64)>,
    /// The blobs with too few replicas.
    pub images_lacking: Vec<wire::LackingImage>,
    /// The number of operations whose current step has failed.
    pub failing_operations: usize,
}

/// A survey, with the data from which it was derived.
struct Findings {
    survey: Survey,
    processes: Vec<Process>,
    operations: Vec<wire::Operation>,
    stale: Option<Staleness>,
    store: wire::StoreSize,
}

impl Operator {
    /// Finds the cell's problems at a bounded cost: it asks the control processes and some agents, in rotation, and names no
    /// servers or images. Only a coordinator may ask other processes.
    pub async fn survey(&self) -> Survey {
        collect(&self.0, Detail::Bounded).await.survey
    }

    /// The processes that belong to the cell, running or not, until they are removed.
    pub fn expected_processes(&self) -> BTreeSet<(Role, String)> {
        self.0.view.peek(crate::membership::list_expected)
    }

    /// Logs each process that becomes unreachable, for as long as this one runs.
    pub fn log_unreachable_processes(&self) {
        self.0.ring.world().spawn("unreachable processes", log::follow(Arc::clone(&self.0)));
    }
}

/// The response to `mainstay status`.
pub(crate) async fn of(context: &Context) -> wire::GetStatusResponse {
    let Findings { survey, processes, operations, stale, store } = collect(context, Detail::Full).await;
    let forecast = forecast::summarize(context).await;
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    let reports = processes.iter().filter_map(|it| Some((it.identity(), it.report()?.response.limited.clone())));
    let mut limited = overload::merge(reports.collect(), context.ring.world().wall());
    let (revision, servers, nodes) = context.view.peek(|reader| {
        overload::add_names(reader, &mut limited);
        let nodes = reader.all::<placement::Node>().filter(|it| !it.as_ref().is_ok_and(|(node, _)| node.is_retired()));
        (reader.revision().as_u64(), reader.count(servers::Server::all()), nodes.count())
    });
    let skews: BTreeMap<String, i64> = survey.clock_skews.into_iter().collect();
    let row = |process: &Process| wire::Process {
        clock_skew_us: skews.get(&process.identity()).copied(),
        ..process.to_wire(&context.own)
    };
    // The listing of a removed process lingers.
    let expected = context.view.peek(crate::membership::list_expected);
    let belongs = |listing: &names::Listing| {
        listing.status == names::Status::Alive
            || expected.contains(&(listing.identity.role, listing.identity.name.clone()))
    };
    let mut rows: Vec<wire::Process> = processes.iter().filter(|process| belongs(&process.listing)).map(row).collect();
    let own = context.own.to_string();
    rows.sort_by_key(|process| (process.identity != own, process.identity.clone()));
    let agents = context.directory.of(Role::Agent);
    let down_kinds = [ProblemKind::ServerLost, ProblemKind::ServerDown, ProblemKind::ServerCrashLoop];
    let servers_down = count(survey.problems.iter().filter(|problem| down_kinds.contains(&problem.kind)).count());
    let problems = abridge(survey.problems);
    // Scripts wait for an empty list, and must not wait for what needs no action.
    let listed = problems.iter().filter(|problem| problem.kind.severity() != Severity::Notice);
    wire::GetStatusResponse {
        cell: context.cell.clone(),
        release: context.release.to_owned(),
        revision,
        processes: rows,
        works: count(operations.len()),
        works_failing: count(survey.failing_operations),
        servers: count(servers),
        servers_down,
        nodes_up: count(agents.iter().filter(|listing| listing.status == names::Status::Alive).count()),
        config: context.view.peek(config::source::document).revision,
        nodes: count(nodes),
        generation: context.view.revision().generation().as_u64(),
        as_of_us: as_of_us(stale.as_ref()),
        troubles: listed.map(|problem| problem.message.clone()).collect(),
        images_lacking: survey.images_lacking,
        format: context.view.peek(store_format::mark::level).0.number(),
        last_audit: context.last_audit.lock().clone(),
        store: Some(store),
        limited,
        problems: problems.into_iter().map(to_wire).collect(),
        etcd_members: survey.etcd_members,
        certificates: survey.certificates,
        forecast,
        bin: Some(context.view.peek(bin::summarize)),
    }
}

/// The time from which a response may be stale; 0 if it is current.
pub(crate) fn as_of_us(stale: Option<&Staleness>) -> u64 {
    stale.map_or(0, |stale| stale.as_of.as_micros())
}

async fn collect(context: &Context, detail: Detail) -> Findings {
    let (world, sources) = (context.ring.world(), &context.status);
    let stored = async {
        let (mut operations, stale) = context.view.read_or_peek(|reader| operations::all(context, reader)).await;
        operations::ask_owners(context, &mut operations).await;
        (operations, stale)
    };
    let members = OptionFuture::from(sources.etcd.as_ref().map(|store| store.probe_members(world)));
    let nats = OptionFuture::from(sources.nats.as_ref().map(bus::nats::Probe::run));
    let ((operations, stale), processes, members, nats, ()) =
        Box::pin(join5(stored, processes::ask(context, detail), members, nats, context.space.measure())).await;
    let (members, nats, now) = (members.unwrap_or_default(), nats.unwrap_or_default(), world.wall());

    let mut problems = Vec::from_iter(stale.as_ref().map(store_unavailable));
    problems.extend(etcd::problems(&members));
    let moved = etcd::find_moved(&members);
    // An external etcd may have a network of its own for its members.
    if let Some(store) = sources.etcd.as_ref().filter(|_| !moved.is_empty())
        && Box::pin(store.discover(world, &[], 0)).await.is_some()
    {
        problems.extend(moved);
    }
    // The metrics of etcd are too large for each survey.
    if let Some(store) = sources.etcd.as_ref().filter(|_| detail == Detail::Full) {
        let broken = Box::pin(store.find_broken_links(world, &members)).await;
        problems.extend(broken.into_iter().map(etcd::describe_broken_link));
    }
    problems.extend(etcd::bad_versions(&members));
    let space = context.space.assess();
    let store = context.view.peek(|reader| overload::store_size(reader, &space));
    problems.extend(overload::problems(&space, &store, context.view.peek(bin::measure_records)));
    problems.extend(context.view.peek(|reader| absent::problems(reader, &processes, detail)));
    problems.extend(processes.iter().flat_map(Process::problems));
    problems.extend(virtual_ip::find_problem(config::restored::find_virtual_ip(&context.settings), &processes));
    let failing_operations = operations.iter().filter(|operation| operation.failures > 0).count();
    problems.extend(operations_failing(failing_operations));
    problems.extend(node_problems::all(context));
    problems.extend(forecast::find_problems(context).await);
    problems.extend(context.view.peek(|reader| pools::all(reader, |node| context.sessions.target(node).is_some())));
    let (images_lacking, lacking) = content::status(context, detail);
    problems.extend(lacking);
    problems.extend(context.view.peek(|reader| backup_schedule::problems(reader, world.time())));
    problems.extend(context.view.peek(|reader| crate::protection::find_problems(reader, world.time())));
    problems.extend(context.view.peek(|reader| load_balancers::all(reader, now)));
    problems.extend(context.view.peek(unlisted_secrets::find));
    problems.extend(context.view.peek(|reader| takeovers::find_problems(reader, &processes)));
    problems.extend(context.view.peek(bin::find_problems));
    problems.extend(context.view.peek(servers::refused_properties::find_problems));
    let (certificates, expiring) = certificates::assess(&processes, &members, &nats, now);
    problems.extend(expiring);
    problems
        .extend(context.view.peek(|reader| absent_members::find_problems(reader, &context.directory, world.time())));
    let (clock_skews, skewed) = clocks::assess(&processes, sources.peer_clocks.measure(world));
    problems.extend(skewed);
    let nodes: Vec<placement::Node> =
        context.view.peek(|reader| reader.all().flatten().map(|(node, _)| node).collect());
    problems.extend(context.view.peek(|reader| settings::all(reader, &context.settings, &nodes)));
    problems.extend(context.view.peek(deleted_projects::find_problems));
    problems.extend(tenants::all(context, &nodes, &problems));
    problems.sort_by(|one, other| rank(one).cmp(&rank(other)));

    let etcd_members = members.iter().map(etcd::to_wire).collect();
    let survey = Survey { problems, etcd_members, certificates, clock_skews, images_lacking, failing_operations };
    Findings { survey, processes, operations, stale, store }
}

fn rank(problem: &Problem) -> (Severity, ProblemKind, &str) {
    (problem.kind.severity(), problem.kind, &problem.subject)
}

fn store_unavailable(stale: &Staleness) -> Problem {
    let message = format!(
        "the store does not answer ({}): nothing can be changed, but guests and their networks keep running; check that most \
         of its members run and reach each other; the cell then continues by itself",
        stale.reason
    );
    Problem::new(ProblemKind::StoreUnavailable, "cell", message)
}

fn operations_failing(count: usize) -> Option<Problem> {
    let message = format!(
        "{count} operations fail and are retried: `mainstay operation list` names them, `operation show ID` says why"
    );
    (count > 0).then(|| Problem::new(ProblemKind::OperationsFailing, "cell", message))
}

/// Replaces the excess of each kind with one problem that counts it. `sorted` has the problems of a kind together.
fn abridge(sorted: Vec<Problem>) -> Vec<Problem> {
    let mut listed = Vec::new();
    for of_kind in sorted.chunk_by(|one, other| one.kind == other.kind) {
        let (named, rest) = of_kind.split_at(of_kind.len().min(LISTED_PER_KIND_MAX));
        listed.extend_from_slice(named);
        if let Some(Problem { kind, .. }) = rest.first() {
            let message = format!("{} more problems of the kind {} are not listed", rest.len(), kind.name());
            let servers = rest.iter().map(|problem| problem.server_count).sum();
            listed.push(Problem::new(*kind, "cell", message).affecting(servers, []));
        }
    }
    listed
}

fn to_wire(problem: Problem) -> wire::Problem {
    let servers = problem.servers.into_iter().map(|server| wire::AffectedServer { id: server.id, name: server.name });
    let details = problem.impact.map(|impact| wire::Problem {
        since_us: impact.since.map_or(0, world::Wall::as_micros),
        name: impact.name,
        project: impact.project,
        cause: impact.cause,
        fix: impact.fix,
        ..wire::Problem::default()
    });
    wire::Problem {
        kind: problem.kind.name().to_owned(),
        severity: problem.kind.severity().name().to_owned(),
        subject: problem.subject,
        message: problem.message,
        servers: servers.collect(),
        server_count: problem.server_count as u64,
        ..details.unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excess_of_a_kind_is_counted_with_its_servers() {
        let down = Problem::new(ProblemKind::NodeDown, "agent/n", "down").affecting(3, []);
        let mut all = vec![down; 5000];
        all.extend(operations_failing(1));
        let listed = abridge(all);
        let [.., rest, last] = listed.as_slice() else { panic!("{listed:?}") };
        assert_eq!((listed.len(), last.kind), (LISTED_PER_KIND_MAX + 2, ProblemKind::OperationsFailing));
        assert_eq!((rest.kind, rest.server_count), (ProblemKind::NodeDown, 4900 * 3));
        assert!(rest.message.starts_with("4900 more"), "{rest:?}");
    }
}
