//! `sweep`: injects faults into every workflow at every boundary between effects, and reports the results.

use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;
use planted::Bug;
use sim::sweep::trial::{self, Injection};
use sim::sweep::{self, Extent, Script, ScriptResult, Table, coverage};

/// With the C library's allocator, allocation takes a fifth of a sweep.
#[global_allocator]
static HEAP: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Injects faults into every workflow at every boundary between effects.
#[derive(Parser)]
#[command(name = "cargo xtask sweep", bin_name = "cargo xtask sweep")]
struct Args {
    /// Run only these cases, separated by commas.
    #[arg(long, value_parser = script, value_delimiter = ',')]
    script: Vec<Script>,
    /// The maximum number of fault pairs of each kind per case; all by default.
    #[arg(long, default_value_t = usize::MAX)]
    pairs: usize,
    /// The random seed for the task order and the choice of pairs.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Enable a planted bug.
    #[arg(long, value_parser = bug)]
    plant: Option<Bug>,
    /// Run once with these faults and print the event log: NUMBER:crash, :pause, :gone, :held, :wake, :delete,
    /// :guests-end, :guests-end-unseen or :FAILURE:TIMES, separated by commas.
    #[arg(long, requires = "script", value_delimiter = ',', num_args = 0..)]
    strikes: Option<Vec<Injection>>,
}

fn script(text: &str) -> Result<Script, String> {
    let found = Script::all().find(|script| script.name() == text);
    found.ok_or_else(|| {
        format!("there is no such case; there are {}", Script::all().map(Script::name).collect::<Vec<_>>().join(", "))
    })
}

fn bug(name: &str) -> Result<Bug, String> {
    let found = Bug::ALL.iter().find(|bug| bug.name() == name).copied();
    found.ok_or_else(|| format!("there are {}", Bug::ALL.iter().map(|bug| bug.name()).collect::<Vec<_>>().join(", ")))
}

fn main() -> ExitCode {
    let args = Args::parse();
    if let Some(strikes) = &args.strikes {
        let [script] = args.script[..] else {
            eprintln!("--strikes requires exactly one case");
            return ExitCode::FAILURE;
        };
        let _planted = planted::plant(args.plant);
        return once(script, args.seed, strikes);
    }
    // Results are collected in order, so further runs fill the time behind a long one.
    let processes = 2 * std::thread::available_parallelism().map_or(1, usize::from);
    let extent = Extent { pairs_max: args.pairs, seed: args.seed, processes, planted: args.plant };
    let begun = begin();
    let mut lines = Vec::new();
    let is_whole = args.script.is_empty();
    let scripts: Vec<Script> = Script::all().filter(|script| is_whole || args.script.contains(script)).collect();
    // The later cases are harder: run them first, so that their findings appear early.
    for script in scripts.into_iter().rev() {
        let line = sweep::sweep(script, extent);
        eprintln!("{:<19} {:>6} runs, {} findings", script.name(), line.runs, line.findings.len());
        line.findings.iter().for_each(|finding| println!("  {finding}"));
        lines.insert(0, line);
    }
    println!("\n{}", Table(&lines));
    let gaps = if is_whole { coverage::gaps(&lines) } else { Vec::new() };
    gaps.iter().for_each(|gap| println!("{gap}"));
    let runs: usize = lines.iter().map(|line| line.runs).sum();
    let minutes = begun.elapsed().as_secs_f64() / 60.0;
    println!("{runs} runs in {minutes:.1} minutes, {:.0} a minute", runs as f64 / minutes);
    if lines.iter().all(ScriptResult::is_clean) && gaps.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn once(script: Script, seed: u64, strikes: &[Injection]) -> ExitCode {
    let trial = trial::run(script, seed, strikes);
    trial.lines.iter().for_each(|line| println!("{line}"));
    trial.violations.iter().for_each(|text| println!("  wrong: {text}"));
    trial.stuck.iter().for_each(|text| println!("  left: {text}"));
    if trial.violations.is_empty() && trial.stuck.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

#[expect(clippy::disallowed_methods, reason = "the speed of runs is measured in real time")]
fn begin() -> Instant {
    Instant::now()
}
