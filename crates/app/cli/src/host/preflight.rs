//! The checks before a host is changed. All failures are reported together, each with its fix.

pub mod cell;

use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use daemon::process::join::host_check::{AGENT_PORT, CONTROL_PORT, ETCD_PORTS, JOIN_PORT};
use world::Wall;

use super::local::{self, LocalHost, NODE_HOME, report};
use super::units;
use crate::args::host::Check;

/// The smallest value of `network.mtu`, and that of a new cell.
pub const MTU_MIN: u64 = 1500;
/// Covers a wrong time zone on the machine that has built the package.
const BUILD_TIME_TOLERANCE: Duration = Duration::from_secs(86_400);

/// The programs that a node needs, with their packages.
const NODE_PROGRAMS: [(&str, &str); 3] =
    [("nft", "nftables"), ("qemu-img", "qemu-utils"), ("qemu-system-x86_64", "qemu-system-x86")];

/// The ports of a unit.
pub struct Service {
    unit: &'static str,
    tcp: &'static [u16],
    loopback: &'static [u16],
    udp: &'static [u16],
}

pub const CONTROL: Service =
    Service { unit: units::CONTROL, tcp: &[CONTROL_PORT, JOIN_PORT, 5003, 8774], loopback: &[5002], udp: &[] };
/// The API of the cell of `mainstay up` may listen on all addresses until it is adopted.
pub const CONTROL_WITHOUT_API: Service = Service { tcp: &[CONTROL_PORT, JOIN_PORT, 5003], ..CONTROL };
pub const AGENT: Service =
    Service { unit: units::AGENT, tcp: &[AGENT_PORT, 5012], loopback: &[5011], udp: &[5010, 5011] };
pub const ETCD: Service = Service { unit: units::ETCD, tcp: &ETCD_PORTS, loopback: &[], udp: &[] };

/// The findings about one host.
pub struct Preflight<'a> {
    host: &'a LocalHost,
    skipped: &'a [Check],
    failures: Vec<String>,
    /// They stand in for the services while the cell connects to this host.
    listeners: Vec<TcpListener>,
}

impl<'a> Preflight<'a> {
    pub fn new(host: &'a LocalHost, skipped: &'a [Check]) -> Preflight<'a> {
        Preflight { host, skipped, failures: Vec::new(), listeners: Vec::new() }
    }

    fn fail(&mut self, check: Check, failure: &str) {
        if self.skipped.contains(&check) {
            report(&format!("warning: {failure}"));
        } else {
            let name = format!("{check:?}").to_lowercase();
            self.failures.push(format!("{failure} (--skip-check {name} ignores this)"));
        }
    }

    /// Records the result of a check that cannot be skipped.
    pub fn require(&mut self, result: anyhow::Result<()>) {
        self.failures.extend(result.err().map(|error| format!("{error:#}")));
    }

    pub fn check_node_programs(&mut self) {
        for (program, package) in NODE_PROGRAMS.into_iter().filter(|(program, _)| !is_installed(program)) {
            self.failures.push(format!("the program {program} is missing: apt-get install {package}"));
        }
    }

    /// Checks that the ports of `service` are free, unless an earlier attempt has started it.
    pub fn check_ports(&mut self, service: &Service) {
        if units::is_started(service.unit) {
            return;
        }
        let own = self.host.address;
        let loopback = service.loopback.iter().map(|port| SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), *port));
        for address in service.tcp.iter().map(|port| SocketAddr::new(own, *port)).chain(loopback) {
            match TcpListener::bind(address) {
                Ok(listener) => self.listeners.push(listener),
                Err(error) => self.fail_port(service, "TCP", address, &error),
            }
        }
        // A node's tunnels outlive its agent.
        if !Path::new(NODE_HOME).join("agents").exists() {
            for address in service.udp.iter().map(|port| SocketAddr::new(own, *port)) {
                if let Err(error) = UdpSocket::bind(address) {
                    self.fail_port(service, "UDP", address, &error);
                }
            }
        }
    }

    fn fail_port(&mut self, service: &Service, protocol: &str, address: SocketAddr, error: &std::io::Error) {
        let port = address.port();
        let failure = format!(
            "{} needs {protocol} port {port} at {}: {error}. Stop the program that `ss -tulpn sport = :{port}` shows",
            service.unit,
            address.ip()
        );
        self.fail(Check::Ports, &failure);
    }

    /// Returns whether this host's interface carries packets of `required` bytes.
    pub fn check_mtu(&mut self, required: u64) -> anyhow::Result<bool> {
        let interface = local::find_interface(self.host.address)?;
        let is_enough = u64::from(interface.mtu) >= required;
        if !is_enough {
            let failure = format!(
                "{} has an MTU of {}, and tenant networks between hosts need {required} (network.mtu): raise the interface's MTU",
                interface.name, interface.mtu
            );
            self.fail(Check::Mtu, &failure);
        }
        Ok(is_enough)
    }

    /// Checks the clock of a first host, which has no other to compare with.
    pub fn check_own_clock(&mut self, now: Wall) {
        let built = std::fs::metadata("/proc/self/exe").ok().and_then(|program| u64::try_from(program.mtime()).ok());
        let built = Wall::default() + Duration::from_secs(built.unwrap_or_default());
        let shown = api::time::rfc3339(now);
        if now.is_before(built.before(BUILD_TIME_TOLERANCE)) {
            self.fail(
                Check::Clock,
                &format!("the clock shows {shown}, which is before this program was built: set up NTP"),
            );
            return;
        }
        let synchronized =
            Command::new("timedatectl").args(["show", "--value", "--property", "NTPSynchronized"]).output();
        if !synchronized.is_ok_and(|output| output.stdout.starts_with(b"yes")) {
            report(&format!("warning: the clock shows {shown}, and is not known to be synchronized: set up NTP"));
        }
    }

    /// Releases the ports, and fails if a check has.
    pub fn finish(self) -> anyhow::Result<()> {
        ensure!(
            self.failures.is_empty(),
            "{} is not ready, and nothing was changed:\n  - {}",
            self.host.name,
            self.failures.join("\n  - ")
        );
        Ok(())
    }
}

/// Searches the directories in which services find their programs.
pub fn is_installed(program: &str) -> bool {
    let dirs = ["/usr/local/sbin", "/usr/local/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"].map(PathBuf::from);
    dirs.iter().any(|dir| dir.join(program).is_file())
}
