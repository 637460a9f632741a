//! The record of a request that has happened.
//!
//! Written by the transaction that carries out the request, and completed by the one that stores its answer. Once
//! expired ([`crate::RETENTION`]), it is removed by the commit that stores a later request's answer.

use bytes::Bytes;
use proto::once::state::v1 as stored;
use store::{About, AuditClass, Key, OwnerField, OwnerKind, Record, RecordLimit, Redaction, Revision, Txn, WrittenBy};
use world::Wall;

/// The unit of charges.
const CHARGED_BYTES: usize = 1024;

/// The prefix of the records' keys.
pub(crate) const TABLE: &str = "once/kept/";

/// A request that has happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdempotencyRecord {
    /// Its id: the text of its [`crate::Name`].
    pub name: String,
    /// A digest of the request.
    pub digest: Bytes,
    /// When it arrived.
    pub at: Wall,
    /// The random token of the attempt that succeeded.
    pub token: Bytes,
    /// The keys of the records that it created.
    pub created: Vec<String>,
    /// The request's id.
    pub request_id: String,
    /// The encrypted answer; empty: there is none yet, its process ended, or it was too large.
    pub answer: Bytes,
    /// The charge on its owner's account, in KiB.
    pub charge: u64,
}

impl IdempotencyRecord {
    /// Creates it with `txn`, and charges the `account` of its owner for its size, up to `limit`.
    pub(crate) fn create(&mut self, account: Key, limit: u64, txn: &mut Txn) {
        let charge = self.update_charge();
        txn.create(self.key(), self.encode()).add(account, charge, Some(limit));
    }

    /// Replaces the version that was written at `before` with `txn`, and charges the `account` for its growth. No limit
    /// applies: a committed request must be recorded, so the next request is refused instead.
    pub(crate) fn replace(&mut self, before: Revision, account: Key, txn: &mut Txn) {
        let more = self.update_charge();
        txn.replace(self.key(), before, self.encode());
        if more != 0 {
            txn.add(account, more, None);
        }
    }

    /// Updates the charge to its present size; returns the difference.
    fn update_charge(&mut self) -> i64 {
        let charge = self.encode().len().div_ceil(CHARGED_BYTES) as u64;
        let before = std::mem::replace(&mut self.charge, charge);
        charge.cast_signed() - before.cast_signed()
    }
}

impl Record for IdempotencyRecord {
    const TABLE: &'static str = TABLE;
    const ABOUT: About<IdempotencyRecord> = About::new(
        "repeatable request",
        WrittenBy::Both,
        RecordLimit::Counter { setting: "limits.idempotency_kib", owner: OwnerField::in_key(OwnerKind::Project, 0) },
    )
    .with_redaction(Redaction::Withheld)
    .with_audit_class(AuditClass::Bookkeeping);
    type Stored = stored::IdempotencyRecord;
    type Id = crate::Name;

    fn id(&self) -> String {
        self.name.clone()
    }

    fn to_stored(&self) -> stored::IdempotencyRecord {
        let IdempotencyRecord { name: _, digest, at, token, created, request_id, answer, charge } = self.clone();
        stored::IdempotencyRecord { digest, at_us: at.as_micros(), token, created, request_id, answer, charge }
    }

    fn from_stored(stored: stored::IdempotencyRecord) -> Result<IdempotencyRecord, String> {
        let stored::IdempotencyRecord { digest, at_us, token, created, request_id, answer, charge } = stored;
        let at = Wall::from_micros(at_us);
        // The name is only in the key.
        Ok(IdempotencyRecord {
            name: String::new(),
            digest,
            at,
            token,
            created,
            request_id,
            answer,
            charge: charge.max(1),
        })
    }
}
