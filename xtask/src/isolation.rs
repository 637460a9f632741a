//! Runs a scenario in its own network, mount and PID namespaces, so that no fault or packet reaches anything else.

use std::path::Path;
use std::process::Command;

use anyhow::ensure;

use crate::run;

/// A command whose descendants end with it, or with this process. Daemons and guests are built to outlive their
/// parents, and those of an interrupted check would disturb the resumed one.
pub(crate) fn in_pid_namespace(program: &Path) -> Command {
    let mut command = run::command("setpriv");
    command.args(["--pdeathsig=KILL", "unshare", "--pid", "--mount-proc", "--kill-child"]);
    // The shell is the namespace's first process, and reaps orphans. Without `exit` it would replace itself.
    command.args(["sh", "-c", "\"$@\"; exit", "sh"]).arg(program);
    command
}

/// A command that runs this program in new namespaces. The caller adds the arguments.
pub(crate) fn command() -> anyhow::Result<Command> {
    let mut child = in_pid_namespace(Path::new("unshare"));
    child.arg("--net").arg(std::env::current_exe()?);
    Ok(child)
}

/// Sets up the namespaces from inside.
pub(crate) fn prepare() -> anyhow::Result<()> {
    let links = run::output(run::command("ip").args(["link", "show", "up"]))?;
    ensure!(links.trim().is_empty(), "a scenario needs new namespaces: omit --isolated-with");
    run::check(run::command("ip").args(["link", "set", "lo", "up"]))?;
    run::check(run::command("mount").args(["-t", "tmpfs", "run", "/run"]))
}
