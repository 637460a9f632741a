//! `mainstay keys rotate unlock`: replaces the unlock key of this home. The cell need not run.
//!
//! The home's processes receive the new key before any file needs it, because a systemd credential changes only at a restart.

use anyhow::Context;
use daemon::process::membership;
use pki::{Role, UnlockKey};
use proto::keys::v1 as wire;
use serde_json::json;

use super::session::{Report, Session};
use crate::client::call_error;

pub(super) async fn rotate(session: &Session) -> anyhow::Result<Report> {
    let Session { world, home, .. } = session;
    home.check_unlock_rotation(world)?;
    let next = UnlockKey::generate(world);
    send(session, &next).await.context("the unlock key is unchanged")?;
    let is_recorded = record(session).await.context("the unlock key is unchanged")?;
    let rotated = home.rotate_unlock_key(world, &next).context("the rotation is incomplete: run the command again")?;
    // A process may have started with the old credential meanwhile.
    let late = send(session, &next).await.err().map(|error| format!("{error:#}; restart that process"));

    let mut lines = vec![format!("files encrypted with the new unlock key: {}", rotated.files)];
    lines.extend(rotated.key_files.iter().map(|file| format!("the key is in {}", file.display())));
    lines.extend(rotated.credential.iter().map(|file| {
        format!("the key is in the systemd credential; this prints it: systemd-creds decrypt {}", file.display())
    }));
    lines.extend(
        rotated
            .previous
            .iter()
            .map(|file| format!("the previous key is in {}: delete it if no other home uses it", file.display())),
    );
    lines.push("copy the key to a safe place, and take a backup; earlier backups need the previous key".to_owned());
    if !is_recorded {
        lines.push("the cell does not run, so its audit log has no entry for this rotation".to_owned());
    }
    let json = json!({ "files": rotated.files, "key_files": rotated.key_files, "credential": rotated.credential,
                       "previous": rotated.previous, "audited": is_recorded });
    Ok(Report { text: lines.join("\n") + "\n", json, problems: late.into_iter().collect() })
}

/// Sends the key to each running control process of the home.
async fn send(session: &Session, key: &UnlockKey) -> anyhow::Result<()> {
    for target in session.home.processes().unwrap_or_default() {
        let sent = session.process(&target).add_unlock_key(wire::AddUnlockKeyRequest { key: key.write() }).await;
        sent.map_err(|status| call_error(&target, status))?;
    }
    Ok(())
}

/// Writes the audit entry. `false`: no coordinator runs.
async fn record(session: &Session) -> anyhow::Result<bool> {
    let Ok(coordinator) = session.keys_service(Role::Coordinator).await else { return Ok(false) };
    let home = format!("{}:{}", membership::machine(), session.home.path("").display());
    coordinator
        .response(coordinator.client().record_unlock_rotation(wire::RecordUnlockRotationRequest { home }).await)?;
    Ok(true)
}
