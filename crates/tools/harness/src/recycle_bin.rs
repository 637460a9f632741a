//! Empties the recycle bin, for tests that expect deleted data to be erased.

use std::time::Duration;

use serde_json::{Value, json};

use crate::wait::until;

const EMPTY_WITHIN: Duration = Duration::from_secs(120);
/// The operator command that releases every entry.
pub(crate) const PURGE_ALL: [&str; 4] = ["bin", "purge", "--all", "--yes"];

/// Purges through `operator` until the nodes have erased every retained disk.
pub(crate) fn purge(operator: impl Fn(&[&str]) -> Result<Value, String>) {
    until("the recycle bin is empty", EMPTY_WITHIN, || {
        operator(&PURGE_ALL)?;
        let listed = operator(&["bin", "list"])?;
        if listed["entries"] == json!([]) { Ok(()) } else { Err(listed.to_string()) }
    });
}
