//! The plan of a drain or a fence, as text and as JSON.

use proto::maintenance::v1::PlanResponse;
use serde_json::{Value, json};

use crate::table::tabulate;

/// The resources that are on the node.
pub(super) fn list_resources(plan: &PlanResponse) -> String {
    let escape = |name: &str| name.escape_debug().to_string();
    let servers = plan
        .servers
        .iter()
        .map(|it| vec![it.server.clone(), escape(&it.name), it.fate.clone(), it.destination.clone(), it.why.clone()]);
    let volumes = plan
        .volumes
        .iter()
        .map(|it| vec![it.id.clone(), escape(&it.name), it.kind.clone(), it.plan.clone(), it.why.clone()]);
    let balancers =
        plan.balancers.iter().map(|it| vec![it.id.clone(), escape(&it.name), it.plan.clone(), it.why.clone()]);
    tabulate(&["SERVER", "NAME", "PLAN", "DESTINATION", "WHY"], servers)
        + &tabulate(&["VOLUME", "NAME", "KIND", "PLAN", "WHY"], volumes)
        + &tabulate(&["LOAD BALANCER", "NAME", "PLAN", "WHY"], balancers)
}

pub(super) fn list_fence_devices(plan: &PlanResponse) -> String {
    let labels = ["fence devices"].into_iter().chain(std::iter::repeat("if that fails"));
    let levels = labels.zip(&plan.fence_levels).map(|(label, devices)| format!("{label}: {devices}\n"));
    levels.chain(plan.fence_problems.iter().map(|problem| format!("problem: {problem}\n"))).collect()
}

/// The servers and disks that stay on `node`.
pub(super) fn list_warnings(node: &str, plan: &PlanResponse) -> String {
    let mut text = String::new();
    let stranded = plan.servers.iter().filter(|server| server.fate == "stays").count();
    if stranded > 0 {
        text += &format!("warning: {stranded} of {} servers cannot migrate\n", plan.servers.len());
    }
    for server in &plan.unconfirmed_servers {
        text += &format!("the resize or migration of server {server} is not confirmed, and its revert needs {node}\n");
    }
    if plan.bin_entries > 0 {
        text += &format!(
            "the disks of deleted servers and volumes ({}, {} GiB) stay in the recycle bin on {node}, and an undo needs \
             this node: `mainstay bin list --node {node}`\n",
            plan.bin_entries, plan.bin_gib
        );
    }
    text
}

pub(super) fn describe_progress(plan: &PlanResponse, is_powered_off: bool) -> String {
    // The cell reports a wait for the fence program until the fence is recorded, even if no program runs.
    if !plan.waits_for.is_empty() && !is_powered_off {
        return format!("waiting for {}\n", plan.waits_for);
    }
    let servers = plan.servers.iter().map(|it| &it.fate);
    let all = servers.chain(plan.volumes.iter().map(|it| &it.plan)).chain(plan.balancers.iter().map(|it| &it.plan));
    format!("{} still to migrate\n", all.filter(|it| *it != "stays" && *it != "with-server").count())
}

pub(super) fn to_json(plan: &PlanResponse) -> Value {
    let servers = plan.servers.iter().map(
        |it| json!({ "id": it.server, "name": it.name, "plan": it.fate, "destination": it.destination, "why": it.why }),
    );
    let volumes = plan
        .volumes
        .iter()
        .map(|it| json!({ "id": it.id, "name": it.name, "kind": it.kind, "plan": it.plan, "why": it.why }));
    let balancers =
        plan.balancers.iter().map(|it| json!({ "id": it.id, "name": it.name, "plan": it.plan, "why": it.why }));
    json!({
        "load_balancers": Vec::from_iter(balancers), "volumes": Vec::from_iter(volumes), "servers": Vec::from_iter(servers),
        "revision": plan.revision, "under_way": plan.is_under_way, "waits_for": plan.waits_for,
        "bin_entries": plan.bin_entries, "bin_gib": plan.bin_gib, "unconfirmed_servers": plan.unconfirmed_servers,
        "fence_levels": plan.fence_levels, "fence_problems": plan.fence_problems,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn powered_off_node_awaits_no_fence_program() {
        let plan =
            PlanResponse { waits_for: "the fence program".into(), servers: vec![<_>::default()], ..<_>::default() };
        assert_eq!(describe_progress(&plan, false), "waiting for the fence program\n");
        assert_eq!(describe_progress(&plan, true), "1 still to migrate\n");
    }
}
