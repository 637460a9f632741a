//! Checks after healing: the API and the nodes have everything that was acknowledged, and nothing else.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;

use super::Tenants;
use super::event_log::EventLog;
use super::testbed::Testbed;
use crate::records::Records;
use crate::until;
use crate::workload::Tenant;

/// Longer than one attempt of an operation (60 s) plus the longest backoff (30 s on a node).
const SETTLES_WITHIN: Duration = Duration::from_secs(150);
/// Tables that must have no records of deleted servers.
const TABLES: [&str; 6] = ["bin/entry/", "w/", "p/claim/", "port/", "srv/server/", "srv/user-data/"];

/// Heals the cell, waits until it is idle, and checks it against the tenants' records. Returns server counts by state.
pub(super) fn verify(testbed: &mut Testbed<'_>, tenants: &Tenants, event_log: &EventLog) -> BTreeMap<String, usize> {
    testbed.heal();
    let all: Vec<Vec<Value>> = until("every operation finishes and every server settles", SETTLES_WITHIN, || {
        let operations = testbed.cell.try_operator(&["work", "list"])?;
        let all = tenants.iter().map(settled).collect::<Result<Vec<_>, _>>()?;
        if operations == Value::Array(Vec::new()) { Ok(all) } else { Err(operations.to_string()) }
    });
    event_log.note("storm", "every operation has finished, every server has settled");
    testbed.assert_guests_unique();
    let mut violations = Vec::new();
    let mut found: BTreeMap<String, usize> = BTreeMap::new();
    let everything: Vec<Value> = all.concat();
    let guests = testbed.guests(&everything);
    for (tenant, servers) in tenants.iter().zip(&all) {
        violations.extend(tenant.check_final_list(servers));
        for server in servers {
            let status = text(server, "status");
            violations.extend(node_mismatch(server, guests.get(text(server, "id"))));
            let label = match server["fault"]["details"].as_str() {
                Some(reason) if status == "ERROR" => format!("{status}: {reason:.60}"),
                _ => status.to_owned(),
            };
            *found.entry(label).or_default() += 1;
        }
        let limits = tenant.client().get("/compute/v2.1/limits").is(200).body;
        let used = &limits["limits"]["absolute"]["totalInstancesUsed"];
        if used != servers.len() {
            violations.push(format!(
                "the quota of {} counts {used} of {} servers",
                tenant.client().project,
                servers.len()
            ));
        }
    }
    let bystanders = testbed.admin.servers();
    let ids: BTreeSet<&str> = everything.iter().chain(&bystanders).map(|server| text(server, "id")).collect();
    violations.extend(
        guests
            .keys()
            .filter(|guest| !ids.contains(guest.as_str()))
            .map(|guest| format!("{guest} belongs to no server")),
    );
    assert!(violations.is_empty(), "after the storm: {violations:#?}");
    testbed.cell.audits_clean(SETTLES_WITHIN);
    event_log.note("storm", "all acknowledged requests took effect, servers and guests agree, the audit is clean");
    found
}

/// All servers of a tenant, if none has a task in progress or a pending deletion.
fn settled(tenant: &Tenant) -> Result<Vec<Value>, String> {
    let answer = tenant.client().ask("GET", "/compute/v2.1/servers/detail", None)?;
    let servers = answer.body["servers"].as_array().cloned().ok_or_else(|| answer.body.to_string())?;
    let open = servers.iter().find(|server| {
        let well = matches!(text(server, "status"), "ACTIVE" | "SHUTOFF" | "PAUSED");
        let failed = text(server, "status") == "ERROR" && server["fault"]["message"].is_string();
        !(well || failed) || !server["OS-EXT-STS:task_state"].is_null()
    });
    open.map_or_else(|| Ok(servers.clone()), |open| Err(open.to_string()))
}

/// A mismatch between the API's view of a server and its node's. `guest` is the state and the node.
fn node_mismatch(server: &Value, guest: Option<&(String, String)>) -> Option<String> {
    let wanted = match text(server, "status") {
        "ACTIVE" => Some("running"),
        "PAUSED" => Some("paused"),
        "SHUTOFF" => Some("stopped"),
        // A failed boot leaves no guest.
        _ => None,
    };
    let host = text(server, "OS-EXT-SRV-ATTR:host");
    let agrees = match (wanted, guest) {
        (Some(wanted), Some((state, node))) => wanted == state && host == node,
        (None, None) => true,
        (Some(_), None) | (None, Some(_)) => false,
    };
    (!agrees).then(|| format!("the node has {guest:?} and the API says {server}"))
}

/// Deletes everything and checks that the cell is back in its initial state.
pub(super) fn leave_nothing(testbed: &mut Testbed<'_>, tenants: &Tenants, before: &Records, event_log: &EventLog) {
    testbed.dismiss_bystander();
    for tenant in tenants {
        let servers = tenant.client().servers();
        servers.iter().for_each(|server| {
            drop(tenant.client().delete(&format!("/compute/v2.1/servers/{}", text(server, "id"))).is(204));
        });
        drop(testbed.admin.delete(&format!("/compute/v2.1/os-quota-sets/{}", tenant.client().project)).is(202));
    }
    for tenant in tenants {
        until("all servers are gone", SETTLES_WITHIN, || {
            let left = tenant.client().servers();
            if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
        });
    }
    testbed.is_empty();
    testbed.cell.audits_clean(SETTLES_WITHIN);
    let after = testbed.stopped();
    assert_eq!(after.nonzero_counters(&[""]), before.nonzero_counters(&[""]), "counters");
    for table in TABLES {
        assert_eq!(after.under(table), before.under(table), "records of deleted servers");
    }
    event_log.note("storm", "everything was deleted, and nothing is left");
}

fn text<'a>(value: &'a Value, field: &str) -> &'a str {
    value[field].as_str().unwrap_or_default()
}
