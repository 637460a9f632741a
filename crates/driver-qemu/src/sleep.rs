//! A guest whose memory is on the disk, and which goes on from there.
//!
//! The file `memory` is there, whole, from before the guest's process ends until the next one has read it. It becomes `memory.read` before
//! the guest goes on: what is in it is out of date as soon as the guest has written to a disk.

use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use driver::{DriverError, GuestId, Power};
use serde_json::{Value, json};

use crate::arrive::INCOMING;
use crate::guests::Guests;
use crate::layout::{GuestDir, failed, forget, rename_synced};
use crate::migration::is_under_way;
use crate::monitor::CommandError;
use crate::plug::unsure;
use crate::running::{COMMAND, Running};

const MEMORY: &str = "memory";
const READ: &str = "memory.read";
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// Whether the guest's next process has to read its memory.
pub(crate) fn is_asleep(dir: &GuestDir) -> bool {
    dir.join(MEMORY).exists()
}

/// Drops the memory of a guest that does not run; `whole`: also if it could go on from there.
pub(crate) fn forget_memory(dir: &GuestDir, whole: bool) -> Result<(), DriverError> {
    forget(&dir.join(READ))?;
    if whole { forget(&dir.join(MEMORY)) } else { Ok(()) }
}

impl Guests {
    pub(crate) async fn suspend(self: &Arc<Self>, guest: GuestId) -> Result<(), DriverError> {
        let dir = self.layout.guest(guest);
        let Some(running) = self.look(guest).await? else {
            return if is_asleep(&dir) { Ok(()) } else { Err(DriverError::Refused("the guest does not run".into())) };
        };
        if !is_asleep(&dir) {
            let size = running.tell("query-memory-size-summary", Value::Null).await;
            let size = size.map_err(|error| unsure("cannot suspend the guest", error))?;
            let _space = self.reserve("the server's memory", size["base-memory"].as_u64().unwrap_or(0))?;
            let written = self.write_memory(&dir, &running).await;
            if written.is_err() {
                forget(&dir.join(MEMORY).with_extension("new"))?;
                let _is_looked_at_next = running.stand(Power::Running).await;
            }
            written?;
        }
        running.stop(None).await
    }

    async fn write_memory(&self, dir: &GuestDir, running: &Running) -> Result<(), DriverError> {
        let cannot = |error| unsure("cannot suspend the guest", error);
        let unwritten = |error: std::io::Error| failed("cannot write the guest's memory", &error);
        // An earlier agent may have begun, or even have come to the end.
        running.tell("migrate_cancel", Value::Null).await.map_err(cannot)?;
        running.migrated().await.map_err(cannot)?;
        running.stand(Power::Paused).await.map_err(cannot)?;
        let fresh = dir.join(MEMORY).with_extension("new");
        let file = File::create(&fresh).map_err(unwritten)?;
        running.migrate_by("migrate", file.try_clone().map_err(unwritten)?).await.map_err(cannot)?;
        let told = running.migrated().await.map_err(cannot)?;
        if told["status"] != "completed" {
            let why = told["error-desc"].as_str().unwrap_or("QEMU does not say why");
            return Err(DriverError::Refused(format!("cannot write the guest's memory: {why}")));
        }
        crate::layout::off_thread("keep a guest's memory", move || {
            file.sync_all().map_err(|error| failed("cannot write the guest's memory", &error))
        })
        .await?;
        rename_synced(&fresh, &dir.join(MEMORY)).map_err(unwritten)
    }

    /// Lets a guest go on from its memory, if its process was started for that.
    pub(crate) async fn wake(&self, guest: GuestId, running: &Running) -> Result<(), DriverError> {
        let dir = self.layout.guest(guest);
        let cannot = |error| match error {
            CommandError::Gone => DriverError::Refused("QEMU cannot read the guest's memory: reboot the server".into()),
            CommandError::Refused(_) | CommandError::Silent => unsure("cannot resume the guest", error),
        };
        let unread = |error: std::io::Error| failed("cannot read the guest's memory", &error);
        if is_asleep(&dir) {
            if running.tell("query-migrate", Value::Null).await.map_err(cannot)?["status"].is_null() {
                running
                    .migrate_by("migrate-incoming", File::open(dir.join(MEMORY)).map_err(unread)?)
                    .await
                    .map_err(cannot)?;
            }
            while running.tell("query-status", Value::Null).await.map_err(cannot)?["status"] == INCOMING {
                self.world.sleep(LOOK_AGAIN).await;
            }
            self.confirm_all(guest, running).await?;
            rename_synced(&dir.join(MEMORY), &dir.join(READ)).map_err(unread)?;
        }
        if dir.join(READ).exists() {
            running.stand(Power::Running).await.map_err(cannot)?;
            forget(&dir.join(READ))?;
        }
        Ok(())
    }
}

impl Running {
    /// Begins to write the guest's memory to a file, or to read it from there.
    async fn migrate_by(&self, command: &'static str, file: File) -> Result<(), CommandError> {
        self.set_for_migration(&[], json!({"tls-creds": ""})).await?;
        self.monitor.send("getfd", json!({"fdname": MEMORY}), Some(file.into()), COMMAND).await?;
        self.tell(command, json!({"uri": format!("fd:{MEMORY}")})).await.map(drop)
    }

    /// What QEMU says of the last migration, once that has ended.
    async fn migrated(&self) -> Result<Value, CommandError> {
        loop {
            let told = self.tell("query-migrate", Value::Null).await?;
            if !is_under_way(&told["status"]) {
                return Ok(told);
            }
            self.world.sleep(LOOK_AGAIN).await;
        }
    }
}
