//! What is committed is told of, in OpenStack's words, and nothing else is.

use bus::Draft;
use networks::network::NewNetwork;
use networks::{Networks, Who};
use servers::accept::ServerAction;
use store::{Record, Txn, View};

use super::of;
use super::servers::ACTIONS;

fn kinds(drafts: &[Draft]) -> Vec<&str> {
    drafts.iter().map(|draft| draft.kind.as_str()).collect()
}

struct Noted(parking_lot::Mutex<Vec<Draft>>);

impl bus::Bus for Noted {
    fn publish(&self, draft: Draft) {
        self.0.lock().push(draft);
    }
    fn subscribe(&self) -> Option<tokio::sync::broadcast::Receiver<std::sync::Arc<bus::Event>>> {
        None
    }
}

#[test]
fn what_was_committed_is_told_and_what_was_refused_is_not() {
    world_sim::run(async {
        let world = world_sim::world();
        let store = std::sync::Arc::new(store::memory::open(&world));
        let view = View::open(&world, store, networks::indexes()).await.unwrap();
        let noted = std::sync::Arc::new(Noted(parking_lot::Mutex::default()));
        let bus = std::sync::Arc::clone(&noted) as std::sync::Arc<dyn bus::Bus>;
        super::Herald::start(&world, &view, &bus);
        let cloud = Networks::new(&world, std::sync::Arc::clone(&view));
        let who = Who { project: "p".parse().unwrap(), admin: false };
        let new = NewNetwork { name: "n".into(), ..NewNetwork::default() };
        let made = cloud.decide(&who, |plan| networks::network::create(plan, new.clone())).await.unwrap();
        cloud.decide(&who, |plan| networks::network::delete(plan, made.id)).await.unwrap();
        let told = std::mem::take(&mut *noted.0.lock());
        assert_eq!(kinds(&told), ["network.create.end", "network.delete.end"]);
        for draft in &told {
            assert_eq!((draft.subject.as_str(), &draft.data["name"]), (made.id.to_string().as_str(), &"n".into()));
            assert_eq!(draft.data["project_id"], "p");
        }
        // A transaction that does not happen is no event.
        let mut txn = Txn::new();
        txn.exists(store::Key::from("nothing")).create(made.key(), made.encode());
        assert_eq!(view.peek(|reader| of(reader, &txn, world.wall())).len(), 1);
        view.store().commit(txn).await.unwrap_err();
        assert!(noted.0.lock().is_empty());
    });
}

#[test]
fn every_action_of_servers_has_events() {
    let next = |action: &ServerAction| match action {
        ServerAction::Start => Some(ServerAction::Stop),
        ServerAction::Stop => Some(ServerAction::Reboot { hard: false }),
        ServerAction::Reboot { .. } => Some(ServerAction::Pause),
        ServerAction::Pause => Some(ServerAction::Unpause),
        // The last: it would need an image.
        ServerAction::Unpause | ServerAction::Snapshot { .. } | ServerAction::Backup { .. } => None,
    };
    let all = std::iter::successors(Some(ServerAction::Start), next);
    for name in all.map(|action| action.name()).chain(["create", "delete", "createImage"]) {
        assert!(ACTIONS.iter().any(|(action, ..)| *action == name), "{name}");
    }
}
