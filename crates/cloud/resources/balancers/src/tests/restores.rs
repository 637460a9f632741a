//! Deletions into the recycle bin, and their restores.

use std::time::Duration;

use recycle_bin::{BinEntry, ProjectRetention};

use super::*;
use crate::deleted::DeletedObjects;
use crate::restore::RestoreStage;
use crate::tls::Content;
use crate::tls_file::TlsFile;

impl Cell {
    async fn with_bin() -> Cell {
        let cell = Cell::new().await;
        let setting = ProjectRetention { project: requester("blue").project, retention: Duration::from_secs(3600) };
        let enable = cell.commit(|reader, txn| {
            store_format::mark::raise(reader, txn, cell.world.wall()).unwrap();
            txn.create(setting.key(), setting.encode());
        });
        assert!(enable.await);
        cell
    }

    /// Commits the next stage of the restore of the newest entry.
    async fn restore_newest(&self) -> Result<RestoreStage, BalancerError> {
        let requester = requester("blue");
        let vault = secrets::Vault::in_memory(&self.world);
        let writer = FileWriter { world: &self.world, vault: &vault };
        let decided = self.view.decide(|reader, txn| {
            let (entry, revision) =
                reader.all::<recycle_bin::BinEntry>().flatten().max_by_key(|(entry, _)| entry.id.sequence).unwrap();
            let deleted = DeletedObjects::from_entry(&entry)?.unwrap();
            let mut plan = Plan::new(reader, &self.world, &Picks::default(), &requester);
            let stage = restore::write_next(&mut plan, writer, &deleted, &entry, revision)?;
            *txn = plan.finish().0;
            Ok::<_, BalancerError>(stage)
        });
        Ok(Box::pin(decided).await?.value)
    }

    async fn count<R: Record>(&self) -> usize {
        self.read(|reader| reader.all::<R>().count()).await
    }

    /// Ends a deletion as its operation does while the node is unreachable: the VIP port remains.
    async fn finish_deletion(&self, id: BalancerId) {
        let finish = self.commit(|reader, txn| {
            tls_file::remove_unused(reader, txn, &query::load(reader, id).unwrap().unwrap().balancer);
            remove(reader, txn, id).unwrap();
        });
        assert!(finish.await);
    }
}

#[test]
fn largest_balancer_returns_in_a_later_epoch() {
    world_sim::run(async {
        let cell = Cell::with_bin().await;
        let listeners =
            (1..=60).map(|port| listener_with(ListenerProtocol::Tcp, port, new_pool(PoolProtocol::Tcp, 33)));
        let created = cell.send(Request::CreateBalancer(cell.new_balancer(listeners.collect()))).await.tree;
        let id = created.balancer.id;
        cell.rewrite(id, |balancer| balancer.epoch = 5).await;
        for _ in 0..2 {
            cell.send(Request::DeleteBalancer { id, cascade: true }).await;
        }
        assert_eq!(cell.count::<BinEntry>().await, 1, "a repeated deletion adds none");
        assert!(cell.restore_newest().await.unwrap_err().to_string().contains("still being deleted"));

        cell.finish_deletion(id).await;
        assert_eq!(cell.restore_newest().await, Ok(RestoreStage::Objects));
        let restored = cell.tree(id).await;
        assert_eq!(restored.spec().unwrap(), created.spec().unwrap());
        assert_eq!(restored.balancer.epoch, 6);
        assert_eq!(cell.usage().await, [1, 60, 60, 1980, 0, 0, 0]);
        assert_eq!(cell.count::<BinEntry>().await, 0);
    });
}

#[test]
fn many_certificates_return_in_stages() {
    world_sim::run(async {
        let cell = Cell::with_bin().await;
        let id = cell.send(Request::CreateBalancer(cell.new_balancer(Vec::new()))).await.tree.balancer.id;
        for port in [443, 8443] {
            let mut listener = new_listener(ListenerProtocol::TerminatedHttps, port);
            listener.settings.tls.sni = Some((0..40).map(|number| format!("{port}/{number}")).collect());
            let request = Request::CreateListener(id, listener);
            let BalancerError::Unresolved(pending) = cell.refusal(request.clone()).await else { panic!("no lookups") };
            let contents = pending.lookups.into_iter().map(|lookup| {
                let content = Content { public_pem: lookup.reference.clone(), ..Content::default() };
                (lookup, Arc::new(content))
            });
            cell.send_resolved("blue", request, &contents.collect()).await.unwrap();
        }
        let before = cell.tree(id).await;
        cell.send(Request::DeleteBalancer { id, cascade: true }).await;
        cell.finish_deletion(id).await;
        assert_eq!(cell.count::<TlsFile>().await, 0);

        for stage in [RestoreStage::Balancer, RestoreStage::Files, RestoreStage::Objects] {
            assert_eq!(cell.restore_newest().await, Ok(stage));
        }
        assert_eq!(cell.tree(id).await.spec().unwrap(), before.spec().unwrap());
        assert_eq!(cell.count::<TlsFile>().await, 80);
    });
}

#[test]
fn batch_returns_within_quota_beside_new_members() {
    world_sim::run(async {
        let cell = Cell::with_bin().await;
        let (id, _, pool) = cell.serving(ListenerProtocol::Tcp, 3).await;
        cell.send(Request::SetMembers { pool, members: Vec::new(), additive_only: false }).await;
        let added = cell.send(Request::CreateMember(pool, new_member("192.0.2.1", 2))).await.object;

        let project = requester("blue").project;
        let limits = BTreeMap::from([(ObjectKind::Member, Some(Some(2)))]);
        cell.commit(|reader, txn| drop(quota::set(reader, txn, &project, &limits).unwrap())).await;
        assert_eq!(cell.restore_newest().await, Err(BalancerError::OverQuota(ObjectKind::Member)));
        cell.commit(|reader, txn| quota::reset(reader, txn, &project)).await;

        cell.restore_newest().await.unwrap();
        let tree = cell.tree(id).await;
        assert_eq!(tree.members(pool).len(), 3);
        assert!(tree.member(pool, MemberId::from_uuid(added)).is_some());
    });
}

#[test]
fn successors_are_never_replaced() {
    world_sim::run(async {
        let cell = Cell::with_bin().await;
        let (id, listener, pool) = cell.serving(ListenerProtocol::Tcp, 1).await;
        cell.send(Request::DeletePool(pool)).await;
        let new = Box::new(new_pool(PoolProtocol::Tcp, 0));
        let successor =
            cell.send(Request::CreatePool { balancer: None, listener: Some(listener), pool: new }).await.object;
        cell.restore_newest().await.unwrap();
        assert_eq!(cell.tree(id).await.balancer.listeners[0].default_pool, Some(PoolId::from_uuid(successor)));

        let create_monitor = || cell.send(Request::CreateMonitor(pool, new_monitor(MonitorType::Tcp)));
        let monitor = MonitorId::from_uuid(create_monitor().await.object);
        cell.send(Request::DeleteMonitor(monitor)).await;
        let successor = create_monitor().await.object;
        assert!(cell.restore_newest().await.unwrap_err().to_string().contains(&successor.to_string()));
    });
}
