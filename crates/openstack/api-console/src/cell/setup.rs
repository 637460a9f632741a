//! The checklist of a new cell. Each item is derived from the records, so it is also ticked by a command.

use std::sync::Arc;

use axum::extract::State;
use axum::routing::{get, put};
use axum::{Json, Router};
use backup_schedule::protection::Protection;
use config::{ConfigLocation, Scope, keys};
use identity::record::{DomainConfig, IdentityProvider, OperatorRole, Project};
use images::{Image, ImageList, Part, SortOrder, Visibility};
use members::host::{Host, HostState};
use networks::Network;
use proto::operator::v1::SetConfigRequest;
use proto::operator::v1::operator_service_client::OperatorServiceClient;
use serde::{Deserialize, Serialize};
use store::{Reader, Record};

use super::{Cell, JsonResult, RPC_TIMEOUT, call_as_operator};
use crate::Console;
use crate::error::ConsoleError;
use crate::visitor::{FullOperator, Operator, confirm_rights};

/// The fewest control hosts whose API survives the loss of one.
const CONTROL_HOSTS_MIN: usize = 3;
const MANAGED_POOL: &str = "replicated";
/// Every new cell has these.
const SEEDED_IMAGE: &str = "tiny";
const SEEDED_PROJECTS: [&str; 2] = ["admin", "service"];

pub(super) fn routes() -> Router<Arc<Console>> {
    Router::new().route("/setup", get(show)).route("/webhook", put(set_webhook))
}

#[derive(Serialize)]
struct Checklist {
    /// Zero: the cell does not run from the package.
    control_hosts: usize,
    /// Whether `mainstay storage setup` has made its pool available.
    has_managed_pool: bool,
    /// The names of the items that are complete.
    done: Vec<&'static str>,
}

fn has_any<R: Record>(reader: &Reader<'_>, test: impl Fn(&R) -> bool) -> bool {
    reader.all::<R>().flatten().any(|(record, _)| test(&record))
}

fn has_public_image(reader: &Reader<'_>) -> bool {
    let public = ImageList { parts: vec![Part::All(Visibility::Public)], hidden: false, name: None };
    let is_added = |image: Image| image.content().is_some() && image.name.as_deref() != Some(SEEDED_IMAGE);
    public.in_order(reader, SortOrder::default(), None).any(is_added)
}

fn read_checklist(reader: &Reader<'_>) -> Checklist {
    let hosts = reader.all::<Host>().flatten();
    let control_hosts = hosts.filter(|(host, _)| host.state == HostState::Joined && host.control.is_some()).count();
    let has_logins = has_any::<OperatorRole>(reader, |_| true)
        || has_any::<IdentityProvider>(reader, |_| true)
        || has_any::<DomainConfig>(reader, DomainConfig::is_active);
    let items = [
        ("hosts", control_hosts >= CONTROL_HOSTS_MIN),
        ("lan", has_any::<Network>(reader, |network| network.provider.is_some())),
        ("storage", config::pools::root_disk_pool(reader).is_some()),
        ("backups", matches!(Protection::read(reader), Ok(Some(_)))),
        ("image", has_public_image(reader)),
        ("project", has_any::<Project>(reader, |project| !SEEDED_PROJECTS.contains(&project.name.as_str()))),
        ("logins", has_logins),
        ("alerts", !config::source::value_at(reader, &keys::WEBHOOK, &ConfigLocation::default()).is_empty()),
    ];
    Checklist {
        control_hosts,
        has_managed_pool: control_hosts > 0 && config::pools::known(reader).contains(MANAGED_POOL),
        done: items.into_iter().filter_map(|(name, is_done)| is_done.then_some(name)).collect(),
    }
}

async fn show(State(console): Cell, _: Operator) -> JsonResult<Checklist> {
    console.servers.view().peek_or_fetch(read_checklist).await.map(Json).map_err(ConsoleError::unavailable)
}

#[derive(Deserialize)]
struct Webhook {
    url: String,
}

/// `mainstay config set status.webhook URL`
async fn set_webhook(State(console): Cell, _: FullOperator, Json(webhook): Json<Webhook>) -> JsonResult<()> {
    confirm_rights(&console).await?;
    let key = keys::WEBHOOK.spec().name.to_owned();
    let request = SetConfigRequest { key, scope: Scope::Cell.to_string(), value: webhook.url };
    let set = async |channel| OperatorServiceClient::new(channel).set_config(request).await;
    call_as_operator(&console, &console.coordinator, RPC_TIMEOUT, set).await?;
    Ok(Json(()))
}
