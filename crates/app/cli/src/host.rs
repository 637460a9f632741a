//! `mainstay host`: sets machines up as hosts of a cell, with the package's services.
//!
//! The commands have no journal. Each step reads the state of the machine and the cell, and completes what is missing, so an
//! interrupted command is simply repeated. Apart from `reboot` and its part of Ceph, a command changes only the machine that
//! it runs on.

mod add;
mod address;
pub(super) mod adopt;
pub(super) mod client;
pub(super) mod etcd;
pub(super) mod join;
mod list;
pub(super) mod local;
mod preflight;
pub(super) mod reboot;
mod registration;
mod remove;
mod settings;
pub(super) mod setup;
mod shared_files;
pub(super) mod task;
mod token;
pub(super) mod units;
pub(super) mod virtual_ip;

use super::args::host::{HostArgs, HostCommand};
use super::args::{ClientArgs, RemoteArgs};
use super::client::Cell;
use super::client::choice::Choice;
use super::host_only;

/// Runs the subcommand.
pub fn run(args: &HostArgs) -> anyhow::Result<()> {
    let output = args.format.get();
    let refuse_remote = |command| host_only::refuse_remote(&ClientArgs::new(None, RemoteArgs::default()), command);
    match &args.command {
        HostCommand::List(remote) => {
            if let choice @ Choice::Remote(_) = Choice::resolve(&ClientArgs::new(None, remote.clone()))? {
                return list::list_remote(&Cell::open(&choice)?, output);
            }
        }
        HostCommand::Add(_) => refuse_remote("host add")?,
        HostCommand::Show { .. } => refuse_remote("host show")?,
        HostCommand::Reboot(_) => refuse_remote("host reboot")?,
        HostCommand::Remove(_) => refuse_remote("host remove")?,
        // These are about this machine, whichever cell the environment names.
        HostCommand::Setup(_) | HostCommand::Join(_) | HostCommand::SetAddress { .. } | HostCommand::Save => {}
    }
    anyhow::ensure!(
        rustix::process::geteuid().is_root(),
        "`mainstay host` manages this machine's services: run it as root, or with sudo"
    );
    match &args.command {
        HostCommand::Setup(options) => setup::run(options, output),
        HostCommand::Add(options) => add::run(options, output),
        HostCommand::Join(options) => join::run(options, output),
        HostCommand::List(_) => list::list(output),
        HostCommand::Show { name } => list::show(name, output),
        HostCommand::Reboot(options) => reboot::run(options, output),
        HostCommand::Remove(options) => remove::run(options, output),
        HostCommand::SetAddress { address } => address::run(*address, output),
        HostCommand::Save => registration::run_save(output),
    }
}
