//! `mainstay replay`: reads a bundle, replays its operations, and prints the decisions of the most relevant one.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use bundle::Bundle;
use prost::Message;
use proto::agent::recording::v1::NodeReport;
use replay::{Evidence, FOLDER, RecordedOperation, Regression, Replay, Report};
use serde_json::json;
use telemetry::problems::printable;

use super::args::ReplayArgs;
use super::stdout;

/// The name of an agent's recordings in a bundle.
const NODE_REPORT: &str = "recording.pb";
/// The most operations in the list.
const LISTED_MAX: usize = 30;

/// Returns whether every selected operation is decided as recorded, or a test was saved.
pub fn run(args: &ReplayArgs) -> anyhow::Result<bool> {
    let evidence = read(&args.bundle)?;
    let replay = Replay::new(&evidence);
    let replay = if args.keep_going { replay.keep_going() } else { replay };
    let mut results: Vec<_> =
        select(&evidence, args)?.into_iter().map(|operation| (operation, replay.run(operation))).collect();
    // The most relevant operation comes last, next to its decisions.
    results.sort_by_key(|(operation, report)| {
        (report.divergence.is_some(), operation.is_unsuccessful(), !operation.summary.error.is_empty())
    });
    let (shown, report) = results.last().context("no operation is selected")?;
    let mut text = format!("{}{}\n{}", list(&results), report.text(args.verbose), report.verdict());
    let mut files = Vec::new();
    if let Some(name) = &args.save_test {
        let folder = args.test_dir.clone().or_else(source_folder).unwrap_or_else(|| PathBuf::from("."));
        let saved = Regression::of(&replay, shown).save(&folder, name);
        files.extend(saved.with_context(|| format!("cannot save the test in {}", folder.display()))?);
        text.push_str(&describe_test(&files, report));
    }
    let operations: Vec<_> = results.iter().map(|(operation, report)| report.json(operation, args.verbose)).collect();
    let files: Vec<_> = files.iter().map(|file| file.display().to_string()).collect();
    let has_diverged = report.divergence.is_some();
    let value = json!({ "has_diverged": has_diverged, "operations": operations, "test_files": files });
    stdout::print(args.output.get(), &text, &value)?;
    Ok(!has_diverged || args.save_test.is_some())
}

fn read(path: &Path) -> anyhow::Result<Evidence> {
    let unreadable = || format!("cannot read the bundle {}", path.display());
    let bundle = Bundle::open(path).with_context(unreadable)?;
    let reports = bundle.files().filter(|(process, name, _)| process.starts_with("agent/") && *name == NODE_REPORT);
    // A node that sends a damaged report must not prevent the replay of the coordinator.
    let nodes = reports.filter_map(|(process, _, bytes)| {
        let warn = |error: &prost::DecodeError| {
            eprintln!("mainstay: the report of {} is damaged: {error}", printable(process))
        };
        NodeReport::decode(bytes).inspect_err(warn).ok()
    });
    Ok(Evidence::new(bundle.recordings().with_context(unreadable)?, nodes.collect()))
}

fn select<'a>(evidence: &'a Evidence, args: &ReplayArgs) -> anyhow::Result<Vec<&'a RecordedOperation>> {
    let bundle = args.bundle.display();
    if evidence.operations.is_empty() {
        bail!(
            "the bundle {bundle} has no recorded operation. Take another one with a longer --since, and check that the \
             coordinators answer and that coordinator.record_operations is on"
        );
    }
    let Some(text) = &args.operation else { return Ok(evidence.operations.iter().collect()) };
    let selected = evidence.select(text);
    if selected.is_empty() {
        bail!(
            "the bundle {bundle} has no recording for {text:?}: it may be older than --since, or have succeeded before a \
             restart. Omit --operation to list the recorded operations"
        );
    }
    Ok(selected)
}

/// The replayed operations, if there are several.
fn list(results: &[(&RecordedOperation, Report)]) -> String {
    if results.len() < 2 {
        return String::new();
    }
    let diverged = results.iter().filter(|(_, report)| report.divergence.is_some()).count();
    let mut text = format!("{} operations were replayed, and {diverged} diverged.\n\n", results.len());
    let unlisted = results.len().saturating_sub(LISTED_MAX);
    if unlisted > 0 {
        let _infallible = writeln!(text, "({unlisted} more; --json lists all)");
    }
    for (operation, report) in &results[unlisted..] {
        let summary = &operation.summary;
        let subject = if summary.subject_name.is_empty() { &summary.subject } else { &summary.subject_name };
        let result = if report.divergence.is_some() { "diverges" } else { "same" };
        let (id, outcome, kind) = (&summary.operation, operation.outcome(), &summary.kind);
        let _infallible =
            writeln!(text, "{}", printable(&format!("{id}  {outcome:<10}  {result:<8}  {kind} of {subject}")));
    }
    text + "\nThe last one follows. Select another with --operation.\n\n"
}

/// The folder of regression tests, if the working directory is in the source tree.
fn source_folder() -> Option<PathBuf> {
    let current = std::env::current_dir().ok()?;
    current.ancestors().map(|dir| dir.join(FOLDER)).find(|folder| folder.is_dir())
}

fn describe_test(files: &[PathBuf], report: &Report) -> String {
    let files: Vec<_> = files.iter().map(|file| file.display().to_string()).collect();
    let expectation = if report.divergence.is_some() {
        "The test ends at the divergence, and expects the replayed decision: it fails if the recorded one returns."
    } else {
        "The test expects the recorded decisions. If one of them is a bug, fix it and run this command again."
    };
    format!("\nSaved {}\n{expectation}\n`cargo test -p replay` runs every test in {FOLDER}.\n", files.join(" and "))
}
