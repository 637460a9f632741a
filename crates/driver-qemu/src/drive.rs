//! A volume as QEMU has it: the names and descriptions of its parts, the same on the command line and for the monitor.
//!
//! Three nodes lie over each other: the file, its format, and on top one that adds nothing. Below that is one that decrypts, if the volume is
//! encrypted, and one that keeps to its limits, if it has any. The guest's disk refers to the top
//! only, so what is under it can be exchanged while the guest runs. That is how a guest is cut off from a volume that its system
//! does not let go of: the top then leads to a node at which everything fails.
//!
//! The disk is always a virtio one, whatever the guest's root disk is attached to: nothing else can be plugged into every machine
//! while it runs, and clients look for volumes by the names that guests give to such disks.

use std::collections::BTreeMap;

use driver::{Lender, VolumeId};
use serde_json::{Value, json};

use crate::ceph::Ceph;
use crate::qmp;

/// A disk's serial number has as many characters as guests see. A node's name has at most 31.
const SERIAL_CHARS: usize = 20;
const DEVICE: &str = "volume-";
/// What a disk that fails answers: `EIO`.
const INPUT_OUTPUT_ERROR: i32 = 5;

/// The name under which a node serves a volume that it lends.
pub(crate) const LENT_AS: &str = "volume";
/// Seconds that a guest waits for a node that lends it a volume before its disk fails: a host may be away for a day. A start does not wait
/// as long.
const WAIT: u32 = 86_400;
const WAIT_AT_START: u32 = 30;

/// The secret with which QEMU reaches pools.
pub(crate) const KEY: &str = "ceph-key";

/// Where the data of a volume is, as QEMU opens it.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    /// In a file, whose descriptor is in the set with this number.
    Set(u64),
    /// In this pool.
    Pool(Ceph, String),
    /// On another node, which lends it.
    Lent(Lender),
}

/// The object with that secret, as the command line has it: the key is in the file of this descriptor.
pub(crate) fn key_at(descriptor: i32) -> String {
    format!("secret,id={KEY},format=base64,file=/proc/self/fd/{descriptor}")
}

/// What lies between the data of a volume and the guest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Between {
    pub(crate) is_sealed: bool,
    pub(crate) is_limited: bool,
    pub(crate) is_read_only: bool,
}

/// A volume in QEMU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Drive(pub(crate) VolumeId);

impl Drive {
    /// The disk in the guest, and the mark on the descriptor of its data.
    pub(crate) fn device(self) -> String {
        format!("{DEVICE}{}", self.0)
    }

    /// Whether QEMU's name for a device is that of a volume.
    pub(crate) fn is_device(name: &str) -> bool {
        name.strip_prefix(DEVICE).is_some_and(|id| id.parse::<VolumeId>().is_ok())
    }

    /// What the disk refers to.
    pub(crate) fn top(self) -> String {
        self.node("top")
    }

    pub(crate) fn file(self) -> String {
        self.node("file")
    }

    /// What fails, in place of the data.
    pub(crate) fn broken(self) -> String {
        self.node("broken")
    }

    fn node(self, part: &str) -> String {
        let id = self.0.to_string();
        format!("v{}-{part}", &id[..SERIAL_CHARS])
    }

    /// The nodes of its data, in the order in which they can be removed.
    pub(crate) fn data(self) -> [String; 4] {
        [self.node("slow"), self.node("clear"), self.node("data"), self.file()]
    }

    /// By what QEMU has it from a node that lends it.
    pub(crate) fn credentials(self) -> String {
        self.node("key")
    }

    /// What opens it if it is encrypted.
    pub(crate) fn secret(self) -> String {
        self.node("secret")
    }

    /// The node at which what is on it can be read.
    pub(crate) fn clear(self) -> String {
        self.node("clear")
    }

    /// What counts for its limits.
    pub(crate) fn group(self) -> String {
        self.node("limits")
    }

    /// The same as an object, which comes before the nodes; nothing without limits. These have Cinder's names.
    pub(crate) fn limits(self, limits: &BTreeMap<String, u64>) -> Option<Value> {
        let all = limits.iter().filter_map(|(name, limit)| Some((limit_name(name)?, Value::from(*limit))));
        let all: serde_json::Map<String, Value> = all.collect();
        (!all.is_empty()).then(|| json!({"qom-type": "throttle-group", "id": self.group(), "limits": all}))
    }

    /// All of its nodes in that order.
    pub(crate) fn nodes(self) -> [String; 7] {
        let [slow, clear, data, file] = self.data();
        [self.top(), slow, clear, data, file, self.broken(), self.node("none")]
    }

    /// The nodes over its data, in the order in which they are added.
    pub(crate) fn layers(self, source: &Source, between: Between) -> Vec<Value> {
        let [slow, clear, data, file] = self.data();
        let mut layers = match source {
            Source::Set(set) => vec![
                json!({"driver": "file", "node-name": file, "filename": format!("/dev/fdset/{set}"), "discard": "unmap"}),
                // A volume stands alone, whatever its header says.
                json!({"driver": "qcow2", "node-name": data, "file": file, "backing": null, "discard": "unmap"}),
            ],
            Source::Pool(ceph, pool) => vec![
                ceph.node(&file, pool, self.0, KEY),
                json!({"driver": "raw", "node-name": data, "file": file, "discard": "unmap"}),
            ],
            Source::Lent(lender) => vec![
                json!({
                    "driver": "nbd", "node-name": file, "export": LENT_AS, "discard": "unmap",
                    "server": {"type": "inet", "host": lender.host, "port": lender.port.to_string(), "keep-alive": true},
                    "tls-creds": self.credentials(), "reconnect-delay": WAIT, "open-timeout": WAIT_AT_START,
                }),
                json!({"driver": "raw", "node-name": data, "file": file, "discard": "unmap"}),
            ],
        };
        let mut last = data;
        if between.is_sealed {
            layers.push(json!({
                "driver": "luks", "node-name": clear, "key-secret": self.secret(), "file": last, "discard": "unmap",
            }));
            last = clear;
        }
        if between.is_limited {
            let group = self.group();
            layers.push(json!({
                "driver": "throttle", "node-name": slow, "throttle-group": group, "file": last, "discard": "unmap",
            }));
            last = slow;
        }
        let mut top = self.top_over(&last);
        if between.is_read_only {
            top["read-only"] = true.into();
        }
        layers.push(top);
        layers
    }

    /// What is added to cut the guest off.
    pub(crate) fn broken_layers(self) -> [Value; 2] {
        let none = self.node("none");
        let always = json!({"event": "none", "errno": INPUT_OUTPUT_ERROR, "once": false, "immediately": true});
        [
            json!({"driver": "null-co", "node-name": none, "size": 0}),
            json!({"driver": "blkdebug", "node-name": self.broken(), "image": none, "inject-error": [always]}),
        ]
    }

    /// The top, leading to the node of this name.
    pub(crate) fn top_over(self, node: &str) -> Value {
        json!({"driver": "raw", "node-name": self.top(), "file": node, "discard": "unmap"})
    }

    /// The disk at `place`, as the command line has it.
    pub(crate) fn disk(self, place: &str) -> String {
        format!("virtio-blk-pci,drive={},id={},serial={},{place}", self.top(), self.device(), self.0)
    }

    /// The same for the monitor.
    pub(crate) fn disk_arguments(self, place: &str) -> Value {
        qmp::device(&self.disk(place))
    }
}

/// QEMU's name for a limit that has this one in Cinder: `iops-read-max` for `read_iops_sec_max`.
fn limit_name(name: &str) -> Option<String> {
    let (plain, burst) = match name.strip_suffix("_max") {
        Some(plain) => (plain, "-max"),
        None => (name, ""),
    };
    let (direction, counted) = plain.split_once('_')?;
    let counted = match counted {
        "iops_sec" => "iops",
        "bytes_sec" => "bps",
        _ => return None,
    };
    Some(format!("{counted}-{direction}{burst}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_has_names_that_qemu_takes() {
        let drive = Drive("6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f".parse().unwrap());
        assert_eq!(drive.top(), "v6d1f3c58-5a1c-4c9b-8-top");
        assert!(drive.nodes().iter().all(|name| name.len() < 32));
        assert!(Drive::is_device(&drive.device()) && !Drive::is_device("volumes") && !Drive::is_device("volume-1"));
        let limits = [("read_iops_sec".to_owned(), 5), ("total_bytes_sec_max".to_owned(), 6)].into();
        assert_eq!(drive.limits(&limits).unwrap()["limits"], json!({"iops-read": 5, "bps-total-max": 6}));
        let layers = drive.layers(&Source::Set(1), Between { is_sealed: true, is_limited: true, is_read_only: true });
        assert_eq!((drive.limits(&BTreeMap::new()), layers.len(), &layers[4]["read-only"]), (None, 5, &json!(true)));
        assert_eq!(
            drive.disk_arguments("bus=pci.0,addr=0x9"),
            json!({
                "driver": "virtio-blk-pci",
                "drive": "v6d1f3c58-5a1c-4c9b-8-top",
                "id": "volume-6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f",
                "serial": "6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f",
                "bus": "pci.0",
                "addr": "0x9",
            })
        );
    }
}
