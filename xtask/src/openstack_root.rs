//! Root file systems with Debian's OpenStack, libvirt and Open vSwitch, which the suite `takeover` uses as its sources.
//!
//! A build takes some minutes, and is cached until `cargo clean`.

use std::fs;

use anyhow::ensure;

use crate::{paths, run};

/// The packages of both releases. Those of the services would only add start scripts and a database to these.
const PACKAGES: &str = "python3-nova,python3-neutron,python3-cinder,python3-glance,python3-keystone,python3-placement,\
                        python3-octavia,python3-barbican,python3-ldappool,python3-libvirt,python3-rbd,python3-pymysql,\
                        python3-cheroot,libvirt-daemon,libvirt-daemon-driver-qemu,libvirt-clients,qemu-system-x86,qemu-utils,\
                        qemu-block-extra,openvswitch-switch,ceph-common,genisoimage,iproute2,procps,dmidecode,mount";
/// Only their files are needed: the pipelines of the APIs.
const UNPACKED: &str = "nova-common neutron-common cinder-common glance-common barbican-common";

/// A release of Debian, with the data plane of its Neutron.
pub(crate) struct Source {
    /// The part of the suite that uses it.
    pub(crate) name: &'static str,
    release: &'static str,
    packages: &'static str,
}

/// All sources.
pub(crate) const SOURCES: [Source; 2] = [
    Source { name: "debian12", release: "bookworm", packages: "ovn-central,ovn-host" },
    Source {
        name: "debian13",
        release: "trixie",
        packages: "libvirt-daemon-driver-secret,libvirt-daemon-log,conntrack,dnsmasq-base,dnsmasq-utils,haproxy,iptables,\
                   iputils-arping",
    },
];

impl Source {
    /// Builds it, unless it was built with the same packages.
    pub(crate) fn build(&self) -> anyhow::Result<()> {
        let root = paths::target().join("tools").join(self.name);
        let complete = root.with_extension("complete");
        let recipe = format!("{PACKAGES},{} {UNPACKED}\n", self.packages);
        if fs::read_to_string(&complete).is_ok_and(|stored| stored == recipe) {
            return Ok(());
        }
        ensure!(rustix::process::geteuid().is_root(), "building a root file system requires root: run this with sudo");
        if root.exists() {
            fs::remove_dir_all(&root)?;
        }
        println!("installing the OpenStack of Debian {} into a directory; this takes some minutes", self.release);
        let mut command = run::command("mmdebstrap");
        command.args(["--quiet", "--variant=apt", "--dpkgopt=force-unsafe-io"]);
        command.args(["doc", "man", "locale"].map(|unread| format!("--dpkgopt=path-exclude=/usr/share/{unread}/*")));
        command.arg(format!("--include={PACKAGES},{}", self.packages));
        command.arg(format!(
            "--customize-hook=cd \"$1\"/tmp; APT_CONFIG=\"$MMDEBSTRAP_APT_CONFIG\" apt-get -qq download {UNPACKED}; \
             for package in *.deb; do dpkg -x $package ../opt; done"
        ));
        run::check(command.arg(self.release).arg(root))?;
        Ok(fs::write(complete, recipe)?)
    }
}
