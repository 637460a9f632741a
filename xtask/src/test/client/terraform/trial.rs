//! Executes the manual's page on the cloud for trials, in a network namespace with only loopback.

use std::fs;
use std::path::Path;

use crate::{build, isolation, paths, programs, python, run};

const PAGE: &str = "docs/tenant/trial.md";

pub(super) fn execute_page(provider: &Path) -> anyhow::Result<()> {
    let page = fs::read_to_string(paths::root().join(PAGE))?;
    let dir = tempfile::tempdir()?;
    let dir = dir.path();
    fs::write(dir.join("main.tf"), join_blocks(&page, "hcl"))?;
    fs::write(dir.join("test_cloud.py"), join_blocks(&page, "python"))?;
    // The provider is built here, and not downloaded.
    let script = join_blocks(&page, "sh").replace("terraform init\n", "");
    let programs_dir = dir.join("bin");
    fs::create_dir(&programs_dir)?;
    std::os::unix::fs::symlink(build::mainstay()?, programs_dir.join("mainstay"))?;
    std::os::unix::fs::symlink(programs::terraform()?, programs_dir.join("terraform"))?;

    let mut shell = isolation::in_pid_namespace(Path::new("unshare"));
    shell.args(["--net", "sh", "-ec", &format!("ip link set lo up\n{script}")]).current_dir(dir);
    let search = [programs_dir, python::environment("openstack")?, "/usr/sbin".into(), "/usr/bin".into()];
    shell.env_clear().env("PATH", std::env::join_paths(search)?).envs(super::configure(dir, provider)?);
    run::output(&mut shell).map(drop)
}

/// The text of the page's code blocks in this language.
fn join_blocks(page: &str, language: &str) -> String {
    let blocks = page.split("```").skip(1).step_by(2);
    blocks.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
}
