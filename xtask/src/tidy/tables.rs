//! The crate `records` must list the tables of every crate: events, audits and permissions are derived from that list.

use super::sources::Sources;

/// The file with the list.
const LIST: &str = "crates/cloud/runtime/records/src/lib.rs";

pub(super) fn check(sources: &Sources) -> Vec<String> {
    let Some(list) = sources.get(LIST) else {
        return vec![format!("{LIST} is missing, so the list of tables cannot be checked")];
    };
    let declaring = sources.rust().filter(|file| file.text.lines().any(|line| line.starts_with("store::tables!")));
    let unlisted = declaring.filter_map(|file| {
        let name = file.crate_folder().replace('-', "_");
        let is_listed = list.text.contains(&format!("    {name}::TABLES,"));
        (!is_listed).then(|| format!("{LIST}: the tables of {name} are missing"))
    });
    unlisted.collect()
}
