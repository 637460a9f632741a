//! `mainstay host setup`: runs a cell on this host as services. The cell is new, adopted from `up`, or already installed.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use daemon::home::{Home, HomeOptions, INSTALLED};
use daemon::process::join::host_check::JOIN_PORT;
use pki::Role;
use serde_json::json;
use world::World;
use world::os::OsHost;

use super::adopt::{self, Adoption};
use super::client::HostClient;
use super::local::{self, LocalHost, NODE_HOME, report};
use super::preflight::{self, Preflight};
use super::{etcd, registration, units, virtual_ip};
use crate::args::Output;
use crate::args::host::SetupArgs;
use crate::join::{JoinPlan, join_home};
use crate::{init, stdout};

/// The token of this host's own node is used at once.
const TOKEN_TTL: Duration = Duration::from_secs(600);

pub fn run(args: &SetupArgs, output: Output) -> anyhow::Result<()> {
    let SetUpHost { home, host, node } = set_up(args)?;
    print_result(output, &home, &host, node.as_deref())
}

pub struct SetUpHost {
    pub home: Home,
    pub host: LocalHost,
    node: Option<String>,
}

pub fn set_up(args: &SetupArgs) -> anyhow::Result<SetUpHost> {
    units::check_installed()?;
    let _lock = local::lock()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let world = OsHost::world(runtime.handle().clone(), &Path::new(INSTALLED).join("run"));

    report("checking programs, ports, clock and MTU");
    let host = choose_host(args)?;
    let adoption = adopt::find(args.from.as_deref())?;
    let cell_name = args.cell.as_deref().map(|name| name.trim_end_matches('.').to_ascii_lowercase());
    check_cell(args, cell_name.as_deref(), adoption.is_some())?;
    check_machine(&world, args, &host, adoption.is_some())?;
    // The host has lost its settings, and must fetch them before it saves any.
    if local::read_name()?.is_none() && registration::is_complete() {
        registration::reopen()?;
    }
    host.write(None)?;
    if args.machine.allow_network_changes {
        units::enable(daemon::lan::change::UNIT)?;
    }

    if let Some(adoption) = &adoption {
        adoption.move_home(&host)?;
    } else if let Some(mut home) = local::find_home(INSTALLED)? {
        // The home was restored from the backup of another host, whose successor needs that name.
        if home.cell.process_name.as_ref().is_some_and(|name| *name != host.name) {
            units::stop(units::CONTROL)?;
            home.reset_process_name()?;
        }
        etcd::resume(&world, &home, &host)?;
    } else {
        report("creating the cell");
        let options = HomeOptions { name: cell_name, process_name: Some(host.name.clone()), ..HomeOptions::default() };
        let home = Home::open_or_create(&world, Path::new(INSTALLED), &options)?;
        daemon::home::clock::confirm(&world, &home)?;
    }
    report("starting the control service");
    units::enable(units::CONTROL)?;
    units::start(units::CONTROL)?;

    let home = local::open_control_home()?;
    etcd::update_address(&home, &host)?;
    let node = local::find_node_name()?.or_else(|| adoption.as_ref().map(Adoption::node_name));
    let node = node.or(resume_record(&home, &host)?);
    // A repeated command does not turn a finished control-only host into a node.
    let node = node.or_else(|| (!registration::is_complete()).then(|| host.name.clone())).filter(|_| !args.no_node);
    if let Some(node) = &node {
        remove_lost_node(&home, node, args.replace_node)?;
        start_node(&home, &host, node)?;
    }
    if let Some(adoption) = &adoption {
        adoption.finish(&home)?;
    }
    report("saving this host's settings in the cell");
    registration::register(&home, &host)?;
    registration::wait_until_connected(&home, &host)?;
    registration::complete(&home, &host)?;
    if let Some(address) = args.virtual_ip {
        report("configuring the virtual IP");
        virtual_ip::configure(&home, address)?;
    }
    Ok(SetUpHost { home, host, node })
}

fn choose_host(args: &SetupArgs) -> anyhow::Result<LocalHost> {
    let configured = local::read_name()?;
    let name = args.name.clone().or_else(|| configured.clone()).map_or_else(local::read_hostname, Ok)?;
    if let Some(configured) = configured.filter(|_| registration::is_complete()) {
        ensure!(configured == name, "this host is set up as {configured}, and cannot be renamed: leave --name out");
    }
    Ok(LocalHost { name, address: local::choose_address(args.machine.address, args.virtual_ip)? })
}

/// Checks that the options fit the cell which this machine already has.
fn check_cell(args: &SetupArgs, name: Option<&str>, is_adopting: bool) -> anyhow::Result<()> {
    ensure!(!(is_adopting && args.no_node), "the cell of `mainstay up` has its node on this host: leave --no-node out");
    let installed = local::find_home(INSTALLED)?;
    if let Some(node) = local::find_home(NODE_HOME)?.filter(|_| !is_adopting) {
        ensure!(
            installed.as_ref().is_some_and(|control| control.cell_id() == node.cell_id()),
            "this host is a node of the cell {}. To make it a control host, run `mainstay host add NAME --role control` on one. \
             For a new cell, stop mainstay-agent and move {NODE_HOME} away",
            node.cell.name
        );
    }
    let Some(name) = name else { return Ok(()) };
    init::check_name(name)?;
    let is_possible = installed.map_or(!is_adopting, |home| home.cell.name == name);
    ensure!(is_possible, "this host already has a cell, whose name cannot change to {name}: leave --cell out");
    Ok(())
}

fn check_machine(world: &World, args: &SetupArgs, host: &LocalHost, is_adopting: bool) -> anyhow::Result<()> {
    let mut checks = Preflight::new(host, &args.machine.skip_check);
    checks.check_ports(if is_adopting { &preflight::CONTROL_WITHOUT_API } else { &preflight::CONTROL });
    if !registration::is_complete() {
        checks.check_own_clock(world.wall());
        checks.check_mtu(preflight::MTU_MIN)?;
        if !args.no_node {
            checks.check_node_programs();
            checks.check_ports(&preflight::AGENT);
        }
    }
    if let Some(address) = args.virtual_ip {
        // A stopped cell cannot be asked, and another of its hosts may hold the address.
        let is_new = local::find_home(INSTALLED)?.is_none_or(|home| {
            units::is_active(units::CONTROL) && virtual_ip::read(&home).is_ok_and(|current| current != Some(address))
        });
        checks.require(virtual_ip::check(address, host, is_new));
    }
    checks.finish()
}

/// Registers the host. A restored cell already knows it, and has its settings and the name of its node, which is returned.
fn resume_record(home: &Home, host: &LocalHost) -> anyhow::Result<Option<String>> {
    registration::register(home, host)?;
    if !registration::is_complete() && registration::restore_settings(home, host)? {
        report("restarting the control service with the restored settings");
        units::restart(units::CONTROL)?;
    }
    let record = HostClient::new(home).get(&host.name)?.host;
    Ok(record.map(|record| record.node).filter(|node| !node.is_empty()))
}

/// Removes this host's node from a restored cell, if the node's home is lost.
fn remove_lost_node(home: &Home, name: &str, is_confirmed: bool) -> anyhow::Result<()> {
    let client = HostClient::new(home);
    if Path::new(NODE_HOME).join(format!("pki/agent-{name}.key")).exists() || !client.is_member(Role::Agent, name)? {
        return Ok(());
    }
    ensure!(
        is_confirmed,
        "the control service runs, but {NODE_HOME} lacks the node {name}. Mount that directory, or add --replace-node if its \
         disks are lost and its old machine is off"
    );
    report(&format!("removing the lost node {name}"));
    super::remove::evacuate(&client, name)?;
    client.remove_process(Role::Agent, name, true)
}

fn start_node(home: &Home, host: &LocalHost, name: &str) -> anyhow::Result<()> {
    host.write(Some(name))?;
    if local::find_node_name()?.is_none() {
        report(&format!("joining the node {name}"));
        let invite = HostClient::new(home).create_token(Role::Agent, name, TOKEN_TTL)?;
        let at = vec![SocketAddr::new(host.address, JOIN_PORT).to_string()];
        let plan = JoinPlan { home: NODE_HOME.into(), invite, role: Role::Agent, name: name.to_owned(), at };
        join_home(&plan).context("the control service runs, but this host's node has not joined")?;
    }
    report("starting the agent");
    units::enable(units::AGENT)?;
    units::start(units::AGENT)
}

fn print_result(output: Output, home: &Home, host: &LocalHost, node: Option<&str>) -> anyhow::Result<()> {
    let cell = &home.cell.name;
    let clouds = home.path("clouds.yaml").display().to_string();
    let text = format!(
        "{} at {} runs the cell {cell}.\n\
         The cell, for the `openstack` client:\n    export OS_CLIENT_CONFIG_FILE={clouds} OS_CLOUD=mainstay\n\
         The cell in a browser:\n    mainstay console login\n\
         To add hosts:\n    mainstay host add NAME...\n",
        host.name, host.address
    );
    let value =
        json!({ "cell": cell, "name": host.name, "address": host.address, "node": node, "clouds_yaml": clouds });
    stdout::print(output, &text, &value)
}
