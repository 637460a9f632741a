//! Deleted servers: what the API shows of each, for a while. Accounting and mirrors ask for them.
//!
//! The commit that removes a server writes this record. It also removes a few records that are too old, or too many for their
//! project: more than it adds, so nothing has to look for them later. Readers leave out what is too old, whether it is still there
//! or not.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use images::DiskFormat;
use proto::compute::state::v1 as stored;
use store::{About, Index, Key, Reader, Record, Txn, WrittenBy};
use world::Wall;

use crate::flavor::Flavor;
use crate::list;
use crate::server::{Content, Hints, Server};

/// How long a deleted server is remembered: all of last month's are there until the end of this one.
pub const REMEMBERED_SPAN: Duration = Duration::from_secs(62 * 24 * 60 * 60);
/// Deleted servers that are remembered: of one project, and of all.
const REMEMBERED_MAX: [usize; 2] = [10_000, 50_000];
/// Records that go with one that comes.
const FORGOTTEN_AT_ONCE: usize = 2;
/// The most bytes of a record. Metadata, tags and extra specs are left out of one that is larger.
const RECORD_BYTES_MAX: usize = 4 * 1024;

/// Deleted servers by the time of their deletion, for each project and for all.
const BY_END: &str = "deleted server by end";
/// Deleted servers of each project and all, by number.
const COUNTED: &str = "deleted server";

/// What is remembered of a deleted server. It is charged to nobody.
#[derive(Clone, Debug, PartialEq)]
pub struct DeletedServer(pub Server);

impl Record for DeletedServer {
    const TABLE: &'static str = "srv/deleted/";
    const ABOUT: About<DeletedServer> = About::new("deleted server", WrittenBy::Both);
    type Stored = stored::Server;

    fn id(&self) -> String {
        self.0.id.to_string()
    }

    fn to_stored(&self) -> stored::Server {
        self.0.to_stored()
    }

    fn from_stored(stored: stored::Server) -> Result<DeletedServer, String> {
        Server::from_stored(stored).map(DeletedServer)
    }
}

/// The indexes over deleted servers.
pub(crate) fn indexes() -> [Index; 3] {
    [
        Index::new(list::DELETED_BY_AGE, DeletedServer::TABLE, list::deleted_terms),
        Index::new(BY_END, DeletedServer::TABLE, |_, bytes| {
            let Ok(DeletedServer(server)) = DeletedServer::decode(bytes) else { return Vec::new() };
            let end = server.terminated.map_or(0, Wall::as_micros);
            vec![format!("{}/{end:016x}", server.project), format!("{}/{end:016x}", list::ALL)]
        }),
        Index::new(COUNTED, DeletedServer::TABLE, |_, bytes| {
            let Ok(DeletedServer(server)) = DeletedServer::decode(bytes) else { return Vec::new() };
            vec![server.project.to_string(), list::ALL.to_owned()]
        })
        .numbered(),
    ]
}

/// Adds to `txn`, which removes `server`, that it is remembered as deleted at `now`.
pub(crate) fn remember(reader: &Reader<'_>, server: &Server, now: Wall, txn: &mut Txn) {
    let record = DeletedServer(remains(server, now));
    txn.put(record.key(), record.encode());
    // A process that has not loaded all leaves that to others.
    if reader.is_complete() {
        for key in forgettable(reader, |whose| oldest(reader, whose), server.project.as_str(), now, REMEMBERED_MAX) {
            txn.delete(key);
        }
    }
}

/// Since when deleted servers are told of.
pub(crate) fn horizon(now: Wall) -> Wall {
    let span = u64::try_from(REMEMBERED_SPAN.as_micros()).unwrap_or(u64::MAX);
    Wall::from_micros(now.as_micros().saturating_sub(span))
}

/// The records of a project, or of all, by the time of the deletion.
fn oldest<'r>(reader: &'r Reader<'_>, whose: &str) -> impl Iterator<Item = (&'r str, &'r Key)> + use<'r> {
    reader.terms_under(BY_END, &format!("{whose}/"), (None, None))
}

/// A few records that are too old, or too many for their project or for all; `oldest` reads those of one or the other.
fn forgettable<'r, I: Iterator<Item = (&'r str, &'r Key)>>(
    reader: &Reader<'_>,
    oldest: impl Fn(&str) -> I,
    project: &str,
    now: Wall,
    [of_project, of_all]: [usize; 2],
) -> BTreeSet<Key> {
    let surplus = |whose: &str, most: usize| {
        // One more is coming.
        let is_full = reader.keys_from(COUNTED, whose, most - 1).next().is_some();
        is_full.then(|| oldest(whose)).into_iter().flatten()
    };
    let horizon = format!("{}/{:016x}", list::ALL, horizon(now).as_micros());
    let expired = oldest(list::ALL).take_while(|(term, _)| *term < horizon.as_str());
    let all = surplus(project, of_project).chain(surplus(list::ALL, of_all)).chain(expired);
    all.map(|(_, key)| key.clone()).take(FORGOTTEN_AT_ONCE).collect()
}

/// What the API shows of a server that is no more.
fn remains(server: &Server, now: Wall) -> Server {
    let content = Content {
        image: server.content.image.clone(),
        sha256: String::new(),
        format: DiskFormat::Raw,
        packed: false,
        is_flat: false,
        size_bytes: 0,
        virtual_bytes: 0,
        traits: Vec::new(),
        hardware: BTreeMap::default(),
    };
    let flavor = Flavor { description: None, access: BTreeSet::new(), ..server.flavor.clone() };
    let mut left = Server {
        flavor,
        content,
        task: None,
        is_off: false,
        rescue: None,
        shelf: None,
        key: server.key.as_ref().map(|(name, _)| (name.clone(), String::new())),
        security_groups: Vec::new(),
        cards: Vec::new(),
        ports: Vec::new(),
        stalled: None,
        has_user_data: false,
        has_files: false,
        hints: Hints::default(),
        fault: None,
        password: String::new(),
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
    use crate::fields::bytes;
    use crate::list::{Which, Whose, in_order};
    use crate::server::ServerId;

    fn server(world: &world::World, project: &str, name: &str) -> Server {
        let mut server = stored::Server { project: project.into(), user: "u".into(), ..stored::Server::default() };
        (server.id, server.name) = (bytes(ServerId::random(world).as_uuid()), name.into());
        (server.created_us, server.content) = (1, Some(stored::Content::default()));
        server.set_state(stored::VmState::Active);
        Server::from_stored(server).unwrap()
    }

    #[test]
    fn deleted_servers_are_remembered_within_bounds() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), crate::indexes()).await.unwrap();
            let day = |day: u64| Wall::from_micros(day * 86_400_000_000);
            let delete = async |project: &str, name: &str, now: Wall| {
                let txn = view.read(|reader| {
                    let mut txn = Txn::new();
                    // As the removal of the server does, this keeps it from happening twice.
                    txn.create(Key::from(format!("x/{name}")), "");
                    remember(reader, &server(&world, project, name), now, &mut txn);
                    txn
                });
                view.store().commit(txn.await.unwrap()).await.unwrap();
            };
            let told = async |project: &str, now: Wall| {
                let names = view.read(|reader| {
                    let all = in_order(reader, Which::All, Whose::Project(project), None, now, |_| true);
                    all.map(|found| found.unwrap().name).collect::<Vec<_>>()
                });
                names.await.unwrap()
            };
            for (project, name, end) in [("p", "a", 100), ("p", "b", 101), ("q", "c", 102), ("p", "d", 103)] {
                delete(project, name, day(end)).await;
            }
            let forgotten = async |now: Wall, bounds: [usize; 2]| {
                let keys = view.read(|reader| {
                    let keys = forgettable(reader, |whose| oldest(reader, whose), "p", now, bounds);
                    let server = |key: &Key| DeletedServer::decode_entry(reader.entry(key).unwrap()).unwrap().0.0.name;
                    keys.iter().map(server).collect::<BTreeSet<_>>().into_iter().collect::<String>()
                });
                keys.await.unwrap()
            };
            assert_eq!(forgotten(day(104), [4, 5]).await, "", "there is room for one more");
            assert_eq!(forgotten(day(104), [3, 5]).await, "ab", "the oldest of the project");
            assert_eq!(forgotten(day(104), [9, 4]).await, "ab", "the oldest of all");
            assert_eq!(forgotten(day(163), [9, 9]).await, "a", "what is too old");
            assert_eq!(told("p", day(163)).await.len(), 2, "nobody is told of it any more, though it is there");
            delete("q", "e", day(164)).await;
            assert_eq!(told("p", day(104)).await, ["d"], "a deletion takes old ones along");
        });
    }

    #[test]
    fn deletion_does_not_pass_what_stays_remembered() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), crate::indexes()).await.unwrap();
            let now = world.wall();
            let mut txn = Txn::new();
            for _ in 0..40 {
                let record = DeletedServer(Server { terminated: Some(now), ..server(&world, "p", "a") });
                txn.create(record.key(), record.encode());
            }
            view.store().commit(txn).await.unwrap();
            for (bounds, forgotten) in [([41, 41], 0), ([40, 41], 2), ([41, 40], 2)] {
                let counted = view.read(|reader| {
                    let passed = std::cell::Cell::new(0);
                    let oldest = |whose: &str| oldest(reader, whose).inspect(|_| passed.set(passed.get() + 1));
                    (forgettable(reader, oldest, "p", now, bounds).len(), passed.get())
                });
                let (found, passed) = counted.await.unwrap();
                assert_eq!(found, forgotten);
                assert!(passed <= FORGOTTEN_AT_ONCE, "{passed} were passed");
            }
        });
    }
}
