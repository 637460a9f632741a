//! The processes that block an upgrade.

use std::sync::Arc;

use coordinator::name::Owner;
use members::{Member, TokenHash};
use names::{Directory, FormatRange, Listing, Version};
use pki::{Identity, KeyHash, Role};
use placement::{Node, ProviderId};
use proto::release::Format;
use store::{Record, Txn, View};
use world::Wall;

use crate::{FinishError, Status, finish, follow};

struct Cell {
    view: Arc<View>,
    directory: Arc<Directory>,
}

fn new(role: Role, name: &str) -> Listing {
    let identity = Identity { cell: "c".into(), role, name: name.into() };
    let plays = if role == Role::Control { Role::Coordinator } else { role };
    Listing { release: "0.3.0".into(), ..Listing::new(identity, [plays], "here") }
}

fn old(role: Role, name: &str) -> Listing {
    Listing { release: "0.2.0".into(), speaks: FormatRange { least: 1, most: 3 }, ..new(role, name) }
}

impl Cell {
    async fn open() -> Cell {
        let world = world_sim::world();
        let view = View::open(&world, Arc::new(store::memory::open(&world)), Vec::new()).await.unwrap();
        Cell { view, directory: Directory::new() }
    }

    /// Lists these processes, and records their releases as a coordinator does.
    async fn connected(&self, listings: impl IntoIterator<Item = Listing>) {
        self.directory.replace(Version::default(), listings.into_iter().map(Arc::new));
        while follow::record(&self.view.complete().await, &self.directory).await.unwrap() {}
    }

    async fn put(&self, record: &impl Record) {
        let put = self.view.decide(|reader, txn: &mut Txn| {
            match reader.entry(&record.key()) {
                Some(entry) => txn.replace(record.key(), entry.modified, record.encode()),
                None => txn.create(record.key(), record.encode()),
            };
            Ok::<_, String>(())
        });
        self.view.reach(put.await.unwrap().revision.unwrap()).await.unwrap();
    }

    async fn coordinator_starts(&self, name: &str) {
        self.put(&Owner { name: name.into(), incarnation: world_sim::world().random(), runs: Vec::new() }).await;
    }

    async fn finish(&self, ignore: &[&str]) -> Vec<String> {
        let ignore: Vec<String> = ignore.iter().map(|name| (*name).to_owned()).collect();
        let blockers = match finish(&world_sim::world(), &self.view, &self.directory, &ignore).await {
            Ok(()) => Vec::new(),
            Err(FinishError::Blocked(blockers)) => blockers,
            Err(error) => panic!("{error}"),
        };
        let status = self.view.read(|reader| Status::read(reader, &[])).await.unwrap().unwrap();
        assert_eq!(status.format == Format::CURRENT, blockers.is_empty());
        blockers
    }
}

#[test]
fn connected_old_process_blocks_even_if_ignored() {
    world_sim::run(async {
        let cell = Cell::open().await;
        cell.connected([new(Role::Control, "c1"), old(Role::Agent, "n1")]).await;
        assert_eq!(cell.finish(&["agent/n1"]).await, ["agent/n1 runs release 0.2.0"]);
        cell.connected([new(Role::Control, "c1"), new(Role::Agent, "n1")]).await;
        for _ in 0..2 {
            assert!(cell.finish(&[]).await.is_empty());
        }
    });
}

#[test]
fn offline_processes_block_unless_recorded_as_new() {
    world_sim::run(async {
        let cell = Cell::open().await;
        let (key, token) = (KeyHash([1; 32]), TokenHash([2; 32]));
        cell.put(&Member {
            role: Role::Control,
            name: "c3".into(),
            key,
            joined: Wall::from_micros(1),
            token,
            certificate: None,
            request: None,
        })
        .await;
        let node = |name| Node { endpoint: "there".into(), ..Node::new(name, ProviderId::random(&world_sim::world())) };
        cell.put(&Node { release: "0.1.0".into(), ..node("n1") }).await;
        cell.put(&Node { facts: node_spec::commands::own_facts().into(), ..node("n2") }).await;
        cell.connected([new(Role::Control, "c1"), new(Role::Scheduler, "s1"), old(Role::Scheduler, "s2")]).await;
        cell.connected([new(Role::Control, "c1")]).await;
        let expected = [
            "agent/n1 is offline, and last ran release 0.1.0",
            "control/c3 is offline, and its release is not recorded",
            "scheduler/s2 is offline, and last ran release 0.2.0",
        ];
        assert_eq!(cell.finish(&[]).await, expected);
        assert!(cell.finish(&["n1", "control/c3", "s2"]).await.is_empty());
    });
}

#[test]
fn unobserved_rollback_invalidates_the_record() {
    world_sim::run(async {
        let cell = Cell::open().await;
        cell.coordinator_starts("c2").await;
        cell.connected([new(Role::Control, "c1"), new(Role::Control, "c2")]).await;
        // The whole control plane was rolled back, and only c1 was upgraded again.
        cell.coordinator_starts("c2").await;
        cell.connected([new(Role::Control, "c1")]).await;
        assert_eq!(cell.finish(&[]).await, ["control/c2 is offline, and its release is not recorded"]);
    });
}
