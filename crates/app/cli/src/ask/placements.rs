//! Placement explanations and simulations: requests and output.

use std::fmt::Write;

use proto::operator::v1 as wire;
use proto::operator::v1::placements_service_client::PlacementsServiceClient;
use proto::scheduler::v1 as scheduler;
use rpc::Channel;
use serde_json::{Value, json};
use tonic::{Code, Status};
use world::Wall;

use crate::request::PlacementsRequest;
use crate::table::{columns, span};

/// Sends the request and returns the response as text and as JSON.
pub(super) async fn ask(channel: Channel, request: PlacementsRequest, now: Wall) -> Result<(String, Value), Status> {
    let mut client = PlacementsServiceClient::new(channel);
    Ok(match request {
        PlacementsRequest::Why(server) => {
            let request = wire::ExplainPlacementRequest { server: server.clone() };
            match client.explain_placement(request).await {
                Ok(placement) => {
                    let placement = placement.into_inner();
                    (why(&placement, now), why_json(&placement))
                }
                Err(no_server) if no_server.code() == Code::NotFound => {
                    return why_other(&mut client, server).await?.ok_or(no_server);
                }
                Err(error) => return Err(error),
            }
        }
        PlacementsRequest::WhyNot { server, node } => {
            let request = wire::JudgePlacementRequest { server, node: node.clone() };
            let verdict = client.judge_placement(request).await?.into_inner();
            (why_not(&verdict, &node), why_not_json(&verdict))
        }
        PlacementsRequest::WhatIf(request) => {
            let count = request.count;
            let fit = client.simulate_placement(request).await?.into_inner().fit.unwrap_or_default();
            (what_if(&fit, count), what_if_json(&fit))
        }
        PlacementsRequest::Policies => {
            let response = client.list_policies(wire::ListPoliciesRequest {}).await?.into_inner();
            (policies(&response), policies_json(&response))
        }
        PlacementsRequest::Shadow => {
            let response = client.list_policies(wire::ListPoliciesRequest {}).await?.into_inner();
            (shadow(&response, now), policies_json(&response))
        }
    })
}

/// Explains a volume, or else a load balancer. `None`: there is neither.
async fn why_other(
    client: &mut PlacementsServiceClient<Channel>,
    wanted: String,
) -> Result<Option<(String, Value)>, Status> {
    if let Some(volume) = found(client.explain_volume(wire::ExplainVolumeRequest { volume: wanted.clone() }).await)? {
        return Ok(Some((why_volume(&volume), why_volume_json(&volume))));
    }
    let balancer = found(client.explain_balancer(wire::ExplainBalancerRequest { balancer: wanted }).await)?;
    Ok(balancer.map(|balancer| (why_balancer(&balancer), why_balancer_json(&balancer))))
}

/// The response, unless the resource is unknown.
fn found<T>(response: Result<tonic::Response<T>, Status>) -> Result<Option<T>, Status> {
    match response {
        Ok(response) => Ok(Some(response.into_inner())),
        Err(error) if error.code() == Code::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

fn or_dash(text: &str) -> &str {
    if text.is_empty() { "-" } else { text }
}

/// `a 1, b 2`.
fn amounts<'a, N: std::fmt::Display + 'a>(all: impl IntoIterator<Item = (&'a String, &'a N)>) -> String {
    let all = all.into_iter().map(|(name, amount)| format!("{name} {amount}"));
    all.collect::<Vec<_>>().join(", ")
}

/// Appends a labelled line, unless `text` is empty.
fn write_field(out: &mut String, name: &str, text: &str) {
    if !text.is_empty() {
        let _infallible = writeln!(out, "{name:<9}{text}");
    }
}

fn why(placement: &wire::ExplainPlacementResponse, now: Wall) -> String {
    let mut out = String::new();
    let mut line = |name: &str, text: &str| write_field(&mut out, name, text);
    line("server", &format!("{} {} {}", placement.id, placement.name, placement.status));
    line("node", or_dash(&placement.node));
    line("fault", &placement.fault);
    if !placement.queued_at.is_empty() {
        line("queued", &format!("its operation waits for its turn at the coordinator {}", placement.queued_at));
    }
    line("held by", &or_dash(&placement.holder).replace("work ", "operation "));
    if !placement.reservation.is_empty() {
        line("before", &format!("held by the reservation {}", placement.reservation));
    }
    for taken in &placement.taken {
        line("takes", &format!("{} of {}", amounts(&taken.amounts), taken.provider));
    }
    for port in &placement.ports {
        line("port", &format!("{} {} {}", port.id, port.mac, port.addresses.join(" ")));
    }
    line("needs", &placement.required_traits.join(" "));
    line("forbids", &placement.forbidden_traits.join(" "));
    placement.hints.iter().for_each(|hint| line("hint", hint));
    if placement.decisions.is_empty() {
        let all = if placement.silent.is_empty() { "no scheduler" } else { "no scheduler that answers" };
        let _infallible = writeln!(
            out,
            "\n{all} has a record of its placement decision: each retains its last 4096 decisions until it \
             stops; `mainstay trace {}` may show more",
            placement.id
        );
    }
    for decision in &placement.decisions {
        let age = span(now.apparent_since(Wall::from_micros(decision.at_us)).as_secs());
        let _infallible = writeln!(
            out,
            "\ndecided {age} ago by {}: {}\nas of revision {}, among {} hosts that could take it",
            decision.process, decision.policy, decision.revision, decision.weighed
        );
        out.push_str(&candidates(&decision.candidates));
        out.push_str(&refusals(&decision.refusals));
    }
    silent(&mut out, &placement.silent);
    out
}

fn why_volume(response: &wire::ExplainVolumeResponse) -> String {
    let mut out = String::new();
    let mut line = |name: &str, text: &str| write_field(&mut out, name, text);
    line(&response.kind, &format!("{} {} {} GiB", response.id, response.name, response.gib));
    line("project", &response.project);
    line("node", or_dash(&response.node));
    for taken in &response.taken {
        line("takes", &format!("{} of {}", amounts(&taken.amounts), taken.provider));
    }
    if !response.server.is_empty() {
        line("server", &format!("{} {} {}", response.server, response.server_name, response.phase));
    }
    if !response.work.is_empty() {
        line("doing", &format!("{}: `mainstay operation show {}` shows its progress", response.doing, response.id));
    }
    line("fault", &response.fault);
    response.reasons.iter().for_each(|reason| line("so", reason));
    out
}

fn why_balancer(response: &wire::ExplainBalancerResponse) -> String {
    let mut out = String::new();
    let mut line = |name: &str, text: &str| write_field(&mut out, name, text);
    line("balancer", &format!("{} {} {}", response.id, response.name.escape_debug(), response.status));
    line("project", &response.project);
    line("node", or_dash(&response.node));
    for port in &response.ports {
        line("port", &format!("{} {} {}", port.id, port.mac, port.addresses.join(" ")));
    }
    if !response.operation.is_empty() {
        line(
            "running",
            &format!("{}: `mainstay operation show {}` shows its progress", response.operation, response.id),
        );
    }
    line("fault", &response.fault);
    for node in &response.stale_nodes {
        let fix = format!("Reconnect {node}, or run `mainstay node fence {node}`");
        line("stale", &format!("{node} has not confirmed its removal, so no port is released. {fix}"));
    }
    out
}

/// A table of hosts with each weigher's score.
fn candidates(all: &[scheduler::Candidate]) -> String {
    let Some(first) = all.first() else { return String::new() };
    let heads = first.scores.iter().map(|score| format!("{} x{}", score.weigher.to_uppercase(), score.weight));
    let heads: Vec<String> = ["HOST".to_owned(), "TOTAL".to_owned()].into_iter().chain(heads).collect();
    let row = |one: &scheduler::Candidate| {
        let scores = one.scores.iter().map(|score| format!("{:.3}", score.score));
        [one.host.clone(), format!("{:.3}", one.total)].into_iter().chain(scores).collect()
    };
    let rows: Vec<Vec<String>> = all.iter().map(row).collect();
    columns(&heads.iter().map(String::as_str).collect::<Vec<_>>(), &rows)
}

fn refusals(all: &[scheduler::Refusal]) -> String {
    let line = |refusal: &scheduler::Refusal| {
        let more = if refusal.count as usize > refusal.hosts.len() { " …" } else { "" };
        format!("refused {} × {}: {}{more}\n", refusal.count, refusal.reason, refusal.hosts.join(" "))
    };
    all.iter().map(line).collect()
}

fn why_not(verdict: &wire::JudgePlacementResponse, node: &str) -> String {
    let wire::JudgePlacementResponse { name, id, node: now, judgement } = verdict;
    let judgement = judgement.clone().unwrap_or_default();
    let mut out = String::new();
    if now == node {
        let _infallible = writeln!(out, "{name} ({id}) is on {node}; for another server like it:");
    }
    if judgement.against.is_empty() {
        let _infallible = writeln!(out, "{node} could take {name} now. The policy is {}", judgement.policy);
    } else {
        let _infallible = writeln!(out, "{node} cannot take {name} now:");
        judgement.against.iter().for_each(|reason| {
            let _infallible = writeln!(out, "  {reason}");
        });
    }
    let own = judgement.candidate.into_iter().filter(|_| judgement.against.is_empty());
    let others = judgement.better.into_iter().filter(|other| other.host != node);
    let mut all: Vec<_> = own.chain(others).collect();
    all.sort_by(|one, other| other.total.total_cmp(&one.total));
    if all.iter().any(|one| one.host != node) {
        let _infallible = writeln!(out, "\nbest nodes for it:");
    }
    out.push_str(&candidates(&all));
    out
}

fn what_if(fit: &scheduler::SimulateResponse, count: u32) -> String {
    let placed: u32 = fit.placed.values().sum();
    let mut out = match placed {
        all if all == count => {
            format!("all {count} fit, on {} hosts. The policy is {}\n", fit.placed.len(), fit.policy)
        }
        some => format!("{some} of {count} fit, on {} hosts. The policy is {}\n", fit.placed.len(), fit.policy),
    };
    if !fit.refusals.is_empty() {
        out.push_str("\nno node for the next one:\n");
        out.push_str(&refusals(&fit.refusals));
    }
    let rows: Vec<Vec<String>> = fit.placed.iter().map(|(host, count)| vec![host.clone(), count.to_string()]).collect();
    if !rows.is_empty() {
        out.push('\n');
        out.push_str(&columns(&["HOST", "SERVERS"], &rows));
    }
    out
}

fn policies(response: &wire::ListPoliciesResponse) -> String {
    let mut out = String::new();
    for wire::SchedulerPolicy { process, policy } in &response.schedulers {
        let policy = policy.clone().unwrap_or_default();
        let _infallible = writeln!(
            out,
            "{process}: {}\n    {} decisions, {} hosts, revision {}",
            policy.policy, policy.decisions, policy.hosts, policy.revision
        );
        for (zone, policy) in &policy.zones {
            let _infallible = writeln!(out, "    for zone {zone}: {policy}");
        }
        if let Some(program) = &policy.program {
            let failures = match program.failures.is_empty() {
                true => "never failed".to_owned(),
                false => format!("failed: {}; last: {}", amounts(&program.failures), program.last_error),
            };
            let rest = if program.resting { "; it is not called during backoff" } else { "" };
            let _infallible = writeln!(
                out,
                "    the program at {} chose {} times, {failures}{rest}",
                program.address, program.answers
            );
        }
    }
    silent(&mut out, &response.silent);
    out
}

fn silent(out: &mut String, silent: &[String]) {
    for process in silent {
        let _infallible = writeln!(out, "no answer from {process}");
    }
}

fn shadow(response: &wire::ListPoliciesResponse, now: Wall) -> String {
    let mut out = String::new();
    let tried = response.schedulers.iter().filter_map(|one| Some((&one.process, one.policy.as_ref()?)));
    for (process, policy) in tried {
        let Some(shadow) = &policy.shadow else { continue };
        let share = |part: u64| format!("{:.1} %", part as f64 * 100.0 / shadow.compared.max(1) as f64);
        let _infallible = writeln!(
            out,
            "{process} tests {} in shadow mode\nagainst {}, for {}: {} decisions compared, {} skipped\n",
            shadow.policy,
            policy.policy,
            span(now.apparent_since(Wall::from_micros(shadow.since_us)).as_secs()),
            shadow.compared,
            shadow.skipped
        );
        let rows = [
            ["the same host".to_owned(), share(shadow.agreed)],
            ["another candidate of the real policy".to_owned(), share(shadow.among)],
            ["only one of them found a host".to_owned(), share(shadow.one_sided)],
            ["fullness of the chosen hosts".to_owned(), format!("{:.1} %", shadow.fullness * 100.0)],
            ["fullness of the hosts it would choose".to_owned(), format!("{:.1} %", shadow.shadow_fullness * 100.0)],
        ];
        out.push_str(&columns(&["", ""], &rows.map(Vec::from)));
        let difference = |one: &scheduler::Difference| {
            vec![uuid(&one.subject), or_dash(&one.chosen).to_owned(), or_dash(&one.preferred).to_owned()]
        };
        let rows: Vec<_> = shadow.differences.iter().take(10).map(difference).collect();
        if !rows.is_empty() {
            out.push('\n');
            out.push_str(&columns(&["SERVER", "CHOSEN", "IT WOULD HAVE CHOSEN"], &rows));
        }
    }
    if out.is_empty() {
        out.push_str(
            "no policy is in shadow mode: `mainstay config set scheduler.shadow \"pack=1, holes=0.2\"` tests one, without effect\n",
        );
    }
    silent(&mut out, &response.silent);
    out
}

fn uuid(bytes: &[u8]) -> String {
    world::ids::uuid::Uuid::from_slice(bytes).map(|id| id.to_string()).unwrap_or_default()
}

fn candidate_json(one: &scheduler::Candidate) -> Value {
    let score =
        |score: &scheduler::Score| (score.weigher.clone(), json!({ "weight": score.weight, "score": score.score }));
    let scores: serde_json::Map<String, Value> = one.scores.iter().map(score).collect();
    json!({ "host": one.host, "total": one.total, "scores": scores })
}

fn candidates_json(all: &[scheduler::Candidate]) -> Value {
    all.iter().map(candidate_json).collect()
}

fn refusals_json(all: &[scheduler::Refusal]) -> Value {
    let refusal = |one: &scheduler::Refusal| json!({ "reason": one.reason, "count": one.count, "hosts": one.hosts });
    all.iter().map(refusal).collect()
}

fn why_json(placement: &wire::ExplainPlacementResponse) -> Value {
    let taken = |one: &wire::Allocation| json!({ "provider": one.provider, "amounts": one.amounts });
    let port = |one: &wire::ServerPort| json!({ "id": one.id, "mac": one.mac, "addresses": one.addresses });
    let decision = |one: &scheduler::Decision| {
        json!({
            "at_us": one.at_us, "process": one.process, "policy": one.policy, "revision": one.revision,
            "weighed": one.weighed, "trace": hex::encode(&one.trace), "candidates": candidates_json(&one.candidates),
            "refusals": refusals_json(&one.refusals),
        })
    };
    json!({
        "id": placement.id, "name": placement.name, "status": placement.status, "node": placement.node, "holder": placement.holder,
        "fault": placement.fault, "reservation": placement.reservation, "taken": placement.taken.iter().map(taken).collect::<Vec<_>>(),
        "ports": placement.ports.iter().map(port).collect::<Vec<_>>(), "required_traits": placement.required_traits,
        "forbidden_traits": placement.forbidden_traits, "hints": placement.hints, "silent": placement.silent,
        "queued_at": placement.queued_at,
        "decisions": placement.decisions.iter().map(decision).collect::<Vec<_>>(),
    })
}

fn why_volume_json(response: &wire::ExplainVolumeResponse) -> Value {
    let taken = |one: &wire::Allocation| json!({ "provider": one.provider, "amounts": one.amounts });
    json!({
        "id": response.id, "name": response.name, "kind": response.kind, "gib": response.gib, "project": response.project,
        "node": response.node, "taken": response.taken.iter().map(taken).collect::<Vec<_>>(), "server": response.server,
        "phase": response.phase, "work": response.work, "doing": response.doing, "fault": response.fault, "reasons": response.reasons,
    })
}

fn why_balancer_json(response: &wire::ExplainBalancerResponse) -> Value {
    let port = |port: &wire::ServerPort| json!({ "id": port.id, "mac": port.mac, "addresses": port.addresses });
    json!({
        "id": response.id, "name": response.name, "kind": "load balancer", "status": response.status,
        "project": response.project, "node": response.node, "ports": response.ports.iter().map(port).collect::<Vec<_>>(),
        "operation": response.operation, "fault": response.fault, "stale_nodes": response.stale_nodes,
    })
}

fn why_not_json(verdict: &wire::JudgePlacementResponse) -> Value {
    let judgement = verdict.judgement.clone().unwrap_or_default();
    json!({
        "id": verdict.id, "name": verdict.name, "node": verdict.node, "against": judgement.against,
        "candidate": judgement.candidate.as_ref().map(candidate_json), "better": candidates_json(&judgement.better),
        "policy": judgement.policy, "revision": judgement.revision,
    })
}

fn what_if_json(fit: &scheduler::SimulateResponse) -> Value {
    json!({
        "fit": fit.placed.values().sum::<u32>(), "placed": fit.placed, "refusals": refusals_json(&fit.refusals),
        "policy": fit.policy, "revision": fit.revision,
    })
}

fn policies_json(response: &wire::ListPoliciesResponse) -> Value {
    let program = |one: &scheduler::Program| {
        json!({ "address": one.address, "answers": one.answers, "failures": one.failures, "resting": one.resting,
                "last_error": one.last_error })
    };
    let difference = |one: &scheduler::Difference| json!({ "server": uuid(&one.subject), "chosen": one.chosen, "preferred": one.preferred });
    let shadow = |one: &scheduler::Shadow| {
        json!({
            "policy": one.policy, "since_us": one.since_us, "compared": one.compared, "agreed": one.agreed,
            "among": one.among, "one_sided": one.one_sided, "fullness": one.fullness, "skipped": one.skipped,
            "shadow_fullness": one.shadow_fullness,
            "differences": one.differences.iter().map(difference).collect::<Vec<_>>(),
        })
    };
    let scheduler = |one: &wire::SchedulerPolicy| {
        let policy = one.policy.clone().unwrap_or_default();
        json!({
            "process": one.process, "policy": policy.policy, "zones": policy.zones, "decisions": policy.decisions,
            "hosts": policy.hosts, "revision": policy.revision, "program": policy.program.as_ref().map(program),
            "shadow": policy.shadow.as_ref().map(shadow),
        })
    };
    json!({ "schedulers": response.schedulers.iter().map(scheduler).collect::<Vec<_>>(), "silent": response.silent })
}
