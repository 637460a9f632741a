//! Everything that a cell stores: the tables of all crates, and the indexes that a view of the whole cell needs.
//!
//! Each record declares its table's metadata ([`store::Record::ABOUT`]); this crate collects it, so that [`limits`],
//! [`events`], the [`audit`] and etcd permissions cover every table. Tidy checks that no crate with tables is missing.

pub mod audit;
pub mod collector;
pub mod events;
mod format;
#[cfg(test)]
mod limit_tests;
pub mod limits;
mod ownership;
mod redaction;
pub mod saved_secrets;
#[cfg(test)]
mod unreadable_tests;

use std::sync::LazyLock;

use store::{Index, Prefixes, Table, WrittenBy};

pub use format::required_format;
pub use redaction::{REDACTOR, table_class};

/// The tables of each crate.
const CRATES: &[&[Table]] = &[
    audit_archive::TABLES,
    audit_log::TABLES,
    backup_schedule::TABLES,
    balancer_workflows::TABLES,
    balancers::TABLES,
    config::TABLES,
    coordinator::TABLES,
    identity::TABLES,
    identity::record::NAMES,
    images::TABLES,
    images::TOMBSTONES,
    importer::TABLES,
    importer::journal::RUN_KEYS,
    key_manager::TABLES,
    keypairs::TABLES,
    members::TABLES,
    networks::TABLES,
    nodes::TABLES,
    idempotency::TABLES,
    placement::TABLES,
    recycle_bin::TABLES,
    secrets::TABLES,
    servers::TABLES,
    store_format::TABLES,
    undo::TABLES,
    upgrade::TABLES,
    usage::TABLES,
    volumes::TABLES,
];

/// All tables of a cell.
pub fn tables() -> impl Iterator<Item = &'static Table> {
    CRATES.iter().copied().flatten()
}

/// The prefixes of all tables and claims, and of the counters that each project has.
pub fn list_prefixes() -> impl Iterator<Item = &'static str> {
    let claims = redaction::CLAIMS.iter().copied().flatten().copied();
    let counters = [collector::rules::NETWORK_COUNTERS, collector::rules::QUOTA_COUNTERS];
    tables().map(|table| table.prefix).chain(claims).chain(counters)
}

/// The table that a key belongs to; other keys are counters and claims.
pub fn table_of(key: &[u8]) -> Option<&'static Table> {
    static BY_PREFIX: LazyLock<Prefixes<&'static Table>> =
        LazyLock::new(|| tables().map(|table| (table.prefix, table)).collect());
    BY_PREFIX.find(key).copied()
}

/// The sorted key prefixes that only processes of one kind write.
pub fn written_only_by(writer: WrittenBy) -> Vec<&'static str> {
    let mut prefixes: Vec<_> = tables().filter(|table| table.written_by == writer).map(|table| table.prefix).collect();
    prefixes.sort_unstable();
    prefixes
}

/// The indexes of a view of the whole cell.
pub fn indexes() -> Vec<Index> {
    let all = [
        identity::indexes(),
        images::indexes(),
        networks::indexes(),
        placement::indexes(),
        candidates::indexes(),
        servers::indexes(),
        idempotency::indexes(),
        volumes::indexes(),
        backup_schedule::indexes(),
        balancers::indexes(),
        balancer_workflows::indexes(),
        key_manager::indexes(),
        importer::journal::indexes(),
        recycle_bin::indexes(),
        undo::indexes(),
    ];
    all.into_iter()
        .flatten()
        .chain([index_host_settings(), saved_secrets::index(), Index::of_unreadable(table_of)])
        .collect()
}

/// The index [`members::host::BY_SECRETS_KEY`]. It is built here because `members` is in a layer below `secrets`.
fn index_host_settings() -> Index {
    Index::of::<members::host::Host>(members::host::BY_SECRETS_KEY, |host, terms| {
        terms.extend(host.settings.as_ref().map(|saved| secrets::key_id(&saved.encrypted)));
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_prefixes_do_not_overlap() {
        let all: Vec<&str> = tables().map(|table| table.prefix).collect();
        for one in &all {
            assert!(one.ends_with('/'), "{one}");
            let same = all.iter().filter(|other| other.starts_with(one)).count();
            assert_eq!(table_of(format!("{one}id").as_bytes()).map(|table| table.prefix), Some(*one));
            assert_eq!(same, 1, "{one} is a prefix of {same} tables");
        }
    }

    #[test]
    fn only_api_processes_write_secrets_and_grants() {
        let own = written_only_by(WrittenBy::Api);
        for table in ["user/", "grant/", "application-credential/", "user-name/"] {
            assert!(own.contains(&table), "{table}");
        }
        assert!(written_only_by(WrittenBy::Cell).contains(&"w/journal/"));
    }
}
