//! The holder of each IOMMU group.
//!
//! A group's record is written before the group is touched, and removed after its access is revoked. So after a crash at
//! any point the group still belongs to its guest, whose next start or removal repeats the steps.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use driver::pci::{DeviceClaim, DeviceRule, PciAddress};
use driver::{Assignment, DriverError, GuestId, Part};
use parking_lot::Mutex;
use qemu::{Context, Result, failed, files, refused};
use serde::{Deserialize, Serialize};

use crate::eligibility::Checker;
use crate::host::{Host, names};
use crate::offer::{Offer, OfferedGroup};
use crate::sysfs::Function;

/// The directory of the records, in a driver's state directory.
const DIRECTORY: &str = "pci";

/// The record of a held group.
#[derive(Clone, Serialize, Deserialize)]
struct Holding {
    guest: String,
    group: OfferedGroup,
}

/// An IOMMU group that a guest's QEMU can open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttachedGroup {
    /// The request that it satisfies, which is the same on every node.
    pub request: String,
    /// Its functions.
    pub functions: Vec<PciAddress>,
    /// The sum of the sizes of their BARs.
    pub bar_bytes: u64,
}

#[derive(Default)]
struct State {
    /// `None` until the operator's rules are known.
    offer: Option<Offer>,
    held: BTreeMap<PciAddress, Holding>,
    /// Groups whose record cannot be read, with the error. They may have a holder.
    damaged: BTreeMap<PciAddress, String>,
    /// Groups that have failed, with the error. Losing an entry is harmless, since each start resets its groups.
    withdrawn: BTreeMap<PciAddress, String>,
    /// Guests with a call in progress. A call that hangs in the kernel outlives its caller's timeout.
    busy: BTreeSet<GuestId>,
}

/// The PCI devices of one node.
pub struct Devices {
    host: Host,
    directory: PathBuf,
    state: Mutex<State>,
    /// Held while a group is checked and recorded.
    reserving: Mutex<()>,
}

struct BusyGuard<'a>(&'a Devices, GuestId);

impl Drop for BusyGuard<'_> {
    fn drop(&mut self) {
        self.0.state.lock().busy.remove(&self.1);
    }
}

fn record_path(directory: &Path, address: PciAddress) -> PathBuf {
    directory.join(format!("{address}.json"))
}

impl Devices {
    /// Reads the holders from a driver's state directory.
    pub fn open(host: Host, state_dir: &Path) -> Devices {
        let (directory, mut state) = (state_dir.join(DIRECTORY), State::default());
        for address in names(&directory).iter().filter_map(|name| name.strip_suffix(".json")?.parse().ok()) {
            match files::read::<Holding>(&record_path(&directory, address)) {
                Ok(holding) => state.held.extend(holding.map(|holding| (address, holding))),
                Err(error) => state.damaged.extend([(address, error.to_string())]),
            }
        }
        Devices { host, directory, state: Mutex::new(state), reserving: Mutex::new(()) }
    }

    /// Offers the groups that `rules` select, including withdrawn ones. Touches no device.
    pub fn offer(&self, rules: &[DeviceRule]) {
        let offer = Offer::new(&self.host, rules);
        let mut state = self.state.lock();
        state.offer = Some(offer);
        state.withdrawn.clear();
    }

    /// The offered groups, including held ones.
    pub fn parts(&self) -> Vec<Part> {
        let state = self.state.lock();
        let offered = state.offer.iter().flat_map(|offer| &offer.groups);
        let available = offered.filter(|(address, group)| state.obstacle(**address, group).is_none());
        let find_cell = |address: &PciAddress| state.offer.as_ref()?.cells.get(address).copied();
        let part = |(address, group): (&PciAddress, &OfferedGroup)| Part {
            name: address.part(),
            resources: BTreeMap::from([(group.class.clone(), 1)]),
            traits: find_cell(address).map(driver::numa::format_cell_trait).into_iter().collect(),
        };
        available.map(part).collect()
    }

    /// Why selected devices are not offered.
    pub fn problems(&self) -> Vec<String> {
        let state = self.state.lock();
        let Some(offer) = &state.offer else { return Vec::new() };
        let withheld = offer.groups.iter().filter_map(|(address, group)| {
            Some(format!("the PCI device {address} is not offered: {}", state.obstacle(*address, group)?))
        });
        offer.problems.iter().cloned().chain(withheld).collect()
    }

    /// Whether `guest` holds a group.
    pub fn is_holder(&self, guest: GuestId) -> bool {
        !self.held_by(guest).is_empty()
    }

    fn held_by(&self, guest: GuestId) -> Vec<(PciAddress, OfferedGroup)> {
        let state = self.state.lock();
        let own = state.held.iter().filter(|(_, holding)| holding.guest.parse().ok() == Some(guest));
        own.map(|(address, holding)| (*address, holding.group.clone())).collect()
    }

    fn enter(&self, guest: GuestId) -> Result<BusyGuard<'_>> {
        let is_free = self.state.lock().busy.insert(guest);
        is_free.then(|| BusyGuard(self, guest)).ok_or_else(|| failed!("a PCI device of the guest does not respond"))
    }

    /// Makes `guest` the holder of exactly the groups in `assignment`. The guest must not be using any other.
    /// `neighbours` are the state directories of the host's other drivers.
    pub fn reserve(&self, guest: GuestId, assignment: &Assignment, neighbours: &[PathBuf]) -> Result<()> {
        let _busy = self.enter(guest)?;
        let claims = assignment.devices().map_err(DriverError::refused)?;
        for (address, group) in self.held_by(guest) {
            if !claims.iter().any(|claim| (claim.address, claim.class) == (address, &*group.class)) {
                self.release(address, &group)?;
            }
        }
        claims.iter().try_for_each(|claim| self.acquire(guest, claim, neighbours))
    }

    fn acquire(&self, guest: GuestId, claim: &DeviceClaim<'_>, neighbours: &[PathBuf]) -> Result<()> {
        let (_one_at_a_time, address) = (self.reserving.lock(), claim.address);
        let path = record_path(&self.directory, address);
        let new = self.state.lock().new_holding(guest, claim)?;
        let is_new = new.is_some();
        if let Some(holding) = new {
            // In memory first: a write that fails may still leave the file, which the guest's removal must find.
            self.state.lock().held.insert(address, holding.clone());
            let written = std::fs::create_dir_all(&self.directory).and_then(|()| files::write(&path, &holding));
            if let Err(error) = written {
                self.forget(address)?;
                return Err(error).context("cannot record the holder of a PCI device");
            }
        }
        // Each driver writes before it looks, so at most one of them proceeds.
        if neighbours.iter().any(|other| record_path(&other.join(DIRECTORY), address).exists()) {
            if is_new {
                self.forget(address)?;
            }
            return Err(refused!("the PCI device {address} belongs to another node of this host: offer it only once"));
        }
        Ok(())
    }

    /// Binds and resets the reserved groups of a guest that has no process, and gives `user` access to them.
    pub fn attach(&self, guest: GuestId, assignment: &Assignment, user: u32) -> Result<Vec<AttachedGroup>> {
        let _busy = self.enter(guest)?;
        let (held, checker) = (self.held_by(guest), Checker::new(&self.host));
        let attach = |claim: &DeviceClaim<'_>| {
            let address = claim.address;
            let recorded = held.iter().find(|(other, _)| *other == address);
            let (_, recorded) = recorded.ok_or_else(|| failed!("the PCI device {address} is not reserved"))?;
            self.attach_group(&checker, claim, recorded, user).map_err(|why| {
                self.withdraw(address, &why);
                refused!("the PCI device {address} cannot be attached: {why}")
            })
        };
        assignment.devices().map_err(DriverError::refused)?.iter().map(attach).collect()
    }

    fn attach_group(
        &self,
        checker: &Checker<'_>,
        claim: &DeviceClaim<'_>,
        recorded: &OfferedGroup,
        user: u32,
    ) -> Result<AttachedGroup, String> {
        // The host may have changed since the offer, or rebooted with other hardware.
        let first = self.host.function(claim.address).ok_or("it no longer exists")?;
        let group = checker.check(&first, &|_| true)?;
        if group.identity() != recorded.members {
            return Err(format!("its IOMMU group has changed, and now contains {}", group.identity().join(", ")));
        }
        let hand_over = || {
            self.host.bind(&group)?;
            self.host.reset(&group.members)?;
            if let Some(interface) = &recorded.interface {
                self.host.configure(&first, interface, claim.nic)?;
            }
            self.host.grant(group.number, user)
        };
        hand_over().map_err(|error| error.to_string())?;
        let functions: Vec<PciAddress> = group.members.iter().map(|member| member.address).collect();
        let bar_bytes = functions.iter().map(|address| self.host.bar_bytes(*address)).sum();
        Ok(AttachedGroup { request: claim.group.to_owned(), functions, bar_bytes })
    }

    /// Takes a group back. A device that fails is withdrawn, and does not prevent the removal of its guest.
    fn release(&self, address: PciAddress, recorded: &OfferedGroup) -> Result<()> {
        let number = self.host.function(address).and_then(|first| first.group);
        let members = number.map(|number| self.host.endpoints(number)).unwrap_or_default();
        // With a host driver on any member, the guest has not had the group since the host booted.
        if let (Some(number), Some(first)) = (number, members.first())
            && first.address == address
            && members.iter().all(Function::is_on_vfio)
        {
            self.host.revoke(number).context(&format!("cannot revoke the access to the PCI device {address}"))?;
            let reset = self.host.reset(&members);
            let cleared = recorded.interface.as_ref().map_or(Ok(()), |name| self.host.configure(first, name, None));
            if let Err(error) = reset.and(cleared) {
                self.withdraw(address, &error.to_string());
            }
        }
        self.forget(address)
    }

    fn forget(&self, address: PciAddress) -> Result<()> {
        files::remove_synced(&record_path(&self.directory, address))?;
        self.state.lock().held.remove(&address);
        Ok(())
    }

    fn withdraw(&self, address: PciAddress, error: &str) {
        tracing::warn!(%address, error, "a PCI device is withdrawn");
        self.state.lock().withdrawn.insert(address, error.to_owned());
    }
}

impl State {
    /// Why a group that the rules select cannot be claimed.
    fn obstacle(&self, address: PciAddress, group: &OfferedGroup) -> Option<String> {
        if let Some(error) = self.damaged.get(&address) {
            return Some(format!("{error}; if no server has the device, delete the file and restart the agent"));
        }
        if let Some(error) = self.withdrawn.get(&address) {
            return Some(format!("{error}; SIGHUP to the agent offers it again"));
        }
        let holding = self.held.get(&address).filter(|holding| holding.group.class != group.class)?;
        Some(format!("the server {} holds it under its previous name", holding.guest))
    }

    /// The record to write for a claim; `None` if the guest holds the group already.
    fn new_holding(&self, guest: GuestId, claim: &DeviceClaim<'_>) -> Result<Option<Holding>> {
        let (address, guest) = (claim.address, guest.to_string());
        match self.held.get(&address) {
            Some(holding) if holding.guest == guest => return Ok(None),
            Some(holding) => return Err(refused!("the PCI device {address} belongs to the guest {}", holding.guest)),
            None => {}
        }
        let offer = self.offer.as_ref().ok_or_else(|| failed!("the node has not read its offers file yet"))?;
        let group = offer.groups.get(&address).filter(|group| group.class == claim.class);
        let group = group.ok_or_else(|| refused!("the node no longer offers the PCI device {address}"))?;
        match self.obstacle(address, group) {
            Some(why) => Err(refused!("the PCI device {address} is not offered: {why}")),
            None => Ok(Some(Holding { guest, group: group.clone() })),
        }
    }
}
