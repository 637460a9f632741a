//! Applies a plan, and reverts it unless the host keeps its contact.
//!
//! The unit `mainstay-lan` does that from a journal, apart from the agent and from the operator's session. A journal that was
//! started before is always reverted: systemd restarts the unit after a kill, and starts it at each boot. An operator allows
//! such changes by enabling the unit.

use std::fs::{self, File, Permissions};
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::nic::Nic;
use super::{BRIDGE, FileChange, Files, LanError, Manager, Plan, ifupdown, netplan, networkd, programs};

pub const UNIT: &str = "mainstay-lan.service";
const STATE_DIR: &str = "/var/lib/mainstay-lan";
// Files in that directory. The unit names the first one too.
const JOURNAL: &str = "pending.json";
const STARTED: &str = "started";
const CONFIRMED: &str = "confirmed";
const FAILURE: &str = "failure";
const ORIGINALS: &str = "original";
/// From the first change. With the revert, the host is unreachable for less than a minute.
const CONTACT_WITHIN: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const PEERS_MAX: usize = 3;
const DISCARD_PORT: u16 = 9;

#[derive(Serialize, Deserialize)]
struct Journal {
    plan: Plan,
    /// The host's address in the cell.
    own: IpAddr,
    /// Other control hosts that have accepted a connection before the change.
    peers: Vec<SocketAddr>,
    /// The gateways that have answered before it.
    gateways: Vec<IpAddr>,
}

/// The state of the last change.
#[derive(Debug, PartialEq, Eq)]
pub enum Progress {
    Pending,
    /// With its cause.
    Reverted(String),
    /// It was retained, or there was none.
    Done,
}

fn locate(name: &str) -> PathBuf {
    Path::new(STATE_DIR).join(name)
}

pub fn is_allowed() -> bool {
    programs::run("systemctl", &["is-enabled", "--quiet", UNIT]).is_ok()
}

pub fn read_progress() -> Progress {
    if locate(JOURNAL).exists() {
        return Progress::Pending;
    }
    fs::read_to_string(locate(FAILURE)).map_or(Progress::Done, Progress::Reverted)
}

/// Begins to bridge `interface`, unless that is running or done. `peers` are the addresses of the cell's control hosts.
pub fn begin(interface: &str, own: IpAddr, peers: &[SocketAddr]) -> Result<(), LanError> {
    static BEGINNING: parking_lot::Mutex<()> = parking_lot::Mutex::new(());
    let _exclusive = BEGINNING.lock();
    if read_progress() != Progress::Pending {
        [STARTED, CONFIRMED, FAILURE].into_iter().try_for_each(|name| remove(&locate(name)))?;
        let nic = Nic::find(interface, own)?;
        if nic.is_bridge() {
            return Ok(());
        }
        let plan = super::plan(&nic)?;
        let others = peers.iter().copied().filter(|peer| peer.ip() != own).take(2 * PEERS_MAX);
        let peers = others.filter(accepts_connection).take(PEERS_MAX).collect();
        let gateways = nic.list_gateways().into_iter().filter(|gateway| answers(*gateway, &nic.name)).collect();
        let journal = serde_json::to_string(&Journal { plan, own, peers, gateways }).expect("its paths are text");
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(STATE_DIR);
        created.map_err(LanError::of_file(Path::new(STATE_DIR)))?;
        write(&locate(JOURNAL), &journal)?;
    }
    programs::run("systemctl", &["start", "--no-block", UNIT]).map(drop)
}

/// Records that a caller has reached this host, if that has happened through the bridge.
pub fn confirm() -> Result<Progress, LanError> {
    let progress = read_progress();
    if progress == Progress::Pending && read_journal()?.is_some_and(|journal| journal.check_addresses().is_ok()) {
        write(&locate(CONFIRMED), "")?;
    }
    Ok(progress)
}

/// The program of the unit. After an error, the journal remains for its next start.
pub fn run_helper() -> Result<(), LanError> {
    let Some(journal) = read_journal()? else { return Ok(()) };
    let result = match locate(STARTED).exists() {
        true => Err(LanError::NoContact("the change was interrupted".to_owned())),
        false => journal.apply(),
    };
    if let Err(cause) = result {
        eprintln!("reverting the bridge: {cause}");
        journal.revert()?;
        write(&locate(FAILURE), &cause.to_string())?;
    }
    remove(&locate(JOURNAL))
}

fn read_journal() -> Result<Option<Journal>, LanError> {
    let path = locate(JOURNAL);
    let parse = |text: String| serde_json::from_str(&text).map_err(|error| LanError::of_file(&path)(error.into()));
    Files(Path::new("/")).read(&path)?.map(parse).transpose()
}

impl Journal {
    fn apply(&self) -> Result<(), LanError> {
        let Plan { nic, manager, files } = &self.plan;
        write(&locate(STARTED), "")?;
        for FileChange { path, before, after } in files {
            if let Some(before) = before {
                write(&Files(&locate(ORIGINALS)).resolve(path), before)?;
            }
            write(path, after)?;
        }
        let begun = steps::now();
        match manager {
            Manager::Ifupdown => ifupdown::activate(nic)?,
            Manager::Networkd => networkd::activate(nic)?,
            Manager::Netplan => netplan::activate(nic)?,
        }
        loop {
            match self.check_contact() {
                Err(_) if begun.elapsed() < CONTACT_WITHIN => steps::pause(Duration::from_millis(200)),
                result => return result,
            }
        }
    }

    fn check_addresses(&self) -> Result<(), LanError> {
        let nic = &self.plan.nic;
        let bridge = Nic::find(&nic.name, self.own)?;
        let lacks = |what: &str| Err(LanError::NoContact(format!("{BRIDGE} did not get {what} of {}", nic.name)));
        if bridge.name != BRIDGE {
            return lacks("the port");
        }
        if let Some(address) = nic.addresses.iter().find(|address| !bridge.addresses.contains(address)) {
            return lacks(&format!("the address {address}"));
        }
        match nic.routes.iter().find(|route| !bridge.routes.contains(route)) {
            Some(route) => lacks(&format!("the route to {}", route.to)),
            None => Ok(()),
        }
    }

    fn check_contact(&self) -> Result<(), LanError> {
        self.check_addresses()?;
        if let Some(gateway) = self.gateways.iter().find(|gateway| !answers(**gateway, BRIDGE)) {
            return Err(LanError::NoContact(format!("the gateway {gateway} no longer answered")));
        }
        if !self.peers.is_empty() && !self.peers.iter().any(accepts_connection) {
            return Err(LanError::NoContact("the host no longer reached any other control host".to_owned()));
        }
        match locate(CONFIRMED).exists() {
            true => Ok(()),
            false => Err(LanError::NoContact("the command no longer reached the host".to_owned())),
        }
    }

    /// Idempotent. It continues after the failure of a program, since any later step may restore the contact.
    fn revert(&self) -> Result<(), LanError> {
        let Plan { nic, manager, files } = &self.plan;
        if *manager == Manager::Ifupdown {
            ifupdown::deactivate(nic);
        }
        let restore =
            |file: &FileChange| file.before.as_ref().map_or_else(|| remove(&file.path), |text| write(&file.path, text));
        let restored: Vec<_> = files.iter().map(restore).collect();
        programs::attempt("ip", &["link", "delete", BRIDGE]);
        programs::attempt("ip", &["link", "set", &nic.name, "up"]);
        let activated = match manager {
            Manager::Ifupdown => ifupdown::reactivate(nic),
            Manager::Networkd => networkd::activate(nic),
            Manager::Netplan => netplan::activate(nic),
        };
        if let Err(error) = activated {
            eprintln!("{error}");
        }
        self.restore_addresses();
        restored.into_iter().collect()
    }

    /// Adds what the manager does not restore, such as a route that was added by hand.
    fn restore_addresses(&self) {
        let before = &self.plan.nic;
        let read = || Nic::find(&before.name, self.own).unwrap_or_default();
        // A DHCP client should get its address itself, so that it renews it.
        let _added_below = steps::wait_for("the addresses", Duration::from_secs(5), || {
            let now = read();
            Ok(if before.addresses.iter().all(|it| now.addresses.contains(it)) { Ok(()) } else { Err(String::new()) })
        });
        let now = read();
        for address in before.addresses.iter().filter(|address| !now.addresses.contains(address)) {
            programs::attempt("ip", &["address", "add", address, "dev", &before.name]);
        }
        for route in before.routes.iter().filter(|route| !now.routes.contains(route)) {
            let gateway = route.gateway.map(|gateway| gateway.to_string());
            let mut arguments =
                vec![if route.is_ipv6 { "-6" } else { "-4" }, "route", "add", &route.to, "dev", &before.name];
            arguments.extend(gateway.iter().flat_map(|gateway| ["via", gateway, "onlink"]));
            programs::attempt("ip", &arguments);
        }
    }
}

fn accepts_connection(peer: &SocketAddr) -> bool {
    TcpStream::connect_timeout(peer, CONNECT_TIMEOUT).is_ok()
}

/// Whether a gateway answers ARP or neighbour discovery, which no firewall filters.
fn answers(gateway: IpAddr, device: &str) -> bool {
    let any: IpAddr = if gateway.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    // The packet starts the resolution. A link-local gateway would need a scope, and is not checked.
    let _resolves = UdpSocket::bind((any, 0)).and_then(|socket| socket.send_to(&[], (gateway, DISCARD_PORT)));
    steps::pause(Duration::from_millis(100));
    let is_link_local = matches!(gateway, IpAddr::V6(address) if address.is_unicast_link_local());
    let known = programs::list(&["neighbour", "show", "to", &gateway.to_string(), "dev", device]).unwrap_or_default();
    !is_link_local && known.iter().any(|neighbour| neighbour["lladdr"].is_string())
}

/// Replaces a file atomically and durably, and retains its permissions. A link to it stays a link.
fn write(path: &Path, text: &str) -> Result<(), LanError> {
    let replace = || {
        let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        let dir = path.parent().unwrap_or(&path);
        fs::create_dir_all(dir)?;
        let mut staged = tempfile::NamedTempFile::new_in(dir)?;
        staged.write_all(text.as_bytes())?;
        // networkd reads its files as an unprivileged user.
        let permissions = fs::metadata(&path).map_or(Permissions::from_mode(0o644), |known| known.permissions());
        staged.as_file().set_permissions(permissions)?;
        staged.as_file().sync_all()?;
        staged.persist(&path)?;
        File::open(dir)?.sync_all()
    };
    replace().map_err(LanError::of_file(path))
}

fn remove(path: &Path) -> Result<(), LanError> {
    match fs::remove_file(path).and_then(|()| File::open(path.parent().unwrap_or(path))?.sync_all()) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(LanError::of_file(path)(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}
