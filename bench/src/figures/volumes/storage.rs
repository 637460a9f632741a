//! The kinds of storage: how to create a volume on each, and the equivalent for bare QEMU.

use std::fs::File;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use anyhow::Context;
use harness::ceph::{Ceph, POOL};
use http::Method;
use serde_json::{Value, json};

use crate::api::{Admin, text};
use crate::cell::Cell;
use crate::figures::real_server::Server;
use crate::peers::qemu::{Guest, tool};

/// The same cipher as Mainstay uses.
const PRIORITY: &str = "NORMAL:-CHACHA20-POLY1305";

pub(super) enum Storage {
    /// The local disk of the server's host; this raw file for bare QEMU.
    Disk(PathBuf),
    /// Another host's disk over NBD; for bare QEMU, `qemu-nbd` with TLS on this port, and the directory with its key.
    Exported(Child, u16, PathBuf),
    /// A Ceph pool.
    Pool(Ceph),
}

impl Storage {
    pub(super) fn disk(dir: &Path) -> anyhow::Result<Storage> {
        raw_file(dir).map(Storage::Disk)
    }

    pub(super) fn exported(dir: &Path) -> anyhow::Result<Storage> {
        std::fs::write(dir.join("keys.psk"), format!("qemu:{}\n", "5a".repeat(32)))?;
        let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port();
        let keys = format!("tls-creds-psk,id=keys,endpoint=server,priority={PRIORITY},dir={}", dir.display());
        let mut command = Command::new("qemu-nbd");
        command.args(["--persistent", "--shared=0", "--format=raw", "--bind=127.0.0.1", "--tls-creds=keys"]);
        // The durability of an exported volume.
        command.arg("--cache=writethrough");
        command.args(["--object", &keys, "--port", &port.to_string()]).arg(raw_file(dir)?);
        Ok(Storage::Exported(command.spawn().context("qemu-utils is not installed")?, port, dir.to_path_buf()))
    }

    pub(super) fn pool(dir: &Path) -> anyhow::Result<Storage> {
        let ceph = Ceph::start(&dir.join("ceph"), "127.0.0.1");
        let mut create = Command::new("rbd");
        create.args(["--id", "mainstay", "create", "--size", "1G", &format!("{POOL}/bare")]);
        tool(create.env("CEPH_CONF", ceph.conf_anywhere()))?;
        Ok(Storage::Pool(ceph))
    }

    /// The environment variable that a cell needs to reach it.
    pub(super) fn environment(&self) -> Option<(&'static str, PathBuf)> {
        match self {
            Storage::Disk(_) | Storage::Exported(..) => None,
            Storage::Pool(ceph) => Some(("CEPH_CONF", ceph.conf_anywhere())),
        }
    }

    /// The name of its baseline.
    pub(super) fn baseline(&self) -> &'static str {
        match self {
            Storage::Disk(_) => "a raw file under bare QEMU",
            Storage::Exported(..) => "a raw file under qemu-nbd, with TLS and write-through",
            Storage::Pool(_) => "an RBD image under bare QEMU",
        }
    }

    /// Creates a volume on it, for a server that is not on the `other` host.
    pub(super) async fn volume(&self, cell: &Cell, admin: &mut Admin, other: &str) -> anyhow::Result<String> {
        if matches!(self, Storage::Pool(_)) {
            for key in ["volume.pools", "volume.pool"] {
                cell.run(&["config", "set", key, POOL]).await?;
            }
        }
        let body = json!({ "volume": { "size": 1 } }).to_string();
        let created = admin.connect().await?.ask(Method::POST, "/volume/v3/volumes", body.into()).await?;
        let volume = text(&created.json()?, "/volume/id")?;
        if matches!(self, Storage::Exported(..)) {
            let mut first = Server::start(admin, (other, "m1.tiny"), "#!/bin/sh\n").await?;
            first.attach(&volume).await?;
            first.volume_is(&volume, "in-use").await?;
            first.ask(Method::DELETE, &format!("/compute/v2.1/servers/{}", first.id), &Value::Null).await?;
            first.volume_is(&volume, "available").await?;
        }
        Ok(volume)
    }

    /// The QMP blockdev options of a disk for a guest of bare QEMU.
    pub(super) fn bare(&self, guest: &mut Guest) -> anyhow::Result<Value> {
        Ok(match self {
            Storage::Disk(file) => json!({ "driver": "file", "filename": file }),
            Storage::Exported(_, port, dir) => {
                let keys = json!({ "qom-type": "tls-creds-psk", "id": "keys", "endpoint": "client", "dir": dir, "priority": PRIORITY });
                guest.execute("object-add", &keys)?;
                let server = json!({ "type": "inet", "host": "127.0.0.1", "port": port.to_string() });
                json!({ "driver": "nbd", "server": server, "tls-creds": "keys" })
            }
            Storage::Pool(ceph) => {
                json!({ "driver": "rbd", "pool": POOL, "image": "bare", "user": "mainstay", "conf": ceph.conf_anywhere() })
            }
        })
    }
}

impl Drop for Storage {
    fn drop(&mut self) {
        if let Storage::Exported(server, ..) = self {
            let _it_may_have_ended = server.kill();
            let _ended = server.wait();
        }
    }
}

/// Creates an empty 1 GiB file.
fn raw_file(dir: &Path) -> anyhow::Result<PathBuf> {
    let file = dir.join("data");
    File::create(&file)?.set_len(1 << 30)?;
    Ok(file)
}
