//! `mainstay host add`: prepares the cell for new hosts, and prints the line that each of them runs.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::ensure;
use daemon::home::Home;
use members::host::HostState;
use pki::Role;
use proto::join::v1::{Host, HostSettings, HostToken};
use serde_json::{Value, json};

use super::client::HostClient;
use super::local::{self, LocalHost, report};
use super::settings::{self, Scope};
use super::{etcd, registration, token, units, virtual_ip};
use crate::args::Output;
use crate::args::host::{AddArgs, HostRole};
use crate::stdout;

/// The control hosts that a token names. One that answers is enough.
const ADDRESSES_MAX: usize = 3;

pub fn run(args: &AddArgs, output: Output) -> anyhow::Result<()> {
    let home = local::open_control_home()?;
    let _lock = local::lock()?;
    let own = LocalHost::read()?;
    ensure!(
        !own.address.is_loopback(),
        "other hosts cannot reach this one at {}: stop its services, and run `mainstay host setup --address IP`",
        own.address
    );
    ensure!(!args.names.contains(&own.name), "{} is this host: name the new ones", own.name);
    // After an interrupted conversion, the service may still be copying the store.
    units::start(units::CONTROL)?;
    let known = HostClient::new(&home).list()?;
    let mut seen = BTreeSet::new();
    let names = args.names.iter().filter(|name| seen.insert(*name));
    let planned = names.map(|name| plan_host(name, args.role, known.iter().find(|host| host.name == *name)));
    let planned = planned.collect::<Result<Vec<Host>, _>>()?;
    if !known.iter().any(|host| host.name == own.name) {
        report("saving this host's settings in the cell");
        own.write(None)?;
        registration::register(&home, &own)?;
        registration::complete(&home, &own)?;
    }
    if planned.iter().any(|host| !host.control.is_empty()) {
        etcd::convert(&own)?;
    }

    // The conversion has changed the home.
    let inviter = Inviter { home: local::open_control_home()?, own, known, args };
    let lan = crate::lan::find_common_interface(&(&inviter.home).into())?;
    let mut text = String::new();
    let mut values = Vec::new();
    for host in &planned {
        report(&format!("creating the token of {}", host.name));
        inviter.store_host(host)?;
        let token = token::encode(&inviter.create_token(host)?);
        let options = match lan.as_ref().filter(|_| !host.node.is_empty()) {
            Some(interface) => format!("--allow-network-changes --lan {interface} "),
            None if daemon::lan::change::is_allowed() => "--allow-network-changes ".to_owned(),
            None => String::new(),
        };
        let storage = if daemon::ceph::monitor::exists() && !host.node.is_empty() { "--storage " } else { "" };
        let command = format!("mainstay host join --name {} {storage}{options}{token}", host.name);
        text.extend([&command, "\n"]);
        values.push(json!({ "name": host.name, "token": token, "command": command }));
    }
    report(&format!(
        "Run each line as root on the host that it names, within {}:",
        world::duration::describe(args.ttl)
    ));
    stdout::print(output, &text, &Value::Array(values))
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum AddError {
    #[error(
        "host {0} has joined already. To replace it, run `mainstay host remove {0}` first, with --powered-off if it is dead"
    )]
    AlreadyJoined(String),
    #[error("host {0} has a process that this role lacks: run `mainstay host remove {0}` first")]
    LosesProcess(String),
}

/// Returns the record of the new host. `known` is that of its predecessor, or its own if it gains a role.
fn plan_host(name: &str, role: Option<HostRole>, known: Option<&Host>) -> Result<Host, AddError> {
    let role = role.unwrap_or(match known {
        // A node never receives the CA key without an explicit --role.
        Some(known) if known.control.is_empty() && !known.node.is_empty() => HostRole::Node,
        Some(known) if known.node.is_empty() => HostRole::ControlOnly,
        Some(_) | None => HostRole::Control,
    });
    let mut host = Host { name: name.to_owned(), state: HostState::Invited.as_str().to_owned(), ..Host::default() };
    if role != HostRole::Node {
        name.clone_into(&mut host.control);
    }
    if role != HostRole::ControlOnly {
        // Aggregates, fence devices and configuration refer to the node by its name.
        known
            .map(|known| known.node.as_str())
            .filter(|node| !node.is_empty())
            .unwrap_or(name)
            .clone_into(&mut host.node);
    }
    // A host with an address has begun to join, so its processes may be members.
    let Some(known) = known.filter(|known| known.state != HostState::Removed.as_str() && !known.address.is_empty())
    else {
        return Ok(host);
    };
    let has_same_role = known.control.is_empty() == host.control.is_empty() && known.node == host.node;
    if has_same_role && known.state == HostState::Joined.as_str() {
        return Err(AddError::AlreadyJoined(host.name));
    }
    let is_lost = |before: &str, after: &str| !before.is_empty() && before != after;
    if is_lost(&known.control, &host.control) || is_lost(&known.node, &host.node) {
        return Err(AddError::LosesProcess(host.name));
    }
    Ok(Host { address: known.address.clone(), ..host })
}

/// Returns the settings for `host`: those of its predecessor, and the `shared` ones of this control host that they lack.
fn merge_settings(host: &Host, mut saved: HostSettings, shared: HostSettings) -> HostSettings {
    if !saved.files.iter().any(|file| settings::classify(file) == Scope::ControlHosts) && !host.control.is_empty() {
        saved.address = shared.address;
    }
    for file in shared.files {
        if settings::classify(&file) != Scope::OneNode && !saved.files.iter().any(|own| own.path == file.path) {
            saved.files.push(file);
        }
    }
    saved.files.retain(|file| match settings::classify(file) {
        Scope::ControlHosts => !host.control.is_empty(),
        Scope::OneNode | Scope::AllNodes => !host.node.is_empty(),
    });
    saved
}

/// The control host that runs this command.
struct Inviter<'a> {
    home: Home,
    own: LocalHost,
    known: Vec<Host>,
    args: &'a AddArgs,
}

impl Inviter<'_> {
    fn store_host(&self, host: &Host) -> anyhow::Result<()> {
        let client = HostClient::new(&self.home);
        let mut saved = HostSettings::default();
        if !self.args.fresh && self.known.iter().any(|known| known.name == host.name) {
            let found = client.get(&host.name)?;
            saved = settings::unpack(&found.settings)?;
            saved.files.retain(|file| !found.is_saved_by_node || settings::classify(file) != Scope::ControlHosts);
        }
        let mut merged = merge_settings(host, saved, settings::collect(Path::new("/"), self.own.address)?);
        client.put(host.clone(), Some(settings::pack(&mut merged)?))
    }

    fn create_token(&self, host: &Host) -> anyhow::Result<HostToken> {
        let client = HostClient::new(&self.home);
        let others = self
            .known
            .iter()
            .filter(|other| other.is_control_alive && ![&self.own.name, &host.name].contains(&&other.name));
        let addresses = [self.own.address.to_string()].into_iter().chain(others.map(|other| other.address.clone()));
        let mut token = HostToken {
            name: host.name.clone(),
            node: host.node.clone(),
            cell: self.home.cell.name.clone(),
            addresses: addresses.take(ADDRESSES_MAX).collect(),
            ..HostToken::default()
        };
        if !host.control.is_empty() {
            let invite = client.create_token(Role::Control, &host.control, self.args.ttl)?;
            token.authority = invite.authority.to_vec().into();
            token.control_secret = invite.secret.to_vec().into();
            token.manages_etcd = etcd::is_managed(&self.home);
            token.virtual_ip = virtual_ip::read(&self.home)?.map(|address| address.to_string()).unwrap_or_default();
        }
        if !host.node.is_empty() {
            let invite = client.create_token(Role::Agent, &host.node, self.args.ttl)?;
            token.authority = invite.authority.to_vec().into();
            token.node_secret = invite.secret.to_vec().into();
        }
        Ok(token)
    }
}

#[cfg(test)]
mod tests {
    use proto::join::v1::HostFile;

    use super::*;

    fn describe(control: &str, state: HostState) -> Host {
        Host {
            name: "c1".into(),
            address: "10.0.0.1".into(),
            control: control.into(),
            node: "node-1".into(),
            state: state.as_str().into(),
            ..Host::default()
        }
    }

    #[test]
    fn replacement_retains_role_and_node_name() {
        let control = plan_host("c1", None, Some(&describe("main", HostState::Removed))).unwrap();
        assert_eq!(control, Host { address: String::new(), ..describe("c1", HostState::Invited) });
        assert_eq!(plan_host("c1", None, Some(&describe("", HostState::Removed))).unwrap().control, "");
    }

    #[test]
    fn joined_host_can_only_gain_a_role() {
        let node = describe("", HostState::Joined);
        assert_eq!(plan_host("c1", None, Some(&node)), Err(AddError::AlreadyJoined("c1".into())));
        assert_eq!(plan_host("c1", Some(HostRole::ControlOnly), Some(&node)), Err(AddError::LosesProcess("c1".into())));
        assert_eq!(plan_host("c1", Some(HostRole::Control), Some(&node)), Ok(describe("c1", HostState::Invited)));
    }

    #[test]
    fn new_host_gets_only_shared_files_of_its_role() {
        let paths = ["/etc/mainstay/agent.env", "/etc/mainstay/secure-boot-vars.fd", "/var/lib/mainstay/fence/n1"];
        let files = paths.map(|path| HostFile { path: path.into(), ..HostFile::default() }).to_vec();
        let all = HostSettings { files: files.clone(), ..HostSettings::default() };
        let merge = |control: &str, saved: HostSettings| {
            merge_settings(&describe(control, HostState::Invited), saved, all.clone()).files
        };
        assert_eq!(merge("c1", HostSettings::default()), files[1..]);
        assert_eq!(merge("", HostSettings::default()), files[1..2]);
        assert_eq!(merge("", all.clone()), files[..2]);
    }
}
