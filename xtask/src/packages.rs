//! The Debian packages that the commands need, and their installation.
//!
//! If all are installed, nothing happens. Otherwise the missing ones are announced, the package lists are fetched once,
//! and apt runs non-interactively, as root or through sudo.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, bail};

use crate::run;
use crate::{cloud_image, debian_vm, host_image, paths, python, qemu};

/// Packages for running a cell with guests and booting its first server.
const CELL: &[&str] = &[
    "ca-certificates",
    "haproxy",
    "libfaketime",
    "iproute2",
    "ipxe-qemu",
    "nftables",
    "openssh-client",
    "ovmf",
    "qemu-system-x86",
    "swtpm",
    "wireguard-tools",
];

/// Additional packages for the tests: `dig`, `ping`, etcd and NATS, userspace WireGuard, GnuPG, and a C compiler and git for
/// developers.
const TESTS: &[&str] = &[
    "bind9-dnsutils",
    "curl",
    "etcd-client",
    "etcd-server",
    "gcc",
    "git",
    "gpg",
    "gpg-agent",
    "gpgv",
    "iputils-ping",
    "libc6-dev",
    "nats-server",
    "openssl",
    "wireguard-go",
];

/// A Ceph cluster and its client libraries.
const CEPH: &[&str] = &["ceph-common", "ceph-mon", "ceph-osd", "qemu-block-extra"];

/// A browser and its WebDriver.
const BROWSERS: &[&str] = &["chromium", "chromium-driver"];

/// Tools for building a Debian package.
const PACKAGING: &[&str] = &["binutils", "dpkg-dev", "gzip"];

/// A package whose presence shows that apt has package lists. The guest image takes its kernel from it.
const LISTED: &str = "linux-image-cloud-amd64";

/// Installs the packages for `cargo xtask up`.
pub(crate) fn for_a_cell() -> anyhow::Result<()> {
    install(CELL.iter().chain(guest_image::PACKAGES).copied().collect())
}

/// Installs the packages for `cargo xtask package`.
pub(crate) fn for_packages() -> anyhow::Result<()> {
    install(PACKAGING.iter().chain(guest_image::PACKAGES).copied().collect())
}

/// Installs the tools that index and sign an apt repository.
pub(crate) fn for_repositories() -> anyhow::Result<()> {
    install(["apt-utils", "gpg", "gpg-agent", "xz-utils"].into())
}

/// Installs the packages for building a host root file system.
pub(crate) fn for_hosts() -> anyhow::Result<()> {
    install(host_image::PACKAGES.iter().copied().collect())
}

/// Installs the packages for building a cloud image.
pub(crate) fn for_cloud_images() -> anyhow::Result<()> {
    install(cloud_image::PACKAGES.iter().copied().collect())
}

/// Installs virt-v2v with the programs that it runs, and the packages for building the VM that it converts.
pub(crate) fn for_imports() -> anyhow::Result<()> {
    // Its appliance boots an installed kernel. A container has none, and on other machines a second could become the default.
    let mut boot_files = std::fs::read_dir("/boot").into_iter().flatten().flatten();
    let has_kernel = boot_files.any(|file| file.file_name().to_string_lossy().starts_with("vmlinuz-"));
    let kernel = (!has_kernel).then_some(LISTED);
    install(cloud_image::PACKAGES.iter().copied().chain(["libnbd-bin", "nbdkit", "virt-v2v"]).chain(kernel).collect())
}

/// Installs the packages for running programs on Debian's kernel.
pub(crate) fn for_debian() -> anyhow::Result<()> {
    install(debian_vm::PACKAGES.iter().copied().collect())
}

/// Installs the packages for pool volumes and a Ceph cluster.
pub(crate) fn for_pools() -> anyhow::Result<()> {
    install(CEPH.iter().copied().collect())
}

/// Installs the packages for the volume benchmark and its baselines.
pub(crate) fn for_volume_benchmarks() -> anyhow::Result<()> {
    install(CEPH.iter().copied().chain(["restic", "zstd"]).collect())
}

/// Installs the tools that unpack Debian 13's QEMU.
pub(crate) fn for_later_qemu() -> anyhow::Result<()> {
    install(qemu::PACKAGES.iter().copied().collect())
}

/// Installs the packages for migrating servers and fencing hosts.
pub(crate) fn for_migrations() -> anyhow::Result<()> {
    install(qemu::PACKAGES.iter().copied().chain(["fence-agents"]).collect())
}

/// Installs the tools with which a test sets up and calls Kubernetes' API server.
pub(crate) fn for_kubernetes() -> anyhow::Result<()> {
    install(["curl", "openssl"].into())
}

/// Installs the clients of an HTTPS load balancer.
pub(crate) fn for_https() -> anyhow::Result<()> {
    install(["curl", "nghttp2-client", "openssl"].into())
}

/// Installs Heat's database server, without its service.
pub(crate) fn for_heat() -> anyhow::Result<()> {
    install(["curl", "mariadb-server-core"].into())
}

/// Masks the services of a package that is about to be installed, because they would listen on all addresses.
fn mask_services(package: &str, services: &[&str]) -> anyhow::Result<()> {
    if !installed(package) && Path::new("/run/systemd/system").exists() {
        run::check(as_root("systemctl")?.arg("mask").args(services))?;
    }
    Ok(())
}

fn mask_rabbitmq() -> anyhow::Result<()> {
    mask_services("erlang-base", &["epmd.service", "epmd.socket"])?;
    mask_services("rabbitmq-server", &["rabbitmq-server"])
}

/// Installs Ceph, and the servers that OpenStack needs.
pub(crate) fn for_takeover() -> anyhow::Result<()> {
    mask_rabbitmq()?;
    mask_services("slapd", &["slapd"])?;
    let servers = ["ceph-mgr", "haproxy", "mariadb-server-core", "rabbitmq-server", "slapd"];
    let clients = ["ethtool", "iputils-ping", "mariadb-client-core", "openssl", "python3-venv"];
    install(CEPH.iter().copied().chain(servers).chain(clients).collect())
}

/// Installs Ceph, and the packages for a project with a load balancer and a TPM.
pub(crate) fn for_undo() -> anyhow::Result<()> {
    install(CEPH.iter().copied().chain(["ceph-mgr", "curl", "haproxy", "openssl", "radosgw", "swtpm"]).collect())
}

/// Installs Ceph with radosgw, and the servers that Designate needs.
pub(crate) fn for_neighbours() -> anyhow::Result<()> {
    mask_services("bind9", &["named"])?;
    mask_rabbitmq()?;
    let others = ["bind9", "bind9-dnsutils", "mariadb-server-core", "openssl", "rabbitmq-server", "radosgw", "restic"];
    install(CEPH.iter().copied().chain(others).collect())
}

/// Installs OpenLDAP and Samba's domain controller.
pub(crate) fn for_directories() -> anyhow::Result<()> {
    mask_services("samba", &["nmbd", "samba-ad-dc", "smbd"])?;
    mask_services("slapd", &["slapd"])?;
    mask_services("winbind", &["winbind"])?;
    install(["ldap-utils", "mariadb-server-core", "openssl", "samba-ad-dc", "samba-ad-provision", "slapd"].into())
}

/// Installs Maven, and with it Java, unless they are installed by other means.
pub(crate) fn for_maven() -> anyhow::Result<()> {
    if run::succeeds(run::command("mvn").arg("--version")) {
        return Ok(());
    }
    install(["maven"].into())
}

/// Installs an ACME server and an ACME client. Neither package starts a service.
pub(crate) fn for_acme() -> anyhow::Result<()> {
    install(["lego", "openssl", "pebble"].into())
}

/// Unpacks Debian's Prometheus below `target`, and returns the directory of its programs. Installing the package would start
/// a server on all addresses.
pub(crate) fn unpack_prometheus() -> anyhow::Result<PathBuf> {
    let dir = paths::target().join("debian-prometheus");
    unpack(&["prometheus"], &dir)?;
    Ok(dir.join("usr/bin"))
}

/// Unpacks Debian's signed shim and GRUB beside the guest image, for `tests/src/secure_boot.sh`. Installing them could
/// change how this machine boots.
pub(crate) fn unpack_boot_loaders() -> anyhow::Result<()> {
    unpack(&["grub-efi-amd64-signed", "shim-signed"], &paths::guest_image().with_file_name("boot-loaders"))
}

/// Downloads packages and extracts them to `dir`, unless that exists.
fn unpack(names: &[&str], dir: &Path) -> anyhow::Result<()> {
    if dir.exists() {
        return Ok(());
    }
    let downloads = tempfile::tempdir_in(paths::target())?;
    run::check(run::command("apt-get").current_dir(downloads.path()).args(["-qq", "download"]).args(names))?;
    let files = std::fs::read_dir(downloads.path())?.collect::<Result<Vec<_>, _>>()?;
    // It is renamed at the end, so that an interruption leaves no incomplete `dir`.
    let root = downloads.path().join("root");
    for file in files {
        run::check(run::command("dpkg-deb").arg("--extract").arg(file.path()).arg(&root))?;
    }
    std::fs::rename(root, dir).with_context(|| format!("cannot create {}", dir.display()))
}

/// Installs libFuzzer, and the C++ library that it needs.
pub(crate) fn for_fuzzing() -> anyhow::Result<()> {
    install(BTreeSet::from(["g++", "libclang-rt-dev"]))
}

/// Installs the packages for browser tests.
pub(crate) fn for_browsers() -> anyhow::Result<()> {
    install(BROWSERS.iter().copied().collect())
}

/// Installs the linter for Lua.
pub(crate) fn for_lua() -> anyhow::Result<()> {
    install(["lua-check"].into())
}

/// Installs the packages for `cargo xtask test`.
pub(crate) fn for_tests() -> anyhow::Result<()> {
    python::check_version()?;
    install(CELL.iter().chain(guest_image::PACKAGES).chain(TESTS).copied().collect())
}

fn install(wanted: BTreeSet<&str>) -> anyhow::Result<()> {
    let missing: Vec<&str> = wanted.into_iter().filter(|name| !installed(name)).collect();
    let listed = run::output(run::command("apt-cache").args(["show", "--no-all-versions", LISTED])).is_ok();
    if missing.is_empty() && listed {
        println!("all required Debian packages are installed");
        return Ok(());
    }
    if !run::succeeds(run::command("apt-get").arg("--version")) {
        bail!("this command installs Debian packages and there is no apt-get here; needed: {}", missing.join(" "));
    }
    if !missing.is_empty() {
        println!("will install these Debian packages: {}", missing.join(" "));
    }
    println!("fetching package lists (apt-get update)");
    if let Err(error) = run::check(apt()?.args(["-qq", "update"])) {
        println!("  {error:#}; continuing with the existing lists");
    }
    if missing.is_empty() {
        return Ok(());
    }
    let plain: Vec<String> = missing.iter().map(|name| (*name).to_owned()).collect();
    let chosen = if resolves(&plain)? { plain } else { with_family_at_one_version(&missing)? };
    run::check(apt()?.args(INSTALL).args(["-qq", "-o", "Dpkg::Use-Pty=0"]).args(&chosen))
        .context("apt-get could not install the required packages")
}

const INSTALL: &[&str] = &["install", "-y", "--no-install-recommends", "--allow-downgrades"];

/// Whether apt would install these without removing anything.
fn resolves(packages: &[String]) -> anyhow::Result<bool> {
    let mut trial = run::command("apt-get");
    trial.arg("-s").args(INSTALL).arg("--no-remove").args(packages).env("LC_ALL", "C");
    Ok(run::succeeds(&mut trial))
}

/// The same packages with pinned versions. QEMU's packages depend on each other at an exact version, and one may be
/// installed from backports, newer than the others in the lists. Such packages are downgraded to the listed version.
fn with_family_at_one_version(missing: &[&str]) -> anyhow::Result<Vec<String>> {
    let all = run::output(run::command("dpkg-query").args(["-W", "-f", "${db:Status-Abbrev} ${Package}\n", "qemu-*"]))?;
    let present = all.lines().filter_map(|line| line.strip_prefix("ii ")).map(str::trim);
    let family: BTreeSet<&str> =
        present.chain(missing.iter().copied().filter(|name| name.starts_with("qemu-"))).collect();
    let mut chosen: Vec<String> =
        missing.iter().filter(|name| !family.contains(*name)).map(|name| (*name).to_owned()).collect();
    for name in family {
        let offers = run::output(run::command("apt-cache").args(["madison", name]))?;
        match newest_listed(&offers) {
            Some(version) => chosen.push(format!("{name}={version}")),
            None if missing.contains(&name) => bail!("apt's lists offer no {name}; Debian 12 is expected"),
            None => {}
        }
    }
    if !resolves(&chosen)? {
        bail!(
            "apt cannot install {} alongside the installed packages; run `apt-get -s install` for the reason",
            chosen.join(" ")
        );
    }
    println!("  with QEMU's packages at one version: {}", chosen.join(" "));
    Ok(chosen)
}

/// The first version of a table of `apt-cache madison`, which begins with the newest.
fn newest_listed(offers: &str) -> Option<&str> {
    offers.lines().next()?.split('|').nth(1).map(str::trim)
}

fn installed(package: &str) -> bool {
    let mut query = run::command("dpkg-query");
    query.args(["-W", "-f", "${db:Status-Abbrev}", package]);
    run::output(&mut query).is_ok_and(|status| status.starts_with("ii"))
}

/// A non-interactive apt-get command that runs as root.
fn apt() -> anyhow::Result<Command> {
    let mut command = as_root("env")?;
    command.args(["DEBIAN_FRONTEND=noninteractive", "apt-get", "-o", "DPkg::Lock::Timeout=300"]).stdin(Stdio::null());
    Ok(command)
}

/// A command that runs as root: directly if this process is root, else through sudo, which only prompts for a password
/// on a terminal.
pub(crate) fn as_root(program: &str) -> anyhow::Result<Command> {
    if rustix::process::geteuid().is_root() {
        return Ok(run::command(program));
    }
    if !run::succeeds(run::command("sudo").arg("--version")) {
        bail!("this needs root, and there is no sudo: run it as root");
    }
    let mut command = run::command("sudo");
    if !std::io::stdin().is_terminal() {
        command.arg("-n");
    }
    command.arg(program);
    Ok(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_listed_version_comes_first() {
        let offers = " qemu-utils | 1:7.2+dfsg-7 | bookworm/main amd64 Packages\n\
                       qemu-utils | 1:7.2+dfsg-6 | bookworm-security/main amd64 Packages\n";
        assert_eq!(newest_listed(offers), Some("1:7.2+dfsg-7"));
        assert_eq!(newest_listed(""), None);
    }
}
