//! A site of booted hosts, on which the commands of the manual run.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use super::Net;
use super::booted::BootedHost;
use super::manual::{HostCommand, Page};
use crate::{Client, binary};

const CLUSTER_PAGE: &str = "operator/cluster.md";

/// The Debian release of the hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// Debian 12.
    Bookworm,
    /// Debian 12 with the programs that a cell uses already installed, and with ifupdown, ufw and WireGuard.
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
    /// The private SSH key of root on all hosts.
    ssh_key: String,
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
        let ssh_key = hosts[0].must("ssh-keygen -q -t ed25519 -N '' -f /run/key; cat /run/key");
        let site = Site { hosts, net, ssh_key, owned: true };
        site.hosts.iter().for_each(|host| site.provision(host));
        site
    }

    fn provision(&self, host: &BootedHost) {
        let known: String = self.list_names().iter().map(|name| format!("{} {name}\n", self.address(name))).collect();
        host.write(&format!("127.0.0.1 localhost\n{known}"), "/etc/hosts");
        host.must("mkdir -m 700 -p ~/.ssh");
        host.write(&format!("{}\n", self.ssh_key), "~/.ssh/id_ed25519");
        host.write("StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel ERROR\n", "~/.ssh/config");
        host.must("cd ~/.ssh; chmod 600 *; ssh-keygen -y -f id_ed25519 | tee id_ed25519.pub > authorized_keys");
        host.must("apt-get -qq update");
    }

    /// The names of the hosts.
    pub fn list_names(&self) -> Vec<String> {
        self.hosts.iter().map(|host| host.name().to_owned()).collect()
    }

    /// Cuts a host's power, without any notice to its peers.
    pub fn lose_host(&mut self, name: &str) {
        // The link goes first, because the kernel would close the connections of the killed processes.
        self.net.cable(name, false);
        self.host_mut(name).cut_power();
    }

    /// Boots a new machine with the name and the address of a host, and none of its files.
    pub fn replace_host(&mut self, name: &str) {
        self.host_mut(name).reinstall();
        self.provision(self.host(name));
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
        put_package(&self.hosts[0], package);
    }

    /// Installs `package` and the other programs of a cluster's host, and closes its firewall, as the manual says.
    pub fn install(&self, name: &str, package: &Path) {
        put_package(self.host(name), package);
        self.run_manual_block_on(name, &Page::read(CLUSTER_PAGE).find_commands("Install"));
        if self.host(name).release() == Release::BookwormNode {
            self.run_manual_block_on(name, &Page::read("reference/ports.md").find_commands("Host firewalls"));
            self.host(name).must("ufw allow ssh; ufw logging off; ufw --force enable");
        }
    }

    /// Makes a cluster of `c1` to `c3`, as the manual says. Their packages are installed.
    pub fn form_cluster(&self) {
        self.run_manual_block(&Page::read(CLUSTER_PAGE).find_commands("Form the cluster"));
    }

    /// Installs `package` on `c1` to `c3`, and makes them a cluster, as the manual of 0.2.0 says.
    pub fn form_released_cluster(&self, package: &Path) {
        self.copy_package(package);
        for block in Page::read_released("cluster.md").list_commands() {
            self.run_manual_block(&block);
        }
    }

    /// Replaces the manual's addresses with this site's: 10.0.0.1 is 10.214.N.11 here.
    pub fn translate_addresses(&self, text: &str) -> String {
        let text = text.replace("10.0.0.0/24", &format!("{}/24", self.net.address(0)));
        text.replace("10.0.0.", &self.net.address(1).to_string())
    }

    /// Runs a block of the manual on the hosts that its prompts name, or else on the first. Returns its output.
    #[track_caller]
    pub fn run_manual_block(&self, block: &str) -> String {
        let Some(commands) = HostCommand::parse_all(block) else {
            return self.run_manual_block_on(self.hosts[0].name(), block);
        };
        let mut printed = String::new();
        for command in commands {
            let output = self.run_manual_block_on(command.host, &command.resolve(&printed));
            printed.push_str(&output);
            printed.push('\n');
        }
        printed
    }

    /// Runs a script on a host, with this site's addresses.
    #[track_caller]
    pub fn run_manual_block_on(&self, name: &str, block: &str) -> String {
        self.host(name).must(&format!("cd\n{}", self.translate_addresses(block)))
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

fn put_package(host: &BootedHost, package: &Path) {
    let name = package.file_name().unwrap_or_default().to_string_lossy();
    host.must("rm -f ~/mainstay_*.deb");
    host.put(package, &format!("~/{name}"));
}
