//! `sweep`: harms every workflow at every boundary between effects, and says what came of it.

use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;
use planted::Bug;
use sim::sweep::trial::{self, Strike};
use sim::sweep::{self, Extent, Line, Script, Table, coverage};

/// Every workflow, harmed at every boundary between effects.
#[derive(Parser)]
#[command(name = "cargo xtask sweep", bin_name = "cargo xtask sweep")]
struct Args {
    /// These cases alone, with commas between.
    #[arg(long, value_parser = script, value_delimiter = ',')]
    script: Vec<Script>,
    /// Pairs of each kind that are run for each case, at most; all by default.
    #[arg(long, default_value_t = usize::MAX)]
    pairs: usize,
    /// The order of tasks, and which pairs are drawn, come from it.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Put a known bug in.
    #[arg(long, value_parser = bug)]
    plant: Option<Bug>,
    /// One run with this harm, and its event log: NUMBER:crash, :pause, :gone, :held, :wake, :delete,
    /// :guests-end, :guests-end-unseen or :FAILURE:TIMES, with commas between.
    #[arg(long, requires = "script", value_delimiter = ',', num_args = 0..)]
    strikes: Option<Vec<Strike>>,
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
            eprintln!("--strikes is about one case");
            return ExitCode::FAILURE;
        };
        let _planted = planted::plant(args.plant);
        return once(script, args.seed, strikes);
    }
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let extent = Extent { pairs_max: args.pairs, seed: args.seed, threads, planted: args.plant };
    let begun = begin();
    let mut lines = Vec::new();
    let is_whole = args.script.is_empty();
    let scripts: Vec<Script> = Script::all().filter(|script| is_whole || args.script.contains(script)).collect();
    // The later ones are the harder ones: what is wrong there should not wait for all the others.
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
    if lines.iter().all(Line::is_clean) && gaps.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn once(script: Script, seed: u64, strikes: &[Strike]) -> ExitCode {
    let trial = trial::run(script, seed, strikes);
    trial.lines.iter().for_each(|line| println!("{line}"));
    trial.complaints.iter().for_each(|text| println!("  wrong: {text}"));
    trial.stuck.iter().for_each(|text| println!("  left: {text}"));
    if trial.complaints.is_empty() && trial.stuck.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

#[expect(clippy::disallowed_methods, reason = "how fast runs are is measured in real time")]
fn begin() -> Instant {
    Instant::now()
}
