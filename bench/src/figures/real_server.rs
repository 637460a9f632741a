//! A server with a real guest, and its tenant's volume requests.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use base64::Engine;
use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::api::{Admin, text};
use crate::cell::Cell;
use crate::http_client::Connection;

pub(super) const PAUSE: Duration = Duration::from_millis(5);
pub(super) const OUTPUT_WITHIN: Duration = Duration::from_secs(1200);

/// Sleeps between two polls, for at most half a percent of a long wait: polling takes CPU time from the cell.
async fn pause_since(begun: Instant) {
    tokio::time::sleep(PAUSE.max(begun.elapsed() / 200)).await;
}

/// A server, as its tenant sees it.
pub(super) struct Server {
    connection: Connection,
    pub(super) id: String,
}

impl Server {
    /// Creates a server with the named flavor on `host`, with `script` as user data.
    pub(super) async fn start(admin: &mut Admin, location: (&str, &str), script: &str) -> anyhow::Result<Server> {
        Server::start_in(admin, location, &json!("none"), script).await
    }

    /// The same with these networks.
    pub(super) async fn start_in(
        admin: &mut Admin,
        (host, flavor): (&str, &str),
        networks: &Value,
        script: &str,
    ) -> anyhow::Result<Server> {
        let mut body: Value = serde_json::from_slice(&admin.server_in(networks, "default"))?;
        body["server"]["config_drive"] = json!(true);
        body["server"]["flavorRef"] = json!(admin.flavor(flavor).await?);
        body["server"]["availability_zone"] = json!(format!("nova:{host}"));
        body["server"]["user_data"] = json!(base64::engine::general_purpose::STANDARD.encode(script));
        let mut server = Server::connected(admin).await?;
        server.id = text(&server.ask(Method::POST, "/compute/v2.1/servers", &body).await?, "/server/id")?;
        let path = format!("/compute/v2.1/servers/{}", server.id);
        server.becomes(&path, "/server/status", "ACTIVE").await?;
        Ok(server)
    }

    /// A handle without a server; the caller sets its id.
    pub(super) async fn connected(admin: &mut Admin) -> anyhow::Result<Server> {
        Server::connected_at(admin, "compute 2.67").await
    }

    /// The same with this service's microversion.
    pub(super) async fn connected_at(admin: &mut Admin, version: &'static str) -> anyhow::Result<Server> {
        let mut connection = admin.connect().await?;
        connection.set_header("openstack-api-version", http::HeaderValue::from_static(version));
        Ok(Server { connection, id: String::new() })
    }

    /// Its base image and its config drive on `host` of this cell.
    pub(super) fn files(&self, cell: &Cell, host: &str) -> anyhow::Result<(PathBuf, PathBuf)> {
        let agent = cell.home().join("agents").join(host);
        let images = std::fs::read_dir(agent.join("images"))?.filter_map(Result::ok).map(|entry| entry.path());
        let system = images.into_iter().find(|path| path.extension().is_none()).context("the image is in the cache")?;
        Ok((system, agent.join("guests").join(&self.id).join("config.iso")))
    }

    pub(super) async fn volume_is(&mut self, volume: &str, status: &str) -> anyhow::Result<()> {
        self.becomes(&format!("/volume/v3/volumes/{volume}"), "/volume/status", status).await
    }

    /// Sends a request that must succeed, and returns the body.
    pub(super) async fn ask(&mut self, method: Method, path: &str, body: &Value) -> anyhow::Result<Value> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let answer = self.connection.ask(method, path, body.into()).await?;
        if !answer.status.is_success() {
            bail!("{path}: {} {}", answer.status, String::from_utf8_lossy(&answer.body));
        }
        Ok(answer.json().unwrap_or_default())
    }

    pub(super) async fn console_log(&mut self) -> anyhow::Result<String> {
        let path = format!("/compute/v2.1/servers/{}/action", self.id);
        text(&self.ask(Method::POST, &path, &json!({ "os-getConsoleOutput": {} })).await?, "/output")
    }

    pub(super) async fn wait_for_output(&mut self, expected: &str) -> anyhow::Result<String> {
        let begun = Instant::now();
        while begun.elapsed() < OUTPUT_WITHIN {
            let output = self.console_log().await?;
            if output.contains(expected) {
                return Ok(output);
            }
            pause_since(begun).await;
        }
        bail!("the guest never printed `{expected}`: {}", self.console_log().await?)
    }

    pub(super) async fn becomes(&mut self, path: &str, pointer: &str, status: &str) -> anyhow::Result<()> {
        let begun = Instant::now();
        loop {
            let shown = self.ask(Method::GET, path, &Value::Null).await?;
            if shown.pointer(pointer) == Some(&json!(status)) {
                return Ok(());
            }
            if begun.elapsed() > OUTPUT_WITHIN || shown.pointer(pointer) == Some(&json!("error")) {
                bail!("it is not {status}: {shown}");
            }
            pause_since(begun).await;
        }
    }

    /// Deletes a resource, and waits until it is gone.
    pub(super) async fn delete(&mut self, path: &str) -> anyhow::Result<()> {
        let begun = Instant::now();
        self.ask(Method::DELETE, path, &Value::Null).await?;
        while self.connection.get(path).await?.status != StatusCode::NOT_FOUND {
            if begun.elapsed() > OUTPUT_WITHIN {
                bail!("{path} is not deleted");
            }
            pause_since(begun).await;
        }
        Ok(())
    }

    pub(super) async fn attach(&mut self, volume: &str) -> anyhow::Result<()> {
        let path = format!("/compute/v2.1/servers/{}/os-volume_attachments", self.id);
        self.ask(Method::POST, &path, &json!({ "volumeAttachment": { "volumeId": volume } })).await.map(drop)
    }

    pub(super) async fn detach(&mut self, volume: &str) -> anyhow::Result<()> {
        let path = format!("/compute/v2.1/servers/{}/os-volume_attachments/{volume}", self.id);
        self.ask(Method::DELETE, &path, &Value::Null).await.map(drop)
    }
}
