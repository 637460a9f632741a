//! The format level that a stored value needs. `store_format::Guard` refuses commits above the cell's level.
//!
//! The tables here describe release 0.1.0. They change only when that release is no longer supported.

use coordinator::Operation;
use proto::release::Format;
use store::Record;

use crate::table_of;

/// The newest record version that release 0.1.0 reads, for each table in which that is not 1.
const PREVIOUS_VERSIONS: &[(&str, u8)] = &[
    ("application-credential/", 3),
    ("image/", 3),
    ("net/", 2),
    ("port/", 2),
    ("router/", 2),
    ("srv/group/", 2),
    ("srv/server/", 3),
    ("subnet/", 3),
    ("user/", 2),
];

/// The workflows of release 0.1.0, each with its newest version.
const PREVIOUS_WORKFLOWS: &[(&str, u32)] = &[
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
];

/// The oldest format level at which `value` may be stored under `key`.
///
/// A record needs the current level if it has a version, a field or an enum value that the previous release lacks, or if it is
/// an operation whose workflow that release cannot run.
pub fn required_format(key: &[u8], value: &[u8]) -> Format {
    let Some(table) = table_of(key) else { return Format::PREVIOUS };
    let (Some((package, name)), Some((version, message))) = (table.message, value.split_first()) else {
        return Format::PREVIOUS;
    };
    let is_new = *version > previous_version(table.prefix)
        || proto::format::needs_new_format(package, name, message)
        || (table.prefix == Operation::TABLE
            && Operation::decode(value).is_ok_and(|operation| is_new_workflow(&operation.kind, operation.version)));
    if is_new { Format::CURRENT } else { Format::PREVIOUS }
}

fn previous_version(table: &str) -> u8 {
    PREVIOUS_VERSIONS.iter().find(|(prefix, _)| *prefix == table).map_or(1, |(_, version)| *version)
}

fn is_new_workflow(kind: &str, version: u32) -> bool {
    !PREVIOUS_WORKFLOWS.iter().any(|(known, newest)| *known == kind && version <= *newest)
}

#[cfg(test)]
mod tests {
    use store_format::Mark;

    use super::*;

    #[test]
    fn new_version_or_field_needs_the_current_format() {
        let server = servers::Server::key_of(&"id");
        assert_eq!(required_format(server.as_bytes(), &[3]), Format::PREVIOUS);
        assert_eq!(required_format(server.as_bytes(), &[4]), Format::CURRENT);
        // The fields `state` and `format`.
        assert_eq!(required_format(Mark::KEY.as_bytes(), &[1, 0x08, 2]), Format::PREVIOUS);
        assert_eq!(required_format(Mark::KEY.as_bytes(), &[1, 0x08, 2, 0x28, 3]), Format::CURRENT);
        assert_eq!(required_format(b"w/busy/id", &[9; 16]), Format::PREVIOUS);
    }

    #[test]
    fn new_workflow_needs_the_current_format() {
        assert!(!is_new_workflow("server.boot", 4));
        assert!(is_new_workflow("server.boot", 5) && is_new_workflow("server.teleport", 1));
    }

    #[test]
    fn versions_of_the_previous_release_name_tables() {
        for (prefix, version) in PREVIOUS_VERSIONS {
            assert!(table_of(prefix.as_bytes()).is_some_and(|table| table.version >= *version), "{prefix}");
        }
    }
}
