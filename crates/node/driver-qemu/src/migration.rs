//! QMP commands shared by all transfers of a guest's memory, to another node or to a file.

use std::fs::File;

use driver::Power;
use serde_json::{Value, json};

use crate::monitor::CommandError;
use crate::running::{COMMAND_TIMEOUT, Running};
use crate::tls;

/// The capabilities that any migration here may enable. A process retains them from its previous migration.
const CAPABILITIES: [&str; 4] = ["return-path", "pause-before-switchover", "auto-converge", "late-block-activate"];
/// QEMU's default limit is 128 MiB per second.
const BYTES_PER_SECOND_MAX: u64 = 1 << 40;

/// Whether a migration with this status is still in progress.
pub(crate) fn is_in_progress(status: &Value) -> bool {
    !matches!(status.as_str(), None | Some("none" | "completed" | "failed" | "cancelled"))
}

impl Running {
    /// Sets up the next migration, with exactly these capabilities.
    pub(crate) async fn set_for_migration(&self, on: &[&str], mut parameters: Value) -> Result<(), CommandError> {
        let all = CAPABILITIES.map(|name| json!({"capability": name, "state": on.contains(&name)}));
        self.execute("migrate-set-capabilities", json!({"capabilities": all})).await?;
        parameters["max-bandwidth"] = BYTES_PER_SECOND_MAX.into();
        self.execute("migrate-set-parameters", parameters).await.map(drop)
    }

    /// Adds the key in this directory to QEMU as TLS credentials named `name`.
    pub(crate) async fn add_key(&self, name: &str, end: tls::End, keys: File) -> Result<(), CommandError> {
        let added = self.monitor.send("add-fd", json!({"opaque": name}), Some(keys.into()), COMMAND_TIMEOUT).await?;
        self.execute("object-add", tls::credentials(name, end, added["fd"].as_i64().unwrap_or(-1))).await.map(drop)
    }

    /// Removes those credentials, if present.
    pub(crate) async fn drop_key(&self, name: &str) {
        let _may_not_be_there = self.execute("object-del", json!({"id": name})).await;
        let sets = self.execute("query-fdsets", Value::Null).await.unwrap_or_default();
        for set in sets.as_array().into_iter().flatten().filter(|set| set["fds"][0]["opaque"] == name) {
            let _goes_with_the_process = self.execute("remove-fd", json!({"fdset-id": set["fdset-id"]})).await;
        }
    }

    /// Puts a guest into the target power state after a migration. A guest to be paused runs for a moment, because only
    /// that makes QEMU reactivate its disks.
    pub(crate) async fn restore_power(&self, power: Power) -> Result<(), CommandError> {
        self.execute("cont", Value::Null).await?;
        if power == Power::Paused {
            self.execute("stop", Value::Null).await?;
        }
        Ok(())
    }
}
