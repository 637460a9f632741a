//! Subnet pools: prefixes from which subnets are allocated without overlap.
//!
//! A pool only governs subnet addresses; nodes do not know about it.

mod allocation;
mod space;

use std::collections::BTreeSet;

use bytes::Bytes;
use ipnet::IpNet;
use store::Record;

use crate::address;
use crate::error::{NetError, PoolError};
use crate::keys;
use crate::name::{AddressScopeId, ProjectId, SubnetPoolId};
use crate::plan::{self, Plan};
use crate::policy::{self, Object};
use crate::quota::{self, Resource};
use crate::scope::AddressScope;
use crate::standard::Standard;

pub use crate::record::pool::SubnetPool;
pub use allocation::{AllocationRequest, PoolChoice, Size};
pub(crate) use allocation::{allocate, check_affinity, release};

/// Maximum prefixes per pool.
const PREFIXES_MAX: usize = 200;

/// The prefix lengths of allocated subnets, where specified.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lengths {
    /// Minimum length (largest subnet).
    pub min: Option<u8>,
    /// Default length.
    pub default: Option<u8>,
    /// Maximum length (smallest subnet).
    pub max: Option<u8>,
}

/// A pool to create.
#[derive(Clone, Debug, Default)]
pub struct NewPool {
    /// Name.
    pub name: String,
    /// Description.
    pub description: String,
    /// Its owner, if that is not the caller's project.
    pub project: Option<ProjectId>,
    /// Its prefixes. Host bits are cleared.
    pub prefixes: Vec<IpNet>,
    /// Prefix lengths of its subnets.
    pub lengths: Lengths,
    /// Per-project quota: see [`SubnetPool::quota`].
    pub quota: Option<u64>,
    /// Whether every project may use it.
    pub shared: bool,
    /// Whether it is the default pool of its IP version.
    pub is_default: bool,
    /// Its address scope.
    pub scope: Option<AddressScopeId>,
}

/// Changes to a pool.
#[derive(Clone, Debug, Default)]
pub struct Change {
    /// Name.
    pub name: Option<String>,
    /// Description.
    pub description: Option<String>,
    /// The new prefixes, which must cover the existing ones.
    pub prefixes: Option<Vec<IpNet>>,
    /// Prefix lengths of its subnets.
    pub lengths: Lengths,
    /// Per-project quota. `Some(None)` removes the limit.
    pub quota: Option<Option<u64>>,
    /// Whether it is the default pool of its IP version.
    pub is_default: Option<bool>,
    /// Its address scope. `Some(None)` removes it from its scope.
    pub scope: Option<Option<AddressScopeId>>,
}

/// The aggregated prefixes, and whether they are IPv6.
fn checked(prefixes: &[IpNet]) -> Result<(Vec<IpNet>, bool), NetError> {
    let ipv6 = prefixes.first().ok_or(PoolError::NoPrefixes)?.addr().is_ipv6();
    if prefixes.iter().any(|prefix| prefix.addr().is_ipv6() != ipv6) {
        return Err(PoolError::MixedVersions.into());
    }
    let compact = space::compact(prefixes);
    check_count(&compact)?;
    Ok((compact, ipv6))
}

fn check_count(prefixes: &[IpNet]) -> Result<(), NetError> {
    if prefixes.len() > PREFIXES_MAX {
        let count = prefixes.len();
        return Err(NetError::Invalid(format!("A subnet pool may have at most {PREFIXES_MAX} prefixes, not {count}.")));
    }
    Ok(())
}

fn check_lengths(pool: &SubnetPool) -> Result<(), PoolError> {
    let (min, default_length, max) = (pool.min_length, pool.default_length, pool.max_length);
    let all = if pool.ipv6 { 128 } else { 32 };
    let wrong = if max > all {
        format!("max_prefixlen is {max}, but an IPv{} address has {all} bits", pool.ip_version())
    } else if min > max {
        format!("min_prefixlen is {min}, and max_prefixlen {max}")
    } else if !(min..=max).contains(&default_length) {
        format!("default_prefixlen is {default_length}, not in {min}..={max}")
    } else {
        return Ok(());
    };
    Err(PoolError::Lengths(wrong))
}

/// Creates a pool.
pub fn create(plan: &mut Plan<'_>, new: NewPool) -> Result<SubnetPool, NetError> {
    if (new.shared || new.is_default) && !plan.requester.admin {
        return Err(NetError::Forbidden("only an administrator may make a subnet pool shared or the default".into()));
    }
    let project = plan.requester.owner_of_new(new.project)?;
    let (prefixes, ipv6) = checked(&new.prefixes)?;
    let min_length = new.lengths.min.unwrap_or(if ipv6 { 64 } else { 8 });
    let pool = SubnetPool {
        id: SubnetPoolId::from_uuid(plan.draw_id()),
        standard: Standard::new(new.name, new.description, project, plan.now()),
        ipv6,
        prefixes,
        min_length,
        default_length: new.lengths.default.unwrap_or(min_length),
        max_length: new.lengths.max.unwrap_or(if ipv6 { 128 } else { 32 }),
        quota: new.quota,
        shared: new.shared,
        is_default: new.is_default,
        scope: new.scope,
    };
    check_lengths(&pool)?;
    if let Some(scope) = pool.scope {
        enter_scope(plan, &pool, scope, 1)?;
    }
    if pool.is_default {
        become_default(plan, &pool)?;
    }
    quota::claim(plan.reader, &mut plan.txn, &pool.standard.project, Resource::SubnetPool, 1)?;
    plan.txn.create(pool.key(), pool.encode());
    Ok(pool)
}

/// Changes a pool.
pub fn update(plan: &mut Plan<'_>, id: SubnetPoolId, change: Change) -> Result<SubnetPool, NetError> {
    let (old, revision) = plan::owned::<SubnetPool>(plan.reader, plan.requester, &id)?;
    if let Some(scope) = old.scope
        && let Some((scope, _)) = plan.reader.get::<AddressScope>(&scope)?
        && !plan.requester.owns(&scope.standard.project)
    {
        return Err(PoolError::InForeignScope(scope.id.to_string()).into());
    }
    let mut pool = old.clone();
    pool.standard.name = change.name.unwrap_or(pool.standard.name);
    pool.standard.description = change.description.unwrap_or(pool.standard.description);
    pool.min_length = change.lengths.min.unwrap_or(pool.min_length);
    pool.default_length = change.lengths.default.unwrap_or(pool.default_length);
    pool.max_length = change.lengths.max.unwrap_or(pool.max_length);
    pool.quota = change.quota.unwrap_or(pool.quota);
    pool.scope = change.scope.unwrap_or(pool.scope);
    check_lengths(&pool)?;
    if let Some(prefixes) = change.prefixes {
        let (prefixes, ipv6) = checked(&prefixes)?;
        if ipv6 != pool.ipv6 {
            return Err(PoolError::MixedVersions.into());
        }
        if let Some(lost) = space::without(&old.prefixes, &prefixes).first() {
            let text = format!("{lost} would be lost; use remove_prefixes to remove it");
            return Err(PoolError::Prefixes(text).into());
        }
        pool.prefixes = prefixes;
    }
    change_scope(plan, &old, &pool)?;
    if let Some(is_default) = change.is_default
        && is_default != pool.is_default
    {
        if !plan.requester.admin {
            return Err(NetError::Forbidden("only an administrator may make a subnet pool the default".into()));
        }
        pool.is_default = is_default;
        if is_default { become_default(plan, &pool)? } else { end_default(plan, &pool) }
    }
    plan.save(&mut pool, revision);
    Ok(pool)
}

/// Adds prefixes to a pool.
pub fn add_prefixes(plan: &mut Plan<'_>, id: SubnetPoolId, prefixes: &[IpNet]) -> Result<SubnetPool, NetError> {
    let (pool, _) = plan::owned::<SubnetPool>(plan.reader, plan.requester, &id)?;
    if prefixes.is_empty() {
        return Ok(pool);
    }
    let all = pool.prefixes.iter().chain(prefixes).copied().collect();
    update(plan, id, Change { prefixes: Some(all), ..Change::default() })
}

/// Removes prefixes that no subnet uses.
pub fn remove_prefixes(plan: &mut Plan<'_>, id: SubnetPoolId, prefixes: &[IpNet]) -> Result<SubnetPool, NetError> {
    let (mut pool, revision) = plan::owned::<SubnetPool>(plan.reader, plan.requester, &id)?;
    let left = space::without(&pool.prefixes, prefixes);
    if left == pool.prefixes {
        return Ok(pool);
    }
    check_count(&left)?;
    let subnets = allocation::subnets(plan.reader, id)?;
    if let Some(user) = subnets.iter().find(|it| prefixes.iter().any(|prefix| address::overlap(prefix, &it.cidr))) {
        return Err(PoolError::Prefixes(format!("the subnet {} uses {} of them", user.id, user.cidr)).into());
    }
    plan.require_unchanged(keys::pool_use(id));
    pool.prefixes = left;
    plan.save(&mut pool, revision);
    Ok(pool)
}

/// Deletes a pool without subnets.
pub fn delete(plan: &mut Plan<'_>, id: SubnetPoolId) -> Result<(), NetError> {
    let (pool, revision) = plan::owned::<SubnetPool>(plan.reader, plan.requester, &id)?;
    let uses = keys::pool_use(id);
    let subnets = plan.reader.counter(&uses);
    if subnets > 0 {
        return Err(PoolError::HasSubnets(subnets).into());
    }
    plan.remove_counter(uses);
    if let Some(scope) = pool.scope {
        plan.txn.add(keys::scope_use(scope), -1, None);
    }
    if pool.is_default {
        end_default(plan, &pool);
    }
    quota::release(&mut plan.txn, &pool.standard.project, Resource::SubnetPool, 1);
    policy::delete_with_object(plan, Object::SubnetPool(id))?;
    plan.txn.remove(pool.key(), revision);
    Ok(())
}

fn become_default(plan: &mut Plan<'_>, pool: &SubnetPool) -> Result<(), NetError> {
    let key = keys::default_pool(pool.ipv6);
    if plan.reader.entry(&key).is_some() {
        let version = pool.ip_version();
        return Err(NetError::Invalid(format!("Another subnet pool is the default of IPv{version} already.")));
    }
    plan.txn.create(key, Bytes::copy_from_slice(pool.id.as_uuid().as_bytes()));
    Ok(())
}

fn end_default(plan: &mut Plan<'_>, pool: &SubnetPool) {
    let key = keys::default_pool(pool.ipv6);
    if let Some(entry) = plan.reader.entry(&key) {
        plan.txn.remove(key, entry.modified);
    }
}

/// Moves a pool to the scope of `new`, or revalidates changed prefixes within its scope.
fn change_scope(plan: &mut Plan<'_>, old: &SubnetPool, new: &SubnetPool) -> Result<(), NetError> {
    let changes_scope = old.scope != new.scope;
    if changes_scope {
        check_networks(plan, new)?;
        if let Some(left) = old.scope {
            plan.txn.add(keys::scope_use(left), -1, None);
        }
    }
    match new.scope {
        Some(scope) if changes_scope || old.prefixes != new.prefixes => {
            enter_scope(plan, new, scope, i64::from(changes_scope))
        }
        Some(_) | None => Ok(()),
    }
}

/// Checks that `pool` may be in the address scope, and adds `more` to the scope's counter.
fn enter_scope(plan: &mut Plan<'_>, pool: &SubnetPool, id: AddressScopeId, more: i64) -> Result<(), NetError> {
    let (scope, revision) = plan::visible::<AddressScope>(plan.reader, plan.requester, &id)?;
    if scope.ipv6 != pool.ipv6 {
        return Err(PoolError::ScopeVersion(id.to_string()).into());
    }
    for found in plan.reader.by::<SubnetPool>(keys::POOLS, &keys::in_scope(id)) {
        let (other, _) = found?;
        let meets = |prefix: &IpNet| other.prefixes.iter().any(|taken| address::overlap(taken, prefix));
        if other.id != pool.id && pool.prefixes.iter().any(meets) {
            return Err(PoolError::ScopeOverlap(other.id.to_string()).into());
        }
    }
    let uses = keys::scope_use(id);
    // It must still be shared.
    plan.txn.unchanged(scope.key(), revision);
    plan.require_unchanged(uses.clone());
    plan.txn.add(uses, more, None);
    Ok(())
}

/// A pool cannot change its address scope while its networks have subnets of other pools, which would then be in
/// different scopes.
fn check_networks(plan: &mut Plan<'_>, pool: &SubnetPool) -> Result<(), NetError> {
    let subnets = allocation::subnets(plan.reader, pool.id)?;
    let networks: BTreeSet<_> = subnets.iter().map(|subnet| subnet.network).collect();
    // A concurrent subnet that relies on the pool's scope updates its counter.
    for id in networks {
        let others = plan.subnets(id)?;
        let is_other = |subnet: &crate::Subnet| subnet.subnet_pool != Some(pool.id);
        if others.iter().any(|(other, _)| other.ip_version() == pool.ip_version() && is_other(other)) {
            return Err(PoolError::ScopeAffinity.into());
        }
    }
    plan.require_unchanged(keys::pool_use(pool.id));
    Ok(())
}
