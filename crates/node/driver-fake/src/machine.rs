//! The simulated hosts, which outlive the agents.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use driver::{
    DriverError, FoundGuest, GroupId, GroupState, GuestId, Inventory, NetworkId, ObservedState, PortId, PortState,
    PostFuture, RouterState, Run, StopCause, Underlay, Watcher, failure,
};
use parking_lot::Mutex;
use world::World;

use crate::disk_table::DiskTable;
use crate::faults::{DriverCall, Faults, inject};
use crate::file::StateFile;
use crate::firmware_state::FirmwareStates;
use crate::guests::GuestTable;
use crate::migrations::Migrations;
use crate::networks::Networks;
use crate::node::FakeDriver;
use crate::volumes::Volumes;

/// The directory of a fake machine is unusable.
#[derive(Debug, thiserror::Error)]
#[error("the fake driver cannot store its guests in {dir}")]
pub struct OpenError {
    dir: String,
    #[source]
    source: std::io::Error,
}

/// Creates or overwrites a file.
pub type Write = dyn Fn(&Path, Vec<u8>) -> std::io::Result<()> + Send + Sync;

/// The simulated hosts of any number of nodes.
pub struct FakeMachine {
    pub(crate) world: World,
    dir: Option<PathBuf>,
    /// Writes exported disks.
    write: Mutex<Arc<Write>>,
    /// Images that were fetched and verified; locked during a fetch.
    pub(crate) images: tokio::sync::Mutex<BTreeSet<String>>,
    /// Locked before `inner`.
    pub(crate) volumes: Mutex<Volumes>,
    /// Never locked together with another mutex.
    pub(crate) migrations: Mutex<Migrations>,
    /// Never locked together with another mutex.
    pub(crate) networks: Mutex<Networks>,
    /// Never locked together with another mutex.
    pub(crate) firmware_states: FirmwareStates,
    /// Never locked together with another mutex.
    pub(crate) parts: Mutex<crate::parts::PartTable>,
    /// Never locked together with another mutex.
    pub(crate) devices: Mutex<crate::devices::Devices>,
    /// Never locked together with another mutex.
    pub(crate) quiesces: Mutex<crate::quiesce_table::Quiesces>,
    /// Never locked together with another mutex.
    pub(crate) balancers: Mutex<crate::balancer_table::BalancerTable>,
    /// Never locked together with another mutex.
    pub(crate) disks: Mutex<DiskTable>,
    pub(crate) leases: crate::lease_table::Leases,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    state_file: Option<StateFile>,
    guests: GuestTable,
    watchers: BTreeMap<String, Arc<dyn Watcher>>,
    /// The real host's boot id, and the number of simulated boots of each node.
    boot_id: String,
    boots: BTreeMap<String, u64>,
    /// Overridden traits, by node.
    traits: BTreeMap<String, BTreeSet<String>>,
    faults: Faults,
    /// Nodes that have a driver here.
    nodes: BTreeSet<String>,
    ran_twice: Vec<(GuestId, Run)>,
    calls: BTreeMap<DriverCall, u64>,
}

impl FakeMachine {
    /// A machine in memory.
    pub fn new(world: &World) -> Arc<FakeMachine> {
        FakeMachine::from_parts(world, None, Inner::default(), Volumes::default())
    }

    /// Opens a machine stored in `dir`, in the state that the last process left. `boot` is the real host's boot id;
    /// after another boot its guests are stopped.
    ///
    /// # Errors
    /// If the directory cannot be created, read or written.
    pub fn open(world: &World, dir: &Path, boot: &str) -> Result<Arc<FakeMachine>, OpenError> {
        let failed = |source| OpenError { dir: dir.display().to_string(), source };
        std::fs::create_dir_all(dir.join("images")).map_err(failed)?;
        let (state_file, stored) = StateFile::open(&dir.join("guests"), boot).map_err(failed)?;
        let mut guests = GuestTable::default();
        stored.into_iter().for_each(|((node, guest), observed)| guests.set(&node, guest, observed));
        let volumes = Volumes::open(&dir.join("volumes")).map_err(failed)?;
        let inner = Inner { state_file: Some(state_file), guests, boot_id: boot.to_owned(), ..Inner::default() };
        let machine = FakeMachine::from_parts(world, Some(dir.to_path_buf()), inner, volumes);
        *machine.disks.lock() = DiskTable::open(&dir.join("retained"), boot).map_err(failed)?;
        Ok(machine)
    }

    fn from_parts(world: &World, dir: Option<PathBuf>, inner: Inner, volumes: Volumes) -> Arc<FakeMachine> {
        Arc::new(FakeMachine {
            world: world.clone(),
            dir,
            write: Mutex::new(Arc::new(|path: &Path, content| std::fs::write(path, content))),
            images: tokio::sync::Mutex::default(),
            volumes: Mutex::new(volumes),
            migrations: Mutex::default(),
            networks: Mutex::default(),
            firmware_states: FirmwareStates::default(),
            parts: Mutex::default(),
            devices: Mutex::default(),
            quiesces: Mutex::default(),
            balancers: Mutex::default(),
            disks: Mutex::default(),
            leases: crate::lease_table::Leases::default(),
            inner: Mutex::new(inner),
        })
    }

    /// The driver of `node` on this machine.
    pub fn driver(self: &Arc<Self>, node: &str) -> Arc<FakeDriver> {
        self.inner.lock().nodes.insert(node.to_owned());
        Arc::new(FakeDriver::new(self, node))
    }

    /// Changes the injected faults.
    pub fn faults(&self, change: impl FnOnce(&mut Faults)) {
        change(&mut self.inner.lock().faults);
    }

    /// Writes exported disks with `write` instead of to the file system.
    pub fn export_with(&self, write: Arc<Write>) {
        *self.write.lock() = write;
    }

    pub(crate) fn write(&self, path: &Path, content: Vec<u8>) -> std::io::Result<()> {
        let write = Arc::clone(&self.write.lock());
        write(path, content)
    }

    /// The TPM state and UEFI variables of `guest` on `node`.
    pub fn firmware_state(&self, node: &str, guest: GuestId) -> driver::FirmwareState {
        self.firmware_states.get(node, guest)
    }

    /// Changes them as a running guest does.
    pub fn write_firmware_state(&self, node: &str, guest: GuestId, state: driver::FirmwareState) {
        self.firmware_states.set(node, guest, state);
        let watcher = self.inner.lock().watchers.get(node).cloned();
        if let Some(watcher) = watcher {
            watcher.firmware_state_changed(guest);
        }
    }

    /// The guests on `node`.
    pub fn guests(&self, node: &str) -> BTreeMap<GuestId, ObservedState> {
        self.inner.lock().guests.on_node(node)
    }

    /// The bridge to which `node` has connected a provider network.
    pub fn uplink_bridge(&self, node: &str, network: NetworkId) -> Option<String> {
        self.networks.lock().bridge(node, network)
    }

    /// The networks on `node`, with the ports that each has there.
    pub fn networks(&self, node: &str) -> BTreeMap<NetworkId, Arc<[PortId]>> {
        self.networks.lock().ports(node)
    }

    /// The inventory of `node`, as an audit requests it.
    pub fn inventory(&self, node: &str) -> Inventory {
        let found = |(guest, observed)| FoundGuest { guest, observed };
        let guests: Vec<FoundGuest> = self.guests(node).into_iter().map(found).collect();
        let networks = self.networks(node);
        let suspended = self.disks.lock().node(node).suspended.iter().copied().collect();
        Inventory {
            disks: guests.iter().map(|found| found.guest).collect(),
            suspended,
            guests,
            taps: Some(networks.values().flat_map(|ports| ports.iter().copied()).collect()),
            networks: networks.into_keys().collect(),
            volumes: self.volumes(node).into_keys().collect(),
            retained: self.retained_guests(node),
        }
    }

    /// The parts that `guest` holds on `node`.
    pub fn parts_of(&self, node: &str, guest: GuestId) -> Vec<driver::PartClaim> {
        self.parts.lock().of(node, guest)
    }

    /// The most that guests have ever held at once, by node, part and resource class.
    pub fn part_peaks(&self) -> BTreeMap<(String, String, String), u64> {
        self.parts.lock().peaks()
    }

    /// The holder of each held PCI device, by node and address.
    pub fn device_holders(&self) -> BTreeMap<(String, driver::pci::PciAddress), GuestId> {
        self.devices.lock().holders.clone()
    }

    /// Describes each time that a guest was assigned the PCI device of another.
    pub fn device_conflicts(&self) -> Vec<String> {
        self.devices.lock().conflicts.clone()
    }

    /// Runs that were started more than once. Any entry indicates a bug in the agent.
    pub fn ran_twice(&self) -> Vec<(GuestId, Run)> {
        self.inner.lock().ran_twice.clone()
    }

    /// The number of calls of this kind.
    pub fn calls(&self, call: DriverCall) -> u64 {
        self.inner.lock().calls.get(&call).copied().unwrap_or(0)
    }

    /// Ends a running guest as if it had stopped by itself. Returns whether it was running.
    pub fn end(&self, node: &str, guest: GuestId, cause: StopCause) -> bool {
        let (run, watcher) = {
            let mut inner = self.inner.lock();
            let Some(run) = inner.guests.get(node, guest).and_then(run_of) else { return false };
            // If the stop were recorded only in memory, the guest would be found running after a kill: as harmful as a
            // lost process table, and as visible.
            if inner.set(node, guest, Some(ObservedState::Stopped)).is_err() {
                return false;
            }
            (run, inner.watchers.get(node).cloned())
        };
        if let Some(watcher) = watcher {
            watcher.ended(guest, run, cause);
        }
        true
    }

    /// Makes a running guest post a password. `None`: it is not running, or its node has no watcher.
    pub fn post(&self, guest: GuestId, password: &str) -> Option<PostFuture> {
        let inner = self.inner.lock();
        let (node, _) = inner.guests.copies_of(guest).find(|(_, seen)| run_of(*seen).is_some())?;
        let watcher = inner.watchers.get(node).cloned()?;
        drop(inner);
        Some(watcher.posted(guest, password.to_owned()))
    }

    /// Replaces the traits of `node` and notifies its watcher.
    pub fn set_traits(&self, node: &str, traits: &[&str]) {
        let mut inner = self.inner.lock();
        inner.traits.insert(node.to_owned(), traits.iter().map(|name| (*name).to_owned()).collect());
        let watcher = inner.watchers.get(node).cloned();
        drop(inner);
        if let Some(watcher) = watcher {
            watcher.changed();
        }
    }

    /// The traits last set for `node` by [`FakeMachine::set_traits`].
    pub fn traits(&self, node: &str) -> Option<BTreeSet<String>> {
        self.inner.lock().traits.get(node).cloned()
    }

    /// Reboots the host of `node`: stops all guests and removes all networks and load balancers, without notifying the
    /// watcher.
    pub fn boot(&self, node: &str) {
        self.networks.lock().boot(node);
        self.balancers.lock().boot(node);
        let mut inner = self.inner.lock();
        inner.watchers.remove(node);
        *inner.boots.entry(node.to_owned()).or_default() += 1;
        for guest in inner.guests.on_node(node).into_keys() {
            inner.guests.set(node, guest, ObservedState::Stopped);
        }
    }

    /// The fact with the underlay address and key of `node`.
    pub(crate) fn underlay_fact(&self, node: &str) -> (String, String) {
        let inner = self.inner.lock();
        let boots = inner.boots.get(node).copied().unwrap_or_default();
        crate::underlay::fact(node, &format!("{} {boots}", inner.boot_id))
    }

    /// The path of the image with this hash, if the machine has a directory.
    pub(crate) fn image_path(&self, sha256: &str) -> Option<PathBuf> {
        self.dir.as_ref().map(|dir| dir.join("images").join(sha256))
    }

    /// Refuses if the hypervisor of `node` is broken.
    pub(crate) fn check_hypervisor(&self, node: &str) -> Result<(), DriverError> {
        let injected = self.inner.lock().faults.broken.get(node).cloned();
        let from_file = || std::fs::read_to_string(self.dir.as_ref()?.join(format!("broken-{node}"))).ok();
        match injected.or_else(from_file) {
            Some(error) => {
                Err(DriverError::Refused(failure!(HypervisorStartFailed, "QEMU did not start: {}", error.trim())))
            }
            None => Ok(()),
        }
    }

    pub(crate) fn check_new_guest(&self, guest: &driver::GuestSpec) -> Result<(), DriverError> {
        if self.inner.lock().faults.is_failing(guest) {
            return Err(DriverError::Refused(failure!(HypervisorStartFailed, "this fake node was told to fail")));
        }
        Ok(())
    }

    /// The time on the machine's monotonic clock.
    pub(crate) fn elapsed(&self) -> std::time::Duration {
        std::time::Duration::from_nanos(self.world.now().as_nanos())
    }

    pub(crate) fn watcher(&self, node: &str) -> Option<Arc<dyn Watcher>> {
        self.inner.lock().watchers.get(node).cloned()
    }

    pub(crate) fn watch(&self, node: &str, watcher: Arc<dyn Watcher>) {
        self.networks.lock().restart_agent(node);
        self.quiesces.lock().restart_agent(node);
        self.balancers.lock().restart_agent(node);
        self.inner.lock().watchers.insert(node.to_owned(), watcher);
    }

    /// Applies the latency and the next fault injected for `call`. Returns the result to report after the call has
    /// taken effect.
    pub(crate) async fn inject_faults(&self, call: DriverCall) -> Result<Result<(), DriverError>, DriverError> {
        let (fault, latency, full) = {
            let mut inner = self.inner.lock();
            *inner.calls.entry(call).or_default() += 1;
            let latency = inner.faults.latency.get(&call).copied().unwrap_or_default();
            (inner.faults.take(call), latency, inner.faults.disk_full)
        };
        let spread = u64::try_from(latency.spread.as_micros()).unwrap_or(u64::MAX);
        let more = if spread == 0 { 0 } else { self.world.random_below(spread) };
        let span = latency.min + std::time::Duration::from_micros(more);
        if !span.is_zero() {
            self.world.sleep(span).await;
        }
        let needs_space = [DriverCall::Prepare, DriverCall::Attach, DriverCall::Grow, DriverCall::Copy].contains(&call);
        if fault.is_none() && full && needs_space {
            return Err(DriverError::Refused(failure!(NoSpace, "no space left on the node's disk")));
        }
        inject(fault).await
    }

    pub(crate) fn observed(&self, node: &str, guest: GuestId) -> Option<ObservedState> {
        self.inner.lock().guests.get(node, guest)
    }

    /// Whether a guest runs on any node.
    pub(crate) fn runs(&self, guest: GuestId) -> bool {
        self.inner.lock().guests.copies_of(guest).any(|(_, seen)| run_of(seen).is_some())
    }

    /// Whether `guest` runs on a node that has rebooted.
    pub(crate) fn runs_after_reboot(&self, guest: GuestId) -> bool {
        let copies = self.nodes_of(guest);
        copies.iter().any(|(node, seen)| run_of(*seen).is_some() && self.inner.lock().boots.contains_key(node))
    }

    pub(crate) fn set(&self, node: &str, guest: GuestId, to: Option<ObservedState>) -> Result<(), DriverError> {
        self.inner.lock().set(node, guest, to)?;
        match to {
            Some(ObservedState::Running(_)) => self.check_single_copy(node, guest),
            None => self.forget_migration(node, guest),
            Some(ObservedState::Paused(_) | ObservedState::Stopped) => {}
        }
        Ok(())
    }

    pub(crate) fn has_node(&self, node: &str) -> bool {
        self.inner.lock().nodes.contains(node)
    }

    /// The nodes that have any resource of `guest`.
    pub(crate) fn nodes_of(&self, guest: GuestId) -> Vec<(String, ObservedState)> {
        self.inner.lock().guests.copies_of(guest).map(|(node, seen)| (node.to_owned(), seen)).collect()
    }

    /// The locations of a network's ports on other nodes, as sent to `node`; `None`: none were sent.
    pub fn remote_ports(&self, node: &str, network: NetworkId) -> Option<BTreeMap<PortId, String>> {
        let locations = self.networks.lock().locations(node, network)?;
        Some(locations.iter().map(|location| (location.port, location.node.to_string())).collect())
    }

    /// The members of `group` that the rules of `network` use on `node`; `None`: none were sent.
    pub fn group(&self, node: &str, network: NetworkId, group: GroupId) -> Option<Arc<GroupState>> {
        self.networks.lock().group(node, network, group)
    }

    /// The description of a port that `node` has applied.
    pub fn port(&self, node: &str, network: NetworkId, port: PortId) -> Option<Arc<PortState>> {
        self.networks.lock().port(node, network, port).cloned()
    }

    /// The descriptions of the routers of `network` that `node` has applied.
    pub fn routers(&self, node: &str, network: NetworkId) -> Vec<Arc<RouterState>> {
        self.networks.lock().routers(node, network)
    }

    /// The newest underlay that the agent of `node` has applied.
    pub fn underlay(&self, node: &str) -> Option<Arc<Underlay>> {
        self.networks.lock().underlay(node)
    }

    pub(crate) fn has_network(&self, node: &str, network: NetworkId) -> bool {
        self.networks.lock().has(node, network)
    }

    pub(crate) fn started(&self, node: &str, guest: GuestId, run: Run) {
        let inner = &mut *self.inner.lock();
        if inner.guests.start(node, guest, run) {
            inner.ran_twice.push((guest, run));
        }
    }
}

impl Inner {
    fn set(&mut self, node: &str, guest: GuestId, to: Option<ObservedState>) -> Result<(), DriverError> {
        if self.guests.get(node, guest) == to {
            return Ok(());
        }
        if let Some(state_file) = &mut self.state_file {
            let failed = |error| DriverError::failed(format!("the fake driver cannot write its state file: {error}"));
            state_file.record(node, guest, to).map_err(failed)?;
        }
        match to {
            Some(observed) => self.guests.set(node, guest, observed),
            None => self.guests.remove(node, guest),
        }
        Ok(())
    }
}

pub(crate) fn run_of(observed: ObservedState) -> Option<Run> {
    match observed {
        ObservedState::Running(run) | ObservedState::Paused(run) => Some(run),
        ObservedState::Stopped => None,
    }
}
