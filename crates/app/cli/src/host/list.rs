//! `mainstay host list` and `show`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use daemon::process::etcd_voters;
use members::host::HostState;
use proto::join::v1::host_service_client::HostServiceClient;
use proto::join::v1::{Host, ListHostsRequest};
use serde_json::{Value, json};

use super::client::HostClient;
use super::{etcd, local, settings};
use crate::args::Output;
use crate::client::Cell;
use crate::{ask, stdout, table};

const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);
const HEADINGS: [&str; 6] = ["HOST", "ADDRESS", "STATE", "CONTROL", "NODE", "ETCD"];

/// The kind of etcd member at each address.
type EtcdMembers = BTreeMap<IpAddr, &'static str>;

pub fn list(output: Output) -> anyhow::Result<()> {
    let home = local::open_control_home()?;
    let hosts = HostClient::new(&home).list()?;
    print_hosts(&hosts, &etcd::describe_members(&home)?, output)
}

/// Takes etcd's members from the status, because only a control host can ask etcd.
pub fn list_remote(cell: &Cell, output: Output) -> anyhow::Result<()> {
    cell.run(async |connection| {
        let coordinator = connection.coordinator().await?;
        let mut client = HostServiceClient::new(coordinator.channel(ANSWER_WAIT_MAX));
        let hosts = coordinator.reply(client.list_hosts(ListHostsRequest {}).await)?.hosts;
        let status = Box::pin(ask::status::fetch_from(connection, &coordinator)).await?;
        let members = status.etcd_members.iter().filter_map(|member| {
            Some((etcd_voters::parse_url(&member.address)?.ip(), if member.learner { "learner" } else { "voter" }))
        });
        print_hosts(&hosts, &members.collect(), output)
    })
}

fn print_hosts(hosts: &[Host], members: &EtcdMembers, output: Output) -> anyhow::Result<()> {
    let rows: Vec<_> = hosts.iter().map(|host| render_row(host, members)).collect();
    stdout::print(
        output,
        &table::columns(&HEADINGS, &rows),
        &hosts.iter().map(|host| render_json(host, members)).collect(),
    )
}

pub fn show(name: &str, output: Output) -> anyhow::Result<()> {
    let home = local::open_control_home()?;
    let found = HostClient::new(&home).get(name)?;
    let host = found.host.unwrap_or_default();
    let saved = settings::unpack(&found.settings)?;
    let members = etcd::describe_members(&home)?;

    let mut text = table::columns(&HEADINGS, &[render_row(&host, &members)]);
    let mut value = render_json(&host, &members);
    let mut add_section = |key: &str, heading: &str, items: Vec<String>| {
        if !items.is_empty() {
            text.extend(["\n", heading, ":\n"]);
            // A node chooses these names, and must not control the operator's terminal.
            text.extend(items.iter().map(|item| format!("  {}\n", item.escape_debug())));
        }
        value[key] = json!(items);
    };
    add_section("files", "Saved files", saved.files.into_iter().map(|file| file.path).collect());
    add_section("units", "Enabled units", saved.units);
    add_section("omitted", "Not saved (too large, a link or a key)", saved.omitted);
    stdout::print(output, &text, &value)
}

fn find_member(host: &Host, members: &EtcdMembers) -> Option<&'static str> {
    // A removed host's address may be another's by now.
    members.get(&host.address.parse().ok()?).copied().filter(|_| host.state != HostState::Removed.as_str())
}

fn render_row(host: &Host, members: &EtcdMembers) -> Vec<String> {
    let describe = |process: &str, is_alive: bool| match process {
        "" => "-".to_owned(),
        _ if is_alive || host.state != HostState::Joined.as_str() => process.to_owned(),
        _ => format!("{process} (down)"),
    };
    vec![
        host.name.clone(),
        if host.address.is_empty() { "-".to_owned() } else { host.address.clone() },
        host.state.clone(),
        describe(&host.control, host.is_control_alive),
        describe(&host.node, host.is_node_alive),
        find_member(host, members).unwrap_or("-").to_owned(),
    ]
}

fn render_json(host: &Host, members: &EtcdMembers) -> Value {
    let describe =
        |process: &str, is_alive: bool| (!process.is_empty()).then(|| json!({ "name": process, "up": is_alive }));
    json!({
        "name": host.name,
        "address": Some(&host.address).filter(|address| !address.is_empty()),
        "state": host.state,
        "control": describe(&host.control, host.is_control_alive),
        "node": describe(&host.node, host.is_node_alive),
        "etcd": find_member(host, members),
    })
}
