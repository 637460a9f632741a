//! What no case of a whole sweep has brought about.

use super::{Line, script};

/// Steps whose undo no fault leads to, and has nothing to do. They are the last before the point of no return, or are followed only
/// by a commit that looks at what they made; and their work is never given up for time. So they fail cleanly, or are done for good.
const NEVER_UNDONE: [(&str, &str); 8] = [
    ("server.shelve", "note the image"),
    ("port.detach", "ask the guest"),
    ("volume.detach", "ask the guest"),
    ("volume.backup", "upload the data"),
    ("volume.revert", "copy the snapshot"),
    ("volume.move", "switch over"),
    ("volume.migrate", "switch hosts"),
    ("volume.restore", "verify the backup"),
];

/// Workflows that never ran, steps that were never undone though they can be, and steps that were though they are said not to be.
pub fn gaps(lines: &[Line]) -> Vec<String> {
    let mut gaps = Vec::new();
    for workflow in script::workflows() {
        let kind = workflow.kind;
        if !lines.iter().any(|line| line.kinds.contains(kind)) {
            gaps.push(format!("not covered: the workflow {kind} (no script brings it about)"));
        }
        // The last step ends the work in its own commit: it is never done and then undone.
        let steps = workflow.step_names();
        for (number, name) in steps.iter().enumerate().take(workflow.no_return.min(steps.len() - 1)) {
            let is_undone = lines.iter().any(|line| line.undone_steps.contains(&(kind.to_owned(), number)));
            match (is_undone, NEVER_UNDONE.contains(&(kind, name))) {
                (false, false) => gaps.push(format!("not covered: the undo of the step {name:?} of {kind}")),
                (true, true) => gaps.push(format!("undone, though it is listed as never: the step {name:?} of {kind}")),
                (true, false) | (false, true) => {}
            }
        }
    }
    gaps
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sweep::{Change, Script, trial};

    fn gaps_after(script: Script) -> Vec<String> {
        let plain = trial::run(script, 1, &[]);
        let mut line = Line::new(script, &plain);
        line.judge("unharmed", &[], &plain);
        assert_eq!(line.findings, [""; 0]);
        gaps(&[line])
    }

    #[test]
    fn steps_that_are_never_undone_are_steps() {
        let workflows = script::workflows();
        for (kind, step) in NEVER_UNDONE {
            assert!(workflows.iter().any(|it| it.kind == kind && it.step_names().contains(&step)), "{kind}: {step}");
        }
    }

    #[test]
    fn cases_that_are_there_for_an_undo_come_to_it() {
        for (script, kind) in
            [(Script::MoveToFullDisk, "volume.move"), (Script::Change(Change::FenceAgain), "node.fence")]
        {
            let has_gap = |gaps: Vec<String>| gaps.iter().any(|gap| gap.ends_with(kind));
            assert!(has_gap(gaps(&[])) && !has_gap(gaps_after(script)), "{kind}");
        }
    }
}
