//! `sweep`: injects faults into every workflow at every boundary between effects, and reports the results.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use planted::Bug;
use sim::sweep::trial::{self, Injection};
use sim::sweep::{self, Extent, PassedCases, Script, ScriptResult, Table, coverage};

use crate::begin;

/// Injects faults into every workflow at every boundary between effects.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Run only these cases, separated by commas.
    #[arg(long, value_delimiter = ',')]
    script: Vec<Script>,
    /// The maximum number of fault pairs of each kind per case; all by default.
    #[arg(long, default_value_t = usize::MAX)]
    pairs: usize,
    /// The random seed for the task order and the choice of pairs.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Save the results of passing cases here, and skip those that this build has passed with the same options.
    #[arg(long, value_name = "DIR", conflicts_with = "strikes")]
    resume: Option<PathBuf>,
    /// Enable a planted bug.
    #[arg(long, value_parser = crate::parse_bug)]
    plant: Option<Bug>,
    /// Run once with these faults and print the event log: NUMBER:crash, :pause, :gone, :held, :wake, :delete,
    /// :guests-end, :guests-end-unseen or :FAILURE:TIMES, separated by commas.
    #[arg(long, requires = "script", value_delimiter = ',', num_args = 0..)]
    strikes: Option<Vec<Injection>>,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    if let Some(strikes) = &args.strikes {
        let [script] = args.script[..] else {
            anyhow::bail!("--strikes requires exactly one case");
        };
        let _planted = planted::plant(args.plant);
        return Ok(once(script, args.seed, strikes));
    }
    // Results are collected in order, so further runs fill the time behind a long one.
    let processes = 2 * std::thread::available_parallelism().map_or(1, usize::from);
    let extent = Extent { pairs_max: args.pairs, seed: args.seed, processes, planted: args.plant };
    let passed = match &args.resume {
        Some(dir) => Some(PassedCases::new(dir, &build_id().context("cannot identify this build")?, extent)),
        None => None,
    };
    let begun = begin();
    let (mut lines, mut runs) = (Vec::new(), 0);
    let is_whole = args.script.is_empty();
    let scripts: Vec<Script> = Script::all().filter(|script| is_whole || args.script.contains(script)).collect();
    // The later cases are harder: run them first, so that their findings appear early.
    for script in scripts.into_iter().rev() {
        if let Some(line) = passed.as_ref().and_then(|passed| passed.get(script)) {
            eprintln!("{:<19} {:>6} runs, passed earlier", script.name(), line.runs);
            lines.insert(0, line);
            continue;
        }
        let line = sweep::sweep(script, extent);
        if let Some(passed) = &passed {
            passed.add(&line).context("cannot save the result in the directory of --resume")?;
        }
        runs += line.runs;
        eprintln!("{:<19} {:>6} runs, {} findings", script.name(), line.runs, line.findings.len());
        line.findings.iter().for_each(|finding| println!("  {finding}"));
        lines.insert(0, line);
    }
    println!("\n{}", Table(&lines));
    let gaps = if is_whole { coverage::gaps(&lines) } else { Vec::new() };
    gaps.iter().for_each(|gap| println!("{gap}"));
    let minutes = begun.elapsed().as_secs_f64() / 60.0;
    println!("{runs} runs in {minutes:.1} minutes, {:.0} a minute", runs as f64 / minutes);
    let is_clean = lines.iter().all(ScriptResult::is_clean) && gaps.is_empty();
    Ok(if is_clean { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The size and modification time of this program.
fn build_id() -> std::io::Result<String> {
    let file = std::env::current_exe()?.metadata()?;
    Ok(format!("{} {:?}", file.len(), file.modified()?))
}

fn once(script: Script, seed: u64, strikes: &[Injection]) -> ExitCode {
    let trial = trial::run(script, seed, strikes);
    trial.lines.iter().for_each(|line| println!("{line}"));
    trial.violations.iter().for_each(|text| println!("  wrong: {text}"));
    trial.stuck.iter().for_each(|text| println!("  left: {text}"));
    if trial.violations.is_empty() && trial.stuck.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
