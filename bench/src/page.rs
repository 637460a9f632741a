//! Generates the performance page and the README's figures from one build.
//!
//! [`sections`] lists the benchmarks and their methods. [`results`] stores each result with the builds that produced
//! it, so that an interrupted run resumes and never mixes two builds. [`render`] writes the Markdown.

mod render;
mod results;
mod sections;

use std::ffi::OsString;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, anyhow, ensure};
use clap::builder::PossibleValuesParser;
use clap::{Args, Parser};
use futures_util::FutureExt;

use crate::{Settings, figures};
use results::{Provenance, Results, TableLine};
use sections::{Run, SECTIONS, Section, Subject};

const PAGE: &str = "docs/internals/measuring.md";
const README: &str = "README.md";
/// The file with the results, in `--dir`.
const RESULTS: &str = "page.json";

/// The options of the performance page.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Options of the performance page")]
pub struct PageOptions {
    /// Run the benchmarks that the performance page still lacks, and write it and the README's figures in this
    /// repository. `cargo xtask bench --page` supplies the repository and both binaries.
    #[arg(long = "page", value_name = "REPOSITORY", requires = "against_binary", conflicts_with = "only")]
    pub root: Option<PathBuf>,
    /// Measure only these sections. The page also has the stored results of the others.
    #[arg(long, value_delimiter = ',', requires = "root")]
    #[arg(value_parser = PossibleValuesParser::new(SECTIONS.iter().map(|section| section.name)))]
    section: Vec<String>,
    /// Also repeat the benchmarks that have a stored result.
    #[arg(long, requires = "root")]
    again: bool,
    /// Write the page from the stored results, and measure nothing.
    #[arg(long, requires = "root", conflicts_with_all = ["section", "again"])]
    render_only: bool,
}

impl PageOptions {
    fn selects(&self, section: &Section) -> bool {
        let is_named = self.section.iter().any(|name| name == section.name);
        !self.render_only && (is_named || (self.section.is_empty() && section.is_default))
    }
}

/// Runs the missing benchmarks, and rewrites the pages after each.
pub async fn generate(settings: &Settings, root: &Path) -> anyhow::Result<()> {
    ensure!(root.join(PAGE).is_file(), "{} has no {PAGE}: give the root of the repository", root.display());
    let previous = settings.against_binary.as_ref().context("the page needs --against-binary")?;
    let file = settings.dir.join(RESULTS);
    let mut results = Results::open(&file, Provenance::detect(&settings.binary, previous)?)?;
    let mut failed = Vec::new();
    for run in SECTIONS.iter().filter(|section| settings.page.selects(section)).flat_map(|section| section.runs) {
        if results.runs.contains_key(run.args) && !settings.page.again {
            continue;
        }
        let begun = Instant::now();
        match Box::pin(measure(run, settings, &results.provenance)).await {
            Ok(lines) => {
                // A build in another terminal may have replaced a binary meanwhile.
                results.check_provenance(&Provenance::detect(&settings.binary, previous)?)?;
                results.runs.insert(run.args.to_owned(), lines);
                results.save(&file)?;
                write_pages(root, &results)?;
                eprintln!("=== `{}` took {} s", run.args, begun.elapsed().as_secs());
            }
            Err(error) => failed.push(format!("{}: {error:#}", run.args)),
        }
    }
    // Without any result, the existing page is the better one.
    if !results.runs.is_empty() {
        write_pages(root, &results)?;
    }
    ensure!(failed.is_empty(), "the page lacks these benchmarks; the same command resumes:\n{}", failed.join("\n"));
    ensure!(!results.runs.is_empty(), "{} has no results: measure a section first", file.display());
    Ok(())
}

async fn measure(run: &Run, outer: &Settings, provenance: &Provenance) -> anyhow::Result<Vec<TableLine>> {
    provenance.check_generator(run.subject, option_env!("MAINSTAY_COMMIT"))?;
    let mut settings = parse_settings(run, &outer.binary, &outer.dir)?;
    settings.inside = outer.inside;
    settings.against_binary = outer.against_binary.clone().filter(|_| run.subject == Subject::BothBinaries);
    // The harness panics if a server such as Ceph does not start, which must not end the other benchmarks.
    let ended = AssertUnwindSafe(figures::all(&settings)).catch_unwind().await;
    let (rows, failed) = ended.map_err(|_| anyhow!("it panicked; the message is above"))??;
    ensure!(failed.is_empty(), "it failed; the reason is above");
    Ok(rows.iter().map(TableLine::from_row).collect())
}

/// Parses the command that the page prints, so that no other option can affect a figure.
fn parse_settings(run: &Run, binary: &Path, dir: &Path) -> Result<Settings, clap::Error> {
    let mut args: Vec<OsString> = vec!["bench".into(), "--binary".into(), binary.into(), "--dir".into(), dir.into()];
    args.push("--only".into());
    args.extend(run.args.split(' ').map(OsString::from));
    Settings::try_parse_from(args)
}

fn write_pages(root: &Path, results: &Results) -> anyhow::Result<()> {
    let readme = render::update_readme(&std::fs::read_to_string(root.join(README))?, results)?;
    std::fs::write(root.join(PAGE), render::render_page(results))?;
    Ok(std::fs::write(root.join(README), readme)?)
}

#[cfg(test)]
mod tests;
