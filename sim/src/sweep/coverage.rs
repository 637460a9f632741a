//! Coverage gaps of a complete sweep.

use super::{ScriptResult, script};
use crate::store::WorkflowId;

/// No request starts these. They only complete operations from before the conversion of a cell.
const RETIRED: [(&str, u32); 2] = [("volume.backup", 1), ("volume.restore", 1)];

/// Workflows that never ran under faults, and steps whose undo never ran. Versions with the same steps count as one.
pub fn gaps(lines: &[ScriptResult]) -> Vec<String> {
    let mut gaps = Vec::new();
    let workflows = script::workflows();
    for workflow in workflows.iter().filter(|it| !RETIRED.contains(&(it.kind, it.version))) {
        let steps = workflow.step_names();
        let equal = workflows.iter().filter(|other| other.kind == workflow.kind && other.step_names() == steps);
        let ids: Vec<WorkflowId> = equal.map(|other| (other.kind.to_owned(), other.version)).collect();
        let title = format!("version {} of {}", workflow.version, workflow.kind);
        if !lines.iter().flat_map(|line| &line.workflows).any(|id| ids.contains(id)) {
            gaps.push(format!("not covered: {title} (no script triggers it)"));
        }
        // The last step finishes the operation in its own commit, so it is never undone.
        for (number, name) in steps.iter().enumerate().take(workflow.no_return.min(steps.len() - 1)) {
            let mut undone = lines.iter().flat_map(|line| &line.undone_steps);
            if workflow.has_undo(number) && !undone.any(|(id, step)| *step == number && ids.contains(id)) {
                gaps.push(format!("not covered: the undo of the step {name:?} in {title}"));
            }
        }
    }
    gaps
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exec::points::{Boundary, Failure};
    use crate::sweep::outcome::Outcome;
    use crate::sweep::trial::{self, FaultKind, Injection};
    use crate::sweep::{Data, Script};

    fn gaps_after(script: Script) -> Vec<String> {
        let plain = trial::run(script, 1, &[]);
        let mut line = ScriptResult::new(script, 1, &plain);
        line.judge("unharmed", &[], &Outcome::of(&[], &plain));
        assert_eq!(line.findings, [""; 0]);
        gaps(&[line])
    }

    #[test]
    fn undo_scripts_reach_their_undo() {
        let has_gap = |gaps: Vec<String>| gaps.iter().any(|gap| gap.ends_with("version 1 of volume.move"));
        assert!(has_gap(gaps(&[])) && !has_gap(gaps_after(Script::MigrateToFullDisk)));
    }

    fn is_swept(script: Script, workflow: &str) -> bool {
        !gaps_after(script).contains(&format!("not covered: {workflow} (no script triggers it)"))
    }

    #[test]
    fn workflow_needs_a_script_that_runs_it() {
        let swept = [Script::BackUp, Script::Plug].map(|script| is_swept(script, "version 2 of volume.backup"));
        assert_eq!(swept, [true, false]);
    }

    #[test]
    fn workflow_of_the_preparation_is_not_covered() {
        let boot = "version 4 of server.boot";
        assert!(is_swept(Script::Boot, boot) && !is_swept(Script::Stop, boot));
    }

    #[test]
    fn clone_is_undone_if_its_source_is_deleted_first() {
        let script = Script::Data(Data::DeleteDuringClone);
        let points = trial::run(script, 1, &[]).points;
        let at = points.iter().position(|it| it.boundary == Boundary::CallSent && it.detail == "Perform").unwrap();
        let lost = trial::run(script, 1, &[Injection { at, fault: FaultKind::Fail(Failure::NotDone, 1) }]);
        assert!(lost.undone.contains(&(("volume.copy".to_owned(), 1), 0)), "{:?}", lost.undone);
        assert_eq!((lost.violations, lost.stuck), (Vec::new(), Vec::new()));
    }
}
