//! Requests to the volume API. Each one waits until its operation has ended.

use std::time::Instant;

use http::Method;
use serde_json::{Value, json};

use crate::api::{Admin, text};
use crate::figures::real_server::Server;

/// A tenant's connection.
pub(super) struct Requests(Server);

impl Requests {
    pub(super) async fn new(admin: &mut Admin) -> anyhow::Result<Requests> {
        Server::connected_at(admin, "volume 3.60").await.map(Requests)
    }

    /// Posts to a path below the endpoint.
    pub(super) async fn post(&mut self, path: &str, body: &Value) -> anyhow::Result<Value> {
        self.0.ask(Method::POST, &format!("/volume/v3/{path}"), body).await
    }

    /// Creates a `volume`, a `snapshot` or a `backup`, and returns its id.
    pub(super) async fn create(&mut self, kind: &str, body: &Value) -> anyhow::Result<String> {
        let id = text(&self.post(&format!("{kind}s"), &json!({ kind: body })).await?, &format!("/{kind}/id"))?;
        self.0.becomes(&format!("/volume/v3/{kind}s/{id}"), &format!("/{kind}/status"), "available").await?;
        Ok(id)
    }

    pub(super) async fn snapshot(&mut self, volume: &str) -> anyhow::Result<String> {
        self.create("snapshot", &json!({ "volume_id": volume, "force": true })).await
    }

    pub(super) async fn back_up(&mut self, volume: &str, is_incremental: bool) -> anyhow::Result<String> {
        self.create("backup", &json!({ "volume_id": volume, "force": true, "incremental": is_incremental })).await
    }

    /// Restores a backup to a new volume, and returns its id. The data is written at its first attachment.
    pub(super) async fn restore(&mut self, backup: &str) -> anyhow::Result<String> {
        let restored = self.post(&format!("backups/{backup}/restore"), &json!({ "restore": {} })).await?;
        let volume = text(&restored, "/restore/volume_id")?;
        self.0.volume_is(&volume, "available").await?;
        Ok(volume)
    }

    /// Runs an action on a detached volume, and returns the response.
    pub(super) async fn act(&mut self, volume: &str, action: &Value) -> anyhow::Result<Value> {
        let response = self.post(&format!("volumes/{volume}/action"), action).await?;
        self.0.volume_is(volume, "available").await?;
        Ok(response)
    }

    /// Uploads a detached volume as a qcow2 image, and returns the image's path.
    pub(super) async fn upload(&mut self, volume: &str) -> anyhow::Result<String> {
        let upload = json!({ "os-volume_upload_image": { "image_name": "uploaded", "disk_format": "qcow2" } });
        let image = text(&self.act(volume, &upload).await?, "/os-volume_upload_image/image_id")?;
        let path = format!("/image/v2/images/{image}");
        self.0.becomes(&path, "/status", "active").await?;
        Ok(path)
    }

    /// Deletes a `volume`, a `snapshot` or a `backup`.
    pub(super) async fn delete(&mut self, kind: &str, id: &str) -> anyhow::Result<()> {
        self.0.delete(&format!("/volume/v3/{kind}s/{id}")).await
    }

    pub(super) async fn delete_image(&mut self, path: &str) -> anyhow::Result<()> {
        self.0.delete(path).await
    }
}

/// The result of `operation`, and its duration in seconds. Earlier writes are flushed first.
pub(super) async fn timed<T>(operation: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<(T, f64)> {
    rustix::fs::sync();
    let begun = Instant::now();
    Ok((operation.await?, begun.elapsed().as_secs_f64()))
}
