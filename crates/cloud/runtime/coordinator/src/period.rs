//! Signing periods, which tie a signature to the time of acceptance without a clock.
//!
//! A period begins with each write of one record, and is named by that revision. A signing key is certified for one
//! period, and the commit that accepts an operation requires the record to be unchanged. So every genuine operation was
//! created in the period of its key, and the store's revisions prove it for as long as the operation runs.
//!
//! Before the first period, keys have the period 0.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use proto::work::state::v1 as stored;
use store::{
    About, DecideError, DecodeError, Precondition, Reader, Record, RecordLimit, Redaction, Revision, View, WrittenBy,
};
use world::{Wall, World};

/// Earlier periods that the record lists. An operation older than all of them may have a key of any period.
const EARLIER_MAX: usize = 32;

/// The SHA-256 of a CA's certificate.
pub type AuthorityHash = [u8; 32];

/// The current signing period. The record is never removed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SigningPeriod {
    /// When it began.
    pub began: Wall,
    /// The latest earlier periods, oldest first.
    pub earlier: Vec<Revision>,
    /// The CAs that were retired when it began.
    pub retired_authorities: BTreeSet<AuthorityHash>,
}

impl SigningPeriod {
    const ID: &'static str = "cell";

    /// The record, with the revision that names the period.
    pub(crate) fn read(reader: &Reader<'_>) -> Result<Option<(SigningPeriod, Revision)>, DecodeError> {
        reader.get::<SigningPeriod>(SigningPeriod::ID)
    }

    /// The same, from the view's cache of decoded records.
    pub(crate) fn shared(reader: &Reader<'_>) -> Result<Option<(Arc<SigningPeriod>, Revision)>, DecodeError> {
        reader.shared::<SigningPeriod>(SigningPeriod::ID)
    }
}

impl Record for SigningPeriod {
    const TABLE: &'static str = "signing-period/";
    const ABOUT: About<SigningPeriod> =
        About::new("signing period", WrittenBy::Cell, RecordLimit::Operators).with_redaction(Redaction::Included);
    type Stored = stored::SigningPeriod;
    type Id = str;

    fn id(&self) -> String {
        SigningPeriod::ID.to_owned()
    }

    fn to_stored(&self) -> stored::SigningPeriod {
        stored::SigningPeriod {
            began_us: self.began.as_micros(),
            earlier: self.earlier.iter().map(|revision| revision.as_u64()).collect(),
            retired_authorities: self.retired_authorities.iter().map(|hash| Bytes::copy_from_slice(hash)).collect(),
        }
    }

    fn from_stored(stored: stored::SigningPeriod) -> Result<SigningPeriod, String> {
        let retired = stored.retired_authorities.iter().map(|hash| AuthorityHash::try_from(&hash[..]));
        Ok(SigningPeriod {
            began: Wall::from_micros(stored.began_us),
            earlier: stored.earlier.iter().copied().map(Revision::from_u64).collect(),
            retired_authorities: retired.collect::<Result<_, _>>().map_err(|error| error.to_string())?,
        })
    }
}

/// The current period, and the precondition that it has not ended.
pub fn current(reader: &Reader<'_>) -> (u64, Precondition) {
    let key = SigningPeriod::key_of(SigningPeriod::ID);
    match reader.entry(&key) {
        Some(entry) => (entry.modified.as_u64(), Precondition::RevisionIs(key, entry.modified)),
        None => (0, Precondition::Absent(key)),
    }
}

/// When the current period began, if there is one.
pub fn began(reader: &Reader<'_>) -> Option<Wall> {
    SigningPeriod::read(reader).ok().flatten().map(|(period, _)| period.began)
}

/// Begins a new period. From its commit on, new operations signed with earlier keys are refused.
pub async fn rotate(world: &World, view: &View) -> Result<(), DecideError> {
    begin(world, view, &BTreeSet::new()).await
}

/// The same, and refuses certificates of the `retired` CAs from then on.
pub(crate) async fn begin(world: &World, view: &View, retired: &BTreeSet<AuthorityHash>) -> Result<(), DecideError> {
    let begun = view.decide(|reader, txn| {
        // Replacing a damaged record loses only checks of older operations.
        reader.skip_unreadable();
        let previous = SigningPeriod::read(reader).ok().flatten();
        let mut next = previous.map_or_else(SigningPeriod::default, |(mut period, revision)| {
            period.earlier.push(revision);
            period
        });
        next.earlier.drain(..next.earlier.len().saturating_sub(EARLIER_MAX));
        next.retired_authorities.extend(retired);
        next.began = world.wall();
        txn.require(current(reader).1).put(next.key(), next.encode());
        Ok(())
    });
    begun.await.map(drop)
}
