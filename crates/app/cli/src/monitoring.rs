//! `mainstay monitoring`: the clients that may read metrics, and the files for Prometheus.
//!
//! The files are written before the key is added to the configuration, so an interrupted command can be repeated.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use config::{ClientKeys, Scope, keys};
use daemon::home::{Home, make_dir, write_private};
use monitoring::{ClientCredential, discovery, files};
use names::{Listing, Status};
use pki::{KeyHash, Role};
use proto::operator::v1::operator_service_client::OperatorServiceClient;
use proto::operator::v1::{GetConfigRequest, SetConfigRequest};
use rpc::Channel;
use serde_json::{Value, json};

use super::args::{AddMonitoringClient, MonitoringArgs, MonitoringCommand};
use super::client::{self, Cell, Connection, Process};
use super::{host_only, stdout, table};

const ANSWER_WAIT_MAX: Duration = Duration::from_secs(30);

/// `mainstay monitoring`.
pub fn run(args: &MonitoringArgs) -> anyhow::Result<()> {
    let (text, value) = match &args.command {
        MonitoringCommand::Add(options) => {
            let home = host_only::open_home(&args.ask, "monitoring add")?;
            Cell::from(&home).run(async |connection| add(connection, &home, options).await)?
        }
        MonitoringCommand::List => client::run(&args.ask, list)?,
        MonitoringCommand::Remove { name } => {
            client::run(&args.ask, async |connection| remove(connection, name).await)?
        }
    };
    stdout::print(args.ask.output, &text, &value).map(drop)
}

/// The value of `metrics.clients` in the cell.
struct StoredClients {
    coordinator: Process,
}

impl StoredClients {
    fn client(&self) -> OperatorServiceClient<Channel> {
        OperatorServiceClient::new(self.coordinator.channel(ANSWER_WAIT_MAX))
    }

    async fn read(&self) -> anyhow::Result<ClientKeys> {
        let request = GetConfigRequest { key: keys::METRICS_CLIENTS.spec().name.to_owned(), all: false };
        let response = self.client().get_config(request).await;
        let values = self.coordinator.reply(response)?.values;
        parse(values.first().map_or("", |value| value.value.as_str()))
    }

    /// Sets or removes the key of `name`. `read` is the value that this command has seen.
    async fn write(&self, read: ClientKeys, name: &str, key: Option<KeyHash>) -> anyhow::Result<()> {
        let (mut base, mut expected) = (read.clone(), read);
        loop {
            base.0.remove(name);
            base.0.extend(key.map(|key| (name.to_owned(), key)));
            let request = SetConfigRequest {
                key: keys::METRICS_CLIENTS.spec().name.to_owned(),
                scope: Scope::Cell.to_string(),
                value: base.to_string(),
            };
            let response = self.client().set_config(request).await;
            let changes = self.coordinator.reply(response)?.changes;
            let Some(change) = changes.first() else { return Ok(()) };
            let replaced = parse(change.old.as_deref().unwrap_or_default())?;
            if replaced == expected {
                return Ok(());
            }
            // This write has replaced that of a concurrent command, which the next one restores.
            expected = std::mem::replace(&mut base, replaced);
        }
    }
}

fn parse(text: &str) -> anyhow::Result<ClientKeys> {
    ClientKeys::parse(text)
        .context("this release cannot read metrics.clients: see `mainstay config get metrics.clients`")
}

/// The processes that have not left the cell.
async fn processes(connection: &Connection) -> anyhow::Result<Vec<Listing>> {
    let mut listings = super::names::list(connection, None).await?;
    listings.retain(|listing| !matches!(listing.status, Status::Left { .. }));
    Ok(listings)
}

fn discovery_servers(listings: &[Listing]) -> Vec<String> {
    let coordinators =
        listings.iter().filter(|it| it.identity.role != Role::Agent && it.roles.contains(&Role::Coordinator));
    coordinators.filter_map(discovery::address_of).map(|address| address.to_string()).collect()
}

fn urls(servers: &[String]) -> Vec<String> {
    servers.iter().map(|server| format!("https://{server}{}", discovery::PATH)).collect()
}

fn url_lines(urls: &[String]) -> String {
    urls.iter().map(|url| format!("service discovery: {url}\n")).collect()
}

/// The credential in `dir` if it is the current one of `name`, else a new one: a revoked key is never added again.
fn credential_for(name: &str, dir: &Path, clients: &ClientKeys) -> anyhow::Result<ClientCredential> {
    let file = dir.join(files::KEY_FILE);
    let existing = match std::fs::read_to_string(&file) {
        Ok(pem) => ClientCredential::with_key(name, &pem).ok(),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        Err(error) => return Err(error).with_context(|| format!("cannot read {}", file.display())),
    };
    if let Some(existing) = existing
        && let Some((owner, _)) = clients.0.iter().find(|(_, key)| **key == existing.key)
    {
        ensure!(owner == name, "{} has the key of the client {owner}: choose another directory", dir.display());
        return Ok(existing);
    }
    if clients.0.contains_key(name) {
        bail!(
            "the client {name} exists, and {} does not have its key: choose another name, or revoke that key with \
             `mainstay monitoring remove {name}`",
            dir.display()
        );
    }
    Ok(ClientCredential::generate(name)?)
}

async fn add(connection: &Connection, home: &Home, options: &AddMonitoringClient) -> anyhow::Result<(String, Value)> {
    let AddMonitoringClient { name, to, discovery: named, manual_url } = options;
    let stored = StoredClients { coordinator: connection.coordinator().await? };
    let clients = stored.read().await?;
    let listings = processes(connection).await?;
    let servers = if named.is_empty() { discovery_servers(&listings) } else { named.clone() };
    ensure!(!servers.is_empty(), "no coordinator serves metrics over TLS: upgrade the control hosts first");
    let credential = credential_for(name, to, &clients)?;
    let roles = listings.iter().map(|listing| listing.identity.role).collect();
    let contents = [
        (files::KEY_FILE, credential.key_pem),
        (files::CERTIFICATE_FILE, credential.certificate_pem),
        (files::CA_FILE, home.trust_bundle()?.trusted_pem),
        (files::CONFIGURATION_FILE, files::configuration(&home.cell.name, &servers, &roles)),
        (files::ALERTS_FILE, files::alerts(manual_url)),
        (files::DASHBOARD_FILE, files::DASHBOARD.to_owned()),
    ];
    // An absolute path has a parent directory to sync.
    let dir = std::path::absolute(to)?;
    make_dir(&dir)?;
    let mut written = Vec::new();
    for (file, content) in contents {
        write_private(&dir.join(file), content.as_bytes())?;
        written.push(dir.join(file).display().to_string());
    }
    stored.write(clients, name, Some(credential.key)).await?;
    let urls = urls(&servers);
    let wrote: String = written.iter().map(|file| format!("wrote {file}\n")).collect();
    let text = format!(
        "{wrote}{}{name} may read metrics. Copy the files into the directory of Prometheus' configuration, and use {} as \
         that configuration, or merge it\n",
        url_lines(&urls),
        files::CONFIGURATION_FILE
    );
    Ok((text, json!({ "name": name, "key": credential.key.to_string(), "files": written, "discovery_urls": urls })))
}

async fn list(connection: &Connection) -> anyhow::Result<(String, Value)> {
    let stored = StoredClients { coordinator: connection.coordinator().await? };
    let clients = stored.read().await?.0;
    let urls = urls(&discovery_servers(&processes(connection).await?));
    let rows: Vec<Vec<String>> = clients.iter().map(|(name, key)| vec![name.clone(), key.to_string()]).collect();
    let listed = match rows.is_empty() {
        true => "no client may read metrics over TLS; `mainstay monitoring add` adds one\n".to_owned(),
        false => table::columns(&["NAME", "KEY"], &rows),
    };
    let clients: Vec<Value> =
        clients.iter().map(|(name, key)| json!({ "name": name, "key": key.to_string() })).collect();
    Ok((format!("{listed}{}", url_lines(&urls)), json!({ "clients": clients, "discovery_urls": urls })))
}

async fn remove(connection: &Connection, name: &str) -> anyhow::Result<(String, Value)> {
    let stored = StoredClients { coordinator: connection.coordinator().await? };
    let clients = stored.read().await?;
    ensure!(clients.0.contains_key(name), "there is no client {name:?}: `mainstay monitoring list` shows the names");
    stored.write(clients, name, None).await?;
    Ok((format!("revoked the key of {name}\n"), json!({ "removed": name })))
}
