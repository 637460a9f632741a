//! The page of the actions that each state of a server allows.

use servers::transition::{ActionKind, ServerState};

use super::NOTE;

const EXPLANATION: &str = "
A *failed* server still has its host and its guest. The host of a *lost* one lacks its guest or its root disk. An action in any
other state gets 409.

While a task is in progress, a server accepts only its deletion. A hard reboot also ends a soft one. The last column applies until a
[takeover](../operator/takeover.md) is committed; during its cutover or rollback, all actions are refused.

## Differences from Nova

- A lost server cannot be stopped or rescued.
- A paused, suspended, rescued or resized server can be evacuated.
- An attachment is updated only in the states that allow attaching a volume.
- Nova also accepts an evacuation during any task, and a hard reboot during a hard reboot, pause, unpause, suspend or resume.
";

pub(super) fn page() -> String {
    let mut page = format!("# Server states\n\n{NOTE}| action | states | during a takeover |\n| --- | --- | --- |\n");
    for action in ActionKind::ALL {
        let states: Vec<&str> = action.list_states().iter().map(|state| state.label()).collect();
        let in_takeover = if action.is_reversible() { "yes" } else { "no" };
        page += &format!("| {} | {} | {in_takeover} |\n", action.label(), states.join(", "));
    }
    page += "\n| state | status in the API |\n| --- | --- |\n";
    for state in ServerState::ALL {
        page += &format!("| {} | `{}` |\n", state.label(), state.name());
    }
    page + EXPLANATION
}
