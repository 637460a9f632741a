//! A server's consoles in a browser: `consoles/talk.py` types, and the server responds.

use std::time::Duration;

use anyhow::Context;

use super::cell::Cell;
use super::openstack::{self, Openstack};
use crate::{packages, paths, python, run};

const BOOTS_WITHIN: Duration = Duration::from_secs(150);

/// Opens a terminal on the display, so that typed input is echoed.
const USER_DATA: &str = "#!/bin/sh
sleep 1000 < /dev/tty1 > /dev/null 2>&1 &
echo 'all ears.' > /dev/ttyS0
";

/// The suite.
pub(in crate::test) fn suite() -> anyhow::Result<()> {
    packages::for_browsers()?;
    let (client, browser) = (python::environment("openstack")?, python::environment("browser")?);
    let screenshots = paths::target().join("consoles");
    std::fs::create_dir_all(&screenshots)?;
    let cell = Cell::with_real_node()?;
    let mut os = Openstack::program(&client, openstack::admin(&cell.home()));
    let data = cell.dir().join("user-data");
    std::fs::write(&data, USER_DATA)?;
    let create = "server create talks --image tiny --flavor m1.tiny --network private";
    os.done(&format!("{create} --user-data {} --wait", data.display()))?;
    steps::wait_for("the server to listen", BOOTS_WITHIN, || {
        let console_log = os.stdout("console log show talks")?;
        Ok(if console_log.contains("all ears.") { Ok(()) } else { Err(console_log) })
    })?;
    let mut address = |kind: &str| super::output::text(&os.json(&format!("console url show --{kind} talks"))?, "/url");
    let (screen, serial) = (address("novnc")?, address("serial")?);
    let mut talk = run::command(browser.join("python"));
    python::add_script(&mut talk, "consoles/talk.py").args([&screen, &serial]).arg(&screenshots);
    run::check(&mut talk)
        .with_context(|| format!("screenshots are in {}", screenshots.display()))
        .with_context(|| cell.log_end())?;
    os.done("server delete talks --wait")?;
    cell.settles_empty()
}
