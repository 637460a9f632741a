//! Every table has a class, and bundles read only tables that may leave the cell.

use redact::TableClass;

use super::INVENTORY;
use super::related::BY_ID;

#[test]
fn every_table_is_classified_with_its_message() {
    for table in records::tables() {
        let class = redact::table_class(format!("{}id", table.prefix).as_bytes());
        let message = table.message.map(|(package, name)| format!("{package}.{name}"));
        match class {
            Some(TableClass::Records(name)) => assert_eq!(Some(name), message.as_deref(), "{}", table.prefix),
            Some(TableClass::Claims) => assert_eq!(message, None, "{}", table.prefix),
            Some(TableClass::Withheld) => {}
            None => panic!("add the table {} to tables.rs in the crate redact", table.prefix),
        }
    }
}

#[test]
fn collected_tables_exist_and_are_not_withheld() {
    for prefix in BY_ID.into_iter().chain(INVENTORY).filter(|prefix| *prefix != "p/used/") {
        assert!(records::tables().any(|table| table.prefix == prefix), "{prefix}");
        assert!(matches!(redact::table_class(prefix.as_bytes()), Some(TableClass::Records(_))), "{prefix}");
    }
}
