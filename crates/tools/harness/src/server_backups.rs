//! A tenant's requests on backups and images of whole servers.

use std::time::Duration;

use serde_json::{Value, json};

use crate::{Client, until};

/// Allows for the root disk of an emulated guest on a busy machine, and for repeated attempts.
const ENDS_WITHIN: Duration = Duration::from_secs(300);

impl Client {
    /// Sends `createBackup` or `createImage`, and returns the id of the image.
    pub fn begin_image(&self, server: &str, action: &Value) -> String {
        let (path, body) = (format!("/compute/v2.1/servers/{server}/action"), action.to_string());
        let answer = self.send("POST", &path, &[("OpenStack-API-Version", "compute 2.45")], Some(body.as_bytes()));
        answer.expect("an answer").is(202).text("/image_id")
    }

    /// Waits until the image of a whole server is active, and returns it; `None`: it has failed, and is gone.
    pub fn await_image(&self, image: &str) -> Option<Value> {
        until(&format!("the image {image} is active or gone"), ENDS_WITHIN, || {
            let shown = self.send("GET", &format!("/image/v2/images/{image}"), &[], None)?;
            // An administrator sees a deleted image until it is collected.
            if shown.status == 404 || shown.body["os_hidden"] == json!(true) {
                return Ok(None);
            }
            if shown.body["status"] == "active" { Ok(Some(shown.body)) } else { Err(shown.body.to_string()) }
        })
    }
}
