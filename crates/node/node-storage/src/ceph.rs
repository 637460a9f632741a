//! Ceph, through its command-line tools and its Python bindings.
//!
//! The cluster is the one that the host's other Ceph clients use, as configured in `/etc/ceph/ceph.conf` or the file
//! named by `CEPH_CONF`. The user is `client.mainstay`, or the host's own in a managed cluster, with Ceph's profile `rbd`.
//! A volume is an image named `volume-ID`, as in OpenStack, or `mainstay-volume-ID` in a pool that OpenStack uses too.
//!
//! This file runs the tools. `image` has the operations on one image, `fencing` its attachment epoch, `clones` its
//! snapshots and clones, and `diff` its extents. `cleanup` removes unused hidden images, and `space` measures pools.
//! `adoption` takes images over from OpenStack, and `protected` removes the snapshots that they bring along.
//! `session` makes the many small requests of fencing over one connection. `revocations` ends the leases of nodes.

pub(crate) mod adoption;
pub(crate) mod cleanup;
pub(crate) mod clones;
mod diff;
pub(crate) mod fencing;
pub(crate) mod image;
mod protected;
pub(crate) mod revocations;
mod session;
pub(crate) mod space;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use driver::known_bugs::{self, Version};
use driver::{DriverError, FailureCode};
use qemu::tools::{Tools, run_tool};
use qemu::{Result, failed, refused};
use serde::Deserialize;
use tokio::process::Command;
use world::World;

use self::session::Sessions;

const USER: &str = "mainstay";
/// Begins the first line of a configuration file that Mainstay has written. The name of the host's own user follows.
pub const MANAGED_HEADING: &str = "# Managed by Mainstay, which overwrites changes. User: ";
const CONF: &str = "/etc/ceph/ceph.conf";
/// The environment variable that points all Ceph clients to another configuration file.
const CONF_VARIABLE: &str = "CEPH_CONF";
/// How long a fenced client stays blocklisted: until its process cannot exist any more. Ceph's default is one hour.
const BLOCKLIST_SECONDS: &str = "31536000";
/// The tools time out on an unresponsive cluster. Guests wait indefinitely.
const TIMEOUT_OPTIONS: [&str; 6] =
    ["--client-mount-timeout", "30", "--rados-mon-op-timeout", "30", "--rados-osd-op-timeout", "60"];
/// Exit codes of the tools.
const NOT_FOUND: i32 = 2;
const BUSY: i32 = 16;
const EXISTS: i32 = 17;
const INVALID: i32 = 22;

/// A client of a cluster.
#[derive(Clone, Debug)]
pub struct Ceph {
    conf: String,
    user: String,
    /// The release of the Ceph tools on this node.
    pub release: String,
    /// A shell script that replaces all programs.
    #[cfg(test)]
    script: Option<PathBuf>,
    key: Arc<parking_lot::Mutex<Option<CachedKey>>>,
    fsid: Arc<tokio::sync::Mutex<Option<CachedFsid>>>,
    sessions: Arc<Sessions>,
}

/// The user's key, which is valid while the files from which it was read are unchanged.
struct CachedKey {
    key: String,
    keyring: PathBuf,
    /// The content of the configuration file and of the keyring.
    files: [Option<Vec<u8>>; 2],
}

impl std::fmt::Debug for CachedKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("CachedKey").field("keyring", &self.keyring).finish_non_exhaustive()
    }
}

/// The id of the cluster, which is valid while the configuration file is unchanged.
#[derive(Debug)]
struct CachedFsid {
    fsid: String,
    conf_modified: Option<std::time::SystemTime>,
}

/// The exit code and error output of a failed tool.
struct ToolError {
    code: Option<i32>,
    text: String,
}

impl Ceph {
    /// Detects Ceph: requires its tools and QEMU's RBD driver.
    pub async fn find(world: &World, tools: &Tools) -> Option<Ceph> {
        Ceph::find_with(world, tools, locate_conf()).await
    }

    /// The same for the cluster in the configuration file `conf`.
    pub async fn find_with(world: &World, tools: &Tools, conf: String) -> Option<Ceph> {
        let output = Command::new("rbd").arg("--version").stdin(Stdio::null()).output().await.ok()?;
        let output = String::from_utf8_lossy(&output.stdout).into_owned();
        let formats = Command::new(&tools.qemu_img).arg("--help").stdin(Stdio::null()).output();
        let formats = String::from_utf8_lossy(&formats.await.ok()?.stdout).into_owned();
        let release = output.strip_prefix("ceph version ")?.split_whitespace().next()?.to_owned();
        formats.split_whitespace().any(|format| format == "rbd").then(|| Ceph {
            user: read_user(&conf),
            conf,
            release,
            #[cfg(test)]
            script: None,
            key: Arc::default(),
            fsid: Arc::default(),
            sessions: Arc::new(Sessions::new(world)),
        })
    }

    /// The key of our user, in base64.
    pub(crate) async fn key(&self) -> Result<String> {
        let files = |keyring: &Path| [Path::new(&self.conf), keyring].map(|file| std::fs::read(file).ok());
        if let Some(cached) = self.key.lock().as_ref().filter(|cached| cached.files == files(&cached.keyring)) {
            return Ok(cached.key.clone());
        }
        let name = format!("client.{}", self.user);
        let cannot = |error: ToolError| error.into_driver_error("cannot read the key for Ceph");
        let arguments = ["-c", &self.conf, "-n", &name, "--show-config-value", "keyring"];
        let keyrings = run(Command::new("ceph-conf").args(arguments)).await?.map_err(cannot)?;
        for keyring in keyrings.trim().split([',', ' ']) {
            if !Path::new(keyring).exists() {
                continue;
            }
            let files = files(Path::new(keyring));
            if let Ok(key) = run(Command::new("ceph-authtool").args([keyring, "-p", "-n", &name])).await? {
                let key = key.trim().to_owned();
                *self.key.lock() = Some(CachedKey { key: key.clone(), keyring: keyring.into(), files });
                return Ok(key);
            }
        }
        Err(refused!(
            StorageBackendFailed,
            "this node has no keyring for {name} at the paths that {} specifies",
            self.conf
        ))
    }

    /// The id of the cluster. It is cached, because `ceph` takes several times as long to start as `rbd`.
    async fn read_fsid(&self) -> Result<String> {
        let conf_modified = std::fs::metadata(&self.conf).and_then(|file| file.modified()).ok();
        let mut cached = self.fsid.lock().await;
        if let Some(cached) = cached.as_ref().filter(|cached| cached.conf_modified == conf_modified) {
            return Ok(cached.fsid.clone());
        }
        let fsid = self.monitor_command("cannot identify the Ceph cluster", &["fsid"]).await?.trim().to_owned();
        *cached = Some(CachedFsid { fsid: fsid.clone(), conf_modified });
        Ok(fsid)
    }

    /// Removes an object from the pool with this name, if it exists. That needs write access in either case.
    async fn remove_object(&self, pool: &str, object: &str) -> Result<()> {
        match run(&mut self.client_command("rados", &["--pool", pool, "rm", object])).await? {
            // The tool exits with 1 after every error.
            Err(error) if error.is_about_the_cluster() || !error.text.contains(&format!("{object}: (2) ")) => {
                Err(error.into_driver_error(&format!("cannot write to the pool {pool}")))
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// A version with a known bug among those that the cluster's OSDs run.
    pub(crate) async fn find_bad_osd_version(&self) -> Result<Option<Version>> {
        let output =
            self.monitor_command("cannot query the versions of Ceph", &["osd", "versions", "--format", "json"]).await?;
        let counts: std::collections::BTreeMap<String, u64> = read(&output)?;
        let mut versions = counts.keys().filter_map(|text| Version::find_in(text));
        Ok(versions.find(|version| known_bugs::of("Ceph", *version).next().is_some()))
    }

    /// Runs `rbd` and returns its output. `cannot` prefixes its errors.
    async fn require(&self, cannot: &str, arguments: &[&str]) -> Result<String> {
        self.rbd(arguments).await?.map_err(|error| error.into_driver_error(cannot))
    }

    /// The same, except that the exit code `expected` gives `None`.
    async fn unless(&self, cannot: &str, expected: i32, arguments: &[&str]) -> Result<Option<String>> {
        match self.rbd(arguments).await? {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.is(expected) => Ok(None),
            Err(error) => Err(error.into_driver_error(cannot)),
        }
    }

    /// Runs `rbd` idempotently: the exit code `done` means that the change was already made.
    async fn ensure(&self, cannot: &str, done: i32, arguments: &[&str]) -> Result<()> {
        self.unless(cannot, done, arguments).await.map(drop)
    }

    async fn rbd(&self, arguments: &[&str]) -> Result<Result<String, ToolError>> {
        run(&mut self.rbd_command(arguments)).await
    }

    fn tool(&self, name: &str) -> Command {
        #[cfg(test)]
        if let Some(script) = &self.script {
            let mut command = Command::new("sh");
            command.arg(script).arg(name);
            return command;
        }
        Command::new(name)
    }

    fn rbd_command(&self, arguments: &[&str]) -> Command {
        self.client_command("rbd", arguments)
    }

    fn client_command(&self, tool: &str, arguments: &[&str]) -> Command {
        let mut command = self.tool(tool);
        command.args(["-c", &self.conf, "--id", &self.user]).args(TIMEOUT_OPTIONS).args(arguments);
        command
    }

    /// Sends a command to the monitors, and returns its output.
    async fn monitor_command(&self, cannot: &str, arguments: &[&str]) -> Result<String> {
        let mut command = self.tool("ceph");
        command.args(["-c", &self.conf, "--id", &self.user, "--connect-timeout", "30"]).args(arguments);
        run(&mut command).await?.map_err(|error| error.into_driver_error(cannot))
    }
}

impl ToolError {
    /// Whether the tool ended with this code because of the image.
    fn is(&self, code: i32) -> bool {
        self.code == Some(code) && !self.is_about_the_cluster()
    }

    /// The exit code of a missing image also reports a missing cluster or pool.
    fn is_about_the_cluster(&self) -> bool {
        self.text.contains("connect to the cluster") || self.text.contains("opening pool")
    }

    /// Most failures are transient: an unresponsive cluster, or a dead client still considered alive.
    fn into_driver_error(self, cannot: &str) -> DriverError {
        let last = self.text.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("no error output");
        let failure = qemu::tool_failure(cannot, last).or_code(FailureCode::StorageBackendFailed);
        if self.text.contains("opening pool") && self.code == Some(NOT_FOUND) {
            return DriverError::Refused(failure);
        }
        DriverError::Failed(failure)
    }
}

fn locate_conf() -> String {
    std::env::var(CONF_VARIABLE).unwrap_or_else(|_| CONF.to_owned())
}

fn read_user(conf: &str) -> String {
    let text = std::fs::read_to_string(conf).unwrap_or_default();
    text.lines().next().and_then(|line| line.strip_prefix(MANAGED_HEADING)).unwrap_or(USER).to_owned()
}

fn read<T: for<'a> Deserialize<'a>>(text: &str) -> Result<T> {
    serde_json::from_str(text)
        .map_err(|error| failed!(StorageBackendFailed, "cannot parse the output of the Ceph tool: {error}"))
}

async fn run(command: &mut Command) -> Result<Result<String, ToolError>> {
    let output = run_tool(command.env("LC_ALL", "C")).await?;
    if output.status.success() {
        return Ok(Ok(String::from_utf8_lossy(&output.stdout).into_owned()));
    }
    Ok(Err(ToolError { code: output.status.code(), text: String::from_utf8_lossy(&output.stderr).into_owned() }))
}
