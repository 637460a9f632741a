//! Every table has a class, and bundles read only tables that may leave the cell.

use redact::TableClass;

use super::INVENTORY;
use super::related::BY_ID;

#[test]
fn every_table_is_classified() {
    for table in records::tables() {
        let class = records::table_class(format!("{}id", table.prefix).as_bytes());
        assert!(class.is_some(), "the `ABOUT` of the table {} needs `with_redaction`", table.prefix);
    }
}

#[test]
fn collected_tables_exist_and_are_not_withheld() {
    for prefix in BY_ID.into_iter().chain(INVENTORY).filter(|prefix| *prefix != "p/used/") {
        assert!(records::tables().any(|table| table.prefix == prefix), "{prefix}");
        assert!(matches!(records::table_class(prefix.as_bytes()), Some(TableClass::Records { .. })), "{prefix}");
    }
}
