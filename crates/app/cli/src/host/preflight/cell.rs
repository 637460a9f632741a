//! The checks between a joining host and the cell: token, clock, firewalls and MTU. They do not use the token up.

use std::net::{IpAddr, SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use daemon::process::join::host_check::{CONNECT_TIMEOUT, CONTROL_PORT, ETCD_PORTS, JOIN_PORT};
use pki::{CertificateRequest, Role};
use proto::join::v1::join_service_client::JoinServiceClient;
use proto::join::v1::{CheckHostRequest, CheckHostResponse, HostToken};
use telemetry::{Cx, Ring};
use world::os::OsHost;
use world::{Wall, World};

use super::Preflight;
use crate::args::host::Check;
use crate::host::client::Rejection;
use crate::host::local::{self, report};
use crate::host::token;
use crate::join::{JoinPlan, is_rejection};

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Synchronized clocks differ by much less.
const CLOCK_OFFSET_MAX: Duration = Duration::from_secs(2);
/// More than the largest MTU.
const PADDING_BYTES: usize = 10_000;

/// The result of the checks.
pub struct Admission {
    /// The joins, at a control host that has answered.
    pub joins: Vec<JoinPlan>,
    /// The roles for which this host has a key that was revoked.
    pub revoked: Vec<Role>,
}

/// Runs the checks with the first control host that answers.
pub fn check(preflight: &mut Preflight<'_>, token: &HostToken) -> anyhow::Result<Admission> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let world = OsHost::world(runtime.handle().clone(), &std::env::temp_dir());
    let mut failures = Vec::new();
    for contact in token::list_addresses(token) {
        let mut probe = Probe { preflight: &mut *preflight, world: &world, token, contact };
        match runtime.block_on(Box::pin(probe.run())) {
            Err(error) if !error.is::<Rejection>() => failures.push(format!("{error:#}")),
            answered => return answered,
        }
    }
    bail!("no control host could be asked: {}", failures.join("; "))
}

struct Probe<'a, 'host> {
    preflight: &'a mut Preflight<'host>,
    world: &'a World,
    token: &'a HostToken,
    contact: IpAddr,
}

impl Probe<'_, '_> {
    async fn run(&mut self) -> anyhow::Result<Admission> {
        let connection = self.connect(JOIN_PORT)?;
        let segment_bytes = socket2::SockRef::from(&connection).tcp_mss()?;
        drop(connection);
        let joins = token::plan_joins(self.token, self.contact);
        let mut revoked = Vec::new();
        for plan in &joins {
            if self.call(plan, CheckHostRequest::default()).await?.is_key_removed {
                revoked.push(plan.role);
            }
        }
        let plan = joins.first().context("the token has no role")?;
        let sent = self.world.wall();
        let response = self.call(plan, CheckHostRequest::default()).await?;
        self.check_clock(sent, Wall::from_micros(response.now_us));
        self.check_firewalls(plan).await?;
        if self.preflight.check_mtu(response.mtu)? {
            self.check_path_mtu(plan, response.mtu, segment_bytes).await;
        }
        if response.is_encrypted && !self.token.node.is_empty() && !has_wireguard() {
            report(
                "warning: this kernel lacks WireGuard, so tenant networks will not reach this host. Install another kernel or, on a \
                 trusted network, run `mainstay config set network.encryption off`",
            );
        }
        Ok(Admission { joins, revoked })
    }

    fn connect(&self, port: u16) -> anyhow::Result<TcpStream> {
        let connected = TcpStream::connect_timeout(&SocketAddr::new(self.contact, port), CONNECT_TIMEOUT);
        connected.map_err(|error| {
            anyhow!(
                "cannot connect to TCP port {port} of {}: {error}. Check that host, and the firewalls",
                self.contact
            )
        })
    }

    /// Sends `request`, with the identity of the process `plan`.
    async fn call(&self, plan: &JoinPlan, request: CheckHostRequest) -> anyhow::Result<CheckHostResponse> {
        let request = CheckHostRequest {
            secret: plan.invite.secret.to_vec().into(),
            role: plan.role.to_string(),
            name: plan.name.clone(),
            key_hash: read_key_hash(plan).unwrap_or_default().into(),
            host: self.token.name.clone(),
            hostname: local::read_hostname().unwrap_or_default(),
            address: self.preflight.host.address.to_string(),
            ..request
        };
        let at = SocketAddr::new(self.contact, JOIN_PORT).to_string();
        let wire =
            rpc::tls::pinned(self.world, &at, &daemon::home::join_name(&self.token.cell), plan.invite.authority)?;
        let cx = Cx::root(&Ring::new(self.world, "host"), None, self.world.now() + CALL_TIMEOUT);
        let status = match JoinServiceClient::new(wire.channel(&cx)).check_host(request).await {
            Ok(response) => return Ok(response.into_inner()),
            Err(status) => status,
        };
        if is_rejection(&status) {
            // The cell's texts name the command for a single process.
            let reason =
                status.message().replace("mainstay token create", &format!("mainstay host add {}", self.token.name));
            bail!(Rejection(format!("{at} refuses: {reason}")));
        }
        let reason = rpc::Error::from(status).reason;
        let fix = if rpc::tls::is_date_error(&reason) || reason.contains("clock") {
            format!("This host's clock shows {}: set up NTP", api::time::rfc3339(self.world.wall()))
        } else if reason.contains("not part of the cell") {
            "The token is for another cell, or from before a rotation of the CA: create a new one".to_owned()
        } else {
            "Check `mainstay status` there, and the MTU of the network between the hosts".to_owned()
        };
        bail!("{at}: {reason}. {fix}")
    }

    /// The cell has read its clock between `sent` and now, so a slow call is no offset.
    fn check_clock(&mut self, sent: Wall, theirs: Wall) {
        let ahead = sent.apparent_since(theirs);
        let offset = ahead.max(theirs.apparent_since(self.world.wall()));
        if offset > CLOCK_OFFSET_MAX {
            let direction = if ahead.is_zero() { "behind" } else { "ahead of" };
            let offset = world::duration::describe(offset);
            let failure =
                format!("this host's clock is {offset} {direction} that of {}: set up NTP on both", self.contact);
            self.preflight.fail(Check::Clock, &failure);
        }
    }

    async fn check_firewalls(&mut self, plan: &JoinPlan) -> anyhow::Result<()> {
        // Only the host that has created the token is known to run an etcd member.
        let has_etcd = self.token.manages_etcd && token::list_addresses(self.token).first() == Some(&self.contact);
        for port in [CONTROL_PORT].into_iter().chain(ETCD_PORTS.into_iter().filter(|_| has_etcd)) {
            if let Err(error) = self.connect(port) {
                self.preflight.fail(Check::Ports, &error.to_string());
            }
        }
        let listening = self.preflight.listeners.iter().filter_map(|listener| listener.local_addr().ok());
        let ports = listening.map(|address| u32::from(address.port())).collect();
        let response = self.call(plan, CheckHostRequest { ports, ..CheckHostRequest::default() }).await?;
        for port in response.unreachable_ports {
            let own = self.preflight.host.address;
            let failure = format!(
                "{} cannot connect to TCP port {port} of {own}: open it in the firewall, or choose another --address",
                self.contact
            );
            self.preflight.fail(Check::Ports, &failure);
        }
        Ok(())
    }

    async fn check_path_mtu(&mut self, plan: &JoinPlan, required: u64, segment_bytes: u32) {
        // The IP and TCP headers, with timestamps. The segment size shows the peer's MTU, and that of routers which adjust it.
        let negotiated = u64::from(segment_bytes) + if self.contact.is_ipv4() { 52 } else { 72 };
        let padded = CheckHostRequest { padding: vec![0; PADDING_BYTES].into(), ..CheckHostRequest::default() };
        let contact = self.contact;
        if negotiated < required {
            let failure = format!(
                "the path to {contact} has an MTU of {negotiated}, and the cell needs {required} (network.mtu): raise it"
            );
            self.preflight.fail(Check::Mtu, &failure);
        } else if self.call(plan, padded).await.is_err() {
            let failure =
                format!("{contact} answers small packets, but not large ones: give the switches the MTU of the hosts");
            self.preflight.fail(Check::Mtu, &failure);
        }
    }
}

/// Returns the hash of the key that the home already has for this process.
fn read_key_hash(plan: &JoinPlan) -> Option<Vec<u8>> {
    let key = std::fs::read_to_string(plan.locate_key()).ok()?;
    Some(CertificateRequest::read(&CertificateRequest::write(&key).ok()?).ok()?.key_hash().0.to_vec())
}

fn has_wireguard() -> bool {
    // The device disappears with its namespace.
    let created = Command::new("unshare").args(["--net", "ip", "link", "add", "probe", "type", "wireguard"]).output();
    created.is_ok_and(|output| output.status.success())
}
