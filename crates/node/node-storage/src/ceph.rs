//! Ceph, through its command-line tools: RBD images in pools, and fencing of their writers.
//!
//! The cluster is the one that the host's other Ceph clients use, as configured in `/etc/ceph/ceph.conf` or the file
//! named by `CEPH_CONF`. The user is `client.mainstay`, with the capabilities of Ceph's `rbd` profile.
//!
//! A volume is an image named `volume-ID`, as in OpenStack. Its metadata stores the latest attachment epoch. An
//! attachment with a higher epoch first stores it, then blocklists every other client of the image, and opens the image
//! last. An existing attachment opens the image first and checks the epoch afterwards. So of two concurrent
//! attachments, at least one sees the other.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use driver::{DriverError, VolumeId};
use qemu::tools::{Tools, run_tool};
use qemu::{RbdImage, Result, failed, refused};
use serde::Deserialize;
use tokio::process::Command;

use crate::qemu_img::bytes_of;

const USER: &str = "mainstay";
/// The prefix of a volume's image name, followed by its id.
const VOLUME: &str = "volume-";
const CONF: &str = "/etc/ceph/ceph.conf";
/// The environment variable that points all Ceph clients to another configuration file.
const CONF_VARIABLE: &str = "CEPH_CONF";
/// The image metadata key of the attachment epoch.
const EPOCH_KEY: &str = "mainstay.turn"; // Named for compatibility.
/// The suffix of the epoch while its owner is still fencing other clients.
const FENCING: &str = " taking"; // Named for compatibility.
/// How long a fenced client stays blocklisted: until its process cannot exist any more. Ceph's default is one hour.
const BLOCKLIST_SECONDS: &str = "31536000";
/// The tools time out on an unresponsive cluster. Guests wait indefinitely.
const TIMEOUT_OPTIONS: [&str; 6] =
    ["--client-mount-timeout", "30", "--rados-mon-op-timeout", "30", "--rados-osd-op-timeout", "60"];
/// Exit codes of the tools.
const NOT_FOUND: i32 = 2;
const EXISTS: i32 = 17;

/// A client of a cluster.
#[derive(Clone, Debug)]
pub struct Ceph {
    conf: String,
    /// The release of the Ceph tools on this node.
    pub release: String,
}

/// The attachment that may write to an image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct AttachmentEpoch {
    /// The latest attachment epoch; 0: never attached.
    pub(crate) number: u64,
    /// Whether all other writers have been fenced.
    pub(crate) is_fenced: bool,
}

/// The exit code and error output of a failed tool.
struct ToolError {
    code: Option<i32>,
    text: String,
}

/// A watcher or lock holder of an image.
#[derive(Deserialize)]
struct Client {
    address: String,
}

#[derive(Deserialize)]
struct Status {
    watchers: Vec<Client>,
}

#[derive(Deserialize)]
struct Info {
    size: u64,
}

#[derive(Deserialize)]
struct Usage {
    /// The image and each of its snapshots.
    images: Vec<ImageUsage>,
}

#[derive(Deserialize)]
struct ImageUsage {
    used_size: u64,
}

#[derive(Deserialize)]
struct Pool {
    pool_name: String,
    /// Comma-separated.
    flags_names: String,
}

/// The image of a volume.
pub(crate) fn image(pool: &str, volume: VolumeId) -> String {
    format!("{pool}/{}", name(volume))
}

fn name(volume: VolumeId) -> String {
    format!("{VOLUME}{volume}")
}

/// The metadata key of a registered client. It names the image, because copies inherit metadata and must not fence the
/// clients of their original.
fn client_key(image: &str, name: &str) -> String {
    format!("mainstay.client.{image}.{name}")
}

/// The temporary name of an image under construction.
pub(crate) fn unfinished(image: &str) -> String {
    format!("{image}.new")
}

impl Ceph {
    /// Detects Ceph: requires its tools and QEMU's RBD driver.
    pub async fn find(tools: &Tools) -> Option<Ceph> {
        let output = Command::new("rbd").arg("--version").stdin(Stdio::null()).output().await.ok()?;
        let output = String::from_utf8_lossy(&output.stdout).into_owned();
        let formats = Command::new(&tools.qemu_img).arg("--help").stdin(Stdio::null()).output();
        let formats = String::from_utf8_lossy(&formats.await.ok()?.stdout).into_owned();
        let release = output.strip_prefix("ceph version ")?.split_whitespace().next()?.to_owned();
        formats.split_whitespace().any(|format| format == "rbd").then(|| {
            let conf = std::env::var(CONF_VARIABLE).unwrap_or_else(|_| CONF.to_owned());
            Ceph { conf, release }
        })
    }

    /// The size of an image in bytes; `None` if it does not exist.
    pub(crate) async fn bytes(&self, image: &str) -> Result<Option<u64>> {
        match self.rbd(&["info", "--format", "json", image]).await? {
            Ok(text) => Ok(Some(read::<Info>(&text)?.size)),
            Err(error) if error.is_missing() => Ok(None),
            Err(error) => Err(error.into_driver_error("cannot inspect the volume")),
        }
    }

    /// The volumes in a pool.
    pub async fn volumes(&self, pool: &str) -> Result<Vec<VolumeId>> {
        let listed = self.rbd(&["ls", "--format", "json", pool]).await?;
        let names: Vec<String> = read(&listed.map_err(|error| error.into_driver_error("cannot list the pool"))?)?;
        Ok(names.iter().filter_map(|name| name.strip_prefix(VOLUME)?.parse().ok()).collect())
    }

    /// The pools that accept no writes, because of their quota or full disks.
    pub(crate) async fn full_pools(&self) -> Result<BTreeSet<String>> {
        let arguments =
            self.full_arguments(&["--connect-timeout", "30"], &["osd", "pool", "ls", "detail", "--format", "json"]);
        let listed =
            run("ceph", &arguments).await?.map_err(|error| error.into_driver_error("cannot list the pools"))?;
        let is_full = |pool: &Pool| pool.flags_names.split(',').any(|flag| flag == "full");
        Ok(read::<Vec<Pool>>(&listed)?.into_iter().filter(is_full).map(|pool| pool.pool_name).collect())
    }

    /// Creates an empty image, unless it exists.
    pub(crate) async fn create(&self, image: &str, gib: u64) -> Result<()> {
        let size = format!("{gib}G");
        self.ensure("cannot create the volume", EXISTS, &["create", "--size", &size, image]).await
    }

    /// Ensures that an image has at least this size. Returns whether it exists.
    pub(crate) async fn grow(&self, image: &str, gib: u64) -> Result<bool> {
        let Some(bytes) = self.bytes(image).await? else { return Ok(false) };
        if bytes >= bytes_of(gib)? {
            return Ok(true);
        }
        let size = format!("{gib}G");
        let done = self.rbd(&["resize", "--no-progress", "--size", &size, image]).await?;
        done.map(|_| true).map_err(|error| error.into_driver_error("cannot extend the volume"))
    }

    /// Renames a completed image to its final name.
    pub(crate) async fn finish(&self, image: &str) -> Result<()> {
        self.ensure("cannot create the volume", EXISTS, &["rename", &unfinished(image), image]).await
    }

    /// Removes an image with its snapshots.
    pub(crate) async fn remove(&self, image: &str) -> Result<()> {
        let cannot = "cannot remove the volume";
        self.ensure(cannot, NOT_FOUND, &["snap", "purge", "--no-progress", image]).await?;
        self.ensure(cannot, NOT_FOUND, &["rm", "--no-progress", image]).await
    }

    /// Creates a snapshot of an image with this name.
    pub(crate) async fn create_snapshot(&self, image: &str, snapshot_name: &str) -> Result<String> {
        let snapshot = format!("{image}@{snapshot_name}");
        self.ensure("cannot copy the volume", EXISTS, &["snap", "create", "--no-progress", &snapshot]).await?;
        Ok(snapshot)
    }

    /// Removes a snapshot.
    pub(crate) async fn remove_snapshot(&self, snapshot: &str) -> Result<()> {
        self.ensure("cannot copy the volume", NOT_FOUND, &["snap", "rm", "--no-progress", snapshot]).await
    }

    /// Copies a snapshot to a new image.
    pub(crate) async fn copy(&self, snapshot: &str, image: &str) -> Result<()> {
        let done = self.rbd(&["copy", "--no-progress", snapshot, image]).await?;
        done.map(drop).map_err(|error| error.into_driver_error("cannot copy the volume"))
    }

    pub(crate) async fn attachment_epoch(&self, image: &str) -> Result<AttachmentEpoch> {
        match self.rbd(&["image-meta", "get", image, EPOCH_KEY]).await? {
            Ok(text) => {
                parse_epoch(text.trim()).ok_or_else(|| refused!("the volume {image} has an invalid attachment epoch"))
            }
            Err(error) if error.text.contains("getting metadata failed") && error.code == Some(NOT_FOUND) => {
                Ok(AttachmentEpoch::default())
            }
            Err(error) => Err(error.into_driver_error("cannot read the attachment epoch of the volume")),
        }
    }

    /// Acquires the image for this attachment epoch, whose guest has not opened it yet, and fences all other writers.
    /// Returns false if a later attachment owns it.
    pub(crate) async fn acquire(&self, image: &str, number: u64) -> Result<bool> {
        let now = self.attachment_epoch(image).await?;
        if now.number > number || (now.number == number && now.is_fenced) {
            return Ok(now.number == number);
        }
        // Fence before any write: a write would break a dead holder's lock, and blocklist it only for Ceph's default of
        // one hour.
        self.fence(image).await?;
        self.store_epoch(image, &format!("{number}{FENCING}")).await?;
        // Again, for a client that opened the image before it could see the new epoch.
        for key in self.fence(image).await? {
            self.remove_metadata(image, &key).await?;
        }
        self.store_epoch(image, &number.to_string()).await?;
        Ok(true)
    }

    /// Blocklists every client of an image: watchers, lock holders and registered ones. Returns the keys of the last.
    async fn fence(&self, image: &str) -> Result<Vec<String>> {
        let listed = self.rbd(&["image-meta", "list", "--format", "json", image]).await?;
        let listed = listed.map_err(|error| error.into_driver_error("cannot list the clients of the volume"))?;
        let mut registered: BTreeMap<String, String> =
            if listed.trim().is_empty() { BTreeMap::new() } else { read(&listed)? };
        registered.retain(|key, _| key.starts_with(&client_key(image, "")));
        let mut clients: BTreeSet<String> = self.clients(image).await?.into_iter().collect();
        clients.extend(registered.values().flat_map(|addresses| addresses.split_whitespace()).map(str::to_owned));
        for client in clients {
            tracing::warn!(image, client, "fencing a previous client of a volume");
            let blocklist = ["osd", "blocklist", "add", &client, BLOCKLIST_SECONDS];
            let done = run("ceph", &self.full_arguments(&["--connect-timeout", "30"], &blocklist)).await?;
            done.map_err(|error| error.into_driver_error("cannot fence the previous client of the volume"))?;
        }
        Ok(registered.into_keys().collect())
    }

    /// Stores the addresses of the present clients of an image under `name`.
    pub(crate) async fn register(&self, image: &str, name: &str) -> Result<()> {
        let addresses = self.clients(image).await?.join(" ");
        let done = self.rbd(&["image-meta", "set", image, &client_key(image, name), &addresses]).await?;
        done.map(drop).map_err(|error| error.into_driver_error("cannot register the client of the volume"))
    }

    pub(crate) async fn unregister(&self, image: &str, name: &str) -> Result<()> {
        self.remove_metadata(image, &client_key(image, name)).await
    }

    async fn remove_metadata(&self, image: &str, key: &str) -> Result<()> {
        self.ensure("cannot unregister a client of the volume", NOT_FOUND, &["image-meta", "remove", image, key]).await
    }

    /// An upper bound of the bytes that have been written to an image.
    pub(crate) async fn used_bytes(&self, image: &str) -> Result<u64> {
        let listed = self.rbd(&["du", "--format", "json", image]).await?;
        let usage: Usage = read(&listed.map_err(|error| error.into_driver_error("cannot measure the volume"))?)?;
        Ok(usage.images.iter().map(|it| it.used_size).sum())
    }

    async fn store_epoch(&self, image: &str, epoch: &str) -> Result<()> {
        let done = self.rbd(&["image-meta", "set", image, EPOCH_KEY, epoch]).await?;
        done.map(drop).map_err(|error| error.into_driver_error("cannot store the attachment epoch of the volume"))
    }

    /// The watchers and lock holders of an image. A partitioned client eventually drops out of the watchers, but
    /// remains a lock holder.
    async fn clients(&self, image: &str) -> Result<Vec<String>> {
        let cannot = |error: ToolError| error.into_driver_error("cannot list the watchers and locks of the volume");
        let watching = self.rbd(&["status", "--format", "json", image]).await?.map_err(cannot)?;
        let locking = self.rbd(&["lock", "ls", "--format", "json", image]).await?.map_err(cannot)?;
        let all = read::<Status>(&watching)?.watchers.into_iter().chain(read::<Vec<Client>>(&locking)?);
        let mut all: Vec<String> = all.map(|client| client.address).collect();
        all.sort_unstable();
        all.dedup();
        Ok(all)
    }

    /// The image of a volume, as QEMU opens it.
    pub(crate) fn rbd_image(&self, pool: &str, volume: VolumeId) -> RbdImage {
        RbdImage { conf: self.conf.clone(), user: USER, pool: pool.to_owned(), image: name(volume) }
    }

    /// The address of an image for QEMU's tools.
    pub(crate) fn address(&self, image: &str) -> PathBuf {
        let escaped = self.conf.replace('\\', "\\\\").replace(':', "\\:");
        format!("rbd:{image}:id={USER}:conf={escaped}:client_mount_timeout=30:rados_osd_op_timeout=60").into()
    }

    /// The key of our user, in base64.
    pub(crate) async fn key(&self) -> Result<String> {
        let name = format!("client.{USER}");
        let cannot = |error: ToolError| error.into_driver_error("cannot read the key for Ceph");
        let arguments = ["-c", &self.conf, "-n", &name, "--show-config-value", "keyring"].map(str::to_owned);
        let keyrings = run("ceph-conf", &arguments).await?.map_err(cannot)?;
        let keyrings = keyrings.trim().split([',', ' ']).filter(|keyring| Path::new(keyring).exists());
        for keyring in keyrings {
            if let Ok(key) = run("ceph-authtool", &[keyring, "-p", "-n", &name].map(str::to_owned)).await? {
                return Ok(key.trim().to_owned());
            }
        }
        Err(refused!("this node has no keyring for {name} at the paths that {} specifies", self.conf))
    }

    /// Runs `rbd` idempotently: the exit code `done` means that the change was already made.
    async fn ensure(&self, cannot: &str, done: i32, arguments: &[&str]) -> Result<()> {
        match self.rbd(arguments).await? {
            Ok(_) => Ok(()),
            Err(error) if error.code == Some(done) && !error.is_about_the_cluster() => Ok(()),
            Err(error) => Err(error.into_driver_error(cannot)),
        }
    }

    async fn rbd(&self, arguments: &[&str]) -> Result<Result<String, ToolError>> {
        run("rbd", &self.full_arguments(&TIMEOUT_OPTIONS, arguments)).await
    }

    fn full_arguments(&self, options: &[&str], arguments: &[&str]) -> Vec<String> {
        let own = ["-c", &self.conf, "--id", USER];
        own.iter().chain(options).chain(arguments).map(|word| (*word).to_owned()).collect()
    }
}

impl ToolError {
    fn is_missing(&self) -> bool {
        self.code == Some(NOT_FOUND) && !self.is_about_the_cluster()
    }

    /// The same exit code also reports a missing cluster or pool.
    fn is_about_the_cluster(&self) -> bool {
        self.text.contains("connect to the cluster") || self.text.contains("opening pool")
    }

    /// Most failures are transient: an unresponsive cluster, or a dead client still considered alive.
    fn into_driver_error(self, cannot: &str) -> DriverError {
        let last = self.text.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("no error output");
        if self.text.contains("opening pool") && self.code == Some(NOT_FOUND) {
            return refused!("{cannot}: {last}");
        }
        failed!("{cannot}: {last}")
    }
}

fn parse_epoch(text: &str) -> Option<AttachmentEpoch> {
    let (number, is_fenced) = match text.strip_suffix(FENCING) {
        Some(number) => (number, false),
        None => (text, true),
    };
    Some(AttachmentEpoch { number: number.parse().ok()?, is_fenced })
}

fn read<T: for<'a> Deserialize<'a>>(text: &str) -> Result<T> {
    serde_json::from_str(text).map_err(|error| failed!("cannot parse the output of the Ceph tool: {error}"))
}

async fn run(program: &str, arguments: &[String]) -> Result<Result<String, ToolError>> {
    let output = run_tool(Command::new(program).args(arguments).env("LC_ALL", "C")).await?;
    if output.status.success() {
        return Ok(Ok(String::from_utf8_lossy(&output.stdout).into_owned()));
    }
    Ok(Err(ToolError { code: output.status.code(), text: String::from_utf8_lossy(&output.stderr).into_owned() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attachment_epoch_is_parsed() {
        assert_eq!(parse_epoch("17"), Some(AttachmentEpoch { number: 17, is_fenced: true }));
        assert_eq!(parse_epoch("17 taking"), Some(AttachmentEpoch { number: 17, is_fenced: false }));
        assert_eq!(parse_epoch("mine"), None);
    }

    #[test]
    fn missing_image_differs_from_missing_cluster() {
        let error = |text: &str| ToolError { code: Some(NOT_FOUND), text: text.to_owned() };
        assert!(error("rbd: error opening image x: (2) No such file or directory").is_missing());
        let pool = error("rbd: error opening pool 'p': (2) No such file or directory\n");
        assert!(
            !pool.is_missing()
                && matches!(pool.into_driver_error("cannot"), DriverError::Refused(text) if text.contains("'p'"))
        );
        assert!(!error("rbd: couldn't connect to the cluster!\nrbd: listing images failed: (2)").is_missing());
    }
}
