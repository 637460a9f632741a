//! Servers in the order in which lists show them: the newest first.
//!
//! One index holds them in that order, for each project and for all, with their names. So a page costs the decoding of what
//! is on it, however many servers there are, and looking for a name decodes only the servers that have it. Deleted servers have
//! an index of their own in the same order, and the two are read side by side where both are asked for. A third one has those that are not
//! simply active, by their status: the few that have failed are found without reading the many that have not.

use bytes::Bytes;
use store::{DecodeError, Key, Reader, Record};
use world::Wall;

use crate::deleted::{self, DeletedServer};
use crate::server::{Server, ServerId};

pub(crate) const BY_AGE: &str = "server by age";
pub(crate) const DELETED_BY_AGE: &str = "deleted server by age";
pub(crate) const BY_STATUS: &str = "server by status";
/// The status that [`BY_STATUS`] leaves out.
const USUAL: &str = "ACTIVE";
/// Stands for all projects in indexes. No project has this id, and all of theirs come behind it.
pub const ALL: &str = "*";

/// The terms of [`BY_AGE`]: the project, the time that is left until the end of times, and the name.
pub(crate) fn terms(_: &Key, bytes: &Bytes) -> Vec<String> {
    let Ok(server) = Server::decode(bytes) else { return Vec::new() };
    vec![term(server.project.as_str(), &server), term(ALL, &server)]
}

/// The terms of [`BY_STATUS`]: the same, with the status before the project.
pub(crate) fn status_terms(_: &Key, bytes: &Bytes) -> Vec<String> {
    let Some(server) = Server::decode(bytes).ok().filter(|server| server.status() != USUAL) else { return Vec::new() };
    [server.project.as_str(), ALL].map(|whose| term(&format!("{}:{whose}", server.status()), &server)).into()
}

/// The terms of [`DELETED_BY_AGE`]: the same, and the time of the deletion behind something that is in no name.
pub(crate) fn deleted_terms(_: &Key, bytes: &Bytes) -> Vec<String> {
    let Ok(DeletedServer(server)) = DeletedServer::decode(bytes) else { return Vec::new() };
    let end = server.terminated.map_or(0, Wall::as_micros);
    [server.project.as_str(), ALL].map(|whose| format!("{}\0{end:x}", term(whose, &server))).into()
}

fn term(project: &str, server: &Server) -> String {
    format!("{}/{}", moment(project, server.created), server.name)
}

/// The beginning of the terms of all servers that were made at one moment.
fn moment(project: &str, created: Wall) -> String {
    format!("{project}/{:016x}", u64::MAX - created.as_micros())
}

/// Which servers a list holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Which {
    /// Those that exist.
    Present,
    /// Those that were deleted, as long as they are remembered.
    Deleted,
    /// Both.
    All,
}

/// Whose servers a list holds, and in which order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whose<'a> {
    /// Those of this project, the newest first.
    Project(&'a str),
    /// All, the newest first.
    All,
    /// All, project by project, and within each the newest first.
    EachProject,
}

/// What is known of a server before it is decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Listed<'r> {
    /// Its name.
    pub name: &'r str,
    /// When it was deleted.
    pub deleted: Option<Wall>,
    /// Its place in the list: the term without the time of the deletion, and the id.
    place: (&'r str, &'r [u8]),
    key: &'r Key,
}

/// A server, whether it exists or is remembered.
pub fn known(reader: &Reader<'_>, id: &ServerId) -> Result<Option<Server>, DecodeError> {
    if let Some((server, _)) = reader.get::<Server>(id)? {
        return Ok(Some(server));
    }
    Ok(reader.get::<DeletedServer>(id)?.map(|(DeletedServer(server), _)| server))
}

/// The servers of a list in its order; with `after`, only those that come behind that one. Only those that are `wanted` are
/// decoded, each when it is reached. `now` says which deleted ones are too old.
pub fn in_order<'r>(
    reader: &'r Reader<'_>,
    which: Which,
    whose: Whose<'_>,
    after: Option<&Server>,
    now: Wall,
    wanted: impl Fn(&Listed<'r>) -> bool + 'r,
) -> impl Iterator<Item = Result<Server, DecodeError>> + 'r {
    let horizon = deleted::horizon(now);
    let present = (which != Which::Deleted).then(|| listed::<Server>(reader, BY_AGE, whose, after));
    let deleted = (which != Which::Present).then(|| listed::<DeletedServer>(reader, DELETED_BY_AGE, whose, after));
    let deleted = deleted.into_iter().flatten().filter(move |listed| listed.deleted >= Some(horizon));
    let all = merged(present.into_iter().flatten(), deleted).filter(wanted);
    all.filter_map(|listed| Some((listed.deleted.is_some(), reader.entry(listed.key)?))).map(|(is_deleted, entry)| {
        if is_deleted { Ok(DeletedServer::decode_entry(entry)?.0.0) } else { Ok(Server::decode_entry(entry)?.0) }
    })
}

/// The servers of `project` that exist, or of all, the newest first; with `after`, only those that come behind that one. Only those
/// whose names are `wanted` are decoded, each when it is reached.
pub fn newest_first<'r>(
    reader: &'r Reader<'_>,
    project: Option<&str>,
    after: Option<&Server>,
    wanted: impl Fn(&str) -> bool + 'r,
) -> impl Iterator<Item = Result<Server, DecodeError>> + 'r {
    let whose = project.map_or(Whose::All, Whose::Project);
    in_order(reader, Which::Present, whose, after, Wall::from_micros(0), move |listed| wanted(listed.name))
}

/// The same of those with `status`; nothing if they are better looked for among all.
pub fn with_status<'r>(
    reader: &'r Reader<'_>,
    (status, project): (&str, Option<&str>),
    after: Option<&Server>,
    wanted: impl Fn(&Listed<'r>) -> bool + 'r,
) -> Option<impl Iterator<Item = Result<Server, DecodeError>> + 'r> {
    let whose = (status != USUAL).then(|| format!("{status}:{}", project.unwrap_or(ALL)))?;
    let all = listed::<Server>(reader, BY_STATUS, Whose::Project(&whose), after).filter(wanted);
    Some(all.filter_map(|listed| reader.entry(listed.key)).map(|entry| Ok(Server::decode_entry(entry)?.0)))
}

/// What an index over the table of `R` says, from the server `after` on.
fn listed<'r, R: Record>(
    reader: &'r Reader<'_>,
    index: &'static str,
    whose: Whose<'_>,
    after: Option<&Server>,
) -> impl Iterator<Item = Listed<'r>> + use<'r, R> {
    let project = match whose {
        Whose::Project(project) => project,
        Whose::All => ALL,
        Whose::EachProject => after.map_or(ALL, |server| server.project.as_str()),
    };
    let (prefix, from) = match (whose, after) {
        // Behind the terms of all projects together, which a slash goes on with.
        (Whose::EachProject, None) => (String::new(), Some(format!("{ALL}0"))),
        (Whose::EachProject, Some(server)) => (String::new(), Some(moment(project, server.created))),
        (Whose::Project(_) | Whose::All, after) => {
            (format!("{project}/"), after.map(|server| moment(project, server.created)))
        }
    };
    // Others may have been made at the same moment, before and behind this one.
    let last = after.map(|server| (term(project, server), server.id.to_string()));
    let terms = reader.terms_under(index, &prefix, (from.as_deref(), None));
    let all = terms.map(|(term, key)| {
        let (term, end) = term.split_once('\0').map_or((term, None), |(term, end)| (term, Some(end)));
        let deleted = end.map(|end| Wall::from_micros(u64::from_str_radix(end, 16).unwrap_or(0)));
        let name = term.splitn(3, '/').nth(2).unwrap_or_default();
        let id = key.as_bytes().get(R::TABLE.len()..).unwrap_or_default();
        Listed { name, deleted, place: (term, id), key }
    });
    all.skip_while(move |listed| last.as_ref().is_some_and(|(term, id)| listed.place <= (term.as_str(), id.as_bytes())))
}

/// Both in their common order.
fn merged<'r>(
    one: impl Iterator<Item = Listed<'r>>,
    other: impl Iterator<Item = Listed<'r>>,
) -> impl Iterator<Item = Listed<'r>> {
    let (mut one, mut other) = (one.peekable(), other.peekable());
    std::iter::from_fn(move || match (one.peek(), other.peek()) {
        (Some(first), Some(second)) if second.place < first.place => other.next(),
        (Some(_), _) => one.next(),
        (None, _) => other.next(),
    })
}
