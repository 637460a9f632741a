//! Checks the versions of the installed QEMU, and of the QEMU, etcd and Ceph processes that run on this host.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use node_spec::known_bugs::{self, Version};
use qemu::process::{has_replaced_program, scan};
use qemu::tools::Tools;

use crate::host::NOBODY;
use crate::report::Finding;

const CHECK: &str = "versions";
/// The programs, by the names of their processes, which the kernel truncates.
const PROGRAMS: [(&str, &str); 3] = [("qemu-system-x86", "QEMU"), ("etcd", "etcd"), ("ceph-osd", "Ceph")];

/// The users of one program file.
struct Program {
    name: &'static str,
    version: Option<Version>,
    is_replaced: bool,
    users: Vec<String>,
}

/// Reports known bugs, and guests that still run a replaced QEMU.
pub fn check() -> Vec<Finding> {
    let mut findings = Vec::new();
    for Program { name, version, is_replaced, users } in find_programs() {
        let users = users.join(", ");
        if is_replaced && name == "QEMU" {
            let version = version.map_or_else(|| "of an unknown version".to_owned(), |version| version.to_string());
            let detail = format!("QEMU {version} has been replaced, and still runs for {users}");
            findings.push(Finding::warning(CHECK, detail, "migrate or hard-reboot those servers"));
        }
        let Some(version) = version else { continue };
        for bug in known_bugs::of(name, version) {
            let detail = format!("{} ({users})", bug.describe(version).unwrap_or_default());
            findings.push(match bug.is_harmless {
                true => Finding::ok(CHECK, detail),
                false => Finding::warning(CHECK, detail, format!("upgrade {name}, and restart its processes")),
            });
        }
    }
    if findings.is_empty() {
        findings.push(Finding::ok(CHECK, "no QEMU, etcd or Ceph on this host has a known bug"));
    }
    findings
}

fn find_programs() -> Vec<Program> {
    let mut programs = BTreeMap::new();
    let mut add = |name: &'static str, file: &Path, is_replaced: bool, user: String| {
        let Ok(found) = file.metadata() else { return };
        let new = || Program { name, version: read_version(file), is_replaced, users: Vec::new() };
        programs.entry((found.dev(), found.ino())).or_insert_with(new).users.push(user);
    };
    add("QEMU", &Tools::default().resolved().qemu, false, "new guests".to_owned());
    let guests = scan().unwrap_or_default();
    for pid in qemu::files::ids_in::<u32>(Path::new("/proc")).unwrap_or_default() {
        let dir = Path::new("/proc").join(pid.to_string());
        let command = std::fs::read_to_string(dir.join("comm")).unwrap_or_default();
        let Some((_, name)) = PROGRAMS.into_iter().find(|(process, _)| *process == command.trim()) else { continue };
        let guest = guests.iter().find(|marked| marked.pid == pid);
        let user = guest.map_or_else(|| format!("process {pid}"), |marked| marked.guest.to_string());
        add(name, &dir.join("exe"), has_replaced_program(pid), user);
    }
    programs.into_values().collect()
}

/// Runs the file through a descriptor, since it may have no name any more.
fn read_version(file: &Path) -> Option<Version> {
    let mut command = Command::new("timeout");
    command.args(["--signal=KILL", "10", "/proc/self/fd/0", "--version"]).env_clear().env("PATH", "/usr/bin:/bin");
    let program = File::open(file).ok()?;
    // Any user can give a process such a name.
    if program.metadata().ok()?.uid() != 0 {
        return None;
    }
    if rustix::process::geteuid().is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    Version::find_in(&String::from_utf8_lossy(&command.stdin(program).output().ok()?.stdout))
}
