//! `mainstay host list` and `show`.

use std::collections::BTreeMap;
use std::net::IpAddr;

use members::host::HostState;
use proto::join::v1::Host;
use serde_json::{Value, json};

use super::client::HostClient;
use super::{etcd, local, settings};
use crate::cli::args::Output;
use crate::cli::{stdout, table};

const HEADINGS: [&str; 6] = ["HOST", "ADDRESS", "STATE", "CONTROL", "NODE", "ETCD"];

/// The kind of etcd member at each address.
type EtcdMembers = BTreeMap<IpAddr, &'static str>;

pub fn list(output: Output) -> anyhow::Result<()> {
    let home = local::open_control_home()?;
    let hosts = HostClient::new(&home).list()?;
    let members = etcd::describe_members(&home)?;
    let rows: Vec<_> = hosts.iter().map(|host| render_row(host, &members)).collect();
    stdout::print(
        output,
        &table::columns(&HEADINGS, &rows),
        &hosts.iter().map(|host| render_json(host, &members)).collect(),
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
