//! A site of booted hosts: the operator works on the first, and logs in to the others from there.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use super::Net;
use super::booted::BootedHost;
use crate::{Client, binary};

/// The Debian release of the hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// Debian 12.
    Bookworm,
    /// Debian 12 with QEMU, etcd, HAProxy and the Ceph client installed.
    BookwormNode,
    /// Debian 13.
    Trixie,
}

impl Release {
    /// Its name.
    pub const fn name(self) -> &'static str {
        match self {
            Release::Bookworm => "bookworm",
            Release::BookwormNode => "bookworm-node",
            Release::Trixie => "trixie",
        }
    }
}

/// The packages that `cargo xtask` builds for hosts.
#[derive(Clone, Copy, Debug)]
pub enum Package {
    /// Of the previous release.
    Previous,
    /// Of the working tree.
    Current,
}

impl Package {
    /// The package's file.
    ///
    /// # Panics
    /// If it has not been built.
    pub fn file(self) -> PathBuf {
        let (dir, command) = match self {
            Package::Previous => ("package/previous", "cargo xtask upgrade"),
            Package::Current => ("package/current", "cargo xtask test --suite installed"),
        };
        let mut files =
            std::fs::read_dir(binary::target_dir().join(dir)).into_iter().flatten().flatten().map(|file| file.path());
        let found = files.find(|file| file.extension().is_some_and(|extension| extension == "deb"));
        found.unwrap_or_else(|| panic!("target/{dir} has no package: build it with `{command}`"))
    }
}

/// The hosts. They are killed on drop, unless the site is [left running](Site::leave).
pub struct Site {
    hosts: Vec<BootedHost>,
    net: Net,
    owned: bool,
}

impl Site {
    /// Boots hosts that resolve each other by name. Their writes go below `dir`.
    ///
    /// # Panics
    /// Without root, or without the root file system of hosts.
    pub fn new(number: u8, dir: &Path, release: Release, names: &[&str]) -> Site {
        let net = Net::create(number);
        let hosts: Vec<BootedHost> =
            names.iter().map(|name| BootedHost::new(&net, name, octet(name), &dir.join(name), release)).collect();
        let known: String = names.iter().map(|name| format!("{} {name}\n", net.address(octet(name)))).collect();
        hosts[0].must("mkdir -m 700 -p ~/.ssh; ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519");
        let (key, public) = (hosts[0].must("cat ~/.ssh/id_ed25519"), hosts[0].must("cat ~/.ssh/id_ed25519.pub"));
        for host in &hosts {
            host.must("mkdir -m 700 -p ~/.ssh");
            host.write(&format!("127.0.0.1 localhost\n{known}"), "/etc/hosts");
            host.write(&format!("{public}\n"), "~/.ssh/authorized_keys");
            host.write(&format!("{key}\n"), "~/.ssh/id_ed25519");
            host.write("StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel ERROR\n", "~/.ssh/config");
            host.must("chmod 600 ~/.ssh/*; apt-get -qq update");
        }
        Site { hosts, net, owned: true }
    }

    /// Kills the hosts that an earlier process left running below `dir`.
    pub fn remove(number: u8, dir: &Path) {
        let net = Net::of(number);
        let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
        let left: Vec<BootedHost> = entries.filter_map(|entry| BootedHost::left(&net, &entry.path())).collect();
        // If there are none, the network belongs to another rig, whose processes are found through it.
        if !left.is_empty() {
            drop(left);
            net.remove();
        }
    }

    /// Lets the hosts outlive this process.
    pub fn leave(mut self) {
        self.owned = false;
        std::mem::take(&mut self.hosts).into_iter().for_each(BootedHost::leave);
    }

    /// A host by its name.
    ///
    /// # Panics
    /// If there is none.
    pub fn host(&self, name: &str) -> &BootedHost {
        self.hosts.iter().find(|host| host.name() == name).expect("the host exists")
    }

    /// The same, to reboot it.
    ///
    /// # Panics
    /// If there is none.
    pub fn host_mut(&mut self, name: &str) -> &mut BootedHost {
        self.hosts.iter_mut().find(|host| host.name() == name).expect("the host exists")
    }

    /// The network between the hosts.
    pub fn net(&self) -> &Net {
        &self.net
    }

    /// The address of a host.
    pub fn address(&self, name: &str) -> Ipv4Addr {
        self.net.address(octet(name))
    }

    /// Logs in as the administrator at the API of `host`. The cell's CA certificate is copied to `dir`.
    pub fn log_in_as_admin(&self, host: &str, dir: &Path) -> Client {
        let first = &self.hosts[0];
        let authority = dir.join("authority.crt");
        std::fs::write(&authority, first.must("cat /var/lib/mainstay/pki/authority.crt")).expect("it can be written");
        let password = first.must("cat /var/lib/mainstay/admin-password");
        Client::anonymous(&self.url(host), &authority).login("admin", &password, "admin")
    }

    /// The API URL of a control host.
    pub fn url(&self, name: &str) -> String {
        format!("https://{}:8774", self.address(name))
    }

    /// Copies this package to the operator's home directory, replacing any other.
    pub fn copy_package(&self, package: &Path) {
        let name = package.file_name().unwrap_or_default().to_string_lossy();
        self.hosts[0].must("rm -f ~/mainstay_*.deb");
        self.hosts[0].put(package, &format!("~/{name}"));
    }

    /// Runs a command block from the manual on the first host, with this site's addresses.
    #[track_caller]
    pub fn run_manual_block(&self, block: &str) -> String {
        self.run_manual_block_on(self.hosts[0].name(), block)
    }

    /// The same on another host.
    #[track_caller]
    pub fn run_manual_block_on(&self, name: &str, block: &str) -> String {
        // 10.0.0.1 is 10.214.N.11 here.
        let own = self.net.address(1).to_string();
        self.host(name).must(&format!("cd\n{}", block.replace("10.0.0.", &own)))
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if self.owned {
            self.hosts.clear();
            self.net.remove();
        }
    }
}

/// The last address octet of a host: 11 for `c1`, 111 for a node added later.
fn octet(name: &str) -> u8 {
    name.strip_prefix('c').and_then(|number| number.parse::<u8>().ok()).map_or(111, |number| 10 + number)
}

/// The blocks of shell commands on a page of the manual, in order.
///
/// # Panics
/// If there is no such page, or it has no commands.
pub fn commands(page: &str) -> Vec<String> {
    let blocks = blocks(&read(page));
    assert!(!blocks.is_empty(), "{page} has no commands");
    blocks
}

/// The first block of shell commands in the section `## HEADING` of a page of the manual.
///
/// # Panics
/// If there is no such section, or it has no commands.
pub fn section(page: &str, heading: &str) -> String {
    let text = read(page);
    let section = text.split("\n## ").find(|section| section.lines().next() == Some(heading));
    let block = section.and_then(|section| blocks(section).into_iter().next());
    block.unwrap_or_else(|| panic!("{page} has no commands under `{heading}`"))
}

fn read(page: &str) -> String {
    let file: PathBuf = binary::workspace_root().join("docs").join(page);
    std::fs::read_to_string(file).expect("the page can be read")
}

fn blocks(text: &str) -> Vec<String> {
    text.split("\n```sh\n").skip(1).map(|rest| rest.split("\n```").next().unwrap_or_default().to_owned()).collect()
}
