//! Creates resources with given ids, and removes them again. A takeover calls it, and [`crate::restore`] shares its parts.
//!
//! A [`Blueprint`] is the record that is wanted. The ordinary create function runs on the request that follows from it,
//! so its validation, claims and counters apply. Quota is counted, but never refuses: the resource exists already.
//!
//! The record is [staged](ImportState::Staged) in the same commit. [`crate::node`] omits staged routers and floating
//! IPs, and no ordinary request attaches a staged port or creates one on a staged network.
//!
//! [`stage_batch`] and [`withdraw_batch`] plan one transaction each, and return true when nothing is left to do.

mod blueprint;
mod compare;
mod create;
mod parts;
mod refresh;
mod withdraw;

use store::{Op, Record};

use crate::address::{self, Pool};
use crate::error::NetError;
use crate::keys::PortTerm;
use crate::kind::{NetResourceKind, Resource};
use crate::name::{PortId, SubnetId};
use crate::plan::{self, GivenValues, Plan};
use crate::port::{Holder, Port};
use crate::record::policy::Policy;
use crate::server::ServerNeeds;
use crate::standard::ImportState;
use crate::subnet::{self, IMPORTED_POOLS_MAX, Subnet};

pub use blueprint::Blueprint;
pub(crate) use blueprint::{edit, give_id};
pub use compare::list_differences;
pub(crate) use create::{create, create_port, request_target};
pub(crate) use parts::{add_rule, request_rule};
pub use refresh::refresh;
pub use withdraw::withdraw_batch;

/// A resource to import.
#[derive(Clone, Copy, Debug)]
pub struct ImportRequest<'a> {
    /// The resource.
    pub blueprint: &'a Blueprint,
    /// The RBAC policies that share it.
    pub policies: &'a [Policy],
    /// Its first state.
    pub state: ImportState,
    /// Whether every physical network counts as configured, as in a rehearsal.
    pub assumes_physnets: bool,
}

/// Creates the record or, if it exists, some of its missing parts. The requester is an administrator in its project,
/// and has checked that an existing record stems from this import.
pub fn stage_batch(plan: &mut Plan<'_>, request: &ImportRequest<'_>) -> Result<bool, NetError> {
    plan.bypass_bin();
    plan.given = Some(GivenValues { assumes_physnets: request.assumes_physnets, ..GivenValues::default() });
    if request.blueprint.read_stored(plan.reader)?.is_none() {
        create(plan, request.blueprint, Some(request.state))?;
    } else {
        parts::add_batch(plan, request.blueprint)?;
    }
    if plan.txn.ops.is_empty() {
        parts::sync_policies(plan, request.blueprint, request.policies)?;
    }
    for op in &mut plan.txn.ops {
        if let Op::Add { key, limit, .. } = op
            && Resource::of_use_key(key).is_some()
        {
            *limit = None;
        }
    }
    Ok(plan.txn.ops.is_empty())
}

/// Sets the state of the blueprint's record. Clients see no change, so its revision number stays.
pub fn set_state(plan: &mut Plan<'_>, blueprint: &Blueprint, state: Option<ImportState>) -> Result<(), NetError> {
    blueprint.record().edit_standard(plan, &|standard| standard.import = state)
}

/// Attaches an imported port to its server. Its quota is claimed already.
pub fn attach_port(
    plan: &mut Plan<'_>,
    needs: &ServerNeeds<'_>,
    id: PortId,
    nic: u32,
    created_for_server: bool,
) -> Result<Port, NetError> {
    let (mut port, revision) = plan::owned::<Port>(plan.reader, plan.requester, &id)?;
    if port.server() == Some(needs.server) {
        return Ok(port);
    }
    let device = port.device_id();
    if !device.is_empty() && device != needs.server.to_string() {
        return Err(NetError::in_use(NetResourceKind::Port, &id, format!("it is attached to the device {device}")));
    }
    port.holder = Holder::Server {
        server: needs.server,
        // The server's deletion returns the quota of such ports to its own project.
        created_for_server: created_for_server && port.standard.project == plan.requester.project,
        node: needs.node.map(str::to_owned),
        zone: needs.zone.to_owned(),
        nic,
    };
    port.dhcp.is_of_server = port.dhcp.host_name == needs.host_name;
    port.dhcp.follow_server(needs.host_name);
    plan.txn.replace(port.key(), revision, port.encode());
    Ok(port)
}

/// Adds addresses that the other cloud has given up to the allocation pools of a subnet.
pub fn extend_pools(plan: &mut Plan<'_>, id: SubnetId, ranges: &[Pool]) -> Result<(), NetError> {
    plan.given = Some(GivenValues::default());
    let (subnet, _) = plan::owned::<Subnet>(plan.reader, plan.requester, &id)?;
    if address::subtract(ranges, &subnet.pools).is_empty() {
        return Ok(());
    }
    let mut pools = address::merge(subnet.pools.iter().chain(ranges).copied());
    // An address outside the pools stays with its port, and is only not allocated again.
    pools.sort_by_key(|pool| std::cmp::Reverse(pool.size()));
    pools.truncate(IMPORTED_POOLS_MAX);
    pools.sort_by_key(Pool::first);
    subnet::update(plan, id, subnet::Change { pools: Some(pools), ..subnet::Change::default() }).map(drop)
}

/// [`extend_pools`] with those addresses of `ranges` that ports have here. The others may have stayed in the other cloud.
pub fn adopt_addresses(plan: &mut Plan<'_>, id: SubnetId, ranges: &[Pool]) -> Result<(), NetError> {
    let ports = plan::ports(plan.reader, PortTerm::Subnet(id))?;
    let fixed_ips = ports.iter().flat_map(|(port, _)| &port.fixed_ips);
    let used: Vec<Pool> = fixed_ips.map(|fixed| Pool::from(fixed.address)).collect();
    // Without ports, the subnet may have been deleted.
    if used.is_empty() { Ok(()) } else { extend_pools(plan, id, &address::intersect(ranges, &used)) }
}
