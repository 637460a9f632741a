//! Tombstones of deleted servers, with their last actions. The API shows them for a while.
//!
//! The commit that deletes a server writes this record. The collector in `records` deletes those that are expired or over
//! a limit. Readers skip expired records that are still stored, so a wrong clock only hides them until it is corrected.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use auth::Caller;
use bytes::Bytes;
use images::DiskFormat;
use node_spec::failure;
use proto::compute::state::v1 as stored;
use store::{
    About, AuditClass, DecodeError, Index, Key, OwnerField, Reader, Record, RecordLimit, Redaction, Txn, WrittenBy,
};
use world::{TimeBounds, Wall};

use crate::action::{Action, ActionStep};
use crate::flavor::Flavor;
use crate::list;
use crate::server::{Content, Hints, Server, ServerId, State};

/// How long a tombstone is retained: all of last month's are available until the end of this month.
pub const RETENTION: Duration = Duration::from_secs(62 * 24 * 60 * 60);
/// The cell retains as many tombstones as this many projects at their limit.
const PROJECTS_AT_LIMIT: usize = 5;
/// Maximum size of a record without its actions. A larger one omits metadata, tags and extra specs.
const RECORD_BYTES_MAX: usize = 4 * 1024;
/// Maximum size of a record's actions: about 25 without their steps.
const ACTIONS_BYTES_MAX: usize = 4 * 1024;
/// Maximum length of an action's error message in a record.
const MESSAGE_CHARS_MAX: usize = 255;

/// Nova's name of the action that deletes a server.
const DELETE_ACTION: &str = "delete";

/// Deleted servers by the time of their deletion, for each project and for all.
const BY_DELETION_TIME: &str = "deleted server by end";
/// Deleted servers of each project and all, by number.
const COUNTED: &str = "deleted server";

/// The tombstone of a deleted server, and its last actions, newest first. It counts against no quota.
#[derive(Clone, Debug, PartialEq)]
pub struct DeletedServer(pub Server, pub Vec<Action>);

impl Record for DeletedServer {
    const TABLE: &'static str = "srv/deleted/";
    const ABOUT: About<DeletedServer> = About::new(
        "deleted server",
        WrittenBy::Both,
        RecordLimit::Pruned { setting: "limits.deleted_servers", owner: OwnerField::project(&[2]) },
    )
    .with_redaction(Redaction::Included)
    .with_audit_class(AuditClass::Internal);
    type Stored = stored::Server;
    type Id = ServerId;

    fn id(&self) -> String {
        self.0.id.to_string()
    }

    fn to_stored(&self) -> stored::Server {
        let action = |action: &Action| stored::Action { server: Bytes::new(), ..action.to_stored() };
        stored::Server { actions: self.1.iter().map(action).collect(), ..self.0.to_stored() }
    }

    fn from_stored(mut stored: stored::Server) -> Result<DeletedServer, String> {
        let action = |action| Action::from_stored(stored::Action { server: stored.id.clone(), ..action });
        let actions = std::mem::take(&mut stored.actions).into_iter().map(action).collect::<Result<_, _>>()?;
        Ok(DeletedServer(Server::from_stored(stored)?, actions))
    }
}

/// The indexes over deleted servers.
pub(crate) fn indexes() -> [Index; 3] {
    [
        Index::of(list::DELETED_BY_AGE, list::deleted_terms),
        Index::of::<DeletedServer>(BY_DELETION_TIME, |DeletedServer(server, _), terms| {
            let end = server.terminated.map_or(0, Wall::as_micros);
            for scope in [server.project.as_str(), list::ALL] {
                terms.add(format_args!("{scope}/{end:016x}"));
            }
        }),
        Index::of::<DeletedServer>(COUNTED, |DeletedServer(server, _), terms| {
            terms.extend([server.project.as_str(), list::ALL]);
        }),
    ]
}

/// The unexpired tombstone of a server, if the caller may see it.
pub fn visible_tombstone(
    reader: &Reader<'_>,
    caller: &Caller,
    id: ServerId,
    now: Wall,
) -> Result<Option<DeletedServer>, DecodeError> {
    let found = reader.get::<DeletedServer>(&id)?.map(|(deleted, _)| deleted);
    let is_retained = |server: &Server| server.terminated.is_some_and(|end| !end.is_before(horizon(now)));
    Ok(found.filter(|DeletedServer(server, _)| caller.may_see(&server.project) && is_retained(server)))
}

/// Adds a tombstone dated `now` to `txn`, which deletes `server`.
pub(crate) fn record_deletion(reader: &Reader<'_>, server: &Server, now: Wall, txn: &mut Txn) {
    record_requested_deletion(reader, server, None, now, txn);
}

/// The same, with the action of a `request` that is not stored, because this commit completes it.
pub(crate) fn record_requested_deletion(
    reader: &Reader<'_>,
    server: &Server,
    request: Option<Action>,
    now: Wall,
    txn: &mut Txn,
) {
    let stored = reader.range(Action::of(server.id)).filter_map(|(_, entry)| Action::decode_entry(entry).ok());
    let actions = stored.map(|(action, _)| action).chain(request).collect();
    let record = DeletedServer(tombstone(server, now), last_actions(actions, now));
    txn.put(record.key(), record.encode());
}

/// The newest actions that fit into a tombstone, all finished. Steps are retained in the space that is left.
fn last_actions(mut actions: Vec<Action>, now: Wall) -> Vec<Action> {
    // The deletion is the last action, whatever the clocks of the API processes say.
    actions.sort_by_key(|action| Reverse((action.action == DELETE_ACTION, action.start.sort_key())));
    let mut free = ACTIONS_BYTES_MAX;
    let (mut retained, mut steps) = (Vec::new(), Vec::new());
    for action in actions {
        let mut action = concluded(action, now);
        let own_steps = std::mem::take(&mut action.steps);
        let Some(left) = free.checked_sub(action.encode().len()) else { break };
        free = left;
        retained.push(action);
        steps.push(own_steps);
    }
    for (action, steps) in retained.iter_mut().zip(steps) {
        let whole = Action { steps, ..action.clone() };
        if let Some(left) = free.checked_sub(whole.encode().len() - action.encode().len()) {
            (free, *action) = (left, whole);
        }
    }
    retained
}

/// The final state of an action whose server is deleted at `now`.
fn concluded(mut action: Action, now: Wall) -> Action {
    if action.finish.is_none() {
        action.finish = Some(now.later(action.start));
        if action.action == DELETE_ACTION {
            let took_us = u64::try_from(now.apparent_since(action.start).as_micros()).unwrap_or(u64::MAX);
            let name = DELETE_ACTION.to_owned();
            action.steps = vec![ActionStep { name, start: action.start, took_us, error: None, undo: false }];
        } else {
            action.message =
                Some(failure!(ServerDeletedDuringAction, "the server was deleted before this action ended"));
        }
    }
    action.message = action.message.map(|message| message.reworded(message.chars().take(MESSAGE_CHARS_MAX).collect()));
    action
}

/// The earliest deletion time that is still reported.
pub(crate) fn horizon(now: Wall) -> Wall {
    now.before(RETENTION)
}

impl DeletedServer {
    /// The tombstones of `scope`, a project or [`list::ALL`], that are expired or over its limit, oldest first.
    pub fn find_prunable<'r>(reader: &'r Reader<'_>, scope: &str, time: TimeBounds) -> impl Iterator<Item = &'r Key> {
        let projects = if scope == list::ALL { PROJECTS_AT_LIMIT } else { 1 };
        let surplus = reader.count_by(COUNTED, scope).saturating_sub(read_limit(reader).saturating_mul(projects));
        let oldest_retained = format!("{scope}/{:016x}", horizon(time.earliest()).as_micros());
        let oldest = reader.terms_under(BY_DELETION_TIME, &format!("{scope}/"), (None, None)).enumerate();
        oldest
            .take_while(move |(position, (term, _))| *position < surplus || *term < oldest_retained.as_str())
            .map(|(_, (_, key))| key)
    }

    /// The first project after `previous` that may be over its limit.
    pub fn find_next_project<'r>(reader: &'r Reader<'_>, previous: &str) -> Option<&'r str> {
        if reader.count_by(COUNTED, list::ALL) <= read_limit(reader) {
            return None;
        }
        reader.terms_under(COUNTED, "", (Some(previous.max(list::ALL)), None)).next().map(|(project, _)| project)
    }
}

/// The most tombstones of one project.
fn read_limit(reader: &Reader<'_>) -> usize {
    let limit = config::source::cell_integer(reader, config::keys::LIMIT_DELETED_SERVERS.spec());
    usize::try_from(limit).unwrap_or(usize::MAX)
}

/// The fields that the API shows of a deleted server.
fn tombstone(server: &Server, now: Wall) -> Server {
    let content = Content {
        image: server.content.image.clone(),
        sha256: String::new(),
        format: DiskFormat::Raw,
        packed: false,
        is_streamed: false,
        is_flat: false,
        is_in_pool: false,
        size_bytes: 0,
        virtual_bytes: 0,
        traits: Vec::new(),
        hardware: BTreeMap::default(),
    };
    let flavor = Flavor { description: None, access: BTreeSet::new(), ..server.flavor.clone() };
    let mut left = Server {
        flavor,
        content,
        state: State::Stopped,
        task: None,
        shelved_image: None,
        key: server.key.as_ref().map(|(name, _)| (name.clone(), String::new())),
        security_groups: Vec::new(),
        nics: Vec::new(),
        ports: Vec::new(),
        outage: None,
        has_user_data: false,
        has_files: false,
        hints: Hints::default(),
        password: String::new(),
        machine: String::new(),
        updated: now,
        terminated: Some(now),
        ..server.clone()
    };
    if left.encode().len() > RECORD_BYTES_MAX {
        (left.metadata, left.tags, left.flavor.extra_specs) = <_>::default();
    }
    left
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use store::View;

    use super::*;
    use crate::list::{Existence, ListScope, in_order};
    use store::fields::bytes;

    fn server(world: &world::World, project: &str, name: &str) -> Server {
        let mut server = stored::Server { project: project.into(), user: "u".into(), ..stored::Server::default() };
        (server.id, server.name) = (bytes(ServerId::random(world).as_uuid()), name.into());
        (server.created_us, server.content) = (1, Some(stored::Content::default()));
        server.set_state(stored::VmState::Active);
        Server::from_stored(server).unwrap()
    }

    #[test]
    fn tombstones_expire_only_by_a_confirmed_clock() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), crate::indexes()).await.unwrap();
            let day = |day: u64| Wall::from_micros(day * 86_400_000_000);
            let delete = async |project: &str, name: &str, now: Wall| {
                let txn = view.read(|reader| {
                    let mut txn = Txn::new();
                    // Like the server's deletion, this prevents the commit from being applied twice.
                    txn.create(Key::from(format!("x/{name}")), "");
                    record_deletion(reader, &server(&world, project, name), now, &mut txn);
                    txn
                });
                view.store().commit(txn.await.unwrap()).await.unwrap();
            };
            let listed = async |project: &str, now: Wall| {
                let names = view.read(|reader| {
                    let all = in_order(reader, Existence::All, ListScope::Project(project), None, now, |_| true);
                    all.map(|found| found.unwrap().name).collect::<Vec<_>>()
                });
                names.await.unwrap()
            };
            for (project, name, end) in [("p", "a", 100), ("p", "b", 101), ("q", "c", 102), ("p", "d", 103)] {
                delete(project, name, day(end)).await;
            }
            let pruned = async |time: TimeBounds| {
                view.read(|reader| DeletedServer::find_prunable(reader, list::ALL, time).count()).await.unwrap()
            };
            assert_eq!(pruned(TimeBounds::exact(day(162))).await, 0);
            assert_eq!(pruned(TimeBounds::exact(day(163))).await, 1);
            assert_eq!(pruned(TimeBounds::new(day(469), day(104))).await, 0, "the clock has jumped a year");
            assert_eq!(listed("p", day(163)).await.len(), 2, "an expired record is not listed, though still stored");
            delete("q", "e", day(469)).await;
            assert_eq!(listed("p", day(104)).await.len(), 3, "a deletion under a wrong clock prunes nothing");
        });
    }

    #[test]
    fn tombstone_retains_the_newest_actions_within_bounds() {
        world_sim::run(async {
            let server = server(&world_sim::world(), "p", "a");
            let action = |name: &str, second: u64, is_finished: bool| {
                let start = Wall::from_micros(second * 1_000_000);
                let step = ActionStep { name: "step".repeat(20), start, took_us: 1, error: None, undo: false };
                Action {
                    server: server.id,
                    request_id: format!("req-{second:036}"),
                    action: name.to_owned(),
                    user: "u".repeat(32),
                    project: "p".repeat(32),
                    start,
                    finish: is_finished.then_some(start),
                    message: None,
                    steps: vec![step; 3],
                    trace: telemetry::TraceId(1),
                }
            };
            let now = Wall::from_micros(2_000_000_000);
            let few = last_actions(
                vec![action("create", 1, true), action("stop", 3, false), action("delete", 2, false)],
                now,
            );
            assert_eq!(few.iter().map(|it| it.action.as_str()).collect::<Vec<_>>(), ["delete", "stop", "create"]);
            assert_eq!((few[0].finish, &few[0].message), (Some(now), &None));
            assert!(few[1].message.is_some(), "the interrupted action has failed");
            assert_eq!(few[2], action("create", 1, true));

            let reboots = (1..1000).map(|second| action("reboot", second, true));
            let many = last_actions(reboots.chain([action("delete", 1000, false)]).collect(), now);
            assert!((20..30).contains(&many.len()), "{}", many.len());
            assert_eq!((many[0].action.as_str(), many[1].start.as_secs()), ("delete", 999));
            let record = DeletedServer(server.clone(), many);
            assert!(record.encode().len() <= server.encode().len() + ACTIONS_BYTES_MAX);
            assert_eq!(DeletedServer::decode(&record.encode()), Ok(record));
        });
    }

    #[test]
    fn deletion_does_not_scan_retained_records() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), crate::indexes()).await.unwrap();
            let now = world.wall();
            let mut txn = Txn::new();
            for _ in 0..40 {
                let record = DeletedServer(Server { terminated: Some(now), ..server(&world, "p", "a") }, Vec::new());
                txn.create(record.key(), record.encode());
            }
            view.store().commit(txn).await.unwrap();
            let deleted = server(&world, "p", "b");
            let read = view.read(|reader| {
                reader.observed(|reader| record_deletion(reader, &deleted, now, &mut Txn::new())).1.entries.len()
            });
            assert_eq!(read.await.unwrap(), 0);
        });
    }
}
