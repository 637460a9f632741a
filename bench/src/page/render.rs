//! The Markdown of the performance page, and of the README's figures.

use anyhow::Context;

use super::results::{Provenance, Results, TableLine};
use super::sections::{HEADLINES, Run, SECTIONS, Subject};

/// The text around the sections.
const TEMPLATE: &str = include_str!("template.txt");
pub const README_START: &str = "<!-- Made by `cargo xtask bench --page`. -->\n";
pub const README_END: &str = "<!-- End of the figures. -->\n";

pub fn render_page(results: &Results) -> String {
    let Provenance { build, previous, generator_profile, generator_opt_level, machine } = &results.provenance;
    let mut sections = String::new();
    // A section without results retains its heading, because other pages link to it.
    for section in SECTIONS {
        sections += &format!("## {}\n\n{}\n\n", section.title, section.method.join("\n"));
        sections.extend(section.runs.iter().map(|run| render_run(run, results)));
    }
    TEMPLATE
        .replace("{commit}", &build.commit)
        .replace("{previous}", &previous.commit)
        .replace("{machine}", machine)
        .replace("{generator}", &format!("`{generator_profile}` at optimisation level {generator_opt_level}"))
        .replace("{headlines}", render_headlines(results).trim_end())
        .replace("{sections}", sections.trim_end())
}

fn render_run(run: &Run, results: &Results) -> String {
    let previous = results.provenance.previous.commit.as_str();
    let against = if run.subject == Subject::BothBinaries { format!(" --against {previous}") } else { String::new() };
    let command = format!("`cargo xtask bench {}{against}`", run.args);
    let Some(lines) = results.runs.get(run.args) else {
        return format!("Not measured with this build: {command}.\n\n");
    };
    let shown = lines.iter().filter(|line| !run.omitted.iter().any(|part| line.measure.contains(part)));
    let rows: Vec<_> = shown.map(|line| list_cells(run, line)).collect();
    let head = ["measure", "result", "target", previous, "ratio", "baseline", "of the baseline", "notes"];
    format!("{command}\n\n{}\n", render_table(head, &rows))
}

fn list_cells<'a>(run: &Run, line: &'a TableLine) -> [&'a str; 8] {
    let TableLine { measure, result, target, previous, ratio_to_previous, baseline, share_of_baseline, note } = line;
    [run.shorten(measure), result, target, previous, ratio_to_previous, baseline, share_of_baseline, note]
}

/// A table without its empty columns.
fn render_table<const N: usize>(head: [&str; N], rows: &[[&str; N]]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let used: Vec<usize> = (0..N).filter(|column| rows.iter().any(|row| !row[*column].is_empty())).collect();
    let mut table = String::new();
    for row in [head, ["---"; N]].iter().chain(rows) {
        let cells: Vec<&str> = used.iter().map(|column| row[*column]).collect();
        table += &format!("| {} |\n", cells.join(" | "));
    }
    table
}

fn render_headlines(results: &Results) -> String {
    let rows = HEADLINES.iter().filter_map(|headline| {
        let line = results.runs.get(headline.run.args)?.iter().find(|line| line.measure == headline.measure)?;
        Some([headline.label, line.result.as_str()])
    });
    render_table(["measure", "result"], &rows.collect::<Vec<_>>())
}

/// Replaces the text between the README's markers with the headline figures that were measured.
pub fn update_readme(readme: &str, results: &Results) -> anyhow::Result<String> {
    let (before, rest) = readme.split_once(README_START).with_context(|| format!("the README lacks {README_START}"))?;
    let (_, after) = rest.split_once(README_END).with_context(|| format!("the README lacks {README_END}"))?;
    let table = render_headlines(results);
    let Provenance { build, machine, .. } = &results.provenance;
    let origin = format!("The release build of {}, with fake nodes. All processes share {machine}.", build.commit);
    Ok(format!("{before}{README_START}\n{origin}\n\n{table}\n{README_END}{after}"))
}
