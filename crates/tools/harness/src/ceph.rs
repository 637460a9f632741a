//! A local Ceph cluster from Debian's packages: one monitor and one in-memory OSD.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// The port of the monitor.
const PORT: u16 = 3300;
/// The cluster's pool.
pub const POOL: &str = "volumes";
/// The Ceph user that the documentation instructs operators to create.
const USER: &str = "client.mainstay";

/// The prefix of the names of cached images.
const CACHED: &str = "mainstay-image-";

/// A cluster, which is stopped on drop.
pub struct Ceph {
    dir: PathBuf,
    daemons: Vec<Child>,
}

impl Ceph {
    /// Starts a cluster at an address of this machine, and waits until it can be used.
    ///
    /// # Panics
    /// Without the packages `ceph-mon`, `ceph-osd` and `ceph-common`.
    pub fn start(dir: &Path, address: &str) -> Ceph {
        Ceph::with_capacity(dir, address, 4 << 30)
    }

    /// The same with space for this many bytes.
    ///
    /// # Panics
    /// As [`Ceph::start`].
    pub fn with_capacity(dir: &Path, address: &str, bytes: u64) -> Ceph {
        for part in ["run", "log", "mon", "osd", "etc"] {
            std::fs::create_dir_all(dir.join(part)).expect("the directory can be written");
        }
        let mut ceph = Ceph { dir: dir.to_path_buf(), daemons: Vec::new() };
        let random = |path: &str| std::fs::read_to_string(path).expect("Linux has it").trim().to_owned();
        let (cluster, osd) = (random("/proc/sys/kernel/random/uuid"), random("/proc/sys/kernel/random/uuid"));
        let at = format!("[v2:{address}:{PORT}]");
        let clients = format!("[global]\nfsid = {cluster}\nmon host = {at}\n");
        std::fs::write(dir.join("etc/ceph.conf"), &clients).expect("it can be written");
        let key = format!("keyring = {}/etc/ceph.{USER}.keyring\n", dir.display());
        std::fs::write(ceph.conf_anywhere(), clients.clone() + &key).expect("it can be written");
        std::fs::write(dir.join("ceph.conf"), clients + &servers(dir, address, bytes)).expect("it can be written");

        let keyring = ceph.path("keyring");
        ceph.tool(
            "ceph-authtool",
            &["--create-keyring", &keyring, "--gen-key", "-n", "mon.", "--cap", "mon", "allow *"],
        );
        let all = ["--cap", "mon", "allow *", "--cap", "osd", "allow *"];
        ceph.tool("ceph-authtool", &[&[&*keyring, "--gen-key", "-n", "client.admin"], &all[..]].concat());
        let map = ceph.path("monmap");
        ceph.tool("monmaptool", &["--create", "--fsid", &cluster, "--addv", "a", &at, &map]);
        ceph.tool("ceph-mon", &["--mkfs", "-i", "a", "--monmap", &map, "--keyring", &keyring]);
        ceph.daemon("ceph-mon", &["-i", "a"]);

        let secret = ceph.tool("ceph-authtool", &["--gen-print-key"]);
        let (file, own) = (ceph.path("secret.json"), ceph.path("osd/keyring"));
        std::fs::write(&file, format!("{{\"cephx_secret\": \"{secret}\"}}")).expect("it can be written");
        ceph.tool("ceph", &["osd", "new", &osd, "-i", &file]);
        ceph.tool("ceph-authtool", &["--create-keyring", &own, "--name", "osd.0", "--add-key", &secret]);
        ceph.tool("ceph-osd", &["-i", "0", "--mkfs", "--osd-uuid", &osd, "--keyring", &own]);
        ceph.daemon("ceph-osd", &["-i", "0", "--keyring", &own]);

        ceph.tool("ceph", &["osd", "pool", "create", POOL, "8"]);
        ceph.tool("rbd", &["pool", "init", POOL]);
        let rights = ["mon", "profile rbd", "osd", &format!("profile rbd pool={POOL}")];
        let theirs = ceph.path(&format!("etc/ceph.{USER}.keyring"));
        ceph.tool("ceph", &[&["auth", "get-or-create", USER], &rights[..], &["-o", &theirs]].concat());
        ceph
    }

    /// Starts radosgw at `endpoint`, with one user.
    pub fn start_gateway(&mut self, endpoint: std::net::SocketAddr, access_key: &str, secret: &str) {
        let user =
            ["user", "create", "--uid=cell", "--display-name=cell", "--access-key", access_key, "--secret", secret];
        self.tool("radosgw-admin", &user);
        let data = self.path("run");
        self.daemon(
            "radosgw",
            &["-n", "client.admin", "--rgw-data", &data, "--rgw-frontends", &format!("beast endpoint={endpoint}")],
        );
        crate::until("radosgw listens", std::time::Duration::from_secs(180), || {
            std::net::TcpStream::connect(endpoint).map(drop).map_err(|error| error.to_string())
        });
    }

    /// The directory with the clients' `/etc/ceph` files.
    pub fn etc(&self) -> PathBuf {
        self.dir.join("etc")
    }

    /// A configuration file with the keyring path, for clients that do not use `/etc/ceph`.
    pub fn conf_anywhere(&self) -> PathBuf {
        self.dir.join("clients.conf")
    }

    /// The images in the pool, except the cached ones.
    pub fn images(&self) -> Vec<String> {
        self.tool("rbd", &["ls", POOL]).lines().filter(|name| !name.starts_with(CACHED)).map(str::to_owned).collect()
    }

    /// The pool's copies of the cloud's images.
    pub fn cached_images(&self) -> Vec<String> {
        self.tool("rbd", &["ls", POOL]).lines().filter(|name| name.starts_with(CACHED)).map(str::to_owned).collect()
    }

    /// The entries of the pool's trash, which holds removed images that have clones.
    pub fn trash(&self) -> Vec<String> {
        self.tool("rbd", &["trash", "ls", "--all", POOL]).lines().map(str::to_owned).collect()
    }

    /// Whether an image has a parent.
    pub fn is_clone(&self, name: &str) -> bool {
        self.tool("rbd", &["info", &format!("{POOL}/{name}")]).contains("parent: ")
    }

    /// A `qemu-io` that opens an image.
    pub fn qemu_io(&self, name: &str) -> Command {
        let image = format!("rbd:{POOL}/{name}:conf={}", self.path("ceph.conf"));
        self.command("qemu-io", &["-f", "raw", "-t", "writeback", "-d", "unmap", &image])
    }

    /// Makes the cluster reject writes as if its disks were full, or accept them again.
    pub fn fill(&self, is_full: bool) {
        // Ceph enforces the highest of the ratios, and the tests have written little.
        for (ratio, usual) in [("nearfull", "0.85"), ("backfillfull", "0.9"), ("full", "0.95")] {
            self.tool("ceph", &["osd", &format!("set-{ratio}-ratio"), if is_full { "0.000001" } else { usual }]);
        }
    }

    /// The blocklisted clients, each with the year in which its entry expires.
    pub fn blocklist(&self) -> Vec<(String, String)> {
        let listed = self.tool("ceph", &["osd", "blocklist", "ls"]);
        let entries = listed.lines().filter_map(|line| line.split_once(' '));
        entries.map(|(client, until)| (client.to_owned(), until.chars().take(4).collect())).collect()
    }

    /// Disables the exclusive lock of an image, and the features that need it.
    pub fn disable_lock(&self, name: &str) {
        self.tool(
            "rbd",
            &["feature", "disable", &format!("{POOL}/{name}"), "fast-diff", "object-map", "exclusive-lock"],
        );
    }

    /// Creates or removes an orphaned image.
    pub fn stray(&self, name: &str, exists: bool) {
        let image = format!("{POOL}/{name}");
        self.tool("rbd", &if exists { vec!["create", "--size", "1", &image] } else { vec!["rm", &image] });
    }

    fn path(&self, name: &str) -> String {
        self.dir.join(name).display().to_string()
    }

    fn command(&self, program: &str, args: &[&str]) -> Command {
        let mut command = Command::new(program);
        command.args(args).env("CEPH_CONF", self.dir.join("ceph.conf")).stdin(Stdio::null());
        command
    }

    /// Runs a Ceph tool as the administrator, and returns its output.
    ///
    /// # Panics
    /// If it fails.
    pub fn tool(&self, program: &str, args: &[&str]) -> String {
        let output = self.command(program, args).output();
        let output =
            output.unwrap_or_else(|error| panic!("{program}: {error}; install ceph-mon, ceph-osd and ceph-common"));
        assert!(output.status.success(), "{program} {args:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    fn daemon(&mut self, program: &str, args: &[&str]) {
        let mut command = self.command(program, args);
        command.arg("-f").stdout(Stdio::null()).stderr(Stdio::null());
        self.daemons.push(command.spawn().expect("the daemon has just run its mkfs"));
    }
}

impl Drop for Ceph {
    fn drop(&mut self) {
        for daemon in self.daemons.iter_mut().rev() {
            let _it_may_have_ended = daemon.kill();
            let _ended = daemon.wait();
        }
    }
}

/// Configuration for the daemons only.
fn servers(dir: &Path, address: &str, bytes: u64) -> String {
    let dir = dir.display();
    format!(
        "public addr = {address}
cluster addr = {address}
ms bind ipv6 = false
osd pool default size = 1
osd pool default min size = 1
osd pool default pg num = 8
osd pool default pgp num = 8
osd crush chooseleaf type = 0
mon allow pool size one = true
auth allow insecure global id reclaim = false
mon data avail warn = 1
mon data avail crit = 1
osd objectstore = memstore
memstore device bytes = {bytes}
mon data = {dir}/mon
osd data = {dir}/osd
run dir = {dir}/run
admin socket = {dir}/run/$name.asok
log file = {dir}/log/$name.log
keyring = {dir}/keyring
"
    )
}
