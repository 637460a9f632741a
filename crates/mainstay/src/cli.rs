//! The command line: one module a command, and what they share.
//!
//! Arrows point down here as well: commands use [`client`], [`args`] and [`table`], which do not know them.

mod agent;
mod args;
mod ask;
mod backup;
mod client;
mod colours;
mod console;
mod dev;
mod down;
mod events;
mod init;
mod join;
mod maintenance;
mod manual;
mod names;
mod question;
mod quorum;
mod reference;
mod restore;
mod sched_replay;
mod serve;
mod service;
mod service_certs;
mod stdout;
mod store_location;
mod table;
mod this_program;
mod up;
mod upgrade;

use clap::Parser;

use args::{Args, Command, SchedCommand};
use question::{PlacementsQuestion, Question};

/// Does what the command line says. `false`: it was done, and what it looked at is not as it should be.
pub fn run() -> anyhow::Result<bool> {
    let args = Args::parse();
    if let Some(file) = args.unlock_key {
        crate::home::unlock::set_file(file);
    }
    let ended = match args.command {
        Command::Init(init) => init::run(&init),
        Command::Join(join) => join::run(&join),
        Command::Token(token) => ask::run(&token.ask, token.question.into()),
        Command::Up(up) => up::run(&up),
        Command::Dev(dev) => dev::run(&dev),
        Command::Serve(serve) => serve::run(&serve),
        Command::Agent(agent) => agent::run(&agent),
        Command::Down(down) => down::run(&down),
        Command::Status(asked) => ask::run(&asked, Question::Status),
        Command::Console(asked) => console::run(&asked),
        Command::Work(work) => ask::run(&work.ask, work.question.into()),
        Command::Node(node) => match node.command {
            args::NodesCommand::Question(question) => ask::run(&node.ask, question.into()),
            args::NodesCommand::Maintenance(asked) => return maintenance::run(&node.ask, asked),
        },
        Command::Upgrade(args) => upgrade::run(&args),
        Command::Reservation(held) => ask::run(&held.ask, held.question.into()),
        Command::Audit(audit) => return ask::audit(&audit),
        Command::Why(why) => ask::run(&why.ask, Question::Placements(PlacementsQuestion::Why(why.server))),
        Command::WhyNot(asked) => {
            let question = PlacementsQuestion::WhyNot { server: asked.server, node: asked.node };
            ask::run(&asked.ask, Question::Placements(question))
        }
        Command::Explain(asked) => ask::run(&asked.ask.clone(), asked.into()),
        Command::WhatIf(asked) => ask::run(&asked.ask.clone(), asked.into()),
        Command::Sched(sched) => match sched.question {
            SchedCommand::Policy => ask::run(&sched.ask, Question::Placements(PlacementsQuestion::Policies)),
            SchedCommand::Shadow => ask::run(&sched.ask, Question::Placements(PlacementsQuestion::Shadow)),
            SchedCommand::Record { file } => sched_replay::record(&sched.ask, &file),
            SchedCommand::Replay(asked) => sched_replay::replay(&asked),
        },
        Command::Keys(keys) => ask::run(&keys.ask, keys.question.into()),
        Command::Config(config) => ask::run(&config.ask, config.question.into()),
        Command::Names(names) => names::run(&names),
        Command::Quorum(quorum) => quorum::run(&quorum.question),
        Command::Bus(bus) => service_certs::bus(&bus.question),
        Command::Events(events) => events::run(&events),
        Command::Backup(backup) => backup::run(&backup),
        Command::Restore(restore) => restore::restore(&restore),
        Command::Store(store) => restore::store(&store),
        Command::Completion { shell } => manual::completion(shell),
        Command::Manual { to } => manual::write(&to),
        Command::Reference { to } => reference::write(&to),
        Command::Trace(trace) => ask::run(&trace.ask, Question::Trace(trace.subject)),
    };
    ended.map(|()| true)
}
