//! Corrects restored records for a new site, before the cell starts: no old host or disk exists.
//!
//! Every step can be repeated. A cell that started first would look for its volumes in a new pool of the same name.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context, ensure};
use backup_schedule::protection::Protection;
use cell_backup::recovery::Plan;
use config::pools::LOCAL;
use config::{ChangeRequest, Scope, Slot, Spec, keys};
use daemon::home::Home;
use members::host::Host;
use members::{Holdings, Member, MemberRegistry, Removal};
use pki::Role;
use placement::Node;
use serde::{Deserialize, Serialize};
use servers::site_loss::{self, LostVolume};
use store::{CompleteView, DecodeError, Reader, Record, Txn, View};
use world::World;

use crate::args::Recover;
use crate::store_location::StoreLocation;

const AUTHOR: &str = "recovery";

/// The differences between the lost site and the new one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct SiteMap {
    /// The new pool for each old one; `None`: the hosts' disks.
    pub(super) pools: BTreeMap<String, Option<String>>,
    /// The value of `network.physnets`; `None`: it stays.
    pub(super) physnets: Option<String>,
    pub(super) is_rehearsal: bool,
}

impl SiteMap {
    pub(super) fn parse(args: &Recover, plan: &Plan) -> anyhow::Result<SiteMap> {
        let used = plan.list_pools();
        let mut pools = BTreeMap::new();
        for pool in &used {
            if args.rehearse {
                pools.insert((*pool).to_owned(), None);
            } else if *pool == daemon::ceph::POOL {
                // `storage setup` creates it only on empty disks. Any other pool may have survived, with newer data.
                pools.insert((*pool).to_owned(), Some((*pool).to_owned()));
            }
        }
        for mapping in &args.pool {
            let (old, new) = mapping.split_once('=').with_context(|| format!("--pool {mapping}: write OLD=NEW"))?;
            let old = used
                .iter()
                .find(|pool| **pool == old.trim())
                .with_context(|| format!("no volume was in the pool {old}: the plan lists the pools"))?;
            ensure!(
                keys::DEFAULT_POOL.spec().kind.parse(new).is_some_and(|_| !new.trim().is_empty())
                    || new.trim().eq_ignore_ascii_case(LOCAL),
                "--pool {mapping}: {new} is not the name of a pool"
            );
            pools.insert((*old).to_owned(), Some(new.trim().to_owned()).filter(|new| !new.eq_ignore_ascii_case(LOCAL)));
        }
        let physnets = (!args.physnets.is_empty()).then(|| args.physnets.join(","));
        physnets.iter().try_for_each(|text| {
            keys::PHYSNETS.spec().kind.parse(text).map(drop).context("--physnets: write NAME:BRIDGE")
        })?;
        Ok(SiteMap { pools, physnets, is_rehearsal: args.rehearse })
    }

    pub(super) fn require_complete(&self, plan: &Plan) -> anyhow::Result<()> {
        match plan.list_pools().into_iter().find(|pool| !self.pools.contains_key(*pool)) {
            Some(pool) => anyhow::bail!(
                "the pool {pool} needs a successor: add --pool {pool}=NEW, with an empty Ceph pool or `local`. If the pool has survived, \
                 use `mainstay restore` instead"
            ),
            None => Ok(()),
        }
    }

    pub(super) fn has_pools(&self) -> bool {
        self.pools.values().any(Option::is_some)
    }
}

/// Returns the names of the lost control processes, which only a running cell can remove.
pub(super) async fn abandon_site(
    world: &World,
    home: &Home,
    plan: &Plan,
    map: &SiteMap,
) -> anyhow::Result<Vec<String>> {
    let opened = StoreLocation::Embedded(home.path("")).open(world, home).await?;
    daemon::conversion::convert_home(world, home, &*opened.store).await?;
    let view = View::open(world, Arc::clone(&opened.store), records::indexes()).await?;
    let result = Box::pin(async {
        let editor = Editor { world, view: view.try_complete()? };
        editor.abandon_data(plan, map).await?;
        editor.configure(map).await?;
        editor.abandon_hosts(&view).await
    });
    let result = result.await;
    opened.close().await;
    result
}

struct Editor<'a> {
    world: &'a World,
    view: CompleteView,
}

impl Editor<'_> {
    async fn commit(
        &self,
        change: impl Fn(&Reader<'_>, &mut Txn) -> Result<(), DecodeError> + Send + Sync,
    ) -> anyhow::Result<()> {
        let decided = self.view.decide(|reader, txn| change(reader, txn).map_err(anyhow::Error::from)).await?;
        if let Some(revision) = decided.revision {
            self.view.reach(revision).await?;
        }
        Ok(())
    }

    fn list<R: Record>(&self) -> Vec<R> {
        self.view.peek(|reader| reader.all::<R>().flatten().map(|(record, _)| record).collect())
    }

    async fn remove_all<R: Record>(&self) -> anyhow::Result<()> {
        for key in self.list::<R>().iter().map(Record::key) {
            self.commit(|reader, txn| {
                reader.revision_of(&key).map(|revision| txn.remove(key.clone(), revision));
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    async fn abandon_data(&self, plan: &Plan, map: &SiteMap) -> anyhow::Result<()> {
        let now = self.world.wall();
        for volume in &plan.volumes {
            let lost = LostVolume {
                id: volume.id.parse()?,
                backup: volume.backup.as_ref().map(|backup| backup.id.parse()).transpose()?,
                pool: volume.pool.as_ref().and_then(|pool| map.pools.get(pool).cloned().flatten()),
            };
            self.commit(|reader, txn| site_loss::abandon_volume(reader, txn, &lost, now)).await?;
            self.commit(|reader, txn| site_loss::assign_pool(reader, txn, &lost)).await?;
        }
        for server in &plan.servers {
            let id = server.id.parse()?;
            self.commit(|reader, txn| site_loss::abandon_server(reader, txn, id, now)).await?;
        }
        // A host would drop its replica in favour of an object that was lost with the site.
        self.remove_all::<images::Object>().await?;
        if map.is_rehearsal {
            self.remove_all::<Protection>().await?;
        }
        Ok(())
    }

    /// Replaces the values of a key in all scopes.
    async fn replace_values(&self, spec: &Spec, value: Option<String>) -> anyhow::Result<()> {
        let slots = self.view.peek(config::source::document).values.into_keys().filter(|slot| slot.key == spec.name);
        let set = value.map(|value| ChangeRequest::Set(Slot { key: spec.name.to_owned(), scope: Scope::Cell }, value));
        for request in slots.map(ChangeRequest::Unset).chain(set) {
            config::change(self.world, &self.view, AUTHOR, &request)
                .await
                .with_context(|| format!("cannot change {}", spec.name))?;
        }
        Ok(())
    }

    async fn configure(&self, map: &SiteMap) -> anyhow::Result<()> {
        let find_successor = |pool: Option<String>| map.pools.get(&pool?).cloned().flatten();
        let default_pool = find_successor(self.view.peek(config::pools::default_pool));
        let root_disk_pool = find_successor(self.view.peek(config::pools::root_disk_pool));
        let mut pools: Vec<&str> = map.pools.values().flatten().map(String::as_str).collect();
        pools.sort_unstable();
        pools.dedup();
        let cleared = [
            keys::DEFAULT_POOL.spec(),
            keys::ROOT_DISK_POOL.spec(),
            keys::NFS_POOLS.spec(),
            keys::OPENSTACK_POOLS.spec(),
            keys::API_VIRTUAL_IP.spec(),
        ];
        for spec in cleared {
            self.replace_values(spec, None).await?;
        }
        self.replace_values(keys::POOLS.spec(), map.has_pools().then(|| pools.join(","))).await?;
        self.replace_values(keys::DEFAULT_POOL.spec(), default_pool).await?;
        self.replace_values(keys::ROOT_DISK_POOL.spec(), root_disk_pool).await?;
        if map.is_rehearsal {
            let all = self.view.peek(|reader| config::source::values_anywhere(reader, &keys::PHYSNETS));
            let names: std::collections::BTreeSet<&str> =
                all.iter().flat_map(|physnets| physnets.all().map(|(name, _)| name)).collect();
            let bridged: Vec<String> = names
                .iter()
                .enumerate()
                .map(|(number, name)| format!("{name}:{}", super::rehearsal::name_bridge(number)))
                .collect();
            self.replace_values(keys::PHYSNETS.spec(), (!bridged.is_empty()).then(|| bridged.join(","))).await?;
        } else if map.physnets.is_some() {
            self.replace_values(keys::PHYSNETS.spec(), map.physnets.clone()).await?;
        }
        Ok(())
    }

    async fn abandon_hosts(&self, view: &Arc<View>) -> anyhow::Result<Vec<String>> {
        let now = self.world.wall();
        for node in self.list::<Node>().into_iter().filter(|node| !node.is_retired()) {
            self.commit(|reader, txn| {
                reader.revision_of(&node.key()).map(|revision| txn.replace(node.key(), revision, node.encode()));
                site_loss::abandon_node(txn, &node, now);
                Ok(())
            })
            .await?;
            nodes::retire(view, &node.name).await.map_err(anyhow::Error::msg)?;
        }
        let mut controls = Vec::new();
        for member in self.list::<Member>() {
            if member.role == Role::Agent {
                let removal = Removal { role: member.role, name: member.name, by: AUTHOR.to_owned(), force: true };
                MemberRegistry::new(self.world, view).remove(&removal, |_| Holdings::default()).await?;
            } else if member.role == Role::Control {
                controls.push(member.name);
            }
        }
        // The host that has created the cell is no member.
        let recorded = self.view.peek(upgrade::control_processes);
        controls.extend(recorded.iter().filter_map(|process| process.strip_prefix("control/")).map(str::to_owned));
        controls.sort();
        controls.dedup();
        // Their settings have the addresses and fence devices of the lost site.
        self.remove_all::<Host>().await?;
        Ok(controls)
    }
}
