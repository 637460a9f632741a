//! The configuration over a real engine: refusals, history, rollback, unknown outcomes, and a comparison with a model.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt;
use proptest::prelude::*;
use store::{Key, Record, Store, Txn, View};
use world::World;

use crate::ChangeOutcome;
use crate::change::{Error, change};
use crate::document::{Document, Slot, StoredValue};
use crate::plan::{ChangeRequest, HISTORY_MAX, LINES_MAX};
use crate::scope::Scope;
use crate::source::{self, Source};
use crate::stored::{Change, ValueRecord};

struct Cell {
    world: World,
    view: Arc<View>,
}

async fn over(store: impl FnOnce(&World) -> Arc<dyn Store>) -> Cell {
    let world = world_sim::world();
    let view = View::open(&world, store(&world), Vec::new()).await.unwrap();
    Cell { world, view }
}

/// The document of a store without records.
fn empty_document() -> Document {
    Document { format: proto::release::Format::PREVIOUS, ..Document::default() }
}

async fn cell() -> Cell {
    over(|world| Arc::new(store::memory::open(world))).await
}

fn slot(key: &str, scope: &str) -> Slot {
    Slot { key: key.into(), scope: Scope::from_text(scope) }
}

impl Cell {
    async fn submit(&self, request: ChangeRequest) -> Result<ChangeOutcome, Error> {
        change(&self.world, &self.view, "operator/admin", &request).await
    }

    async fn set(&self, key: &str, scope: &str, text: &str) -> Result<u64, Error> {
        self.submit(ChangeRequest::Set(slot(key, scope), text.into())).await.map(|changed| changed.revision)
    }

    async fn unset(&self, key: &str, scope: &str) -> Result<u64, Error> {
        self.submit(ChangeRequest::Unset(slot(key, scope))).await.map(|changed| changed.revision)
    }

    async fn back(&self, revision: u64) -> Result<u64, Error> {
        self.submit(ChangeRequest::RollBack(revision)).await.map(|changed| changed.revision)
    }

    fn document(&self) -> Document {
        self.view.try_complete().unwrap().peek(source::document)
    }

    /// All values, as `key@scope=value`.
    fn shown(&self) -> Vec<String> {
        self.document().values.iter().map(|(slot, configured)| format!("{slot}={}", configured.text)).collect()
    }

    fn history(&self) -> Vec<(Change, u64)> {
        let history = self.view.try_complete().unwrap().peek(source::history).unwrap();
        history.into_iter().map(|(change, revision)| (change, revision.as_u64())).collect()
    }

    /// Writes a key outside the configuration.
    async fn write_other_key(&self, name: &str) -> u64 {
        let mut txn = Txn::new();
        txn.create(Key::from(name), "x");
        let revision = self.view.store().commit(txn).await.unwrap();
        self.view.reach(revision).await.unwrap();
        revision.as_u64()
    }
}

#[track_caller]
fn refused(result: Result<u64, Error>, parts: &[&str]) {
    let error = result.expect_err("refused");
    assert!(matches!(error, Error::Refused(_)), "{error:?}");
    let message = error.to_string();
    assert!(parts.iter().all(|part| message.contains(part)), "{message}");
}

#[test]
fn rollback_never_changes_the_confirmation_of_a_restore() {
    world_sim::run(async {
        let cell = cell().await;
        for text in ["false", "true"] {
            cell.set("cell.replaces_original", "cell", text).await.unwrap();
            cell.set("rpc.calls_max", "cell", "100").await.unwrap();
            cell.back(0).await.unwrap();
            assert_eq!(cell.shown(), [format!("cell.replaces_original@cell={text}")]);
        }
    });
}

#[test]
fn refusal_lists_allowed_values_and_changes_nothing() {
    world_sim::run(async {
        let cell = cell().await;
        let tries: [(&str, &str, &str, &[&str]); 10] = [
            ("compute.vpcu_ratio", "cell", "2", &["no key \"compute.vpcu_ratio\"", "did you mean compute.vcpu_ratio?"]),
            ("colour", "cell", "red", &["no key \"colour\"", "config get --all"]),
            ("compute.vcpu_ratio", "cell", "900", &["compute.vcpu_ratio cannot be \"900\"", "a ratio from 0.1 to 64"]),
            ("compute.vcpu_ratio", "cell", "much", &["a ratio from 0.1 to 64"]),
            ("liveness.grace_ms", "cell", "5", &["a whole number of milliseconds from 1000 to 60000"]),
            ("log.level", "cell", "loud", &["one of off, error, warn, info, debug, trace"]),
            ("compute.vcpu_ratio", "role/agent", "2", &["a role", "can be set for the cell, a zone or a node"]),
            ("dns.ttl_seconds", "node/n1", "2", &["a node", "can be set for the cell"]),
            ("compute.vcpu_ratio", "node/", "2", &["not a valid scope"]),
            ("compute.vcpu_ratio", "planet/mars", "2", &["cannot be set for planet/mars"]),
        ];
        for (key, scope, text, parts) in tries {
            refused(cell.set(key, scope, text).await, parts);
        }
        refused(cell.unset("colour", "cell").await, &["no key"]);
        refused(cell.back(7).await, &["revision 7 does not exist yet", "the store is at 0"]);
        assert_eq!((cell.document(), cell.history()), (empty_document(), Vec::new()));
    });
}

#[test]
fn history_records_changes_but_not_no_ops() {
    world_sim::run(async {
        let cell = cell().await;
        let first = cell.set("compute.vcpu_ratio", "cell", "8.0").await.unwrap();
        cell.write_other_key("a").await;
        assert_eq!(cell.document().revision, first, "other writes do not move it");
        assert_eq!(cell.set("compute.vcpu_ratio", "cell", "8").await.unwrap(), first);
        assert_eq!(cell.unset("compute.vcpu_ratio", "node/n1").await.unwrap(), first);
        let second = cell.set("compute.vcpu_ratio", "node/n1", "1.5").await.unwrap();
        let third = cell.unset("compute.vcpu_ratio", "cell").await.unwrap();
        assert_eq!(cell.shown(), ["compute.vcpu_ratio@node/n1=1.5"]);

        let history = cell.history();
        let revisions: Vec<u64> = history.iter().map(|(_, revision)| *revision).collect();
        assert_eq!(revisions, [first, second, third]);
        let (last, _) = &history[2];
        assert_eq!((last.number, last.author.as_str(), last.rolled_back_to), (3, "operator/admin", None));
        let line = &last.lines[0];
        assert_eq!((line.slot.to_string().as_str(), &line.new), ("compute.vcpu_ratio@cell", &None));
        assert_eq!(line.old, Some(StoredValue { schema: 1, text: "8".into() }));
        let received = crate::wire::decode(&crate::wire::encode(&cell.document()));
        assert_eq!(received, Ok(cell.document()));
    });
}

#[test]
fn rollback_restores_values_as_a_new_change() {
    world_sim::run(async {
        let cell = cell().await;
        cell.set("rpc.calls_max", "cell", "100").await.unwrap();
        let then = cell.set("rpc.calls_max", "role/api", "200").await.unwrap();
        let between = cell.write_other_key("a").await;
        let before = cell.shown();
        cell.set("rpc.calls_max", "cell", "300").await.unwrap();
        cell.unset("rpc.calls_max", "role/api").await.unwrap();
        cell.set("log.level", "cell", "debug").await.unwrap();
        let after = cell.shown();
        let newest = cell.document().revision;

        let rolled = cell.back(between).await.unwrap();
        assert_eq!((cell.shown(), cell.document().revision), (before.clone(), rolled));
        let (change, _) = cell.history().pop().unwrap();
        assert_eq!((change.rolled_back_to, change.lines.len()), (Some(between), 3));
        assert_eq!(cell.back(then).await.unwrap(), rolled, "nothing has to change");
        cell.back(newest).await.unwrap();
        assert_eq!(cell.shown(), after, "a rollback is rolled back as any other change");
        cell.back(0).await.unwrap();
        assert_eq!(cell.shown(), Vec::<String>::new());
    });
}

#[test]
fn rollback_past_the_bounded_history_is_refused() {
    world_sim::run(async {
        let cell = cell().await;
        let mut revisions = Vec::new();
        for number in 0..HISTORY_MAX + 5 {
            let text = (100 + number).to_string();
            revisions.push(cell.set("rpc.calls_max", "cell", &text).await.unwrap());
        }
        let history = cell.history();
        assert_eq!((history.len() as u64, history[0].0.number), (HISTORY_MAX, 6));
        refused(cell.back(revisions[3]).await, &["reaches back to revision", &format!(": {} is older", revisions[3])]);
        cell.back(revisions[4]).await.unwrap();
        assert_eq!(cell.shown(), ["rpc.calls_max@cell=104"]);
    });
}

#[test]
fn oversized_rollback_is_refused_entirely() {
    world_sim::run(async {
        let cell = cell().await;
        for number in 0..LINES_MAX {
            cell.set("compute.vcpu_ratio", &format!("node/n{number}"), "2").await.unwrap();
        }
        let most = cell.document();
        cell.set("compute.vcpu_ratio", "node/more", "2").await.unwrap();
        let before = cell.document();
        refused(cell.back(0).await, &["97 values differ", "one change can touch 96"]);
        assert_eq!(cell.document(), before);
        cell.back(most.revision).await.unwrap();
        cell.back(0).await.unwrap();
        assert_eq!(cell.shown(), Vec::<String>::new());
    });
}

#[test]
fn unknown_values_are_retained_and_removable() {
    world_sim::run(async {
        let cell = cell().await;
        let mut txn = Txn::new();
        for (key, scope) in [("rpc.calls_max", "cell"), ("rpc.colour", "planet/mars")] {
            let set = ValueRecord { slot: slot(key, scope), configured: StoredValue { schema: 9, text: "red".into() } };
            txn.create(set.key(), set.encode());
        }
        let revision = cell.view.store().commit(txn).await.unwrap();
        cell.view.reach(revision).await.unwrap();
        let newer = ["rpc.calls_max@cell=red", "rpc.colour@planet/mars=red"];
        assert_eq!(cell.shown(), newer);
        let settings = crate::Settings::defaults();
        let revision = cell.set("log.level", "cell", "debug").await.unwrap();
        settings.take(cell.document());
        assert_eq!((settings.get(&crate::keys::CALLS_MAX), settings.get(&crate::keys::LOG_LEVEL)), (4096, "debug"));
        cell.unset("rpc.colour", "planet/mars").await.unwrap();
        cell.back(revision).await.unwrap();
        assert_eq!(cell.shown().len(), 3, "a rollback brings it back as it was");
    });
}

#[test]
fn source_returns_only_the_newest_document() {
    world_sim::run(async {
        let cell = cell().await;
        let mut source = Source::new(&cell.view);
        assert_eq!(source.next().await, empty_document());
        cell.write_other_key("a").await;
        assert_eq!(source.next().now_or_never(), None);
        cell.set("log.level", "cell", "debug").await.unwrap();
        let newest = cell.set("log.level", "cell", "warn").await.unwrap();
        let received = source.next().await;
        assert_eq!((received.revision, received), (newest, cell.document()));
        assert_eq!(source.next().now_or_never(), None);
    });
}

#[test]
fn an_unknown_outcome_is_decided_by_committing_again() {
    world_sim::run(async {
        let cell =
            over(|world| Arc::new(store::double::ForgetfulStore::new(Arc::new(store::memory::open(world))))).await;
        let changed = cell.submit(ChangeRequest::Set(slot("log.level", "cell"), "debug".into())).await.unwrap();
        assert_eq!((changed.lines.len(), changed.revision), (1, cell.document().revision));
        cell.unset("log.level", "cell").await.unwrap();
        cell.back(changed.revision).await.unwrap();
        assert_eq!(cell.shown(), ["log.level@cell=debug"]);
        assert_eq!(cell.history().len(), 3, "each happened once");
    });
}

#[test]
fn changes_that_race_all_happen_once() {
    world_sim::run(async {
        let cell = cell().await;
        let set = async |number| cell.set("compute.vcpu_ratio", &format!("node/n{number}"), "2").await.unwrap();
        let mut revisions = futures_util::future::join_all((0..20).map(set)).await;
        revisions.sort_unstable();
        revisions.dedup();
        assert_eq!((revisions.len(), cell.history().len(), cell.document().values.len()), (20, 20, 20));
    });
}

#[derive(Clone, Debug)]
enum Action {
    Set(u8, u8),
    Unset(u8),
    Back(prop::sample::Index),
    Elsewhere,
}

fn actions() -> impl Strategy<Value = Vec<Action>> {
    let action = prop_oneof![
        4 => (0..4_u8, 0..3_u8).prop_map(|(scope_index, value)| Action::Set(scope_index, value)),
        2 => (0..4_u8).prop_map(Action::Unset),
        1 => any::<prop::sample::Index>().prop_map(Action::Back),
        1 => Just(Action::Elsewhere),
    ];
    prop::collection::vec(action, 1..40)
}

const SCOPES: [&str; 4] = ["cell", "zone/z", "role/api", "node/n"];

/// Applies `actions` to a cell and to a map, and compares them after each; every revision may be restored.
async fn play(actions: Vec<Action>) {
    let cell = cell().await;
    let mut states = vec![BTreeMap::new()];
    for (step, action) in actions.into_iter().enumerate() {
        let before = states.len() as u64 - 1;
        let mut state: BTreeMap<Slot, String> = states.last().cloned().unwrap_or_default();
        let at = |scope_index: u8| slot("rpc.calls_max", SCOPES[usize::from(scope_index)]);
        match action {
            Action::Set(scope_index, value) => {
                let text = (100 + u64::from(value)).to_string();
                state.insert(at(scope_index), text.clone());
                cell.submit(ChangeRequest::Set(at(scope_index), text)).await.unwrap();
            }
            Action::Unset(scope_index) => {
                state.remove(&at(scope_index));
                cell.submit(ChangeRequest::Unset(at(scope_index))).await.unwrap();
            }
            Action::Back(index) => {
                let to = index.index(states.len());
                state = states[to].clone();
                cell.back(to as u64).await.unwrap();
            }
            Action::Elsewhere => drop(cell.write_other_key(&format!("x{step}")).await),
        }
        // Each change has a revision, unless it changed nothing.
        if cell.view.revision().as_u64() > before {
            states.push(state.clone());
        }
        assert_eq!(cell.view.revision().as_u64(), states.len() as u64 - 1);
        let shown: BTreeMap<Slot, String> =
            cell.document().values.into_iter().map(|(slot, configured)| (slot, configured.text)).collect();
        assert_eq!(shown, state);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn agrees_with_the_model(actions in actions()) {
        world_sim::run(play(actions));
    }
}

#[test]
fn refused_keys_travel_with_the_configuration() {
    world_sim::run(async {
        let cell = cell().await;
        cell.set("rpc.calls_max", "cell", "100").await.unwrap();
        let mut source = Source::new(&cell.view);
        let before = source.next().await;
        assert!(before.refused.is_empty());
        let desk = members::MemberRegistry::new(&cell.world, &cell.view);
        let wanted = (pki::Role::Agent, None);
        let (invite, _) = desk
            .create_token(("c", [1; 32]), wanted, std::time::Duration::from_secs(60), "operator/admin")
            .await
            .unwrap();
        let key = pki::KeyHash([3; 32]);
        let certificate = members::GrantedCertificate { expires: world::Wall::default(), authority: [0; 32] };
        let join = members::Join { token: invite.hash(), role: pki::Role::Agent, name: "n1".into(), key, certificate };
        desk.join(&join, false).await.unwrap();
        let by = "operator/admin".to_owned();
        let removal = members::Removal { role: pki::Role::Agent, name: "n1".into(), by, force: false };
        desk.remove(&removal, |_| members::Holdings::default()).await.unwrap();
        let after = source.next().await;
        assert!(after.revision > before.revision && after.values == before.values);
        let received = crate::wire::decode(&crate::wire::encode(&after)).unwrap();
        assert_eq!((&received, received.refused.clone()), (&after, [key].into()));
    });
}
