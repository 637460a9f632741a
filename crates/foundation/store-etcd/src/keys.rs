//! The keys and values of a cell in etcd.
//!
//! All keys of a cell begin with its prefix, so that cells and other applications can share an etcd. Below it are
//! `committer/ID/INCARNATION`, the fences; `data/KEY`, the port's entries; and `head`, which every commit writes. They
//! sort in that order, so that data and head form one range for a watch. The head's value is the least number of events
//! of its commit, followed by its [`Author`] and, after a zero byte, the name under which that process accepts forwarded
//! transactions. Release 0.3.0 writes only the number, and takes a longer value for zero.
//!
//! The first byte of a value in `data/` is its kind, so that records and counters do not mix and etcd can compare kinds.

use bytes::{BufMut, Bytes, BytesMut};
use store::{Entry, Key, KeyRange, Value};

use crate::revision::Generation;
use crate::wire::mvccpb::KeyValue;

const RECORD: u8 = 1;
const COUNTER: u8 = 2;
const DATA: &[u8] = b"data/";
const HEAD: &[u8] = b"head";
const COMMITTER: &[u8] = b"committer/";

/// Values of records are below this, values of counters are not.
pub(crate) const ABOVE_RECORDS: &[u8] = &[COUNTER];

/// A value in etcd was not written by this store.
#[derive(Debug, thiserror::Error)]
#[error("etcd holds something under {0} that this store did not write; is the prefix shared with something else?")]
pub(crate) struct ForeignValue(String);

/// Identifies a commit among those of all histories of a cell.
pub(crate) struct Author {
    /// The key of its committer's fence.
    pub(crate) fence: Bytes,
    /// The number that it wrote there.
    pub(crate) number: u64,
    /// The name of its process, if that accepts forwarded transactions.
    pub(crate) writer: Option<String>,
}

/// The names of one cell's keys.
#[derive(Clone, Debug)]
pub(crate) struct Keys {
    prefix: Bytes,
}

impl Keys {
    pub(crate) fn new(prefix: &str) -> Keys {
        Keys { prefix: Bytes::copy_from_slice(prefix.as_bytes()) }
    }

    fn join(&self, kind: &[u8], name: &[u8]) -> Bytes {
        let mut key = BytesMut::with_capacity(self.prefix.len() + kind.len() + name.len());
        key.put_slice(&self.prefix);
        key.put_slice(kind);
        key.put_slice(name);
        key.freeze()
    }

    pub(crate) fn data(&self, key: &Key) -> Bytes {
        self.join(DATA, key.as_bytes())
    }

    pub(crate) fn head(&self) -> Bytes {
        self.join(HEAD, b"")
    }

    pub(crate) fn is_head(&self, key: &[u8]) -> bool {
        key.strip_prefix(&self.prefix[..]) == Some(HEAD)
    }

    /// The head's value for a commit with at least `events_min` events.
    pub(crate) fn encode_head(&self, events_min: u64, author: &Author) -> Bytes {
        let fence = author.fence.strip_prefix(&self.prefix[..]).unwrap_or_default();
        let writer = author.writer.as_deref().unwrap_or_default().as_bytes();
        [&events_min.to_be_bytes()[..], &author.number.to_be_bytes()[..], fence, &[0], writer].concat().into()
    }

    /// The author in a value of the head, if it names one.
    pub(crate) fn parse_author(&self, head: &[u8]) -> Option<Author> {
        let (_events_min, rest) = head.split_first_chunk::<8>()?;
        let (number, rest) = rest.split_first_chunk::<8>()?;
        let mut names = rest.splitn(2, |byte| *byte == 0);
        let fence = self.join(names.next()?, b"");
        let writer =
            names.next().filter(|name| !name.is_empty()).map(|name| String::from_utf8_lossy(name).into_owned());
        Some(Author { fence, number: u64::from_be_bytes(*number), writer })
    }

    /// Sorts before the watched range.
    pub(crate) fn generation(&self) -> Bytes {
        self.join(b"cell/generation", b"")
    }

    /// Exists once Mainstay has changed the members. Sorts before the watched range.
    pub(crate) fn managed(&self) -> Bytes {
        self.join(b"cell/managed", b"")
    }

    /// Exists while members are changed or defragmented. Sorts before the watched range.
    pub(crate) fn lock(&self) -> Bytes {
        self.join(b"cell/lock", b"")
    }

    pub(crate) fn fence(&self, name: &str) -> Bytes {
        self.join(COMMITTER, name.as_bytes())
    }

    /// The range of all fences, with an exclusive end.
    pub(crate) fn fences(&self) -> (Bytes, Bytes) {
        (self.join(COMMITTER, b""), self.join(b"committer0", b""))
    }

    /// `range` in etcd, with an exclusive end; `None` if it is empty.
    pub(crate) fn range(&self, range: &KeyRange) -> Option<(Bytes, Bytes)> {
        let start = self.data(&range.start);
        // `0` follows `/`.
        let end = range.end.as_ref().map_or_else(|| self.join(b"data0", b""), |end| self.data(end));
        (start < end).then_some((start, end))
    }

    /// All of the cell's keys.
    pub(crate) fn cell(&self) -> (Bytes, Bytes) {
        let mut end = BytesMut::from(&self.prefix[..]);
        // The prefix ends with a slash; `0` follows it.
        end.truncate(self.prefix.len() - 1);
        end.put_u8(b'0');
        (self.prefix.clone(), end.freeze())
    }

    /// Data and head.
    pub(crate) fn watched(&self) -> (Bytes, Bytes) {
        (self.join(DATA, b""), self.join(HEAD, b"\0"))
    }

    /// The port's key for a key in etcd; `None` if it is not a data key.
    pub(crate) fn of_data(&self, key: &Bytes) -> Option<Key> {
        let skip = self.prefix.len() + DATA.len();
        (key.starts_with(&self.prefix) && key[self.prefix.len()..].starts_with(DATA))
            .then(|| Key::new(key.slice(skip..)))
    }
}

pub(crate) fn record(value: &Bytes) -> Bytes {
    let mut bytes = BytesMut::with_capacity(1 + value.len());
    bytes.put_u8(RECORD);
    bytes.put_slice(value);
    bytes.freeze()
}

pub(crate) fn counter(number: u64) -> Bytes {
    let mut bytes = BytesMut::with_capacity(9);
    bytes.put_u8(COUNTER);
    bytes.put_u64(number);
    bytes.freeze()
}

pub(crate) fn fence_number(value: &[u8]) -> Option<u64> {
    value.try_into().ok().map(u64::from_be_bytes)
}

pub(crate) fn value(key: &[u8], value: &Bytes) -> Result<Value, ForeignValue> {
    match value.split_first() {
        Some((&RECORD, _)) => Ok(Value::Record(value.slice(1..))),
        Some((&COUNTER, number)) if number.len() == 8 => Ok(Value::Counter(fence_number(number).unwrap_or(0))),
        Some(_) | None => Err(ForeignValue(String::from_utf8_lossy(key).into_owned())),
    }
}

/// Converts an etcd key-value pair to an entry of the port.
pub(crate) fn entry(kv: &KeyValue, generation: Generation) -> Result<Entry, ForeignValue> {
    Ok(Entry {
        value: value(&kv.key, &kv.value)?,
        created: generation.revision(number(kv.create_revision)),
        modified: generation.revision(number(kv.mod_revision)),
    })
}

/// etcd's numbers are signed and never below zero.
pub(crate) fn number(revision: i64) -> u64 {
    revision.max(0).cast_unsigned()
}
