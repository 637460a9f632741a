//! Chooses KVM or TCG by running a test guest.
//!
//! Opening `/dev/kvm` or seeing firmware output proves nothing: on some hosts every guest hangs after that. So a small
//! test guest ([`crate::probe`]) is run with KVM before the first guest starts. A success is cached while kernel, CPU
//! and QEMU are unchanged; a failure only for this host boot, because it may have had another cause. An operator can
//! force or forbid KVM.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::files::write_atomic;
use crate::refused;

/// MiB that QEMU may use for translated code under TCG. Its default, 1 GiB, would dwarf small guests.
pub const TCG_CACHE_MIB: u64 = 128;

/// The QEMU accelerator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accel {
    /// Hardware virtualization.
    Kvm,
    /// Software emulation.
    Tcg,
}

impl Accel {
    /// Its name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Accel::Kvm => "kvm",
            Accel::Tcg => "tcg",
        }
    }
}

/// The operator's setting for KVM on a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Acceleration {
    /// KVM if a test guest has run with it, otherwise TCG.
    #[default]
    Auto,
    /// KVM, without a test.
    Kvm,
    /// TCG, even if the node supports KVM.
    Tcg,
}

/// The stored result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct KvmProbeResult {
    /// Kernel, CPU and QEMU.
    host: String,
    /// The boot in which the test ran.
    boot: String,
    works: bool,
}

/// Whether guests could open `/dev/kvm` at all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Device {
    /// It does not exist, or cannot be opened.
    Absent,
    /// Only root can open it, and no guest runs as root.
    RootOnly,
    /// A guest's user can open it, using the device's group if needed.
    Open,
}

impl Device {
    /// Checks the device for an agent that does or does not run as root.
    pub fn detect(root: bool) -> Device {
        let path = "/dev/kvm";
        let (opened, meta) = (std::fs::File::options().read(true).write(true).open(path), std::fs::metadata(path));
        match (opened, meta) {
            (Ok(_), Ok(meta)) if root && !reachable(meta.mode(), meta.gid()) => Device::RootOnly,
            (Ok(_), Ok(_)) => Device::Open,
            (Err(_), _) | (_, Err(_)) => Device::Absent,
        }
    }

    fn describe(self) -> &'static str {
        match self {
            Device::Absent => "no /dev/kvm",
            Device::RootOnly => "only root can open /dev/kvm: assign it a dedicated group with read and write access",
            Device::Open => "/dev/kvm opens",
        }
    }
}

fn reachable(mode: u32, group: u32) -> bool {
    mode & 0o006 == 0o006 || (mode & 0o060 == 0o060 && group != 0)
}

/// Kernel, CPU and QEMU version, as one string.
pub fn host(qemu: &str) -> String {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default().trim().to_owned();
    let mut facts = std::collections::BTreeMap::new();
    crate::host::cpu_facts(&mut facts);
    let processor = facts.remove("cpu_model").unwrap_or_default();
    let (release, build) = (read("/proc/sys/kernel/osrelease"), read("/proc/sys/kernel/version"));
    format!("Linux {release} {build}, {processor}, QEMU {qemu}")
}

/// The known state of KVM on this node.
pub struct KvmStatus {
    file: PathBuf,
    wanted: Acceleration,
    device: Device,
    host: String,
    boot: String,
    works: parking_lot::Mutex<Option<bool>>,
}

impl KvmStatus {
    /// Loads the result of an earlier process, if it is still valid.
    pub fn open(file: PathBuf, host: String, boot: &str, device: Device, wanted: Acceleration) -> KvmStatus {
        let read: Option<KvmProbeResult> =
            std::fs::read(&file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let is_valid = |result: &KvmProbeResult| result.host == host && (result.works || result.boot == boot);
        let works = parking_lot::Mutex::new(read.filter(is_valid).map(|result| result.works));
        KvmStatus { file, wanted, device, host, boot: boot.to_owned(), works }
    }

    /// Fails if the operator forces KVM and the node cannot use it.
    pub fn check(&self) -> Result<()> {
        match (self.wanted, self.device) {
            (Acceleration::Kvm, Device::Absent | Device::RootOnly) => {
                Err(refused!(HypervisorStartFailed, "KVM is forced and cannot be used: {}", self.device.describe()))
            }
            (Acceleration::Kvm, Device::Open) | (Acceleration::Auto | Acceleration::Tcg, _) => Ok(()),
        }
    }

    /// Whether the test guest must be run.
    pub(crate) fn needs_probe(&self) -> bool {
        self.wanted == Acceleration::Auto && self.device == Device::Open && self.works.lock().is_none()
    }

    /// Stores the test result.
    pub fn record(&self, works: bool) {
        *self.works.lock() = Some(works);
        let result = KvmProbeResult { host: self.host.clone(), boot: self.boot.clone(), works };
        let bytes = serde_json::to_vec(&result).expect("strings serialize to JSON");
        if let Err(error) = write_atomic(&self.file, &bytes) {
            tracing::warn!(%error, "the result of the KVM test was not saved: the next agent tests again");
        }
    }

    /// The accelerator of the next guest.
    pub fn accel(&self) -> Accel {
        match (self.wanted, self.device, *self.works.lock()) {
            (Acceleration::Kvm, ..) | (Acceleration::Auto, Device::Open, Some(true)) => Accel::Kvm,
            (Acceleration::Auto | Acceleration::Tcg, ..) => Accel::Tcg,
        }
    }

    /// A human-readable explanation.
    pub fn describe(&self) -> &'static str {
        match (self.wanted, self.device, *self.works.lock()) {
            (Acceleration::Kvm, ..) => "forced by the operator",
            (Acceleration::Tcg, ..) => "forbidden by the operator",
            (Acceleration::Auto, Device::Absent | Device::RootOnly, _) => self.device.describe(),
            (Acceleration::Auto, Device::Open, Some(true)) => "a guest has run with it",
            (Acceleration::Auto, Device::Open, Some(false)) => {
                "/dev/kvm opens, but a test guest did not run; tried again after the next boot"
            }
            (Acceleration::Auto, Device::Open, None) => "not tested",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kvm_success_lasts_for_one_host_and_failure_for_one_boot() {
        let dir = tempfile::tempdir().unwrap();
        let with = |host: &str, boot, device, wanted| {
            KvmStatus::open(dir.path().join("kvm.json"), host.to_owned(), boot, device, wanted)
        };
        let open = |host, boot| with(host, boot, Device::Open, Acceleration::Auto);
        assert!(open("one", "boot 1").needs_probe());
        open("one", "boot 1").record(false);
        assert!(!open("one", "boot 1").needs_probe() && open("one", "boot 2").needs_probe());
        open("one", "boot 2").record(true);
        assert!(!open("one", "boot 3").needs_probe() && open("other kernel", "boot 3").needs_probe());
        let accel = |device, wanted| with("one", "boot 3", device, wanted).accel();
        assert_eq!(accel(Device::Open, Acceleration::Auto), Accel::Kvm);
        assert_eq!(accel(Device::RootOnly, Acceleration::Auto), Accel::Tcg);
        assert_eq!(accel(Device::Open, Acceleration::Tcg), Accel::Tcg);
        assert!(with("one", "boot 3", Device::Absent, Acceleration::Kvm).check().is_err());
        assert!(reachable(0o660, 105) && reachable(0o666, 0) && !reachable(0o660, 0) && !reachable(0o600, 105));
    }
}
