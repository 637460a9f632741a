//! `mainstay clock`: shows and confirms the clock of a control host.

use anyhow::Context;
use api::time::rfc3339;
use daemon::home::clock;
use world::os::OsHost;

use super::args::clock::ClockCommand;
use super::{host_only, stdout};

pub fn run(command: &ClockCommand) -> anyhow::Result<()> {
    let (ClockCommand::Show(args) | ClockCommand::Confirm(args)) = command;
    let home = host_only::open_home(args, "clock")?;
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let world = OsHost::world(runtime.handle().clone(), &home.path("run"));
    let saved = clock::read_newest(&home).with_context(|| {
        format!("no control process of this release has run in {}: run this on a control host", home.path("").display())
    })?;
    let mut state = saved.resume(&world).state();
    if let ClockCommand::Confirm(_) = command {
        clock::confirm(&world, &home)?;
        state = world::clock_guard::ClockState::confirmed(world.wall());
    }
    let time = state.bounds();
    let now = rfc3339(time.wall());
    let expected = rfc3339(time.expected());
    let text = if time.is_confirmed() {
        format!("The clock is confirmed: {now}\n")
    } else {
        format!(
            "The clock is unconfirmed: {now}. Without a jump or a shutdown it would be {expected}.\n\
             Correct it, run `mainstay clock confirm`, or wait for {}.\n",
            world::duration::describe(state.probation_left())
        )
    };
    stdout::print(
        args.output,
        &text,
        &serde_json::json!({ "time": now, "expected": expected, "confirmed": time.is_confirmed() }),
    )
}
