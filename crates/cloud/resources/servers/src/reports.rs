//! Applies nodes' guest reports to server records.
//!
//! A report changes a server's record only if it is about the latest run; a report that changes nothing writes nothing.

mod machine;

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use coordinator::record::busy_key;
use node_spec::{Failure, FailureCode, GuestId, failure};
use nodes::{Guests, PasswordOutcome, UnknownGuest};
use prost::Message;
use proto::agent::v1::{GuestReport, GuestState};
use store::{Reader, Record, Revision, View};
use telemetry::TraceId;
use world::{Wall, World};

use crate::action::Action;
use crate::deleted::DeletedServer;
use crate::fence::Fence;
use crate::migration::{BY_STALE_COPY, Migration, MigrationStage};
use crate::server::{DesiredPower, GuestPower, ImportStage, Server, ServerId, Stall, State, Task, VmState};
use crate::{location, outage, password};

/// The reports that are compared with the records in one read, which delays updates of the view.
const REPORTS_PER_READ: usize = 128;

/// Finds stalled servers by reason.
pub(crate) const BY_STALL: &str = "server by stall";

/// The servers that should be running but are stalled, by node and reason.
pub fn stalled(reader: &Reader<'_>) -> BTreeMap<(String, String), Vec<ServerId>> {
    let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let entries = reader.terms_under(BY_STALL, "", (None, None)).filter_map(|(_, key)| reader.entry(key));
    for (server, _) in entries.filter_map(|entry| Server::decode_entry(entry).ok()) {
        let why = server.stall().map(|stall| stall.reason.clone()).unwrap_or_default();
        all.entry((server.node.unwrap_or_default(), why)).or_default().push(server.id);
    }
    all
}

/// Stores nodes' guest reports in the server records.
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
        let unknown = record(&self.world, &self.view, node, reports).await?;
        // A full store must not keep the node from connecting. It reports them again when it reconnects.
        if let Err(error) = Box::pin(machine::record(&self.view, node, reports)).await {
            tracing::warn!(node, %error, "cannot store the machines of a node's guests");
        }
        Ok(unknown)
    }

    async fn running_elsewhere(&self, node: &str, reports: &[GuestReport]) -> Result<Vec<GuestId>, String> {
        let unfenced = self.view.decide(|reader, txn| {
            // The node is back: lift the fence, so that no more servers are evacuated from it.
            if let Some(entry) = reader.entry(&Fence::key_of(node)) {
                txn.remove(Fence::key_of(node), entry.modified);
            }
            Ok::<_, String>(())
        });
        unfenced.await?;
        // A separate read: an evacuation does not write the fence, so the commit above cannot detect one that committed
        // first.
        let found = self.view.read(|reader| {
            let left = reader.by::<Migration>(BY_STALE_COPY, node).map(|found| found.map(|(it, _)| it.server.guest()));
            let reported = reports.iter().filter_map(|report| store::fields::uuid(&report.guest).ok());
            let returned = reported.map(ServerId::from_uuid).filter(|id| is_rolled_back(reader, *id));
            left.chain(returned.map(|id| Ok(id.guest()))).collect::<Result<Vec<_>, _>>()
        });
        let mut left = found.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        left.retain(|guest| reports.iter().any(|report| report.guest == guest.as_uuid().as_bytes().as_slice()));
        Ok(left)
    }

    async fn store_password(&self, node: &str, guest: GuestId, password: &str) -> Result<PasswordOutcome, String> {
        password::store_password(&self.view, node, ServerId::from_uuid(*guest.as_uuid()), password).await
    }
}

/// Whether the rollback of an import has returned the server to another cloud, possibly while its node was fenced. Its
/// deletion may wait for that node.
fn is_rolled_back(reader: &Reader<'_>, id: ServerId) -> bool {
    // An unreadable record must not delay the node's other guests.
    let entry = reader.entry_of::<Server>(&id).or_else(|| reader.entry(&DeletedServer::key_of(&id)));
    entry
        .filter(|entry| entry.record().is_some_and(|record| has_import_stage(record)))
        .and_then(|entry| Server::decode_entry(entry).ok())
        .is_some_and(|(server, _)| server.import == Some(ImportStage::Staged))
}

/// A subset of `mainstay.compute.state.v1.Server`.
#[derive(Message)]
struct ImportFields {
    #[prost(int32, tag = "67")]
    import_stage: i32,
}

/// Whether a stored server is being imported. It skips the other fields: a coordinator's start checks every server.
fn has_import_stage(record: &[u8]) -> bool {
    // The first byte is the record's version.
    ImportFields::decode(record.get(1..).unwrap_or_default()).is_ok_and(|fields| fields.import_stage != 0)
}

async fn record(world: &World, view: &View, node: &str, reports: &[GuestReport]) -> Result<Vec<UnknownGuest>, String> {
    let mut unknown = Vec::new();
    for reports in reports.chunks(REPORTS_PER_READ) {
        let id = |report: &GuestReport| world::ids::uuid::Uuid::from_slice(&report.guest).map(ServerId::from_uuid);
        let ids = reports.iter().map(id).collect::<Result<Vec<_>, _>>().map_err(|error| error.to_string())?;
        // A node that connects reports all its guests, and nearly none needs a commit.
        let settled = view.read(|reader| {
            let settle = |id: &ServerId, report: &GuestReport| match plan(reader, world, node, *id, report).ok()? {
                Plan::Unchanged { is_known } => Some(is_known),
                Plan::Unreadable | Plan::Migration { .. } | Plan::Reset { .. } | Plan::Server { .. } => None,
            };
            ids.iter().zip(reports).map(|(id, report)| settle(id, report)).collect::<Vec<_>>()
        });
        // After a failed read, each report is handled by itself.
        let settled = settled.await.unwrap_or_else(|_| vec![None; ids.len()]);
        for (index, report) in reports.iter().enumerate() {
            // A commit for an earlier report about the same guest has outdated the read.
            let id = ids[index];
            let is_known = match settled[index].filter(|_| !ids[..index].contains(&id)) {
                Some(is_known) => is_known,
                None => record_one(world, view, node, id, report).await?,
            };
            if is_known {
                continue;
            }
            unknown.push(UnknownGuest {
                guest: id.to_string(),
                state: report.state().as_str_name().to_owned(),
                name: report.name.clone(),
            });
        }
    }
    Ok(unknown)
}

/// Returns `false` if the cell has no record that belongs to this guest.
async fn record_one(
    world: &World,
    view: &View,
    node: &str,
    id: ServerId,
    report: &GuestReport,
) -> Result<bool, String> {
    let recorded = view.decide(|reader, txn| {
        let (server, changed, revision) = match plan(reader, world, node, id, report)? {
            Plan::Unreadable => {
                // The node's other guests do not depend on this record. The node reports again when it reconnects.
                reader.skip_unreadable();
                return Ok(true);
            }
            Plan::Unchanged { is_known } => return Ok(is_known),
            Plan::Migration { ended, revision, is_known } => {
                txn.replace(ended.key(), revision, ended.encode());
                return Ok(is_known);
            }
            Plan::Reset { server, revision, request_id } => {
                let cause = failure!(WatchdogReset, "its watchdog expired, and reset it");
                let action = Action { request_id, ..unrequested_action(world, &server, "reboot", Some(cause)) };
                txn.unchanged(server.key(), revision).create(action.key(), action.encode());
                return Ok(true);
            }
            Plan::Server { server, changed, revision } => (server, changed, revision),
        };
        txn.replace(changed.key(), revision, changed.encode());
        let action = match (changed.state.kind(), changed.stall(), server.stall()) {
            (VmState::Stopped, ..) if !report.cause.is_empty() => {
                Some(("stop", Some(Failure::from_fields(report.cause.clone(), report.end_cause.clone()))))
            }
            (_, Some(stall), None) => {
                Some(("pause", Some(Failure::from_fields(stall.reason.clone(), report.stall_cause.clone()))))
            }
            (VmState::Active, None, Some(_)) => Some(("unpause", None)),
            _ => None,
        };
        if let Some((name, message)) = action {
            let action = unrequested_action(world, &changed, name, message);
            txn.create(action.key(), action.encode());
        }
        Ok::<_, String>(true)
    });
    let recorded = recorded.await?;
    if recorded.revision.is_some() {
        tracing::info!(server = %id, node, state = report.state().as_str_name(), run = report.run, "a guest changed state by itself");
    }
    Ok(recorded.value)
}

/// The effect of one report. `is_known`: the cell has a record that belongs to the guest.
enum Plan {
    Unreadable,
    Unchanged { is_known: bool },
    Migration { ended: Box<Migration>, revision: Revision, is_known: bool },
    Reset { server: Box<Server>, revision: Revision, request_id: String },
    Server { server: Box<Server>, changed: Box<Server>, revision: Revision },
}

fn plan(reader: &Reader<'_>, world: &World, node: &str, id: ServerId, report: &GuestReport) -> Result<Plan, String> {
    let Ok((server, has_claim)) = server_and_claim(reader, id) else { return Ok(Plan::Unreadable) };
    let Some((server, revision, placed)) = server else { return Ok(Plan::Unchanged { is_known: has_claim }) };
    if placed.as_deref() == Some(node) {
        return Ok(match changed(&server, report, world.wall()) {
            Some(changed) => Plan::Server { server: Box::new(server), changed: Box::new(changed), revision },
            None => match find_new_reset(reader, id, report) {
                Some(request_id) => Plan::Reset { server: Box::new(server), revision, request_id },
                None => Plan::Unchanged { is_known: true },
            },
        });
    }
    // Ignore reports from a node that the server is not placed on. An unexpected guest is shown to the operator: after a
    // restore, the cell may not know that it was built here.
    let is_known = has_claim || report.state() == GuestState::Absent;
    let open_migration = Migration::open(reader, id).map_err(|error| error.to_string())?;
    if let Some((migration, revision)) = open_migration.filter(|(it, _)| it.other_node() == Some(node))
        // While a migration awaits confirmation, its source runs nothing: the report is a late one.
        && migration.stage != MigrationStage::Finished
        && !report.cause.is_empty()
        && report.run > migration.ended_run
    {
        // The record is about to name this node, and must not show the server as running then.
        let ended = Box::new(Migration { ended_run: report.run, ..migration });
        return Ok(Plan::Migration { ended, revision, is_known });
    }
    Ok(Plan::Unchanged { is_known })
}

/// The request id for the watchdog reset that `report` announces, unless an earlier copy of the report has recorded it.
fn find_new_reset(reader: &Reader<'_>, id: ServerId, report: &GuestReport) -> Option<String> {
    let request_id = format!("req-{}", world::ids::uuid::Uuid::from_slice(&report.watchdog_reset).ok()?);
    reader.entry(&Action::key_for(id, &request_id)).is_none().then_some(request_id)
}

type ServerAndClaim = (Option<(Server, Revision, Option<String>)>, bool);

/// The server with the node that it is placed on (by its claim while it is being built), and whether anything is still
/// claimed for it (a server that its tenant no longer sees is still known).
fn server_and_claim(reader: &Reader<'_>, id: ServerId) -> Result<ServerAndClaim, store::DecodeError> {
    // A running operation is responsible for its server.
    let is_busy = reader.entry(&busy_key(&id.to_string())).is_some();
    let has_left_a_copy =
        || Ok::<_, store::DecodeError>(Migration::of(reader, id)?.iter().any(|(it, _)| it.stale_copy.is_some()));
    let claimed = is_busy || reader.entry_of::<placement::Claim>(&id.consumer()).is_some() || has_left_a_copy()?;
    let server = reader.get::<Server>(&id)?.map(|(server, revision)| {
        let placed = location::node_of(reader, &server);
        (server, revision, placed)
    });
    Ok((server, claimed))
}

/// Records an unrequested state change as an action, so that the tenant can see the cause. It gets its own request id.
fn unrequested_action(world: &World, server: &Server, action: &str, message: Option<Failure>) -> Action {
    let now = world.wall();
    Action {
        server: server.id,
        request_id: format!("req-{}", world::ids::random_uuid(world)),
        action: action.to_owned(),
        user: String::new(),
        project: server.project.to_string(),
        start: now,
        finish: Some(now),
        message,
        steps: Vec::new(),
        trace: TraceId(u128::from_le_bytes(world.random())),
    }
}

/// The server after applying the report; `None` if the report changes nothing or is about an older run.
fn changed(server: &Server, report: &GuestReport, now: Wall) -> Option<Server> {
    // An agent that has lost its log knows neither the run that has ended, nor why.
    let is_unlogged_end = !report.known && report.state() == GuestState::Stopped && report.run == 0;
    if is_unlogged_end && server.task.is_none() && server.desired_power() != DesiredPower::Off {
        let cause = "its host's agent has lost its log, and cannot start it".to_owned();
        return changed(server, &GuestReport { run: server.run, known: true, cause, ..report.clone() }, now);
    }
    if report.run < server.run {
        return None;
    }
    let power = GuestPower::of(report.state())?;
    let is_off = power == GuestPower::Off;
    let is_in_error = server.state.kind() == VmState::Error;
    // The node's log may know a guest whose disk is gone.
    if is_off && server.is_lost() {
        return None;
    }
    // A stopped guest without a cause has not ended: its next run is about to begin. Such a report may arrive long
    // after that run has begun and its command was answered.
    if is_off && report.cause.is_empty() && !is_in_error {
        return None;
    }
    if power == GuestPower::Running && report.run == server.run && matches!(server.state, State::Active(_)) {
        let stall = (!report.stalled.is_empty()).then(|| {
            let code = Failure::from_fields(report.stalled.clone(), report.stall_cause.clone()).code();
            Stall {
                run: report.run,
                reason: report.stalled.clone(),
                is_by_watchdog: code == FailureCode::WatchdogPaused,
            }
        });
        let same = server.stall() == stall.as_ref();
        return (!same).then(|| Server { state: State::Active(stall), updated: now, ..server.clone() });
    }
    // Otherwise only the end of a run is new information: an ended run never resumes, and only commands pause a guest,
    // which their responses report. Any other report about this run is stale.
    if !is_off && report.run == server.run && !is_in_error {
        return None;
    }
    let state = match server.state {
        // The boot operation records when the server runs; a guest that ended by itself is still recorded here.
        State::Building if !is_off || report.run == 0 => return None,
        State::Error(_) | State::Lost(_) if server.node.is_none() => return None,
        // The restore records the state, and must not show a guest as running that has ended already.
        State::Restoring { .. } if server.task == Some(Task::Restoring) && is_off && report.run > server.run => {
            let state = State::Restoring { has_ended: true, failure: None };
            return Some(Server { state, run: report.run, ..server.clone() });
        }
        State::Shelved | State::Restoring { .. } => return None,
        // Its memory is saved on disk, unless it has resumed from there.
        State::Suspended if is_off && report.run == server.run => return None,
        State::Building
        | State::Active(_)
        | State::Paused(_)
        | State::Stopped
        | State::Suspended
        | State::Resized { .. }
        | State::Rescued { .. }
        | State::Error(_)
        | State::Lost(_) => server.state.with_power(power),
    };
    let same = report.run == server.run && state == server.state;
    let mut changed = Server { state, run: report.run, ..server.clone() };
    if is_off && !report.cause.is_empty() {
        changed.outage =
            outage::begin(server, Failure::from_fields(report.cause.clone(), report.end_cause.clone()), now);
    } else {
        outage::settle(&mut changed);
    }
    changed.updated = now;
    // The response to a command shows only that the guest is off. This report adds that it has shut itself down.
    let ends_outage = server.is_down() && changed.outage.is_none();
    (!same || ends_outage).then_some(changed)
}

#[cfg(test)]
mod tests {
    use placement::{Claim, HolderId, Node, Provider, ProviderId};
    use proto::compute::state::v1 as stored;
    use store::Txn;

    use super::*;
    use crate::migration::MigrationType;

    #[test]
    fn returning_node_learns_of_a_racing_evacuation() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), crate::indexes()).await.unwrap();
            let fence = Fence {
                node: "n1".into(),
                incarnation: 1,
                by: "a person".into(),
                at: Wall::default(),
                is_isolation: false,
            };
            let mut fences = Txn::new();
            fences.create(fence.key(), fence.encode());
            let fenced = view.store().commit(fences).await.unwrap();
            let id = bytes::Bytes::from(vec![1; 16]);
            let evacuation = Migration::from_stored(stored::Migration {
                id: id.clone(),
                server: id.clone(),
                project: "p".into(),
                kind: MigrationType::Evacuation.as_str().into(),
                status: MigrationStage::Running.as_str().into(),
                stale_copy: Some(stored::StaleCopy { node: "n1".into(), ..stored::StaleCopy::default() }),
                ..stored::Migration::default()
            })
            .unwrap();
            let mut leaves = Txn::new();
            leaves.unchanged(fence.key(), fenced).create(evacuation.key(), evacuation.encode());
            let (records, has) = (GuestRecords::new(&world, &view), [GuestReport { guest: id, ..<_>::default() }]);
            // The evacuation's commit is in flight when the node reconnects.
            let (left, reported) =
                futures_util::future::join(view.store().commit(leaves), records.running_elsewhere("n1", &has)).await;
            assert_eq!((left.is_ok(), reported), (true, Ok(vec![evacuation.server.guest()])));
        });
    }

    #[test]
    fn source_of_a_migration_is_heard_only_during_a_revert() {
        world_sim::run(async {
            let world = world_sim::world();
            let id = bytes::Bytes::from(vec![1; 16]);
            let mut server = stored::Server { project: "p".into(), user: "u".into(), ..stored::Server::default() };
            server.id = id.clone();
            server.set_state(stored::VmState::Active);
            let server = Server { node: Some("n2".into()), ..Server::from_stored(server).unwrap() };
            let (state, cause) = (GuestState::Stopped.into(), "killed".to_owned());
            let reports = [GuestReport { guest: id.clone(), state, run: 1, cause, ..<_>::default() }];
            for (stage, expected) in [(MigrationStage::Finished, 0), (MigrationStage::Reverting, 1)] {
                let migration = Migration::from_stored(stored::Migration {
                    id: id.clone(),
                    server: id.clone(),
                    project: "p".into(),
                    kind: MigrationType::Resize.as_str().into(),
                    status: stage.as_str().into(),
                    source: "n1".into(),
                    destination: "n2".into(),
                    ..stored::Migration::default()
                })
                .unwrap();
                let view = View::open(&world, Arc::new(store::memory::open(&world)), crate::indexes()).await.unwrap();
                let mut txn = Txn::new();
                txn.create(server.key(), server.encode()).create(migration.key(), migration.encode());
                view.store().commit(txn).await.unwrap();
                record(&world, &view, "n1", &reports).await.unwrap();
                let open = view.read(|reader| Migration::open(reader, server.id)).await.unwrap().unwrap();
                assert_eq!(open.map(|(it, _)| it.ended_run), Some(expected));
            }
        });
    }

    #[test]
    fn stale_report_does_not_end_the_current_run() {
        let stopped_report = |run, cause: &str| GuestReport {
            guest: bytes::Bytes::new(),
            state: GuestState::Stopped.into(),
            run,
            cause: cause.into(),
            known: true,
            ..GuestReport::default()
        };
        let mut active = stored::Server { project: "p".into(), user: "u".into(), run: 2, ..stored::Server::default() };
        active.id = vec![1; 16].into();
        active.set_state(stored::VmState::Active);
        let active = Server::from_stored(active).unwrap();
        for report in [stopped_report(1, "killed"), stopped_report(2, ""), stopped_report(3, "")] {
            assert_eq!(changed(&active, &report, Wall::default()), None, "{report:?}");
        }
        let ended = changed(&active, &stopped_report(2, "killed"), Wall::default());
        assert_eq!(ended.map(|server| server.state), Some(State::Stopped));
    }

    fn example(state: stored::VmState) -> Server {
        let mut server = stored::Server { project: "p".into(), user: "u".into(), run: 2, ..stored::Server::default() };
        server.id = vec![1; 16].into();
        server.set_state(state);
        server.rescue = (state == stored::VmState::Rescued).then(stored::Content::default);
        Server { node: Some("n1".into()), ..Server::from_stored(server).unwrap() }
    }

    #[test]
    fn import_stage_agrees_with_the_whole_record() {
        for import in [None, Some(ImportStage::Staged)] {
            let server = Server { import, ..example(stored::VmState::Active) };
            assert_eq!(has_import_stage(&server.encode()), import.is_some());
        }
    }

    #[test]
    fn continuing_run_changes_nothing() {
        let running = GuestReport { state: GuestState::Running.into(), run: 2, ..GuestReport::default() };
        assert_eq!(changed(&example(stored::VmState::Active), &running, Wall::default()), None);
    }

    #[test]
    fn stopped_guest_without_a_log_is_an_outage() {
        let report = GuestReport { state: GuestState::Stopped.into(), ..GuestReport::default() };
        let down = changed(&example(stored::VmState::Active), &report, Wall::default()).unwrap();
        assert!(down.is_down());
        assert_eq!(changed(&down, &report, Wall::default()), None);
        assert_eq!(changed(&example(stored::VmState::Stopped), &report, Wall::default()), None);
    }

    #[test]
    fn lost_server_returns_to_its_state() {
        for state in [stored::VmState::Rescued, stored::VmState::Resized, stored::VmState::Suspended] {
            let before = example(state);
            let was_up = before.should_run();
            let mut server = before.clone();
            outage::mark_lost(&mut server, outage::describe_loss(true, "it is missing"), Wall::default());
            let running = GuestReport { state: GuestState::Running.into(), run: 3, ..GuestReport::default() };
            let rebooted = changed(&server, &running, Wall::default()).unwrap();
            assert_eq!(rebooted.state, if was_up { before.state.clone() } else { State::Active(None) });
            outage::mark_found(&mut server, Wall::default());
            assert_eq!((server.state.kind(), server.is_down()), (before.state.kind(), was_up));
        }
    }

    #[test]
    fn stalled_server_shows_as_active_and_paused() {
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
        let stalled_server = changed(&active, &report(2, "disk full"), Wall::default()).unwrap();
        assert_eq!(
            (stalled_server.status(), stalled_server.power_state(), stalled_server.stall().map(|it| &*it.reason)),
            ("ACTIVE", 3, Some("disk full"))
        );
        assert_eq!(changed(&stalled_server, &report(2, "disk full"), Wall::default()), None);
        let on = changed(&stalled_server, &report(2, ""), Wall::default()).unwrap();
        assert_eq!((on.power_state(), on.stall()), (1, None));
        let again = Server { run: 3, ..stalled_server };
        assert_eq!(again.power_state(), 1, "the stall belongs to the previous run");
    }

    #[test]
    fn reports_from_other_nodes_are_ignored() {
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
            let takes = placement::Allocations::from([(node, BTreeMap::new())]);
            let claim = Claim::of_operation(id.consumer(), HolderId::random(&world), takes, "p".into(), "u".into());
            let (provider, node) = (Provider::new(node, "n1"), Node::new("n1", node));
            let mut txn = Txn::new();
            txn.create(server.key(), server.encode());
            txn.create(provider.key(), provider.encode()).create(node.key(), node.encode());
            txn.create(claim.key(), claim.encode());
            view.store().commit(txn).await.unwrap();

            let killed = failure!(GuestProcessEnded, "killed");
            let died = GuestReport {
                guest: id.as_uuid().as_bytes().to_vec().into(),
                state: GuestState::Stopped.into(),
                run: 1,
                cause: "killed".into(),
                end_cause: killed.cause(),
                known: true,
                ..GuestReport::default()
            };
            for (from, want) in [("n2", VmState::Building), ("n1", VmState::Stopped)] {
                assert_eq!(record(&world, &view, from, std::slice::from_ref(&died)).await, Ok(Vec::new()));
                let shown = view.read(|reader| reader.get::<Server>(&id)).await.unwrap().unwrap().unwrap().0;
                assert_eq!(shown.state.kind(), want, "after a report of {from}");
            }
            // A long list spans several reads, and each unknown guest in it is returned.
            let other = |_| GuestReport {
                guest: ServerId::random(&world).as_uuid().as_bytes().to_vec().into(),
                ..died.clone()
            };
            let many: Vec<GuestReport> = (0..2 * REPORTS_PER_READ).map(other).chain([died.clone()]).collect();
            assert_eq!(record(&world, &view, "n1", &many).await.map(|unknown| unknown.len()), Ok(many.len() - 1));
            // A repeated report changes nothing, and the cause of the stop is recorded.
            assert_eq!(record(&world, &view, "n1", std::slice::from_ref(&died)).await, Ok(Vec::new()));
            let reported = view.read(|reader| {
                let all = reader.range(Action::of(id)).filter_map(|(_, entry)| Action::decode_entry(entry).ok());
                all.map(|(action, _)| (action.action, action.message)).collect::<Vec<_>>()
            });
            assert_eq!(reported.await, Ok(vec![("stop".to_owned(), Some(killed))]));
        });
    }

    #[test]
    fn watchdog_expiry_is_one_action_and_no_problem() {
        world_sim::run(async {
            let world = world_sim::world();
            let server = example(stored::VmState::Active);
            let running =
                GuestReport { guest: vec![1; 16].into(), state: GuestState::Running.into(), run: 2, ..<_>::default() };
            let reset = GuestReport { watchdog_reset: vec![7; 16].into(), ..running.clone() };
            let paused = GuestReport {
                stalled: "expired".into(),
                stall_cause: failure!(WatchdogPaused, "expired").cause(),
                ..running.clone()
            };
            let off = GuestReport {
                state: GuestState::Stopped.into(),
                cause: "expired".into(),
                end_cause: failure!(WatchdogPoweredOff, "expired").cause(),
                ..running
            };
            for (report, action, power_state) in [(reset, "reboot", 1), (paused, "pause", 3), (off, "stop", 4)] {
                let view = View::open(&world, Arc::new(store::memory::open(&world)), crate::indexes()).await.unwrap();
                let mut txn = Txn::new();
                txn.create(server.key(), server.encode());
                view.store().commit(txn).await.unwrap();
                record(&world, &view, "n1", &[report.clone(), report]).await.unwrap();
                let checked = view.read(|reader| {
                    let actions: Vec<_> = reader.all::<Action>().map(|found| found.unwrap().0.action).collect();
                    assert_eq!(actions, [action]);
                    let shown = reader.get::<Server>(&server.id).unwrap().unwrap().0;
                    assert_eq!(shown.power_state(), power_state);
                    assert!(shown.outage.is_none() && stalled(reader).is_empty());
                });
                checked.await.unwrap();
            }
        });
    }
}
