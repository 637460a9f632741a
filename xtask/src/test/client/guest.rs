//! A real guest under QEMU, from the key pair to the last deletion, with each command run as a user would. The results
//! are verified inside the guest. At the end nothing may be left on this machine.

use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use serde_json::{Value, json};

use super::cell::Cell;
use super::openstack::{self, Openstack};
use super::output::{check, row, text};
use crate::run;
use steps::Login;
use steps::wait_for;

/// Emulated, on two busy cores, a guest boots within half a minute.
const BOOTS_WITHIN: Duration = Duration::from_secs(150);
const STATE_WITHIN: Duration = Duration::from_secs(60);
/// Timeout of a connection attempt that must fail.
const NO_ANSWER: Duration = Duration::from_secs(2);
const SSH: u16 = 22;

struct Walk {
    cell: Cell,
    os: Openstack,
    key: std::path::PathBuf,
    known_hosts: std::path::PathBuf,
}

pub(super) fn walk(programs: &Path) -> anyhow::Result<()> {
    let cell = Cell::with_real_node()?;
    let os = Openstack::program(programs, openstack::admin(&cell.home()));
    let (key, known_hosts) = (cell.dir().join("key"), cell.dir().join("known_hosts"));
    let mut walk = Walk { cell, os, key, known_hosts };
    if let Err(error) = steps(&mut walk) {
        println!("{}", walk.cell.log_end());
        return Err(error);
    }
    println!("a real guest: {} commands", walk.os.ran());
    Ok(())
}

fn steps(walk: &mut Walk) -> anyhow::Result<()> {
    prepare(walk)?;
    first_server(walk)?;
    its_networks(walk)?;
    its_volume(walk)?;
    its_lifecycle(walk)?;
    its_snapshot(walk)?;
    end(walk)
}

/// Creates a key pair, a security group without ingress rules, and two networks joined by a router.
fn prepare(walk: &mut Walk) -> anyhow::Result<()> {
    let os = &mut walk.os;
    os.done(&format!("keypair create --private-key {} key", walk.key.display()))?;
    // The client creates it world-readable, which ssh rejects.
    std::fs::set_permissions(&walk.key, std::fs::Permissions::from_mode(0o600))?;
    os.done("security group create web")?;
    os.done("network create lan")?;
    // The guests' default route is on another network, so they need host routes through this router.
    let route = "--host-route destination=10.99.2.0/24,gateway=10.99.1.1";
    os.done(&format!("subnet create lan4 --network lan --subnet-range 10.99.1.0/24 {route}"))?;
    let modes = "--ip-version 6 --ipv6-ra-mode slaac --ipv6-address-mode slaac";
    os.done(&format!("subnet create lan6 --network lan --subnet-range fd00:99:1::/64 {modes}"))?;
    os.done("network create far")?;
    let route = "--host-route destination=10.99.1.0/24,gateway=10.99.2.1";
    os.done(&format!("subnet create far4 --network far --subnet-range 10.99.2.0/24 {route}"))?;
    os.done("port create door --network lan --security-group web")?;
    os.done("router create gate")?;
    for subnet in ["lan4", "lan6", "far4"] {
        os.done(&format!("router add subnet gate {subnet}"))?;
    }
    Ok(())
}

fn first_server(walk: &mut Walk) -> anyhow::Result<()> {
    let data = walk.cell.dir().join("user-data");
    std::fs::write(&data, "#!/bin/sh\necho \"$(hostname) was told\" > ~tiny/told\n")?;
    let create = "server create first --image tiny --flavor m1.tiny --key-name key --network private --port door";
    let line = format!("{create} --security-group web --user-data {} --wait", data.display());
    let server = walk.os.json(&line)?;
    check(&server, &json!({ "status": "ACTIVE", "security_groups": [{ "name": "web" }] }))?;
    prompt(walk, "first")?;
    let addresses = addresses(walk, "first", "private")?;
    for address in &addresses {
        let socket = SocketAddr::new(address.parse()?, SSH);
        let got_in = TcpStream::connect_timeout(&socket, NO_ANSWER).is_ok();
        anyhow::ensure!(!got_in, "no rule allows SSH, but {address} accepts it");
    }
    walk.os.done("security group rule create web --protocol tcp --dst-port 22")?;
    walk.os.done("security group rule create web --ethertype IPv6 --protocol tcp --dst-port 22")?;
    // The user data runs concurrently with the SSH server, which may be ready first.
    let read_marker = "n=0; until [ -s told ] || [ $n = 60 ]; do sleep 1; n=$((n + 1)); done; cat told";
    for address in &addresses {
        let output = login(walk, address).wait_for(read_marker)?;
        anyhow::ensure!(output == "first was told", "its user data left `{output}`");
    }
    Ok(())
}

/// The second NIC is the port that was named second, although it is older, and gets its addresses by DHCP and router
/// advertisement.
fn its_networks(walk: &mut Walk) -> anyhow::Result<()> {
    let expected = addresses(walk, "first", "lan")?;
    let address = first_address(walk, "first")?;
    let login = login(walk, &address);
    let has = login.wait_for("ip addr show dev eth1")?;
    anyhow::ensure!(expected.len() == 2, "it has {expected:?} and not an address of each family");
    for address in expected {
        anyhow::ensure!(has.contains(&format!(" {address}/")), "its second NIC lacks {address}:\n{has}");
    }
    login.wait_for("ping -c 1 -W 5 10.99.1.1").context("its gateway does not answer it")?;
    Ok(())
}

/// A volume is attached to one server and then to another, which boots from its own volume. The data must persist.
fn its_volume(walk: &mut Walk) -> anyhow::Result<()> {
    walk.os.shows("volume create --size 1 data", &json!({ "status": "available", "size": 1 }))?;
    walk.os.done("server add volume first data")?;
    volume_is(walk, "data", "in-use")?;
    walk.os.refused("volume delete data", "Invalid volume")?;
    let address = first_address(walk, "first")?;
    login(walk, &address).wait_for("echo kept | sudo dd of=/dev/vdb 2>/dev/null && sync")?;
    // Older microversions cannot extend an attached volume.
    walk.os.done("--os-volume-api-version 3.42 volume set --size 2 data")?;
    wait_for("the guest to see a larger disk", STATE_WITHIN, || {
        let sectors = login(walk, &address).wait_for("cat /sys/block/vdb/size")?;
        Ok(if sectors == "4194304" { Ok(()) } else { Err(sectors) })
    })?;
    walk.os.done("server remove volume first data")?;
    volume_is(walk, "data", "available")?;

    let create = "server create other --image tiny --boot-from-volume 1 --flavor m1.tiny --key-name key";
    walk.os.done(&format!("{create} --network private --security-group web --wait"))?;
    walk.os.done("server add volume other data")?;
    volume_is(walk, "data", "in-use")?;
    let address = first_address(walk, "other")?;
    let output = login(walk, &address).wait_for("sudo head -c 4 /dev/vdb")?;
    anyhow::ensure!(output == "kept", "the volume has `{output}`");
    walk.os.done("server delete --wait other")?;
    let volumes = walk.os.json("volume list")?;
    let all = volumes.as_array().context("no list")?;
    anyhow::ensure!(all.len() == 2, "volumes outlive their server: {volumes}");
    for volume in all {
        walk.os.done(&format!("volume delete {}", text(volume, "/ID")?))?;
    }
    wait_for("the volumes to be gone", STATE_WITHIN, || {
        let left = walk.os.json("volume list")?;
        Ok(if left == json!([]) { Ok(()) } else { Err(left.to_string()) })
    })
}

fn volume_is(walk: &mut Walk, volume: &str, status: &str) -> anyhow::Result<()> {
    wait_for(&format!("the volume to be {status}"), STATE_WITHIN, || {
        let shown = walk.os.json(&format!("volume show {volume}"))?;
        Ok(if shown["status"] == status { Ok(()) } else { Err(format!("it is {}", shown["status"])) })
    })
}

fn its_lifecycle(walk: &mut Walk) -> anyhow::Result<()> {
    let address = first_address(walk, "first")?;
    login(walk, &address).wait_for("echo kept > kept && sync")?;
    walk.os.done("server stop first")?;
    reaches(walk, "first", "SHUTOFF")?;
    walk.os.done("server start first")?;
    reaches(walk, "first", "ACTIVE")?;
    let output = login(walk, &address).wait_for("cat kept; cut -d . -f 1 /proc/uptime")?;
    anyhow::ensure!(output.starts_with("kept"), "after a stop and a start it has `{output}`");
    walk.os.done("server reboot --hard --wait first")?;
    login(walk, &address).wait_for("cat kept")?;
    walk.os.done("server reboot --wait first")?;
    login(walk, &address).wait_for("cat kept")?;
    walk.os.done("server pause first")?;
    reaches(walk, "first", "PAUSED")?;
    walk.os.done("server unpause first")?;
    reaches(walk, "first", "ACTIVE")?;
    login(walk, &address).wait_for("cat kept").map(drop)
}

/// Boots a server from a snapshot of the first, this time with a config drive.
fn its_snapshot(walk: &mut Walk) -> anyhow::Result<()> {
    let photo = walk.os.json("server image create --name photo --wait first")?;
    check(&photo, &json!({ "status": "active" }))?;
    let data = walk.cell.dir().join("user-data");
    let create =
        "server create second --image photo --flavor m1.tiny --key-name key --network private --network far --wait";
    let rest = format!("--security-group web --config-drive True --user-data {}", data.display());
    walk.os.done(&format!("{create} {rest}"))?;
    let address = first_address(walk, "second")?;
    prompt(walk, "second")?;
    wait_for("the user data of the second server to run", BOOTS_WITHIN, || {
        let output = login(walk, &address).wait_for("cat kept told")?;
        Ok(if output == "kept\nsecond was told" { Ok(()) } else { Err(output) })
    })?;
    let dumped = login(walk, &address).wait_for("sudo mount | grep -c /run/tiny/drive || sudo ls /run/tiny/source")?;
    anyhow::ensure!(!dumped.is_empty(), "it shows no trace of its config drive");
    through_the_router(walk)
}

/// Traffic between the two networks, subject to the security group.
fn through_the_router(walk: &mut Walk) -> anyhow::Result<()> {
    let (first, far) = (first_address(walk, "first")?, addresses(walk, "second", "far")?);
    let far = far.first().context("the second server has no address on its network")?;
    let ping = format!("ping -c 1 -W 2 {far} >/dev/null && echo answered || echo silent");
    let output = login(walk, &first).wait_for(&ping)?;
    anyhow::ensure!(output == "silent", "no rule allows ping, but {far} replies");
    walk.os.done("security group rule create web --protocol icmp --remote-ip 10.99.1.0/24")?;
    wait_for("an answer through the router", STATE_WITHIN, || {
        let output = login(walk, &first).wait_for(&ping)?;
        Ok(if output == "answered" { Ok(()) } else { Err(output) })
    })
}

fn end(walk: &mut Walk) -> anyhow::Result<()> {
    let os = &mut walk.os;
    os.done("server delete --wait first second")?;
    os.done("image delete photo")?;
    // The port existed before the server, so it survives.
    os.done("port delete door")?;
    for subnet in ["lan4", "lan6", "far4"] {
        os.done(&format!("router remove subnet gate {subnet}"))?;
    }
    os.done("router delete gate")?;
    os.done("network delete lan far")?;
    os.done("security group delete web")?;
    os.done("keypair delete key")?;
    let ports = os.json("port list")?;
    anyhow::ensure!(ports == Value::Array(Vec::new()), "ports are left: {ports}");
    walk.cell.purge_bin();
    walk.cell.settles_empty()?;
    wait_for("nothing of the cell's guests to be on this machine", STATE_WITHIN, || {
        let left = left_on_this_machine(&walk.cell)?;
        Ok(if left.is_empty() { Ok(()) } else { Err(left.join("\n")) })
    })
}

/// Namespaces, links, guests' processes and their files.
fn left_on_this_machine(cell: &Cell) -> anyhow::Result<Vec<String>> {
    let tag = harness::home::tag(&cell.home()).context("the cell has no tag")?;
    let mut left = Vec::new();
    for (words, starts) in [(["netns", "list"], ["ms-", "msr-"]), (["-o", "link"], ["msh", "msh"])] {
        let shown = run::output(run::command("ip").args(words))?;
        let ours = |line: &&str| starts.iter().any(|start| line.contains(&format!("{start}{tag}")));
        left.extend(shown.lines().filter(ours).map(str::to_owned));
    }
    let home = cell.home();
    for entry in std::fs::read_dir("/proc")? {
        let entry = entry?;
        let line = std::fs::read(entry.path().join("cmdline")).unwrap_or_default();
        let line = String::from_utf8_lossy(&line).replace('\0', " ");
        if line.contains("qemu-system") && line.contains(&*home.to_string_lossy()) {
            left.push(line);
        }
    }
    for kind in ["guests", "volumes"] {
        for entry in std::fs::read_dir(home.join("agents/node-1").join(kind))? {
            left.push(entry?.path().display().to_string());
        }
    }
    Ok(left)
}

fn login<'a>(walk: &'a Walk, address: &'a str) -> Login<'a> {
    Login { key: &walk.key, address, known_hosts: &walk.known_hosts }
}

/// Waits for the guest's login prompt.
fn prompt(walk: &mut Walk, server: &str) -> anyhow::Result<()> {
    wait_for("a login prompt on the console", BOOTS_WITHIN, || {
        let console = walk.os.stdout(&format!("console log show {server}"))?;
        let last = console.lines().rev().find(|line| !line.trim().is_empty()).unwrap_or("an empty console");
        Ok(if console.contains(" login:") { Ok(()) } else { Err(last.to_owned()) })
    })
}

fn reaches(walk: &mut Walk, server: &str, state: &str) -> anyhow::Result<()> {
    wait_for(&format!("{server} to be {state}"), STATE_WITHIN, || {
        let shown = walk.os.json(&format!("server show {server}"))?;
        Ok(if shown["status"] == state { Ok(()) } else { Err(format!("it is {}", shown["status"])) })
    })
}

/// A server's addresses on a network: one of each family.
fn addresses(walk: &mut Walk, server: &str, network: &str) -> anyhow::Result<Vec<String>> {
    let servers = walk.os.json("server list")?;
    let server = row(&servers, &json!({ "Name": server }))?;
    let all = server["Networks"][network].as_array().with_context(|| format!("no {network} in {server}"))?;
    (0..all.len()).map(|at| text(server, &format!("/Networks/{network}/{at}"))).collect()
}

fn first_address(walk: &mut Walk, server: &str) -> anyhow::Result<String> {
    let all = addresses(walk, server, "private")?;
    all.into_iter().find(|address| !address.contains(':')).context("it has no IPv4 address")
}
