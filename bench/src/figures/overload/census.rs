//! The servers of all projects after a run: when each became ACTIVE, and on which node.
//!
//! Goodput is computed from these times, so the cell is not polled while it is measured.

use std::time::{Duration, Instant, SystemTime};

use anyhow::bail;
use serde::Deserialize;
use time::PrimitiveDateTime;
use time::format_description::well_known::Iso8601;

use crate::api::Admin;

const BUILT_WITHIN: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(100);

/// A server in the administrator's list.
#[derive(Debug, Deserialize)]
pub struct Server {
    pub id: String,
    #[serde(rename = "tenant_id")]
    pub project: String,
    #[serde(rename = "OS-EXT-SRV-ATTR:host")]
    pub node: Option<String>,
    pub status: String,
    /// When it became ACTIVE.
    #[serde(rename = "OS-SRV-USG:launched_at", deserialize_with = "utc")]
    pub launched: Option<SystemTime>,
}

fn utc<'de, D: serde::Deserializer<'de>>(input: D) -> Result<Option<SystemTime>, D::Error> {
    let Some(text) = Option::<String>::deserialize(input)? else { return Ok(None) };
    let parsed = PrimitiveDateTime::parse(&text, &Iso8601::DEFAULT).map_err(serde::de::Error::custom)?;
    Ok(Some(parsed.assume_utc().into()))
}

/// Waits until no project has a server in BUILD.
pub async fn built(admin: &mut Admin) -> anyhow::Result<()> {
    let begun = Instant::now();
    loop {
        let building = admin.get("/compute/v2.1/servers?all_tenants=1&status=BUILD&limit=1").await?;
        if building["servers"][0].is_null() {
            return Ok(());
        }
        if begun.elapsed() > BUILT_WITHIN {
            bail!("servers are still in BUILD {} s after the load", BUILT_WITHIN.as_secs());
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Lists all servers.
pub async fn servers(admin: &Admin) -> anyhow::Result<Vec<Server>> {
    #[derive(Deserialize)]
    struct Page {
        servers: Vec<Server>,
    }
    let mut connection = admin.connect().await?;
    let mut all: Vec<Server> = Vec::new();
    loop {
        let marker = all.last().map(|server| format!("&marker={}", server.id)).unwrap_or_default();
        let path = format!("/compute/v2.1/servers/detail?all_tenants=1&limit=1000{marker}");
        let page: Page = serde_json::from_slice(&connection.get(&path).await?.is(200)?.body)?;
        if page.servers.is_empty() {
            return Ok(all);
        }
        all.extend(page.servers);
    }
}
