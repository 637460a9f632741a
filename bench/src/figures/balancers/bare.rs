//! The external network's bridge, and a bare HAProxy.

use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, ensure};
use tempfile::NamedTempFile;

pub(super) const BRIDGE: &str = "br-bench";
/// The address of clients and members.
pub(super) const HOST: &str = "203.0.113.1";
pub(super) const BARE_PORT: u16 = 81;
pub(super) const BARE_TLS_PORT: u16 = 444;

/// Runs `ip` commands.
fn ip(commands: &str) -> anyhow::Result<()> {
    let mut child = Command::new("ip").args(["-batch", "-"]).stdin(Stdio::piped()).spawn()?;
    child.stdin.take().context("its stdin is piped")?.write_all(commands.as_bytes())?;
    ensure!(child.wait()?.success(), "ip has failed: {commands}");
    Ok(())
}

/// The bridge; deleted on drop.
pub(super) struct Bridge;

impl Bridge {
    pub(super) fn create() -> anyhow::Result<Bridge> {
        // Without an address of its own, a bridge changes its MAC address with its ports.
        let link = format!("link add {BRIDGE} address 02:00:00:00:00:01 up type bridge");
        ip(&format!("{link}\naddress add {HOST}/24 dev {BRIDGE}\n"))?;
        // Clients open more connections than there are ports.
        std::fs::write("/proc/sys/net/ipv4/tcp_tw_reuse", "1")?;
        Ok(Bridge)
    }
}

impl Drop for Bridge {
    fn drop(&mut self) {
        let _ends_with_the_namespace = ip(&format!("link delete {BRIDGE}\n"));
    }
}

/// HAProxy in a balancer's namespace; killed on drop.
pub(super) struct BareHaproxy {
    child: Child,
    _config: NamedTempFile,
}

impl BareHaproxy {
    pub(super) fn start(dir: &Path, balancer: &str, member: u16, certificate: &Path) -> anyhow::Result<BareHaproxy> {
        let mut namespaces = std::fs::read_dir("/run/netns")?.flatten().map(|entry| entry.path().display().to_string());
        let namespace =
            namespaces.find(|path| path.ends_with(balancer)).context("the load balancer has no namespace")?;
        let mut config = NamedTempFile::new_in(dir)?;
        writeln!(config, "global\n nbthread 1\n maxconn 1000\nlisten web\n mode http\n bind :{BARE_PORT}")?;
        // The suite that a balancer prefers; OpenSSL's default is slower.
        writeln!(
            config,
            " bind :{BARE_TLS_PORT} ssl crt {} ciphersuites TLS_AES_128_GCM_SHA256",
            certificate.display()
        )?;
        writeln!(config, " timeout client 50s\n timeout server 50s\n timeout connect 5s\n server a {HOST}:{member}")?;
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={namespace}")).args(["/usr/sbin/haproxy", "-db", "-f"]).arg(config.path());
        Ok(BareHaproxy { child: command.spawn()?, _config: config })
    }
}

impl Drop for BareHaproxy {
    fn drop(&mut self) {
        let _gone = self.child.kill();
        let _status = self.child.wait();
    }
}
