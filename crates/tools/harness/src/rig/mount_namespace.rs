//! A private mount namespace for a host with real guests, so that it has its own names for network namespaces,
//! WireGuard sockets, load balancers' keys and control groups.
//!
//! Agents on different hosts use the same names for their parts of one network. An idle process holds the host's view
//! of `/run/netns`, so that it outlives the agent as guests do.

use std::path::Path;
use std::process::{Command, Stdio};

use crate::until;
use std::time::Duration;

/// The PID file of that process, in the host's directory.
const HOLDER_PID_FILE: &str = "holder.pid";
const CREATED_WITHIN: Duration = Duration::from_secs(20);
/// `ip netns exec` hides the machine's control groups. The host gets a subtree, without the groups of an earlier run.
const HOLDER: &str = r#"
    mkdir -p /run/wireguard /run/mainstay/balancer-keys
    mount -t tmpfs tmpfs /run/mainstay/balancer-keys
    mount -t tmpfs tmpfs /run/netns
    mount -t tmpfs tmpfs /run/wireguard
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    groups="/sys/fs/cgroup/mainstay-tests/$1"
    find "$groups" -depth -type d -exec rmdir {} + || true
    mkdir -p "$groups"
    mount --bind "$groups" /sys/fs/cgroup
    echo $$ > "$0.new"
    mv "$0.new" "$0"
    exec sleep infinity
"#;

/// Creates the mount namespace of the host `namespace`, whose state directory is `dir`.
pub(super) fn create(namespace: &str, dir: &Path) {
    let file = dir.join(HOLDER_PID_FILE);
    let mut command = Command::new("setsid");
    command
        .args(["ip", "netns", "exec", namespace, "unshare", "--mount", "sh", "-ec", HOLDER])
        .arg(&file)
        .arg(namespace);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let mut child = command.spawn().expect("setsid is installed");
    // The process exits with the host; this thread reaps it.
    std::thread::spawn(move || child.wait());
    until("the host has its own mount namespace", CREATED_WITHIN, || {
        std::fs::read_to_string(&file).map_err(|e| e.to_string())
    });
}

/// The PID of the process that holds the host's mount namespace, if any.
pub(super) fn holder_pid(dir: &Path) -> Option<u32> {
    std::fs::read_to_string(dir.join(HOLDER_PID_FILE)).ok()?.trim().parse().ok()
}

/// The command prefix that enters the host.
pub(super) fn enter(namespace: &str, dir: &Path) -> Vec<String> {
    let mut args = ["ip", "netns", "exec", namespace].map(str::to_owned).to_vec();
    if let Some(holder_pid) = holder_pid(dir) {
        args.extend(["nsenter", "--mount", "--target", &holder_pid.to_string(), "--"].map(str::to_owned));
    }
    args
}
