//! The long suites: what takes minutes, draws seeds that are fresh with each commit, or waits in real time.
//!
//! They run by hand before a large change is called done. Each can be run alone, and a run that was ended goes on where it
//! was. One that fails does not keep the others from running.

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::bail;
use steps::Stages;

use super::passed::Passed;
use super::{built, client, count, doctests};
use crate::{cloud_image, go, host_image, house, on_debian, package, packages, qemu, run, servers, sim, upgrade};

/// Their test targets: those with `test = false` in a `Cargo.toml`.
pub(super) const TARGETS: &[&str] = &[
    "patience",
    "machines",
    "real_guest",
    "distributions",
    "installed",
    "chaos",
    "rig",
    "networks",
    "moves",
    "large_migration",
    "lent",
    "pools",
    "buckets",
    "kernel",
    "storms",
    "planted",
];

type Run = fn() -> anyhow::Result<()>;

/// Each with its name and what it is.
const SUITES: &[(&str, &str, Run)] = &[
    ("gate", "what `cargo xtask test` runs", gate),
    ("documentation", "rustdoc without a warning, and its examples", documentation),
    ("client", "the unmodified openstack client, and OpenStack's placement service beside ours", client::client),
    ("terraform", "a configuration applied, changed, imported and destroyed by Terraform", client::terraform::suite),
    ("ansible", "playbooks of `openstack.cloud`, each run twice", client::ansible::suite),
    ("prometheus", "the Prometheus exporter for OpenStack clouds", client::prometheus::suite),
    (
        "horizon",
        "every page of OpenStack's dashboard, and an afternoon's work in it, in a browser",
        client::horizon::suite,
    ),
    ("consoles", "a browser that types into a server", client::consoles::suite),
    ("pages", "the console in a browser: daily jobs, three sizes of screens, many servers", client::pages::suite),
    ("patience", "whole cells and the product's own timeouts, in real time", || tests(&["patience"])),
    ("guests", "real guests on bad days", || tests(&["machines", "real_guest"])),
    ("distributions", "Debian cloud images as users have them, from their first boot to a login", distributions),
    ("installed", "the Debian package on hosts with systemd, as the manual says", installed),
    ("upgrade", "rolling upgrades from the previous release and rollbacks, under load", upgrade::suite),
    ("storms", "real processes killed, held and starved under load", || tests(&["chaos"])),
    ("hosts", "a cell of many hosts that loses each part", || tests(&["rig"])),
    ("networks", "servers on three hosts, reached from outside, on bad days", || tests(&["networks"])),
    ("moves", "servers that change and move, on hosts that are drained and fenced", moves),
    ("large-migration", "a live migration that sends more than 70 GB", large_migration),
    ("lent", "volumes on the disk of one host for servers on another, while hosts come and go", || tests(&["lent"])),
    ("pools", "volumes in a pool of Ceph, on hosts that are cut off and come back", pools),
    ("buckets", "images and backups in a bucket of S3", buckets),
    ("kernel", "networks on Debian's kernel, with its WireGuard and its VLANs", on_debians_kernel),
    ("servers", "the store, the bus and a cell of many hosts on current releases of etcd and NATS", on_current_servers),
    ("simulation", "whole cells at random, on simulated time, with fresh seeds", simulation),
    ("sweep", "every workflow, harmed at every boundary between effects", sim::sweep),
    ("planted", "bugs that are put in on purpose, and must be found", || simulated("planted")),
];

/// Runs those that are named, or all; without `again` only those that have not passed yet.
pub(super) fn run(names: &[String], again: bool) -> anyhow::Result<()> {
    if let Some(unknown) = names.iter().find(|name| !SUITES.iter().any(|(known, ..)| known == name)) {
        let known: Vec<String> = SUITES.iter().map(|(name, what, _)| format!("  {name:<14} {what}")).collect();
        bail!("there is no suite `{unknown}`; there are\n{}", known.join("\n"));
    }
    let mut passed = Passed::read()?;
    let mut stages = Stages::new();
    stages.run("packages", packages::for_tests)?;
    stages.run("guest image", || guest_image::build(&house::guest_image(), &mut |line| println!("{line}")))?;
    let mut failed = Vec::new();
    for (name, _, suite) in SUITES {
        if names.is_empty() {
            if !again && passed.has(name) {
                println!("=== {name}: has passed with these sources");
                continue;
            }
        } else if !names.iter().any(|wanted| wanted == name) {
            continue;
        }
        match stages.run(name, suite) {
            Ok(()) => passed.add(name)?,
            Err(error) => {
                println!("{error:#}");
                failed.push(*name);
            }
        }
    }
    stages.print();
    if !failed.is_empty() {
        bail!("failed: {}", failed.join(", "));
    }
    println!("\nall of it passed");
    Ok(())
}

fn gate() -> anyhow::Result<()> {
    let mut stages = Stages::new();
    let result = super::gate(&mut stages, false);
    stages.print();
    result.map(|count| println!("\n{count}"))
}

fn documentation() -> anyhow::Result<()> {
    let mut rustdoc = built();
    rustdoc.args(["doc", "--workspace", "--no-deps", "--locked"]).env("RUSTDOCFLAGS", "-D warnings");
    run::check(&mut rustdoc)?;
    let crates = doctests::crates()?;
    if crates.is_empty() {
        return Ok(());
    }
    let mut examples = built();
    examples.args(["test", "--doc", "--locked"]);
    for name in &crates {
        examples.args(["-p", name]);
    }
    count::libtest(&mut examples).map(drop)
}

/// Runs test targets by their names, with the programs that they start.
fn tests(targets: &[&str]) -> anyhow::Result<()> {
    super::build()?;
    let mut command = built();
    command.args(["test", "--workspace", "--locked", "--no-fail-fast"]);
    for target in targets {
        command.args(["--test", target]);
    }
    count::libtest(&mut command).map(drop)
}

/// A service that speaks S3, from its makers.
const BUCKETS: go::Program = go::Program {
    name: "versitygw",
    module: "github.com/versity/versitygw@v1.8.0",
    package: "github.com/versity/versitygw/cmd/versitygw",
};

fn buckets() -> anyhow::Result<()> {
    super::build()?;
    let mut command = built();
    let path = first_in_path(go::build("s3", &[BUCKETS])?)?;
    count::libtest(command.env("PATH", path).args(["test", "--workspace", "--locked", "--test", "buckets"])).map(drop)
}

/// The places of programs, with those in `dir` before others of their name.
fn first_in_path(dir: PathBuf) -> anyhow::Result<OsString> {
    let own = std::env::var_os("PATH").unwrap_or_default();
    Ok(std::env::join_paths(std::iter::once(dir).chain(std::env::split_paths(&own)))?)
}

/// With this machine's QEMU, and with one that sends memory while the guest runs.
fn moves() -> anyhow::Result<()> {
    packages::for_moves()?;
    tests(&["moves"])?;
    let (mut command, path) = (built(), first_in_path(qemu::later()?)?);
    count::libtest(command.env("PATH", path).args(["test", "--workspace", "--locked", "--test", "moves"])).map(drop)
}

fn large_migration() -> anyhow::Result<()> {
    packages::for_moves()?;
    super::build()?;
    let (mut command, path) = (built(), first_in_path(qemu::later()?)?);
    let only = ["test", "--workspace", "--locked", "--test", "large_migration"];
    count::libtest(command.env("PATH", path).args(only)).map(drop)
}

fn pools() -> anyhow::Result<()> {
    packages::for_pools()?;
    tests(&["pools"])
}

fn distributions() -> anyhow::Result<()> {
    packages::for_cloud_images()?;
    for network in [cloud_image::Network::Netplan, cloud_image::Network::NetworkManager] {
        cloud_image::build(&network.image(), network)?;
    }
    tests(&["distributions"])
}

fn installed() -> anyhow::Result<()> {
    packages::for_hosts()?;
    host_image::build(host_image::Release::Bookworm)?;
    host_image::build(host_image::Release::Trixie)?;
    super::build()?;
    package::current_for_tests()?;
    // The upgrade test needs the previous release, and is part of the suite `upgrade`.
    let only = ["test", "--workspace", "--locked", "--test", "installed", "--", "--skip", "upgrade::"];
    count::libtest(built().args(only)).map(drop)
}

fn on_debians_kernel() -> anyhow::Result<()> {
    packages::for_debian()?;
    super::build()?;
    let mut command = built();
    on_debian::runner(&mut command)?;
    count::libtest(command.args(["test", "--workspace", "--locked", "--test", "kernel"])).map(drop)
}

/// The tests of the store on etcd, by their modules.
const OF_THE_STORE: &[&str] = &["--lib", "--", "tests::conforms", "tests::members", "tests::single", "tests::users"];

/// The gate uses Debian's releases.
fn on_current_servers() -> anyhow::Result<()> {
    super::build()?;
    for (release, programs) in servers::RELEASES {
        let dir = servers::build(release, programs)?;
        println!("with {release}");
        let search = first_in_path(dir)?;
        for which in [OF_THE_STORE, &["--test", "nats", "--test", "rig"]] {
            let mut command = built();
            command.env("PATH", &search).args(["test", "--workspace", "--locked", "--no-fail-fast"]).args(which);
            count::libtest(&mut command)?;
        }
    }
    Ok(())
}

/// A test target of the simulator, optimised: it computes for minutes.
fn simulated(target: &str) -> anyhow::Result<()> {
    let args = ["test", "--package", "sim", "--profile", sim::PROFILE, "--locked", "--no-fail-fast", "--test", target];
    count::libtest(run::cargo(args).args(["--", "--nocapture"])).map(drop)
}

fn simulation() -> anyhow::Result<()> {
    simulated("storms")?;
    sim::fresh()
}
