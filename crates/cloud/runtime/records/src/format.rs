//! The format level that a stored value needs. `store_format::Guard` refuses commits above the cell's level.
//!
//! The tables here describe the earlier releases. Each release adds an entry, which never changes.

use coordinator::Operation;
use proto::release::Format;
use store::Record;

use crate::table_of;

/// The record and workflow versions that a release introduced.
struct Release {
    format: Format,
    /// The newest record version of each table in which it rose above 1.
    records: &'static [(&'static str, u8)],
    /// The newest version of each new or changed workflow.
    workflows: &'static [(&'static str, u32)],
}

/// Oldest first.
const RELEASES: &[Release] = &[
    Release {
        format: Format::V2,
        records: &[
            ("application-credential/", 3),
            ("image/", 3),
            ("net/", 2),
            ("port/", 2),
            ("router/", 2),
            ("srv/group/", 2),
            ("srv/server/", 3),
            ("subnet/", 3),
            ("user/", 2),
        ],
        workflows: &[
            ("node.drain", 1),
            ("node.fence", 1),
            ("port.attach", 1),
            ("port.detach", 1),
            ("server.boot", 4),
            ("server.change", 1),
            ("server.clear", 1),
            ("server.delete", 1),
            ("server.move", 1),
            ("server.power", 1),
            ("server.shelve", 1),
            ("server.snapshot", 1),
            ("volume.attach", 1),
            ("volume.backup", 1),
            ("volume.copy", 1),
            ("volume.delete", 1),
            ("volume.detach", 1),
            ("volume.extend", 1),
            ("volume.forget", 1),
            ("volume.move", 1),
            ("volume.restore", 1),
            ("volume.revert", 1),
            ("volume.upload", 1),
        ],
    },
    Release {
        format: Format::V3,
        records: &[("cell/", 2)],
        workflows: &[
            ("balancer.apply", 1),
            ("balancer.cleanup", 1),
            ("balancer.delete", 1),
            ("balancer.failover", 1),
            ("image.assemble", 1),
            ("server.backup", 1),
            ("server.snapshot_volumes", 1),
            ("volume.backup", 2),
            ("volume.migrate", 2),
            ("volume.move", 2),
            ("volume.reimage", 1),
            ("volume.restore", 2),
        ],
    },
    Release {
        format: Format::V4,
        records: &[],
        workflows: &[
            ("cell.rebalance", 1),
            ("server.boot", 5),
            ("server.erase", 1),
            ("server.place", 1),
            ("server.restore", 1),
            ("server.undelete", 1),
            ("trunk.add_subports", 1),
            ("trunk.remove_subports", 1),
            ("volume.erase", 1),
            ("volume.import", 1),
        ],
    },
];

/// The oldest format level at which `value` may be stored under `key`.
///
/// That is the level of the first release that has the record's version, its fields and enum values, and for an operation
/// its workflow.
pub fn required_format(key: &[u8], value: &[u8]) -> Format {
    let Some(table) = table_of(key) else { return Format::V2 };
    let Some((package, name)) = table.message else { return Format::V2 };
    let Some((version, message)) = value.split_first() else { return Format::V2 };
    let format =
        record_format(table.prefix, *version).max(proto::SCHEMA.required_format(&format!("{package}.{name}"), message));
    if table.prefix == Operation::TABLE
        && let Ok(operation) = Operation::decode(value)
    {
        return format.max(workflow_format(&operation.kind, operation.version));
    }
    format
}

fn record_format(table: &str, version: u8) -> Format {
    first_format(|release| {
        version <= 1 || release.records.iter().any(|(prefix, newest)| *prefix == table && version <= *newest)
    })
}

fn workflow_format(kind: &str, version: u32) -> Format {
    first_format(|release| release.workflows.iter().any(|(known, newest)| *known == kind && version <= *newest))
}

fn first_format(supports: impl Fn(&Release) -> bool) -> Format {
    RELEASES.iter().find(|release| supports(release)).map_or(Format::CURRENT, |release| release.format)
}

#[cfg(test)]
mod tests {
    use store_format::Mark;

    use super::*;

    #[test]
    fn version_or_field_needs_the_format_that_added_it() {
        let server = servers::Server::key_of_text(&"id");
        assert_eq!(required_format(server.as_bytes(), &[3]), Format::V2);
        assert_eq!(required_format(server.as_bytes(), &[4]), Format::CURRENT);
        // The fields `state` and `format`.
        assert_eq!(required_format(Mark::KEY.as_bytes(), &[1, 0x08, 2]), Format::V2);
        assert_eq!(required_format(Mark::KEY.as_bytes(), &[1, 0x08, 2, 0x28, 3]), Format::V3);
        assert_eq!(required_format(Mark::KEY.as_bytes(), &[2]), Format::V3);
        assert_eq!(required_format(b"w/busy/id", &[9; 16]), Format::V2);
    }

    #[test]
    fn workflow_needs_the_format_that_added_it() {
        assert_eq!(workflow_format("server.boot", 4), Format::V2);
        assert_eq!(workflow_format("server.boot", 5), Format::V4);
        let backups = [1, 2, 3].map(|version| workflow_format("volume.backup", version));
        assert_eq!(backups, [Format::V2, Format::V3, Format::CURRENT]);
        assert_eq!(workflow_format("server.teleport", 1), Format::CURRENT);
    }

    #[test]
    fn versions_of_releases_name_tables() {
        assert_eq!(RELEASES.last().map(|release| release.format), Some(Format::PREVIOUS));
        for (prefix, version) in RELEASES.iter().flat_map(|release| release.records) {
            assert!(table_of(prefix.as_bytes()).is_some_and(|table| table.version >= *version), "{prefix}");
        }
    }
}
