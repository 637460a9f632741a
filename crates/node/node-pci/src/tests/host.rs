//! A host in a temporary directory, with a kernel that binds drivers and records everything else.

use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::host::{Host, Kernel, text};

pub(super) struct FakeHost {
    directory: tempfile::TempDir,
    /// The changes made so far.
    pub(super) calls: Mutex<Vec<String>>,
    /// Calls that contain this text fail.
    pub(super) failing: Mutex<Option<String>>,
    /// The number of calls until one panics after its effect, in place of a crash.
    pub(super) crash_after: Mutex<Option<usize>>,
}

impl FakeHost {
    pub(super) fn new() -> Arc<FakeHost> {
        let directory = tempfile::tempdir().unwrap();
        let fake = FakeHost { directory, calls: <_>::default(), failing: <_>::default(), crash_after: <_>::default() };
        fake.put("proc/interrupts", "  0:  9  IR-IO-APIC  2-edge  timer");
        fake.put("sys/bus/pci/drivers/vfio-pci/unbind", "");
        Arc::new(fake)
    }

    pub(super) fn host(self: &Arc<Self>) -> Host {
        Host { root: self.path(""), kernel: Arc::<FakeHost>::clone(self) }
    }

    pub(super) fn path(&self, relative: &str) -> PathBuf {
        self.directory.path().join(relative)
    }

    pub(super) fn put(&self, relative: &str, content: &str) {
        std::fs::create_dir_all(self.path(relative).parent().unwrap()).unwrap();
        std::fs::write(self.path(relative), content).unwrap();
    }

    pub(super) fn link(&self, relative: &str, target: &str) {
        std::fs::create_dir_all(self.path(relative).parent().unwrap()).unwrap();
        symlink(self.path(target), self.path(relative)).unwrap();
    }

    /// Adds a function with a reset and a host driver, behind the bridge of its bus. Returns its directory.
    pub(super) fn add(&self, short: &str, id: &str, class: &str, group: u32) -> String {
        let device = format!("sys/devices/bridge{}/0000:{short}", &short[..2]);
        for (name, content) in [("vendor", &id[..4]), ("device", &id[5..]), ("class", class), ("reset", "")] {
            self.put(&format!("{device}/{name}"), content);
        }
        self.link(&format!("sys/bus/pci/devices/0000:{short}"), &device);
        self.link(&format!("sys/kernel/iommu_groups/{group}/devices/0000:{short}"), &device);
        self.link(&format!("{device}/iommu_group"), &format!("sys/kernel/iommu_groups/{group}"));
        self.link(&format!("{device}/driver"), "sys/bus/pci/drivers/own");
        device
    }

    pub(super) fn add_interface(&self, device: &str, name: &str, is_up: bool) {
        self.put(&format!("{device}/net/{name}/flags"), if is_up { "0x1003" } else { "0x1002" });
        self.link(&format!("sys/class/net/{name}"), &format!("{device}/net/{name}"));
    }

    /// Adds the NIC `eth1` with the virtual functions 05:10.0 and 05:10.1, in the groups 50 and 51.
    pub(super) fn add_nic(&self) {
        let parent = self.add("05:00.0", "8086:10c9", "0x020000", 49);
        self.add_interface(&parent, "eth1", true);
        self.put(&format!("{parent}/sriov_numvfs"), "2");
        self.put(&format!("{parent}/sriov_totalvfs"), "7");
        for index in 0..2 {
            let function = self.add(&format!("05:10.{index}"), "8086:10ca", "0x020000", 50 + index);
            self.link(&format!("{function}/physfn"), &parent);
            self.link(&format!("{parent}/virtfn{index}"), &function);
        }
    }

    pub(super) fn take_calls(&self) -> Vec<String> {
        std::mem::take(&mut self.calls.lock())
    }

    fn record(&self, call: String) -> io::Result<()> {
        if self.failing.lock().as_ref().is_some_and(|part| call.contains(part.as_str())) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        self.calls.lock().push(call);
        let mut remaining = self.crash_after.lock();
        if remaining.take_if(|count| *count == 0).is_some() {
            std::panic::resume_unwind(Box::new(()));
        }
        *remaining = remaining.map(|count| count - 1);
        Ok(())
    }
}

fn name(path: &Path) -> &str {
    path.file_name().unwrap().to_str().unwrap()
}

impl Kernel for FakeHost {
    fn write(&self, path: &Path, value: &str) -> io::Result<()> {
        let device = format!("sys/bus/pci/devices/{value}");
        let mut subject = value;
        match name(path) {
            "unbind" => std::fs::remove_file(self.path(&format!("{device}/driver")))?,
            "drivers_probe" => {
                let driver = text(self.path(&format!("{device}/driver_override")));
                self.link(&format!("{device}/driver"), &format!("sys/bus/pci/drivers/{driver}"));
            }
            _ => {
                std::fs::write(path, value)?;
                subject = name(path.parent().unwrap());
            }
        }
        self.record(format!("{} {}", name(path), subject.trim_start_matches("0000:")))
    }

    fn set_owner(&self, path: &Path, user: u32) -> io::Result<()> {
        self.record(format!("owner {} {user}", name(path)))
    }

    fn run(&self, _program: &str, arguments: &[&str]) -> io::Result<String> {
        match arguments {
            ["-oneline", .., interface] => Ok(text(self.path(&format!("addresses/{interface}")))),
            _ => self.record(arguments.join(" ").replace("link set dev ", "")).map(|()| String::new()),
        }
    }
}
