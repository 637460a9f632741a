//! What the rest of a cell has to know of a table. Each record says it once, beside its declaration; events, audits and rights in etcd
//! follow from it.

use crate::port::{Entry, Key};
use crate::table::Record;

/// Which processes write a table. Where the store can tell them apart, the others may not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WrittenBy {
    /// API processes and coordinators.
    Both,
    /// API processes alone: who people are, and what they may do.
    Api,
    /// Not API processes: what keeps the cell running.
    Cell,
}

/// Counters, and how much of each.
pub type Counts = Vec<(Key, u64)>;

/// What a record says of its table: see [`Record::ABOUT`].
pub struct About<R: 'static> {
    /// What one is called, for people: `security group`.
    pub name: &'static str,
    /// Which processes write it.
    pub written_by: WrittenBy,
    /// The events that its changes are.
    pub events: Option<Events<R>>,
    /// The counters in which one is counted, and with how much, for as long as it exists.
    pub counted: Option<fn(&R) -> Counts>,
}

/// What an event says of a record: names and values, some of which it does not have.
pub type Facts = Vec<(&'static str, Option<String>)>;

/// One of these: its name, and how it is read off a record.
pub type Fact<R> = (&'static str, fn(&R) -> Option<String>);

/// How changes of a table are told: OpenStack's names of notifications.
pub struct Events<R: 'static> {
    /// What stands before the word: `network`.
    pub kind: &'static str,
    /// The words for something that was made, changed and removed.
    pub words: [&'static str; 3],
    /// What an event says of one.
    pub data: &'static [Fact<R>],
}

impl<R: 'static> About<R> {
    /// A table of which no events tell, and in which nothing is counted.
    pub const fn new(name: &'static str, written_by: WrittenBy) -> About<R> {
        About { name, written_by, events: None, counted: None }
    }

    /// Its changes are events.
    #[must_use]
    pub const fn told(self, events: Events<R>) -> About<R> {
        About { name: self.name, written_by: self.written_by, events: Some(events), counted: self.counted }
    }

    /// Each is counted so.
    #[must_use]
    pub const fn counted(self, counted: fn(&R) -> Counts) -> About<R> {
        About { name: self.name, written_by: self.written_by, events: self.events, counted: Some(counted) }
    }
}

/// A table, whatever its records are.
pub struct Table {
    /// What its keys begin with.
    pub prefix: &'static str,
    /// What one is called, for people.
    pub name: &'static str,
    /// Which processes write it.
    pub written_by: WrittenBy,
    /// The events that its changes are: what stands before the word, and the words.
    pub events: Option<(&'static str, [&'static str; 3])>,
    /// The newest version of its records that this release reads.
    pub version: u8,
    /// Package and name of the protobuf message of its records; `None`: its values are not records.
    pub message: Option<(&'static str, &'static str)>,
    /// Why a stored record cannot be read, if it cannot.
    pub damage: fn(&Entry) -> Option<String>,
    /// The names of what its events say of a record.
    pub members: fn() -> Vec<&'static str>,
    /// What an event says of a stored record.
    pub data: fn(&[u8]) -> Facts,
    /// The counters in which a stored record is counted.
    pub counted: Option<fn(&[u8]) -> Counts>,
}

impl Table {
    /// Keys whose values are no records: claims of what can be had once.
    pub const fn of_keys(prefix: &'static str, name: &'static str, written_by: WrittenBy) -> Table {
        Table {
            prefix,
            name,
            written_by,
            events: None,
            version: 0,
            message: None,
            damage: |_| None,
            members: Vec::new,
            data: |_| Vec::new(),
            counted: None,
        }
    }

    /// That of `R`.
    pub const fn of<R: Record>() -> Table {
        Table {
            prefix: R::TABLE,
            name: R::ABOUT.name,
            written_by: R::ABOUT.written_by,
            events: match R::ABOUT.events {
                Some(Events { kind, words, .. }) => Some((kind, words)),
                None => None,
            },
            version: R::VERSION,
            message: Some((<R::Stored as prost::Name>::PACKAGE, <R::Stored as prost::Name>::NAME)),
            damage: |entry| R::decode_entry(entry).err().map(|error| error.to_string()),
            members: || facts::<R>().iter().map(|(name, _)| *name).collect(),
            data: |bytes| match R::decode(bytes) {
                Ok(record) => facts::<R>().iter().map(|(name, read)| (*name, read(&record))).collect(),
                Err(_) => Vec::new(),
            },
            counted: if R::ABOUT.counted.is_some() { Some(counted::<R>) } else { None },
        }
    }
}

fn facts<R: Record>() -> &'static [Fact<R>] {
    R::ABOUT.events.map(|events| events.data).unwrap_or_default()
}

fn counted<R: Record>(bytes: &[u8]) -> Counts {
    let record = R::decode(bytes).ok();
    record.zip(R::ABOUT.counted).map(|(record, counted)| counted(&record)).unwrap_or_default()
}

/// Only what stands in a list of [`tables!`](crate::tables) is one: so no table is forgotten there.
pub trait Listed {}

/// Lists all tables of a crate.
#[macro_export]
macro_rules! tables {
    ($(#[doc = $doc:literal])* $vis:vis $name:ident: $($record:ty),+ $(,)?) => {
        $(#[doc = $doc])*
        $vis const $name: &[$crate::Table] = &[$($crate::Table::of::<$record>()),+];
        $(impl $crate::about::Listed for $record {})+
    };
}
