//! A private network namespace for this run: its `lo` carries only the cell and its load, and no traffic leaves.

use std::os::unix::process::CommandExt;
use std::process::Command;

/// Re-executes this program in a new network namespace. Returns if that is impossible (no root, no `unshare`); `lo` is
/// then shared, and other traffic on it is counted too.
pub fn enter() {
    let Ok(program) = std::env::current_exe() else { return };
    let probe = Command::new("unshare").args(["--net", "ip", "link", "set", "lo", "up"]).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        eprintln!("cannot create a network namespace: bytes on `lo` include those of other programs");
        return;
    }
    let error = Command::new("unshare")
        .args(["--net", "sh", "-c", "ip link set lo up && exec \"$0\" \"$@\" --inside"])
        .arg(program)
        .args(std::env::args_os().skip(1))
        .exec();
    eprintln!("`unshare` cannot be run: {error}");
}
