//! Logging in to guests with the machine's own `ssh`.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// An SSH key and a known-hosts file.
pub struct Login {
    key: PathBuf,
    known_hosts: PathBuf,
}

impl Login {
    /// A new key in the directory `dir`.
    pub fn new(dir: &Path) -> Login {
        let key = dir.join("id_ed25519");
        let mut command = Command::new("ssh-keygen");
        command.args(["-q", "-t", "ed25519", "-N", "", "-C", "cell-test", "-f"]).arg(&key).stdin(Stdio::null());
        let status = command.status().expect("ssh-keygen is installed");
        assert!(status.success(), "ssh-keygen ended with {status}");
        Login { key, known_hosts: dir.join("known_hosts") }
    }

    /// The public key.
    pub fn public(&self) -> String {
        std::fs::read_to_string(self.key.with_extension("pub")).expect("ssh-keygen writes it").trim().to_owned()
    }

    /// Runs `command` in the guest at `address` and returns its stdout, or its stderr on failure.
    pub fn run(&self, address: &str, command: &str) -> Result<String, String> {
        self.run_as("tiny", address, command)
    }

    /// The same as another user.
    pub fn run_as(&self, user: &str, address: &str, command: &str) -> Result<String, String> {
        self.run_with(Command::new("ssh"), user, address, command, Stdio::null())
    }

    /// Like [`Login::run`], for a command that may hang.
    pub fn run_within(&self, limit: Duration, address: &str, command: &str) -> Result<String, String> {
        let mut ssh = Command::new("timeout");
        ssh.args(["--verbose", &limit.as_secs_f64().to_string(), "ssh"]);
        self.run_with(ssh, "tiny", address, command, Stdio::null())
    }

    /// Like `run`, with `input` as the command's standard input.
    pub fn run_with_input(&self, address: &str, command: &str, input: std::fs::File) -> Result<String, String> {
        self.run_with(Command::new("ssh"), "tiny", address, command, input.into())
    }

    fn run_with(
        &self,
        mut ssh: Command,
        user: &str,
        address: &str,
        command: &str,
        input: Stdio,
    ) -> Result<String, String> {
        let known_hosts = format!("UserKnownHostsFile={}", self.known_hosts.display());
        ssh.arg("-i").arg(&self.key).args(["-o", &known_hosts, "-o", "StrictHostKeyChecking=no"]);
        ssh.args(["-o", "BatchMode=yes", "-o", "ConnectTimeout=5", "-o", "LogLevel=ERROR"]);
        ssh.args(["-o", "ServerAliveInterval=5", "-o", "ServerAliveCountMax=3"]);
        let output = ssh.arg(format!("{user}@{address}")).arg(command).stdin(input).output();
        let output = output.map_err(|error| format!("ssh cannot be run: {error}"))?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }
}
