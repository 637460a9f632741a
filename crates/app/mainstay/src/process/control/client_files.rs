//! The client configuration files in the home. They depend on the virtual IP, and on whether the cell has floating IPs.

use std::path::PathBuf;
use std::sync::Arc;

use config::Settings;
use networks::keys::{EXTERNAL, NETWORKS};
use store::{Record, View};

use super::Process;
use super::virtual_ip::ClientUrl;

/// The parts of the files that change while a process runs.
#[derive(PartialEq)]
struct Content {
    url: String,
    has_floating_ips: bool,
}

impl Content {
    fn read(view: &View, settings: &Settings, url: &ClientUrl) -> Content {
        let has_floating_ips = view.peek(|reader| reader.keys_by(NETWORKS, EXTERNAL).next().is_some());
        Content { url: url.resolve(settings), has_floating_ips }
    }
}

/// Writes the files, and rewrites them when their content changes.
pub(super) fn maintain(process: &Process, url: ClientUrl, cacert: PathBuf) -> anyhow::Result<()> {
    let view = Arc::clone(&process.view);
    let settings = Arc::clone(&process.base.settings);
    let home = process.base.plan.home.clone();
    let mut seen_networks = view.revision();
    let mut seen_settings = settings.revision();
    let mut written = Content::read(&view, &settings, &url);
    home.write_client_files(&written.url, &cacert, written.has_floating_ips)?;
    process.base.world.spawn("client files", async move {
        loop {
            tokio::select! {
                revision = view.changed(&[networks::Network::TABLE], seen_networks) => seen_networks = revision,
                revision = settings.changed(seen_settings) => seen_settings = revision,
            }
            let current = Content::read(&view, &settings, &url);
            if current == written {
                continue;
            }
            match home.write_client_files(&current.url, &cacert, current.has_floating_ips) {
                Ok(()) => written = current,
                Err(error) => tracing::warn!(%error, "clients' files are out of date until they can be written"),
            }
        }
    });
    Ok(())
}
