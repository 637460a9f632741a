//! A booted host: Debian with systemd as PID 1, in its own namespaces.
//!
//! The root file system is built by `cargo xtask` and shared; each host's writes are private and survive its reboots.
//! Packages come from a repository inside it, because hosts have no external network. Unlike a real machine, it shares
//! this machine's kernel and clock.

mod disks;

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use super::Net;
use super::site::Release;
use crate::{Signal, binary, signal, until};

/// Allows for many units on a busy machine.
const BOOTS_WITHIN: Duration = Duration::from_secs(90);
const ENDS_WITHIN: Duration = Duration::from_secs(180);
const SEARCH: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A running host. Dropping it kills it and discards its writes.
pub struct BootedHost {
    net: Net,
    name: String,
    octet: u8,
    dir: PathBuf,
    release: Release,
    /// The PID of its init process, unless it is off.
    pid: Option<u32>,
    disks: Vec<disks::Disk>,
    /// Whether it is killed on drop.
    owned: bool,
}

impl BootedHost {
    /// Boots a new host with the last address octet `octet`. Its writes go to `dir`.
    ///
    /// # Panics
    /// Without root, or without the root file system.
    pub fn new(net: &Net, name: &str, octet: u8, dir: &Path, release: Release) -> BootedHost {
        let (net, name, dir) = (net.clone(), name.to_owned(), dir.to_owned());
        let mut host = BootedHost { net, name, octet, dir, release, pid: None, disks: Vec::new(), owned: true };
        host.create_disk();
        host.boot();
        host
    }

    fn create_disk(&self) {
        for part in ["upper/etc", "work", "root"] {
            std::fs::create_dir_all(self.dir.join(part)).expect("the host's directory can be written");
        }
        let file = self.dir.join("upper/etc/hostname");
        std::fs::write(file, format!("{}\n", self.name)).expect("its name can be written");
        if self.release != Release::BookwormNode {
            return;
        }
        let address = self.net.address(self.octet);
        let nic = format!("auto eth0\niface eth0 inet static\n    address {address}/24\n");
        for (path, text) in [
            ("etc/network/interfaces.d/eth0", nic.as_str()),
            ("etc/wireguard-go.sh", include_str!("booted/wireguard.sh")),
            (
                "etc/systemd/system/mainstay-agent.service.d/wireguard.conf",
                "[Service]\nExecStartPre=sh /etc/wireguard-go.sh\n",
            ),
        ] {
            let file = self.written_files().join(path);
            std::fs::create_dir_all(file.parent().expect("it is in a directory")).expect("its disk can be written");
            std::fs::write(file, text).expect("its disk can be written");
        }
    }

    /// Discards all its writes, and boots it as a freshly installed machine.
    pub(super) fn reinstall(&mut self) {
        self.cut_power();
        self.remove_disks();
        std::fs::remove_dir_all(&self.dir).expect("the host's directory can be removed");
        self.create_disk();
        self.boot();
    }

    /// The host in `dir` that an earlier process has left running.
    pub fn left(net: &Net, dir: &Path) -> Option<BootedHost> {
        let pid = std::fs::read_to_string(dir.join("pid")).ok()?.parse().ok()?;
        let name = dir.file_name()?.to_string_lossy().into_owned();
        // The host is only entered or killed, and neither needs its address or release.
        let (net, dir, release) = (net.clone(), dir.to_owned(), Release::Bookworm);
        Some(BootedHost { net, name, octet: 0, dir, release, pid: Some(pid), disks: Vec::new(), owned: true })
    }

    /// Leaves it running.
    pub fn leave(mut self) {
        self.owned = false;
    }

    /// Its Debian release.
    pub fn release(&self) -> Release {
        self.release
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Runs a script as root on the host. Returns its output on success.
    pub fn run(&self, script: &str) -> Result<String, String> {
        let mut command = self.enter();
        command.args(["bash", "-euo", "pipefail", "-c", script]).stdin(Stdio::null());
        let output = command.output().map_err(|error| error.to_string())?;
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        if output.status.success() {
            Ok(text(&output.stdout))
        } else {
            Err(text(&output.stderr) + &text(&output.stdout))
        }
    }

    /// The same, and the script must succeed.
    #[track_caller]
    pub fn must(&self, script: &str) -> String {
        self.run(script).unwrap_or_else(|text| panic!("on {}:\n{script}\n{text}", self.name))
    }

    /// Copies a file to the host.
    ///
    /// # Panics
    /// If it cannot be read here, or written there.
    pub fn put(&self, file: &Path, to: &str) {
        let mut command = self.enter();
        command.args(["bash", "-c", &format!("cat > {to}")]).stdin(File::open(file).expect("the file"));
        assert!(command.status().is_ok_and(|status| status.success()), "{} receives {}", self.name, file.display());
    }

    /// Writes a text to a file on the host.
    pub fn write(&self, text: &str, to: &str) {
        let mut command = self.enter();
        let mut child = command.args(["bash", "-c", &format!("cat > {to}")]).stdin(Stdio::piped()).spawn().expect("dd");
        child.stdin.take().expect("it is piped").write_all(text.as_bytes()).expect("it is read");
        assert!(child.wait().is_ok_and(|status| status.success()), "{} receives {to}", self.name);
    }

    /// Shuts down gracefully, and boots again.
    pub fn reboot(&mut self) {
        self.shut_down();
        self.boot();
    }

    /// Cuts the power, and boots again.
    pub fn lose_power(&mut self) {
        self.cut_power();
        self.boot();
    }

    /// Whether it has power.
    pub fn is_on(&self) -> bool {
        self.pid.is_some()
    }

    /// Shuts down gracefully.
    pub fn shut_down(&mut self) {
        // The connection may close before the command returns.
        let _may_be_cut = self.run("systemctl poweroff");
        self.wait_off();
    }

    /// Kills all its processes at once. Writes that were not synced survive, since the kernel is shared.
    pub fn cut_power(&mut self) {
        self.kill();
        self.wait_off();
    }

    /// Stops or resumes all its processes at once. Its kernel continues.
    ///
    /// # Panics
    /// If it is off.
    pub fn freeze(&self, is_frozen: bool) {
        std::fs::write(self.group().join("cgroup.freeze"), if is_frozen { "1" } else { "0" }).expect("the host is on");
    }

    /// Boots it if it has rebooted itself, which here ends it. Returns whether it has.
    pub fn complete_reboot(&mut self) -> bool {
        let has_ended = self.pid.is_some_and(|pid| !Path::new("/proc").join(pid.to_string()).exists());
        if has_ended {
            self.wait_off();
            self.power_on(|| ());
        }
        has_ended
    }

    /// The directory with the files that it has written. It may be changed only while the host is off.
    pub fn written_files(&self) -> PathBuf {
        self.dir.join("upper")
    }

    fn kill(&self) {
        if let Some(pid) = self.pid {
            signal(pid, Signal::KILL);
        }
    }

    /// Waits until a shutdown has ended.
    pub fn wait_off(&mut self) {
        let Some(pid) = self.pid else { return };
        until("the host is off", ENDS_WITHIN, || match Path::new("/proc").join(pid.to_string()).exists() {
            true => Err(format!("{pid} runs")),
            false => Ok(()),
        });
        self.pid = None;
        self.net.unplug(&self.name);
        // A cgroup can only be removed once its last process is gone.
        let group = self.group();
        until("its cgroups are empty", ENDS_WITHIN, || {
            let _not_yet =
                Command::new("find").arg(&group).args(["-depth", "-type", "d", "-exec", "rmdir", "{}", "+"]).output();
            if group.exists() { Err(group.display().to_string()) } else { Ok(()) }
        });
    }

    fn boot(&mut self) {
        self.power_on(|| ());
        until("the host is up", BOOTS_WITHIN, || self.run("systemctl --quiet is-active multi-user.target").map(drop));
    }

    /// Starts systemd, without waiting for its units, which may need other hosts. `connect` runs before that, and may add
    /// devices to the host's new network namespace.
    pub fn power_on(&mut self, connect: impl FnOnce()) {
        let root = binary::target_dir().join("hosts").join(self.release.name());
        assert!(
            root.join("complete").exists(),
            "the host root file system is missing: build it with cargo xtask host-image"
        );
        self.net.plug(&self.name, self.octet);
        if self.release == Release::BookwormNode {
            // It configures its NIC itself, except for the link-local address.
            super::net::ip(&["-4", "-n", &self.net.namespace(&self.name), "address", "flush", "dev", "eth0"]);
        }
        connect();
        let group = self.group();
        std::fs::create_dir_all(&group).expect("a cgroup can be created");
        let log = File::create(self.dir.join("first.log")).expect("its directory can be written");
        // Enter the cgroup before unsharing the cgroup namespace, so that systemd sees it as the root.
        let script = "echo $$ > \"$1/cgroup.procs\"; exec nsenter --net=\"/run/netns/$2\" \
                      unshare --mount --uts --ipc --pid --cgroup --fork bash -c \"$3\" first \"$4\" \"$5\"";
        let mut command = Command::new("setsid");
        command.args(["bash", "-c", script, "boot"]).arg(&group).arg(self.net.namespace(&self.name));
        command.arg(include_str!("booted/first.sh")).arg(root.join("root")).arg(&self.dir);
        let output = log.try_clone().expect("a second handle");
        let mut child = command.stdin(Stdio::null()).stdout(output).stderr(log).spawn().expect("setsid is installed");
        let text = || std::fs::read_to_string(self.dir.join("first.log")).unwrap_or_default();
        let parent = child.id();
        let pid = until("systemd starts", BOOTS_WITHIN, || {
            assert!(child.try_wait().is_ok_and(|ended| ended.is_none()), "{} does not boot: {}", self.name, text());
            first_child(parent).ok_or_else(text)
        });
        self.pid = Some(pid);
        std::fs::write(self.dir.join("pid"), pid.to_string()).expect("its directory can be written");
        // The host is tracked by PID; this thread only reaps the child.
        std::thread::spawn(move || child.wait());
    }

    /// A command that runs as root on the host; the caller adds the arguments.
    pub fn enter(&self) -> Command {
        let pid = self.pid.expect("the host is on");
        let mut command = Command::new("nsenter");
        command.args(["--target", &pid.to_string(), "--all", "--root", "--wd", "--", "env", "-i", SEARCH]);
        command.args(["HOME=/root", "LANG=C.UTF-8"]);
        command
    }

    fn group(&self) -> PathBuf {
        let found = Command::new("findmnt").args(["--noheadings", "--output", "TARGET", "--types", "cgroup2"]).output();
        let found = String::from_utf8(found.expect("findmnt is installed").stdout).expect("paths are text");
        let mount = found.lines().next().expect("cgroup v2 is mounted");
        Path::new(mount).join(self.net.namespace(&self.name))
    }
}

impl Drop for BootedHost {
    fn drop(&mut self) {
        if !self.owned {
            return;
        }
        self.kill();
        if !std::thread::panicking() {
            self.wait_off();
        }
        let _what_is_left_is_in_a_directory_of_ours = std::fs::remove_dir_all(&self.dir);
    }
}

/// The PID of systemd once the script has exec'd it: the child of the process that created the namespaces.
fn first_child(parent: u32) -> Option<u32> {
    let children = std::fs::read_to_string(format!("/proc/{parent}/task/{parent}/children")).ok()?;
    let child = children.split_whitespace().next()?.parse().ok()?;
    let name = std::fs::read_to_string(format!("/proc/{child}/comm")).ok()?;
    (name.trim() == "systemd").then_some(child)
}
