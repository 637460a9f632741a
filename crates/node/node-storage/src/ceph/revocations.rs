//! Stores the revocations of nodes' [leases](driver::lease) in Ceph's blocklist.
//!
//! The monitors serve that list without any OSD, and a client with the profile `rbd` may add to it but not remove from it. A
//! revocation is an entry for a reserved address that stands for the node. Its nonce is the highest revoked incarnation.

use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use qemu::{Context, Result, failed, refused};

use super::session::PYTHON;
use super::{BLOCKLIST_SECONDS, Ceph, run};

const PROGRAM: &str = include_str!("revocations.py");
/// Short, since a new connection tries other monitors.
const TIMEOUT_OPTIONS: [&str; 4] = ["--client-mount-timeout", "4", "--rados-mon-op-timeout", "3"];

/// The address of a node in 240.0.0.0/4, which no host has.
fn derive_address(cell: &str, node: &str) -> SocketAddrV4 {
    let hash = ring::digest::digest(&ring::digest::SHA256, format!("{cell}/{node}").as_bytes());
    let bytes = hash.as_ref();
    SocketAddrV4::new(
        Ipv4Addr::new(bytes[0] | 0xf0, bytes[1], bytes[2], bytes[3]),
        u16::from_be_bytes([bytes[4], bytes[5]]),
    )
}

impl Ceph {
    /// The id of the cluster in the configuration file, if that has one.
    pub async fn read_configured_fsid(&self) -> Option<String> {
        let mut command = self.tool("ceph-conf");
        let fsid = run(command.args(["-c", &self.conf, "--show-config-value", "fsid"])).await.ok()?.ok()?;
        fsid.contains(|digit: char| digit.is_ascii_hexdigit() && digit != '0').then(|| fsid.trim().to_owned())
    }

    /// Revokes the leases of a node up to this incarnation.
    pub async fn revoke_lease(&self, cell: &str, node: &str, incarnation: u64) -> Result<()> {
        let nonce = u32::try_from(incarnation).ok().filter(|nonce| *nonce > 0);
        let nonce = nonce.ok_or_else(|| refused!("Ceph cannot store the incarnation {incarnation} of {node}"))?;
        let entry = format!("{}/{nonce}", derive_address(cell, node));
        let add = ["osd", "blocklist", "add", &entry, BLOCKLIST_SECONDS];
        self.monitor_command("cannot revoke the lease", &add).await.map(drop)
    }
}

/// A connection to the monitors. Its calls block, and it is unusable after an error.
pub struct RevocationReader {
    process: Child,
    requests: ChildStdin,
    replies: BufReader<ChildStdout>,
}

impl RevocationReader {
    /// Connects to the cluster of this host, to read the revocations of one node.
    pub fn open(cell: &str, node: &str) -> Result<RevocationReader> {
        let conf = super::locate_conf();
        let mut python = Command::new(PYTHON);
        python.args(["-I", "-c", PROGRAM, &conf, &super::read_user(&conf), &derive_address(cell, node).to_string()]);
        python.args(TIMEOUT_OPTIONS).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut process = python.spawn().context("cannot start Python")?;
        let requests = process.stdin.take().ok_or_else(|| failed!("the Ceph client has no input"))?;
        let replies = process.stdout.take().ok_or_else(|| failed!("the Ceph client has no output"))?;
        Ok(RevocationReader { process, requests, replies: BufReader::new(replies) })
    }

    /// The highest revoked incarnation, as of a moment during this call.
    pub fn read(&mut self) -> Result<Option<u64>> {
        // The write fails only if the process has ended, and its last reply has the reason.
        let _written = self.requests.write_all(b"\n");
        let mut line = String::new();
        self.replies.read_line(&mut line).context("cannot read from the Ceph client")?;
        let reply: Result<Option<u64>, String> =
            serde_json::from_str(&line).map_err(|_| failed!("the Ceph client has ended without a reply"))?;
        reply.map_err(|error| failed!("Ceph's monitors do not answer: {error}"))
    }
}

impl Drop for RevocationReader {
    fn drop(&mut self) {
        let _may_have_ended = self.process.kill();
        let _reaped = self.process.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of different releases must agree on it.
    #[test]
    fn address_of_a_node_never_changes() {
        assert_eq!(derive_address("cell", "n1").to_string(), "240.74.109.153:2735");
    }
}
