//! The command line: one module per command, plus shared helpers.
//!
//! Dependencies are one-way: commands use [`client`], [`args`] and [`table`], which do not depend on them. A command decides on
//! typed responses, and renders them last.
//!
//! Out of scope: the files of a cell and the parts of a running process, which are in the crate `daemon`.

#![expect(unreachable_pub, reason = "only `run` is exported: `pub` marks a module's interface to its siblings")]

#[cfg(test)]
mod advice;
mod agent;
mod args;
mod ask;
mod audit_log;
mod backup;
mod bundle;
mod capacity;
mod cell_config;
mod client;
mod clock;
mod colours;
mod command_line;
mod completion;
mod console;
mod dev;
mod down;
mod env_file;
mod events;
mod help;
mod host;
mod host_only;
mod image;
mod import;
mod init;
mod join;
mod keys;
mod lan;
mod login;
mod login_setup;
mod maintenance;
mod manual;
mod monitoring;
mod names;
mod node_check;
mod node_devices;
mod node_scheduling;
mod oidc;
mod operator;
mod overload;
mod quorum;
mod recover;
mod reference;
mod remote;
mod replay;
mod request;
mod restore;
mod rotate_authority;
mod sched_replay;
mod serve;
mod server;
mod service;
mod service_certs;
mod shutdown;
mod status;
mod stdout;
mod storage;
mod store_location;
mod table;
mod takeover_cell;
mod this_program;
mod top;
mod undo;
mod up;
mod upgrade;
mod usage;

use std::process::ExitCode;

use args::{Command, SchedCommand};
use request::{PlacementsRequest, Request};
use status::NoAnswer;

/// Runs the command, and prints its error, if any.
pub fn run() -> ExitCode {
    match run_command() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            daemon::process::logs::fatal(&chain(&error));
            if error.is::<NoAnswer>() { ExitCode::from(NoAnswer::EXIT_CODE) } else { ExitCode::FAILURE }
        }
    }
}

/// `false`: it ran, but found a problem.
fn run_command() -> anyhow::Result<bool> {
    let args = command_line::parse()?;
    if let Some(file) = args.unlock_key {
        daemon::home::unlock::set_file(file);
    }
    if let Some(bug) = planted::in_process() {
        eprintln!("mainstay: the planted bug {} is enabled: {}", bug.name(), bug.what());
    }
    let result = match args.command {
        Command::Host(args) => host::run(&args),
        Command::Lan(args) => return lan::run(&args),
        Command::LanHelper => daemon::lan::change::run_helper().map_err(Into::into),
        Command::LeaseHelper => daemon::process::agents::renew_lease(),
        Command::OsdHelper { id } => daemon::ceph::osd::attach_disk(id).map_err(Into::into),
        Command::BackupHelper => backup::sync::run_helper(),
        Command::RehearsalHelper { home } => recover::rehearsal::run_helper(&home),
        Command::RebootHelper => host::reboot::run_helper(),
        Command::TaskHelper => host::task::run_helper(),
        Command::Image(args) => image::run(&args),
        Command::Import(args) => import::run(args),
        Command::Init(init) => init::run(&init),
        Command::Join(join) => join::run(&join),
        Command::Token(token) => ask::run(&token.ask, token.command.into()),
        Command::Up(up) => up::run(&up),
        Command::Dev(dev) => dev::run(&dev),
        Command::Serve(serve) => serve::run(&serve),
        Command::Agent(agent) => agent::run(&agent),
        Command::Clock(options) => clock::run(&options),
        Command::Down(down) => down::run(&down),
        Command::Shutdown(options) => return shutdown::run(&options),
        Command::Status(options) => return status::run(&options),
        Command::Login(args) => login::log_in(&args),
        Command::Logout(args) => login::log_out(&args),
        Command::Console(options) => console::run(&options),
        Command::Sso(args) => return login_setup::sso::run(args),
        Command::Ldap(args) => return login_setup::ldap::run(args),
        Command::Service(args) => login_setup::service::run(args),
        Command::Operator(args) => operator::run(&args),
        Command::Operation(operation) => match operation.command {
            args::OperationCommand::Query(request) => ask::run(&operation.ask, request.into()),
            args::OperationCommand::History(options) => audit_log::print_history(&operation.ask, &options),
        },
        Command::Node(node) => match node.command {
            args::NodesCommand::Query(request) => ask::run(&node.ask, request.into()),
            args::NodesCommand::Check(options) => return node_check::run(&node.ask, &options),
            args::NodesCommand::Disable(options) => node_scheduling::disable(&node.ask, &options),
            args::NodesCommand::Enable(options) => node_scheduling::enable(&node.ask, &options),
            args::NodesCommand::Spare(options) => capacity::set_spare(&node.ask, &options),
            args::NodesCommand::Devices => node_devices::run(node.ask.output),
            args::NodesCommand::Maintenance(options) => return maintenance::run(&node.ask, &options),
        },
        Command::Upgrade(args) => upgrade::run(&args),
        Command::Top(args) => top::run(&args),
        Command::Server(args) => server::run(&args),
        Command::Storage(args) => return storage::run(&args),
        Command::Undo(args) => return undo::run(&args),
        Command::Bin(args) => undo::bin::run(&args),
        Command::Project(args) => return undo::project::run(&args),
        Command::Usage(args) => usage::run(&args),
        Command::Reservation(reservation) => ask::run(&reservation.ask, reservation.command.into()),
        Command::Audit(audit) => match &audit.command {
            Some(command) => return audit_log::run(&audit, command),
            None => return ask::audit(&audit),
        },
        Command::Why(why) => ask::run(&why.ask, Request::Placements(PlacementsRequest::Why(why.server))),
        Command::WhyNot(options) => {
            let request = PlacementsRequest::WhyNot { server: options.server, node: options.node };
            ask::run(&options.ask, Request::Placements(request))
        }
        Command::Explain(options) => ask::run(&options.ask.clone(), options.into()),
        Command::Rebalance(args) => return capacity::rebalance(&args),
        Command::WhatIf(options) if options.lose_each => capacity::forecast_each(&options.ask),
        Command::WhatIf(options) if !options.lose.is_empty() => capacity::forecast_loss(&options.ask, options.lose),
        Command::WhatIf(options) => ask::run(&options.ask.clone(), options.into()),
        Command::Sched(sched) => match sched.command {
            SchedCommand::Policy => ask::run(&sched.ask, Request::Placements(PlacementsRequest::Policies)),
            SchedCommand::Shadow => ask::run(&sched.ask, Request::Placements(PlacementsRequest::Shadow)),
            SchedCommand::Record { file } => sched_replay::record(&sched.ask, &file),
            SchedCommand::Replay(options) => sched_replay::replay(&options, sched.ask.output),
        },
        Command::Bundle(args) => bundle::run(&args),
        Command::Replay(args) => return replay::run(&args),
        Command::Keys(args) => keys::run(&args),
        Command::Config(config) => ask::run(&config.ask, config.command.into()),
        Command::Monitoring(args) => monitoring::run(&args),
        Command::Names(names) => names::run(&names),
        Command::Quorum(quorum) => quorum::run(&quorum.command),
        Command::Bus(bus) => service_certs::bus(&bus.command),
        Command::Events(events) => events::run(&events),
        Command::Backup(backup) => return backup::run(&backup),
        Command::Restore(restore) => return restore::restore(&restore),
        Command::Recover(recover) => return recover::run(&recover),
        Command::Store(store) => restore::store(&store),
        Command::Completion { shell } => completion::print_script(shell),
        Command::ArgumentValues { words } => return completion::print_values(&words),
        Command::Version(format) => help::print_version(format.get()),
        Command::QuiesceWatchdog { dir, id } => driver_qemu::run_quiesce_watchdog(&dir, &id).map_err(Into::into),
        Command::VirtualIpHelper { request } => daemon::process::virtual_ip::run_helper(&request),
        Command::Manual { to } => manual::write(&to),
        Command::Reference { to } => reference::write(&to),
        Command::Trace(trace) => ask::run(&trace.ask, Request::Trace(trace.subject)),
    };
    result.map(|()| true)
}

/// Formats an error with its causes, omitting repeats.
fn chain(error: &anyhow::Error) -> String {
    let mut text = String::new();
    for cause in error.chain() {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = if text.is_empty() { cause } else { format!("{text}: {cause}") };
        }
    }
    text
}
