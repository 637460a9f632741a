//! Hot-plug and hot-unplug of volumes through QMP.
//!
//! The state is read from QEMU each time and never cached, so a restarted agent continues where the previous one
//! stopped.
//!
//! A disk is removed when the guest OS releases it. QEMU cannot cancel an unplug request: a guest that was too busy to
//! handle it releases the disk later, at the latest when it restarts. [`crate::volumes`] plugs such a volume in again
//! if it should stay attached.

use std::collections::BTreeSet;
use std::fs::File;
use std::time::Duration;

use driver::{DriverError, Exporter};
use serde_json::{Value, json};
use tokio::sync::broadcast::error::RecvError;

use crate::drive::{Drive, Filters, KEY, Source};
use crate::monitor::CommandError;
use crate::qmp::Event;
use crate::running::{COMMAND_TIMEOUT, Running};
use crate::tls;

/// A guest that is still booting misses the unplug request, so it is repeated.
const UNPLUG_RETRY: Duration = Duration::from_secs(3);

/// The state of a volume in a guest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AttachState {
    /// The guest has no such disk.
    Detached,
    /// Attached, with this size in bytes.
    Attached(u64),
    /// Force-detached from its data, but the guest OS has not released the disk yet.
    ForceDetached,
}

/// The data of a volume, for a running QEMU.
pub(crate) enum VolumeData {
    /// In this file.
    File(File),
    /// In a pool, accessed with this key.
    Pool {
        /// Its location.
        source: Source,
        /// In base64.
        key: String,
    },
    /// On another node, exported over NBD; with the key directory.
    Nbd(Exporter, File),
}

/// The options of a volume attachment.
#[derive(Default)]
pub(crate) struct AttachOptions {
    /// Its key, if it is encrypted.
    pub(crate) secret: Option<String>,
    pub(crate) limits: Option<Value>,
    pub(crate) is_read_only: bool,
}

impl Running {
    pub(crate) async fn attach_state(&self, drive: Drive) -> Result<AttachState, DriverError> {
        let cannot = |error| qmp_error("cannot query the guest's disks", error);
        let disks = self.execute("query-block", Value::Null).await.map_err(cannot)?;
        let top = Value::from(drive.top());
        let is_it = |disk: &&Value| disk["inserted"]["node-name"] == top;
        let Some(disk) = disks.as_array().into_iter().flatten().find(is_it) else { return Ok(AttachState::Detached) };
        if self.nodes().await.map_err(cannot)?.contains(&drive.broken()) {
            return Ok(AttachState::ForceDetached);
        }
        Ok(AttachState::Attached(disk["inserted"]["image"]["virtual-size"].as_u64().unwrap_or(0)))
    }

    /// The PCI slots that are in use.
    pub(crate) async fn busy_slots(&self) -> Result<BTreeSet<u8>, DriverError> {
        fn collect(devices: &Value, busy: &mut BTreeSet<u8>) {
            for device in devices.as_array().into_iter().flatten() {
                busy.extend(device["slot"].as_u64().and_then(|slot| u8::try_from(slot).ok()));
                collect(&device["pci_bridge"]["devices"], busy);
            }
        }
        let found = self.execute("query-pci", Value::Null).await;
        let found = found.map_err(|error| qmp_error("cannot query the guest's PCI slots", error))?;
        let mut busy = BTreeSet::new();
        found.as_array().into_iter().flatten().for_each(|bus| collect(&bus["devices"], &mut busy));
        Ok(busy)
    }

    /// Opens the data of an unattached volume in QEMU. The guest does not see it yet.
    pub(crate) async fn open(&self, drive: Drive, data: VolumeData, options: AttachOptions) -> Result<(), DriverError> {
        let AttachOptions { secret, limits, is_read_only } = options;
        let filters = Filters { is_encrypted: secret.is_some(), is_limited: limits.is_some(), is_read_only };
        let opened = async {
            let source = match data {
                VolumeData::File(file) => {
                    let mark = json!({"opaque": drive.device()});
                    let set = self.monitor.send("add-fd", mark, Some(file.into()), COMMAND_TIMEOUT).await?;
                    Source::Set(set["fdset-id"].as_u64().unwrap_or(0))
                }
                VolumeData::Pool { source, key } => {
                    let secret = json!({"qom-type": "secret", "id": KEY, "format": "base64", "data": key});
                    match self.execute("object-add", secret).await {
                        // Another volume has already added it.
                        Err(CommandError::Refused(text)) if text.contains("duplicate") => {}
                        added => drop(added?),
                    }
                    source
                }
                VolumeData::Nbd(exporter, keys) => {
                    let mark = json!({"opaque": drive.device()});
                    let set = self.monitor.send("add-fd", mark, Some(keys.into()), COMMAND_TIMEOUT).await?;
                    let at = set["fd"].as_i64().unwrap_or(-1);
                    self.execute("object-add", tls::credentials(&drive.credentials(), tls::End::Client, at)).await?;
                    Source::Nbd(exporter)
                }
            };
            if let Some(secret) = secret {
                let secret = json!({"qom-type": "secret", "id": drive.secret(), "data": secret});
                self.execute("object-add", secret).await?;
            }
            if let Some(limits) = limits {
                self.execute("object-add", limits).await?;
            }
            for layer in drive.layers(&source, filters) {
                self.execute("blockdev-add", layer).await?;
            }
            Ok(())
        };
        opened.await.map_err(|error| qmp_error("cannot open the volume", error))
    }

    /// Plugs in a volume that QEMU has opened.
    pub(crate) async fn insert(&self, drive: Drive, address: &str) -> Result<(), DriverError> {
        let done = self.execute("device_add", drive.disk_arguments(address)).await;
        done.map(drop).map_err(|error| qmp_error("cannot plug in the volume", error))
    }

    /// The name and size of the top block node of an open volume.
    pub(crate) async fn size(&self, drive: Drive) -> Result<(String, u64), DriverError> {
        self.size_of(|_| drive.top()).await
    }

    /// The name and size of the block node from which an open volume is copied. An encrypted volume is copied as
    /// ciphertext.
    pub(crate) async fn stored(&self, drive: Drive) -> Result<(String, u64), DriverError> {
        let [_, clear, data, _] = drive.data();
        self.size_of(|names| if names.contains(&clear) { data } else { drive.top() }).await
    }

    async fn size_of(&self, which: impl FnOnce(&BTreeSet<String>) -> String) -> Result<(String, u64), DriverError> {
        let cannot = |error| qmp_error("cannot query the volume", error);
        let nodes = self.execute("query-named-block-nodes", json!({"flat": true})).await.map_err(cannot)?;
        let all = nodes.as_array().into_iter().flatten();
        let name = which(&all.clone().filter_map(|node| Some(node["node-name"].as_str()?.to_owned())).collect());
        let node = all.into_iter().find(|node| node["node-name"] == name.as_str());
        let bytes = node.and_then(|node| node["image"]["virtual-size"].as_u64());
        let bytes =
            bytes.ok_or_else(|| DriverError::Failed("the guest's QEMU does not have the volume open".into()))?;
        Ok((name, bytes))
    }

    /// Requests the guest OS to release a device, and waits. Returns whether it did.
    pub(crate) async fn hot_unplug(&self, device: &str, grace: Duration) -> Result<bool, DriverError> {
        let mut events = self.monitor.events();
        let deadline = self.world.now() + grace;
        loop {
            match self.execute("device_del", json!({"id": device})).await {
                Err(CommandError::Refused(text)) if text.contains("not found") => return Ok(true),
                // No guest can do that, so retrying is pointless.
                Err(CommandError::Refused(text)) if text.contains("does not support hotplugging") => return Ok(false),
                // An unplug is already pending.
                Ok(_) | Err(CommandError::Refused(_)) => {}
                // A guest that has ended has released everything.
                Err(CommandError::Gone) if self.ended(UNPLUG_RETRY).await.is_some() => return Ok(true),
                Err(error @ (CommandError::Gone | CommandError::TimedOut)) => {
                    return Err(qmp_error("cannot hot-unplug the device", error));
                }
            }
            let left = deadline.since(self.world.now());
            if left.is_zero() {
                return Ok(false);
            }
            let gone = async {
                loop {
                    match events.recv().await {
                        Ok(Event::Unplugged(name)) if device.ends_with(&name) => return,
                        Ok(Event::Shutdown(_)) | Err(RecvError::Lagged(_) | RecvError::Closed) => return,
                        Ok(Event::Unplugged(_) | Event::JobEnded(..) | Event::Changed | Event::Other(_)) => {}
                    }
                }
            };
            // The next iteration checks the result.
            let _asked_again = self.world.timeout(left.min(UNPLUG_RETRY), gone).await;
        }
    }

    /// Closes the data of a volume whose disk the guest no longer has.
    pub(crate) async fn close(&self, drive: Drive) -> Result<(), DriverError> {
        self.remove(drive, &drive.nodes()).await
    }

    /// Replaces the volume with a failing disk immediately, without the guest's cooperation, and closes the data.
    /// In-flight writes complete first.
    pub(crate) async fn force_detach(&self, drive: Drive) -> Result<(), DriverError> {
        let cannot = |error| qmp_error("cannot force-detach the volume", error);
        for layer in drive.broken_layers() {
            match self.execute("blockdev-add", layer).await {
                // It may already exist. If not, the next command fails.
                Ok(_) | Err(CommandError::Refused(_)) => {}
                Err(error @ (CommandError::Gone | CommandError::TimedOut)) => return Err(cannot(error)),
            }
        }
        // For an NBD volume, drop the connection without waiting, because the exporter may be unreachable. The disk
        // then stays in place and fails.
        let wait = json!({"instances": [{"type": "block-node", "node-name": drive.file()}]});
        if self.execute("yank", wait).await.is_ok() {
            let _may_not_hear = self.execute("device_del", json!({"id": drive.device()})).await;
            return Ok(());
        }
        let instead = json!({"options": [drive.top_over(&drive.broken())]});
        self.execute("blockdev-reopen", instead).await.map_err(cannot)?;
        self.remove(drive, &drive.data()).await?;
        // The guest OS may release it at any later time.
        let _may_not_hear = self.execute("device_del", json!({"id": drive.device()})).await;
        Ok(())
    }

    /// Makes QEMU detect the current size of an NBD volume, by reading from it.
    pub(crate) async fn refresh_size(&self, drive: Drive) -> Result<(), DriverError> {
        let line = json!({"command-line": format!("qemu-io {} \"read 0 512\"", drive.top())});
        let read = self.execute("human-monitor-command", line).await;
        read.map(drop).map_err(|error| qmp_error("cannot query the volume", error))
    }

    /// Resizes the guest's disk, less the LUKS header if it is encrypted.
    pub(crate) async fn resize(&self, drive: Drive, bytes: u64) -> Result<(), DriverError> {
        let nodes = self.execute("query-named-block-nodes", json!({"flat": true})).await;
        let nodes = nodes.map_err(|error| qmp_error("cannot extend the volume", error))?;
        let clear = nodes.as_array().into_iter().flatten().find(|node| node["node-name"] == drive.clear().as_str());
        let header = clear.and_then(|clear| clear["image"]["format-specific"]["data"]["payload-offset"].as_u64());
        let bytes = bytes - header.unwrap_or(0);
        let done = self.execute("block_resize", json!({"node-name": drive.top(), "size": bytes})).await;
        done.map(drop).map_err(|error| qmp_error("cannot extend the volume", error))
    }

    /// Removes those of these block nodes that exist, and the data's descriptor.
    async fn remove(&self, drive: Drive, nodes: &[String]) -> Result<(), DriverError> {
        let cannot = |error| qmp_error("cannot close the volume", error);
        for node in nodes {
            let _may_not_be_there = self.execute("blockdev-del", json!({"node-name": node})).await;
        }
        for object in [drive.group(), drive.credentials(), drive.secret()] {
            let _may_not_be_there = self.execute("object-del", json!({"id": object})).await;
        }
        let sets = self.execute("query-fdsets", Value::Null).await.map_err(cannot)?;
        let mark = Value::from(drive.device());
        for set in sets.as_array().into_iter().flatten() {
            if set["fds"].as_array().is_some_and(|fds| fds.iter().any(|fd| fd["opaque"] == mark)) {
                self.execute("remove-fd", json!({"fdset-id": set["fdset-id"]})).await.map_err(cannot)?;
            }
        }
        if self.nodes().await.map_err(cannot)?.contains(&drive.file()) {
            return Err(DriverError::Failed("the guest's QEMU still has the volume open".into()));
        }
        Ok(())
    }

    /// The names of all block nodes.
    pub(crate) async fn nodes(&self) -> Result<BTreeSet<String>, CommandError> {
        let all = self.execute("query-named-block-nodes", json!({"flat": true})).await?;
        let names = all.as_array().into_iter().flatten().filter_map(|node| node["node-name"].as_str());
        Ok(names.map(str::to_owned).collect())
    }

    pub(crate) async fn execute(&self, name: &'static str, arguments: Value) -> Result<Value, CommandError> {
        self.monitor.execute(name, arguments, COMMAND_TIMEOUT).await
    }
}

/// Converts a QMP error. A refusal is final; without an answer the outcome is unknown, and the call may be retried.
pub(crate) fn qmp_error(context: &str, error: CommandError) -> DriverError {
    match error {
        CommandError::Refused(_) => DriverError::Refused(format!("{context}: {error}")),
        CommandError::Gone | CommandError::TimedOut => DriverError::Failed(format!("{context}: {error}")),
    }
}
