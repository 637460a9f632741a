//! Queries the state of etcd with `etcdctl`, independently of the binary under test.

use std::process::Command;

use serde_json::Value;

use super::host::{ETCD_CLIENTS, Host, at};
use super::{READY_WITHIN, Rig};
use crate::until;

impl Rig {
    /// The control host of the etcd leader; waits until there is one.
    ///
    /// # Panics
    /// If no leader is elected in time.
    pub fn leader(&self) -> Host {
        until("the quorum has a leader", READY_WITHIN, || {
            let mut output_text = Vec::new();
            for host in self.control() {
                match self.member(&host) {
                    Ok((id, leader)) if id == leader => return Ok(host),
                    other => output_text.push(format!("{}: {other:?}", host.name())),
                }
            }
            Err(output_text.join("; "))
        })
    }

    /// Succeeds if the member on a host follows the current leader, or is the leader.
    pub fn has_leader(&self, host: &Host) -> Result<(), String> {
        let (leader, followed) = (self.member(&self.leader())?.0, self.member(host)?.1);
        if leader == followed { Ok(()) } else { Err(format!("{} follows {followed:x}, not {leader:x}", host.name())) }
    }

    /// The id of the member on a host, and the id of the leader according to that member.
    fn member(&self, host: &Host) -> Result<(u64, u64), String> {
        let pki = |name: &str| self.host_dir(host).join("quorum").join(name);
        let mut etcdctl = Command::new("etcdctl");
        etcdctl.env("ETCDCTL_API", "3").args([
            "--command-timeout",
            "2s",
            "--dial-timeout",
            "1s",
            "--write-out",
            "json",
        ]);
        etcdctl.arg("--endpoints").arg(format!("https://{}", at(self.net.address(host.octet()), ETCD_CLIENTS)));
        etcdctl.arg("--cacert").arg(pki("authority.crt"));
        etcdctl.arg("--cert").arg(pki("member.crt")).arg("--key").arg(pki("member.key"));
        let output = etcdctl.args(["endpoint", "status"]).output().map_err(|error| error.to_string())?;
        let output_text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        if !output.status.success() {
            return Err(output_text(&output.stderr));
        }
        let status: Value = serde_json::from_slice(&output.stdout).map_err(|error| error.to_string())?;
        let status = &status[0]["Status"];
        let number = |value: &Value| value.as_u64().ok_or_else(|| status.to_string());
        Ok((number(&status["header"]["member_id"])?, number(&status["leader"])?))
    }
}
