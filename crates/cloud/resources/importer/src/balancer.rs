//! Restores load balancers and their objects from the recycle bin: one item for each deleting request.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use balancers::deleted::{DeletedObjects, ObjectId, list_objects, to_entry_kind};
use balancers::{Balancer, BalancerError, BalancerTree, Listener, ListenerProtocol, ObjectKind, query, quota, restore};
use networks::{Picks, Plan, Port, Requester, Subnet, SubnetId};
use recycle_bin::{BinEntry, EntryId};
use store::{Reader, Record};
use telemetry::Cx;

use crate::action::Presence;
use crate::error::ImportError;
use crate::item::{ManifestItem, Relations};
use crate::key::{ItemKind, Key};
use crate::restore::{Authority, Demand, Effects, Exposure};
use crate::services::Services;

#[derive(Debug)]
struct Item {
    entry: EntryId,
    deleted: DeletedObjects,
    requester: Requester,
}

/// The item of `entry`, if that belongs to a load balancer.
pub(crate) fn list_restorable(
    entry: &BinEntry,
    authority: &Authority,
) -> Result<Vec<Arc<dyn ManifestItem>>, ImportError> {
    let Some(deleted) = DeletedObjects::from_entry(entry)? else { return Ok(Vec::new()) };
    let requester = Requester { project: authority.project.clone(), admin: authority.is_admin };
    Ok(vec![Arc::new(Item { entry: entry.id.clone(), deleted, requester })])
}

impl From<BalancerError> for ImportError {
    fn from(error: BalancerError) -> ImportError {
        match error {
            BalancerError::Network(error) => error.into(),
            BalancerError::Conflict(text) => ImportError::Conflict(text),
            BalancerError::NotFound { .. }
            | BalancerError::Invalid(_)
            | BalancerError::Unsupported(_)
            | BalancerError::Forbidden(_)
            | BalancerError::OverQuota(_)
            | BalancerError::Limit(_)
            | BalancerError::Unresolved(_) => ImportError::Refused(error.to_string()),
        }
    }
}

fn to_key(object: &ObjectId) -> Key {
    let kind = match object.kind {
        ObjectKind::Balancer => ItemKind::LoadBalancer,
        ObjectKind::Listener => ItemKind::Listener,
        ObjectKind::Pool => ItemKind::Pool,
        ObjectKind::Member => ItemKind::Member,
        ObjectKind::Monitor => ItemKind::HealthMonitor,
        ObjectKind::L7Policy => ItemKind::L7Policy,
        ObjectKind::L7Rule => ItemKind::L7Rule,
    };
    Key::new(kind, object.id)
}

impl Item {
    fn balancer(&self) -> &Balancer {
        &self.deleted.tree.balancer
    }

    fn find_vip_port(&self) -> Option<Key> {
        (self.deleted.root.kind == ObjectKind::Balancer).then(|| Key::new(ItemKind::Port, self.balancer().vip_port))
    }

    fn list_member_subnets(&self) -> Vec<SubnetId> {
        self.deleted.tree.required_subnets().into_values().flatten().collect()
    }

    /// Only the root has claims: an older listener must not displace the whole balancer that has its successor.
    fn list_claims(&self) -> Vec<String> {
        let deleted = &self.deleted;
        let Some(parent) = deleted.ancestors.first().map(to_key) else {
            return vec![format!("VIP port {}", self.balancer().vip_port)];
        };
        match deleted.root.kind {
            ObjectKind::Listener => {
                deleted.list_listeners().map(|it| format!("{} of {parent}", format_port(it))).collect()
            }
            ObjectKind::Pool => deleted.default_of.iter().map(|it| format!("default pool of {}", to_key(it))).collect(),
            ObjectKind::Monitor => vec![format!("health monitor of {parent}")],
            ObjectKind::Member if deleted.objects.len() == 1 => {
                let endpoints = deleted.tree.all_members().map(|it| SocketAddr::new(it.address, it.port));
                endpoints.map(|endpoint| format!("address {endpoint} in {parent}")).collect()
            }
            ObjectKind::Balancer | ObjectKind::Member | ObjectKind::L7Policy | ObjectKind::L7Rule => Vec::new(),
        }
    }

    /// Fails with the error that its restore would have after that of the `planned` items.
    fn rehearse(&self, services: &Services, reader: &Reader<'_>, planned: &BTreeSet<Key>) -> Result<(), BalancerError> {
        let tree = query::load(reader, self.balancer().id)?;
        restore::check_not_deleting(tree.as_ref())?;
        let existing = tree.as_ref().map(list_objects).unwrap_or_default();
        let mut missing: Vec<Key> =
            self.deleted.list_needs().iter().filter(|it| !existing.contains(it)).map(to_key).collect();
        missing.extend(self.find_vip_port().filter(|_| reader.entry_of::<Port>(&self.balancer().vip_port).is_none()));
        let mut plan = Plan::new(reader, &services.world, &Picks::default(), &self.requester);
        for subnet in self.list_member_subnets() {
            match reader.entry_of::<Subnet>(&subnet) {
                Some(_) => restore::check_member_subnet(&plan, self.balancer(), subnet)?,
                None => missing.push(Key::new(ItemKind::Subnet, subnet)),
            }
        }
        if let Some(lost) = missing.iter().find(|key| !planned.contains(key)) {
            return Err(BalancerError::Conflict(format!("it needs {lost}, which is no longer in the recycle bin")));
        }
        if missing.is_empty() {
            restore::decide(&mut plan, &self.deleted, tree.as_ref())?;
        } else if let Some(tree) = self.find_parent_tree(reader)? {
            self.deleted.merge_into(tree)?;
        }
        Ok(())
    }

    /// The existing or deleted balancer that has its parent, with that parent's other children.
    fn find_parent_tree(&self, reader: &Reader<'_>) -> Result<Option<BalancerTree>, BalancerError> {
        let Some(parent) = self.deleted.ancestors.first() else { return Ok(None) };
        let mut trees = Vec::from_iter(query::load(reader, self.balancer().id)?);
        for ancestor in &self.deleted.ancestors {
            if let Some((entry, _)) = recycle_bin::find_latest(reader, to_entry_kind(ancestor.kind), ancestor.id)? {
                trees.extend(DeletedObjects::from_entry(&entry)?.map(|deleted| deleted.tree));
            }
        }
        Ok(trees.into_iter().find(|tree| list_objects(tree).contains(parent)))
    }

    fn describe_listener(&self, listener: &Listener) -> Exposure {
        let balancer = self.balancer();
        let cidrs: Vec<String> = listener.allowed_cidrs.iter().map(ToString::to_string).collect();
        let sources = if cidrs.is_empty() { "any address".to_owned() } else { cidrs.join(", ") };
        let name = if balancer.common.name.is_empty() { balancer.id.to_string() } else { balancer.common.name.clone() };
        let port = format_port(listener);
        Exposure::FirewallRule(format!("load balancer {name} ({}): {port} from {sources}", balancer.vip.address))
    }
}

fn format_port(listener: &Listener) -> String {
    let transport = if listener.protocol == ListenerProtocol::Udp { "UDP" } else { "TCP" };
    format!("{transport} port {}", listener.port)
}

#[async_trait]
impl ManifestItem for Item {
    fn key(&self) -> Key {
        to_key(&self.deleted.root)
    }

    fn relations(&self) -> Relations {
        let deleted = &self.deleted;
        let peers = deleted.list_peers();
        let subnets = self.list_member_subnets().into_iter().map(|id| Key::new(ItemKind::Subnet, id));
        let is_other = |object: &&ObjectId| **object != deleted.root;
        Relations {
            needs: deleted.list_needs().iter().map(to_key).chain(self.find_vip_port()).chain(subnets).collect(),
            // All of these existed at its deletion. So the order is the reverse of the deletions, and has no cycle.
            follows: deleted.siblings.iter().filter(is_other).chain(&peers).map(to_key).collect(),
            part_of: deleted.ancestors.iter().chain(&deleted.default_of).map(to_key).collect(),
            includes: peers.iter().map(to_key).collect(),
            leads: Vec::new(),
            aliases: deleted.objects.iter().filter(is_other).map(to_key).collect(),
            claims: self.list_claims(),
            is_transient: deleted.is_replaced,
        }
    }

    fn check(
        &self,
        services: &Services,
        reader: &Reader<'_>,
        planned: &BTreeSet<Key>,
    ) -> Result<Presence, ImportError> {
        match self.rehearse(services, reader, planned).map_err(ImportError::from) {
            Ok(()) => Ok(Presence::Absent),
            Err(ImportError::Conflict(text) | ImportError::Refused(text)) => Ok(Presence::Conflict(text)),
            Err(error) => Err(error),
        }
    }

    fn describe(&self, _services: &Services, reader: &Reader<'_>) -> Result<Effects, ImportError> {
        let deleted = &self.deleted;
        let mut effects = Effects::default();
        let mut returning = deleted.objects.clone();
        if let Some(tree) = query::load(reader, self.balancer().id)? {
            // An interrupted restore may have charged the balancer itself.
            returning = &returning - &list_objects(&tree);
        }
        if let Some(tree) = self.find_parent_tree(reader)? {
            for listener in tree.balancer.listeners.iter().filter(|it| it.default_pool.is_some()) {
                if deleted.default_of.iter().any(|former| former.id == *listener.id.as_uuid()) {
                    effects.notes.push(format!("listener {} retains its new default pool", listener.id));
                }
            }
            if let Ok(merged) = deleted.merge_into(tree) {
                let merged = list_objects(&merged);
                let omitted = returning.difference(&merged).map(to_key);
                effects.notes.extend(omitted.map(|key| format!("{key} is omitted: another member has its address")));
                returning = &returning & &merged;
            }
        }
        let project = &self.balancer().project;
        let limits = quota::of(reader, project)?;
        for kind in ObjectKind::ALL {
            let amount = returning.iter().filter(|object| object.kind == kind).count() as u64;
            if amount > 0 {
                let used = quota::used(reader, project, kind);
                effects.demands.push(Demand { quota: kind.name().to_owned(), amount, used, limit: limits.limit(kind) });
            }
        }
        effects.exposures.extend(deleted.list_listeners().map(|listener| self.describe_listener(listener)));
        Ok(effects)
    }

    /// The records return only with `activate`. Their operation allocates an address on each subnet with members, and could
    /// otherwise take that of a port that has yet to be restored.
    async fn create(&self, _services: &Services, _cx: &Cx) -> Result<(), ImportError> {
        Ok(())
    }

    async fn activate(&self, services: &Services, cx: &Cx) -> Result<(), ImportError> {
        services.balancers.restore(cx, &self.requester, &self.entry, &self.deleted).await?;
        let id = self.balancer().id;
        let settled = services.wait_for(&[Balancer::TABLE], |reader| {
            let found = reader.shared::<Balancer>(&id)?.filter(|(balancer, _)| !balancer.deleting);
            let Some((balancer, _)) = found else { return Ok(Some(())) };
            if balancer.failure.is_some() {
                // Its objects still follow, since a failed activation blocks nothing. The stored cause can name hosts.
                return Err(ImportError::Failed(format!(
                    "it exists again and needs no further undo, but load balancer {id} is in ERROR. Its attribute \
                     `fault` has the cause"
                )));
            }
            Ok((balancer.applied_generation >= balancer.generation).then_some(()))
        });
        settled.await
    }
}
