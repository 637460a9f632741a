//! The long suites: those that take minutes, use new seeds with each commit, or wait in real time.
//!
//! They are run by hand before a large change is complete. Each can be run alone, and an interrupted run resumes where
//! it stopped. A failing suite does not stop the others.

use std::ffi::OsString;
use std::path::PathBuf;

use anyhow::bail;
use steps::Stages;

use super::passed::PassedSuites;
use super::{acme, built, client, count, doctests};
use crate::{cloud_image, debian_vm, host_image, package, packages, paths, programs, qemu, run, sim, upgrade};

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
    "migration",
    "large_migration",
    "large_backup",
    "nbd",
    "pools",
    "buckets",
    "monitoring",
    "kernel",
    "hardware",
    "storms",
    "replays",
    "planted",
];

type Run = fn() -> anyhow::Result<()>;

/// Each suite with its name and description.
const SUITES: &[(&str, &str, Run)] = &[
    ("gate", "the checks of `cargo xtask test`", gate),
    ("documentation", "rustdoc without a warning, and its examples", documentation),
    ("client", "the unmodified openstack client, and OpenStack's placement service beside ours", client::client),
    (
        "schemas",
        "the compute and volume APIs against OpenStack's schemas, at every microversion",
        client::schemas::suite,
    ),
    ("terraform", "a configuration applied, changed, imported and destroyed by Terraform", client::terraform::suite),
    ("flood", "Terraform and the openstack client on a cell that another project floods", client::flood::suite),
    ("ansible", "playbooks of `openstack.cloud`, each run twice", client::ansible::suite),
    ("heat", "a stack that Heat creates, updates and deletes", client::heat::suite),
    ("octavia", "the API tests of Octavia's Tempest plugin", client::octavia::suite),
    ("prometheus", "the Prometheus exporter for OpenStack clouds", client::prometheus::suite),
    ("monitoring", "each alert in Debian's Prometheus, for its fault in a real cell", monitoring),
    ("horizon", "every page of OpenStack's dashboard, and typical tasks in it, in a browser", client::horizon::suite),
    ("consoles", "a browser that types into a server", client::consoles::suite),
    ("pages", "the web console in a browser: daily tasks, three screen sizes, many servers", client::pages::suite),
    ("acme", "the API with a certificate that an ACME client gets and renews", acme::suite),
    ("patience", "whole cells and the product's own timeouts, in real time", || tests(&["patience"])),
    ("guests", "real guests under node faults and power loss", || tests(&["machines", "real_guest"])),
    ("distributions", "Debian cloud images, from their first boot to a login", distributions),
    ("installed", "the Debian package on hosts with systemd, as the manual says", installed),
    ("upgrade", "rolling upgrades from the previous release and rollbacks, under load", upgrade::suite),
    ("storms", "real processes killed, paused and starved under load", || tests(&["chaos"])),
    ("hosts", "a multi-host cell that loses each component", || tests(&["rig"])),
    ("networks", "servers on three hosts with external access, under failures", networks),
    ("kubernetes", "the cloud controller and the CSI plugin of Kubernetes, with real guests", kubernetes),
    ("migration", "server migration and reconfiguration, on hosts that are drained and fenced", migrations),
    ("large-migration", "a live migration that sends more than 70 GB", large_migration),
    ("large-backup", "a restore of 10 GiB, and a backup of more than 64 GiB", large_backup),
    ("nbd", "local volumes exported to servers on other hosts, while hosts fail and recover", || tests(&["nbd"])),
    ("pools", "volumes in a Ceph pool, on hosts that are partitioned and recover", pools),
    ("buckets", "images and backups in an S3 bucket", buckets),
    ("kernel", "networks on Debian's kernel, with its WireGuard and its VLANs", on_debians_kernel),
    ("hardware", "guests under KVM on an emulated host with vhost, an IOMMU and NUMA nodes", hardware),
    ("servers", "the store, the bus and a multi-host cell on current releases of etcd and NATS", on_current_servers),
    ("simulation", "randomised whole cells on simulated time, with fresh seeds", simulation),
    ("sweep", "fault injection into every workflow at every boundary between effects", sim::sweep),
    ("planted", "deliberately planted bugs, which must be found", || simulated("planted")),
];

/// Runs the named suites, or else all; in the latter case without `again`, only those that have not passed yet.
pub(super) fn run(names: &[String], again: bool) -> anyhow::Result<()> {
    if let Some(unknown) = names.iter().find(|name| !SUITES.iter().any(|(known, ..)| known == name)) {
        let known: Vec<String> =
            SUITES.iter().map(|(name, description, _)| format!("  {name:<14} {description}")).collect();
        bail!("there is no suite `{unknown}`; there are\n{}", known.join("\n"));
    }
    let mut passed = PassedSuites::read()?;
    let mut stages = Stages::new();
    stages.run("packages", packages::for_tests)?;
    stages.run("guest image", || guest_image::build(&paths::guest_image(), &mut |line| println!("{line}")))?;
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
    println!("\nall suites passed");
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

/// Builds the binaries, and runs the named test targets.
fn tests(targets: &[&str]) -> anyhow::Result<()> {
    super::build()?;
    let mut command = built();
    command.args(["test", "--workspace", "--locked", "--no-fail-fast"]);
    for target in targets {
        command.args(["--test", target]);
    }
    count::libtest(&mut command).map(drop)
}

fn kubernetes() -> anyhow::Result<()> {
    let mut command = built();
    programs::kubernetes(&mut command)?;
    super::build()?;
    let only = ["test", "--workspace", "--locked", "--test", "networks", "--", "kubernetes::"];
    count::libtest(command.args(only)).map(drop)
}

fn buckets() -> anyhow::Result<()> {
    super::build()?;
    let mut command = built();
    let path = first_in_path(programs::s3_server()?)?;
    count::libtest(command.env("PATH", path).args(["test", "--workspace", "--locked", "--test", "buckets"])).map(drop)
}

fn monitoring() -> anyhow::Result<()> {
    super::build()?;
    let (mut command, path) = (built(), first_in_path(packages::unpack_prometheus()?)?);
    count::libtest(command.env("PATH", path).args(["test", "--workspace", "--locked", "--test", "monitoring"]))
        .map(drop)
}

/// `PATH` with `dir` prepended.
fn first_in_path(dir: PathBuf) -> anyhow::Result<OsString> {
    let own = std::env::var_os("PATH").unwrap_or_default();
    Ok(std::env::join_paths(std::iter::once(dir).chain(std::env::split_paths(&own)))?)
}

/// Runs with this machine's QEMU, and with one that transfers memory while the guest runs.
fn migrations() -> anyhow::Result<()> {
    packages::for_migrations()?;
    tests(&["migration"])?;
    let (mut command, path) = (built(), first_in_path(qemu::later()?)?);
    count::libtest(command.env("PATH", path).args(["test", "--workspace", "--locked", "--test", "migration"])).map(drop)
}

fn networks() -> anyhow::Result<()> {
    super::build()?;
    let only = ["test", "--workspace", "--locked", "--test", "networks", "--", "--skip", "kubernetes::"];
    count::libtest(built().args(only)).map(drop)
}

fn large_migration() -> anyhow::Result<()> {
    packages::for_migrations()?;
    super::build()?;
    let (mut command, path) = (built(), first_in_path(qemu::later()?)?);
    let only = ["test", "--workspace", "--locked", "--test", "large_migration"];
    count::libtest(command.env("PATH", path).args(only)).map(drop)
}

fn large_backup() -> anyhow::Result<()> {
    super::build()?;
    // The tests share the disk space.
    let only = ["test", "--workspace", "--locked", "--test", "large_backup", "--", "--test-threads=1", "--show-output"];
    count::libtest(built().args(only)).map(drop)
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
    debian_vm::runner(&mut command, "on-debian")?;
    count::libtest(command.args(["test", "--workspace", "--locked", "--test", "kernel"])).map(drop)
}

fn hardware() -> anyhow::Result<()> {
    packages::for_debian()?;
    packages::for_migrations()?;
    super::build()?;
    for (runner, filter) in [("on-hardware", "--skip=debian_12::"), ("on-hardware --debian-12", "debian_12::")] {
        let mut command = built();
        debian_vm::runner(&mut command, runner)?;
        // The tests share the host's devices.
        let only = ["test", "--workspace", "--locked", "--test", "hardware", "--", "--test-threads=1", filter];
        count::libtest(command.args(only))?;
    }
    Ok(())
}

/// The test modules of the store on etcd.
const OF_THE_STORE: &[&str] = &["--lib", "--", "tests::conforms", "tests::members", "tests::single", "tests::users"];

/// The gate uses Debian's releases.
fn on_current_servers() -> anyhow::Result<()> {
    super::build()?;
    for dir in programs::current_servers()? {
        println!("with {}", dir.display());
        let search = first_in_path(dir)?;
        for which in [OF_THE_STORE, &["--test", "nats", "--test", "rig"]] {
            let mut command = built();
            command.env("PATH", &search).args(["test", "--workspace", "--locked", "--no-fail-fast"]).args(which);
            count::libtest(&mut command)?;
        }
    }
    Ok(())
}

/// Runs a test target of the simulator, optimised because it computes for minutes.
fn simulated(target: &str) -> anyhow::Result<()> {
    let args = ["test", "--package", "sim", "--profile", sim::PROFILE, "--locked", "--no-fail-fast", "--test", target];
    count::libtest(run::cargo(args).args(["--", "--nocapture"])).map(drop)
}

fn simulation() -> anyhow::Result<()> {
    simulated("storms")?;
    simulated("replays")?;
    sim::fresh()
}
