//! The scenario `power-cut`: the host that exports a volume loses its power between a guest's writes and its fsync.
//!
//! That host is a virtual machine with its own kernel, so killing its QEMU really discards its page cache. The guest
//! runs on another node, and waits until the host has booted again.

use std::fs;
use std::time::Duration;

use anyhow::ensure;
use harness::{Process, SeededRng};
use serde_json::json;

use super::api::{read_text, wait_for};
use super::checker::BlockWrite;
use super::disk::{Disk, Geometry};
use super::server::{Guest, Server};
use super::site::{NODES, Site};
use super::tally::Category;
use crate::debian_vm::{self, DebianVm, Recipe};
use crate::{packages, run};

const ROUNDS: usize = 2;
const WRITE_INTERVAL: Duration = Duration::from_millis(50);
/// The emulated host's node and tap.
const EXPORTER: &str = "exporter";
/// This side of the link to it, which exists only in the scenario's namespace.
const ADDRESS: &str = "192.0.2.1";

const RECIPE: Recipe = Recipe {
    name: "integrity-host",
    release: "bookworm",
    installed: "linux-image-cloud-amd64,iproute2,nftables,qemu-system-x86,qemu-utils",
    disk_size: "2G",
    script: "export PATH=/usr/sbin:/usr/bin
mount -t cgroup2 none /sys/fs/cgroup
mount -o ro /dev/vdb /opt
mount /dev/vdc /srv
modprobe -a virtio_net tun
ip link set lo up
ip address add 192.0.2.2/24 dev eth0
ip link set eth0 up
/opt/mainstay agent --home /srv/node --node exporter --driver qemu --acceleration tcg --rpc-listen 192.0.2.2:5000
",
};

/// Builds the emulated host, which needs the network.
pub(super) fn prepare() -> anyhow::Result<()> {
    packages::for_debian()?;
    DebianVm::ensure_built(&RECIPE).map(drop)
}

pub(super) fn run(site: &mut Site, seed: u64) -> anyhow::Result<()> {
    let _daemons = restart_on_link(site)?;
    let mut host = start_host(site)?;
    let guest = Guest::boot(&site.api, NODES[0], seed, WRITE_INTERVAL)?;
    await_node(site, &mut host)?;
    let disk = Disk::empty(&allocate_volume(site)?, Geometry::SMALL);
    guest.attach(&disk)?;
    let mut rng = SeededRng::new(seed);
    for round in 0..ROUNDS {
        guest.lock().fill(&disk, 1 + rng.below(16))?;
        // The writes alternate between new clusters in a new layer, and clusters that are allocated.
        if round % 2 == 0 {
            site.api.create("snapshot", json!({ "volume_id": disk.id, "force": true }))?;
        }
        let mut session = guest.lock();
        let writes = BlockWrite::spread(&disk, 2 + rng.below(8));
        session.write_unsynced(&disk, &writes)?;
        host.restart();
        site.tally.record(Category::Fault, "power cut of the exporting host", "");
        session.sync(&disk, &writes)?;
        session.verify_all()?;
        drop(session);
        await_node(site, &mut host)?;
    }
    site.await_clean_audit()
}

/// Replaces `mainstay dev`, which no host can join, by a control process and one agent on the link to the host.
fn restart_on_link(site: &mut Site) -> anyhow::Result<[Process; 2]> {
    run::check(run::command("ip").args(["tuntap", "add", EXPORTER, "mode", "tap"]))?;
    run::check(run::command("ip").args(["address", "add", &format!("{ADDRESS}/24"), "dev", EXPORTER]))?;
    run::check(run::command("ip").args(["link", "set", EXPORTER, "up"]))?;
    site.cell.stop();
    let start = |name: &str, line: String| {
        let args: Vec<&str> = line.split(' ').collect();
        let mut process = Process::spawn(site.cell.command(&args), &site.cell.log(name))?;
        process.try_ready().map(|_| process)
    };
    let api = site.cell.address();
    let control =
        start("control", format!("serve --listen {api} --rpc-listen {ADDRESS}:5000 --join-listen {ADDRESS}:5001"))?;
    let node = NODES[0];
    let agent = start(
        "agent",
        format!("agent --node {node} --driver qemu --rpc-listen {ADDRESS}:0 --bootstrap {ADDRESS}:5000"),
    )?;
    site.cell.try_nodes_up(1)?;
    Ok([control, agent])
}

/// Joins the host to the cell, and powers it on. Its home is on the only disk that survives a power cut.
fn start_host(site: &Site) -> anyhow::Result<Process> {
    let staging = site.cell.dir().join("staging");
    let payload = site.cell.dir().join("payload.disk");
    fs::create_dir(&staging)?;
    fs::copy(harness::binary::path(), staging.join("mainstay"))?;
    debian_vm::make_disk(&staging, &payload, "2G")?;

    let token = read_text(&site.cell.operator(&["token", "create", "--role", "agent"]), "/token")?;
    let mut join = harness::command();
    join.args(["join", "--token", &token, "--name", EXPORTER, "--at", &format!("{ADDRESS}:5001"), "--home"]);
    run::output(join.arg(staging.join("node")))?;
    debian_vm::make_disk(&staging, &site.cell.dir().join("state.disk"), "20G")?;

    let mut qemu = run::command("qemu-system-x86_64");
    qemu.current_dir(site.cell.dir()).args(["-nodefaults", "-accel", "tcg", "-cpu", "Westmere", "-m", "2G"]);
    qemu.args(["-netdev", &format!("tap,id=link,ifname={EXPORTER},script=no,downscript=no")]);
    qemu.args(["-device", "virtio-net-pci,netdev=link,romfile="]);
    // The high slot makes it the third disk.
    qemu.args([
        "-drive",
        "file=state.disk,format=raw,if=none,id=state",
        "-device",
        "virtio-blk-pci,drive=state,addr=0x10",
    ]);
    DebianVm::ensure_built(&RECIPE)?.add_options(
        &mut qemu,
        "net.ifnames=0 mitigations=off no_timer_check",
        &payload,
        &[],
    )?;
    Ok(Process::spawn(qemu, &site.cell.log("host"))?)
}

fn await_node(site: &Site, host: &mut Process) -> anyhow::Result<()> {
    wait_for("the emulated host's agent is ready", || {
        ensure!(host.is_ready(), "{}", harness::log_end(&site.cell.log("host").with_extension("out")));
        Ok(())
    })?;
    Ok(site.cell.try_nodes_up(2)?)
}

/// A volume is allocated on the host of its first server.
fn allocate_volume(site: &Site) -> anyhow::Result<String> {
    let volume = site.api.create("volume", json!({ "size": 1 }))?;
    let server = Server::create(&site.api, EXPORTER, json!("none"))?;
    // Its guest would be emulated twice, and need minutes to boot.
    server.perform(json!({ "pause": null }), "PAUSED")?;
    server.attach(&volume)?;
    site.api.request("DELETE", &server.path, None)?;
    wait_for("the volume is detached", || site.api.expect_status("volume", &volume, "available"))?;
    Ok(volume)
}
