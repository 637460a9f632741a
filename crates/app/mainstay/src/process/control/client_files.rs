//! The client configuration files in the home. `clouds.yaml` depends on whether the cell has floating IPs.

use std::path::PathBuf;

use networks::keys::{EXTERNAL, NETWORKS};
use store::{Record, View};

use super::Process;

/// Writes the files, and rewrites them when the cell gains its first external network or loses its last.
pub(super) fn maintain(process: &Process, url: String, cacert: PathBuf) -> anyhow::Result<()> {
    let (view, home) = (process.view.clone(), process.base.plan.home.clone());
    let mut seen = view.revision();
    let mut written = has_floating_ips(&view);
    home.write_client_files(&url, &cacert, written)?;
    process.base.world.spawn("client files", async move {
        loop {
            seen = view.changed(&[networks::Network::TABLE], seen).await;
            let now = has_floating_ips(&view);
            if now == written {
                continue;
            }
            match home.write_client_files(&url, &cacert, now) {
                Ok(()) => written = now,
                Err(error) => tracing::warn!(%error, "clients' files are out of date until they can be written"),
            }
        }
    });
    Ok(())
}

fn has_floating_ips(view: &View) -> bool {
    view.peek(|reader| reader.keys_by(NETWORKS, EXTERNAL).next().is_some())
}
