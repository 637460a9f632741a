//! The arguments for UEFI firmware, Secure Boot and the TPM.

use driver::hardware::Firmware;
use serde_json::json;

use super::{CommandLine, Plan, fd};

/// The descriptors of a guest with a TPM or Secure Boot.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct FirmwareFds {
    /// The key of its UEFI variables, if they are encrypted.
    pub(crate) key: Option<i32>,
    /// The socket to its swtpm.
    pub(crate) tpm: Option<i32>,
}

/// Adds the firmware's code, which belongs to the node, and its variables, which belong to the guest. Returns the
/// options of the machine.
pub(super) fn firmware(plan: &Plan<'_>, line: &mut CommandLine) -> &'static str {
    if plan.wanted.firmware == Firmware::Bios {
        return "";
    }
    let flash = [("firmware", fd::FIRMWARE, 4, true, None), ("nvram", fd::NVRAM, 5, false, plan.firmware.key)];
    for (name, fd, set, read_only, key) in flash {
        line.pair("-add-fd", format!("fd={fd},set={set}"));
        let file = format!("{name}-file");
        line.json(
            "-blockdev",
            json!({"driver": "file", "node-name": file, "filename": format!("/dev/fdset/{set}"), "read-only": read_only}),
        );
        let mut node = json!({"driver": "raw", "node-name": name, "file": file, "read-only": read_only});
        if let Some(key) = key {
            line.pair("-object", format!("secret,id=nvram-key,file=/proc/self/fd/{key}"));
            (node["driver"], node["key-secret"]) = (json!("luks"), json!("nvram-key"));
        }
        line.json("-blockdev", node);
    }
    if !plan.wanted.security.secure_boot {
        return ",pflash0=firmware,pflash1=nvram";
    }
    // Only code in SMM may write the variables. OVMF does not support S3 together with SMM.
    line.pair("-global", "driver=cfi.pflash01,property=secure,value=on");
    line.pair("-global", "ICH9-LPC.disable_s3=1");
    ",pflash0=firmware,pflash1=nvram,smm=on"
}

pub(super) fn tpm(plan: &Plan<'_>, line: &mut CommandLine) {
    if let (Some(model), Some(socket)) = (plan.wanted.security.tpm, plan.firmware.tpm) {
        line.pair("-chardev", format!("socket,id=tpm,fd={socket}"));
        line.pair("-tpmdev", "emulator,id=tpm,chardev=tpm");
        line.pair("-device", format!("{},tpmdev=tpm", model.name()));
    }
}
