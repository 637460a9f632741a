//! Coverage gaps of a complete sweep.

use super::{ScriptResult, script};

/// Workflows that never ran, and steps whose undo never ran.
pub fn gaps(lines: &[ScriptResult]) -> Vec<String> {
    let mut gaps = Vec::new();
    for workflow in script::workflows() {
        let kind = workflow.kind;
        if !lines.iter().any(|line| line.kinds.contains(kind)) {
            gaps.push(format!("not covered: the workflow {kind} (no script triggers it)"));
        }
        // The last step finishes the operation in its own commit, so it is never undone.
        let steps = workflow.step_names();
        for (number, name) in steps.iter().enumerate().take(workflow.no_return.min(steps.len() - 1)) {
            let is_undone = lines.iter().any(|line| line.undone_steps.contains(&(kind.to_owned(), number)));
            if workflow.has_undo(number) && !is_undone {
                gaps.push(format!("not covered: the undo of the step {name:?} of {kind}"));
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
        let has_gap = |gaps: Vec<String>| gaps.iter().any(|gap| gap.ends_with("volume.move"));
        assert!(has_gap(gaps(&[])) && !has_gap(gaps_after(Script::MigrateToFullDisk)));
    }

    #[test]
    fn clone_is_undone_if_its_source_is_deleted_first() {
        let script = Script::Data(Data::DeleteDuringClone);
        let points = trial::run(script, 1, &[]).points;
        let at = points.iter().position(|it| it.boundary == Boundary::CallSent && it.detail == "Perform").unwrap();
        let lost = trial::run(script, 1, &[Injection { at, fault: FaultKind::Fail(Failure::NotDone, 1) }]);
        assert!(lost.undone.contains(&("volume.copy".to_owned(), 0)), "{:?}", lost.undone);
        assert_eq!((lost.violations, lost.stuck), (Vec::new(), Vec::new()));
    }
}
