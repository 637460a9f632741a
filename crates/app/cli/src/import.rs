//! `mainstay import openstack`: options, terminal and output. The crate `takeover` has the phases.

use std::sync::Arc;

use anyhow::{Context as _, anyhow, ensure};
use serde_json::json;
use takeover::cell::{Cell, Journal, Phase};
use takeover::hashes::Hashes;
use takeover::options::Options;
use takeover::phases::{self, Context, Input, Parameters, PhaseError, Summary, Terminal};
use takeover::source::{Access, Source, SourceOptions};
use telemetry::problems::printable;

use super::args::import::{ImportArgs, ImportCommand, ImportFlags, OpenstackArgs, PhaseCommand, SourceFlags};
use super::args::{ClientArgs, Output};
use super::client::choice::find_own_home;
use super::table::columns;
use super::{stdout, takeover_cell};

/// Runs the command.
pub fn run(args: ImportArgs) -> anyhow::Result<()> {
    let ImportCommand::Openstack(openstack) = args.command;
    let OpenstackArgs { source, command } = *openstack;
    // OS_CLOUD and the other variables probably describe the source, so they must not select the cell.
    let invocation = Invocation { ask: ClientArgs { has_home_option: true, ..args.ask }, source };
    match command {
        PhaseCommand::Plan { projects, no_cell, flags } => {
            invocation.print_plan(&projects, no_cell, &read_input(flags)?)
        }
        PhaseCommand::Prepare { addresses, flags } => {
            let input = read_input(flags)?;
            invocation.run_phase(false, |context| phases::prepare(context, &input, &addresses))
        }
        PhaseCommand::Rehearse { flags } => {
            let input = read_input(flags)?;
            // Its questions concern only its own project.
            invocation.run_phase(true, |context| phases::rehearse(context, &input))
        }
        PhaseCommand::Cutover { projects, yes, flags } => {
            let input = read_input(flags)?;
            invocation.run_phase(yes, |context| phases::cut_over(context, &input, &projects))
        }
        PhaseCommand::Rollback { project, abandon, yes } => {
            invocation.run_phase(yes, |context| phases::roll_back(context, &project, &abandon))
        }
        PhaseCommand::Commit { project, yes } => invocation.run_phase(yes, |context| phases::commit(context, &project)),
        PhaseCommand::Status => invocation.print_status(),
    }
}

fn read_input(flags: ImportFlags) -> anyhow::Result<Input> {
    let options = Options {
        nova_pool: flags.nova_pool,
        nova_domain: flags.nova_domain,
        nova_machine_type: flags.nova_machine_type,
        cinder_pools: flags.cinder_pool.into_iter().collect(),
        physnets: flags.physnet.into_iter().collect(),
        copy_disks: flags.copy_disks,
        discards_ephemeral: flags.discard_ephemeral,
        leave: flags.leave.iter().map(|id| id.trim().to_owned()).collect(),
    };
    Ok(Input { options, hashes: Hashes::read(&flags.hashes)? })
}

/// The options that all subcommands share.
struct Invocation {
    ask: ClientArgs,
    source: SourceFlags,
}

impl Invocation {
    fn open_source(&self, access: Access) -> anyhow::Result<Source> {
        let SourceFlags { source, source_file, source_region } = &self.source;
        // It has no default, because a cutover stops servers.
        ensure!(source.is_some(), "no source is selected: add --source NAME, with an entry of clouds.yaml");
        let options =
            SourceOptions { cloud: source.clone(), file: source_file.clone(), region: source_region.clone(), access };
        let source = Source::open(&options).map_err(|error| escape(&error.into()))?;
        for warning in source.warnings() {
            eprintln!("mainstay: warning: {}", printable(warning));
        }
        Ok(source)
    }

    fn print_plan(&self, projects: &[String], skips_cell: bool, input: &Input) -> anyhow::Result<()> {
        let has_cell = !skips_cell && (self.ask.home.is_some() || find_own_home().is_some());
        let cell = has_cell.then(|| takeover_cell::connect(&self.ask)).transpose();
        let cell = cell.context("cannot reach the cell; --no-cell plans without it")?;
        let source = self.open_source(Access::ReadOnly)?;
        let plan = phases::plan(&source, cell.as_ref().map(|cell| cell as &dyn Cell), input, projects);
        let plan = plan.map_err(|error| escape(&error))?;
        stdout::print(self.ask.output, &plan.to_string(), &serde_json::to_value(&plan)?)
    }

    fn run_phase(
        &self,
        is_confirmed: bool,
        phase: impl FnOnce(Context<'_>) -> Result<Summary, PhaseError>,
    ) -> anyhow::Result<()> {
        let cell: Arc<dyn Cell> = Arc::new(takeover_cell::connect(&self.ask)?);
        let source = self.open_source(Access::ReadWrite)?;
        let terminal = StandardTerminal { output: self.ask.output, is_confirmed };
        let summary =
            phase(Context { source: &source, cell: &cell, terminal: &terminal }).map_err(|error| escape(&error))?;
        stdout::print(self.ask.output, "", &serde_json::to_value(summary)?)
    }

    fn print_status(&self) -> anyhow::Result<()> {
        let mut rows = Vec::new();
        let mut values = Vec::new();
        let mut failures = Vec::new();
        for journal in takeover_cell::connect(&self.ask)?.list_journals()? {
            let parameters = Parameters::decode(&journal)?;
            if parameters.is_rehearsal() && journal.is_rolled_back() {
                continue;
            }
            let subject = if journal.projects.is_empty() { "(shared)".to_owned() } else { parameters.format_names() };
            let step = match journal.progress.step.as_str() {
                _ if journal.progress.is_finished => "done",
                "" => "check",
                step => step,
            };
            let failure = journal.progress.failure.as_ref();
            failures.extend(failure.map(|failure| format!("\n{}\n", escape_lines(&format!("{subject}: {failure}")))));
            rows.push(vec![subject, journal.phase.to_string(), step.to_owned(), suggest_next(&journal).to_owned()]);
            values.push(json!({
                "projects": journal.projects,
                "names": parameters.names,
                "phase": journal.phase,
                "step": step,
                "epoch": journal.epoch,
                "failure": failure,
            }));
        }
        let text = columns(&["PROJECTS", "PHASE", "STEP", "NEXT"], &rows) + &failures.concat();
        stdout::print(self.ask.output, &text, &values.into())
    }
}

fn suggest_next(journal: &Journal) -> &'static str {
    match (journal.phase, journal.progress.is_finished) {
        (Phase::Prepare | Phase::Rollback, true) => "cutover",
        (Phase::Cutover, true) => "commit or rollback",
        (Phase::Commit, true) => "-",
        (Phase::Prepare, false) => "prepare, unless it is running",
        (Phase::Cutover | Phase::Rollback, false) => "cutover or rollback, unless one is running",
        (Phase::Commit, false) => "commit, unless it is running",
    }
}

/// Errors can quote the source and its tenants.
fn escape(error: &PhaseError) -> anyhow::Error {
    anyhow!(escape_lines(&error.to_string()))
}

fn escape_lines(text: &str) -> String {
    text.lines().map(printable).collect::<Vec<_>>().join("\n")
}

struct StandardTerminal {
    output: Output,
    is_confirmed: bool,
}

impl Terminal for StandardTerminal {
    fn print(&self, line: &str) {
        // A full disk or a closed pipe must not end a phase while servers are down.
        let _best_effort = stdout::progress(self.output, &(printable(line) + "\n"));
    }

    fn confirm(&self, question: &str) -> bool {
        self.is_confirmed || api_client::prompt::confirm(question)
    }
}
