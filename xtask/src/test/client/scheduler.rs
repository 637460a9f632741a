//! An external scheduling program: the Python example, against a running cell.

use std::io::{BufRead as _, BufReader};
use std::process::{Child, Stdio};
use std::time::Duration;

use anyhow::Context;
use serde_json::Value;

use super::output::text;
use super::walk::Walk;
use crate::{paths, python, run};

const APPLIED_WITHIN: Duration = Duration::from_secs(20);

pub(super) fn walk(walk: &mut Walk<'_>) -> anyhow::Result<()> {
    let nodes = |walk: &mut Walk<'_>, names: [&str; 2]| -> anyhow::Result<[String; 2]> {
        let mut place = |name: &str| {
            let line = format!("server create {name} --image tiny --flavor m1.small --network private --wait");
            text(&walk.os.json(&line)?, "/OS-EXT-SRV-ATTR:hypervisor_hostname")
        };
        Ok([place(names[0])?, place(names[1])?])
    };
    let program = Program::start()?;
    // Its first response includes connection setup and Python start-up. Slow programs are tested elsewhere.
    walk.cell.operator(&["config", "set", "scheduler.program_wait_ms", "1000"])?;
    walk.cell.operator(&["config", "set", "scheduler.program", &program.address])?;
    let program_stats = |walk: &Walk<'_>| -> anyhow::Result<Value> {
        Ok(walk.cell.operator(&["sched", "policy"])?["schedulers"][0]["program"].clone())
    };
    steps::wait_for("the scheduler to pick up the program", APPLIED_WITHIN, || {
        let stats = program_stats(walk)?;
        Ok(if stats["address"] == program.address.as_str() { Ok(()) } else { Err(stats.to_string()) })
    })?;
    // Python's start-up may delay the first response.
    walk.os.done("server create warm --image tiny --flavor m1.small --network private --wait")?;
    walk.os.done("server delete --wait warm")?;
    let before = program_stats(walk)?["answers"].as_u64();
    // The scheduler would spread them; the program fills one host after the other.
    let [one, two] = nodes(walk, ["one", "two"])?;
    let stats = program_stats(walk)?;
    anyhow::ensure!(one == two && stats["answers"].as_u64() > before, "on {one} and {two}: {stats}");

    // Scheduling continues without the program.
    drop(program);
    let [three, four] = nodes(walk, ["three", "four"])?;
    let stats = program_stats(walk)?;
    anyhow::ensure!(three != four && stats["failures"]["away"].as_u64() >= Some(2), "on {three} and {four}: {stats}");
    for key in ["scheduler.program", "scheduler.program_wait_ms"] {
        walk.cell.operator(&["config", "unset", key])?;
    }
    walk.os.done("server delete --wait one two three four")
}

/// The example program, run as its documentation describes.
struct Program {
    address: String,
    child: Child,
}

impl Program {
    fn start() -> anyhow::Result<Program> {
        let python = python::environment("policy")?.join("python");
        let port = harness::free_port();
        let address = format!("127.0.0.1:{port}");
        let mut command = run::command(python);
        command.arg(paths::root().join("examples/policy/least_left.py")).arg(&address);
        let child = command.stdout(Stdio::piped()).spawn().context("cannot start the scheduling program")?;
        let mut program = Program { address, child };
        let out = program.child.stdout.take().context("its output")?;
        let mut line = String::new();
        BufReader::new(out).read_line(&mut line)?;
        anyhow::ensure!(line.starts_with("choosing hosts at"), "it exited before it was ready: {line:?}");
        Ok(program)
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // It may have exited already.
        let _gone = self.child.kill();
        let _status = self.child.wait();
    }
}
