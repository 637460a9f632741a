//! Ceph, by its own programs: images in pools, and who may write to them.
//!
//! The cluster is the one that the host's other clients of Ceph use: `/etc/ceph/ceph.conf` describes it, or the file that `CEPH_CONF`
//! names. The user is `client.mainstay`, with the rights that Ceph's own profile `rbd` gives.
//!
//! A volume is an image named `volume-ID`, as OpenStack names them. With it is kept whose turn it is to write: the number of the latest
//! attachment. Whoever comes with a higher one notes it first, then has the cluster refuse everybody else who has the image open, and opens
//! it last. Whoever opens it for a guest that had it before looks at the number after that. So one of two who come at once sees the other.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use driver::{DriverError, VolumeId};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::disk::{Tools, missing};
use crate::volume_data::bytes_of;

const USER: &str = "mainstay";
/// Before the id of a volume, in the name of its image.
const VOLUME: &str = "volume-";
const CONF: &str = "/etc/ceph/ceph.conf";
/// The variable by which all clients of Ceph are told of another file.
const CONF_VARIABLE: &str = "CEPH_CONF";
/// The name under which an image says whose turn it is.
const TURN: &str = "mainstay.turn";
/// Behind the number while its owner is still having others refused.
const TAKING: &str = " taking";
/// How long the cluster refuses who was shut out: until nothing of that process can be left. Ceph forgets it after an hour otherwise.
const SHUT_OUT_SECONDS: &str = "31536000";
/// A cluster that does not answer is given up. Guests wait for it without end.
const PATIENCE: [&str; 6] =
    ["--client-mount-timeout", "30", "--rados-mon-op-timeout", "30", "--rados-osd-op-timeout", "60"];
/// The errors that the programs end with.
const NOT_FOUND: i32 = 2;
const EXISTS: i32 = 17;

/// Reaches a cluster.
#[derive(Clone, Debug)]
pub(crate) struct Ceph {
    conf: String,
    /// The release of its programs here.
    pub(crate) release: String,
}

/// Whose turn it is to write to an image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Turn {
    /// The number of the latest attachment; 0: there was none.
    pub(crate) number: u64,
    /// Whether nobody else can write any more.
    pub(crate) is_alone: bool,
}

/// What a program said instead of doing something.
struct Refusal {
    code: Option<i32>,
    text: String,
}

/// Somebody who has an image open, or has it locked.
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
    images: Vec<Used>,
}

#[derive(Deserialize)]
struct Used {
    used_size: u64,
}

#[derive(Deserialize)]
struct Pool {
    pool_name: String,
    /// With commas between them.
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

/// Where it is while it is being made.
pub(crate) fn unfinished(image: &str) -> String {
    format!("{image}.new")
}

impl Ceph {
    /// Ceph, if its programs and QEMU's driver for it are here.
    pub(crate) async fn find(tools: &Tools) -> Option<Ceph> {
        let said = tokio::process::Command::new("rbd").arg("--version").stdin(Stdio::null()).output().await.ok()?;
        let said = String::from_utf8_lossy(&said.stdout).into_owned();
        let formats = tokio::process::Command::new(&tools.qemu_img).arg("--help").stdin(Stdio::null()).output();
        let formats = String::from_utf8_lossy(&formats.await.ok()?.stdout).into_owned();
        let release = said.strip_prefix("ceph version ")?.split_whitespace().next()?.to_owned();
        formats.split_whitespace().any(|format| format == "rbd").then(|| {
            let conf = std::env::var(CONF_VARIABLE).unwrap_or_else(|_| CONF.to_owned());
            Ceph { conf, release }
        })
    }

    /// The size of an image in bytes; nothing if it is not there.
    pub(crate) async fn bytes(&self, image: &str) -> Result<Option<u64>, DriverError> {
        match self.rbd(&["info", "--format", "json", image]).await? {
            Ok(text) => Ok(Some(read::<Info>(&text)?.size)),
            Err(refusal) if refusal.is_missing() => Ok(None),
            Err(refusal) => Err(refusal.because("cannot look at the volume")),
        }
    }

    /// The volumes in a pool.
    pub(crate) async fn volumes(&self, pool: &str) -> Result<Vec<VolumeId>, DriverError> {
        let listed = self.rbd(&["ls", "--format", "json", pool]).await?;
        let names: Vec<String> = read(&listed.map_err(|refusal| refusal.because("cannot look into the pool"))?)?;
        Ok(names.iter().filter_map(|name| name.strip_prefix(VOLUME)?.parse().ok()).collect())
    }

    /// The pools that take no writes, for their quota or for the disks under them.
    pub(crate) async fn full_pools(&self) -> Result<BTreeSet<String>, DriverError> {
        let asked = self.whole(&["--connect-timeout", "30"], &["osd", "pool", "ls", "detail", "--format", "json"]);
        let listed = run("ceph", &asked).await?.map_err(|refusal| refusal.because("cannot look at the pools"))?;
        let is_full = |pool: &Pool| pool.flags_names.split(',').any(|flag| flag == "full");
        Ok(read::<Vec<Pool>>(&listed)?.into_iter().filter(is_full).map(|pool| pool.pool_name).collect())
    }

    /// Makes an empty image, unless it is there.
    pub(crate) async fn create(&self, image: &str, gib: u64) -> Result<(), DriverError> {
        let size = format!("{gib}G");
        self.ensure("cannot make the volume", EXISTS, &["create", "--size", &size, image]).await
    }

    /// Makes sure that an image is at least so large. Returns whether it is there.
    pub(crate) async fn grow(&self, image: &str, gib: u64) -> Result<bool, DriverError> {
        let Some(bytes) = self.bytes(image).await? else { return Ok(false) };
        if bytes >= bytes_of(gib)? {
            return Ok(true);
        }
        let size = format!("{gib}G");
        let done = self.rbd(&["resize", "--no-progress", "--size", &size, image]).await?;
        done.map(|_| true).map_err(|refusal| refusal.because("cannot make the volume larger"))
    }

    /// What is whole gets its name.
    pub(crate) async fn finish(&self, image: &str) -> Result<(), DriverError> {
        self.ensure("cannot make the volume", EXISTS, &["rename", &unfinished(image), image]).await
    }

    /// Removes an image with what was made of it and not finished.
    pub(crate) async fn remove(&self, image: &str) -> Result<(), DriverError> {
        let cannot = "cannot remove the volume";
        self.ensure(cannot, NOT_FOUND, &["snap", "purge", "--no-progress", image]).await?;
        self.ensure(cannot, NOT_FOUND, &["rm", "--no-progress", image]).await
    }

    /// Keeps what an image is at this moment, under this name.
    pub(crate) async fn hold(&self, image: &str, moment: &str) -> Result<String, DriverError> {
        let held = format!("{image}@{moment}");
        self.ensure("cannot copy the volume", EXISTS, &["snap", "create", "--no-progress", &held]).await?;
        Ok(held)
    }

    /// Keeps it no longer.
    pub(crate) async fn let_go(&self, held: &str) -> Result<(), DriverError> {
        self.ensure("cannot copy the volume", NOT_FOUND, &["snap", "rm", "--no-progress", held]).await
    }

    /// Copies what is held to an image that is not there.
    pub(crate) async fn copy(&self, held: &str, image: &str) -> Result<(), DriverError> {
        let done = self.rbd(&["copy", "--no-progress", held, image]).await?;
        done.map(drop).map_err(|refusal| refusal.because("cannot copy the volume"))
    }

    pub(crate) async fn turn(&self, image: &str) -> Result<Turn, DriverError> {
        match self.rbd(&["image-meta", "get", image, TURN]).await? {
            Ok(text) => parse_turn(text.trim())
                .ok_or_else(|| DriverError::Refused(format!("the volume {image} does not say who may write to it"))),
            Err(refusal) if refusal.text.contains("getting metadata failed") && refusal.code == Some(NOT_FOUND) => {
                Ok(Turn::default())
            }
            Err(refusal) => Err(refusal.because("cannot find out who may write to the volume")),
        }
    }

    /// Makes it the turn of the attachment with this number, whose guest does not have the image open yet. From then on nobody else can
    /// write. Returns whether it could: a later attachment stays.
    pub(crate) async fn take(&self, image: &str, number: u64) -> Result<bool, DriverError> {
        let now = self.turn(image).await?;
        if now.number > number || (now.number == number && now.is_alone) {
            return Ok(now.number == number);
        }
        // Before any write: that would break a dead holder's lock, and blocklist it for Ceph's default of one hour only.
        self.fence(image).await?;
        self.note(image, &format!("{number}{TAKING}")).await?;
        // Again, for a client that opened the image before it could see the new number.
        for key in self.fence(image).await? {
            self.remove_metadata(image, &key).await?;
        }
        self.note(image, &number.to_string()).await?;
        Ok(true)
    }

    /// Blocklists every client of an image: watchers, lock holders and registered ones. Returns the keys of the last.
    async fn fence(&self, image: &str) -> Result<Vec<String>, DriverError> {
        let listed = self.rbd(&["image-meta", "list", "--format", "json", image]).await?;
        let listed = listed.map_err(|refusal| refusal.because("cannot list the clients of the volume"))?;
        let mut registered: BTreeMap<String, String> =
            if listed.trim().is_empty() { BTreeMap::new() } else { read(&listed)? };
        registered.retain(|key, _| key.starts_with(&client_key(image, "")));
        let mut clients: BTreeSet<String> = self.clients(image).await?.into_iter().collect();
        clients.extend(registered.values().flat_map(|addresses| addresses.split_whitespace()).map(str::to_owned));
        for client in clients {
            tracing::warn!(image, client, "fencing a previous client of a volume");
            let blocklist = ["osd", "blocklist", "add", &client, SHUT_OUT_SECONDS];
            let done = run("ceph", &self.whole(&["--connect-timeout", "30"], &blocklist)).await?;
            done.map_err(|refusal| refusal.because("cannot fence the previous client of the volume"))?;
        }
        Ok(registered.into_keys().collect())
    }

    /// Stores the addresses of the present clients of an image under `name`.
    pub(crate) async fn register(&self, image: &str, name: &str) -> Result<(), DriverError> {
        let addresses = self.clients(image).await?.join(" ");
        let done = self.rbd(&["image-meta", "set", image, &client_key(image, name), &addresses]).await?;
        done.map(drop).map_err(|refusal| refusal.because("cannot register the client of the volume"))
    }

    pub(crate) async fn unregister(&self, image: &str, name: &str) -> Result<(), DriverError> {
        self.remove_metadata(image, &client_key(image, name)).await
    }

    async fn remove_metadata(&self, image: &str, key: &str) -> Result<(), DriverError> {
        self.ensure("cannot unregister a client of the volume", NOT_FOUND, &["image-meta", "remove", image, key]).await
    }

    /// An upper bound of the bytes that have been written to an image.
    pub(crate) async fn used_bytes(&self, image: &str) -> Result<u64, DriverError> {
        let listed = self.rbd(&["du", "--format", "json", image]).await?;
        let usage: Usage = read(&listed.map_err(|refusal| refusal.because("cannot measure the volume"))?)?;
        Ok(usage.images.iter().map(|it| it.used_size).sum())
    }

    async fn note(&self, image: &str, turn: &str) -> Result<(), DriverError> {
        let done = self.rbd(&["image-meta", "set", image, TURN, turn]).await?;
        done.map(drop).map_err(|refusal| refusal.because("cannot note who may write to the volume"))
    }

    /// Who has an image open, or has it locked: one that was cut off from the cluster is forgotten by the first list after a while, and
    /// stays in the second.
    async fn clients(&self, image: &str) -> Result<Vec<String>, DriverError> {
        let cannot = |refusal: Refusal| refusal.because("cannot find out who has the volume open");
        let watching = self.rbd(&["status", "--format", "json", image]).await?.map_err(cannot)?;
        let locking = self.rbd(&["lock", "ls", "--format", "json", image]).await?.map_err(cannot)?;
        let all = read::<Status>(&watching)?.watchers.into_iter().chain(read::<Vec<Client>>(&locking)?);
        let mut all: Vec<String> = all.map(|client| client.address).collect();
        all.sort_unstable();
        all.dedup();
        Ok(all)
    }

    /// The node of an image for QEMU, which needs the secret with the id `key`.
    pub(crate) fn node(&self, node: &str, pool: &str, volume: VolumeId, key: &str) -> Value {
        json!({
            "driver": "rbd", "node-name": node, "pool": pool, "image": name(volume), "conf": self.conf,
            "user": USER, "key-secret": key, "discard": "unmap",
        })
    }

    /// An image as QEMU's tools are told of it.
    pub(crate) fn address(&self, image: &str) -> PathBuf {
        let escaped = self.conf.replace('\\', "\\\\").replace(':', "\\:");
        format!("rbd:{image}:id={USER}:conf={escaped}:client_mount_timeout=30:rados_osd_op_timeout=60").into()
    }

    /// The key of our user, in base64.
    pub(crate) async fn key(&self) -> Result<String, DriverError> {
        let name = format!("client.{USER}");
        let cannot = |refusal: Refusal| refusal.because("cannot read the key for Ceph");
        let asked = ["-c", &self.conf, "-n", &name, "--show-config-value", "keyring"].map(str::to_owned);
        let places = run("ceph-conf", &asked).await?.map_err(cannot)?;
        let places = places.trim().split([',', ' ']).filter(|place| Path::new(place).exists());
        for place in places {
            if let Ok(key) = run("ceph-authtool", &[place, "-p", "-n", &name].map(str::to_owned)).await? {
                return Ok(key.trim().to_owned());
            }
        }
        Err(DriverError::Refused(format!("no keyring for {name} is on this node, as {} names them", self.conf)))
    }

    /// Does it, or finds that it is done: then the program ends with the error `done`.
    async fn ensure(&self, cannot: &str, done: i32, arguments: &[&str]) -> Result<(), DriverError> {
        match self.rbd(arguments).await? {
            Ok(_) => Ok(()),
            Err(refusal) if refusal.code == Some(done) && !refusal.is_about_the_cluster() => Ok(()),
            Err(refusal) => Err(refusal.because(cannot)),
        }
    }

    async fn rbd(&self, arguments: &[&str]) -> Result<Result<String, Refusal>, DriverError> {
        run("rbd", &self.whole(&PATIENCE, arguments)).await
    }

    fn whole(&self, options: &[&str], arguments: &[&str]) -> Vec<String> {
        let own = ["-c", &self.conf, "--id", USER];
        own.iter().chain(options).chain(arguments).map(|word| (*word).to_owned()).collect()
    }
}

impl Refusal {
    fn is_missing(&self) -> bool {
        self.code == Some(NOT_FOUND) && !self.is_about_the_cluster()
    }

    /// The same error says that there is no cluster, or no such pool.
    fn is_about_the_cluster(&self) -> bool {
        self.text.contains("connect to the cluster") || self.text.contains("opening pool")
    }

    /// Whatever it is may pass: a cluster that does not answer, a client that is taken for one that lives.
    fn because(self, cannot: &str) -> DriverError {
        let last = self.text.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("it says nothing more");
        if self.text.contains("opening pool") && self.code == Some(NOT_FOUND) {
            return DriverError::Refused(format!("{cannot}: {last}"));
        }
        DriverError::Failed(format!("{cannot}: {last}"))
    }
}

fn parse_turn(text: &str) -> Option<Turn> {
    let (number, is_alone) = match text.strip_suffix(TAKING) {
        Some(number) => (number, false),
        None => (text, true),
    };
    Some(Turn { number: number.parse().ok()?, is_alone })
}

fn read<T: for<'a> Deserialize<'a>>(text: &str) -> Result<T, DriverError> {
    serde_json::from_str(text)
        .map_err(|error| DriverError::Failed(format!("what Ceph's program says is unknown: {error}")))
}

async fn run(program: &str, arguments: &[String]) -> Result<Result<String, Refusal>, DriverError> {
    let mut command = tokio::process::Command::new(program);
    command.args(arguments).env("LC_ALL", "C").stdin(Stdio::null()).kill_on_drop(true);
    let output = command.output().await.map_err(|error| missing(Path::new(program), &error))?;
    if output.status.success() {
        return Ok(Ok(String::from_utf8_lossy(&output.stdout).into_owned()));
    }
    Ok(Err(Refusal { code: output.status.code(), text: String::from_utf8_lossy(&output.stderr).into_owned() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn turn_is_read_as_it_was_noted() {
        assert_eq!(parse_turn("17"), Some(Turn { number: 17, is_alone: true }));
        assert_eq!(parse_turn("17 taking"), Some(Turn { number: 17, is_alone: false }));
        assert_eq!(parse_turn("mine"), None);
    }

    #[test]
    fn missing_image_is_told_from_a_missing_cluster() {
        let refusal = |text: &str| Refusal { code: Some(NOT_FOUND), text: text.to_owned() };
        assert!(refusal("rbd: error opening image x: (2) No such file or directory").is_missing());
        let pool = refusal("rbd: error opening pool 'p': (2) No such file or directory\n");
        assert!(
            !pool.is_missing() && matches!(pool.because("cannot"), DriverError::Refused(text) if text.contains("'p'"))
        );
        assert!(!refusal("rbd: couldn't connect to the cluster!\nrbd: listing images failed: (2)").is_missing());
    }
}
