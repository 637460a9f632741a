//! The keys of the store that each role may change. etcd and the embedded store's service enforce the same rights.
//!
//! Each table declares its writers. So an API process cannot change journals or configuration, and a coordinator cannot
//! change users, their roles or the keys that verify tokens.

use pki::Role;
use records::written_only_by;
use store::{Key, KeyRange, Record, WrittenBy};
use store_remote::WriteRule;

/// The key ranges that a process of `role` may change.
pub fn ranges(role: Role) -> Vec<KeyRange> {
    match role {
        Role::Control => vec![KeyRange::all()],
        Role::Api => all_but(&written_only_by(WrittenBy::Cell)),
        Role::Coordinator => all_but(&written_only_by(WrittenBy::Api)),
        Role::Scheduler | Role::Store | Role::Liveness | Role::Names | Role::Agent | Role::Operator => Vec::new(),
    }
}

/// The rule of the embedded store's service.
pub fn for_embedded_store() -> WriteRule {
    let mut rights = Role::ALL.map(|role| (role, ranges(role)));
    for (_, ranges) in rights.iter_mut().filter(|(role, _)| *role == Role::Api) {
        // On this store an API process may serve `--join-listen`.
        let joining = [members::JoinToken::TABLE, members::Member::TABLE];
        ranges.extend(joining.map(|table| KeyRange::prefix(table.as_bytes())));
    }
    Box::new(move |caller, key| rights.iter().any(|(role, ranges)| *role == caller && contains(ranges, key)))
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
    use identity::record::{Epoch, TokenKey, TokenKeySet};

    use super::*;

    fn writes(role: Role, key: &str) -> bool {
        contains(&ranges(role), &Key::from(key))
    }

    #[test]
    fn rights_exclude_only_the_tables_of_other_roles() {
        let writers = |key: &str| [Role::Api, Role::Coordinator].map(|role| writes(role, key));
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
    fn coordinators_cannot_write_token_keys() {
        for table in [Epoch::TABLE, TokenKey::TABLE, TokenKeySet::TABLE] {
            assert!(!writes(Role::Coordinator, table), "{table}");
        }
    }
}
