//! Drains and fences: the plan is shown, then asked for, then followed to its end. The cell carries it out, with or without this command.

use std::time::Duration;

use proto::maintenance::v1 as wire;
use serde_json::Value;

use super::args::{Ask, Emptying, Maintenance, Output};
use super::ask::exchange;
use super::question::{MaintenanceQuestion, Question};
use super::stdout;
use crate::home::{self, Home};

const LOOK_PAUSE: Duration = Duration::from_millis(300);

/// `true`: no server or volume is left to move, or that was not waited for.
pub fn run(ask: &Ask, asked: Maintenance) -> anyhow::Result<bool> {
    let home = Home::open(&home::which(ask.home.as_deref())?)?;
    let (of, reason, question) = taken_apart(asked);
    let is_table = matches!(ask.output, Output::Table);
    let say = |text: &str| if is_table { stdout::write(text).map(drop) } else { Ok(()) };
    let plan = |since| {
        let request = wire::PlanRequest { node: of.node.clone(), reason: reason.unwrap_or_default().into(), since };
        exchange(&home, Question::Maintenance(MaintenanceQuestion::Plan(request)))
    };
    let (mut table, mut value) = plan(0)?;
    let since = value["revision"].as_u64().unwrap_or_default();
    if reason.is_some() {
        say(&table)?;
    }
    if !of.plan {
        exchange(&home, Question::Maintenance(question))?;
    }
    let waits = !of.plan && !of.no_wait && reason.is_some();
    if waits {
        (table, value) = followed(|| plan(since), say)?;
    }
    let node = &of.node;
    say(&match (of.plan, reason, waits, table.is_empty()) {
        (true, ..) => "nothing was changed\n".to_owned(),
        (_, None, ..) => format!("{node} is not being drained\n"),
        (_, _, false, _) => "it is under way: `mainstay work list` shows how far\n".to_owned(),
        (_, Some(wire::Reason::Return), _, true) => format!("the servers of {node} are back\n"),
        (_, Some(wire::Reason::Drain), _, true) => format!("{node} has no servers and no volumes\n"),
        (_, _, _, true) => format!("{node} has no servers\n"),
        (_, _, _, false) => format!("these have not moved:\n{table}"),
    })?;
    if !is_table {
        stdout::write(&(serde_json::to_string_pretty(&value)? + "\n"))?;
    }
    Ok(!waits || table.is_empty())
}

/// The plan when nothing carries it out any more.
fn followed(
    plan: impl Fn() -> anyhow::Result<(String, Value)>,
    say: impl Fn(&str) -> anyhow::Result<()>,
) -> anyhow::Result<(String, Value)> {
    let mut said = String::new();
    loop {
        let (table, value) = plan()?;
        if value["under_way"] != true {
            return Ok((table, value));
        }
        let now = progress(&value);
        if now != said {
            say(&now)?;
            said = now;
        }
        #[expect(clippy::disallowed_methods, reason = "a command waits in real time")]
        std::thread::sleep(LOOK_PAUSE);
    }
}

/// What is asked for, and why servers move then, if they do.
fn taken_apart(asked: Maintenance) -> (Emptying, Option<wire::Reason>, MaintenanceQuestion) {
    match asked {
        Maintenance::Drain(of) => {
            let request = wire::DrainRequest { node: of.node.clone(), at_once: of.at_once };
            (of, Some(wire::Reason::Drain), MaintenanceQuestion::Drain(request))
        }
        Maintenance::Undrain { of, back } => {
            let request =
                wire::UndrainRequest { node: of.node.clone(), back_at_once: if back { of.at_once } else { 0 } };
            (of, back.then_some(wire::Reason::Return), MaintenanceQuestion::Undrain(request))
        }
        Maintenance::Fence { of, is_off, anew } => {
            let by = if is_off { "an operator" } else { "" }.to_owned();
            let request = wire::FenceRequest { node: of.node.clone(), by, anew, at_once: of.at_once };
            let reason = if anew { wire::Reason::FenceAnew } else { wire::Reason::Fence };
            (of, Some(reason), MaintenanceQuestion::Fence(request))
        }
    }
}

fn progress(plan: &Value) -> String {
    if let Some(what) = plan["waits_for"].as_str().filter(|what| !what.is_empty()) {
        return format!("waiting for {what}\n");
    }
    let all = ["servers", "volumes"].into_iter().filter_map(|list| plan[list].as_array()).flatten();
    format!("{} still to move\n", all.filter(|it| it["plan"] != "stays" && it["plan"] != "with-server").count())
}
