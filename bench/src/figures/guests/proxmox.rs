//! Guests of plain QEMU with Proxmox's default options: `virtio-scsi-single` with an I/O thread, `cache=none`, `io_uring`,
//! and a tap on a Linux bridge, with vhost-net if the host has it.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::Context;
use serde_json::Value;

use crate::api::text;
use crate::peers::qemu::tool;

const BRIDGE: &str = "bench-br";

/// The guests' bridge, which is deleted on drop.
pub(super) struct Bridge(());

impl Bridge {
    pub(super) fn create() -> anyhow::Result<Bridge> {
        ip(&["link", "add", BRIDGE, "up", "type", "bridge"]).map(Bridge)
    }
}

impl Drop for Bridge {
    fn drop(&mut self) {
        let _it_ends_with_the_namespace = ip(&["link", "delete", BRIDGE]);
    }
}

fn ip(arguments: &[&str]) -> anyhow::Result<()> {
    tool(Command::new("ip").args(arguments))
}

/// The properties that the baseline shares with the cell's guests.
pub(super) struct Template {
    has_kvm: bool,
    has_vhost: bool,
    cpu_model: String,
}

impl Template {
    /// Reads them from the directory of the agent that runs `server`.
    pub(super) fn of(agent: &Path, server: &str) -> anyhow::Result<Template> {
        let read = |path: PathBuf| -> anyhow::Result<Value> { Ok(serde_json::from_slice(&std::fs::read(path)?)?) };
        Ok(Template {
            has_kvm: read(agent.join("kvm.json")).is_ok_and(|probe| probe["works"] == true),
            has_vhost: File::options().read(true).write(true).open("/dev/vhost-net").is_ok(),
            cpu_model: text(&read(agent.join("guests").join(server).join("hardware.json"))?, "/processor")?,
        })
    }

    pub(super) fn describe(&self) -> String {
        let (accel, vhost) =
            (if self.has_kvm { "KVM" } else { "TCG" }, if self.has_vhost { "with" } else { "without" });
        format!("QEMU with Proxmox's options; {accel}, {vhost} vhost-net")
    }
}

/// A guest, which is killed on drop.
pub(super) struct Guest {
    qemu: Child,
    tap: String,
    console: PathBuf,
}

impl Guest {
    /// Starts it with the size of `m1.tiny`, from a base image and with a config drive.
    pub(super) fn start(
        dir: &Path,
        name: &str,
        template: &Template,
        (system, config): &(PathBuf, PathBuf),
        mac: &str,
    ) -> anyhow::Result<Guest> {
        std::fs::create_dir_all(dir)?;
        let (disk, console) = (dir.join(format!("{name}.qcow2")), dir.join(format!("{name}.console")));
        let create = ["create", "-q", "-f", "qcow2", "-F", "qcow2", "-b"];
        tool(Command::new("qemu-img").args(create).arg(system).arg(&disk).arg("1G"))?;
        let tap = format!("bench-{name}");
        ip(&["tuntap", "add", &tap, "mode", "tap"])?;
        ip(&["link", "set", &tap, "master", BRIDGE, "up"])?;
        let accel = if template.has_kvm { "kvm" } else { "tcg,thread=multi,tb-size=128" };
        let vhost = if template.has_vhost { "on" } else { "off" };
        let drive = format!("file={},if=none,id=root,format=qcow2,cache=none,aio=io_uring", disk.display());
        let qemu = Command::new("qemu-system-x86_64")
            .args(["-nodefaults", "-display", "none", "-machine", "pc", "-accel", accel, "-monitor", "stdio"])
            .args(["-cpu", &template.cpu_model, "-smp", "1", "-m", "128M", "-device", "VGA"])
            .args(["-object", "iothread,id=io", "-device", "virtio-scsi-pci,id=scsi,iothread=io"])
            // Proxmox also detects zeros, which would turn the benchmark's writes into metadata updates.
            .args(["-drive", &drive])
            .args(["-device", "scsi-hd,bus=scsi.0,drive=root,bootindex=1"])
            .args(["-drive", &format!("file={},if=virtio,format=raw,readonly=on", config.display())])
            .args(["-netdev", &format!("tap,id=net,ifname={tap},script=no,downscript=no,vhost={vhost}")])
            .args(["-device", &format!("virtio-net-pci,netdev=net,mac={mac},rx_queue_size=1024,romfile=")])
            .args(["-device", "virtio-rng-pci", "-serial", &format!("file:{}", console.display())])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .context("qemu-system-x86 is not installed")?;
        Ok(Guest { qemu, tap, console })
    }

    pub(super) fn console_output(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.console).unwrap_or_default()).into_owned()
    }

    pub(super) fn pause(&mut self, paused: bool) -> anyhow::Result<()> {
        let monitor = self.qemu.stdin.as_mut().context("QEMU has no monitor")?;
        writeln!(monitor, "{}", if paused { "stop" } else { "cont" }).context("QEMU has ended")
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        let _it_may_have_ended = self.qemu.kill();
        let _ended = self.qemu.wait();
        let _it_ends_with_the_namespace = ip(&["link", "delete", &self.tap]);
    }
}
