//! Typed records: the declarations with which a crate persists data in the store.
//!
//! A stored value is one version byte and then the protobuf message of that version. Only code that knows a record's version
//! may rewrite it: decoding a newer one is an error, never a guess.
//!
//! Releases run side by side during an upgrade. An old process drops the fields that it does not know when it rewrites a
//! record. Where that would do harm, the field is part of a new version, and only records that use it are written as that one:
//! old processes refuse those, and read all others.

use std::fmt::{self, Display};

use bytes::Bytes;
use prost::Message;

use crate::about::{About, ListedTable};
use crate::port::{Entry, Key, KeyRange, Revision};

/// Stored bytes cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// A newer release wrote it.
    #[error("a {table} record has version {found}, this release reads up to {known}: upgrade this process")]
    TooNew {
        /// The table.
        table: &'static str,
        /// The version found.
        found: u8,
        /// The newest version known here.
        known: u8,
    },
    /// The bytes are not such a record.
    #[error("a {table} record is damaged: {reason}")]
    Damaged {
        /// The table.
        table: &'static str,
        /// A description of the damage.
        reason: String,
    },
}

/// A domain type that has a table.
///
/// The key is `TABLE` + `id`, so `TABLE` ends with `/` and is not a prefix of another table's name. Each table is in
/// its crate's list of [`tables!`](crate::tables).
pub trait Record: ListedTable + Sized + 'static {
    /// The prefix of its keys, with the `/` at the end. Persisted: never reused for something else.
    const TABLE: &'static str;
    /// The table's metadata for the rest of the cell.
    const ABOUT: About<Self>;
    /// The newest version that is read.
    const VERSION: u8 = 1;
    /// The protobuf message of the newest version.
    type Stored: Message + prost::Name + Default;
    /// The type by which a record is looked up, so that the id of another resource does not compile. It displays as
    /// [`Record::id`]. Tables that are keyed by a name or by several values have `str`.
    type Id: Display + ?Sized;

    /// The part of the key after the prefix.
    fn id(&self) -> String;
    /// To the stored form.
    fn to_stored(&self) -> Self::Stored;
    /// From the stored form, or the reason why it is invalid.
    fn from_stored(stored: Self::Stored) -> Result<Self, String>;

    /// The version that is written: the oldest one that has everything that this record uses.
    fn version(&self) -> u8 {
        Self::VERSION
    }

    /// Writes the key of the record with this id.
    fn write_key(id: &dyn Display, out: &mut dyn fmt::Write) -> fmt::Result {
        out.write_str(Self::TABLE)?;
        write!(out, "{id}")
    }

    /// The key of the record with this id. A table with other keys overrides [`Record::write_key`], not this.
    fn key_of(id: &Self::Id) -> Key {
        KeyText::of::<Self>(&id).to_key()
    }

    /// [`Record::key_of`] for an id that is only known as text.
    fn key_of_text(id: &(impl IdText + ?Sized)) -> Key {
        KeyText::of::<Self>(&id).to_key()
    }

    /// The key of this record.
    fn key(&self) -> Key {
        Self::key_of_text(&self.id())
    }

    /// All keys of the table.
    fn all() -> KeyRange {
        KeyRange::prefix(Self::TABLE.as_bytes())
    }

    /// The bytes to store.
    fn encode(&self) -> Bytes {
        let stored = self.to_stored();
        let mut out = Vec::with_capacity(1 + stored.encoded_len());
        out.push(self.version());
        // `Message::encode` would compute the length again.
        stored.encode_raw(&mut out);
        out.into()
    }

    /// From stored bytes.
    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let damaged = |reason: String| DecodeError::Damaged { table: Self::TABLE, reason };
        let (version, message) = bytes.split_first().ok_or_else(|| damaged("it is empty".into()))?;
        if *version > Self::VERSION {
            return Err(DecodeError::TooNew { table: Self::TABLE, found: *version, known: Self::VERSION });
        }
        let stored = Self::Stored::decode(message).map_err(|error| damaged(error.to_string()))?;
        Self::from_stored(stored).map_err(damaged)
    }

    /// From an entry, with the revision at which it was written.
    fn decode_entry(entry: &Entry) -> Result<(Self, Revision), DecodeError> {
        Ok((Self::decode(record_of(Self::TABLE, entry)?)?, entry.modified))
    }
}

/// An id as text. Typed ids do not implement it, so that one resource's id cannot look up another.
pub trait IdText: Display {}

impl IdText for str {}
impl IdText for String {}
impl IdText for fmt::Arguments<'_> {}
impl<T: IdText + ?Sized> IdText for &T {}

/// The stored bytes of an entry of `table`.
pub(crate) fn record_of<'e>(table: &'static str, entry: &'e Entry) -> Result<&'e Bytes, DecodeError> {
    entry.record().ok_or_else(|| DecodeError::Damaged { table, reason: "it is a counter".into() })
}

/// Longer keys are formatted on the heap.
const SHORT_KEY_BYTES: usize = 128;

/// The key of a record, formatted on the stack.
pub(crate) struct KeyText {
    length: usize,
    short: [u8; SHORT_KEY_BYTES],
    long: Vec<u8>,
}

impl KeyText {
    pub(crate) fn of<R: Record>(id: &dyn Display) -> KeyText {
        let mut text = KeyText { length: 0, short: [0; SHORT_KEY_BYTES], long: Vec::new() };
        R::write_key(id, &mut text).expect("an id can be formatted");
        text
    }

    fn to_key(&self) -> Key {
        Key::new(Bytes::copy_from_slice(self.as_bytes()))
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.short.get(..self.length).unwrap_or(&self.long)
    }
}

impl fmt::Write for KeyText {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let end = self.length + text.len();
        if end <= SHORT_KEY_BYTES {
            self.short[self.length..end].copy_from_slice(text.as_bytes());
        } else {
            self.long.extend_from_slice(self.short.get(..self.length).unwrap_or_default());
            self.long.extend_from_slice(text.as_bytes());
        }
        self.length = end;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::about::WrittenBy;

    /// A record as an older release knows it: only a name.
    #[derive(Debug, PartialEq)]
    struct OldRecord(String);

    /// The same record in a later release: the text after the first word must not be lost.
    #[derive(Debug, PartialEq)]
    struct NewRecord(String);

    crate::tables! {
        /// The table, as both know it.
        _TABLES: OldRecord, NewRecord
    }

    impl Record for OldRecord {
        const TABLE: &'static str = "thing/";
        const ABOUT: About<OldRecord> = About::new("thing", WrittenBy::Both, crate::RecordLimit::Operators);
        type Stored = String;
        type Id = str;

        fn id(&self) -> String {
            self.0.clone()
        }
        fn to_stored(&self) -> String {
            self.0.clone()
        }
        fn from_stored(stored: String) -> Result<OldRecord, String> {
            Ok(OldRecord(stored.split(' ').next().unwrap_or_default().to_owned()))
        }
    }

    impl Record for NewRecord {
        const TABLE: &'static str = "thing/";
        const ABOUT: About<NewRecord> = About::new("thing", WrittenBy::Both, crate::RecordLimit::Operators);
        const VERSION: u8 = 2;
        type Stored = String;
        type Id = str;

        fn id(&self) -> String {
            self.0.clone()
        }
        fn to_stored(&self) -> String {
            self.0.clone()
        }
        fn from_stored(stored: String) -> Result<NewRecord, String> {
            Ok(NewRecord(stored))
        }
        fn version(&self) -> u8 {
            if self.0.contains(' ') { 2 } else { 1 }
        }
    }

    #[test]
    fn key_is_table_and_id_at_any_length() {
        for length in 0..2 * SHORT_KEY_BYTES {
            let part = "x".repeat(length);
            let key = OldRecord::key_of_text(&format_args!("{part}/{part}"));
            assert_eq!(key, Key::from(format!("thing/{part}/{part}")));
        }
    }

    #[test]
    fn older_release_refuses_only_newer_records() {
        let (plain, more) = (NewRecord("a".into()), NewRecord("a b".into()));
        assert_eq!(OldRecord::decode(&plain.encode()), Ok(OldRecord("a".into())));
        assert_eq!(OldRecord::decode(&more.encode()), Err(DecodeError::TooNew { table: "thing/", found: 2, known: 1 }));
        for record in [plain, more] {
            assert_eq!(NewRecord::decode(&record.encode()).as_ref(), Ok(&record));
        }
        assert_eq!(NewRecord::decode(&OldRecord("a".into()).encode()), Ok(NewRecord("a".into())));
    }
}
