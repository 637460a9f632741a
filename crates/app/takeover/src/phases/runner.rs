//! One run of a phase: its epoch, its journaled steps, and its actions in both clouds.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use importer::Action;

use super::context::Context;
use super::error::{PhaseError, require_none};
use super::group::{Group, SourceAction};
use super::state::{Position, State};
use crate::cell::{Begin, Cell, CellError, Journal, Phase, Progress, Run};
use crate::copy::Copier;
use crate::handover::HandoverError;
use crate::heartbeat::Heartbeat;
use crate::manifest::{Failure, Manifest};
use crate::source::Source;

/// The time between two lines about one action.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// A run that has fenced all earlier runs of its journal.
pub(super) struct Runner<'a> {
    pub context: Context<'a>,
    /// The journal when the run began.
    pub journal: Journal,
    pub run: Run,
    /// The source, with a check of the epoch before each change.
    pub source: Source,
    /// A change is journaled by the next [`Runner::enter`].
    pub state: State,
    step: String,
    print_detail: Box<dyn Fn(&str) + Sync + 'a>,
    _heartbeat: Heartbeat,
}

impl<'a> Runner<'a> {
    pub(super) fn begin(context: Context<'a>, begin: &Begin) -> Result<Runner<'a>, PhaseError> {
        let journal = context.cell.begin(begin)?;
        let cell = Arc::clone(context.cell);
        let run = journal.run();
        Ok(Runner {
            context,
            run: journal.run(),
            source: context.source.with_guard(Arc::new(move || cell.confirm(&run))),
            // Not the state that the caller has listed: the previous run could advance until it was fenced.
            state: State::decode(&journal)?,
            step: "check".to_owned(),
            print_detail: Box::new(move |line: &str| context.print_detail(line)),
            _heartbeat: Heartbeat::start(context.cell, journal.run()),
            journal,
        })
    }

    /// Begins a further run of `journal`, unless another one has begun since it was read.
    pub(super) fn resume(context: Context<'a>, journal: &Journal, phase: Phase) -> Result<Runner<'a>, PhaseError> {
        let Journal { id, source, projects, epoch, options, .. } = journal.clone();
        Runner::begin(context, &Begin { journal: id, source, projects, phase, epoch, options })
    }

    pub(super) fn cell(&self) -> &'a dyn Cell {
        self.context.cell.as_ref()
    }

    pub(super) fn copier(&self) -> Copier<'_> {
        Copier { source: &self.source, cell: self.cell(), run: &self.run, report: &*self.print_detail }
    }

    /// Runs `steps`, and journals their error for `mainstay status`.
    pub(super) fn execute<T>(
        &mut self,
        steps: impl FnOnce(&mut Runner<'a>) -> Result<T, PhaseError>,
    ) -> Result<T, PhaseError> {
        let error = match steps(self) {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        // An unavailable cell would only delay the message.
        if !matches!(error, PhaseError::Cell(CellError::Unavailable(_))) {
            let progress = Progress { failure: Some(error.to_string()), ..self.build_progress()? };
            // The errors of a fenced run are only symptoms.
            if self.cell().record(&self.run, &progress) == Err(CellError::Fenced) {
                return Err(CellError::Fenced.into());
            }
        }
        let is_in_transfer = self.journal.phase != Phase::Commit
            && (Position::Staged..Position::Returned).contains(&self.state.position);
        let advice = if is_in_transfer { ". Servers may be down until a cutover or a rollback finishes" } else { "" };
        self.context.announce(self.journal.phase, "failed", &format!("in the step {}{advice}", self.step));
        Err(error)
    }

    /// Journals a step with the state, and then announces it.
    pub(super) fn enter(&mut self, step: &str, text: &str) -> Result<(), PhaseError> {
        step.clone_into(&mut self.step);
        self.cell().record(&self.run, &self.build_progress()?)?;
        self.context.announce(self.journal.phase, step, text);
        Ok(())
    }

    /// Journals the end of the phase. After a rollback or a commit, the documents are deleted.
    pub(super) fn finish(&self) -> Result<(), PhaseError> {
        let progress = self.build_progress()?;
        match self.journal.phase {
            Phase::Prepare | Phase::Cutover => {
                self.cell().record(&self.run, &Progress { is_finished: true, ..progress })?
            }
            Phase::Rollback | Phase::Commit => {
                // After an interrupted `close`, only the state shows that the documents are no longer needed.
                self.cell().record(&self.run, &progress)?;
                self.cell().close(&self.run)?;
            }
        }
        Ok(())
    }

    /// Performs `action` in the cell. Fails unless it is confirmed for every item.
    pub(super) fn apply(&self, manifest: &Manifest<'_>, action: Action) -> Result<(), PhaseError> {
        require_none(self.try_apply(manifest, action)?, PhaseError::Import)
    }

    /// Performs `action` in the cell, and returns the items for which it failed.
    pub(super) fn try_apply(&self, manifest: &Manifest<'_>, action: Action) -> Result<Vec<Failure>, CellError> {
        let remaining = AtomicUsize::new(manifest.entries().len());
        let count = |done: usize, total: usize| remaining.store(total - done, Ordering::Relaxed);
        self.report_while("the cell", &remaining, || manifest.apply(self.cell(), &self.run, action, &count))
    }

    /// Performs `action` in the source. Fails unless it is confirmed for every document.
    pub(super) fn perform(&self, group: &Group, action: SourceAction) -> Result<(), PhaseError> {
        let source = &self.source;
        let remaining = AtomicUsize::new(group.documents.len());
        let errors = self.report_while("the source", &remaining, || {
            group.collect_errors(|document| {
                let result = action(source, document);
                remaining.fetch_sub(1, Ordering::Relaxed);
                result
            })
        });
        let mut failures = Vec::new();
        for (_, error) in errors {
            if matches!(error, HandoverError::Retained { .. }) {
                self.context.print_detail(&format!("warning: {error}"));
            } else {
                failures.push(error);
            }
        }
        require_none(failures, PhaseError::Handover)
    }

    /// Prints progress from another thread, because one shutdown or one unreachable node can block `action` for minutes.
    fn report_while<T>(&self, cloud: &str, remaining: &AtomicUsize, action: impl FnOnce() -> T) -> T {
        let context = self.context;
        std::thread::scope(|scope| {
            let (_running, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(PROGRESS_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
                    let count = remaining.load(Ordering::Relaxed);
                    context.print_detail(&format!("waiting for {cloud}; remaining resources: {count}"));
                }
            });
            action()
        })
    }

    fn build_progress(&self) -> Result<Progress, PhaseError> {
        Ok(Progress { step: self.step.clone(), notes: self.state.encode()?, ..Progress::default() })
    }
}
