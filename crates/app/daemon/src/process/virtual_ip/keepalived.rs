//! Configures and starts keepalived. It shares no file and no multicast group with a keepalived of the site.

use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use anyhow::{Context, bail};
use ipnet::IpNet;
use rustix::process::{Pid, Signal, kill_process};

use super::messages::{HELPER_DIR, VirtualRouter, replace_file};

const CONFIG_FILE: &str = "keepalived.conf";
/// The priority in the configuration. keepalived adds the number in the tracked file.
const BASE_PRIORITY: i16 = 1;
/// With this number in the tracked file, keepalived releases the address.
const FAULT: i16 = -254;

pub fn find_program() -> anyhow::Result<PathBuf> {
    let candidates = ["/usr/local/sbin", "/usr/sbin", "/usr/bin"].map(|dir| Path::new(dir).join("keepalived"));
    let found = candidates.into_iter().find(|candidate| candidate.is_file());
    found.context("keepalived is not installed: run `apt-get install keepalived`")
}

/// Sets this host's priority. With `None` it leaves the election.
pub(super) fn set_priority(priority: Option<u8>) -> anyhow::Result<()> {
    let tracked = priority.map_or(FAULT, |priority| i16::from(priority) - BASE_PRIORITY);
    replace_file(&Path::new(HELPER_DIR).join("priority"), &format!("{tracked}\n"))
}

/// A running keepalived.
pub(super) struct KeepalivedProcess {
    child: Child,
    router: VirtualRouter,
    interface: String,
    announces: bool,
}

impl KeepalivedProcess {
    pub(super) fn check_running(&mut self) -> anyhow::Result<()> {
        match self.child.try_wait()? {
            Some(status) => bail!("keepalived has ended ({status})"),
            None => Ok(()),
        }
    }

    /// Sets whether it announces the address to its neighbours every second, while it holds it.
    pub(super) fn set_announcing(&mut self, announces: bool) -> anyhow::Result<()> {
        if std::mem::replace(&mut self.announces, announces) == announces {
            return Ok(());
        }
        replace_file(
            &Path::new(HELPER_DIR).join(CONFIG_FILE),
            &render_config(self.router, &self.interface, announces),
        )?;
        kill_process(Pid::from_child(&self.child), Signal::HUP).context("cannot reload keepalived")
    }
}

pub(super) fn start(program: &Path, router: VirtualRouter, interface: &str) -> anyhow::Result<KeepalivedProcess> {
    let announces = true;
    let dir = Path::new(HELPER_DIR);
    // A killed keepalived leaves its address, so the unit passes this file to `ip -batch` at each stop. Unlike `delete`,
    // `flush` accepts an absent address.
    replace_file(&dir.join("release"), &format!("address flush dev {interface} to {}\n", IpNet::from(router.address)))?;
    replace_file(&dir.join(CONFIG_FILE), &render_config(router, interface, announces))?;
    let mut command = Command::new(program);
    // keepalived would restart a killed VRRP process after a growing delay, and retain the address meanwhile.
    command.args(["--vrrp", "--dont-fork", "--dont-respawn", "--log-console", "--no-syslog"]);
    for (option, file) in [("--use-file", CONFIG_FILE), ("--pid", "keepalived.pid"), ("--vrrp_pid", "vrrp.pid")] {
        command.arg(option).arg(dir.join(file));
    }
    // It must not use the helper's socket to systemd.
    let child = command.env_clear().spawn().with_context(|| format!("cannot start {}", program.display()))?;
    Ok(KeepalivedProcess { child, router, interface: interface.to_owned(), announces })
}

fn render_config(router: VirtualRouter, interface: &str, announces: bool) -> String {
    // With a full-length prefix, the kernel does not choose it as the source of the host's own connections.
    let address = IpNet::from(router.address);
    let id = router.id;
    let refresh_seconds = u8::from(announces);
    format!(
        "global_defs {{
  vrrp_version 3
  # The groups for private use. On VRRP's own, a router of the site with the same id would yield to this host.
  vrrp_mcast_group4 224.0.0.254
  vrrp_mcast_group6 ff02::114
  # Load must not delay advertisements.
  vrrp_priority -20
  max_auto_priority -1
}}
track_file control {{
  file {HELPER_DIR}/priority
  weight 1
}}
vrrp_instance mainstay {{
  state BACKUP
  interface {interface}
  virtual_router_id {id}
  priority {BASE_PRIORITY}
  advert_int 0.4
  # After a partition, the host that yields prompts the other to update the clients' neighbour caches.
  higher_prio_send_advert true
  garp_master_delay 0
  garp_lower_prio_delay 0
  garp_master_refresh {refresh_seconds}
  virtual_ipaddress {{
    {address}
  }}
  track_file {{
    control
  }}
}}
"
    )
}
