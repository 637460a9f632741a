//! The commands of the client's plugin for the key manager.

use serde_json::json;

use super::output::{no_row, text};
use super::walk::Walk;

pub(super) fn walk(walk: &mut Walk<'_>) -> anyhow::Result<()> {
    let os = &mut walk.os;
    let secret =
        text(&os.json("secret store --name database --payload hunter2 --expiration 2999-01-01")?, "/Secret href")?;
    os.shows(&format!("secret get --payload {secret}"), &json!({ "Payload": "hunter2" }))?;
    os.lists("secret list --name database --algorithm aes", &json!({ "Secret href": secret, "Status": "ACTIVE" }))?;
    os.refused(&format!("secret update {secret} other"), "already has data")?;
    let key = text(&os.json("secret store --name key --secret-type private")?, "/Secret href")?;
    os.done(&format!("secret update {key} later"))?;

    let entries = format!("--secret certificate={secret} --secret private_key={key}");
    // The plugin cannot print a certificate container as JSON. The first line is its URL.
    let created = os.stdout(&format!("secret container create --type certificate {entries} -f value"))?;
    let container = created.lines().next().unwrap_or_default();
    let shown = os.stdout(&format!("secret container get {container} -f value"))?;
    anyhow::ensure!(shown.contains(&key), "the container lacks its key: {shown}");
    let acl = json!({ "Users": ["anna"], "Project Access": false });
    os.lists(&format!("acl user add --user anna --no-project-access {container}"), &acl)?;
    os.done(&format!("acl delete {container}"))?;
    os.done(&format!("secret container delete {container}"))?;

    let consumer = format!("--service-type-name image --resource-type image --resource-id 1 {secret}");
    os.done(&format!("secret consumer create {consumer}"))?;
    os.refused(&format!("secret delete {secret}"), "consumers")?;
    os.done(&format!("secret consumer delete {consumer}"))?;
    let order = os.json("secret order create --algorithm aes --bit-length 256 key")?;
    let order = order["Order href"].as_str().unwrap_or_default();
    let generated = os.json(&format!("secret order get {order}"))?;
    os.done(&format!("secret delete {}", generated["Secret href"].as_str().unwrap_or_default()))?;
    os.done(&format!("secret order delete {order}"))?;
    os.done(&format!("secret delete {secret}"))?;
    os.done(&format!("secret delete {key}"))?;
    no_row(&os.json("secret list")?, &json!({ "Status": "ACTIVE" }))
}
