//! The web console in a browser. The parts are in `pages/visit.py`: daily tasks, appearance, hostile names, outages,
//! and many servers.

use anyhow::{Context, ensure};

use super::cell::{self, Cell};
use crate::{packages, paths, python, run};

const WEB: &str = "crates/openstack/api-console/web";

/// The suite. `MAINSTAY_PARTS` has arguments for `visit.py`, which select parts, pages and screens.
pub(in crate::test) fn suite() -> anyhow::Result<()> {
    packages::for_browsers()?;
    let screenshots = paths::target().join("pages");
    if screenshots.exists() {
        std::fs::remove_dir_all(&screenshots)?;
    }
    let selection = std::env::var("MAINSTAY_PARTS").unwrap_or_default();
    if selection.is_empty() || !paths::root().join(WEB).join("node_modules").exists() {
        check_sources()?;
    }
    super::super::build()?;
    std::fs::create_dir_all(&screenshots)?;
    let (client, browser) = (python::environment("openstack")?, python::environment("browser")?);
    let (cell, scripts) = (Cell::start("fake", 5)?, paths::root().join("xtask/src/test/client"));
    let mut visit = run::command(browser.join("python"));
    visit.env("PYTHONPATH", &scripts).env("PYTHONDONTWRITEBYTECODE", "1").env("OPENSTACK", client.join("openstack"));
    visit.arg(scripts.join("pages/visit.py")).arg(cell::binary()).arg(cell.home()).arg(&screenshots);
    visit.args(selection.split_whitespace());
    println!("screenshots go to {}", screenshots.display());
    run::check(&mut visit).with_context(|| cell.log_end())
}

/// Checks the types, lints and format of the scripts, and that the embedded assets were built from them.
fn check_sources() -> anyhow::Result<()> {
    let (web, built) = (paths::root().join(WEB), paths::target().join("tmp/assets"));
    let npm = |words: &[&str]| run::check(run::command("npm").current_dir(&web).arg("--silent").args(words));
    npm(&["ci", "--ignore-scripts"]).context("the console's scripts need Node.js 20 or later, with npm")?;
    npm(&["run", "check"])?;
    npm(&["run", "build", "--", &built.to_string_lossy()])?;
    for file in std::fs::read_dir(&built)? {
        let name = file?.file_name();
        let is_same = std::fs::read(built.join(&name)).ok() == std::fs::read(web.join("../assets").join(&name)).ok();
        ensure!(is_same, "{} is out of date: run `npm run build` in {WEB}", name.display());
    }
    Ok(())
}
