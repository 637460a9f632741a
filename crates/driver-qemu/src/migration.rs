//! What QEMU is told wherever a guest's memory is written or read: to another node, or to a file.

use std::fs::File;

use driver::Power;
use serde_json::{Value, json};

use crate::monitor::CommandError;
use crate::running::{COMMAND, Running};
use crate::tls;

/// Those that any migration here may switch on. A process keeps them from the last one.
const CAPABILITIES: [&str; 4] = ["return-path", "pause-before-switchover", "auto-converge", "late-block-activate"];
/// QEMU's own limit is 128 MiB a second.
const BYTES_PER_SECOND_MAX: u64 = 1 << 40;

/// Whether a migration with this status has not come to its end.
pub(crate) fn is_under_way(status: &Value) -> bool {
    !matches!(status.as_str(), None | Some("none" | "completed" | "failed" | "cancelled"))
}

impl Running {
    /// Sets up the next migration, with exactly these capabilities.
    pub(crate) async fn set_for_migration(&self, on: &[&str], mut parameters: Value) -> Result<(), CommandError> {
        let all = CAPABILITIES.map(|name| json!({"capability": name, "state": on.contains(&name)}));
        self.tell("migrate-set-capabilities", json!({"capabilities": all})).await?;
        parameters["max-bandwidth"] = BYTES_PER_SECOND_MAX.into();
        self.tell("migrate-set-parameters", parameters).await.map(drop)
    }

    /// Gives QEMU the key in this directory, under `name`.
    pub(crate) async fn add_key(&self, name: &str, end: tls::End, keys: File) -> Result<(), CommandError> {
        let added = self.monitor.send("add-fd", json!({"opaque": name}), Some(keys.into()), COMMAND).await?;
        self.tell("object-add", tls::credentials(name, end, added["fd"].as_i64().unwrap_or(-1))).await.map(drop)
    }

    /// Takes it away again, if it is there.
    pub(crate) async fn drop_key(&self, name: &str) {
        let _may_not_be_there = self.tell("object-del", json!({"id": name})).await;
        let sets = self.tell("query-fdsets", Value::Null).await.unwrap_or_default();
        for set in sets.as_array().into_iter().flatten().filter(|set| set["fds"][0]["opaque"] == name) {
            let _goes_with_the_process = self.tell("remove-fd", json!({"fdset-id": set["fdset-id"]})).await;
        }
    }

    /// Lets a guest stand as told after a migration. One that is to be held runs for a moment: only that gives QEMU its disks back.
    pub(crate) async fn stand(&self, power: Power) -> Result<(), CommandError> {
        self.tell("cont", Value::Null).await?;
        if power == Power::Paused {
            self.tell("stop", Value::Null).await?;
        }
        Ok(())
    }
}
