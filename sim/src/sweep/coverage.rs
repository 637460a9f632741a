//! Coverage gaps of a complete sweep.

use super::{ScriptResult, script};

/// Steps whose undo is empty and not reachable by any fault. They are the last before the point of no return, or are
/// followed only by a commit that checks their result, and their operation never times out. They therefore either fail
/// cleanly or are final.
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

/// Workflows that never ran, undoable steps that were never undone, and steps that were undone although listed as never
/// undone.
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
        let mut line = ScriptResult::new(script, &plain);
        line.judge("unharmed", &[], &plain);
        assert_eq!(line.findings, [""; 0]);
        gaps(&[line])
    }

    #[test]
    fn never_undone_list_names_existing_steps() {
        let workflows = script::workflows();
        for (kind, step) in NEVER_UNDONE {
            assert!(workflows.iter().any(|it| it.kind == kind && it.step_names().contains(&step)), "{kind}: {step}");
        }
    }

    #[test]
    fn undo_scripts_reach_their_undo() {
        for (script, kind) in
            [(Script::MigrateToFullDisk, "volume.move"), (Script::Change(Change::FenceAgain), "node.fence")]
        {
            let has_gap = |gaps: Vec<String>| gaps.iter().any(|gap| gap.ends_with(kind));
            assert!(has_gap(gaps(&[])) && !has_gap(gaps_after(script)), "{kind}");
        }
    }
}
