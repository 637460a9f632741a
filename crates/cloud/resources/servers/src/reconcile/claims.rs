//! Makes the claims of a restored cell name the PCI devices and NUMA cells that its nodes have recorded for their guests.

use coordinator::record::busy_key;
use placement::{Claim, GroupAllocation, Node, RequestGroup};
use proto::agent::v1::InventoryGuest;
use store::{DecodeError, Reader, Record, Txn};
use world::ids::uuid::Uuid;

use super::{DeferReason, Reconciler, record_of};
use crate::migration::Migration;
use crate::server::Server;

impl Reconciler {
    /// Corrects the claims of those `guests` whose records name `node`, but other parts of it.
    pub(super) async fn correct_claims(&self, node: &str, guests: &[Uuid]) -> Result<(), DeferReason> {
        if guests.is_empty() {
            return Ok(());
        }
        let hosted = self.view.read_skipping_unreadable(|reader| {
            let find = |id: &Uuid| {
                let (server, revision) = reader.get::<Server>(&crate::ServerId::from_uuid(*id)).ok().flatten()?;
                let (claim, _) = reader.get::<Claim>(&server.id.consumer()).ok().flatten()?;
                let was_idle = is_idle(reader, &server);
                (server.node.as_deref() == Some(node)).then_some((server, revision, claim.groups, was_idle))
            };
            guests.iter().filter_map(find).collect::<Vec<_>>()
        });
        let hosted = hosted.await?;
        let inventory = self.inventory(node).await?;
        let host = self.view.read(|reader| record_of(reader, node)).await??;
        let mut result = Ok(());
        for (server, revision, claimed, was_idle) in hosted {
            let Some(guest) = inventory.guests.get(server.id.as_uuid()) else { continue };
            let recorded = self.view.read(|reader| recorded_groups(reader, &server, &host, guest)).await??;
            let Some(groups) = recorded.filter(|groups| *groups != claimed) else { continue };
            let commit = self.commit(|reader, txn| {
                let is_unchanged = reader.entry(&server.key()).is_some_and(|entry| entry.modified == revision);
                if !(was_idle && is_unchanged && is_idle(reader, &server)) {
                    return Err(DeferReason(format!("server {} is busy", server.id)));
                }
                txn.unchanged(server.key(), revision).absent(busy_key(&server.id.to_string()));
                Ok(placement::groups::replace(reader, server.id.consumer(), &groups, txn)?)
            });
            result = result.and(commit.await);
        }
        result
    }
}

fn is_idle(reader: &Reader<'_>, server: &Server) -> bool {
    reader.entry(&busy_key(&server.id.to_string())).is_none() && matches!(Migration::open(reader, server.id), Ok(None))
}

/// Moves the claim of `server` to `node`. If a part of its guest is still claimed for another server, a free one stands
/// in until [`Reconciler::correct_claims`] succeeds: two servers that exchanged hosts would otherwise wait for each other.
pub(super) fn relocate(
    reader: &Reader<'_>,
    server: &Server,
    node: &Node,
    guest: &InventoryGuest,
    txn: &mut Txn,
) -> Result<(), DeferReason> {
    let (claim, _) =
        reader.get::<Claim>(&server.id.consumer())?.ok_or_else(|| DeferReason("the server has no claim".into()))?;
    let takes = placement::claim::divide(reader, node.provider, &claim.ungrouped())?;
    let claim = Claim { allocations: takes, groups: Vec::new(), ..claim };
    if let Some(groups) = recorded_groups(reader, server, node, guest)?
        && placement::claim::relocate(reader, &claim.clone().with_groups(groups), txn).is_ok()
    {
        return Ok(());
    }
    let groups = placement::Manifest::new(reader).select(node.provider, &server.request_groups(reader))?;
    Ok(placement::claim::relocate(reader, &claim.with_groups(groups), txn)?)
}

/// The parts that `node` has recorded for `guest`; `None` if they are not what `server` requests, as after a resize.
fn recorded_groups(
    reader: &Reader<'_>,
    server: &Server,
    node: &Node,
    guest: &InventoryGuest,
) -> Result<Option<Vec<GroupAllocation>>, DecodeError> {
    let requested = server.request_groups(reader);
    if requested.len() != guest.parts.len() {
        return Ok(None);
    }
    let providers = placement::tree::descendants(reader, node.provider)?;
    let allocation = |group: &RequestGroup| {
        let part = guest.parts.iter().find(|part| part.group == group.name)?;
        let name = format!("{}_{}", node.name, part.part);
        let (provider, _) =
            providers.iter().find(|(provider, _)| provider.name == name || provider.name == part.part)?;
        let amounts = group.amounts(|class, amount| part.resources.get(class) == Some(&amount)).ok()?;
        (amounts.len() == part.resources.len()).then(|| GroupAllocation {
            name: group.name.clone(),
            provider: provider.id,
            resources: part.resources.clone(),
        })
    };
    Ok(requested.iter().map(allocation).collect())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use placement::provider::used_key;
    use placement::{Allocations, HolderId, Inventory, Provider, ProviderId};
    use proto::agent::v1::PartClaim;
    use proto::compute::state::v1 as stored;
    use store::View;

    use super::*;
    use crate::Flavor;

    const GPU: &str = "CUSTOM_PCI_GPU";

    /// A server with one GPU.
    fn server(number: u8) -> Server {
        let mut server = stored::Server { project: "p".into(), user: "u".into(), ..stored::Server::default() };
        server.id = vec![number; 16].into();
        server.set_state(stored::VmState::Building);
        let extra_specs = BTreeMap::from([(crate::pci::ALIAS_KEY.to_owned(), "gpu:1".to_owned())]);
        let flavor = Flavor { extra_specs, ..Flavor::plain("f", "gpu", 1, 0, 0) };
        Server { flavor, ..Server::from_stored(server).unwrap() }
    }

    fn guest(part: &str, class: &str) -> InventoryGuest {
        let resources = BTreeMap::from([(class.to_owned(), 1)]);
        let parts = vec![PartClaim { part: part.into(), group: "pci:gpu:0".into(), resources }];
        InventoryGuest { parts, ..InventoryGuest::default() }
    }

    async fn commit(view: &View, plan: impl Fn(&Reader<'_>, &mut Txn) -> Result<(), DeferReason>) -> bool {
        view.decide(plan).await.is_ok()
    }

    #[test]
    fn claims_name_the_devices_that_the_node_has_recorded() {
        world_sim::run(async {
            let world = world_sim::world();
            let indexes = [crate::indexes(), placement::indexes()].concat();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), indexes).await.unwrap();
            let raised = view.decide(|reader, txn| {
                store_format::mark::raise(reader, txn, world::Wall::default()).map_err(|error| error.to_string())
            });
            raised.await.unwrap();
            let (node, mut txn) = (Node::new("n1", ProviderId::random(&world)), Txn::new());
            let root = Provider::new(node.provider, "n1");
            txn.create(root.key(), root.encode());
            let devices = ["n1_a", "n1_b", "n1_c"].map(|name| {
                let inventories = BTreeMap::from([(GPU.to_owned(), Inventory::plain(1, 1000))]);
                let part = Provider::new(ProviderId::random(&world), name);
                let part = Provider { inventories, parent: Some(root.id), ..part };
                txn.create(part.key(), part.encode());
                part.id
            });
            let (first, second) = (server(1), server(2));
            for consumer in [first.id.consumer(), second.id.consumer()] {
                let holder = HolderId::random(&world);
                let claim = Claim::of_operation(consumer, holder, Allocations::new(), "p".into(), "u".into());
                txn.create(claim.key(), claim.encode());
            }
            view.store().commit(txn).await.unwrap();
            let used = async || view.read(|reader| devices.map(|id| reader.counter(&used_key(id, GPU)))).await.unwrap();

            let last = guest("c", GPU);
            assert!(commit(&view, |reader, txn| relocate(reader, &first, &node, &last, txn)).await);
            assert_eq!(used().await, [0, 0, 1]);
            // The second guest has the device of a server that was deleted after the backup.
            assert!(commit(&view, |reader, txn| relocate(reader, &second, &node, &last, txn)).await);
            assert_eq!(used().await, [1, 0, 1]);
            let correct = |reader: &Reader<'_>, txn: &mut Txn| -> Result<(), DeferReason> {
                let groups = recorded_groups(reader, &second, &node, &last)?.unwrap();
                Ok(placement::groups::replace(reader, second.id.consumer(), &groups, txn)?)
            };
            assert!(!commit(&view, correct).await);
            let released = commit(&view, |reader, txn| {
                placement::claim::release(reader, first.id.consumer(), txn)?;
                Ok(())
            });
            assert!(released.await);
            assert!(commit(&view, correct).await);
            assert_eq!(used().await, [0, 0, 1]);

            for other in [guest("c", "CUSTOM_PCI_T4"), guest("d", GPU), InventoryGuest::default()] {
                let found = view.read(|reader| recorded_groups(reader, &second, &node, &other)).await.unwrap();
                assert_eq!(found.unwrap(), None);
            }
        });
    }
}
