//! The arguments for UEFI firmware.

use serde_json::json;

use super::{CommandLine, fd};

/// The firmware's code, which belongs to the node, and its variables, which belong to the guest.
pub(super) fn firmware(line: &mut CommandLine) {
    for (name, fd, set, read_only) in [("firmware", fd::FIRMWARE, 4, true), ("nvram", fd::NVRAM, 5, false)] {
        line.pair("-add-fd", format!("fd={fd},set={set}"));
        let file = format!("{name}-file");
        line.json(
            "-blockdev",
            json!({"driver": "file", "node-name": file, "filename": format!("/dev/fdset/{set}"), "read-only": read_only}),
        );
        line.json("-blockdev", json!({"driver": "raw", "node-name": name, "file": file, "read-only": read_only}));
    }
}
