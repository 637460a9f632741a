//! Runs a suite of Python parts in its own PID, mount and network namespaces. Its counterpart is `part_suite.py`.

use std::path::Path;

use super::cell;
use crate::{isolation, paths, python, run};

/// Servers create sockets below /run, which also receives the changes to the overlaid directories.
const MOUNT_SCRIPT: &str = r#"
mount -t tmpfs run /run
for dir in $OVERLAYS; do
    mkdir -p "/run/upper$dir" "/run/work$dir"
    mount -t overlay -o "lowerdir=$dir,upperdir=/run/upper$dir,workdir=/run/work$dir" overlay "$dir"
done
exec "$@"
"#;

pub(super) struct PartSuite {
    /// The directory of its scripts, and that of its logs below `target`.
    pub(super) name: &'static str,
    /// Its Python environment.
    pub(super) pins: &'static str,
    /// The system directories that it may change without affecting the machine.
    pub(super) overlays: &'static [&'static str],
}

impl PartSuite {
    /// Runs the parts that `selection` names, or all.
    pub(super) fn run(&self, selection: &str) -> anyhow::Result<()> {
        self.run_into(&paths::target().join(self.name), selection)
    }

    /// The same with the logs in `findings`.
    pub(super) fn run_into(&self, findings: &Path, selection: &str) -> anyhow::Result<()> {
        if findings.exists() {
            std::fs::remove_dir_all(findings)?;
        }
        let mut parts = isolation::in_pid_namespace(Path::new("unshare"));
        // Clients would send their requests for localhost to the caller's proxy.
        parts.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        parts.env("HOME", findings).env("OVERLAYS", self.overlays.join(" "));
        parts.args(["--net", "sh", "-ec", MOUNT_SCRIPT, "sh"]);
        parts.arg(python::environment(self.pins)?.join("python"));
        python::add_script(&mut parts, &format!("{}/main.py", self.name));
        parts.arg(cell::binary()).arg(paths::target().join("tools")).arg(findings);
        run::check(parts.args(selection.replace(',', " ").split_whitespace()))
    }
}
