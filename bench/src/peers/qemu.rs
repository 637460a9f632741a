//! A guest of QEMU as one starts it by hand: the same system and the same disk of configuration, on files as QEMU makes them.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use serde_json::{Value, json};

const UP_WITHIN: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(2);

/// The guest, which ends with this.
pub struct Guest {
    dir: PathBuf,
    qemu: Child,
    monitor: BufReader<UnixStream>,
    /// Whether one was ever plugged in.
    has_disk: bool,
}

impl Guest {
    /// Starts it in `dir` from a system, with a disk of configuration, and with `more` on its command line.
    pub fn start(dir: &Path, (system, config): (&Path, &Path), more: &[&str]) -> anyhow::Result<Guest> {
        std::fs::create_dir_all(dir)?;
        let (disk, monitor) = (dir.join("disk.qcow2"), dir.join("monitor"));
        tool(
            Command::new("qemu-img").args(["create", "-q", "-f", "qcow2", "-F", "qcow2", "-b"]).arg(system).arg(&disk),
        )?;
        let drive =
            |file: &Path, format: &str, more: &str| format!("if=virtio,format={format},file={}{more}", file.display());
        let qemu = Command::new("qemu-system-x86_64")
            .args(["-nodefaults", "-display", "none", "-machine", "pc", "-accel", "tcg,thread=multi,tb-size=128"])
            .args(["-cpu", "Westmere", "-smp", "1"])
            .args(more)
            .args(["-drive", &drive(&disk, "qcow2", ",node-name=disk")])
            .args(["-drive", &drive(config, "raw", ",readonly=on")])
            .args(["-serial", &format!("file:{}", dir.join("console").display())])
            .args(["-qmp", &format!("unix:{},server=on,wait=off", monitor.display())])
            .stdin(Stdio::null())
            .spawn()
            .context("qemu-system-x86 is not installed")?;
        let begun = Instant::now();
        let stream = loop {
            match UnixStream::connect(&monitor) {
                Ok(stream) => break stream,
                Err(_) if begun.elapsed() < UP_WITHIN => std::thread::sleep(PAUSE),
                Err(error) => return Err(error).context("QEMU did not start"),
            }
        };
        let mut guest = Guest { dir: dir.to_path_buf(), qemu, monitor: BufReader::new(stream), has_disk: false };
        guest.next()?;
        guest.tell("qmp_capabilities", &json!({}))?;
        Ok(guest)
    }

    /// The file of its console.
    pub fn console(&self) -> PathBuf {
        self.dir.join("console")
    }

    /// What it has said on its console.
    pub fn said(&self) -> String {
        let text = std::fs::read(self.console()).unwrap_or_default();
        String::from_utf8_lossy(&text).into_owned()
    }

    /// Plugs in a raw disk with this data.
    pub fn plug(&mut self, data: &Value) -> anyhow::Result<()> {
        // QEMU may not have let go of the last one yet, though the guest has.
        let begun = Instant::now();
        while self.has_disk && self.tell("blockdev-del", &json!({ "node-name": "data" })).is_err() {
            if begun.elapsed() > UP_WITHIN {
                bail!("QEMU does not let go of a disk");
            }
            std::thread::sleep(PAUSE);
        }
        self.has_disk = true;
        self.tell("blockdev-add", &json!({ "driver": "raw", "node-name": "data", "file": data }))?;
        self.tell("device_add", &json!({ "driver": "virtio-blk-pci", "drive": "data", "id": "plugged" }))
    }

    /// Has the guest let go of it.
    pub fn unplug(&mut self) -> anyhow::Result<()> {
        self.tell("device_del", &json!({ "id": "plugged" }))
    }

    /// Gives QEMU's monitor a command.
    pub fn tell(&mut self, command: &str, arguments: &Value) -> anyhow::Result<()> {
        self.ask(command, arguments).map(drop)
    }

    /// Asks until the answer is as wanted.
    fn awaits(&mut self, question: &str, is_so: impl Fn(&Value) -> bool) -> anyhow::Result<()> {
        let begun = Instant::now();
        loop {
            let answer = self.ask(question, &json!({}))?;
            if is_so(&answer) {
                return Ok(());
            }
            if begun.elapsed() > UP_WITHIN {
                bail!("{question}: {answer}");
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// Moves it with its disk to `to`, which was started with `-S -incoming defer`, encrypted. Before QEMU 9 an emulated guest must be held.
    pub fn move_to(&mut self, to: &mut Guest) -> anyhow::Result<()> {
        let disks = crate::cell::free_address()?;
        std::fs::write(to.dir.join("keys.psk"), format!("qemu:{}\n", "5a".repeat(32)))?;
        let dir = to.dir.clone();
        for (guest, endpoint) in [(&mut *self, "client"), (&mut *to, "server")] {
            guest.tell(
                "object-add",
                &json!({ "qom-type": "tls-creds-psk", "id": endpoint, "dir": dir, "endpoint": endpoint }),
            )?;
            guest.tell("migrate-set-parameters", &json!({ "tls-creds": endpoint, "max-bandwidth": 1_u64 << 40 }))?;
        }
        let (host, port) = (disks.ip().to_string(), disks.port().to_string());
        to.tell(
            "nbd-server-start",
            &json!({ "addr": { "type": "inet", "data": { "host": host, "port": port } }, "tls-creds": "server" }),
        )?;
        to.tell("block-export-add", &json!({ "type": "nbd", "id": "disk", "node-name": "disk", "writable": true }))?;
        let memory = format!("tcp:{}", crate::cell::free_address()?);
        to.tell("migrate-incoming", &json!({ "uri": memory }))?;
        let server = json!({ "type": "inet", "host": host, "port": port });
        self.tell(
            "blockdev-add",
            &json!({ "driver": "nbd", "node-name": "there", "server": server, "export": "disk", "tls-creds": "client" }),
        )?;
        self.tell(
            "blockdev-mirror",
            &json!({ "job-id": "mirror", "device": "disk", "target": "there", "sync": "top" }),
        )?;
        self.awaits("query-block-jobs", |jobs| jobs[0]["ready"] == true)?;
        self.tell(
            "migrate-set-capabilities",
            &json!({ "capabilities": [{ "capability": "pause-before-switchover", "state": true }] }),
        )?;
        if self.ask("query-version", &json!({}))?["qemu"]["major"].as_u64() < Some(9) {
            self.tell("stop", &json!({}))?;
        }
        self.tell("migrate", &json!({ "uri": memory }))?;
        self.awaits("query-migrate", |it| it["status"] == "pre-switchover")?;
        self.tell("block-job-cancel", &json!({ "device": "mirror" }))?;
        self.awaits("query-block-jobs", |jobs| jobs[0].is_null())?;
        self.tell("migrate-continue", &json!({ "state": "pre-switchover" }))?;
        to.awaits("query-status", |it| it["status"] == "paused")?;
        to.tell("nbd-server-stop", &json!({}))?;
        to.tell("cont", &json!({}))
    }

    fn ask(&mut self, command: &str, arguments: &Value) -> anyhow::Result<Value> {
        let line = json!({ "execute": command, "arguments": arguments });
        writeln!(self.monitor.get_mut(), "{line}")?;
        loop {
            let answer = self.next()?;
            if let Some(value) = answer.get("return") {
                return Ok(value.clone());
            }
            if answer.get("error").is_some() {
                bail!("{command}: {answer}");
            }
        }
    }

    fn next(&mut self) -> anyhow::Result<Value> {
        let mut line = String::new();
        self.monitor.read_line(&mut line)?;
        Ok(serde_json::from_str(&line)?)
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        let _it_may_have_ended = self.qemu.kill();
        let _ended = self.qemu.wait();
    }
}

/// Runs a program to its end, which must be a good one.
pub fn tool(command: &mut Command) -> anyhow::Result<()> {
    let status = command.status().with_context(|| format!("{command:?}"))?;
    if status.success() { Ok(()) } else { bail!("{command:?} ended with {status}") }
}
