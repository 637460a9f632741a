//! Changes a deleted resource so that it can return despite a conflict. Its requester has to ask for that.
//!
//! No change widens access: a rule or a group only admits traffic, and a new address is one that a new port would get.

use store::Reader;
use world::World;

use super::RestoreSubject;
use super::rights::TenantRights;
use crate::deleted::describe_rule;
use crate::group::SecurityGroup;
use crate::import::Blueprint;
use crate::keys;
use crate::picks::Picks;
use crate::plan::{Plan, Requester};
use crate::port::{self, IpRequest, NewPort, Port};
use crate::record::port::FixedIp;

/// A subject with its conflicts removed, as far as that is possible.
pub struct AdaptedSubject {
    /// The subject to restore.
    pub subject: RestoreSubject,
    /// Its differences from the original.
    pub notes: Vec<String>,
}

/// Adapts `original` to the cell's present state.
pub fn adapt(world: &World, reader: &Reader<'_>, requester: &Requester, original: &RestoreSubject) -> AdaptedSubject {
    let mut adapter = Adapter { world, rights: TenantRights { reader, requester }, notes: Vec::new() };
    let mut subject = original.clone();
    if let RestoreSubject::Resource(resource) = &mut subject {
        if let Blueprint::SecurityGroup(group) = &mut resource.blueprint {
            adapter.adapt_group(group);
        } else if let Blueprint::Port(port) = &mut resource.blueprint {
            adapter.adapt_port(port);
            resource.port = Some(port.clone());
        }
    }
    AdaptedSubject { subject, notes: adapter.notes }
}

struct Adapter<'a> {
    world: &'a World,
    rights: TenantRights<'a>,
    notes: Vec<String>,
}

impl Adapter<'_> {
    fn adapt_group(&mut self, group: &mut SecurityGroup) {
        let stale: Vec<_> = group.rules.extract_if(.., |rule| self.rights.permit_rule(rule).is_err()).collect();
        for rule in stale {
            self.notes.push(format!("it returns without the rule of {}", describe_rule(group, &rule)));
        }
    }

    fn adapt_port(&mut self, port: &mut Port) {
        for id in port.groups.extract_if(.., |id| self.rights.require_visible::<SecurityGroup>(id).is_err()) {
            self.notes.push(format!("it returns without the security group {id}, which is no longer shared"));
        }
        // One plan for all addresses, so that they differ. The restore claims them, and this plan is discarded.
        let mut trial = Plan::new(self.rights.reader, self.world, &Picks::default(), self.rights.requester);
        for position in 0..port.fixed_ips.len() {
            let old = port.fixed_ips[position];
            let is_taken = self.rights.reader.entry(&keys::address(old.subnet, old.address)).is_some();
            if (is_taken || self.rights.permit_addresses(port.network, &[old]).is_err())
                && let Some(new) = choose_address(&mut trial, port, old)
            {
                port.fixed_ips[position] = new;
                self.notes.push(format!("it gets a new address instead of {}", old.address));
            }
        }
    }
}

/// A free address in the subnet of `old`, if the requester may have one.
fn choose_address(trial: &mut Plan<'_>, port: &Port, old: FixedIp) -> Option<FixedIp> {
    let new = NewPort {
        fixed_ips: Some(vec![IpRequest { subnet: Some(old.subnet), address: None }]),
        groups: Some(Vec::new()),
        // The subnet may serve only some owners.
        device_owner: port.device_owner(),
        ..NewPort::on(port.network)
    };
    port::create(trial, new).ok()?.fixed_ips.into_iter().find(|fixed| fixed.subnet == old.subnet)
}
