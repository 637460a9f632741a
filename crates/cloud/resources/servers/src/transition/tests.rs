//! Compares the table with the `check_instance_state` decorators of Nova 34.0.0.

use super::*;

/// The statuses in which Nova accepts each action, without `SOFT_DELETED` and `SHELVED`, which do not exist here.
fn list_novas_statuses(action: ActionKind) -> &'static str {
    match action {
        ActionKind::Start => "SHUTOFF",
        ActionKind::Stop => "ACTIVE ERROR",
        ActionKind::SoftReboot | ActionKind::Pause | ActionKind::Suspend | ActionKind::ChangePassword => "ACTIVE",
        ActionKind::HardReboot => "ACTIVE SHUTOFF PAUSED SUSPENDED ERROR",
        ActionKind::Unpause => "PAUSED",
        ActionKind::Resume => "SUSPENDED",
        ActionKind::Rescue | ActionKind::Rebuild | ActionKind::Evacuate => "ACTIVE SHUTOFF ERROR",
        ActionKind::Unrescue => "RESCUE",
        ActionKind::Shelve | ActionKind::CreateImage | ActionKind::CreateBackup => "ACTIVE SHUTOFF PAUSED SUSPENDED",
        ActionKind::Unshelve => "SHELVED_OFFLOADED",
        ActionKind::Resize | ActionKind::Migrate => "ACTIVE SHUTOFF",
        ActionKind::ConfirmResize | ActionKind::RevertResize => "VERIFY_RESIZE",
        ActionKind::LiveMigrate => "ACTIVE PAUSED",
        ActionKind::AttachVolume | ActionKind::DetachVolume => "ACTIVE PAUSED SHUTOFF VERIFY_RESIZE SHELVED_OFFLOADED",
        ActionKind::AttachInterface | ActionKind::DetachInterface => "ACTIVE PAUSED SHUTOFF",
        ActionKind::UpdateVolume | ActionKind::Delete => "any",
        // Nova lacks these. They follow its most similar actions.
        ActionKind::CreateSnapshot => list_novas_statuses(ActionKind::CreateBackup),
        ActionKind::EjectImage => list_novas_statuses(ActionKind::DetachInterface),
    }
}

#[test]
fn table_differs_from_novas_only_as_documented() {
    let mut differences = Vec::new();
    for &action in ActionKind::ALL {
        let statuses = list_novas_statuses(action);
        let differs = |state: &&ServerState| {
            // Nova's decorator also requires that the server was launched.
            let is_listed = statuses.split(' ').any(|it| it == state.name()) && **state != ServerState::Unplaced;
            (statuses == "any" || is_listed) != action.list_states().contains(state)
        };
        let labels: Vec<&str> = ServerState::ALL.iter().filter(differs).map(|state| state.label()).collect();
        if !labels.is_empty() {
            differences.push(format!("{}: {}", action.label(), labels.join(", ")));
        }
    }
    let documented = [
        "stop: lost",
        "rescue: lost",
        "evacuate: paused, suspended, rescued, resized",
        "update an attachment: building, suspended, rescued, failed, lost, never placed",
    ];
    assert_eq!(differences, documented);
}
