//! A volume in QEMU: the names and definitions of its block nodes and device, shared by the command line and QMP.
//!
//! Three block nodes are stacked: the file, its format, and a pass-through top node. Below the top are a LUKS node if
//! the volume is encrypted, and a throttle node if it has limits. The guest's disk refers only to the top node, so the
//! nodes below can be replaced while the guest runs. That is how a volume is force-detached from a guest OS that does
//! not release it: the top is redirected to a node that fails all I/O.

use std::collections::BTreeMap;

use driver::{Exporter, ImageFormat, VolumeId};
use serde_json::{Value, json};

/// The length of a disk's serial number as guests see it. A block node name has at most 31 characters.
const SERIAL_CHARS: usize = 20;
const DEVICE: &str = "volume-";
const CD_DRIVE: &str = "-cd";
/// The error of a failing disk: `EIO`.
const INPUT_OUTPUT_ERROR: i32 = 5;

/// The NBD export name of a volume.
pub const EXPORT_NAME: &str = "volume";
/// The option of every writable disk device. By default only `ENOSPC` pauses a guest, but a file system that is sized by a
/// quota returns `EDQUOT`. It cannot depend on the backend, which changes during the life of the device.
pub const PAUSE_ON_WRITE_ERROR: &str = ",werror=stop";
/// Seconds that a guest waits for the node that exports its volume before its disk fails: a host may be unreachable for
/// a day. A start waits less.
const RECONNECT_SECONDS: u32 = 86_400;
const OPEN_TIMEOUT_SECONDS: u32 = 30;

/// The id of the secret with which QEMU authenticates to Ceph.
pub(crate) const KEY: &str = "ceph-key";

/// The format in which the node stores an image of this format.
pub fn format_name(format: ImageFormat) -> &'static str {
    match format {
        ImageFormat::Raw | ImageFormat::Iso => "raw",
        ImageFormat::Qcow2
        | ImageFormat::Vmdk
        | ImageFormat::Vhd
        | ImageFormat::Vhdx
        | ImageFormat::Vdi
        | ImageFormat::Backup => "qcow2",
    }
}

/// An image in a Ceph pool.
#[derive(Clone, Debug)]
pub struct RbdImage {
    /// The path of the cluster's configuration file.
    pub conf: String,
    /// The Ceph user.
    pub user: String,
    /// The name of the pool.
    pub pool: String,
    /// The name of the image.
    pub image: String,
}

/// The location of a volume's data, as QEMU opens it.
#[derive(Clone, Debug)]
pub enum Source {
    /// In a file, whose descriptor is in this fd set.
    Set(u64),
    /// In such a file, above the lower layer with this block node.
    Layers(u64, Option<String>),
    /// In a Ceph pool.
    Pool(RbdImage),
    /// On another node, exported over NBD.
    Nbd(Exporter),
}

/// The `-object` value of that secret; the key is read from this descriptor.
pub fn key_at(descriptor: i32) -> String {
    format!("secret,id={KEY},format=base64,file=/proc/self/fd/{descriptor}")
}

/// The layers between a volume's data and the guest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Filters {
    /// Adds a LUKS node.
    pub is_encrypted: bool,
    /// Adds a throttle node.
    pub is_limited: bool,
    /// Makes the top node read-only.
    pub is_read_only: bool,
}

/// A volume in QEMU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Drive(pub VolumeId);

impl Drive {
    /// The id of the guest's disk device, also the tag on its data's descriptor.
    pub fn device(self) -> String {
        format!("{DEVICE}{}", self.0)
    }

    /// The id of the CD drive in which the guest has booted with it. That drive outlasts its medium, which may return as a disk.
    pub fn boot_cd_drive(self) -> String {
        self.device() + CD_DRIVE
    }

    /// Whether a QEMU device id is that of a volume.
    pub fn is_device(name: &str) -> bool {
        Drive::of_device(name).is_some()
    }

    /// The volume with this QEMU device id.
    pub(crate) fn of_device(name: &str) -> Option<Drive> {
        name.strip_prefix(DEVICE)?.trim_end_matches(CD_DRIVE).parse().ok().map(Drive)
    }

    /// The volume of the device with this id or QOM path.
    pub(crate) fn of_path(path: &str) -> Option<Drive> {
        path.split('/').find_map(Drive::of_device)
    }

    /// The block node that the disk refers to.
    pub fn top(self) -> String {
        self.node("top")
    }

    /// The bottom block node.
    pub fn file(self) -> String {
        self.node("file")
    }

    /// The failing block node that replaces the data.
    pub(crate) fn broken(self) -> String {
        self.node("broken")
    }

    pub(crate) fn node(self, part: &str) -> String {
        let id = self.0.to_string();
        format!("v{}-{part}", &id[..SERIAL_CHARS])
    }

    /// The block nodes of its data, in removal order.
    pub fn data(self) -> [String; 4] {
        [self.node("slow"), self.node("clear"), self.node("data"), self.file()]
    }

    /// The id of its TLS credentials for NBD.
    pub fn credentials(self) -> String {
        self.node("key")
    }

    /// The id of its LUKS secret.
    pub fn secret(self) -> String {
        self.node("secret")
    }

    /// The block node with its decrypted content.
    pub fn clear(self) -> String {
        self.node("clear")
    }

    /// The id of its throttle group.
    pub fn group(self) -> String {
        self.node("limits")
    }

    /// The throttle group object, which must precede the block nodes; `None` without limits. `limits` uses Cinder's
    /// names.
    pub fn limits(self, limits: &BTreeMap<String, u64>) -> Option<Value> {
        let all = limits.iter().filter_map(|(name, limit)| Some((limit_name(name)?, Value::from(*limit))));
        let all: serde_json::Map<String, Value> = all.collect();
        (!all.is_empty()).then(|| json!({"qom-type": "throttle-group", "id": self.group(), "limits": all}))
    }

    /// All of its block nodes, in removal order.
    pub fn nodes(self) -> [String; 7] {
        let [slow, clear, data, file] = self.data();
        [self.top(), slow, clear, data, file, self.broken(), self.node("none")]
    }

    /// Its block nodes, in the order in which they are added.
    pub fn layers(self, source: &Source, filters: Filters) -> Vec<Value> {
        let [_, _, data, file] = self.data();
        let backing = if let Source::Layers(_, node) = source { node.as_deref() } else { None };
        let mut layers = match source {
            Source::Set(set) | Source::Layers(set, _) => vec![
                json!({"driver": "file", "node-name": file, "filename": format!("/dev/fdset/{set}"), "discard": "unmap"}),
                // The header never decides on the backing file.
                json!({"driver": "qcow2", "node-name": data, "file": file, "backing": backing, "discard": "unmap"}),
            ],
            Source::Pool(RbdImage { conf, user, pool, image }) => vec![
                json!({
                    "driver": "rbd", "node-name": file, "pool": pool, "image": image, "conf": conf,
                    "user": user, "key-secret": KEY, "discard": "unmap",
                    // The cache of librbd reports a lost write to one flush only, and a paused guest repeats that flush.
                    "cache": {"direct": true},
                }),
                json!({"driver": "raw", "node-name": data, "file": file, "discard": "unmap"}),
            ],
            Source::Nbd(exporter) => vec![
                json!({
                    "driver": "nbd", "node-name": file, "export": EXPORT_NAME, "discard": "unmap",
                    "server": {"type": "inet", "host": exporter.host, "port": exporter.port.to_string(), "keep-alive": true},
                    "tls-creds": self.credentials(), "reconnect-delay": RECONNECT_SECONDS, "open-timeout": OPEN_TIMEOUT_SECONDS,
                }),
                json!({"driver": "raw", "node-name": data, "file": file, "discard": "unmap"}),
            ],
        };
        layers.extend(self.filters(filters));
        layers
    }

    /// Its LUKS node, on the child with this name.
    pub fn clear_over(self, node: &str) -> Value {
        json!({"driver": "luks", "node-name": self.clear(), "key-secret": self.secret(), "file": node, "discard": "unmap"})
    }

    /// The block node from which a live migration reads its ciphertext.
    pub fn branch(self) -> String {
        self.node("branch")
    }

    /// Whether a block node is the [branch](Self::branch) of a volume.
    pub fn is_branch(node: &str) -> bool {
        node.ends_with("-branch")
    }

    /// Its block nodes above the data, in the order in which they are added. The last is the top.
    pub fn filters(self, filters: Filters) -> Vec<Value> {
        let [slow, clear, mut last, _] = self.data();
        let mut layers = Vec::new();
        if filters.is_encrypted {
            layers.push(self.clear_over(&last));
            last = clear;
        }
        if filters.is_limited {
            let group = self.group();
            layers.push(json!({
                "driver": "throttle", "node-name": slow, "throttle-group": group, "file": last, "discard": "unmap",
            }));
            last = slow;
        }
        let mut top = self.top_over(&last);
        if filters.is_read_only {
            top["read-only"] = true.into();
        }
        layers.push(top);
        layers
    }

    /// The block nodes added for a force detach.
    pub(crate) fn broken_layers(self) -> [Value; 2] {
        let none = self.node("none");
        let always = json!({"event": "none", "errno": INPUT_OUTPUT_ERROR, "once": false, "immediately": true});
        [
            json!({"driver": "null-co", "node-name": none, "size": 0}),
            json!({"driver": "blkdebug", "node-name": self.broken(), "image": none, "inject-error": [always]}),
        ]
    }

    /// The top block node, on the child with this name.
    pub(crate) fn top_over(self, node: &str) -> Value {
        json!({"driver": "raw", "node-name": self.top(), "file": node, "discard": "unmap"})
    }

    /// The `-device` options of the disk on an IDE, SATA or USB bus, whose serial numbers are short.
    pub fn short_serial_options(self) -> String {
        format!("drive={},id={},serial={}", self.top(), self.device(), self.short_serial())
    }

    /// Its serial number on those buses.
    pub fn short_serial(self) -> String {
        self.0.to_string()[..SERIAL_CHARS].to_owned()
    }

    /// The same for a SCSI disk. udev names it after `device_id`, whose default has only 20 characters.
    pub fn scsi_options(self) -> String {
        format!("drive={},id={},serial={id},device_id={id}", self.top(), self.device(), id = self.0)
    }

    /// The `-device` value of the virtio disk at `address`.
    pub fn disk(self, address: &str) -> String {
        format!("virtio-blk-pci,drive={},id={},serial={},{address}", self.top(), self.device(), self.0)
    }
}

/// QEMU's name for a Cinder limit: `iops-read-max` for `read_iops_sec_max`.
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
    use crate::qmp;

    use super::*;

    #[test]
    fn volume_names_are_valid_for_qemu() {
        let drive = Drive("6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f".parse().unwrap());
        assert_eq!(drive.top(), "v6d1f3c58-5a1c-4c9b-8-top");
        assert!(drive.nodes().iter().all(|name| name.len() < 32));
        assert!(Drive::is_device(&drive.device()) && !Drive::is_device("volumes") && !Drive::is_device("volume-1"));
        let limits = [("read_iops_sec".to_owned(), 5), ("total_bytes_sec_max".to_owned(), 6)].into();
        assert_eq!(drive.limits(&limits).unwrap()["limits"], json!({"iops-read": 5, "bps-total-max": 6}));
        let layers =
            drive.layers(&Source::Set(1), Filters { is_encrypted: true, is_limited: true, is_read_only: true });
        assert_eq!((drive.limits(&BTreeMap::new()), layers.len(), &layers[4]["read-only"]), (None, 5, &json!(true)));
        assert_eq!(
            qmp::device(&drive.disk("bus=pci.0,addr=0x9")),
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
