//! Checks at compile time that the registry of resource kinds has every table that projects own.

use importer::registry::KINDS;
use store::Table;
use store::tally::OwnerKind;

use crate::CRATES;

// Constant functions have no iterators, so these loops consume slices.
const _: () = {
    let mut crates = CRATES;
    while let [tables, later @ ..] = crates {
        let mut tables = *tables;
        while let [table, rest @ ..] = tables {
            // The message is the table's prefix. Declare its kind in `importer::registry`.
            assert!(!has_resources(table) || is_registered(table.prefix), "{}", table.prefix);
            tables = rest;
        }
        crates = later;
    }
};

/// Whether projects own its records, and can delete them. Histories are no resources.
const fn has_resources(table: &Table) -> bool {
    matches!(table.limit.owner(), Some(owner) if matches!(owner.kind, OwnerKind::Project))
        && table.limit.free_bytes().is_some()
}

const fn is_registered(prefix: &str) -> bool {
    let mut kinds = KINDS;
    while let [kind, later @ ..] = kinds {
        let mut tables = kind.tables;
        while let [table, rest @ ..] = tables {
            // The only comparison of strings that is constant. Prefixes are in lower case.
            if table.eq_ignore_ascii_case(prefix) {
                return true;
            }
            tables = rest;
        }
        kinds = later;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_bills_the_kinds_that_declare_it() {
        for declared in KINDS {
            assert_eq!(usage::is_billed(declared.tables[0]), declared.is_billed, "{}", declared.kind);
        }
    }
}
