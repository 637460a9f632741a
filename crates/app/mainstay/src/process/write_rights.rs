//! The keys of the store that each role may change. etcd and the embedded store's service enforce the same rights.
//!
//! Each table declares its writers. So an API process cannot change journals or configuration, and a coordinator cannot
//! change users, their roles or the keys that verify tokens.

use std::sync::Arc;

use config::Settings;
use identity::record::{Epoch, TokenKey, TokenKeySet};
use pki::Role;
use proto::release::Format;
use records::written_only_by;
use store::{Key, KeyRange, Record, WrittenBy};
use store_remote::WriteRule;

/// Tables of API processes that coordinators write too at format 2: an API process of release 0.1.0
/// cannot rotate token keys for them.
const TOKEN_KEY_TABLES: [&str; 3] = [Epoch::TABLE, TokenKey::TABLE, TokenKeySet::TABLE];

/// The key ranges that a process of `role` may change in a cell of this format level.
pub fn ranges(role: Role, format: Format) -> Vec<KeyRange> {
    match role {
        Role::Control => vec![KeyRange::all()],
        Role::Api => all_but(&written_only_by(WrittenBy::Cell)),
        Role::Coordinator => {
            let mut denied = written_only_by(WrittenBy::Api);
            denied.retain(|table| format >= Format::V3 || !TOKEN_KEY_TABLES.contains(table));
            all_but(&denied)
        }
        Role::Scheduler | Role::Store | Role::Liveness | Role::Names | Role::Agent | Role::Operator => Vec::new(),
    }
}

/// The rule of the embedded store's service. It applies from format 3 on, since release 0.1.0 had none.
pub fn for_embedded_store(settings: &Arc<Settings>) -> WriteRule {
    let mut rights = Role::ALL.map(|role| (role, ranges(role, Format::CURRENT)));
    for (_, ranges) in rights.iter_mut().filter(|(role, _)| *role == Role::Api) {
        // On this store an API process may serve `--join-listen`.
        let joining = [members::JoinToken::TABLE, members::Member::TABLE];
        ranges.extend(joining.map(|table| KeyRange::prefix(table.as_bytes())));
    }
    let settings = Arc::clone(settings);
    Box::new(move |caller, key| {
        settings.format() < Format::V3 || rights.iter().any(|(role, ranges)| *role == caller && contains(ranges, key))
    })
}

fn contains(ranges: &[KeyRange], key: &Key) -> bool {
    ranges.iter().any(|range| range.contains(key))
}

/// The ranges of all keys that have none of these prefixes. The prefixes must be sorted and must not overlap.
fn all_but(prefixes: &[&str]) -> Vec<KeyRange> {
    let mut rest = Vec::new();
    let mut start = KeyRange::all().start;
    for prefix in prefixes {
        let without = KeyRange::prefix(prefix.as_bytes());
        rest.push(KeyRange { start, end: Some(without.start) });
        match without.end {
            Some(end) => start = end,
            None => return rest,
        }
    }
    rest.push(KeyRange { start, end: None });
    rest
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writes(role: Role, format: Format, key: &str) -> bool {
        contains(&ranges(role, format), &Key::from(key))
    }

    #[test]
    fn rights_exclude_only_the_tables_of_other_roles() {
        let writers = |key: &str| [Role::Api, Role::Coordinator].map(|role| writes(role, Format::CURRENT, key));
        for (writer, expected) in [(WrittenBy::Api, [true, false]), (WrittenBy::Cell, [false, true])] {
            for table in written_only_by(writer) {
                assert_eq!([writers(table), writers(&format!("{table}~"))], [expected; 2], "{table}");
            }
        }
        for shared in ["a", "srv/server/1", "w/work/1", "w/busy/1", "p/claim/1", "port/1", "zzz"] {
            assert_eq!(writers(shared), [true, true], "{shared}");
        }
    }

    #[test]
    fn coordinators_lose_the_token_keys_with_the_upgrade() {
        for table in TOKEN_KEY_TABLES {
            let rights = [Format::V2, Format::CURRENT].map(|format| writes(Role::Coordinator, format, table));
            assert_eq!(rights, [true, false], "{table}");
        }
        assert!(!writes(Role::Coordinator, Format::V2, "user/1"));
    }
}
