//! The privileged half of the API's virtual IP: a root helper that runs keepalived for the control process of its host.
//!
//! The control process rewrites a [`Request`] several times a second, and a path unit starts the helper while that file
//! exists. The helper derives this host's VRRP priority from it. Hosts in the same condition have the same priority, so the
//! address moves only to a host that is in a better one.
//!
//! The helper cleans nothing up. It exits when the request or the interface changes, or keepalived dies. Its unit then stops
//! keepalived, and removes the address.

pub mod keepalived;
pub mod link;
pub mod messages;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use world::World;
use world::os::OsHost;

use keepalived::KeepalivedProcess;
use messages::{HELPER_DIR, HelperState, Request};

const HEALTHY_PRIORITY: u8 = 200;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const INTERFACE_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// keepalived exits sooner if it rejects its configuration, and needs longer to acquire the address.
const STARTED_AFTER: Duration = Duration::from_millis(500);
/// A control process without a heartbeat for this long counts as hung. VRRP needs another 1.3 s to move the address.
const HUNG_AFTER: Duration = Duration::from_secs(2);
/// After this long, the address is released even without a successor. A host that starts meanwhile cannot learn from a
/// hung process that the address belongs to the cell.
const RELEASE_AFTER: Duration = Duration::from_secs(20);

/// Serves the request in this file until it changes or disappears.
pub fn run_helper(request_file: &Path) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let world = OsHost::world(runtime.handle().clone(), Path::new(HELPER_DIR));
    runtime.block_on(async {
        while let Some(request) = read_request(request_file)? {
            match start(&world, &request).await {
                Ok(instance) => return supervise(&world, request_file, request, instance).await,
                Err(error) => {
                    let state = HelperState { address: request.router.address, problem: Some(format!("{error:#}")) };
                    if HelperState::read(state.address).as_ref() != Some(&state) {
                        eprintln!("cannot hold the virtual IP {}: {error:#}", state.address);
                        state.write()?;
                    }
                }
            }
            world.sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    })
}

fn read_request(file: &Path) -> anyhow::Result<Option<Request>> {
    // systemd restarts a helper that no longer reads requests, because its priority would be stale.
    sd_notify::notify(&[sd_notify::NotifyState::Watchdog]).context("cannot notify systemd")?;
    Request::read(file)
}

/// A keepalived that runs on this interface.
struct Instance {
    daemon: KeepalivedProcess,
    interface: String,
}

async fn start(world: &World, request: &Request) -> anyhow::Result<Instance> {
    let program = keepalived::find_program()?;
    let interface = link::find_interface(request.router.address)?;
    // A mistyped address must not disconnect the site's gateway or another host.
    if !request.has_holder {
        link::check_unused(world, request.router.address, &interface).await?;
    }
    keepalived::set_priority(choose_priority(request.has_store, Duration::ZERO))?;
    Ok(Instance { daemon: keepalived::start(&program, request.router, &interface)?, interface })
}

async fn supervise(
    world: &World,
    request_file: &Path,
    mut last: Request,
    Instance { mut daemon, interface }: Instance,
) -> anyhow::Result<()> {
    let started = world.now();
    let mut last_heartbeat = started;
    let mut last_interface_check = started;
    let mut applied = None;
    let mut is_reported = false;
    while let Some(request) = read_request(request_file)?.filter(|request| request.router == last.router) {
        daemon.check_running()?;
        if world.now().since(last_interface_check) >= INTERFACE_CHECK_INTERVAL {
            last_interface_check = world.now();
            // keepalived would wait forever on a NIC whose address has moved to a bridge.
            if let Ok(current) = link::find_interface(request.router.address) {
                ensure!(current == interface, "the subnet of the virtual IP has moved from {interface} to {current}");
            }
        }
        if request.heartbeat != last.heartbeat {
            last_heartbeat = world.now();
        }
        let priority = choose_priority(request.has_store, world.now().since(last_heartbeat));
        if applied.replace(priority) != Some(priority) {
            keepalived::set_priority(priority)?;
        }
        if !is_reported && world.now().since(started) >= STARTED_AFTER {
            HelperState { address: request.router.address, problem: None }.write()?;
            is_reported = true;
        }
        // If a partition also blocks VRRP, each side has a holder, and clients that reach both follow the last announcement.
        // A standby is not reloaded, because that would delay its takeover.
        if is_reported && link::is_local(request.router.address) {
            daemon.set_announcing(priority == Some(HEALTHY_PRIORITY))?;
        }
        last = request;
        world.sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// The VRRP priority of a host whose control process has sent no heartbeat for `silence`. `None`: it may not hold the address.
fn choose_priority(has_store: bool, silence: Duration) -> Option<u8> {
    if silence >= RELEASE_AFTER {
        None
    } else if silence >= HUNG_AFTER {
        // If all hosts are overloaded, the address stays where it is.
        Some(50)
    } else if has_store {
        Some(HEALTHY_PRIORITY)
    } else {
        // Without any quorum, stale lists and clear errors are better than timeouts.
        Some(100)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn priority_falls_only_with_the_ability_to_answer() {
        let healthy = choose_priority(true, Duration::ZERO);
        let partitioned = choose_priority(false, Duration::ZERO);
        let hung = choose_priority(true, HUNG_AFTER);
        assert_eq!(choose_priority(true, HUNG_AFTER - POLL_INTERVAL), healthy);
        assert!(healthy > partitioned && partitioned > hung && hung.is_some());
        assert_eq!(choose_priority(true, RELEASE_AFTER), None);
    }
}
