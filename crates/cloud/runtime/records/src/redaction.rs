//! Redaction of the store's keys and values, as their tables declare it.

use redact::{Redactor, TableClass};
use store::Redaction;

use crate::table_of;

/// Redacts records, and the recordings that contain them.
pub static REDACTOR: Redactor = Redactor::with_tables(&proto::SCHEMA, table_class);

/// The prefixes of each crate's keys that hold only a mark or an id.
pub(crate) const CLAIMS: &[&[&str]] = &[
    coordinator::CLAIMS,
    images::CLAIMS,
    networks::CLAIMS,
    nodes::CLAIMS,
    placement::CLAIMS,
    servers::CLAIMS,
    volumes::CLAIMS,
];

/// The class of `key`. `None` for most counters, and for a key without a class: its value is secret.
pub fn table_class(key: &[u8]) -> Option<TableClass> {
    if let Some(table) = table_of(key) {
        return Some(match (table.redaction?, table.message) {
            (Redaction::Included, Some((package, name))) => TableClass::Records { package, name },
            (Redaction::Included, None) => TableClass::Claims,
            (Redaction::Withheld, _) => TableClass::Withheld(table.prefix),
        });
    }
    // The counters of repeatable requests are withheld like their records.
    if key.starts_with(idempotency::COUNTERS.as_bytes()) {
        return Some(TableClass::Withheld(idempotency::COUNTERS));
    }
    CLAIMS.iter().copied().flatten().any(|prefix| key.starts_with(prefix.as_bytes())).then_some(TableClass::Claims)
}
