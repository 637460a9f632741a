//! `mainstay up`: from a machine with nothing on it to a guest's own words on the screen.
//!
//! Each stage makes sure of one thing and is quick where it is so already; a second `up` finds a cell that runs and a
//! server that answers. The cell is driven only through its public API, as any client would.

mod api;
pub mod bridge;
pub mod cell_dir;
pub mod daemons;
mod first;
mod floating;
mod outside;
mod programs;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use rustix::process::geteuid;
use steps::{Login, Stages};

use super::args::Up;
use super::this_program;
use crate::process::tiny_image;
use cell_dir::CellDir;

/// Ends well only if a guest answered.
pub fn run(args: &Up) -> anyhow::Result<()> {
    let cell = cell_dir::choose(args.home.as_deref())?;
    if !geteuid().is_root() {
        println!("A cell creates network devices and confines its guests, so it runs as root: continuing with sudo.\n");
        return again_as_root(&cell, &["up"]);
    }
    let mut stages = Stages::new();
    let image = tiny_image::find();
    stages.run("programs", || programs::check(image.is_none()))?;
    let image = match image {
        Some(image) => image,
        None => stages.run("guest image", || make_image(&cell))?,
    };
    stages.run("cell", || daemons::start(&cell, &image))?;
    let api = stages.run("token", || api::Api::login(&cell.openrc()))?;
    let key = stages.run("key pair", || first::key_pair(&api, &cell))?;
    stages.run("security group", || first::open_security_group(&api))?;
    let external = stages.run("external network", || outside::network(&api, &cell))?;
    if let Some(external) = &external {
        stages.run("router", || floating::router(&api, external))?;
    }
    let server = stages.run("server", || first::server(&api, &cell))?;
    stages.run("active", || first::wait_until_active(&api, &server))?;
    let address = match &external {
        Some(external) => stages.run("floating IP", || floating::address(&api, external, &server))?,
        None => first::address(&api, &server)?,
    };
    stages.run("login prompt", || first::wait_for_login_prompt(&api, &server))?;
    let login = Login { key: &key, address: &address, known_hosts: &cell.up().join("known_hosts") };
    let words = stages.run("ssh", || login.wait_for("uname -a && uptime"))?;
    println!("\nThe guest says:\n");
    for line in words.lines() {
        println!("    {line}");
    }
    if let Some(request) = first::request_id(&cell) {
        println!("\nThe path of the request that created it:\n");
        let shown = Command::new(this_program::path()?).args(["trace", &request, "--home"]).arg(cell.dir()).status();
        ensure!(shown.is_ok_and(|status| status.success()), "the server runs, but its trace cannot be shown");
    }
    stages.print();
    print_what_next(&cell, &login, external.is_some())
}

/// Where no guest image was installed, one is made of Debian's packages, once.
fn make_image(cell: &CellDir) -> anyhow::Result<PathBuf> {
    cell.make()?;
    let image = cell.up().join("guest/tiny.qcow2");
    guest_image::build(&image, &mut |line| println!("{line}"))?;
    Ok(image)
}

/// The same command as root, with what it takes from the environment. What belongs to root then needs sudo to be read.
pub fn again_as_root(cell: &CellDir, command: &[&str]) -> anyhow::Result<()> {
    let mut again = Command::new("sudo");
    // Without a terminal nobody can be asked for a password.
    if !std::io::IsTerminal::is_terminal(&std::io::stdin()) {
        again.arg("-n").stdin(Stdio::null());
    }
    again.arg("env");
    for name in ["PATH", "HOME", tiny_image::VARIABLE] {
        if let Some(value) = std::env::var_os(name) {
            let mut assignment = OsString::from(format!("{name}="));
            assignment.push(value);
            again.arg(assignment);
        }
    }
    let ended = again.arg(this_program::path()?).args(command).arg("--home").arg(cell.dir()).status();
    let ended = ended.context("this needs root, and sudo cannot be run: run it as root")?;
    ensure!(ended.success(), "as root it ended with {ended}");
    Ok(())
}

fn print_what_next(cell: &CellDir, login: &Login<'_>, is_floating: bool) -> anyhow::Result<()> {
    let sudo = if std::env::var_os("SUDO_UID").is_some() { "sudo -E " } else { "" };
    let (own, home) = (this_program::path()?, cell.dir().display());
    let own = own.display();
    let kind = if is_floating { "the floating IP " } else { "" };
    println!("\nThe first server is at {kind}{}:", login.address);
    println!("    {sudo}{}", login.line());
    println!("The cell, for the `openstack` client:");
    println!("    export OS_CLIENT_CONFIG_FILE={} OS_CLOUD=mainstay", cell.clouds_yaml().display());
    println!("    {sudo}openstack server list");
    println!("The cell in a browser:");
    println!("    {sudo}{own} console login --home {home}");
    println!("The status of the cell:");
    println!("    {sudo}{own} status --home {home}");
    println!("To stop it (--purge also deletes its data):");
    println!("    {sudo}{own} down --home {home}");
    Ok(())
}
