//! Starting a confined process that outlives the agent.
//!
//! The child enters its cgroups, leaves the agent's session, drops its user and all ways to gain privileges, and only
//! then execs QEMU. Small base-system programs do this in a chain of execs in one process, so only the system calls
//! of a sandbox run between fork and exec. Descriptors are passed by number; every other descriptor of the agent is
//! closed on exec.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use command_fds::{CommandFdExt, FdMapping};

use crate::accel::Accel;
use crate::process::Process;
use crate::sandbox::Ruleset;

/// Enters the cgroups named before `--`, then execs the command after it. No core dumps: they contain guest memory. The
/// agent's protection from the OOM killer is not inherited. Each virtio queue needs several descriptors.
const ENTER: &str = r#"ulimit -c 0
ulimit -S -n 1048576 2>/dev/null || ulimit -S -n "$(ulimit -H -n)"
read -r score < /proc/self/oom_score_adj; [ "$score" -ge 0 ] || echo 0 > /proc/self/oom_score_adj
while [ "$1" != -- ]; do echo $$ > "$1" || exit 1; shift; done; shift; exec "$@""#;

/// A process to start.
pub struct Launch<'a> {
    /// The program, or a wrapper that execs it.
    pub program: &'a Path,
    /// Its arguments.
    pub argv: Vec<String>,
    /// The descriptors that the child inherits, with their numbers.
    pub descriptors: Vec<(OwnedFd, i32)>,
    /// The destination of its stdout and stderr.
    pub log: OwnedFd,
    /// The `cgroup.procs` files of its cgroups.
    pub groups: Vec<PathBuf>,
    /// The uid to switch to; `None`: it keeps the uid of the agent, which is not root.
    pub user: Option<u32>,
    /// With KVM, it gets the group of `/dev/kvm`.
    pub accel: Accel,
    /// Run at the lowest CPU priority.
    pub background: bool,
}

impl Launch<'_> {
    /// Starts the process. It is the agent's child for as long as the agent lives.
    pub fn spawn(self) -> std::io::Result<Process> {
        self.spawn_locking(None)
    }

    /// The same for a process that may lock this many bytes of memory; `None`: as many as the agent.
    pub fn spawn_locking(self, bytes: Option<u64>) -> std::io::Result<Process> {
        self.start(bytes, None)
    }

    /// The same for a program in a sandbox, which must allow writes to the files of `groups`.
    pub fn spawn_sandboxed(self, ruleset: Ruleset) -> std::io::Result<Process> {
        self.start(None, Some(ruleset))
    }

    fn start(self, bytes: Option<u64>, ruleset: Option<Ruleset>) -> std::io::Result<Process> {
        let mut command = Command::new("/bin/sh");
        if let Some(ruleset) = ruleset {
            ruleset.apply_to_launch(&mut command);
        }
        command.args(["-c", ENTER, "guest"]).args(&self.groups).arg("--");
        if let Some(bytes) = bytes {
            command.args(["prlimit", &format!("--memlock={bytes}"), "--"]);
        }
        if self.background {
            command.args(["nice", "-n", "19"]);
        }
        command.arg("setsid").args(confinement(self.user, self.accel)).arg(self.program).args(&self.argv);
        let log = File::from(self.log);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").env("LC_ALL", "C").current_dir("/");
        let mappings = self.descriptors.into_iter().map(|(parent_fd, child_fd)| FdMapping { parent_fd, child_fd });
        command.fd_mappings(mappings.collect()).map_err(|_| std::io::Error::other("two descriptors for one number"))?;
        // The child is not reaped before its pidfd is open, so the pid cannot be reused.
        Process::open(command.spawn()?.id())
    }
}

fn confinement(user: Option<u32>, accel: Accel) -> Vec<String> {
    let mut words = vec!["setpriv".to_owned(), "--no-new-privs".into()];
    if let Some(user) = user {
        words.extend([format!("--reuid={user}"), format!("--regid={user}")]);
        words.extend(["--inh-caps=-all".to_owned(), "--bounding-set=-all".into()]);
        words.push(match (accel, std::fs::metadata("/dev/kvm")) {
            (Accel::Kvm, Ok(device)) if device.gid() != 0 => format!("--groups={}", device.gid()),
            (Accel::Kvm | Accel::Tcg, _) => "--clear-groups".into(),
        });
    }
    words
}
