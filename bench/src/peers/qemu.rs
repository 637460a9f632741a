//! A manually started QEMU guest with the same image and config drive, on files with QEMU's defaults.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use serde_json::{Value, json};

const UP_WITHIN: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(2);

/// The guest, which is killed on drop.
pub struct Guest {
    dir: PathBuf,
    qemu: Child,
    monitor: BufReader<UnixStream>,
    /// Whether a disk was ever hot-plugged.
    has_disk: bool,
}

impl Guest {
    /// Starts it in `dir` from a base image, with a config drive, and with `more` on its command line.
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
            .stdout(Stdio::null())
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
        guest.execute("qmp_capabilities", &json!({}))?;
        Ok(guest)
    }

    /// The file of its console.
    pub fn console(&self) -> PathBuf {
        self.dir.join("console")
    }

    /// Its console output so far.
    pub fn console_output(&self) -> String {
        let text = std::fs::read(self.console()).unwrap_or_default();
        String::from_utf8_lossy(&text).into_owned()
    }

    /// Hot-plugs a raw disk backed by `data`.
    pub fn plug(&mut self, data: &Value) -> anyhow::Result<()> {
        // QEMU may not have released the previous disk yet, although the guest has.
        let begun = Instant::now();
        while self.has_disk && self.execute("blockdev-del", &json!({ "node-name": "data" })).is_err() {
            if begun.elapsed() > UP_WITHIN {
                bail!("QEMU does not release the disk");
            }
            std::thread::sleep(PAUSE);
        }
        self.has_disk = true;
        self.execute("blockdev-add", &json!({ "driver": "raw", "node-name": "data", "file": data }))?;
        self.execute("device_add", &json!({ "driver": "virtio-blk-pci", "drive": "data", "id": "plugged" }))
    }

    /// Hot-unplugs the disk.
    pub fn unplug(&mut self) -> anyhow::Result<()> {
        self.execute("device_del", &json!({ "id": "plugged" }))
    }

    /// Ends it gracefully. A killed client would stay registered in a Ceph pool.
    pub fn quit(mut self) -> anyhow::Result<()> {
        let _may_exit_before_its_reply = self.execute("quit", &json!({}));
        self.qemu.wait()?;
        Ok(())
    }

    /// Executes a QMP command.
    pub fn execute(&mut self, command: &str, arguments: &Value) -> anyhow::Result<()> {
        self.ask(command, arguments).map(drop)
    }

    /// Repeats a QMP query until `is_ready` accepts the result.
    fn poll_until(&mut self, question: &str, is_ready: impl Fn(&Value) -> bool) -> anyhow::Result<()> {
        let begun = Instant::now();
        loop {
            let answer = self.ask(question, &json!({}))?;
            if is_ready(&answer) {
                return Ok(());
            }
            if begun.elapsed() > UP_WITHIN {
                bail!("{question}: {answer}");
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// Migrates it with its disk over TLS to `to`, which was started with `-S -incoming defer`. Before QEMU 9 an
    /// emulated guest must be paused.
    pub fn migrate_to(&mut self, to: &mut Guest) -> anyhow::Result<()> {
        let disks = crate::cell::free_address();
        std::fs::write(to.dir.join("keys.psk"), format!("qemu:{}\n", "5a".repeat(32)))?;
        let dir = to.dir.clone();
        for (guest, endpoint) in [(&mut *self, "client"), (&mut *to, "server")] {
            guest.execute(
                "object-add",
                &json!({ "qom-type": "tls-creds-psk", "id": endpoint, "dir": dir, "endpoint": endpoint }),
            )?;
            guest.execute("migrate-set-parameters", &json!({ "tls-creds": endpoint, "max-bandwidth": 1_u64 << 40 }))?;
        }
        let (host, port) = (disks.ip().to_string(), disks.port().to_string());
        to.execute(
            "nbd-server-start",
            &json!({ "addr": { "type": "inet", "data": { "host": host, "port": port } }, "tls-creds": "server" }),
        )?;
        to.execute("block-export-add", &json!({ "type": "nbd", "id": "disk", "node-name": "disk", "writable": true }))?;
        let memory = format!("tcp:{}", crate::cell::free_address());
        to.execute("migrate-incoming", &json!({ "uri": memory }))?;
        let server = json!({ "type": "inet", "host": host, "port": port });
        self.execute(
            "blockdev-add",
            &json!({ "driver": "nbd", "node-name": "there", "server": server, "export": "disk", "tls-creds": "client" }),
        )?;
        self.execute(
            "blockdev-mirror",
            &json!({ "job-id": "mirror", "device": "disk", "target": "there", "sync": "top" }),
        )?;
        self.poll_until("query-block-jobs", |jobs| jobs[0]["ready"] == true)?;
        self.execute(
            "migrate-set-capabilities",
            &json!({ "capabilities": [{ "capability": "pause-before-switchover", "state": true }] }),
        )?;
        if self.ask("query-version", &json!({}))?["qemu"]["major"].as_u64() < Some(9) {
            self.execute("stop", &json!({}))?;
        }
        self.execute("migrate", &json!({ "uri": memory }))?;
        self.poll_until("query-migrate", |it| it["status"] == "pre-switchover")?;
        self.execute("block-job-cancel", &json!({ "device": "mirror" }))?;
        self.poll_until("query-block-jobs", |jobs| jobs[0].is_null())?;
        self.execute("migrate-continue", &json!({ "state": "pre-switchover" }))?;
        to.poll_until("query-status", |it| it["status"] == "paused")?;
        to.execute("nbd-server-stop", &json!({}))?;
        to.execute("cont", &json!({}))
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

/// Runs a program, which must succeed.
pub fn tool(command: &mut Command) -> anyhow::Result<()> {
    let status = command.status().with_context(|| format!("{command:?}"))?;
    if status.success() { Ok(()) } else { bail!("{command:?} exited with {status}") }
}
