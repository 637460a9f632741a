//! Listing servers, newest first.
//!
//! One index has them in that order with their names, per project and overall. A page therefore decodes only its own
//! entries, regardless of the number of servers, and a name filter decodes only the matches. Deleted servers have a
//! separate index in the same order, and the two are merged when both are requested. A third index has the servers that
//! are not `ACTIVE`, by status, so the few failed ones are found without reading the rest. A search for a rare name
//! reads only the servers whose [filters](crate::name_filter) match.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::{self, Display};

use store::{DecodeError, Key, Reader, Record, Terms};
use world::Wall;

use crate::deleted::{self, DeletedServer};
use crate::name_filter::{name_bits, project_bits};
use crate::server::{Server, ServerId};

pub(crate) const BY_AGE: &str = "server by age";
pub(crate) const DELETED_BY_AGE: &str = "deleted server by age";
pub(crate) const BY_STATUS: &str = "server by status";
/// The status that [`BY_STATUS`] leaves out.
const UNINDEXED_STATUS: &str = "ACTIVE";
/// Stands for all projects in indexes. No project has this id, and all project ids sort after it.
pub const ALL: &str = "*";

/// A search by name that leaves more candidates reads the index in order instead, where matches are frequent.
const CANDIDATES_MAX: usize = 1024;
/// A scope with at most this many servers is read in order, which costs less than a scan of the whole cell's filters.
const FEW_SERVERS: usize = 64;

/// The terms of [`BY_AGE`]: the project, the inverted creation time, and the name. Its filter is that of the name and
/// the project.
pub(crate) fn terms(server: &Server, terms: &mut Terms) {
    terms.extend([server.project.as_str(), ALL].map(|scope| term(scope, server)));
    terms.set_filter(name_bits(&server.name) | project_bits(server.project.as_str()));
}

/// The terms of [`BY_STATUS`]: the same, with the status before the project.
pub(crate) fn status_terms(server: &Server, terms: &mut Terms) {
    let status = server.status();
    if status != UNINDEXED_STATUS {
        for scope in [server.project.as_str(), ALL] {
            terms.add(format_args!("{status}:{}", term(scope, server)));
        }
    }
}

/// The terms of [`DELETED_BY_AGE`]: the same, plus the deletion time after a NUL, which no name contains.
pub(crate) fn deleted_terms(DeletedServer(server, _): &DeletedServer, terms: &mut Terms) {
    let end = server.terminated.map_or(0, Wall::as_micros);
    for scope in [server.project.as_str(), ALL] {
        terms.add(format_args!("{}\0{end:x}", term(scope, server)));
    }
}

fn term(project: &str, server: &Server) -> impl Display {
    fmt::from_fn(move |f| write!(f, "{}/{}", time_prefix(project, server.created), server.name))
}

/// The common term prefix of all servers created at one instant.
fn time_prefix(project: &str, created: Wall) -> impl Display {
    fmt::from_fn(move |f| write!(f, "{project}/{:016x}", u64::MAX - created.as_micros()))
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
    let deleted = deleted
        .into_iter()
        .flatten()
        .filter(move |listed| listed.deleted.is_some_and(|deleted| !deleted.is_before(horizon)));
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

/// The existing servers of `project`, or of all projects, whose names may match a pattern with these
/// [bits](crate::name_filter::pattern_bits): in the order of [`in_order`], starting after `after` if given. `None` if
/// [`in_order`] is the cheaper way to the matches.
pub fn named(reader: &Reader<'_>, bits: u128, project: Option<&str>, after: Option<&Server>) -> Option<Vec<Server>> {
    // An unreadable candidate of another project must not fail this list.
    if bits == 0 || reader.has_loaded_unreadable() {
        return None;
    }
    reader.terms_under(BY_AGE, &format!("{}/", project.unwrap_or(ALL)), (None, None)).nth(FEW_SERVERS)?;
    let candidates = reader.keys_with_bits(BY_AGE, bits | project.map_or(0, project_bits));
    let candidates = Vec::from_iter(candidates.take(CANDIDATES_MAX + 1));
    if candidates.len() > CANDIDATES_MAX {
        return None;
    }
    let decode = |key: &Key| Some(Server::decode_entry(reader.entry(key)?).ok()?.0);
    let mut found = candidates.into_iter().map(decode).collect::<Option<Vec<_>>>()?;
    found.retain(|server| {
        project.is_none_or(|project| server.project.as_str() == project)
            && after.is_none_or(|after| position(server) > position(after))
    });
    found.sort_unstable_by(|one, other| position(one).cmp(&position(other)));
    Some(found)
}

/// The number of servers of `project`, or of all projects, with each status that occurs. No server is decoded.
pub fn count_by_status(reader: &Reader<'_>, project: Option<&str>) -> BTreeMap<String, usize> {
    let scope = project.unwrap_or(ALL);
    let mut counts = BTreeMap::new();
    let mut after = String::new();
    // `~` sorts after every status.
    while let Some((term, _)) = reader.terms_under(BY_STATUS, "", (Some(after.as_str()), Some("~"))).next() {
        let status = term.split(':').next().unwrap_or_default();
        let count = reader.terms_under(BY_STATUS, &format!("{status}:{scope}/"), (None, None)).count();
        counts.insert(status.to_owned(), count);
        // `;` follows `:`, so this skips the other projects' servers with this status.
        after = format!("{status};");
    }
    let total = match project {
        Some(project) => reader.terms_under(BY_AGE, &format!("{project}/"), (None, None)).count(),
        None => reader.count(Server::all()),
    };
    let active = total.saturating_sub(counts.values().sum());
    counts.insert(UNINDEXED_STATUS.to_owned(), active);
    counts.retain(|_, count| *count > 0);
    counts
}

/// Sorts like the terms and keys of [`BY_AGE`].
fn position(server: &Server) -> (Reverse<u64>, &str, ServerId) {
    (Reverse(server.created.as_micros()), &server.name, server.id)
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
        (ListScope::EachProject, Some(server)) => {
            (String::new(), Some(time_prefix(project, server.created).to_string()))
        }
        (ListScope::Project(_) | ListScope::All, after) => {
            (format!("{project}/"), after.map(|server| time_prefix(project, server.created).to_string()))
        }
    };
    // Other servers may have the same creation time, and sort before or after this one.
    let last = after.map(|server| (term(project, server).to_string(), server.id.to_string()));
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
