//! Converts listings and all other messages to and from their wire form.

use std::collections::BTreeSet;
use std::sync::Arc;

use names::{Cause, Change, DeathEvidence, FormatRange, Listing, Status, Version};
use pki::{Identity, Role};
use proto::liveness::v1 as wire;
use world::Wall;

use crate::core::{News, ProbeResult, Statement, StatementBatch, WatchFilter};

/// Listings in one message.
const LISTINGS_MAX: usize = 1000;
/// The longest description that a process may give of itself, in bytes of text; a longer one is refused.
const FACTS_BYTES_MAX: usize = 4096;
/// The watch pattern for all processes.
pub(crate) const ALL: &str = "*";

pub(crate) fn version(version: Version) -> wire::Version {
    wire::Version { instance: version.instance, number: version.number }
}

pub(crate) fn version_of(message: Option<&wire::Version>) -> Version {
    message.map_or_else(Version::default, |message| Version { instance: message.instance, number: message.number })
}

/// Parses a watch filter; roles that this release does not know match nothing.
pub(crate) fn wanted_of(watch: &[String]) -> WatchFilter {
    if watch.iter().any(|word| word == ALL) {
        return WatchFilter::All;
    }
    WatchFilter::Roles(watch.iter().filter_map(|role| role.parse().ok()).collect())
}

/// The watch patterns of a process. Liveness instances are always included, because it may have to switch to another
/// one.
pub(crate) fn watch(wanted: &WatchFilter) -> Vec<String> {
    match wanted {
        WatchFilter::All => vec![ALL.to_owned()],
        WatchFilter::Roles(roles) => {
            let roles = roles.iter().chain([&Role::Liveness]).collect::<BTreeSet<_>>();
            roles.into_iter().map(Role::to_string).collect()
        }
    }
}

pub(crate) fn facts(listing: &Listing) -> wire::Facts {
    wire::Facts {
        roles: listing.roles.iter().map(Role::to_string).collect(),
        endpoints: listing.endpoints.clone(),
        zone: listing.zone.clone(),
        machine: listing.machine.clone(),
        release: listing.release.clone(),
        speaks_least: listing.speaks.least,
        speaks_most: listing.speaks.most,
        load: listing.load,
        serving: listing.serving,
        config: listing.config,
    }
}

/// The listing of `identity` from its advertised facts. Roles that this release does not know are omitted.
pub(crate) fn listing_of(identity: Identity, message: wire::Facts) -> Result<Listing, String> {
    let endpoints = message.endpoints.iter().map(|(kind, endpoint)| kind.len() + endpoint.len());
    let text = endpoints.chain([message.zone.len(), message.machine.len(), message.release.len()]).sum::<usize>();
    if text + message.roles.iter().map(String::len).sum::<usize>() > FACTS_BYTES_MAX {
        return Err(format!("the description that {identity} gives of itself is longer than {FACTS_BYTES_MAX} bytes"));
    }
    Ok(Listing {
        identity,
        session: 0,
        roles: message.roles.iter().filter_map(|role| role.parse().ok()).collect(),
        endpoints: message.endpoints,
        zone: message.zone,
        machine: message.machine,
        release: message.release,
        speaks: FormatRange { least: message.speaks_least, most: message.speaks_most },
        load: message.load,
        serving: message.serving,
        config: message.config,
        status: Status::Alive,
    })
}

fn status(status: &Status) -> wire::Status {
    let mut message = wire::Status { since_us: status.since().map_or(0, Wall::as_micros), ..wire::Status::default() };
    match status {
        Status::Alive => message.set_kind(wire::StatusKind::Alive),
        Status::Suspected { cause, .. } => {
            message.set_kind(wire::StatusKind::Suspected);
            message.set_cause(match cause {
                Cause::Broken => wire::Cause::Broken,
                Cause::Partitioned => wire::Cause::Partitioned,
                Cause::Silent => wire::Cause::Silent,
            });
        }
        Status::Unreachable { by, .. } => {
            message.set_kind(wire::StatusKind::Unreachable);
            message.by = by.iter().cloned().collect();
        }
        Status::Dead { seen, by, .. } => {
            message.set_kind(wire::StatusKind::Dead);
            message.set_seen(match seen {
                DeathEvidence::Refused => wire::DeathEvidence::Refused,
                DeathEvidence::Replaced => wire::DeathEvidence::Replaced,
            });
            message.by = vec![by.clone()];
        }
        Status::Left { .. } => message.set_kind(wire::StatusKind::Left),
    }
    message
}

/// A status that this release does not know counts as suspected: that stops new calls and placements, and permits
/// nothing irreversible.
fn status_of(message: &wire::Status) -> Status {
    let since = Wall::from_micros(message.since_us);
    match message.kind() {
        wire::StatusKind::Alive => Status::Alive,
        wire::StatusKind::Unreachable => Status::Unreachable { since, by: message.by.iter().cloned().collect() },
        wire::StatusKind::Dead => Status::Dead {
            since,
            seen: match message.seen() {
                wire::DeathEvidence::Replaced => DeathEvidence::Replaced,
                wire::DeathEvidence::Refused | wire::DeathEvidence::Unspecified => DeathEvidence::Refused,
            },
            by: message.by.first().cloned().unwrap_or_default(),
        },
        wire::StatusKind::Left => Status::Left { since },
        wire::StatusKind::Suspected | wire::StatusKind::Unspecified => Status::Suspected {
            since,
            cause: match message.cause() {
                wire::Cause::Partitioned => Cause::Partitioned,
                wire::Cause::Silent => Cause::Silent,
                wire::Cause::Broken | wire::Cause::Unspecified => Cause::Broken,
            },
        },
    }
}

/// A listing, as it is sent to others.
pub fn to_wire(listing: &Listing) -> wire::Listing {
    wire::Listing {
        who: Some(wire::Name { role: listing.identity.role.to_string(), name: listing.identity.name.clone() }),
        session: listing.session,
        facts: Some(facts(listing)),
        status: Some(status(&listing.status)),
    }
}

/// A received listing; `None` if its process has a role that this release does not know.
pub fn from_wire(cell: &str, message: wire::Listing) -> Option<Listing> {
    let name = message.who?;
    let identity = Identity { cell: cell.to_owned(), role: name.role.parse().ok()?, name: name.name };
    let status = status_of(&message.status.unwrap_or_default());
    let listing = listing_of(identity, message.facts.unwrap_or_default()).ok()?;
    Some(Listing { session: message.session, status, ..listing })
}

/// News in messages of bounded size.
pub(crate) fn names(news: News) -> Vec<wire::Names> {
    let (whole, after, upto) = (news.whole, news.after, version(news.version));
    let mut messages: Vec<wire::Names> = news
        .changes
        .chunks(LISTINGS_MAX)
        .map(|chunk| {
            let mut names = wire::Names { whole, after, version: Some(upto), more: true, ..wire::Names::default() };
            for change in chunk {
                match change {
                    Change::Put(listing) => names.listings.push(to_wire(listing)),
                    Change::Forget(role, name) => {
                        names.forgotten.push(wire::Name { role: role.to_string(), name: name.clone() });
                    }
                }
            }
            names
        })
        .collect();
    match messages.last_mut() {
        Some(last) => last.more = false,
        None => messages.push(wire::Names { whole, after, version: Some(upto), ..wire::Names::default() }),
    }
    messages
}

/// News that arrive in several messages.
#[derive(Default)]
pub(crate) struct NewsBuffer(Vec<Change>);

impl NewsBuffer {
    /// The complete news, when `names` is their last part.
    pub(crate) fn add(&mut self, cell: &str, names: wire::Names) -> Option<News> {
        let put = names.listings.into_iter().filter_map(|listing| from_wire(cell, listing));
        self.0.extend(put.map(|listing| Change::Put(Arc::new(listing))));
        let gone =
            names.forgotten.into_iter().filter_map(|gone| Some(Change::Forget(gone.role.parse().ok()?, gone.name)));
        self.0.extend(gone);
        (!names.more).then(|| News {
            whole: names.whole,
            after: names.after,
            version: version_of(names.version.as_ref()),
            changes: std::mem::take(&mut self.0),
        })
    }
}

/// Statements in messages of bounded size.
pub(crate) fn exchange_messages(instance: &str, batch: &StatementBatch) -> Vec<wire::ExchangeResponse> {
    let statement = |statement: &Statement| wire::Statement {
        listing: Some(to_wire(&statement.listing)),
        lock: statement.lock.to_vec().into(),
        attempt: statement.attempt,
        change: statement.change,
    };
    let message = |statements: Vec<wire::Statement>, more| wire::ExchangeResponse {
        followers: Vec::new(),
        whole: batch.whole,
        version: Some(version(batch.version)),
        statements,
        config: None,
        instance: instance.to_owned(),
        more,
    };
    let chunks = batch.statements.chunks(LISTINGS_MAX);
    let last = chunks.len().saturating_sub(1);
    let messages =
        chunks.enumerate().map(|(index, chunk)| message(chunk.iter().map(statement).collect(), index < last));
    let messages: Vec<_> = messages.collect();
    if messages.is_empty() { vec![message(Vec::new(), false)] } else { messages }
}

pub(crate) fn statement_of(cell: &str, message: wire::Statement) -> Option<Statement> {
    let lock = message.lock.as_ref().try_into().ok()?;
    let listing = Arc::new(from_wire(cell, message.listing?)?);
    Some(Statement { listing, lock, attempt: message.attempt, change: message.change })
}

pub(crate) fn tried(tried: Option<ProbeResult>) -> wire::ProbeResult {
    match tried {
        None => wire::ProbeResult::Unspecified,
        Some(ProbeResult::Connected) => wire::ProbeResult::Connected,
        Some(ProbeResult::Refused) => wire::ProbeResult::Refused,
        Some(ProbeResult::Silent) => wire::ProbeResult::Silent,
    }
}

pub(crate) fn tried_of(message: wire::ProbeResult) -> Option<ProbeResult> {
    match message {
        wire::ProbeResult::Unspecified => None,
        wire::ProbeResult::Connected => Some(ProbeResult::Connected),
        wire::ProbeResult::Refused => Some(ProbeResult::Refused),
        wire::ProbeResult::Silent => Some(ProbeResult::Silent),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn listing(status: Status) -> Listing {
        Listing {
            identity: Identity { cell: "c".into(), role: Role::Agent, name: "n1".into() },
            session: 3,
            roles: BTreeSet::from([Role::Agent]),
            endpoints: BTreeMap::from([(Listing::RPC.to_owned(), "10.0.0.1:7".to_owned())]),
            zone: "nova".into(),
            machine: "m".into(),
            release: "1".into(),
            speaks: FormatRange::NOW,
            load: 250,
            serving: true,
            config: 9,
            status,
        }
    }

    #[test]
    fn listing_round_trips_with_every_status() {
        let since = Wall::from_micros(5);
        let all = [
            Status::Alive,
            Status::Suspected { since, cause: Cause::Partitioned },
            Status::Unreachable { since, by: BTreeSet::from(["liveness/a".into(), "agent/n2".into()]) },
            Status::Dead { since, seen: DeathEvidence::Replaced, by: "liveness/a".into() },
            Status::Left { since },
        ];
        for status in all {
            assert_eq!(from_wire("c", to_wire(&listing(status.clone()))), Some(listing(status)));
        }
        let unknown = wire::Listing { status: None, ..to_wire(&listing(Status::Alive)) };
        let suspected = from_wire("c", unknown).map(|listing| listing.status);
        assert!(matches!(suspected, Some(Status::Suspected { .. })), "{suspected:?}");
    }

    #[test]
    fn large_update_is_split_and_reassembled() {
        let one = Arc::new(listing(Status::Alive));
        let changes = vec![Change::Put(one); LISTINGS_MAX * 2 + 1];
        let news = News { whole: true, after: 0, version: Version { instance: 7, number: 8 }, changes };
        let messages = names(news.clone());
        assert_eq!(messages.len(), 3);
        let mut buffer = NewsBuffer::default();
        let received: Vec<Option<News>> = messages.into_iter().map(|message| buffer.add("c", message)).collect();
        assert_eq!(received, vec![None, None, Some(news)]);
    }
}
