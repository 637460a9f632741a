//! A server whose guest runs a job on each volume that is attached to it.
//!
//! Its data consists of 16 random letters, so it compresses to a half, and no two blocks of 64 KiB are equal.

use anyhow::ensure;
use http::Method;
use serde_json::json;

use super::options::PIECE_MIB;
use super::options::volume_gib;
use super::testbed::{NODE, Testbed};
use crate::figures::real_server::Server;

/// `fill` spreads the pieces evenly over the disk, except its first `base` pieces. `change` overwrites every hundredth block of 64 KiB in them.
/// `write_for_ever` reports the completion time of each write of 4 KiB.
const SCRIPT: &str = r#"#!/bin/sh
(
say() { echo "bench: $*." > /dev/ttyS0; }
pieces=PIECES
disk=vdc base=0
letters=a-pa-pa-pa-p
renew() { head -c 9437184 /dev/urandom | tr '\000-\377' $letters$letters$letters$letters > /tmp/block; }
put() { dd if=/tmp/block of=/dev/$disk bs=$1 skip=$2 seek=$3 count=1 iflag=skip_bytes,fullblock oflag=direct conv=notrunc; }
fill() {
  renew
  for at in $(seq 0 $((pieces - 1))); do put 8M $at $((base + at * stride)) || return; done
}
change() {
  renew
  for at in $(seq $((number % 100)) 100 $((pieces * 128 - 1))); do
    put 64k $((at * 7 % 8388608)) $(((base + at / 128 * stride) * 128 + at % 128)) || return
  done
}
write_for_ever() {
  at=0
  while put 4k 0 $at; do
    read -r time rest < /proc/uptime
    say "at $time"
    at=$(((at + 4099) % (pieces * 2048)))
  done
  return 1
}
say ready
number=0
while :; do
  number=$((number + 1))
  until [ -b /dev/vdc ]; do sleep 0.5; done
  stride=$((($(cat /sys/block/$disk/size) / 16384 - base) / pieces))
  JOB
  say "job $number: $?"
  say "ended $number"
  while [ -b /dev/vdc ]; do sleep 0.5; done
  say "went $number"
done
) > /dev/null 2>&1 &
"#;

pub(super) struct Writer {
    pub(super) server: Server,
    /// The number of attachments so far, which is `$number` in a job.
    attachments: usize,
}

impl Writer {
    /// Boots it. `job` is a shell command, which may call the functions of [`SCRIPT`] for `data_mib` of data.
    pub(super) async fn start(testbed: &mut Testbed, job: &str, data_mib: u64) -> anyhow::Result<Writer> {
        let script = render(job, data_mib);
        let mut server = Server::start(&mut testbed.admin, (NODE, "m1.tiny"), &script).await?;
        server.wait_for_output("bench: ready.").await?;
        Ok(Writer { server, attachments: 0 })
    }

    /// Boots one that runs `job` on an ephemeral disk for `data_mib` of data.
    pub(super) async fn on_own_disk(testbed: &mut Testbed, job: &str, data_mib: u64) -> anyhow::Result<Writer> {
        let flavor = json!({ "name": "scratch", "vcpus": 1, "ram": 128, "disk": 1, "OS-FLV-EXT-DATA:ephemeral": volume_gib(data_mib) });
        let mut connection = Server::connected(&mut testbed.admin).await?;
        connection.ask(Method::POST, "/compute/v2.1/flavors", &json!({ "flavor": flavor })).await?;
        let script = render(job, data_mib).replace("vdc", "vdb");
        Ok(Writer { server: Server::start(&mut testbed.admin, (NODE, "scratch"), &script).await?, attachments: 0 })
    }

    /// Boots one that runs `job` on its root disk of `gib`, behind the first GiB, whenever a volume is attached.
    pub(super) async fn on_root_disk(
        testbed: &mut Testbed,
        job: &str,
        data_mib: u64,
        gib: u64,
    ) -> anyhow::Result<Writer> {
        let flavor = json!({ "name": "large", "vcpus": 1, "ram": 128, "disk": gib });
        let mut connection = Server::connected(&mut testbed.admin).await?;
        connection.ask(Method::POST, "/compute/v2.1/flavors", &json!({ "flavor": flavor })).await?;
        let script = render(job, data_mib).replace("disk=vdc base=0", "disk=vda base=128");
        let mut server = Server::start(&mut testbed.admin, (NODE, "large"), &script).await?;
        server.wait_for_output("bench: ready.").await?;
        Ok(Writer { server, attachments: 0 })
    }

    /// Boots one that leaves its volumes unchanged.
    pub(super) async fn idle(testbed: &mut Testbed) -> anyhow::Result<Writer> {
        Writer::start(testbed, "true", PIECE_MIB).await
    }

    /// Attaches a volume, and waits until it is in use.
    pub(super) async fn attach(&mut self, volume: &str) -> anyhow::Result<()> {
        self.attachments += 1;
        self.server.attach(volume).await?;
        self.server.volume_is(volume, "in-use").await
    }

    /// Waits until the job on the attached volume has succeeded.
    pub(super) async fn finish_job(&mut self) -> anyhow::Result<()> {
        let number = self.attachments;
        let output = self.server.wait_for_output(&format!("bench: ended {number}.")).await?;
        ensure!(output.contains(&format!("bench: job {number}: 0.")), "the guest cannot write: {output}");
        Ok(())
    }

    /// Detaches a volume whose job has ended, and waits until it is available.
    pub(super) async fn detach(&mut self, volume: &str) -> anyhow::Result<()> {
        self.server.detach(volume).await?;
        self.server.volume_is(volume, "available").await
    }

    /// Waits until the guest has noticed the detach, and would notice another volume.
    pub(super) async fn await_next(&mut self) -> anyhow::Result<()> {
        self.server.wait_for_output(&format!("bench: went {}.", self.attachments)).await.map(drop)
    }

    /// Finishes the job, detaches the volume, and becomes ready for the next one.
    pub(super) async fn release(&mut self, volume: &str) -> anyhow::Result<()> {
        self.finish_job().await?;
        self.detach(volume).await?;
        self.await_next().await
    }
}

fn render(job: &str, data_mib: u64) -> String {
    SCRIPT.replace("PIECES", &(data_mib / PIECE_MIB).to_string()).replace("JOB", job)
}
