//! The declared limits agree with the configuration keys, the stored messages and the manual.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use config::keys;
use store::limit::OwnerLocation;
use store::{OwnerKind, RecordLimit, Table};

use crate::tables;

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../..")
}

/// The type and name of a field of a message in `source`.
fn field<'a>(source: &'a str, message: &str, number: u64) -> (&'a str, &'a str) {
    let (_, body) = source.split_once(&format!("\nmessage {message} {{")).expect(message);
    let mut lines = body.lines().take_while(|line| *line != "}");
    let declared = lines.find_map(|line| line.split([';', '[']).next()?.trim().strip_suffix(&format!(" = {number}")));
    declared.and_then(|declared| declared.split_once(' ')).expect(message)
}

#[test]
fn owner_fields_are_the_ids_of_owners() {
    for table in tables() {
        let (Some(owner), Some((package, mut message))) = (table.limit.owner(), table.message) else { continue };
        let OwnerLocation::Field(path) = owner.location else { continue };
        let files = std::fs::read_dir(repository().join("proto").join(package.replace('.', "/"))).unwrap();
        let source: String = files.map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap()).collect();
        let mut name = "";
        for number in path {
            (message, name) = field(&source, message, *number);
        }
        let expected: &[&str] = match owner.kind {
            OwnerKind::Project => &["project", "owner"],
            OwnerKind::User => &["user", "user_id", "trustor_id"],
            OwnerKind::Domain => &["domain_id"],
        };
        assert!(message == "string" && expected.contains(&name), "{}: {message} {name}", table.name);
    }
}

/// The row of a table that tenants can fill.
fn row(table: &Table) -> Option<String> {
    let per = table.limit.owner().map_or("", |owner| match owner.kind {
        OwnerKind::Project => "project",
        OwnerKind::User => "user",
        OwnerKind::Domain => "domain",
    });
    let default = table.limit.setting().map(|setting| {
        let spec = keys::find(setting).expect(setting);
        assert!(matches!(spec.kind, config::ValueKind::Integer { .. }), "{setting}");
        spec.kind.write(&spec.default())
    });
    let default = default.unwrap_or_default();
    let limit = match table.limit {
        RecordLimit::Operators => return None,
        RecordLimit::Parent(text) => text.to_owned(),
        RecordLimit::Quota { name, .. } => format!("quota: {name}"),
        RecordLimit::Bytes(_) => "size only".to_owned(),
        RecordLimit::Count { has_quota: Some(_), .. } => format!("{default} per {per}, unless its quota is set"),
        RecordLimit::Count { has_quota: None, .. } | RecordLimit::Owners { .. } => format!("{default} per {per}"),
        RecordLimit::Expiring { .. } => format!("{default} per {per}, until they expire"),
        RecordLimit::Counter { .. } => format!("{default} KiB per {per}, until they expire"),
        RecordLimit::History { .. } | RecordLimit::Pruned { .. } => format!("the newest {default}"),
    };
    let setting = table.limit.setting().map(|setting| format!("`{setting}`")).unwrap_or_default();
    let size = match table.limit.free_bytes() {
        None => String::new(),
        Some(0) => per.to_owned(),
        Some(free) => format!("{per}, above {free} bytes"),
    };
    Some(format!("| {} | {limit} | {setting} | {size} |", table.name))
}

/// `MAINSTAY_UPDATE_DOCS=1` rewrites the table.
#[test]
fn manual_lists_the_declared_limits() {
    const HEAD: &str = "| record | limit | key | size counts against |\n| --- | --- | --- | --- |\n";
    let rows: std::collections::BTreeMap<String, String> =
        tables().filter_map(row).map(|row| (row.to_lowercase(), row)).collect();
    let mut expected = String::new();
    rows.values().for_each(|row| writeln!(expected, "{row}").unwrap());

    let path = repository().join("docs/reference/limits.md");
    let page = std::fs::read_to_string(&path).unwrap();
    let (before, rest) = page.split_once(HEAD).expect("the page has the table of records");
    let (listed, after) = rest.split_at(rest.find("\n\n").expect("text follows the table") + 1);
    if std::env::var_os("MAINSTAY_UPDATE_DOCS").is_some() {
        std::fs::write(&path, format!("{before}{HEAD}{expected}{after}")).unwrap();
    } else {
        assert!(
            listed == expected,
            "docs/reference/limits.md must have these rows; MAINSTAY_UPDATE_DOCS=1 writes them:\n{expected}"
        );
    }
    for spec in keys::TABLE.iter().filter(|spec| spec.name.starts_with("limits.")) {
        assert!(format!("{before}{expected}{after}").contains(&format!("`{}`", spec.name)), "{}", spec.name);
    }
}
