//! Imports load balancers. One has no staged records: it is checked at first, created at its activation, and deleted at its
//! deactivation. Its VIP port is an item of its own, and holds its addresses meanwhile.

use std::collections::BTreeMap;

use balancer_workflows::{Balancers, StaleInstance};
use balancers::import::ImportedBalancer;
use balancers::{Balancer, ObjectKind, quota};
use networks::balancer::{own_imported_vip, ports_of};
use networks::{ImportState, Port, Requester, Subnet, SubnetId};
use store::{Reader, Record};
use telemetry::Cx;

use crate::action::{Action, Presence};
use crate::error::ImportError;
use crate::key::{ItemKind, Key};
use crate::services::Services;

/// A load balancer with all its objects.
#[derive(Clone, Debug)]
pub struct Item {
    /// Its attributes.
    pub balancer: ImportedBalancer,
    /// Whether its VIP port was created for it, and is deleted with it.
    pub owns_port: bool,
    /// The quota of its project, which applies unless that has one here. `None` means unlimited.
    pub limits: BTreeMap<ObjectKind, Option<u64>>,
}

impl Item {
    /// Its name in a manifest.
    pub fn key(&self) -> Key {
        Key::new(ItemKind::LoadBalancer, self.balancer.id)
    }

    /// The items that precede it.
    pub fn needs(&self) -> Vec<Key> {
        let mut needs: Vec<Key> = self.list_member_subnets().map(|id| Key::new(ItemKind::Subnet, id)).collect();
        needs.extend([
            Key::new(ItemKind::Port, self.balancer.vip_port),
            Key::new(ItemKind::Project, &self.balancer.project),
        ]);
        needs.sort();
        needs.dedup();
        needs
    }

    fn list_member_subnets(&self) -> impl Iterator<Item = SubnetId> {
        self.balancer.pools.iter().flat_map(|pool| &pool.members).filter_map(|member| member.subnet)
    }

    /// Whether a load balancer of the cell has only its id.
    fn is_displaced(&self, reader: &Reader<'_>) -> Result<bool, ImportError> {
        let stored = reader.shared::<Balancer>(&self.balancer.id)?;
        Ok(stored.is_some_and(|(stored, _)| stored.vip_port != self.balancer.vip_port))
    }

    /// Fails unless it can get a node, and an address on each subnet with members.
    fn verify(&self, reader: &Reader<'_>) -> Result<(), ImportError> {
        Balancers::require_node(reader)?;
        let vips = reader.get::<Port>(&self.balancer.vip_port)?.map(|(port, _)| port.fixed_ips).unwrap_or_default();
        for id in self.list_member_subnets().filter(|id| vips.iter().all(|vip| vip.subnet != *id)) {
            if reader.shared::<Subnet>(&id)?.is_some_and(|(subnet, _)| subnet.pools.is_empty()) {
                return Err(ImportError::Conflict(format!(
                    "it needs an address on the subnet {id} of its members. Give the cell some with `prepare --addresses`"
                )));
            }
        }
        Ok(())
    }
}

const DISPLACED: &str = "the cell has another load balancer with its id. Delete that, or leave this one behind";

pub(crate) fn check(_services: &Services, reader: &Reader<'_>, item: &Item) -> Result<Presence, ImportError> {
    if item.is_displaced(reader)? {
        return Ok(Presence::Conflict(DISPLACED.to_owned()));
    }
    let Some((port, _)) = reader.shared::<Port>(&item.balancer.vip_port)? else { return Ok(Presence::Absent) };
    Ok(match reader.shared::<Balancer>(&item.balancer.id)? {
        Some((stored, _)) if stored.common.generation > 1 => Presence::Changed(vec!["its settings".to_owned()]),
        // Not `Absent`: an interrupted activation looks the same, and must be resumed.
        None if port.standard.import == Some(ImportState::Active) => Presence::Changed(vec!["its deletion".to_owned()]),
        Some(_) | None => Presence::Present,
    })
}

pub(crate) async fn apply(services: &Services, cx: &Cx, action: Action, item: &Item) -> Result<(), ImportError> {
    if services.view.read(|reader| item.is_displaced(reader)).await?? {
        return if action.is_reverse() { Ok(()) } else { Err(ImportError::Conflict(DISPLACED.to_owned())) };
    }
    match action {
        Action::Create => {
            services.balancers.rehearse_import(cx, &item.balancer).await?;
            set_quota(services, cx, item).await
        }
        Action::Verify => services.view.read(|reader| item.verify(reader)).await?,
        Action::Activate => Box::pin(activate(services, cx, &item.balancer)).await,
        Action::Deactivate | Action::Withdraw => Box::pin(remove(services, cx, &item.balancer)).await,
        Action::Commit if item.owns_port => {
            let requester = Requester { project: item.balancer.project.clone(), admin: true };
            Ok(services.networks.decide(&requester, |plan| own_imported_vip(plan, item.balancer.id)).await?)
        }
        Action::Adopt | Action::ReturnDisks | Action::Commit => Ok(()),
    }
}

async fn set_quota(services: &Services, cx: &Cx, item: &Item) -> Result<(), ImportError> {
    let project = &item.balancer.project;
    let differing = item.limits.iter().filter(|(kind, limit)| quota::default_limit(**kind) != **limit);
    let changes = differing.map(|(kind, limit)| (*kind, Some(*limit))).collect();
    let decided = services.balancers.decide(cx, |reader, txn| {
        if quota::of(reader, project)?.limits.is_empty() {
            quota::set(reader, txn, project, &changes)?;
        }
        Ok(())
    });
    Ok(decided.await?)
}

async fn activate(services: &Services, cx: &Cx, imported: &ImportedBalancer) -> Result<(), ImportError> {
    services.balancers.import(cx, imported).await?;
    let applied = services.wait_for(&[Balancer::TABLE], |reader| {
        let Some((stored, _)) = reader.shared::<Balancer>(&imported.id)? else { return Ok(Some(())) };
        match &stored.failure {
            Some(cause) => Err(ImportError::Failed(cause.clone())),
            None => Ok((stored.applied_generation > 0).then_some(())),
        }
    });
    applied.await
}

/// Returns when no node can answer for its addresses. Its ports are released only then.
async fn remove(services: &Services, cx: &Cx, imported: &ImportedBalancer) -> Result<(), ImportError> {
    services.balancers.withdraw(cx, imported).await?;
    let released = services.wait_for(&[Balancer::TABLE, StaleInstance::TABLE, Port::TABLE], |reader| {
        let is_gone = reader.entry_of::<Balancer>(&imported.id).is_none() && ports_of(reader, imported.id)?.is_empty();
        Ok(is_gone.then_some(()))
    });
    released.await
}
