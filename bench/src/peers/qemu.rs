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
    /// Starts it in `dir` from a system, with a disk of configuration.
    pub fn start(dir: &Path, system: &Path, config: &Path) -> anyhow::Result<Guest> {
        std::fs::create_dir_all(dir)?;
        let (disk, monitor) = (dir.join("disk.qcow2"), dir.join("monitor"));
        tool(
            Command::new("qemu-img").args(["create", "-q", "-f", "qcow2", "-F", "qcow2", "-b"]).arg(system).arg(&disk),
        )?;
        let drive =
            |file: &Path, format: &str, more: &str| format!("if=virtio,format={format},file={}{more}", file.display());
        let qemu = Command::new("qemu-system-x86_64")
            .args(["-nodefaults", "-display", "none", "-machine", "pc", "-accel", "tcg,thread=multi,tb-size=128"])
            .args(["-cpu", "Westmere", "-smp", "1", "-m", "128M"])
            .args(["-drive", &drive(&disk, "qcow2", "")])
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

    /// What it has said on its console.
    pub fn said(&self) -> String {
        let text = std::fs::read(self.dir.join("console")).unwrap_or_default();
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
        let line = json!({ "execute": command, "arguments": arguments });
        writeln!(self.monitor.get_mut(), "{line}")?;
        loop {
            let answer = self.next()?;
            if answer.get("return").is_some() {
                return Ok(());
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
