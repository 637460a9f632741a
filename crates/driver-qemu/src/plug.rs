//! Volumes in a running guest: plugs them in, and takes them away, through QEMU's monitor.
//!
//! What is there is read from QEMU each time and not remembered, so an agent that was restarted goes on where the last one was.
//!
//! A disk goes when the guest's system lets go of it. QEMU cannot take back a request: a guest that was too busy to hear it lets go
//! later, at the latest when it restarts. [`crate::volumes`] plugs such a volume in again if the guest is to keep it.

use std::collections::BTreeSet;
use std::fs::File;
use std::time::Duration;

use driver::{DriverError, Lender};
use serde_json::{Value, json};
use tokio::sync::broadcast::error::RecvError;

use crate::drive::{Between, Drive, KEY, Source};
use crate::monitor::CommandError;
use crate::qmp::Event;
use crate::running::{COMMAND, Running};
use crate::tls;

/// A guest that is still booting does not hear the request, so it is repeated.
const ASK_AGAIN: Duration = Duration::from_secs(3);

/// How a guest has a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Plugged {
    /// It has no such disk.
    No,
    /// It has it, with so many bytes.
    Yes(u64),
    /// It was cut off from the data, and its system has not let go of the disk yet.
    Cut,
}

/// The data of a volume, for a QEMU that runs.
pub(crate) enum Opened {
    /// In this file.
    File(File),
    /// In a pool, which this key opens.
    Pool {
        /// Where.
        source: Source,
        /// In base64.
        key: String,
    },
    /// On another node, which lends it; and the directory with the key for that.
    Lent(Lender, File),
}

/// On which terms a guest has a volume.
#[derive(Default)]
pub(crate) struct Terms {
    /// Its key, if it is encrypted.
    pub(crate) secret: Option<String>,
    pub(crate) limits: Option<Value>,
    pub(crate) is_read_only: bool,
}

impl Running {
    pub(crate) async fn plugged(&self, drive: Drive) -> Result<Plugged, DriverError> {
        let cannot = |error| unsure("cannot look at the guest's disks", error);
        let disks = self.tell("query-block", Value::Null).await.map_err(cannot)?;
        let top = Value::from(drive.top());
        let is_it = |disk: &&Value| disk["inserted"]["node-name"] == top;
        let Some(disk) = disks.as_array().into_iter().flatten().find(is_it) else { return Ok(Plugged::No) };
        if self.nodes().await.map_err(cannot)?.contains(&drive.broken()) {
            return Ok(Plugged::Cut);
        }
        Ok(Plugged::Yes(disk["inserted"]["image"]["virtual-size"].as_u64().unwrap_or(0)))
    }

    /// The PCI slots that are in use.
    pub(crate) async fn busy_slots(&self) -> Result<BTreeSet<u8>, DriverError> {
        fn collect(devices: &Value, busy: &mut BTreeSet<u8>) {
            for device in devices.as_array().into_iter().flatten() {
                busy.extend(device["slot"].as_u64().and_then(|slot| u8::try_from(slot).ok()));
                collect(&device["pci_bridge"]["devices"], busy);
            }
        }
        let found = self.tell("query-pci", Value::Null).await;
        let found = found.map_err(|error| unsure("cannot look at the guest's slots", error))?;
        let mut busy = BTreeSet::new();
        found.as_array().into_iter().flatten().for_each(|bus| collect(&bus["devices"], &mut busy));
        Ok(busy)
    }

    /// Has QEMU open the data of a volume that the guest does not have. The guest does not see it yet.
    pub(crate) async fn open(&self, drive: Drive, data: Opened, terms: Terms) -> Result<(), DriverError> {
        let Terms { secret, limits, is_read_only } = terms;
        let between = Between { is_sealed: secret.is_some(), is_limited: limits.is_some(), is_read_only };
        let opened = async {
            let source = match data {
                Opened::File(file) => {
                    let mark = json!({"opaque": drive.device()});
                    let set = self.monitor.send("add-fd", mark, Some(file.into()), COMMAND).await?;
                    Source::Set(set["fdset-id"].as_u64().unwrap_or(0))
                }
                Opened::Pool { source, key } => {
                    let secret = json!({"qom-type": "secret", "id": KEY, "format": "base64", "data": key});
                    match self.tell("object-add", secret).await {
                        // Another volume has brought it.
                        Err(CommandError::Refused(text)) if text.contains("duplicate") => {}
                        added => drop(added?),
                    }
                    source
                }
                Opened::Lent(lender, keys) => {
                    let mark = json!({"opaque": drive.device()});
                    let set = self.monitor.send("add-fd", mark, Some(keys.into()), COMMAND).await?;
                    let at = set["fd"].as_i64().unwrap_or(-1);
                    self.tell("object-add", tls::credentials(&drive.credentials(), tls::End::Client, at)).await?;
                    Source::Lent(lender)
                }
            };
            if let Some(secret) = secret {
                let secret = json!({"qom-type": "secret", "id": drive.secret(), "data": secret});
                self.tell("object-add", secret).await?;
            }
            if let Some(limits) = limits {
                self.tell("object-add", limits).await?;
            }
            for layer in drive.layers(&source, between) {
                self.tell("blockdev-add", layer).await?;
            }
            Ok(())
        };
        opened.await.map_err(|error| unsure("cannot open the volume", error))
    }

    /// Plugs in a volume that QEMU has opened.
    pub(crate) async fn insert(&self, drive: Drive, place: &str) -> Result<(), DriverError> {
        let done = self.tell("device_add", drive.disk_arguments(place)).await;
        done.map(drop).map_err(|error| unsure("cannot plug in the volume", error))
    }

    /// The name of the node at the top of a volume that is open, and its size.
    pub(crate) async fn size(&self, drive: Drive) -> Result<(String, u64), DriverError> {
        self.size_of(|_| drive.top()).await
    }

    /// The node of a volume that is open by which others may have its data, and its size: if it is encrypted, they get that as it is.
    pub(crate) async fn stored(&self, drive: Drive) -> Result<(String, u64), DriverError> {
        let [_, clear, data, _] = drive.data();
        self.size_of(|names| if names.contains(&clear) { data } else { drive.top() }).await
    }

    async fn size_of(&self, which: impl FnOnce(&BTreeSet<String>) -> String) -> Result<(String, u64), DriverError> {
        let cannot = |error| unsure("cannot look at the volume", error);
        let nodes = self.tell("query-named-block-nodes", json!({"flat": true})).await.map_err(cannot)?;
        let all = nodes.as_array().into_iter().flatten();
        let name = which(&all.clone().filter_map(|node| Some(node["node-name"].as_str()?.to_owned())).collect());
        let node = all.into_iter().find(|node| node["node-name"] == name.as_str());
        let bytes = node.and_then(|node| node["image"]["virtual-size"].as_u64());
        let bytes =
            bytes.ok_or_else(|| DriverError::Failed("the guest's QEMU does not have the volume open".into()))?;
        Ok((name, bytes))
    }

    /// Asks the guest's system to let go of a device, and waits for that. Returns whether it has.
    pub(crate) async fn let_go(&self, device: &str, grace: Duration) -> Result<bool, DriverError> {
        let mut events = self.monitor.events();
        let deadline = self.world.now() + grace;
        loop {
            match self.tell("device_del", json!({"id": device})).await {
                Err(CommandError::Refused(text)) if text.contains("not found") => return Ok(true),
                // No guest can do that, however long it is asked.
                Err(CommandError::Refused(text)) if text.contains("does not support hotplugging") => return Ok(false),
                // It is asked already.
                Ok(_) | Err(CommandError::Refused(_)) => {}
                // A guest that has ended has let go of everything.
                Err(CommandError::Gone) if self.ended(ASK_AGAIN).await.is_some() => return Ok(true),
                Err(error @ (CommandError::Gone | CommandError::Silent)) => {
                    return Err(unsure("cannot ask the guest to let go of it", error));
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
            // Whether it has is asked in the next round.
            let _asked_again = self.world.timeout(left.min(ASK_AGAIN), gone).await;
        }
    }

    /// Has QEMU close the data of a volume that is no disk of the guest any more.
    pub(crate) async fn close(&self, drive: Drive) -> Result<(), DriverError> {
        self.remove(drive, &drive.nodes()).await
    }

    /// Puts a disk that fails in place of the volume, at once and whatever the guest does, and has QEMU close the data. What was
    /// being written is written before.
    pub(crate) async fn cut(&self, drive: Drive) -> Result<(), DriverError> {
        let cannot = |error| unsure("cannot cut the guest off from the volume", error);
        for layer in drive.broken_layers() {
            match self.tell("blockdev-add", layer).await {
                // It may be there already. If it is not, the next command says so.
                Ok(_) | Err(CommandError::Refused(_)) => {}
                Err(error @ (CommandError::Gone | CommandError::Silent)) => return Err(cannot(error)),
            }
        }
        // Of a volume that another node lends, nothing waits any more: that may be away. The disk stays as it is then, and fails.
        let wait = json!({"instances": [{"type": "block-node", "node-name": drive.file()}]});
        if self.tell("yank", wait).await.is_ok() {
            let _may_not_hear = self.tell("device_del", json!({"id": drive.device()})).await;
            return Ok(());
        }
        let instead = json!({"options": [drive.top_over(&drive.broken())]});
        self.tell("blockdev-reopen", instead).await.map_err(cannot)?;
        self.remove(drive, &drive.data()).await?;
        // Its system may let go whenever it likes.
        let _may_not_hear = self.tell("device_del", json!({"id": drive.device()})).await;
        Ok(())
    }

    /// Has QEMU find out how large a volume is now that another node lends: it sees that when it reads.
    pub(crate) async fn look_again(&self, drive: Drive) -> Result<(), DriverError> {
        let line = json!({"command-line": format!("qemu-io {} \"read 0 512\"", drive.top())});
        let read = self.tell("human-monitor-command", line).await;
        read.map(drop).map_err(|error| unsure("cannot look at the volume", error))
    }

    /// Tells the guest that its disk is larger now, of which LUKS keeps a part if it is encrypted.
    pub(crate) async fn resize(&self, drive: Drive, bytes: u64) -> Result<(), DriverError> {
        let nodes = self.tell("query-named-block-nodes", json!({"flat": true})).await;
        let nodes = nodes.map_err(|error| unsure("cannot make the volume larger", error))?;
        let clear = nodes.as_array().into_iter().flatten().find(|node| node["node-name"] == drive.clear().as_str());
        let header = clear.and_then(|clear| clear["image"]["format-specific"]["data"]["payload-offset"].as_u64());
        let bytes = bytes - header.unwrap_or(0);
        let done = self.tell("block_resize", json!({"node-name": drive.top(), "size": bytes})).await;
        done.map(drop).map_err(|error| unsure("cannot make the volume larger", error))
    }

    /// Removes these nodes as far as they are there, and the descriptor of the data.
    async fn remove(&self, drive: Drive, nodes: &[String]) -> Result<(), DriverError> {
        let cannot = |error| unsure("cannot close the volume", error);
        for node in nodes {
            let _may_not_be_there = self.tell("blockdev-del", json!({"node-name": node})).await;
        }
        for object in [drive.group(), drive.credentials(), drive.secret()] {
            let _may_not_be_there = self.tell("object-del", json!({"id": object})).await;
        }
        let sets = self.tell("query-fdsets", Value::Null).await.map_err(cannot)?;
        let mark = Value::from(drive.device());
        for set in sets.as_array().into_iter().flatten() {
            if set["fds"].as_array().is_some_and(|fds| fds.iter().any(|fd| fd["opaque"] == mark)) {
                self.tell("remove-fd", json!({"fdset-id": set["fdset-id"]})).await.map_err(cannot)?;
            }
        }
        if self.nodes().await.map_err(cannot)?.contains(&drive.file()) {
            return Err(DriverError::Failed("the guest's QEMU still has the volume open".into()));
        }
        Ok(())
    }

    /// The names of all nodes.
    pub(crate) async fn nodes(&self) -> Result<BTreeSet<String>, CommandError> {
        let all = self.tell("query-named-block-nodes", json!({"flat": true})).await?;
        let names = all.as_array().into_iter().flatten().filter_map(|node| node["node-name"].as_str());
        Ok(names.map(str::to_owned).collect())
    }

    pub(crate) async fn tell(&self, name: &'static str, arguments: Value) -> Result<Value, CommandError> {
        self.monitor.execute(name, arguments, COMMAND).await
    }
}

/// What QEMU refuses is refused. Without an answer nobody knows, and the same can be tried again.
pub(crate) fn unsure(what: &str, error: CommandError) -> DriverError {
    match error {
        CommandError::Refused(_) => DriverError::Refused(format!("{what}: {error}")),
        CommandError::Gone | CommandError::Silent => DriverError::Failed(format!("{what}: {error}")),
    }
}
