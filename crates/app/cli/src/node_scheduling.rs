//! `mainstay node disable` and `enable`: the same requests as `openstack compute service set`.

use anyhow::{Context, ensure};
use serde_json::json;
use telemetry::problems::printable;
use ureq::http::Method;

use super::args::{ClientArgs, DisableArgs, EnableArgs};
use super::stdout;
use super::up::api::{AdminAccess, Service};

/// `mainstay node disable`.
pub fn disable(client: &ClientArgs, args: &DisableArgs) -> anyhow::Result<()> {
    let reason = args.reason.as_deref().filter(|reason| !reason.trim().is_empty());
    update_service(client, &args.target, if reason.is_some() { "disable-log-reason" } else { "disable" }, reason)
}

/// `mainstay node enable`.
pub fn enable(client: &ClientArgs, args: &EnableArgs) -> anyhow::Result<()> {
    update_service(client, args, "enable", None)
}

fn update_service(client: &ClientArgs, args: &EnableArgs, action: &str, reason: Option<&str>) -> anyhow::Result<()> {
    let node = &args.node;
    let api = AdminAccess::select(client, args.openrc.as_deref())?.log_in()?;
    let body = json!({ "host": node, "binary": "nova-compute", "disabled_reason": reason });
    let response = api.call(Method::PUT, Service::Compute, &format!("/os-services/{action}"), Some(&body))?;
    ensure!(response.status != 404, "there is no node {node:?}: `mainstay node list` names them");
    let response = response.into_result().with_context(|| format!("cannot update the node {node}"))?;
    // The response decides the output: a node that fails its self-check stays disabled.
    let is_enabled = response["service"]["status"] == "enabled";
    let reason = response["service"]["disabled_reason"].as_str();
    let text = if is_enabled {
        format!("{node} is enabled\n")
    } else {
        let reason = printable(reason.unwrap_or("no reason given"));
        format!("{node} is disabled ({reason}). Its servers stay there; `mainstay node drain {node}` migrates them\n")
    };
    stdout::print(client.output, &text, &json!({ "name": node, "enabled": is_enabled, "reason": reason }))
}
