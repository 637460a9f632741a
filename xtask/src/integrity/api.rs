//! The administrator's requests. Unlike the harness's, they return errors, because operations fail under faults.

use std::path::PathBuf;
use std::sync::RwLock;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use harness::{Answer, Cell, Client};
use serde_json::{Value, json};

/// An operation that takes longer counts as stuck.
const SETTLES_WITHIN: Duration = Duration::from_secs(300);
/// Polling takes CPU time from the guests.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A resource can show its final status while the last steps of its operation still exclude the next one.
const CONFLICT_RETRIES: usize = 100;

/// The cell has refused a request, which therefore had no effect.
#[derive(Debug)]
pub(super) struct Refusal(pub(super) String);

impl std::fmt::Display for Refusal {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.0)
    }
}

/// Polls until `observe` succeeds.
pub(super) fn wait_for<T>(description: &str, mut observe: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let attempt = || observe().map_err(|error| format!("{error:#}")).inspect_err(|_| harness::pause(POLL_INTERVAL));
    Ok(harness::poll(description, SETTLES_WITHIN, attempt)?)
}

/// The string at a JSON pointer.
pub(super) fn read_text(body: &Value, pointer: &str) -> anyhow::Result<String> {
    body.pointer(pointer).and_then(Value::as_str).map(str::to_owned).with_context(|| format!("no {pointer} in {body}"))
}

pub(super) struct Api {
    client: RwLock<Client>,
    url: String,
    home: PathBuf,
    pub(super) project: String,
}

impl Api {
    pub(super) fn log_in(cell: &Cell) -> Api {
        let client = cell.admin();
        Api { project: client.project.clone(), client: RwLock::new(client), url: cell.url(), home: cell.home() }
    }

    fn send(&self, method: &str, path: &str, body: Option<&Value>) -> anyhow::Result<Answer> {
        let version = if path.starts_with("/volume") { "volume 3.68" } else { "compute 2.91" };
        let headers = [("OpenStack-API-Version", version)];
        let body = body.map(|body| body.to_string().into_bytes());
        let mut retries = 0..CONFLICT_RETRIES;
        loop {
            let client = self.client.read().expect("a login succeeds").clone();
            let answer = client.send(method, path, &headers, body.as_deref()).map_err(anyhow::Error::msg)?;
            match answer.status {
                _ if retries.next().is_none() => return Ok(answer),
                // A long run outlasts its token.
                401 => *self.client.write().expect("a login succeeds") = Client::admin(&self.url, &self.home),
                // The abort of a migration that has ended stays a conflict.
                409 if path.contains("/migrations/") => return Ok(answer),
                409 | 429 | 503 => harness::pause(POLL_INTERVAL),
                _ => return Ok(answer),
            }
        }
    }

    pub(super) fn request(&self, method: &str, path: &str, body: Option<&Value>) -> anyhow::Result<Value> {
        let Answer { status, body, .. } = self.send(method, path, body)?;
        match status {
            200..300 => Ok(body),
            400 | 404 | 409 => bail!(Refusal(format!("{method} {path}: {body}"))),
            _ => bail!("{method} {path}: {status} {body}"),
        }
    }

    pub(super) fn get(&self, path: &str) -> anyhow::Result<Value> {
        self.request("GET", path, None)
    }

    pub(super) fn post(&self, path: &str, body: Value) -> anyhow::Result<Value> {
        self.request("POST", path, Some(&body))
    }

    /// Waits until a `volume`, `snapshot` or `backup` has no operation, and returns it.
    pub(super) fn settle(&self, kind: &str, id: &str) -> anyhow::Result<Value> {
        wait_for(&format!("the operation on {kind} {id} ends"), || {
            let resource = self.get(&format!("/volume/v3/{kind}s/{id}"))?[kind].take();
            let status = read_text(&resource, "/status")?;
            ensure!(status == "available" || status == "in-use" || status.starts_with("error"), status);
            Ok(resource)
        })
    }

    /// The same, and fails unless it then has this status.
    pub(super) fn expect_status(&self, kind: &str, id: &str, status: &str) -> anyhow::Result<Value> {
        let resource = self.settle(kind, id)?;
        ensure!(
            resource["status"] == status,
            "{kind} {id} is {}, not {status}: {}",
            resource["status"],
            self.explain(id)?
        );
        Ok(resource)
    }

    /// The newest message about a failed operation on a resource.
    pub(super) fn explain(&self, id: &str) -> anyhow::Result<Value> {
        Ok(self.get(&format!("/volume/v3/messages?resource_uuid={id}"))?["messages"][0]["user_message"].clone())
    }

    /// Creates a `volume`, `snapshot` or `backup`, and returns its id once it is available.
    pub(super) fn create(&self, kind: &str, fields: Value) -> anyhow::Result<String> {
        let id = read_text(&self.post(&format!("/volume/v3/{kind}s"), json!({ kind: fields }))?[kind], "/id")?;
        self.expect_status(kind, &id, "available")?;
        Ok(id)
    }

    /// Deletes one, and waits until it is gone.
    pub(super) fn delete(&self, kind: &str, id: &str) -> anyhow::Result<()> {
        self.delete_at(&format!("/volume/v3/{kind}s/{id}"))
    }

    /// The same for any resource.
    pub(super) fn delete_at(&self, path: &str) -> anyhow::Result<()> {
        self.request("DELETE", path, None)?;
        wait_for(&format!("{path} is deleted"), || {
            let answer = self.send("GET", path, None)?;
            ensure!(answer.status == 404, answer.body);
            Ok(())
        })
    }

    /// Performs a volume action, and returns the volume after its success or failure.
    pub(super) fn change_volume(&self, id: &str, action: Value) -> anyhow::Result<Value> {
        self.post(&format!("/volume/v3/volumes/{id}/action"), action)?;
        self.settle("volume", id)
    }
}
