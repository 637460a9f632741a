//! `mainstay keys rotate ca` and `etcd-ca`.
//!
//! The command runs on a control host, and creates the new CA there. [`phases`] takes the cell through the rotation,
//! [`remote`] makes its calls, and [`etcd_members`] handles the members of etcd.

mod etcd_members;
mod phases;
mod remote;
#[cfg(test)]
mod tests;

use anyhow::{bail, ensure};
use daemon::home::{Home, StoredAt};
use members::rotation::AuthorityKind;
use serde_json::json;
use world::os::OsHost;

use self::phases::{Outcome, Rotator};
use self::remote::RemoteCell;
use super::args::Output;
use super::stdout;

/// Rotates the CA `kind`, or resumes its rotation, without waiting for the processes in `ignore`.
pub fn run(home: &Home, kind: AuthorityKind, ignore: &[String], output: Output) -> anyhow::Result<()> {
    ensure!(home.holds_authority(), "this home does not have the key of {kind}: run this on a control host");
    if kind == AuthorityKind::Etcd {
        let StoredAt::Etcd(members) = &home.cell.store else {
            bail!("the store of this cell is not on etcd, so it uses no etcd CA")
        };
        ensure!(members.iter().all(|url| url.starts_with("https://")), "this cell uses etcd without TLS, and no CA");
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let world = OsHost::world(runtime.handle().clone(), &home.path("run"));
    let cell = RemoteCell::new(&world, home);
    let report = |line: &str| eprintln!("{line}");
    let outcome =
        runtime.block_on(Rotator { world: &world, home, cell: &cell, kind, ignore, report: &report }.run())?;
    let fingerprint = hex::encode(pki::fingerprint(&outcome.rotation.new)?);
    let text = match output {
        Output::Table => to_text(home, &outcome, &fingerprint),
        Output::Json => {
            let Outcome { revoked_tokens, skipped, .. } = outcome;
            let result = json!({
                "ca": kind.as_str(), "fingerprint": fingerprint, "revoked_join_tokens": revoked_tokens, "skipped": skipped,
            });
            serde_json::to_string_pretty(&result)? + "\n"
        }
    };
    stdout::write(&text).map(drop)
}

fn to_text(home: &Home, outcome: &Outcome, fingerprint: &str) -> String {
    let kind = outcome.rotation.kind;
    let mut lines = vec![format!("{kind} was rotated. SHA-256 of the new certificate: {fingerprint}")];
    if outcome.revoked_tokens > 0 {
        lines.push(format!("unused join tokens that were revoked: {}", outcome.revoked_tokens));
    }
    for process in &outcome.skipped {
        lines.push(format!(
            "{process} was skipped. If it cannot connect, create a token and run `mainstay join` on its host again"
        ));
    }
    if kind == AuthorityKind::Cell {
        lines.push(format!(
            "API clients continue to work with the old CA file. If its key was stolen, replace that file with {}",
            home.path("pki/authority.crt").display()
        ));
    }
    lines.join("\n") + "\n"
}
