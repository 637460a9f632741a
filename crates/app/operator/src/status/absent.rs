//! The processes that belong to the cell and do not serve.
//!
//! The store knows them: members, enrolled nodes, and every control process that has run. So a process stays missing across
//! restarts and restores, and after a clean stop, until an operator removes it.

use std::collections::BTreeMap;

use members::Member;
use members::host::{Host, HostState};
use names::Status;
use pki::Role;
use placement::Node;
use proto::health::v1::ServingStatus;
use servers::{BY_NODE, Fence, Server};
use store::Reader;
use telemetry::problems::{AffectedServer, Fix, Problem, ProblemKind, SERVERS_NAMED_MAX};
use volumes::volume::BY_HOST;

use super::processes::Process;
use crate::context::Detail;
use crate::membership::list_expected;

/// One problem for each of them that does not serve.
pub(super) fn problems(reader: &Reader<'_>, processes: &[Process], detail: Detail) -> Vec<Problem> {
    let listed: BTreeMap<String, &Process> = processes.iter().map(|process| (process.identity(), process)).collect();
    let problem = |(role, name): (Role, String)| {
        let identity = Member::id_of(role, &name);
        let state = state(listed.get(&identity).copied())?;
        if role == Role::Agent {
            return Some(of_node(reader, &name, &state, detail));
        }
        // The removal of only the process would leave the host's etcd member.
        let mut hosts = reader.all::<Host>().flatten().map(|(host, _)| host);
        let removal = match hosts.find(|host| host.state != HostState::Removed && host.control.as_ref() == Some(&name))
        {
            Some(host) if role == Role::Control => format!("mainstay host remove {} --powered-off", host.name),
            Some(_) | None => format!("mainstay node remove {name} --role {role}"),
        };
        let message =
            format!("{identity} {state}: check its host, and start it again. If it will not return, run `{removal}`");
        Some(Problem::new(ProblemKind::ControlProcessDown, identity, message))
    };
    list_expected(reader).into_iter().filter_map(problem).collect()
}

/// The state of a process that does not serve, with the evidence.
fn state(process: Option<&Process>) -> Option<String> {
    let Some(Process { listing, answer }) = process else {
        return Some("does not answer (it has no session with the cell)".to_owned());
    };
    match (answer, &listing.status) {
        (_, Status::Left { .. }) => Some("is not running (it was stopped)".to_owned()),
        (Some(Ok(report)), Status::Alive) => {
            let is_starting = report.response.status() != ServingStatus::Serving;
            (is_starting && listing.identity.role != Role::Agent).then(|| "has not finished starting".to_owned())
        }
        (Some(Ok(_)), Status::Suspected { .. }) | (None, Status::Alive) => None,
        (Some(Err(error)), Status::Alive) => Some(format!("does not answer ({error})")),
        (_, Status::Suspected { .. } | Status::Unreachable { .. } | Status::Dead { .. }) => {
            Some(format!("does not answer ({})", listing.status.evidence()))
        }
    }
}

fn of_node(reader: &Reader<'_>, name: &str, state: &str, detail: Detail) -> Problem {
    let identity = Member::id_of(Role::Agent, name);
    let (count, volumes) = (reader.count_by(BY_NODE, name), reader.count_by(BY_HOST, name));
    let disabled = reader.get::<Node>(name).ok().flatten().and_then(|(node, _)| node.disabled);
    // A fenced node is disabled and empty too, but has failed.
    let is_fenced = !matches!(Fence::of(reader, name), Ok(None));
    if let Some(reason) = disabled.filter(|_| count == 0 && volumes == 0 && !is_fenced) {
        let message = format!("{identity} {state}, but is disabled ({reason}) and has no servers or volumes");
        return Problem::new(ProblemKind::NodeInMaintenance, identity, message);
    }
    let named = if detail == Detail::Full { SERVERS_NAMED_MAX } else { 0 };
    let servers = reader.by::<Server>(BY_NODE, name).flatten().take(named);
    let servers: Vec<AffectedServer> =
        servers.map(|(server, _)| AffectedServer { id: server.id.to_string(), name: server.name }).collect();
    let mut message = format!("{identity} {state}");
    if count > 0 {
        let names: Vec<String> = servers.iter().map(|server| format!("{:?}", server.name)).collect();
        message += &match (names.join(", "), count.saturating_sub(names.len())) {
            (names, _) if names.is_empty() => format!("; affected servers: {count}"),
            (names, 0) => format!("; affected servers: {names}"),
            (names, more) => format!("; affected servers: {names} and {more} more"),
        };
    }
    if volumes > 0 {
        message += &format!("; volumes and snapshots on its disk: {volumes}");
    }
    message += &match is_fenced {
        true => format!(". It is fenced. {}", Fix::ReturnFencedNode { node: &name }),
        false if count == 0 => format!(". Check its host and start its agent, or run `mainstay node remove {name}`"),
        false => format!(". {}", Fix::StartAgent { node: &name }),
    };
    Problem::new(ProblemKind::NodeDown, identity, message).affecting(count, servers)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use names::{Cause, Listing};
    use proto::health::v1::CheckResponse;
    use world::Wall;

    use super::*;
    use crate::reports::{Answer, Report};

    #[test]
    fn only_a_serving_process_is_no_problem() {
        let report = |status: ServingStatus| -> Option<Answer> {
            let response = CheckResponse { status: status.into(), ..CheckResponse::default() };
            Some(Ok(Report { response, ..Report::default() }))
        };
        let since = Wall::from_micros(1);
        let suspected = Status::Suspected { since, cause: Cause::Silent };
        let unreachable = Status::Unreachable { since, by: ["control/c1".to_owned()].into() };
        for (status, answer, expected) in [
            (Status::Alive, report(ServingStatus::Serving), ""),
            (Status::Alive, None, ""),
            (suspected.clone(), report(ServingStatus::Serving), ""),
            (Status::Alive, report(ServingStatus::NotServing), "has not finished starting"),
            (Status::Alive, Some(Err("timed out".to_owned())), "does not answer (timed out)"),
            (suspected, None, "does not answer (its host answers, the process does not)"),
            (unreachable, None, "does not answer (not reached by control/c1)"),
            (Status::Left { since }, None, "is not running (it was stopped)"),
        ] {
            let Process { listing, answer } = Process::example("control/c2", answer);
            let process = Process { listing: Arc::new(Listing { status, ..Listing::clone(&listing) }), answer };
            assert_eq!(state(Some(&process)).unwrap_or_default(), expected);
        }
        assert!(state(None).is_some());
    }
}
