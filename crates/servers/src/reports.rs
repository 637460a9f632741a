//! What nodes tell of guests, into the servers' records.
//!
//! Reports change a server's record if they are about its newest run; a report that changes nothing writes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use coordinator::record::busy_key;
use node_spec::GuestId;
use nodes::{Guests, PasswordOutcome, UnknownGuest};
use proto::agent::v1::{GuestReport, GuestState};
use store::{Reader, Record, Revision, View};
use telemetry::TraceId;
use world::{Wall, World};

use crate::action::Action;
use crate::fence::Fence;
use crate::migration::{BY_REMAINS, Migration};
use crate::server::{Server, ServerId, Stall, VmState};
use crate::{location, password};

/// Finds servers by why they stand still.
pub(crate) const BY_STALL: &str = "server by stall";

/// The servers that stand still although they are to run, by their node and the reason.
pub fn stalled(reader: &Reader<'_>) -> BTreeMap<(String, String), Vec<ServerId>> {
    let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let entries = reader.terms_under(BY_STALL, "", (None, None)).filter_map(|(_, key)| reader.entry(key));
    for (server, _) in entries.filter_map(|entry| Server::decode_entry(entry).ok()) {
        let why = server.stall().unwrap_or_default().to_owned();
        all.entry((server.node.unwrap_or_default(), why)).or_default().push(server.id);
    }
    all
}

/// Keeps what nodes tell of guests in the records of their servers.
pub struct GuestRecords {
    world: World,
    view: Arc<View>,
}

impl GuestRecords {
    /// Records in `view`.
    pub fn new(world: &World, view: &Arc<View>) -> Arc<GuestRecords> {
        Arc::new(GuestRecords { world: world.clone(), view: Arc::clone(view) })
    }
}

#[async_trait]
impl Guests for GuestRecords {
    async fn report(&self, node: &str, reports: &[GuestReport]) -> Result<Vec<UnknownGuest>, String> {
        record(&self.world, &self.view, node, reports).await
    }

    async fn elsewhere(&self, node: &str, reports: &[GuestReport]) -> Result<Vec<GuestId>, String> {
        let unfenced = self.view.decide(|reader, txn| {
            // It is back: from here on no server leaves it without being sent.
            if let Some(entry) = reader.entry(&Fence::key_of(&node)) {
                txn.remove(Fence::key_of(&node), entry.modified);
            }
            Ok::<_, String>(())
        });
        unfenced.await?;
        // A read of its own: a server that leaves does not write the fence, so the commit above cannot see that one came first.
        let found = self.view.read(|reader| {
            let left = reader.by::<Migration>(BY_REMAINS, node).map(|found| found.map(|(it, _)| it.server.guest()));
            left.collect::<Result<Vec<_>, _>>()
        });
        let mut left = found.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        left.retain(|guest| reports.iter().any(|report| report.guest == guest.as_uuid().as_bytes().as_slice()));
        Ok(left)
    }

    async fn keep_password(&self, node: &str, guest: GuestId, password: &str) -> Result<PasswordOutcome, String> {
        password::keep(&self.view, node, ServerId::from_uuid(*guest.as_uuid()), password).await
    }
}

async fn record(world: &World, view: &View, node: &str, reports: &[GuestReport]) -> Result<Vec<UnknownGuest>, String> {
    let mut unknown = Vec::new();
    for report in reports {
        let id = ids::uuid::Uuid::from_slice(&report.guest).map_err(|error| error.to_string())?;
        let id = ServerId::from_uuid(id);
        if !one(world, view, node, id, report).await? {
            unknown.push(UnknownGuest {
                guest: id.to_string(),
                state: report.state().as_str_name().to_owned(),
                name: report.name.clone(),
            });
        }
    }
    Ok(unknown)
}

/// `false`: the cell has nothing that belongs to this guest.
async fn one(world: &World, view: &View, node: &str, id: ServerId, report: &GuestReport) -> Result<bool, String> {
    let recorded = view.decide(|reader, txn| {
        let Ok((server, has_claim)) = known(reader, id) else {
            // The node's other guests do not depend on this record. The node reports again when it reconnects.
            reader.skip_unreadable();
            return Ok(true);
        };
        let Some((server, revision, placed)) = server else { return Ok(has_claim) };

        if placed.as_deref() != Some(node) {
            let moving = Migration::open(reader, id).map_err(|error| error.to_string())?;
            if let Some((migration, revision)) = moving.filter(|(it, _)| it.other_node() == Some(node))
                && !report.cause.is_empty()
                && report.run > migration.ended_run
            {
                // It is about to be there on record, and must not be shown as running then.
                let ended = Migration { ended_run: report.run, ..migration };
                txn.replace(ended.key(), revision, ended.encode());
            }
            // News of a server that is not placed on this node is not this node's to bring. That it is here at all is for a
            // person to see: after a restore the cell may not know that it was built here.
            return Ok(has_claim || report.state() == GuestState::Absent);
        }
        let Some(changed) = changed(&server, report, world.wall()) else { return Ok(true) };
        txn.replace(changed.key(), revision, changed.encode());
        let action = match (changed.state, changed.stall(), server.stall()) {
            (VmState::Stopped, ..) if !report.cause.is_empty() => Some(("stop", Some(&*report.cause))),
            (_, Some(reason), None) => Some(("pause", Some(reason))),
            (VmState::Active, None, Some(_)) => Some(("unpause", None)),
            _ => None,
        };
        if let Some((name, message)) = action {
            let action = own_act(world, &changed, name, message);
            txn.create(action.key(), action.encode());
        }
        Ok::<_, String>(true)
    });
    let recorded = recorded.await?;
    if recorded.revision.is_some() {
        tracing::info!(server = %id, node, state = report.state().as_str_name(), run = report.run, "a guest changed by itself");
    }
    Ok(recorded.value)
}

type ServerAndClaim = (Option<(Server, Revision, Option<String>)>, bool);

/// The server with the node that it is placed on (while it is being built: by its claim), and whether anything of it is claimed
/// (a server that vanished for its tenant is still known).
fn known(reader: &Reader<'_>, id: ServerId) -> Result<ServerAndClaim, store::DecodeError> {
    // What a work has in hand is seen to by that work.
    let in_hand = reader.entry(&busy_key(&id.to_string())).is_some();
    let has_left_a_copy =
        || Ok::<_, store::DecodeError>(Migration::of(reader, id)?.iter().any(|(it, _)| it.remains.is_some()));
    let claimed = in_hand || has_left_a_copy()? || reader.entry(&placement::Claim::key_of(&id.consumer())).is_some();
    let server = reader.get::<Server>(&id)?.map(|(server, revision)| {
        let placed = location::node_of(reader, &server);
        (server, revision, placed)
    });
    Ok((server, claimed))
}

/// What a guest did without having been asked to, as an action: how a tenant learns why. Nobody asked for it, so its request
/// is one of its own.
fn own_act(world: &World, server: &Server, action: &str, message: Option<&str>) -> Action {
    let now = world.wall();
    Action {
        server: server.id,
        request_id: format!("req-{}", ids::random_uuid(world)),
        action: action.to_owned(),
        user: String::new(),
        project: server.project.to_string(),
        start: now,
        finish: Some(now),
        message: message.map(str::to_owned),
        steps: Vec::new(),
        trace: TraceId(u128::from_le_bytes(world.random())),
    }
}

/// The server as the report makes it; `None` if the report changes nothing or is about an older run.
fn changed(server: &Server, report: &GuestReport, now: Wall) -> Option<Server> {
    if report.run < server.run {
        return None;
    }
    let state = match report.state() {
        GuestState::Running => VmState::Active,
        GuestState::Paused => VmState::Paused,
        GuestState::Stopped => VmState::Stopped,
        GuestState::Absent | GuestState::Unspecified => return None,
    };
    // A guest that does not run because its next run is only about to begin has not ended: an end has a cause. What is said
    // of it then may come when that run has long begun and its order was answered.
    if state == VmState::Stopped && report.cause.is_empty() && server.state != VmState::Error {
        return None;
    }
    if state == VmState::Active && report.run == server.run && server.state == VmState::Active {
        let stalled = (!report.stalled.is_empty()).then(|| Stall { run: report.run, reason: report.stalled.clone() });
        let same = server.stall() == stalled.as_ref().map(|stalled| &*stalled.reason);
        return (!same).then(|| Server { stalled, updated: now, ..server.clone() });
    }
    // Within one run only its end is news otherwise: a run that has ended never runs again, and it is paused by orders alone,
    // whose answers tell. Whatever else is said of it was on its way for too long.
    if state != VmState::Stopped && report.run == server.run && server.state != VmState::Error {
        return None;
    }
    let mut changed = server.clone();
    match server.state {
        // The boot that is under way says when it runs; that it has ended by itself is news even so.
        VmState::Building => {
            if state != VmState::Stopped || report.run == 0 {
                return None;
            }
            (changed.run, changed.state) = (report.run, VmState::Stopped);
        }
        VmState::Error if server.node.is_none() => return None,
        VmState::Shelved => return None,
        // Its memory is on the disk, unless it has gone on from there.
        VmState::Suspended if state == VmState::Stopped && report.run == server.run => return None,
        VmState::Resized | VmState::Rescued => (changed.run, changed.is_off) = (report.run, state == VmState::Stopped),
        VmState::Active | VmState::Stopped | VmState::Paused | VmState::Error | VmState::Suspended => {
            (changed.run, changed.state) = (report.run, state);
            // A server that is not in error has no fault; why it stopped is told as an action.
            changed.fault = None;
        }
    }
    let same = (changed.run, changed.state, changed.is_off) == (server.run, server.state, server.is_off);
    changed.updated = now;
    (!same).then_some(changed)
}

#[cfg(test)]
mod tests {
    use placement::{Claim, Node, Provider, ProviderId, TakerId};
    use proto::compute::state::v1 as stored;
    use store::Txn;

    use super::*;
    use crate::migration::{Stage, Way};

    #[test]
    fn node_that_returns_hears_of_the_last_server_to_leave() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), crate::indexes()).await.unwrap();
            let fence = Fence { node: "n1".into(), life: 1, by: "a person".into(), at: Wall::default() };
            let mut fences = Txn::new();
            fences.create(fence.key(), fence.encode());
            let fenced = view.store().commit(fences).await.unwrap();
            let id = bytes::Bytes::from(vec![1; 16]);
            let evacuation = Migration::from_stored(stored::Migration {
                id: id.clone(),
                server: id.clone(),
                project: "p".into(),
                kind: Way::Evacuation.word().into(),
                status: Stage::Running.word().into(),
                remains: Some(stored::Remains { node: "n1".into(), ..stored::Remains::default() }),
                ..stored::Migration::default()
            })
            .unwrap();
            let mut leaves = Txn::new();
            leaves.unchanged(fence.key(), fenced).create(evacuation.key(), evacuation.encode());
            let (records, has) = (GuestRecords::new(&world, &view), [GuestReport { guest: id, ..<_>::default() }]);
            // The server's commit is on its way when the node is back.
            let (left, told) =
                futures_util::future::join(view.store().commit(leaves), records.elsewhere("n1", &has)).await;
            assert_eq!((left.is_ok(), told), (true, Ok(vec![evacuation.server.guest()])));
        });
    }

    #[test]
    fn what_was_said_before_a_run_began_does_not_end_it() {
        let said = |run, cause: &str| GuestReport {
            guest: bytes::Bytes::new(),
            state: GuestState::Stopped.into(),
            run,
            cause: cause.into(),
            known: true,
            name: String::new(),
            stalled: String::new(),
        };
        let mut active = stored::Server { project: "p".into(), user: "u".into(), run: 2, ..stored::Server::default() };
        active.id = vec![1; 16].into();
        active.set_state(stored::VmState::Active);
        let active = Server::from_stored(active).unwrap();
        for report in [said(1, "killed"), said(2, ""), said(3, "")] {
            assert_eq!(changed(&active, &report, Wall::default()), None, "{report:?}");
        }
        let ended = changed(&active, &said(2, "killed"), Wall::default());
        assert_eq!(ended.map(|server| server.state), Some(VmState::Stopped));
    }

    #[test]
    fn server_without_room_shows_as_active_and_paused() {
        let report = |run, stalled: &str| GuestReport {
            state: GuestState::Running.into(),
            run,
            stalled: stalled.into(),
            ..GuestReport::default()
        };
        let mut active = stored::Server { project: "p".into(), user: "u".into(), run: 2, ..stored::Server::default() };
        active.id = vec![1; 16].into();
        active.set_state(stored::VmState::Active);
        let active = Server::from_stored(active).unwrap();
        assert_eq!(changed(&active, &report(2, ""), Wall::default()), None);
        let held = changed(&active, &report(2, "no room"), Wall::default()).unwrap();
        assert_eq!((held.status(), held.power_state(), held.stall()), ("ACTIVE", 3, Some("no room")));
        assert_eq!(changed(&held, &report(2, "no room"), Wall::default()), None);
        let on = changed(&held, &report(2, ""), Wall::default()).unwrap();
        assert_eq!((on.power_state(), on.stall()), (1, None));
        let again = Server { run: 3, ..held };
        assert_eq!(again.power_state(), 1, "it is said of the run before");
    }

    #[test]
    fn only_the_node_that_a_server_is_placed_on_brings_news_of_it() {
        world_sim::run(async {
            let world = world_sim::world();
            let store = Arc::new(store::memory::open(&world));
            let view = View::open(&world, store, [crate::indexes(), placement::indexes()].concat()).await.unwrap();
            let id = ServerId::random(&world);
            let mut building = stored::Server { project: "p".into(), user: "u".into(), ..stored::Server::default() };
            building.id = id.as_uuid().as_bytes().to_vec().into();
            building.set_state(stored::VmState::Building);
            let server = Server::from_stored(building).unwrap();
            let node = ProviderId::random(&world);
            let takes = placement::Takes::from([(node, BTreeMap::new())]);
            let claim = Claim::of_work(id.consumer(), TakerId::random(&world), takes, "p".into(), "u".into());
            let (provider, node) = (Provider::new(node, "n1"), Node::new("n1", node));
            let mut txn = Txn::new();
            txn.create(server.key(), server.encode());
            txn.create(provider.key(), provider.encode()).create(node.key(), node.encode());
            txn.create(claim.key(), claim.encode());
            view.store().commit(txn).await.unwrap();

            let died = GuestReport {
                guest: id.as_uuid().as_bytes().to_vec().into(),
                state: GuestState::Stopped.into(),
                run: 1,
                cause: "killed".into(),
                known: true,
                name: String::new(),
                stalled: String::new(),
            };
            for (from, want) in [("n2", VmState::Building), ("n1", VmState::Stopped)] {
                assert_eq!(record(&world, &view, from, std::slice::from_ref(&died)).await, Ok(Vec::new()));
                let shown = view.read(|reader| reader.get::<Server>(&id)).await.unwrap().unwrap().unwrap().0;
                assert_eq!(shown.state, want, "after a report of {from}");
            }
            // Sent again it changes nothing more; and why it ended can be read.
            assert_eq!(record(&world, &view, "n1", std::slice::from_ref(&died)).await, Ok(Vec::new()));
            let told = view.read(|reader| {
                let all = reader.range(Action::of(id)).filter_map(|(_, entry)| Action::decode_entry(entry).ok());
                all.map(|(action, _)| (action.action, action.message)).collect::<Vec<_>>()
            });
            assert_eq!(told.await, Ok(vec![("stop".to_owned(), Some("killed".to_owned()))]));
        });
    }
}
