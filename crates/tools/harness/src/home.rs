//! Reads the files that a cell publishes in its home.

use std::path::{Path, PathBuf};

use serde_json::Value;

/// The certificate file of the cell's CA.
pub fn authority(home: &Path) -> PathBuf {
    home.join("pki/authority.crt")
}

/// The password of the user `admin`.
pub fn admin_password(home: &Path) -> String {
    std::fs::read_to_string(home.join("admin-password")).expect("the admin's password").trim().to_owned()
}

/// The tag in the names of the cell's devices and namespaces on this machine.
pub fn tag(home: &Path) -> Option<String> {
    read_json(&home.join("cell.json"))?["tag"].as_str().map(str::to_owned)
}

/// The PID of a node's running agent. Fake nodes that share a process have it under the name of the first.
pub fn agent_pid(home: &Path, node: &str) -> Option<u32> {
    let note = read_json(&home.join(format!("run/agent-{node}.json")))?;
    let pid = u32::try_from(note["pid"].as_u64()?).ok()?;
    // PIDs are reused: the process is ours only if its command line names our home.
    let command_line = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    String::from_utf8_lossy(&command_line).contains(&*home.to_string_lossy()).then_some(pid)
}

/// The PIDs of all running agents that use this home.
pub fn agent_pids(home: &Path) -> Vec<u32> {
    let entries = std::fs::read_dir(home.join("run")).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter_map(|name| agent_pid(home, name.strip_prefix("agent-")?.strip_suffix(".json")?)).collect()
}

fn read_json(file: &Path) -> Option<Value> {
    serde_json::from_slice(&std::fs::read(file).ok()?).ok()
}
