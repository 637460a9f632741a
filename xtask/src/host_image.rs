//! The root file system of hosts that boot in namespaces: Debian with systemd, and a local package repository.
//!
//! These hosts have no external network, so the repository contains every package that the documentation instructs
//! operators to install, with all dependencies. The build takes some minutes and is cached until `cargo clean`.

use std::fs;
use std::path::Path;

use anyhow::{Context, ensure};

use crate::{paths, run};

/// The Debian packages that the build needs on this machine.
pub(crate) const PACKAGES: &[&str] = &["dpkg-dev", "mmdebstrap"];

/// The supported Debian releases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Release {
    /// Debian 12.
    Bookworm,
    /// Debian 12 with the programs that a cell uses already installed.
    BookwormNode,
    /// Debian 13.
    Trixie,
}

impl Release {
    const fn name(self) -> &'static str {
        match self {
            Release::Bookworm => "bookworm",
            Release::BookwormNode => "bookworm-node",
            Release::Trixie => "trixie",
        }
    }
}

/// The preinstalled packages, as on a freshly installed server.
const INSTALLED: &str =
    "systemd-sysv,dbus,iproute2,procps,kmod,ca-certificates,openssh-server,openssh-client,curl,less";
/// The further packages of [`Release::BookwormNode`]. Installing them on each host of each run would take minutes.
const NODE_PACKAGES: &str = "bridge-utils,ceph-mgr,ceph-mon,ceph-osd,dnsmasq-base,etcd-client,etcd-server,haproxy,\
                             ifupdown,iputils-ping,isc-dhcp-client,keepalived,libfaketime,nats-server,netplan.io,\
                             nftables,qemu-block-extra,qemu-system-x86,qemu-utils,swtpm,ufw,wireguard-go,wireguard-tools";
/// The services of those packages that a cell does not use, or that wait for udev. Debian's own etcd runs, as on a real host.
const NODE_MASKED: &str =
    "ceph-crash.service haproxy.service ifupdown-pre.service nats-server.service rbdmap.service smartmontools.service";

/// The packages in the local repository, which also gets their dependencies.
const OFFERED: &[&str] = &[
    "ceph-mgr",
    "ceph-mon",
    "ceph-osd",
    "etcd-client",
    "etcd-server",
    "haproxy",
    "ipxe-qemu",
    "keepalived",
    "nats-server",
    "nftables",
    "ovmf",
    "qemu-block-extra",
    "qemu-system-x86",
    "qemu-utils",
    "swtpm",
];
/// Units that would modify the shared kernel, or wait for devices that never appear.
const MASKED: &[&str] = &[
    "apt-daily-upgrade.timer",
    "apt-daily.timer",
    "console-getty.service",
    "dev-hugepages.mount",
    "getty.target",
    "proc-sys-fs-binfmt_misc.automount",
    "sys-kernel-debug.mount",
    "sys-kernel-tracing.mount",
    "systemd-binfmt.service",
    "systemd-modules-load.service",
    "systemd-remount-fs.service",
    "systemd-sysctl.service",
    "systemd-timesyncd.service",
    "systemd-udevd.service",
];

/// Builds it, unless it was already built by the same code.
pub(crate) fn build(release: Release) -> anyhow::Result<()> {
    let dir = paths::target().join("hosts").join(release.name());
    let (root, complete) = (dir.join("root"), dir.join("complete"));
    let recipe = include_str!("host_image.rs");
    if fs::read_to_string(&complete).is_ok_and(|stored_recipe| stored_recipe == recipe) {
        println!("{} is up to date", dir.display());
        return Ok(());
    }
    ensure!(rustix::process::geteuid().is_root(), "building a root file system requires root: run this with sudo");
    if dir.exists() {
        fs::remove_dir_all(&dir).with_context(|| format!("cannot clear {}", dir.display()))?;
    }
    fs::create_dir_all(&dir)?;
    println!("installing Debian {} into a directory; this takes some minutes", release.name());
    install(&root, release)?;
    let repository = root.join("srv/repository");
    let index = run::output(run::command("dpkg-scanpackages").args(["--multiversion", "."]).current_dir(&repository))?;
    fs::write(repository.join("Packages"), index)?;
    fs::write(root.join("etc/apt/sources.list"), "deb [trusted=yes] file:/srv/repository ./\n")?;
    fs::write(complete, recipe)?;
    Ok(())
}

fn install(root: &Path, release: Release) -> anyhow::Result<()> {
    let mut command = run::command("mmdebstrap");
    command.args(["--quiet", "--variant=minbase", "--dpkgopt=force-unsafe-io"]).arg(format!("--include={INSTALLED}"));
    for unread in ["doc", "locale"] {
        command.arg(format!("--dpkgopt=path-exclude=/usr/share/{unread}/*"));
    }
    command.arg(format!("--customize-hook=chroot \"$1\" systemctl --quiet mask {}", MASKED.join(" ")));
    command.arg("--customize-hook=rm -f \"$1\"/etc/hostname; echo uninitialized > \"$1\"/etc/machine-id");
    if release == Release::BookwormNode {
        command.arg(format!("--include={NODE_PACKAGES}"));
        command.arg(format!("--customize-hook=chroot \"$1\" systemctl --quiet mask {NODE_MASKED}"));
        // Its repository is empty, so that no host installs recommended packages.
        command.arg("--customize-hook=mkdir \"$1\"/srv/repository");
        return run::check(command.arg(Release::Bookworm.name()).arg(root));
    }
    command.arg(format!(
        "--customize-hook=mkdir -p \"$1\"/srv/repository/partial; APT_CONFIG=\"$MMDEBSTRAP_APT_CONFIG\" apt-get --yes -qq \
         --download-only -o Dir::Cache::archives=\"$1\"/srv/repository install {}; rm -rf \"$1\"/srv/repository/partial \
         \"$1\"/srv/repository/lock",
        OFFERED.join(" ")
    ));
    run::check(command.arg(release.name()).arg(root))
}
