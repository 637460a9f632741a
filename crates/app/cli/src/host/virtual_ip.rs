//! `--virtual-ip`: checks the address, and stores it in the cell's configuration. Each control process then acts on its own.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use config::keys::API_VIRTUAL_IP;
use config::value::parse_unicast_address;
use daemon::home::Home;
use daemon::process::virtual_ip::messages::{HELPER_DIR, HelperState};
use daemon::process::virtual_ip::{keepalived, link};
use telemetry::problems::ProblemKind;
use world::os::OsHost;

use super::local::LocalHost;
use crate::client::Cell;
use crate::{ask, cell_config};

const READY_WAIT_MAX: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Checks that this host can hold the address. One that `is_new` to the cell must also be unused.
pub fn check(address: IpAddr, host: &LocalHost, is_new: bool) -> anyhow::Result<()> {
    check_locally(address.to_canonical(), is_new)
        .with_context(|| format!("{} cannot hold the virtual IP {address}", host.name))
}

fn check_locally(address: IpAddr, is_new: bool) -> anyhow::Result<()> {
    let is_unicast = parse_unicast_address(&address.to_string()).is_some();
    ensure!(is_unicast, "clients cannot connect to it: choose an unused address in the subnet of the control hosts");
    keepalived::find_program()?;
    // The command is being repeated.
    if HelperState::read(address).is_some_and(|state| state.problem.is_none()) {
        return Ok(());
    }
    let interface = link::find_interface(address)?;
    if !is_new {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let world = OsHost::world(runtime.handle().clone(), Path::new(HELPER_DIR));
    runtime.block_on(link::check_unused(&world, address, &interface))
}

/// Sets the cell's virtual IP, and waits until clients can use it.
pub fn configure(home: &Home, address: IpAddr) -> anyhow::Result<()> {
    cell_config::set(&home.into(), API_VIRTUAL_IP.spec(), &config::Scope::Cell, address.to_string())?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let world = OsHost::world(runtime.handle().clone(), &home.path("run"));
    let deadline = world.now() + READY_WAIT_MAX;
    loop {
        let result = check_ready(home, address.to_canonical());
        if result.is_ok() || world.now() >= deadline {
            return result.with_context(|| format!("the virtual IP {address} is configured, but does not work yet"));
        }
        runtime.block_on(async { world.sleep(POLL_INTERVAL).await });
    }
}

/// A process applies for the address only while it listens there with a matching certificate, so a holder proves both.
fn check_ready(home: &Home, address: IpAddr) -> anyhow::Result<()> {
    // Read first: once the helper runs, the status is from a process that knows the new address.
    let helper = HelperState::read(address);
    let problems = Cell::from(home).run(ask::status::fetch)?.problems;
    let find = |kind: ProblemKind| problems.iter().find(|problem| problem.kind == kind.name());
    let no_holder = find(ProblemKind::VirtualIpDown);
    if no_holder.is_none() && helper.is_some_and(|state| state.problem.is_none()) {
        return Ok(());
    }
    let cause = find(ProblemKind::RestoreUnconfirmed).or(find(ProblemKind::VirtualIpUnusable)).or(no_holder);
    bail!("{}", cause.map_or("keepalived has not started on this host", |problem| &problem.message))
}

/// The cell's virtual IP, if it has one.
pub fn read(home: &Home) -> anyhow::Result<Option<IpAddr>> {
    let values = cell_config::list_values(&home.into(), API_VIRTUAL_IP.spec())?;
    Ok(values.first().and_then(|set| parse_unicast_address(&set.value)))
}
