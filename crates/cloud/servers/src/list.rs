//! Listing servers, newest first.
//!
//! One index has them in that order with their names, per project and overall. A page therefore decodes only its own
//! entries, regardless of the number of servers, and a name filter decodes only the matches. Deleted servers have a
//! separate index in the same order, and the two are merged when both are requested. A third index has the servers that
//! are not `ACTIVE`, by status, so the few failed ones are found without reading the rest.

use bytes::Bytes;
use store::{DecodeError, Key, Reader, Record};
use world::Wall;

use crate::deleted::{self, DeletedServer};
use crate::server::{Server, ServerId};

pub(crate) const BY_AGE: &str = "server by age";
pub(crate) const DELETED_BY_AGE: &str = "deleted server by age";
pub(crate) const BY_STATUS: &str = "server by status";
/// The status that [`BY_STATUS`] leaves out.
const UNINDEXED_STATUS: &str = "ACTIVE";
/// Stands for all projects in indexes. No project has this id, and all project ids sort after it.
pub const ALL: &str = "*";

/// The terms of [`BY_AGE`]: the project, the inverted creation time, and the name.
pub(crate) fn terms(_: &Key, bytes: &Bytes) -> Vec<String> {
    let Ok(server) = Server::decode(bytes) else { return Vec::new() };
    vec![term(server.project.as_str(), &server), term(ALL, &server)]
}

/// The terms of [`BY_STATUS`]: the same, with the status before the project.
pub(crate) fn status_terms(_: &Key, bytes: &Bytes) -> Vec<String> {
    let Some(server) = Server::decode(bytes).ok().filter(|server| server.status() != UNINDEXED_STATUS) else {
        return Vec::new();
    };
    [server.project.as_str(), ALL].map(|scope| term(&format!("{}:{scope}", server.status()), &server)).into()
}

/// The terms of [`DELETED_BY_AGE`]: the same, plus the deletion time after a NUL, which no name contains.
pub(crate) fn deleted_terms(_: &Key, bytes: &Bytes) -> Vec<String> {
    let Ok(DeletedServer(server, _)) = DeletedServer::decode(bytes) else { return Vec::new() };
    let end = server.terminated.map_or(0, Wall::as_micros);
    [server.project.as_str(), ALL].map(|scope| format!("{}\0{end:x}", term(scope, &server))).into()
}

fn term(project: &str, server: &Server) -> String {
    format!("{}/{}", time_prefix(project, server.created), server.name)
}

/// The common term prefix of all servers created at one instant.
fn time_prefix(project: &str, created: Wall) -> String {
    format!("{project}/{:016x}", u64::MAX - created.as_micros())
}

/// Whether a list includes existing or deleted servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existence {
    /// Those that exist.
    Present,
    /// Deleted servers whose tombstones are retained.
    Deleted,
    /// Both.
    All,
}

/// The projects that a list covers, and its order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListScope<'a> {
    /// Those of this project, the newest first.
    Project(&'a str),
    /// All, the newest first.
    All,
    /// All, project by project, and within each the newest first.
    EachProject,
}

/// A server's index entry, available without decoding its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListEntry<'r> {
    /// Its name.
    pub name: &'r str,
    /// When it was deleted.
    pub deleted: Option<Wall>,
    /// Its position in the list: the term without the deletion time, and the id.
    position: (&'r str, &'r [u8]),
    key: &'r Key,
}

/// A server, or its tombstone.
pub fn find_with_deleted(reader: &Reader<'_>, id: &ServerId) -> Result<Option<Server>, DecodeError> {
    if let Some((server, _)) = reader.get::<Server>(id)? {
        return Ok(Some(server));
    }
    Ok(reader.get::<DeletedServer>(id)?.map(|(DeletedServer(server, _), _)| server))
}

/// The servers of a list in order, starting after `after` if given. Only entries that pass `filter` are decoded,
/// lazily. `now` determines which tombstones have expired.
pub fn in_order<'r>(
    reader: &'r Reader<'_>,
    existence: Existence,
    scope: ListScope<'_>,
    after: Option<&Server>,
    now: Wall,
    filter: impl Fn(&ListEntry<'r>) -> bool + 'r,
) -> impl Iterator<Item = Result<Server, DecodeError>> + 'r {
    let horizon = deleted::horizon(now);
    let present = (existence != Existence::Deleted).then(|| listed::<Server>(reader, BY_AGE, scope, after));
    let deleted =
        (existence != Existence::Present).then(|| listed::<DeletedServer>(reader, DELETED_BY_AGE, scope, after));
    let deleted = deleted.into_iter().flatten().filter(move |listed| listed.deleted >= Some(horizon));
    let all = merged(present.into_iter().flatten(), deleted).filter(filter);
    all.filter_map(|listed| Some((listed.deleted.is_some(), reader.entry(listed.key)?))).map(|(is_deleted, entry)| {
        if is_deleted { Ok(DeletedServer::decode_entry(entry)?.0.0) } else { Ok(Server::decode_entry(entry)?.0) }
    })
}

/// The existing servers of `project`, or of all projects, newest first, starting after `after` if given. Only those
/// whose names pass `filter` are decoded, lazily.
pub fn newest_first<'r>(
    reader: &'r Reader<'_>,
    project: Option<&str>,
    after: Option<&Server>,
    filter: impl Fn(&str) -> bool + 'r,
) -> impl Iterator<Item = Result<Server, DecodeError>> + 'r {
    let scope = project.map_or(ListScope::All, ListScope::Project);
    in_order(reader, Existence::Present, scope, after, Wall::from_micros(0), move |listed| filter(listed.name))
}

/// The same for servers with `status`; `None` if that status is not indexed.
pub fn with_status<'r>(
    reader: &'r Reader<'_>,
    (status, project): (&str, Option<&str>),
    after: Option<&Server>,
    filter: impl Fn(&ListEntry<'r>) -> bool + 'r,
) -> Option<impl Iterator<Item = Result<Server, DecodeError>> + 'r> {
    let scope = (status != UNINDEXED_STATUS).then(|| format!("{status}:{}", project.unwrap_or(ALL)))?;
    let all = listed::<Server>(reader, BY_STATUS, ListScope::Project(&scope), after).filter(filter);
    Some(all.filter_map(|listed| reader.entry(listed.key)).map(|entry| Ok(Server::decode_entry(entry)?.0)))
}

/// The entries of an index over the table of `R`, starting after the server `after`.
fn listed<'r, R: Record>(
    reader: &'r Reader<'_>,
    index: &'static str,
    scope: ListScope<'_>,
    after: Option<&Server>,
) -> impl Iterator<Item = ListEntry<'r>> + use<'r, R> {
    let project = match scope {
        ListScope::Project(project) => project,
        ListScope::All => ALL,
        ListScope::EachProject => after.map_or(ALL, |server| server.project.as_str()),
    };
    let (prefix, from) = match (scope, after) {
        // Skip the all-projects terms: `0` is the character after `/`.
        (ListScope::EachProject, None) => (String::new(), Some(format!("{ALL}0"))),
        (ListScope::EachProject, Some(server)) => (String::new(), Some(time_prefix(project, server.created))),
        (ListScope::Project(_) | ListScope::All, after) => {
            (format!("{project}/"), after.map(|server| time_prefix(project, server.created)))
        }
    };
    // Other servers may have the same creation time, and sort before or after this one.
    let last = after.map(|server| (term(project, server), server.id.to_string()));
    let terms = reader.terms_under(index, &prefix, (from.as_deref(), None));
    let all = terms.map(|(term, key)| {
        let (term, end) = term.split_once('\0').map_or((term, None), |(term, end)| (term, Some(end)));
        let deleted = end.map(|end| Wall::from_micros(u64::from_str_radix(end, 16).unwrap_or(0)));
        let name = term.splitn(3, '/').nth(2).unwrap_or_default();
        let id = key.as_bytes().get(R::TABLE.len()..).unwrap_or_default();
        ListEntry { name, deleted, position: (term, id), key }
    });
    all.skip_while(move |listed| {
        last.as_ref().is_some_and(|(term, id)| listed.position <= (term.as_str(), id.as_bytes()))
    })
}

/// Merges two sorted sequences.
fn merged<'r>(
    one: impl Iterator<Item = ListEntry<'r>>,
    other: impl Iterator<Item = ListEntry<'r>>,
) -> impl Iterator<Item = ListEntry<'r>> {
    let (mut one, mut other) = (one.peekable(), other.peekable());
    std::iter::from_fn(move || match (one.peek(), other.peek()) {
        (Some(first), Some(second)) if second.position < first.position => other.next(),
        (Some(_), _) => one.next(),
        (None, _) => other.next(),
    })
}
