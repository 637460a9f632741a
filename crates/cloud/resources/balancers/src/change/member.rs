//! Creates, updates and deletes members, one at a time or in a batch.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use networks::SubnetId;
use networks::balancer::member_network_of;
use node_spec::balancer::MEMBERS_MAX;

use super::edit::{Edit, check_count, set_attributes, set_or_reset};
use crate::error::BalancerError;
use crate::id::{MemberId, ObjectKind, PoolId};
use crate::model::{Member, MemberSubnet};
use crate::request::{Attributes, MemberUpdate, NewMember};

/// Octavia's default weight.
const WEIGHT_DEFAULT: u16 = 1;

pub(super) fn create(edit: &mut Edit<'_, '_>, pool: PoolId, new: &NewMember) -> Result<MemberId, BalancerError> {
    let mut members = edit.tree.members(pool).to_vec();
    if let Some(other) = members.iter().find(|other| (other.address, other.port) == (new.address, new.port)) {
        let (id, endpoint) = (other.id, SocketAddr::new(new.address, new.port));
        return Err(BalancerError::Conflict(format!("Member {id} of this pool already has the address {endpoint}.")));
    }
    check_count("members", edit.tree.count(ObjectKind::Member) + 1, MEMBERS_MAX)?;
    let member = build(edit, new, None)?;
    let id = member.id;
    members.push(member);
    replace(edit, pool, members)?;
    Ok(id)
}

pub(super) fn update(
    edit: &mut Edit<'_, '_>,
    pool: PoolId,
    id: MemberId,
    update: &MemberUpdate,
) -> Result<(), BalancerError> {
    let mut members = edit.tree.members(pool).to_vec();
    let found = members.iter_mut().find(|member| member.id == id);
    let member = found.ok_or_else(|| BalancerError::missing(ObjectKind::Member, &id))?;
    configure(member, update)?;
    edit.stamp.touch(&mut member.common);
    replace(edit, pool, members)
}

pub(super) fn delete(edit: &mut Edit<'_, '_>, pool: PoolId, id: MemberId) -> Result<(), BalancerError> {
    if edit.tree.member(pool, id).is_none() {
        return Err(BalancerError::missing(ObjectKind::Member, &id));
    }
    let members = edit.tree.members(pool).iter().filter(|member| member.id != id).cloned().collect();
    replace(edit, pool, members)
}

/// The batch update. Members that it does not alter retain their ids, times and status.
pub(super) fn set_all(
    edit: &mut Edit<'_, '_>,
    pool: PoolId,
    listed: &[NewMember],
    additive_only: bool,
) -> Result<(), BalancerError> {
    let current = edit.tree.members(pool);
    let elsewhere = edit.tree.count(ObjectKind::Member) - current.len();
    let mut unlisted: BTreeMap<(IpAddr, u16), &Member> = current.iter().map(|it| ((it.address, it.port), it)).collect();
    let (mut seen, mut members) = (BTreeSet::new(), Vec::new());
    for new in listed {
        if !seen.insert((new.address, new.port)) {
            let endpoint = SocketAddr::new(new.address, new.port);
            return Err(BalancerError::Invalid(format!("The request lists the member {endpoint} twice.")));
        }
        let existing = unlisted.remove(&(new.address, new.port));
        members.push(build(edit, new, existing)?);
    }
    if additive_only {
        members.extend(unlisted.into_values().cloned());
    }
    check_count("members", elsewhere + members.len(), MEMBERS_MAX)?;
    replace(edit, pool, members)
}

fn replace(edit: &mut Edit<'_, '_>, pool: PoolId, members: Vec<Member>) -> Result<(), BalancerError> {
    edit.pool(pool)?;
    edit.tree.set_members(pool, members);
    Ok(())
}

/// The member that `new` describes. As in Octavia, an existing member retains only its name, tags and subnet.
fn build(edit: &Edit<'_, '_>, new: &NewMember, existing: Option<&Member>) -> Result<Member, BalancerError> {
    let (id, common) = match existing {
        Some(existing) => (existing.id, existing.common.clone()),
        None => {
            let id = edit.new_id(ObjectKind::Member, &new.settings.attributes)?;
            (MemberId::from_uuid(id), edit.stamp.create(&Attributes::default())?)
        }
    };
    let subnet = existing.and_then(|existing| existing.subnet);
    let mut member = Member {
        id,
        common,
        address: new.address,
        port: new.port,
        weight: WEIGHT_DEFAULT,
        backup: false,
        subnet,
        monitor_address: None,
        monitor_port: None,
        address_text: new.address_text.clone(),
        monitor_address_text: None,
    };
    member.common.admin_state_up = true;
    if let Some(requested) = new.subnet.filter(|requested| subnet.is_none_or(|subnet| subnet.id != *requested)) {
        member.subnet = Some(usable_subnet(edit, requested)?);
    }
    configure(&mut member, &new.settings)?;
    if existing != Some(&member) {
        edit.stamp.touch(&mut member.common);
    }
    Ok(member)
}

fn usable_subnet(edit: &Edit<'_, '_>, id: SubnetId) -> Result<MemberSubnet, BalancerError> {
    let balancer = &edit.tree.balancer;
    let has_vip = balancer.vips().any(|vip| vip.subnet == id);
    let network = if has_vip { balancer.vip_network } else { member_network_of(edit.plan, &balancer.project, id)? };
    Ok(MemberSubnet { id, network })
}

fn configure(member: &mut Member, update: &MemberUpdate) -> Result<(), BalancerError> {
    set_or_reset(&mut member.weight, update.weight, WEIGHT_DEFAULT);
    member.backup = update.backup.unwrap_or(member.backup);
    if let Some(address) = update.monitor_address {
        member.monitor_address = address;
        member.monitor_address_text.clone_from(&update.monitor_address_text);
    }
    member.monitor_port = update.monitor_port.unwrap_or(member.monitor_port);
    set_attributes(&mut member.common, &update.attributes)
}
