//! `mainstay host`: sets machines up as hosts of a cell, with the package's services.
//!
//! The commands have no journal. Each step reads the state of the machine and the cell, and completes what is missing, so an
//! interrupted command is simply repeated. A command changes only the machine that it runs on.

mod add;
pub(super) mod adopt;
mod client;
pub(super) mod env_file;
pub(super) mod etcd;
mod join;
mod list;
pub(super) mod local;
mod preflight;
mod registration;
mod remove;
mod settings;
mod setup;
mod token;
pub(super) mod units;
pub(super) mod virtual_ip;

use super::args::host::{HostArgs, HostCommand};

/// Runs the subcommand.
pub fn run(args: &HostArgs) -> anyhow::Result<()> {
    let output = args.format.get();
    anyhow::ensure!(
        rustix::process::geteuid().is_root(),
        "`mainstay host` manages this machine's services: run it as root, or with sudo"
    );
    match &args.command {
        HostCommand::Setup(options) => setup::run(options, output),
        HostCommand::Add(options) => add::run(options, output),
        HostCommand::Join(options) => join::run(options, output),
        HostCommand::List => list::list(output),
        HostCommand::Show { name } => list::show(name, output),
        HostCommand::Remove(options) => remove::run(options, output),
        HostCommand::Save => registration::run_save(output),
    }
}
