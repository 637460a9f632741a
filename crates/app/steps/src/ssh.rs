//! Logging in to a guest with the host's own `ssh`.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};

use crate::clock;

/// Under emulation a guest takes half a minute or more to boot, and its first key exchange takes seconds.
const SSH_TIMEOUT: Duration = Duration::from_secs(300);

/// The exit status of `ssh` when it fails itself, rather than the remote command.
const SSH_FAILED: i32 = 255;

/// The SSH key and address of a guest.
pub struct Login<'a> {
    /// The private key.
    pub key: &'a Path,
    /// The guest's address.
    pub address: &'a str,
    /// Guest addresses are reused, so their host keys are stored apart from the user's own list.
    pub known_hosts: &'a Path,
}

impl Login<'_> {
    /// Runs a command in the guest, retrying until its SSH server accepts the login.
    ///
    /// # Errors
    /// On timeout, or if the command itself fails.
    pub fn wait_for(&self, command: &str) -> anyhow::Result<String> {
        clock::wait_for("the guest's SSH server", SSH_TIMEOUT, || {
            let mut ssh = Command::new("ssh");
            ssh.args(self.options()).args(["-o", "BatchMode=yes", "-o", "ConnectTimeout=5", "-o", "LogLevel=ERROR"]);
            let output = ssh.arg(self.target()).arg(command).stdin(Stdio::null()).output().context("cannot run ssh")?;
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
            match output.status.code() {
                Some(0) => Ok(Ok(text(&output.stdout))),
                Some(SSH_FAILED) | None => Ok(Err(text(&output.stderr))),
                Some(code) => bail!("in the guest, `{command}` exited with {code}: {}", text(&output.stderr)),
            }
        })
    }

    /// The equivalent command line, for the user.
    pub fn line(&self) -> String {
        format!("ssh {} {}", self.options().join(" "), self.target())
    }

    fn options(&self) -> Vec<String> {
        let known_hosts = format!("UserKnownHostsFile={}", self.known_hosts.display());
        let key = self.key.display().to_string();
        ["-i", &key, "-o", "StrictHostKeyChecking=no", "-o", &known_hosts].map(str::to_owned).to_vec()
    }

    fn target(&self) -> String {
        format!("tiny@{}", self.address)
    }
}
