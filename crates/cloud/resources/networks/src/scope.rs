//! Address scopes: the subnet pools in a scope do not overlap. Membership is stored in each [pool](crate::pool).

use store::Record;

use crate::error::{NetError, PoolError};
use crate::keys;
use crate::kind::NetResourceKind;
use crate::name::{AddressScopeId, ProjectId};
use crate::plan::{self, Plan};
use crate::policy::{self, Object};
use crate::quota::{self, Resource};
use crate::standard::Standard;

pub use crate::record::scope::AddressScope;

/// An address scope to create.
#[derive(Clone, Debug, Default)]
pub struct NewScope {
    /// Name.
    pub name: String,
    /// Its owner, if that is not the caller's project.
    pub project: Option<ProjectId>,
    /// Whether it is for IPv6 pools.
    pub ipv6: bool,
    /// Whether every project may see it.
    pub shared: bool,
}

/// Creates an address scope.
pub fn create(plan: &mut Plan<'_>, new: NewScope) -> Result<AddressScope, NetError> {
    if new.shared && !plan.requester.admin {
        return Err(NetError::Forbidden("only an administrator may share an address scope".into()));
    }
    let project = plan.requester.owner_of_new(new.project)?;
    if !plan.is_takeover() {
        check_quota(plan, &project)?;
    }
    let scope = AddressScope {
        id: AddressScopeId::from_uuid(plan.draw_id()),
        standard: Standard::new(new.name, String::new(), project, plan.now()),
        ipv6: new.ipv6,
        shared: new.shared,
    };
    plan.txn.create(scope.key(), scope.encode());
    Ok(scope)
}

/// Fails if one more scope would exceed the project's quota. Concurrent requests can exceed it, because no counter exists.
fn check_quota(plan: &Plan<'_>, project: &ProjectId) -> Result<(), NetError> {
    let resource = Resource::AddressScope;
    let Some(limit) = quota::of(plan.reader, project)?.limit(resource) else { return Ok(()) };
    let planned = plan.txn.ops.iter().filter(|op| AddressScope::all().contains(op.key())).count() as u64;
    if quota::used(plan.reader, project, resource) + planned < limit {
        Ok(())
    } else {
        Err(NetError::OverQuota(resource))
    }
}

/// Changes an address scope.
pub fn update(
    plan: &mut Plan<'_>,
    id: AddressScopeId,
    name: Option<String>,
    shared: Option<bool>,
) -> Result<AddressScope, NetError> {
    let (mut scope, revision) = plan::owned::<AddressScope>(plan.reader, plan.requester, &id)?;
    match shared {
        Some(_) if !plan.requester.admin => {
            return Err(NetError::Forbidden("only an administrator may share an address scope".into()));
        }
        Some(false) if scope.shared => return Err(PoolError::ScopeStaysShared(id.to_string()).into()),
        Some(shared) => scope.shared = shared,
        None => {}
    }
    policy::wildcard::follow(plan, Object::AddressScope(id), scope.shared)?;
    scope.standard.name = name.unwrap_or(scope.standard.name);
    plan.save(&mut scope, revision);
    Ok(scope)
}

/// Deletes an address scope without pools.
pub fn delete(plan: &mut Plan<'_>, id: AddressScopeId) -> Result<(), NetError> {
    let (scope, revision) = plan::owned::<AddressScope>(plan.reader, plan.requester, &id)?;
    let uses = keys::scope_use(id);
    let pools = plan.reader.counter(&uses);
    if pools > 0 {
        return Err(NetError::in_use(NetResourceKind::AddressScope, &id, format!("{pools} subnet pools are in it")));
    }
    plan.remove_counter(uses);
    policy::delete_with_object(plan, Object::AddressScope(id))?;
    plan.txn.remove(scope.key(), revision);
    Ok(())
}
