//! Creates, updates and deletes pools, and resolves references to them.

use super::edit::{Edit, check_count, non_empty, set_attributes};
use super::{member, monitor, tls};
use crate::choice::{PersistenceType, PoolProtocol};
use crate::error::BalancerError;
use crate::id::{ListenerId, ObjectKind, PoolId};
use crate::limits::POOLS_MAX;
use crate::model::{Persistence, Pool};
use crate::request::{NewPool, PoolRef, PoolUpdate};
use crate::tls::PoolTls;

/// The name by which other parts of a request can refer to a nested pool.
pub(super) fn name_of(new: &NewPool) -> Option<&str> {
    new.attributes.name.as_deref().filter(|name| !name.is_empty())
}

/// Creates those of a request's nested pools that have a name, so that references may precede definitions.
pub(super) fn define<'n>(
    edit: &mut Edit<'_, '_>,
    pools: impl Iterator<Item = &'n NewPool>,
) -> Result<(), BalancerError> {
    for (new, name) in pools.filter_map(|new| Some((new, name_of(new)?))) {
        let id = create(edit, new)?;
        if edit.defined.insert(name.to_owned(), id).is_some() {
            return Err(BalancerError::Invalid(format!("The request defines two pools named '{name}'. Rename one.")));
        }
    }
    Ok(())
}

/// The pool of this balancer that `reference` names or defines.
pub(super) fn resolve(edit: &mut Edit<'_, '_>, reference: &PoolRef) -> Result<PoolId, BalancerError> {
    match reference {
        PoolRef::Id(id) => {
            edit.tree.balancer.pool(*id).map(|pool| pool.id).ok_or_else(|| BalancerError::missing(ObjectKind::Pool, id))
        }
        PoolRef::Named(name) => edit.defined.get(name).copied().ok_or_else(|| {
            BalancerError::Invalid(format!("The request refers to a pool named '{name}', and does not define it."))
        }),
        PoolRef::New(new) => match name_of(new).and_then(|name| edit.defined.get(name).copied()) {
            Some(id) => Ok(id),
            None => create(edit, new),
        },
    }
}

/// Creates a pool, as the default pool of `listener` if that is given.
pub(super) fn create_for(
    edit: &mut Edit<'_, '_>,
    listener: Option<ListenerId>,
    new: &NewPool,
) -> Result<PoolId, BalancerError> {
    let id = create(edit, new)?;
    if let Some(listener) = listener
        && let Some(other) = edit.listener(listener)?.default_pool.replace(id)
    {
        return Err(BalancerError::Conflict(format!("Listener {listener} already has the default pool {other}.")));
    }
    Ok(id)
}

fn create(edit: &mut Edit<'_, '_>, new: &NewPool) -> Result<PoolId, BalancerError> {
    check_count("pools", edit.tree.balancer.pools.len() + 1, POOLS_MAX)?;
    let id = PoolId::from_uuid(edit.new_id(ObjectKind::Pool, &new.attributes)?);
    edit.tree.balancer.pools.push(Pool {
        id,
        common: edit.stamp.create(&new.attributes)?,
        protocol: new.protocol,
        algorithm: new.algorithm,
        persistence: new.persistence.as_ref().map(|it| persistence(new.protocol, it)).transpose()?,
        monitor: None,
        tls: PoolTls::default(),
    });
    tls::update_pool(edit, id, &new.tls)?;
    if let Some(nested) = &new.monitor {
        monitor::create(edit, id, nested)?;
    }
    member::set_all(edit, id, &new.members, false)?;
    Ok(id)
}

pub(super) fn update(edit: &mut Edit<'_, '_>, id: PoolId, update: &PoolUpdate) -> Result<(), BalancerError> {
    tls::update_pool(edit, id, &update.tls)?;
    let pool = edit.pool(id)?;
    pool.algorithm = update.algorithm.unwrap_or(pool.algorithm);
    if let Some(requested) = &update.persistence {
        pool.persistence = requested.as_ref().map(|it| persistence(pool.protocol, it)).transpose()?;
    }
    set_attributes(&mut pool.common, &update.attributes)
}

fn persistence(protocol: PoolProtocol, requested: &Persistence) -> Result<Persistence, BalancerError> {
    let cookie_name = non_empty(requested.cookie_name.as_deref());
    if cookie_name.is_some() != (requested.kind == PersistenceType::AppCookie) {
        let text = "Session persistence needs a cookie_name if its type is APP_COOKIE, and has none otherwise.";
        return Err(BalancerError::invalid(text));
    }
    let timeout = requested.timeout.filter(|seconds| *seconds > 0);
    if timeout.is_some() && protocol != PoolProtocol::Udp {
        return Err(BalancerError::invalid("Only a UDP pool can have a persistence_timeout."));
    }
    Ok(Persistence { kind: requested.kind, cookie_name, timeout })
}

pub(super) fn delete(edit: &mut Edit<'_, '_>, id: PoolId) -> Result<(), BalancerError> {
    if let Some((_, policy)) = edit.tree.balancer.policies().find(|(_, policy)| policy.action.pool() == Some(id)) {
        let text = format!("Pool {id} is in use by L7 policy {}. Change or delete that policy first.", policy.id);
        return Err(BalancerError::Conflict(text));
    }
    for listener in edit.tree.balancer.listeners.iter_mut().filter(|listener| listener.default_pool == Some(id)) {
        listener.default_pool = None;
        edit.stamp.touch(&mut listener.common);
    }
    edit.tree.balancer.pools.retain(|pool| pool.id != id);
    edit.tree.members.remove(&id);
    Ok(())
}
