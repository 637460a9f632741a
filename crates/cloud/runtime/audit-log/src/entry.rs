//! An entry as it is stored, and its construction from an origin.

use std::fmt::{self, Display};

use prost::Message;
use prost::bytes::Bytes;
use proto::audit::state::v1::{Actor, ActorType, Entry, Outcome, Resource};
use store::{About, AuditClass, Key, Record, RecordLimit, Redaction, WrittenBy};
use world::World;
use world::origin::Origin;

/// The maximum length of a name or id in an entry. Clients choose many of them, some without authentication.
const TEXT_BYTES_MAX: usize = 255;

/// An entry in the store. It is never rewritten; the archive deletes it once it is in a segment.
///
/// Keys sort by the writer's clock, which is not the order of commits.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredEntry(pub Entry);

impl Record for StoredEntry {
    const TABLE: &'static str = Key::AUDIT_ENTRIES;
    const ABOUT: About<StoredEntry> =
        About::new("audit log entry", WrittenBy::Both, RecordLimit::Parent("one per commit, until it is archived"))
            .with_redaction(Redaction::Withheld)
            .with_audit_class(AuditClass::Bookkeeping);
    type Stored = Entry;
    type Id = str;

    fn id(&self) -> String {
        self.id_text().to_string()
    }

    fn key(&self) -> Key {
        StoredEntry::key_of_text(&format_args!("{}", self.id_text()))
    }

    /// Without the copy of [`Record::to_stored`], which allocates for each text.
    fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(1 + self.0.encoded_len());
        out.push(self.version());
        self.0.encode_raw(&mut out);
        out.into()
    }

    fn to_stored(&self) -> Entry {
        self.0.clone()
    }

    fn from_stored(stored: Entry) -> Result<StoredEntry, String> {
        Ok(StoredEntry(stored))
    }
}

impl StoredEntry {
    fn id_text(&self) -> IdText {
        let id = self.0.id.iter().fold(0_u128, |id, byte| (id << 8) | u128::from(*byte));
        IdText { at_us: self.0.at_us, id }
    }
}

struct IdText {
    at_us: u64,
    id: u128,
}

impl Display for IdText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{:032x}", self.at_us, self.id)
    }
}

/// The writer of entries.
#[derive(Clone)]
pub(crate) struct Author {
    pub(crate) world: World,
    pub(crate) process: String,
}

impl Author {
    /// `entry` with a new id, the current time and this process's name.
    pub(crate) fn stamp(&self, mut entry: Entry) -> StoredEntry {
        let id = self.world.random::<16>().to_vec().into();
        // Bills are sums of these times.
        let at_us = self.world.time().estimate().as_micros();
        // Queries skip files by the times of their entries, so these must have the same time.
        for operation in &mut entry.ended_operations {
            operation.at_us = at_us;
        }
        StoredEntry(Entry { id, at_us, process: self.process.clone(), ..entry })
    }

    /// This process as an actor.
    pub(crate) fn actor(&self) -> Actor {
        let (id, name) = (self.process.clone(), self.process.clone());
        Actor { r#type: ActorType::Process.into(), id, name, ..Actor::default() }
    }

    /// An unstamped entry for `origin`, without resources.
    pub(crate) fn entry_for(&self, origin: &Origin, outcome: Outcome) -> Entry {
        let actor = match origin.actor.get() {
            Some(actor) if origin.is_background() && actor.id.is_empty() => self.actor(),
            actor => actor.map(stored_actor).unwrap_or_default(),
        };
        Entry {
            actor: Some(actor),
            client: origin.client.map(|address| address.to_string()).unwrap_or_default(),
            request_id: origin.request_id.clone(),
            action: origin.full_action(),
            outcome: outcome.into(),
            reason: truncated(&origin.reason),
            ..Entry::default()
        }
    }
}

pub(crate) fn stored_actor(actor: &world::origin::Actor) -> Actor {
    let actor_type = match actor.actor_type {
        world::origin::ActorType::Anonymous => ActorType::Unspecified,
        world::origin::ActorType::User => ActorType::User,
        world::origin::ActorType::Operator => ActorType::Operator,
        world::origin::ActorType::Process => ActorType::Process,
    };
    Actor {
        r#type: actor_type.into(),
        id: truncated(&actor.id),
        name: truncated(&actor.name),
        domain: truncated(&actor.domain),
        project_id: truncated(&actor.project_id),
        project_name: truncated(&actor.project_name),
        credential: truncated(&actor.credential),
        user_id: truncated(&actor.user_id),
        unix_user: truncated(&actor.unix_user),
    }
}

/// A resource of this type, outside any project.
pub fn resource(kind: &str, id: &str, name: &str) -> Resource {
    Resource { r#type: kind.to_owned(), id: truncated(id), name: truncated(name), ..Resource::default() }
}

pub(crate) fn truncated(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

/// [`truncated`] without a copy.
pub(crate) fn into_truncated(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    text
}
