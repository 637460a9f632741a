//! Commits produce events with OpenStack's names, and nothing else does.

use bus::Draft;
use networks::network::NewNetwork;
use networks::{Networks, Requester};
use servers::ServerAction;
use store::{Record, Txn, View};

use super::of;
use super::servers::ACTIONS;

fn kinds(drafts: &[Draft]) -> Vec<&str> {
    drafts.iter().map(|draft| draft.kind.as_str()).collect()
}

struct RecordingBus(parking_lot::Mutex<Vec<Draft>>);

impl bus::Bus for RecordingBus {
    fn publish(&self, draft: Draft) {
        self.0.lock().push(draft);
    }
    fn subscribe(&self) -> Option<tokio::sync::broadcast::Receiver<std::sync::Arc<bus::Event>>> {
        None
    }
}

#[test]
fn only_committed_transactions_publish_events() {
    world_sim::run(async {
        let world = world_sim::world();
        let store = std::sync::Arc::new(store::memory::open(&world));
        let view = View::open(&world, store, networks::indexes()).await.unwrap();
        let recorder = std::sync::Arc::new(RecordingBus(parking_lot::Mutex::default()));
        let bus = std::sync::Arc::clone(&recorder) as std::sync::Arc<dyn bus::Bus>;
        super::Publisher::start(&world, &view, &bus);
        let cloud = Networks::new(&world, std::sync::Arc::clone(&view));
        let who = Requester { project: "p".parse().unwrap(), admin: false };
        let new = NewNetwork { name: "n".into(), ..NewNetwork::default() };
        let network = cloud.decide(&who, |plan| networks::network::create(plan, new.clone())).await.unwrap();
        cloud.decide(&who, |plan| networks::network::delete(plan, network.id)).await.unwrap();
        let published = std::mem::take(&mut *recorder.0.lock());
        assert_eq!(kinds(&published), ["network.create.end", "network.delete.end"]);
        for draft in &published {
            assert_eq!((draft.subject.as_str(), &draft.data["name"]), (network.id.to_string().as_str(), &"n".into()));
            assert_eq!(draft.data["project_id"], "p");
        }
        // A failed transaction produces no event.
        let mut txn = Txn::new();
        txn.exists(store::Key::from("nothing")).create(network.key(), network.encode());
        assert_eq!(view.try_complete().unwrap().peek(|reader| of(reader, &txn, world.wall())).len(), 1);
        view.store().commit(txn).await.unwrap_err();
        assert!(recorder.0.lock().is_empty());
    });
}

/// A bus without receivers, and its count.
#[derive(Default)]
struct UnusedBus(parking_lot::Mutex<u64>);

impl bus::Bus for UnusedBus {
    fn publish(&self, draft: Draft) {
        panic!("{} was built", draft.kind);
    }
    fn has_receivers(&self) -> bool {
        false
    }
    fn count_unsent(&self, events: u64) {
        *self.0.lock() += events;
    }
    fn subscribe(&self) -> Option<tokio::sync::broadcast::Receiver<std::sync::Arc<bus::Event>>> {
        None
    }
}

#[test]
fn events_without_receivers_are_only_counted() {
    world_sim::run(async {
        let world = world_sim::world();
        let store = std::sync::Arc::new(store::memory::open(&world));
        let view = View::open(&world, store, networks::indexes()).await.unwrap();
        let unused = std::sync::Arc::new(UnusedBus::default());
        super::Publisher::start(&world, &view, &(std::sync::Arc::clone(&unused) as std::sync::Arc<dyn bus::Bus>));
        let cloud = Networks::new(&world, std::sync::Arc::clone(&view));
        let who = Requester { project: "p".parse().unwrap(), admin: false };
        let network = cloud.decide(&who, |plan| networks::network::create(plan, NewNetwork::default())).await.unwrap();
        cloud.decide(&who, |plan| networks::network::delete(plan, network.id)).await.unwrap();
        let mut refused = Txn::new();
        refused.exists(store::Key::from("nothing")).create(network.key(), network.encode());
        view.store().commit(refused).await.unwrap_err();
        assert_eq!(*unused.0.lock(), 2);
    });
}

#[test]
fn every_action_of_servers_has_events() {
    let next = |action: &ServerAction| match action {
        ServerAction::Start => Some(ServerAction::Stop),
        ServerAction::Stop => Some(ServerAction::Reboot { hard: false }),
        ServerAction::Reboot { .. } => Some(ServerAction::Pause),
        ServerAction::Pause => Some(ServerAction::Unpause),
        ServerAction::Unpause => Some(ServerAction::EjectImage),
        // The last: it would need an image.
        ServerAction::EjectImage | ServerAction::Snapshot { .. } => None,
    };
    let all = std::iter::successors(Some(ServerAction::Start), next);
    for name in all.map(|action| action.name()).chain(["create", "delete", "createImage"]) {
        assert!(ACTIONS.iter().any(|(action, ..)| *action == name), "{name}");
    }
}
