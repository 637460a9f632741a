//! The node's [lease](driver::lease) on a real host.
//!
//! A process of its own [renews](renew_forever) it, so that guests outlive their agent. They share three files: the incarnation
//! to renew, the highest revoked one, and the last error.

use std::collections::{BTreeSet, VecDeque};
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use driver::{GuestId, GuestSpec, Lease};
use node_net::lease::{self as kernel, DIR};
use node_storage::{Ceph, RevocationReader};
use qemu::files::write_atomic;
use qemu::{Context, Result};
use world::World;

use crate::net::Net;

const ACTIVE: &str = "incarnation";
const REVOKED: &str = "revoked";
const ERROR: &str = "error";
const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

fn locate(name: &str) -> PathBuf {
    Path::new(DIR).join(name)
}

fn read_number(name: &str) -> Option<u64> {
    std::fs::read_to_string(locate(name)).ok()?.parse().ok()
}

/// The agent's side of the lease.
pub(crate) struct NodeLease {
    pub(crate) world: World,
    pub(crate) net: Weak<dyn Net>,
    pub(crate) ceph: Ceph,
    pub(crate) cell: String,
    pub(crate) cluster: String,
    pub(crate) guests: parking_lot::Mutex<BTreeSet<GuestId>>,
}

impl NodeLease {
    /// Whether `guest` is cut off from its networks now.
    pub(crate) fn cuts_off(&self, guest: GuestId) -> bool {
        self.guests.lock().contains(&guest) && kernel::read_remaining().is_zero()
    }
}

/// The problem of a node whose lease has expired.
pub(crate) fn describe_expiry() -> Option<String> {
    kernel::read_remaining().is_zero().then(|| {
        let error = std::fs::read_to_string(locate(ERROR)).ok().filter(|error| !error.is_empty());
        let cause = error.unwrap_or_else(|| "see `systemctl status mainstay-lease`".to_owned());
        format!(
            "its lease has expired, so its servers with a root disk in Ceph are cut off from their networks: {cause}"
        )
    })
}

#[async_trait]
impl Lease for NodeLease {
    fn cluster(&self) -> String {
        self.cluster.clone()
    }

    async fn guard(&self, guest: &GuestSpec) -> Result<()> {
        let net: Option<Arc<dyn Net>> = self.net.upgrade();
        let Some(net) = net else { return Ok(()) };
        net.set_needs_lease(guest.nics.clone(), guest.needs_lease()).await?;
        let mut guests = self.guests.lock();
        guests.remove(&guest.id);
        guests.extend(guest.needs_lease().then_some(guest.id));
        Ok(())
    }

    fn activate(&self, incarnation: u64) -> Result<()> {
        write_atomic(&locate(ACTIVE), incarnation.to_string().as_bytes())
            .context("cannot store the incarnation of the lease")
    }

    async fn wait_for_revocation(&self, incarnation: u64) -> u64 {
        loop {
            if let Some(revoked) = read_number(REVOKED).filter(|revoked| *revoked >= incarnation) {
                return revoked;
            }
            self.world.sleep(RENEWAL_INTERVAL).await;
        }
    }

    async fn revoke(&self, node: &str, incarnation: u64) -> Result<()> {
        tracing::warn!(node, incarnation, "revoking the lease of another node");
        self.ceph.revoke_lease(&self.cell, node, incarnation).await
    }
}

/// Renews the lease of `node` while Ceph's monitors confirm it.
#[expect(clippy::disallowed_methods, reason = "this process has no runtime, and its lease lasts in real time")]
pub fn renew_forever(cell: &str, node: &str, networks: &node_net::Config) -> ! {
    std::thread::spawn(|| eprintln!("cannot listen, so a freeze of this host will go unnoticed: {}", answer_probes()));
    let mut connection = None;
    let mut reported = None;
    loop {
        let error = renew(cell, node, networks, &mut connection).err().map(|error| error.to_string());
        std::thread::sleep(if error.is_some() { RETRY_INTERVAL } else { RENEWAL_INTERVAL });
        if reported.as_ref() != Some(&error) {
            eprintln!("{}", error.as_deref().unwrap_or("the lease is valid"));
            let _only_explains = write_atomic(&locate(ERROR), error.clone().unwrap_or_default().as_bytes());
            reported = Some(error);
        }
    }
}

/// Lets coordinators tell a hung agent, whose guests run, from a frozen host.
fn answer_probes() -> std::io::Error {
    const HANDSHAKE_FAILURE: [u8; 7] = [21, 3, 3, 0, 2, 2, 40];
    const OPEN_MAX: usize = 64;
    let bind = |address: IpAddr| TcpListener::bind((address, driver::lease::PORT));
    let listener = match bind(Ipv6Addr::UNSPECIFIED.into()).or_else(|_| bind(Ipv4Addr::UNSPECIFIED.into())) {
        Ok(listener) => listener,
        Err(error) => return error,
    };
    // Closing a socket with unread data resets it, which could discard the alert.
    let mut open = VecDeque::new();
    for mut socket in listener.incoming().flatten() {
        let _peer_may_be_gone = socket.write_all(&HANDSHAKE_FAILURE);
        open.push_front(socket);
        open.truncate(OPEN_MAX);
    }
    std::io::ErrorKind::UnexpectedEof.into()
}

fn renew(cell: &str, node: &str, networks: &node_net::Config, connection: &mut Option<RevocationReader>) -> Result<()> {
    // The kernel's timers do not count a suspension of the host.
    if kernel::read_remaining().is_zero() {
        kernel::renew(networks, Duration::ZERO)?;
    }
    let mut reader = connection.take().map_or_else(|| RevocationReader::open(cell, node), Ok)?;
    // Before the question, so that a late answer cannot extend the lease beyond a revocation.
    let asked = kernel::read_uptime().context("cannot read the clock")?;
    // An entry of the blocklist expires early if the clocks of the monitors jump.
    let revoked = reader.read()?.max(read_number(REVOKED));
    *connection = Some(reader);
    // Until an agent has connected after a boot, any revocation counts.
    let active = read_number(ACTIVE).unwrap_or_default();
    if let Some(revoked) = revoked.filter(|revoked| *revoked >= active) {
        kernel::renew(networks, Duration::ZERO)?;
        write_atomic(&locate(REVOKED), revoked.to_string().as_bytes()).context("cannot store the revocation")?;
        return Err(qemu::failed!(
            "the cell has revoked it. The agent takes a new one once it has removed evacuated guests"
        ));
    }
    Ok(kernel::renew(networks, asked + driver::lease::DURATION)?)
}
