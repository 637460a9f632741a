//! Trunks: the NIC of a parent port also carries subports, each as a VLAN.
//!
//! A subport stores no node. It is wherever its parent is bound ([`parent_of`]), so the workflows that bind and release
//! a server's ports never write it, however many there are.
//!
//! Every change of a trunk's subports writes their records and the parent's. That serialises it with other such changes
//! and with the deletion of any of these ports, and makes nodes receive the parent's new description.
//!
//! The functions here plan a request of any size. One that exceeds a transaction is committed in [`batch`]es.

pub mod batch;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use node_spec::GuestId;
use store::{DecodeError, Reader, Record, Revision};

use crate::error::{NetError, PortError, TrunkError};
use crate::keys::{self, PortTerm};
use crate::kind::{NetResourceKind, Resource};
use crate::name::{PortId, ProjectId, TrunkId};
use crate::plan::{self, Plan};
use crate::quota;
use crate::record::network::Network;
use crate::record::port::{Holder, Port};
use crate::standard::Standard;

pub use crate::record::port::Subport;
pub use crate::record::trunk::Trunk;

/// The valid VLAN ids.
pub const VLANS: RangeInclusive<u16> = 1..=node_spec::trunk::VLAN_MAX;
/// Maximum subports per trunk. The command that creates a guest describes all of them.
pub const SUBPORTS_MAX: usize = 500;

/// Whether a server's boot may still be undone, which deletes the ports that were created for it.
pub type IsBuilding = fn(&Reader<'_>, GuestId) -> Result<bool, DecodeError>;

/// A port to add to a trunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewSubport {
    /// The port.
    pub port: PortId,
    /// The VLAN id of its frames on the parent's NIC.
    pub vlan: u16,
}

/// A trunk to create.
#[derive(Clone, Debug)]
pub struct NewTrunk {
    /// Name.
    pub name: String,
    /// Description.
    pub description: String,
    /// Its owner, if that is not the caller's project.
    pub project: Option<ProjectId>,
    /// Its parent port.
    pub parent: PortId,
    /// See [`Trunk::admin_state_up`].
    pub admin_state_up: bool,
    /// Its first subports.
    pub subports: Vec<NewSubport>,
}

impl NewTrunk {
    /// An enabled trunk without a name.
    pub fn on(parent: PortId, subports: Vec<NewSubport>) -> NewTrunk {
        let (name, description) = (String::new(), String::new());
        NewTrunk { name, description, project: None, parent, admin_state_up: true, subports }
    }
}

/// Changes to a trunk.
#[derive(Clone, Debug, Default)]
pub struct Change {
    /// Name.
    pub name: Option<String>,
    /// Description.
    pub description: Option<String>,
    /// See [`Trunk::admin_state_up`].
    pub admin_state_up: Option<bool>,
}

/// The parent of a subport. `None` for any other port.
pub fn parent_of(reader: &Reader<'_>, port: &Port) -> Result<Option<Arc<Port>>, DecodeError> {
    let Some(subport) = port.subport() else { return Ok(None) };
    Ok(reader.shared::<Port>(&subport.parent)?.map(|(parent, _)| parent))
}

/// The node that a port is on: the one that it is bound to, or that its parent is bound to.
pub fn node_of(reader: &Reader<'_>, port: &Port) -> Result<Option<String>, DecodeError> {
    let parent = parent_of(reader, port)?;
    Ok(parent.as_deref().unwrap_or(port).node().map(str::to_owned))
}

/// The subports of a parent port, by VLAN id.
pub fn subports_of(reader: &Reader<'_>, parent: PortId) -> Result<Vec<(Arc<Port>, Revision)>, DecodeError> {
    let term = PortTerm::Subports(parent).text();
    let mut subports = reader.shared_by::<Port>(keys::PORTS, &term).collect::<Result<Vec<_>, _>>()?;
    subports.sort_by_key(|(port, _)| port.subport().map(|subport| subport.vlan));
    Ok(subports)
}

/// The subports of all trunk parents among `ports`.
pub fn subports_of_all<'p>(
    reader: &Reader<'_>,
    ports: impl IntoIterator<Item = &'p Port>,
) -> Result<Vec<Arc<Port>>, DecodeError> {
    let mut all = Vec::new();
    for parent in ports.into_iter().filter(|port| port.trunk.is_some()) {
        all.extend(subports_of(reader, parent.id)?.into_iter().map(|(port, _)| port));
    }
    Ok(all)
}

/// Rejects the parent port of a trunk, for a request that would delete it or give it to a router or load balancer.
pub fn refuse_parent(port: &Port) -> Result<(), NetError> {
    port.trunk.map_or(Ok(()), |trunk| Err(TrunkError::IsParent(port.id, trunk).into()))
}

/// Creates a trunk. Its parent may belong to a running server.
pub fn create(plan: &mut Plan<'_>, new: NewTrunk, is_building: IsBuilding) -> Result<Trunk, NetError> {
    let project = plan.requester.owner_of_new(new.project)?;
    check_distinct_vlans(&new.subports)?;
    let (mut parent, revision) = plan::owned::<Port>(plan.reader, plan.requester, &new.parent)?;
    check_unused(&parent)?;
    let user = match &parent.holder {
        Holder::Server { server, created_for_server: true, .. } if is_building(plan.reader, *server)? => {
            Some(format!("its server {server} is being built; try again when that is active"))
        }
        Holder::Free { .. } | Holder::Server { .. } => None,
        Holder::Router(_) | Holder::Gateway(_) | Holder::Floating(_) | Holder::Balancer { .. } | Holder::Subport(_) => {
            Some(format!("it belongs to the device {}, which is not a server", parent.device_id()))
        }
    };
    if let Some(user) = user {
        return Err(TrunkError::ParentInUse(parent.id, user).into());
    }
    let trunk = Trunk {
        id: TrunkId::from_uuid(plan.draw_id()),
        standard: Standard::new(new.name, new.description, project, plan.now()),
        parent: parent.id,
        admin_state_up: new.admin_state_up,
    };
    quota::claim(plan.reader, &mut plan.txn, &trunk.standard.project, Resource::Trunk, 1)?;
    plan.txn.create(trunk.key(), trunk.encode());
    attach(plan, &trunk, &parent, &new.subports)?;
    parent.trunk = Some(trunk.id);
    write_port(plan, parent, revision);
    Ok(trunk)
}

/// Changes a trunk's attributes.
pub fn update(plan: &mut Plan<'_>, id: TrunkId, change: Change) -> Result<Trunk, NetError> {
    let (mut trunk, revision) = plan::owned::<Trunk>(plan.reader, plan.requester, &id)?;
    trunk.standard.name = change.name.unwrap_or(trunk.standard.name);
    trunk.standard.description = change.description.unwrap_or(trunk.standard.description);
    trunk.admin_state_up = change.admin_state_up.unwrap_or(trunk.admin_state_up);
    Ok(write_trunk(plan, trunk, revision))
}

/// Adds subports: all, or none.
pub fn add_subports(plan: &mut Plan<'_>, id: TrunkId, new: &[NewSubport]) -> Result<Trunk, NetError> {
    let (trunk, revision) = enabled(plan, id)?;
    check_distinct_vlans(new)?;
    if new.is_empty() {
        return Ok(trunk);
    }
    let (parent, parent_revision) = read_parent(plan, &trunk)?;
    attach(plan, &trunk, &parent, new)?;
    write_port(plan, parent, parent_revision);
    Ok(write_trunk(plan, trunk, revision))
}

/// Removes subports: all, or none. The ports remain, without a device.
pub fn remove_subports(plan: &mut Plan<'_>, id: TrunkId, ports: &[PortId]) -> Result<Trunk, NetError> {
    let (trunk, revision) = enabled(plan, id)?;
    if ports.is_empty() {
        return Ok(trunk);
    }
    let mut seen = BTreeSet::new();
    for port in ports {
        let is_member = |port: &Port| port.subport().is_some_and(|subport| subport.trunk == id);
        let found = plan.reader.get::<Port>(port)?.filter(|(port, _)| is_member(port) && seen.insert(port.id));
        let (port, revision) = found.ok_or(TrunkError::NoSubport(*port, id))?;
        detach(plan, port, revision, "");
    }
    let (parent, parent_revision) = read_parent(plan, &trunk)?;
    write_port(plan, parent, parent_revision);
    Ok(write_trunk(plan, trunk, revision))
}

/// Deletes a trunk. Its ports remain, and a server keeps the parent as an ordinary NIC.
pub fn delete(plan: &mut Plan<'_>, id: TrunkId) -> Result<(), NetError> {
    let (trunk, revision) = enabled(plan, id)?;
    remove(plan, &trunk, revision)
}

/// [`delete`] for an accepted request, which applies even if the trunk was disabled since.
pub fn remove(plan: &mut Plan<'_>, trunk: &Trunk, revision: Revision) -> Result<(), NetError> {
    plan.txn.remove(trunk.key(), revision);
    quota::release(&mut plan.txn, &trunk.standard.project, Resource::Trunk, 1);
    for (port, revision) in subports_of(plan.reader, trunk.parent)? {
        detach(plan, Port::clone(&port), revision, "");
    }
    let (parent, revision) = read_parent(plan, trunk)?;
    write_port(plan, Port { trunk: None, ..parent }, revision);
    Ok(())
}

/// The trunk, if the caller may change its subports now.
fn enabled(plan: &Plan<'_>, id: TrunkId) -> Result<(Trunk, Revision), NetError> {
    let (trunk, revision) = plan::owned::<Trunk>(plan.reader, plan.requester, &id)?;
    if trunk.admin_state_up { Ok((trunk, revision)) } else { Err(TrunkError::Disabled(id).into()) }
}

fn read_parent(plan: &Plan<'_>, trunk: &Trunk) -> Result<(Port, Revision), NetError> {
    plan.reader.get::<Port>(&trunk.parent)?.ok_or_else(|| NetError::missing(NetResourceKind::Port, &trunk.parent))
}

/// A request that repeats a VLAN id is malformed, whereas the id of an existing subport is a conflict.
fn check_distinct_vlans(new: &[NewSubport]) -> Result<(), NetError> {
    let mut seen = BTreeSet::new();
    match new.iter().find(|subport| !seen.insert(subport.vlan)) {
        Some(NewSubport { port, vlan }) => {
            Err(NetError::Invalid(format!("Segmentation ID '{vlan}' for '{port}' is not unique.")))
        }
        None => Ok(()),
    }
}

/// Rejects a port that is in a trunk already, or that cannot be in one.
pub(crate) fn check_unused(port: &Port) -> Result<(), NetError> {
    if let Some(subport) = port.subport() {
        Err(TrunkError::SubportInUse(port.id, subport.trunk).into())
    } else if let Some(trunk) = port.trunk {
        Err(TrunkError::ParentInUse(port.id, format!("it is the parent port of the trunk {trunk}")).into())
    } else if port.is_direct {
        Err(NetError::Invalid(format!(
            "The port {} is of binding:vnic_type 'direct', and cannot be in a trunk.",
            port.id
        )))
    } else {
        Ok(())
    }
}

fn mtu_of(reader: &Reader<'_>, port: &Port) -> Result<u16, NetError> {
    let found = reader.shared::<Network>(&port.network)?;
    found.map(|(network, _)| network.mtu).ok_or_else(|| NetError::missing(NetResourceKind::Network, &port.network))
}

/// Makes ports subports. The caller writes the parent's record.
fn attach(plan: &mut Plan<'_>, trunk: &Trunk, parent: &Port, new: &[NewSubport]) -> Result<(), NetError> {
    let existing = subports_of(plan.reader, parent.id)?;
    if existing.len() + new.len() > SUBPORTS_MAX {
        return Err(NetError::Invalid(format!("A trunk has at most {SUBPORTS_MAX} subports: use a further trunk.")));
    }
    let mut vlans: BTreeSet<u16> = existing.iter().filter_map(|(port, _)| Some(port.subport()?.vlan)).collect();
    let (parent_mtu, mut seen) = (mtu_of(plan.reader, parent)?, BTreeSet::new());
    for &NewSubport { port: id, vlan } in new {
        if !VLANS.contains(&vlan) {
            return Err(NetError::Invalid(format!("The segmentation_id {vlan} is not in {VLANS:?}.")));
        }
        if !seen.insert(id) {
            return Err(NetError::Invalid(format!("sub_ports: the port {id} is listed twice.")));
        }
        if id == parent.id {
            return Err(TrunkError::ParentInUse(id, "it is the parent port of this trunk".into()).into());
        }
        let (mut port, revision) = plan::owned::<Port>(plan.reader, plan.requester, &id)?;
        check_unused(&port)?;
        if !plan.is_takeover() {
            plan::refuse_staged(&port)?;
        }
        let (device, mtu) = (port.device_id(), mtu_of(plan.reader, &port)?);
        if !device.is_empty() {
            return Err(PortError::Attached { port: id, network: port.network, device }.into());
        }
        if mtu > parent_mtu {
            return Err(TrunkError::Mtu { port: id, mtu, parent_mtu, trunk: trunk.id }.into());
        }
        if !vlans.insert(vlan) {
            return Err(TrunkError::DuplicateVlan(vlan, trunk.id).into());
        }
        port.holder = Holder::Subport(Subport { trunk: trunk.id, parent: parent.id, vlan });
        write_port(plan, port, revision);
    }
    Ok(())
}

fn detach(plan: &mut Plan<'_>, port: Port, revision: Revision, device_owner: &str) {
    let holder = Holder::Free { device_id: String::new(), device_owner: device_owner.to_owned() };
    write_port(plan, Port { holder, ..port }, revision);
}

fn write_port(plan: &mut Plan<'_>, mut port: Port, revision: Revision) {
    plan.save(&mut port, revision);
}

fn write_trunk(plan: &mut Plan<'_>, mut trunk: Trunk, revision: Revision) -> Trunk {
    plan.save(&mut trunk, revision);
    trunk
}
