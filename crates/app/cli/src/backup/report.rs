//! Describes backups as text and as JSON: their contents, and the data that they lack.

use cell_backup::inventory::{self, Counts, Inventory};
use cell_backup::manifest::Snapshot;
use cell_backup::repository::Repository;
use cell_backup::text::{count, size, time};
use daemon::home::Home;
use serde_json::{Value, json};
use store_admin::copy::backup::Header;

/// The lines of one list in a text. JSON has all.
const LINES_MAX: usize = 30;

/// One line for each item, after `prefix`.
pub fn lines(prefix: &str, items: &[String]) -> String {
    let mut text: String = items.iter().take(LINES_MAX).map(|item| [prefix, item, "\n"].concat()).collect();
    if items.len() > LINES_MAX {
        text.push_str(&format!("{prefix}{} more, which --json lists\n", items.len() - LINES_MAX));
    }
    text
}

fn records(counts: &Counts) -> String {
    format!("{} entries, {} servers, {} operations in progress", counts.entries, counts.servers, counts.operations)
}

/// The origin and the size of a file of records.
pub fn heading(inventory: &Inventory) -> String {
    let Header { cell, revision, at, release, cell_format } = &inventory.header;
    format!(
        "a backup of the cell {cell}, generation {}, revision {revision}, made at {} by release {release} in format \
         {cell_format}\n{}\n",
        revision.generation(),
        api::time::iso_micro(*at),
        records(&inventory.counts)
    )
}

/// The data that a file of records lacks, apart from the keys and blobs that `home` has.
pub fn not_in_file(inventory: &Inventory, home: Option<&Home>) -> Vec<String> {
    let is_absent = |hash: images::Sha256| home.is_none_or(|home| !home.path(format!("images/blobs/{hash}")).exists());
    let contents = inventory.users_of(is_absent);
    let mut lacking = Vec::new();
    if home.is_none() {
        lacking.push("the keys of the cell (pki/), the unlock key, admin-password and operators' files".to_owned());
    }
    lacking.push("the audit log (audit/), from which usage is computed".to_owned());
    lacking.extend(inventory.counts.on_nodes());
    if !contents.is_empty() {
        lacking.push(format!("the content of {} (images/blobs/)", inventory::describe(&contents)));
    }
    for content in contents {
        let hashes: Vec<String> = content.blobs.iter().map(|blob| blob.hash.to_string()).collect();
        lacking.push(format!("  {}: {}", content.description, hashes.join(" ")));
    }
    lacking
}

/// Describes a file of records.
pub fn of_file(inventory: &Inventory, home: Option<&Home>) -> (String, Value) {
    let (Header { cell, revision, at, release, .. }, lacking) = (&inventory.header, not_in_file(inventory, home));
    let value = json!({
        "cell": cell,
        "created": time(at.as_micros()),
        "generation": revision.generation().as_u64(),
        "release": release,
        "records_only": true,
        "counts": inventory.counts,
        "not_included": lacking.iter().map(|line| line.trim()).collect::<Vec<_>>(),
    });
    (heading(inventory) + &lines("not included: ", &lacking), value)
}

/// Describes a snapshot.
pub fn of_snapshot(repository: &Repository, snapshot: &Snapshot) -> (String, Value) {
    let Snapshot { id, manifest } = snapshot;
    let (counts, lacking) = (&manifest.counts, manifest.not_included());
    let text = format!(
        "snapshot {id} of the cell {}, generation {}, made at {} on {} by release {}; {}\n\
         included: the records ({})\n\
         included: the audit log and usage, and the encrypted keys and settings of {}\n\
         included: the content of {} and {}, unless listed below\n{}",
        repository.cell_name(),
        manifest.generation(),
        time(manifest.created_us),
        manifest.host,
        manifest.release,
        size(manifest.size_bytes()),
        records(counts),
        manifest.host,
        count(counts.images, "image"),
        count(counts.volume_backups, "volume backup"),
        lines("not included: ", &lacking)
    );
    let value = json!({
        "snapshot": id,
        "cell": repository.cell_name(),
        "created": time(manifest.created_us),
        "generation": manifest.generation().as_u64(),
        "host": manifest.host,
        "release": manifest.release,
        "records_only": false,
        "size_bytes": manifest.size_bytes(),
        "counts": counts,
        "content_missing": !manifest.is_complete(),
        "not_included": lacking,
    });
    (text, value)
}
