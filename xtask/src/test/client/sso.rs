//! Company logins against Keycloak, OpenLDAP and Samba's domain controller. The parts are in `sso/parts`.

use std::path::Path;

use super::{cell, horizon};
use crate::{isolation, packages, paths, programs, python, run};

/// Installs the servers and the clients below `target/tools`, where the parts find them.
pub(in crate::test) fn prepare() -> anyhow::Result<()> {
    packages::for_browsers()?;
    packages::for_directories()?;
    programs::keycloak()?;
    programs::terraform()?;
    programs::terraform_provider()?;
    for name in ["browser", "keystone-tempest", "openstack"] {
        python::environment(name)?;
    }
    horizon::collect_static_files(&python::environment("horizon")?).map(drop)
}

/// The suite. `MAINSTAY_PARTS` selects parts by name.
pub(in crate::test) fn suite() -> anyhow::Result<()> {
    run_parts(&std::env::var("MAINSTAY_PARTS").unwrap_or_default())
}

/// The sample of the release check.
pub(in crate::test) fn run_sample() -> anyhow::Result<()> {
    run_parts("regions")
}

fn run_parts(selection: &str) -> anyhow::Result<()> {
    let findings = paths::target().join("sso");
    if findings.exists() {
        std::fs::remove_dir_all(&findings)?;
    }
    let scripts = paths::root().join("xtask/src/test/client");
    let mut parts = isolation::in_pid_namespace(Path::new("unshare"));
    // Selenium would send its requests for localhost to the caller's proxy.
    parts.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    parts.env("HOME", &findings).env("PYTHONPATH", &scripts);
    // Samba creates sockets below /run.
    parts.args(["--net", "sh", "-c", "mount -t tmpfs run /run && exec \"$@\"", "sh"]);
    parts.arg(python::environment("browser")?.join("python")).arg("-uB").arg(scripts.join("sso/main.py"));
    parts.arg(cell::binary()).arg(paths::target().join("tools")).arg(findings);
    run::check(parts.args(selection.replace(',', " ").split_whitespace()))
}
