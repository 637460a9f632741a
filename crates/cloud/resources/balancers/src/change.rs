//! Applies a request to a balancer, validates the result, and writes the difference.

mod balancer;
mod edit;
pub mod import;
mod listener;
mod member;
mod monitor;
mod policy;
mod pool;
mod references;
pub mod restore;
mod tls;
mod validate;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use networks::Plan;
use networks::balancer::set_vip_qos_policy;
use recycle_bin::BinEntry;
use store::{DecodeError, Reader, Record, Txn};
use world::World;
use world::ids::uuid::Uuid;

use self::edit::Edit;
use crate::deleted::DeletedObjects;
use crate::error::BalancerError;
use crate::id::{BalancerId, ObjectKind};
use crate::limits::RECORD_BYTES_MAX;
use crate::model::{Balancer, Health, PoolMembers};
use crate::request::Request;
use crate::tls::{Content, Contents, TlsFileId};
use crate::tls_file::{self, FileWriter, Progress};
use crate::tree::BalancerTree;
use crate::{query, quota};

/// A valid change that is not written yet.
#[derive(Debug)]
#[must_use = "a draft changes nothing until it is written"]
pub struct Draft {
    /// The balancer after the change. The caller may change its placement.
    pub tree: BalancerTree,
    /// The id of the object that the request created, changed or deleted.
    pub object: Uuid,
    before: Option<BalancerTree>,
    is_removal: bool,
    /// Whether its objects exist already in another cloud.
    may_exceed_quota: bool,
    /// The files that the request names.
    files: BTreeMap<TlsFileId, Arc<Content>>,
}

/// A change that is in a transaction.
#[derive(Clone, Debug)]
pub struct AcceptedChange {
    /// The balancer after the change.
    pub tree: BalancerTree,
    /// The id of the object that the request created, changed or deleted.
    pub object: Uuid,
}

/// Applies `request` for the plan's requester, in a new generation. A creation claims its VIP port in `plan`.
/// `contents` are those of its [references](crate::tls).
pub fn decide(
    plan: &mut Plan<'_>,
    world: &World,
    request: &Request,
    contents: &Contents,
) -> Result<Draft, BalancerError> {
    let before = existing(plan, request)?;
    let tree = match (&before, request) {
        (Some(tree), _) => tree.clone(),
        (None, Request::CreateBalancer(new)) => balancer::create(plan, world, new)?,
        (None, _) => return Err(BalancerError::invalid("A pool needs loadbalancer_id or listener_id.")),
    };
    if tree.balancer.deleting && !matches!(request, Request::DeleteBalancer { .. }) {
        let id = tree.balancer.id;
        return Err(BalancerError::Conflict(format!("Load Balancer {id} is being deleted, and cannot be updated.")));
    }
    if let Request::UpdateBalancer(id, update) = request
        && let Some(policy) = update.vip_qos_policy
    {
        set_vip_qos_policy(plan, *id, policy).map_err(balancer::vip_error)?;
    }
    let mut edit = Edit::begin(plan, world, tree, contents);
    let object = apply(&mut edit, request)?;
    let (tree, is_removal) = (edit.tree, is_removal(request));
    // A removal cannot break a rule, and must succeed even if a later release has stricter ones.
    if !is_removal {
        validate::check(&tree)?;
        validate::check_subnets(plan.reader(), &tree, before.as_ref())?;
    }
    let files = edit.references.collect_contents(plan.reader(), &tree.balancer)?;
    Ok(Draft { tree, object, before, is_removal, may_exceed_quota: false, files })
}

/// The balancer that `request` refers to, if it refers to one.
fn existing(plan: &Plan<'_>, request: &Request) -> Result<Option<BalancerTree>, BalancerError> {
    let (kind, id) = match request {
        Request::CreateBalancer(_) | Request::CreatePool { balancer: None, listener: None, .. } => return Ok(None),
        Request::UpdateBalancer(id, _)
        | Request::DeleteBalancer { id, .. }
        | Request::Failover(id)
        | Request::CreateListener(id, _)
        | Request::CreatePool { balancer: Some(id), .. } => (ObjectKind::Balancer, id.as_uuid()),
        Request::UpdateListener(id, _)
        | Request::DeleteListener(id)
        | Request::CreatePool { balancer: None, listener: Some(id), .. }
        | Request::CreatePolicy(id, _) => (ObjectKind::Listener, id.as_uuid()),
        Request::UpdatePool(id, _)
        | Request::DeletePool(id)
        | Request::CreateMember(id, _)
        | Request::UpdateMember(id, ..)
        | Request::DeleteMember(id, _)
        | Request::SetMembers { pool: id, .. }
        | Request::CreateMonitor(id, _) => (ObjectKind::Pool, id.as_uuid()),
        Request::UpdateMonitor(id, _) | Request::DeleteMonitor(id) => (ObjectKind::Monitor, id.as_uuid()),
        Request::UpdatePolicy(id, _)
        | Request::DeletePolicy(id)
        | Request::CreateRule(id, _)
        | Request::UpdateRule(id, ..)
        | Request::DeleteRule(id, _) => (ObjectKind::L7Policy, id.as_uuid()),
    };
    query::find(plan.reader(), plan.requester(), kind, id).map(Some)
}

fn is_removal(request: &Request) -> bool {
    matches!(
        request,
        Request::DeleteBalancer { .. }
            | Request::DeleteListener(_)
            | Request::DeletePool(_)
            | Request::DeleteMember(..)
            | Request::DeleteMonitor(_)
            | Request::DeletePolicy(_)
            | Request::DeleteRule(..)
    )
}

/// Returns the id of the request's object.
fn apply(edit: &mut Edit<'_, '_>, request: &Request) -> Result<Uuid, BalancerError> {
    match request {
        Request::CreateBalancer(new) => balancer::populate(edit, new).map(|id| *id.as_uuid()),
        Request::UpdateBalancer(id, update) => balancer::update(edit, &update.attributes).map(|()| *id.as_uuid()),
        Request::DeleteBalancer { id, cascade } => balancer::delete(edit, *cascade).map(|()| *id.as_uuid()),
        Request::Failover(id) => Ok(*id.as_uuid()),
        Request::CreateListener(_, new) => {
            pool::define(edit, new.nested_pools())?;
            listener::create(edit, new).map(|id| *id.as_uuid())
        }
        Request::UpdateListener(id, update) => listener::update(edit, *id, update).map(|()| *id.as_uuid()),
        Request::DeleteListener(id) => {
            edit.tree.balancer.listeners.retain(|listener| listener.id != *id);
            Ok(*id.as_uuid())
        }
        Request::CreatePool { listener, pool: new, .. } => {
            pool::create_for(edit, *listener, new).map(|id| *id.as_uuid())
        }
        Request::UpdatePool(id, update) => pool::update(edit, *id, update).map(|()| *id.as_uuid()),
        Request::DeletePool(id) => pool::delete(edit, *id).map(|()| *id.as_uuid()),
        Request::CreateMember(pool, new) => member::create(edit, *pool, new).map(|id| *id.as_uuid()),
        Request::UpdateMember(pool, id, update) => member::update(edit, *pool, *id, update).map(|()| *id.as_uuid()),
        Request::DeleteMember(pool, id) => member::delete(edit, *pool, *id).map(|()| *id.as_uuid()),
        Request::SetMembers { pool, members, additive_only } => {
            member::set_all(edit, *pool, members, *additive_only).map(|()| *pool.as_uuid())
        }
        Request::CreateMonitor(pool, new) => monitor::create(edit, *pool, new).map(|id| *id.as_uuid()),
        Request::UpdateMonitor(id, update) => monitor::update(edit, *id, update).map(|()| *id.as_uuid()),
        Request::DeleteMonitor(id) => monitor::delete(edit, *id).map(|()| *id.as_uuid()),
        Request::CreatePolicy(listener, new) => policy::create(edit, *listener, new).map(|id| *id.as_uuid()),
        Request::UpdatePolicy(id, update) => policy::update(edit, *id, update).map(|()| *id.as_uuid()),
        Request::DeletePolicy(id) => policy::delete(edit, *id).map(|()| *id.as_uuid()),
        Request::CreateRule(policy, new) => policy::create_rule(edit, *policy, new).map(|id| *id.as_uuid()),
        Request::UpdateRule(policy, id, update) => {
            policy::update_rule(edit, *policy, *id, update).map(|()| *id.as_uuid())
        }
        Request::DeleteRule(policy, id) => policy::delete_rule(edit, *policy, *id).map(|()| *id.as_uuid()),
    }
}

impl Draft {
    /// The recycle bin's entry for the objects that `request` deletes, if there are any and their project retains deletions.
    pub fn to_bin_entry(&self, world: &World, reader: &Reader<'_>, request: &Request) -> Option<BinEntry> {
        let batch = if let Request::SetMembers { pool, .. } = request { Some(*pool) } else { None };
        let before = self.before.as_ref().filter(|_| self.is_removal || batch.is_some())?;
        DeletedObjects::compare(reader, before, &self.tree, batch)?.to_entry(world, reader)
    }

    /// Stores one batch of new TLS files ahead of the change, if they do not fit into its commit. Returns whether it did.
    pub fn stage_files(
        &self,
        reader: &Reader<'_>,
        txn: &mut Txn,
        writer: FileWriter<'_>,
    ) -> Result<bool, BalancerError> {
        let balancer = &self.tree.balancer;
        // After a crash, no operation would remove the files of a balancer that was never created.
        let Some(entry) = reader.entry_of::<Balancer>(&balancer.id) else { return Ok(false) };
        let mut batch = Txn::new();
        if writer.write_batch(reader, &mut batch, balancer, &self.files)? == Progress::Complete {
            return Ok(false);
        }
        // Its deletion must not have begun.
        txn.unchanged(balancer.key(), entry.modified).merge(batch);
        Ok(true)
    }

    /// Adds the changed records and the quota to the plan on which it was decided: at most one operation per pool, and
    /// ten more. TLS files use the remaining capacity.
    pub fn write(self, plan: &mut Plan<'_>, writer: FileWriter<'_>) -> Result<AcceptedChange, BalancerError> {
        let (reader, balancer, mut txn) = (plan.reader(), &self.tree.balancer, Txn::new());
        txn.upsert(
            balancer.key(),
            reader.entry_of::<Balancer>(&balancer.id).map(|entry| entry.modified),
            self.encode(balancer)?,
        );
        for (pool, members) in &self.tree.members {
            if self.before.as_ref().and_then(|before| before.members.get(pool)) != Some(members) {
                txn.put(members.key(), self.encode::<PoolMembers>(members)?);
            }
        }
        for pool in self.before.iter().flat_map(|before| before.members.keys()) {
            if !self.tree.members.contains_key(pool) {
                txn.delete(PoolMembers::key_of(pool));
            }
        }
        for kind in ObjectKind::ALL {
            let before = self.before.as_ref().map_or(0, |before| before.count(kind));
            if self.may_exceed_quota {
                quota::count(&mut txn, &balancer.project, kind, self.tree.count(kind) - before);
            } else {
                quota::charge(reader, &mut txn, &balancer.project, kind, (before, self.tree.count(kind)))?;
            }
        }
        if writer.write_batch(reader, &mut txn, balancer, &self.files)? == Progress::Partial {
            let text = "The request has too many certificates for one step. Create the load balancer and its pools first, \
                        and add each listener when it is ACTIVE.";
            return Err(BalancerError::Limit(text.to_owned()));
        }
        tls_file::remove_unused(reader, &mut txn, balancer);
        plan.merge(txn);
        Ok(AcceptedChange { tree: self.tree, object: self.object })
    }

    fn encode<R: Record>(&self, record: &R) -> Result<Bytes, BalancerError> {
        let value = record.encode();
        if value.len() > RECORD_BYTES_MAX && !self.is_removal {
            return Err(BalancerError::Limit(format!(
                "The {} would have {} bytes, and {RECORD_BYTES_MAX} are possible. Use fewer objects, or shorter names \
                 and tags.",
                R::ABOUT.name,
                value.len()
            )));
        }
        Ok(value)
    }
}

/// Removes the remaining records of a balancer whose deletion was accepted, and releases its quota. Does nothing for
/// any other id.
pub fn remove(reader: &Reader<'_>, txn: &mut Txn, id: BalancerId) -> Result<(), DecodeError> {
    if let Some((balancer, revision)) = reader.get::<Balancer>(&id)?.filter(|(balancer, _)| balancer.deleting) {
        txn.remove(balancer.key(), revision).delete(Health::key_of(&id));
        quota::release(txn, &balancer.project, ObjectKind::Balancer, 1);
    }
    Ok(())
}
