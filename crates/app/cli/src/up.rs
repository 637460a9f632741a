//! `mainstay up`: from an empty machine to the output of a command in a running guest.
//!
//! Each stage is idempotent and quick if already done; a second `up` finds a running cell and a responding server. The
//! cell is driven only through its public API, like any client.

pub mod api;
pub mod bridge;
pub mod cell_dir;
pub mod daemons;
mod first;
mod floating;
mod outside;
mod programs;

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use daemon::process::tiny_image;
use rustix::process::geteuid;
use steps::{Login, Stages};

use super::args::{Output, Up};
use super::{stdout, this_program};
use cell_dir::CellDir;

/// Succeeds only if a guest responded.
pub fn run(args: &Up) -> anyhow::Result<()> {
    let cell = cell_dir::choose(args.home.as_deref())?;
    if args.format.get() == Output::Json {
        rerun_as_progress()?;
        let [home, clouds, openrc] =
            [cell.dir().to_owned(), cell.clouds_yaml(), cell.openrc()].map(|path| path.display().to_string());
        let value = serde_json::json!({ "home": home, "clouds_yaml": clouds, "openrc": openrc });
        return stdout::print(Output::Json, "", &value);
    }
    let options = args.public.arguments()?;
    if !geteuid().is_root() {
        println!("A cell creates network devices and confines its guests, so it runs as root: continuing with sudo.\n");
        return rerun_as_root(&cell, &[vec!["up".into()], options].concat());
    }
    let mut stages = Stages::new();
    let image = tiny_image::find();
    stages.run("programs", || programs::check(image.is_none()))?;
    let image = match image {
        Some(image) => image,
        None => stages.run("guest image", || build_image(&cell))?,
    };
    stages.run("cell", || daemons::start(&cell, &image, &options))?;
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
    let output = stages.run("ssh", || login.wait_for("uname -a && uptime"))?;
    println!("\nThe guest says:\n");
    for line in output.lines() {
        println!("    {line}");
    }
    if let Some(request) = first::request_id(&cell) {
        println!("\nThe path of the request that created it:\n");
        let shown = Command::new(this_program::path()?).args(["trace", &request, "--home"]).arg(cell.dir()).status();
        ensure!(shown.is_ok_and(|status| status.success()), "the server runs, but its trace cannot be shown");
    }
    stages.print();
    print_next_steps(&cell, &login, external.is_some())
}

/// Builds a guest image from Debian packages, once, if none is installed.
fn build_image(cell: &CellDir) -> anyhow::Result<PathBuf> {
    cell.create()?;
    let image = cell.up().join("guest/tiny.qcow2");
    guest_image::build(&image, &mut |line| println!("{line}"))?;
    Ok(image)
}

/// Reruns the command with text output, which goes to standard error with that of all programs that its stages run.
pub fn rerun_as_progress() -> anyhow::Result<()> {
    let words = std::env::args_os().skip(1).filter(|word| word != "--json");
    let mut again = Command::new(this_program::path()?);
    let ended = again.args(words).args(["--output", "table"]).stdout(std::io::stderr()).status();
    let ended = ended.context("cannot run this program again")?;
    ensure!(ended.success(), "the command exited with {ended}");
    Ok(())
}

/// Reruns the command as root, passing the environment variables that it uses. Reading the resulting files needs sudo.
pub fn rerun_as_root(cell: &CellDir, command: &[impl AsRef<OsStr>]) -> anyhow::Result<()> {
    let mut again = Command::new("sudo");
    // Without a terminal, sudo cannot prompt for a password.
    if !std::io::IsTerminal::is_terminal(&std::io::stdin()) {
        again.arg("-n").stdin(Stdio::null());
    }
    again.arg("env");
    for name in ["PATH", "HOME", tiny_image::VARIABLE, guest_image::MIRROR_VARIABLE] {
        if let Some(value) = std::env::var_os(name) {
            let mut assignment = OsString::from(format!("{name}="));
            assignment.push(value);
            again.arg(assignment);
        }
    }
    let ended = again.arg(this_program::path()?).args(command).arg("--home").arg(cell.dir()).status();
    let ended = ended.context("this needs root, and sudo cannot be run: run it as root")?;
    ensure!(ended.success(), "the command under sudo exited with {ended}");
    Ok(())
}

fn print_next_steps(cell: &CellDir, login: &Login<'_>, is_floating: bool) -> anyhow::Result<()> {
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
    println!("To run it as services that start with this host, with its servers:");
    println!("    {sudo}{own} host setup --from {home}");
    println!("To stop it (--purge also deletes its data):");
    println!("    {sudo}{own} down --home {home}");
    Ok(())
}
