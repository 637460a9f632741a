//! Allocating a new subnet's range from a pool.
//!
//! An allocation increments the pool's subnet counter and requires it to be otherwise unchanged. Of two allocations
//! that see the same free range, one is retried.

use ipnet::IpNet;
use store::{Reader, Record, Revision, Txn};
use world::ids::uuid::Uuid;

use super::{PoolError, SubnetPool, space};
use crate::error::{InputError, NetError};
use crate::keys;
use crate::name::{AddressScopeId, ProjectId, SubnetPoolId};
use crate::plan::{self, Plan};
use crate::subnet::Subnet;

/// The pool to allocate from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PoolChoice {
    /// A specific pool.
    This(SubnetPoolId),
    /// The default of an IP version.
    Default {
        /// Whether that is IPv6.
        ipv6: bool,
    },
}

/// The range to allocate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Size {
    /// One of the pool's default length.
    Default,
    /// One of this prefix length.
    Length(u8),
    /// This exact range. Host bits are cleared.
    Exactly(IpNet),
}

/// A subnet's allocation request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AllocationRequest {
    /// The pool to allocate from.
    pub pool: PoolChoice,
    /// The range to allocate.
    pub size: Size,
    /// Whether the pool must be IPv6 or IPv4. `None` accepts either.
    pub ipv6: Option<bool>,
}

/// The subnets allocated from a pool.
pub(super) fn subnets(reader: &Reader<'_>, pool: SubnetPoolId) -> Result<Vec<Subnet>, NetError> {
    let term = keys::from_pool(pool);
    reader.by::<Subnet>(keys::SUBNETS, &term).map(|found| Ok(found?.0)).collect()
}

fn find(plan: &Plan<'_>, which: PoolChoice) -> Result<(SubnetPool, Revision), NetError> {
    let ipv6 = match which {
        PoolChoice::This(id) => return plan::visible::<SubnetPool>(plan.reader, plan.requester, &id),
        PoolChoice::Default { ipv6 } => ipv6,
    };
    let key = keys::default_pool(ipv6);
    let id = plan.reader.entry(&key).and_then(store::Entry::record).and_then(|id| Uuid::from_slice(id).ok());
    let found = id.map(|id| plan::visible::<SubnetPool>(plan.reader, plan.requester, &SubnetPoolId::from_uuid(id)));
    match found {
        // A pool that the caller cannot see counts as missing.
        None | Some(Err(NetError::NotFound { .. })) => {
            let version = if ipv6 { 6 } else { 4 };
            Err(InputError::of_subnet(format!("No default subnetpool found for IPv{version}.")))
        }
        Some(found) => found,
    }
}

/// Allocates a range for a subnet of `project`. `pending` are subnets created by the same transaction.
pub(crate) fn allocate(
    plan: &mut Plan<'_>,
    wanted: &AllocationRequest,
    project: &ProjectId,
    pending: &[Subnet],
) -> Result<(IpNet, SubnetPoolId), NetError> {
    let (pool, revision) = find(plan, wanted.pool)?;
    plan.refuse_shared(&pool, "its free ranges are unknown")?;
    let exact = match wanted.size {
        Size::Default | Size::Length(_) => None,
        Size::Exactly(range) => Some(range.trunc()),
    };
    let requested = exact.map(|range| range.addr().is_ipv6()).or(wanted.ipv6);
    if [requested, wanted.ipv6].into_iter().flatten().any(|ipv6| ipv6 != pool.ipv6) {
        let version = pool.ip_version();
        return Err(InputError::of_subnet(format!("The subnet pool {} has only IPv{version} ranges.", pool.id)));
    }
    let length = match wanted.size {
        Size::Default => pool.default_length,
        Size::Length(length) => length,
        Size::Exactly(range) => range.prefix_len(),
    };
    if length < pool.min_length && !plan.is_import() {
        return Err(PoolError::TooLarge { length, min: pool.min_length }.into());
    }
    if length > pool.max_length && !plan.is_import() {
        return Err(PoolError::TooSmall { length, max: pool.max_length }.into());
    }
    let mut others = subnets(plan.reader, pool.id)?;
    others.extend(pending.iter().filter(|other| other.subnet_pool == Some(pool.id)).cloned());
    let taken: Vec<IpNet> = others.iter().map(|other| other.cidr).collect();
    let free = space::without(&pool.prefixes, &taken);
    let range = match exact {
        Some(range) => free.iter().any(|free| free.contains(&range)).then_some(range).ok_or(PoolError::NotFree(range)),
        None => space::first(&free, length).ok_or(PoolError::Exhausted(length)),
    }?;
    let own = others.iter().filter(|other| other.standard.project == *project).map(|other| &other.cidr);
    if !plan.is_takeover() {
        check_quota(&pool, own.chain([&range]))?;
    }
    // Requires that the pool is unchanged and that no range was allocated since.
    plan.txn.unchanged(pool.key(), revision);
    let uses = keys::pool_use(pool.id);
    plan.require_unchanged(uses.clone());
    plan.txn.add(uses, 1, None);
    Ok((range, pool.id))
}

fn check_quota<'r>(pool: &SubnetPool, ranges: impl Iterator<Item = &'r IpNet>) -> Result<(), PoolError> {
    let Some(quota) = pool.quota.filter(|quota| *quota > 0) else { return Ok(()) };
    let unit = if pool.ipv6 { 1 << 64 } else { 1 };
    let sum = ranges.map(space::size).fold(0, u128::saturating_add);
    if sum > u128::from(quota).saturating_mul(unit) { Err(PoolError::Quota(quota)) } else { Ok(()) }
}

/// Releases the range of a deleted subnet.
pub(crate) fn release(txn: &mut Txn, subnet: &Subnet) {
    if let Some(pool) = subnet.subnet_pool {
        txn.add(keys::pool_use(pool), -1, None);
    }
}

/// Subnets of one IP version on a network must come from one pool, or from pools of one address scope.
pub(crate) fn check_affinity<'s>(
    plan: &mut Plan<'_>,
    subnet: &Subnet,
    others: impl Iterator<Item = &'s Subnet>,
) -> Result<(), NetError> {
    for other in others.filter(|other| other.ip_version() == subnet.ip_version()) {
        if other.subnet_pool == subnet.subnet_pool {
            continue;
        }
        let scopes = (scope(plan, subnet.subnet_pool)?, scope(plan, other.subnet_pool)?);
        match scopes {
            (Some(one), Some(other)) if one == other => {}
            (Some(_), Some(_)) => return Err(PoolError::ScopeAffinity.into()),
            (None, _) | (_, None) => return Err(PoolError::Affinity.into()),
        }
    }
    Ok(())
}

/// The address scope of a pool, required to stay unchanged until the commit.
fn scope(plan: &mut Plan<'_>, pool: Option<SubnetPoolId>) -> Result<Option<AddressScopeId>, NetError> {
    let Some(id) = pool else { return Ok(None) };
    let Some((pool, revision)) = plan.reader.get::<SubnetPool>(&id)? else { return Ok(None) };
    plan.txn.unchanged(pool.key(), revision);
    // A concurrent change of the scope must notice the new subnet.
    plan.txn.add(keys::pool_use(id), 0, None);
    Ok(pool.scope)
}
