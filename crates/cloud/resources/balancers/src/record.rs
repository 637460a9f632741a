//! The tables of balancers, members and health, and the conversions of their records.

mod fields;
mod listener;
mod member;
mod pool;
mod tls;

use networks::{FixedIp, NetworkId, PortId, SubnetId};
use proto::balancer::state::v1 as pb;
use store::{
    About, AuditClass, AuditRank, AuditSummary, Events, OwnerField, Record, RecordLimit, Redaction, WrittenBy,
};

use self::fields::{bytes, choice, common_in, common_out, each, parsed, uuid};
use crate::id::{BalancerId, MemberId, ObjectKind};
use crate::keys;
use crate::model::{Balancer, Health};

const EVENTS: Events<Balancer> = Events {
    kind: "octavia.loadbalancer",
    suffixes: ["create.end", "update.end", "delete.end"],
    data: &[
        ("project_id", |it| Some(it.project.to_string())),
        ("name", |it| Some(it.common.name.clone())),
        ("provisioning_status", |it| Some(it.provisioning_status().to_string())),
    ],
};

fn vip_out(vip: &FixedIp) -> pb::Vip {
    pb::Vip { subnet: bytes(vip.subnet.as_uuid()), address: vip.address.to_string() }
}

fn vip_in(stored: pb::Vip) -> Result<FixedIp, String> {
    Ok(FixedIp { subnet: SubnetId::from_uuid(uuid(&stored.subnet)?), address: parsed(&stored.address)? })
}

/// Removed by [`crate::remove`], at the end of its deletion.
impl Record for Balancer {
    const TABLE: &'static str = "lb/balancer/";
    const ABOUT: About<Balancer> = About::<Balancer>::new(
        "load balancer",
        WrittenBy::Both,
        RecordLimit::Quota { name: ObjectKind::Balancer.name(), owner: OwnerField::project(&[2]), free_bytes: 4096 },
    )
    .with_events(EVENTS)
    .counted(|it| {
        let counts = ObjectKind::ALL.into_iter().map(|kind| (kind, it.count(kind) as u64));
        counts.filter(|(_, count)| *count > 0).map(|(kind, count)| (keys::usage(&it.project, kind), count)).collect()
    })
    .with_redaction(Redaction::Included)
    .audited(AuditRank(30), |stored| AuditSummary::of(stored.common.unwrap_or_default().name, stored.project));
    type Stored = pb::Balancer;
    type Id = BalancerId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> pb::Balancer {
        pb::Balancer {
            id: bytes(self.id.as_uuid()),
            project: self.project.to_string(),
            common: Some(common_out(&self.common)),
            provider: self.provider.to_string(),
            vip_network: bytes(self.vip_network.as_uuid()),
            vip_port: bytes(self.vip_port.as_uuid()),
            vip: Some(vip_out(&self.vip)),
            additional_vips: self.additional_vips.iter().map(vip_out).collect(),
            listeners: self.listeners.iter().map(listener::listener_out).collect(),
            pools: self.pools.iter().map(pool::pool_out).collect(),
            generation: self.generation,
            applied_generation: self.applied_generation,
            failure: self.failure.clone(),
            deleting: self.deleting,
            node: self.node.clone().unwrap_or_default(),
            epoch: self.epoch,
        }
    }

    fn from_stored(stored: pb::Balancer) -> Result<Balancer, String> {
        Ok(Balancer {
            id: BalancerId::from_uuid(uuid(&stored.id)?),
            project: parsed(&stored.project)?,
            common: common_in(stored.common)?,
            provider: choice(&stored.provider)?,
            vip_network: NetworkId::from_uuid(uuid(&stored.vip_network)?),
            vip_port: PortId::from_uuid(uuid(&stored.vip_port)?),
            vip: vip_in(stored.vip.ok_or("it has no VIP")?)?,
            additional_vips: each(stored.additional_vips, vip_in)?,
            listeners: each(stored.listeners, listener::listener_in)?,
            pools: each(stored.pools, pool::pool_in)?,
            generation: stored.generation,
            applied_generation: stored.applied_generation,
            failure: stored.failure,
            deleting: stored.deleting,
            node: Some(stored.node).filter(|node| !node.is_empty()),
            epoch: stored.epoch,
        })
    }
}

/// Removed when the balancer is healthy again, and with the balancer.
impl Record for Health {
    const TABLE: &'static str = "lb/health/";
    const ABOUT: About<Health> =
        About::new("health of a load balancer", WrittenBy::Both, RecordLimit::Parent("one per load balancer"))
            .with_redaction(Redaction::Included)
            .with_audit_class(AuditClass::Bookkeeping);
    type Stored = pb::Health;
    type Id = BalancerId;

    fn id(&self) -> String {
        self.balancer.to_string()
    }

    fn to_stored(&self) -> pb::Health {
        pb::Health {
            balancer: bytes(self.balancer.as_uuid()),
            epoch: self.epoch,
            failed_members: self.failed_members.iter().map(|member| bytes(member.as_uuid())).collect(),
            problem: self.problem.clone(),
        }
    }

    fn from_stored(stored: pb::Health) -> Result<Health, String> {
        let failed = stored.failed_members.iter().map(|member| uuid(member).map(MemberId::from_uuid));
        Ok(Health {
            balancer: BalancerId::from_uuid(uuid(&stored.balancer)?),
            epoch: stored.epoch,
            failed_members: failed.collect::<Result<_, _>>()?,
            problem: stored.problem,
        })
    }
}
