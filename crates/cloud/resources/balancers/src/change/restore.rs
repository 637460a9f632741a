//! Restores an entry of the recycle bin, under the rules, rights and quotas of a creation.
//!
//! One commit restores the objects and consumes the entry. Only if their TLS files exceed that commit do others precede it: the
//! balancer without objects, which owns the files, and then batches of files.

use std::collections::BTreeMap;

use networks::balancer::{attach_vip, member_network_of};
use networks::{NetError, Plan, Port, SubnetId};
use recycle_bin::BinEntry;
use store::{Record, Revision, Txn};

use super::edit::check_count;
use super::{Draft, validate};
use crate::deleted::{DeletedObjects, ObjectId, list_objects};
use crate::error::BalancerError;
use crate::id::{BalancerId, ObjectKind};
use crate::limits::POOLS_MAX;
use crate::model::Balancer;
use crate::query;
use crate::tls_file::{BATCH_FILES_MAX, FileWriter, TlsFile};
use crate::tree::BalancerTree;

/// The content of one commit of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreStage {
    /// The balancer without its objects. An operation must apply it.
    Balancer,
    /// A batch of TLS files.
    Files,
    /// The objects, which completes the restore. An operation must apply them.
    Objects,
}

/// Adds the next commit of the restore of `entry`, whose content is `deleted`, to `plan`.
pub fn write_next(
    plan: &mut Plan<'_>,
    writer: FileWriter<'_>,
    deleted: &DeletedObjects,
    entry: &BinEntry,
    revision: Revision,
) -> Result<RestoreStage, BalancerError> {
    let reader = plan.reader();
    let id = deleted.tree.balancer.id;
    let before = query::load(reader, id)?;
    let mut tree = decide(plan, deleted, before.as_ref())?;
    // Read from the entry at this revision, since a rotation of the secrets key rewrites it.
    let mut files = entry.saved_all::<TlsFile>().collect::<Result<Vec<_>, _>>()?;
    files.retain(|file| reader.entry_of::<TlsFile>(&file.id).is_none());

    let mut txn = Txn::new();
    let stage = if files.is_empty() || files.len() + deleted.tree.members.len() <= BATCH_FILES_MAX {
        recycle_bin::consume(&mut txn, entry, revision).map_err(|error| BalancerError::Conflict(error.to_string()))?;
        RestoreStage::Objects
    } else if let Some(stored) = reader.entry_of::<Balancer>(&id) {
        files.truncate(BATCH_FILES_MAX);
        txn.unchanged(entry.key(), revision).unchanged(Balancer::key_of(&id), stored.modified).absent(files[0].key());
        RestoreStage::Files
    } else {
        files.clear();
        tree = deleted.to_empty_balancer();
        txn.unchanged(entry.key(), revision);
        RestoreStage::Balancer
    };
    for file in &files {
        txn.put(file.key(), file.encode());
    }
    plan.merge(txn);
    if stage != RestoreStage::Files {
        Draft {
            tree,
            object: deleted.root.id,
            before,
            is_removal: false,
            may_exceed_quota: false,
            files: BTreeMap::new(),
        }
        .write(plan, writer)?;
    }
    Ok(stage)
}

/// The balancer `before` with the objects of `deleted`. A deleted balancer claims its VIP port in `plan`.
pub fn decide(
    plan: &mut Plan<'_>,
    deleted: &DeletedObjects,
    before: Option<&BalancerTree>,
) -> Result<BalancerTree, BalancerError> {
    let saved = &deleted.tree.balancer;
    check_not_deleting(before)?;
    let existing = before.map(list_objects).unwrap_or_default();
    if let Some(ObjectId { kind, id }) = deleted.list_needs().iter().find(|need| !existing.contains(need)) {
        return Err(BalancerError::Conflict(format!("{kind} {id} no longer exists. Restore it first.")));
    }
    // An idempotency key that is used again yields the same id, possibly in another balancer.
    let is_elsewhere =
        |it: &&ObjectId| query::containing(plan.reader(), it.kind, &it.id).is_some_and(|id| id != saved.id);
    if let Some(ObjectId { kind, id }) = deleted.objects.iter().find(is_elsewhere) {
        return Err(BalancerError::Conflict(format!("Another {kind} has the id {id}. Delete it first.")));
    }
    if before.is_none() {
        check_vips(plan, saved)?;
        attach_vip(plan, saved.id, saved.vip_port, deleted.vip_role)?;
    }
    for subnet in deleted.tree.required_subnets().into_values().flatten() {
        check_member_subnet(plan, saved, subnet)?;
    }
    let tree = deleted.merge_into(before.cloned().unwrap_or_else(|| deleted.to_empty_balancer()))?;
    check_count("pools", tree.count(ObjectKind::Pool), POOLS_MAX)?;
    validate::check(&tree)?;
    validate::check_subnets(plan.reader(), &tree, before)?;
    Ok(tree)
}

/// Refuses members on a subnet that the balancer's project can no longer use.
pub fn check_member_subnet(plan: &Plan<'_>, balancer: &Balancer, subnet: SubnetId) -> Result<(), BalancerError> {
    match member_network_of(plan, &balancer.project, subnet) {
        Ok(_) => Ok(()),
        Err(NetError::NotFound { .. }) => Err(BalancerError::Conflict(format!(
            "Subnet {subnet} of its members is deleted or no longer shared. Ask its owner to restore or share it."
        ))),
        Err(error) => Err(error.into()),
    }
}

/// Refuses a restore until the deletion of the balancer has released its ports.
pub fn check_not_deleting(tree: Option<&BalancerTree>) -> Result<(), BalancerError> {
    let deleting: Option<BalancerId> = tree.filter(|tree| tree.balancer.deleting).map(|tree| tree.balancer.id);
    deleting.map_or(Ok(()), |id| {
        Err(BalancerError::Conflict(format!(
            "Load Balancer {id} is still being deleted. Try again when that has ended."
        )))
    })
}

/// A user can change the addresses of a port that no balancer holds.
fn check_vips(plan: &Plan<'_>, balancer: &Balancer) -> Result<(), BalancerError> {
    let Some((port, _)) = plan.reader().get::<Port>(&balancer.vip_port)? else { return Ok(()) };
    balancer.vips().find(|vip| !port.fixed_ips.contains(vip)).map_or(Ok(()), |vip| {
        Err(BalancerError::Conflict(format!("Port {} no longer has the VIP {}. Add it first.", port.id, vip.address)))
    })
}
