//! The client configuration files in the home. They depend on the virtual IP, the region and the external networks.

use std::path::PathBuf;
use std::sync::Arc;

use config::Settings;
use networks::keys::{EXTERNAL, NETWORKS};
use store::{CompleteView, Record};

use super::Process;
use super::virtual_ip::ClientUrl;
use crate::home::ClientSettings;

fn read_settings(view: &CompleteView, settings: &Settings, url: &ClientUrl) -> ClientSettings {
    ClientSettings {
        public_url: url.resolve(settings),
        region: settings.get(&config::keys::REGION_NAME).to_string(),
        has_floating_ips: view.peek(|reader| reader.keys_by(NETWORKS, EXTERNAL).next().is_some()),
    }
}

/// Writes the files, and rewrites them when their content changes.
pub(super) fn maintain(process: &Process, url: ClientUrl, cacert: PathBuf) -> anyhow::Result<()> {
    let view = process.view.try_complete()?;
    let settings = Arc::clone(&process.base.settings);
    let home = process.base.plan.home.clone();
    let mut seen_networks = view.revision();
    let mut seen_settings = settings.revision();
    let mut written = read_settings(&view, &settings, &url);
    home.write_client_files(&written, &cacert)?;
    process.base.world.spawn("client files", async move {
        loop {
            tokio::select! {
                revision = view.changed(&[networks::Network::TABLE], seen_networks) => seen_networks = revision,
                revision = settings.changed(seen_settings) => seen_settings = revision,
            }
            let current = read_settings(&view, &settings, &url);
            if current == written {
                continue;
            }
            match home.write_client_files(&current, &cacert) {
                Ok(()) => written = current,
                Err(error) => tracing::warn!(%error, "clients' files are out of date until they can be written"),
            }
        }
    });
    Ok(())
}
