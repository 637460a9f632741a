//! `mainstay keys rotate secrets` and `keys drop secrets`.
//!
//! The new key is random, and reaches the homes of control hosts over RPC, never through the store. It is activated only when
//! every connected host has stored it. The others fetch it when they return.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use futures_util::future::join_all;
use names::Listing;
use pki::Role;
use proto::keys::v1 as wire;
use rpc::Target;
use secrets::Keyring;
use serde_json::json;

use super::session::{KeysService, Report, Session};
use crate::client::call_error;

/// The number of skipped secrets that are named.
const SHOWN_MAX: usize = 20;

/// The processes that use secrets.
struct Holders {
    connected: Vec<Target>,
    /// As ROLE/NAME.
    offline: Vec<String>,
}

impl Holders {
    async fn find(session: &Session) -> anyhow::Result<Holders> {
        let mut listed = crate::names::list(&session.connection, None).await?;
        listed.retain(|listing| listing.roles.contains(&Role::Api) || listing.roles.contains(&Role::Coordinator));
        let (connected, offline): (Vec<_>, Vec<_>) = listed.into_iter().partition(Listing::takes_calls);
        Ok(Holders {
            connected: connected.iter().filter_map(Listing::target).collect(),
            offline: offline.iter().map(|listing| listing.identity.to_string()).collect(),
        })
    }

    /// Stores `added` in this home and in those of the connected processes. Returns the ids of all their keys.
    async fn add(&self, session: &Session, added: Keyring) -> anyhow::Result<BTreeSet<String>> {
        let request = wire::AddSecretsKeyRequest { keyring: added.to_text() };
        let mut held = BTreeSet::from_iter(session.home.update_secrets_keys(&session.world, added, &[])?);
        let add = async |target| session.process(target).add_secrets_key(request.clone()).await;
        let mut errors = Vec::new();
        for (target, result) in self.connected.iter().zip(join_all(self.connected.iter().map(add)).await) {
            match result {
                Ok(response) => held.extend(response.into_inner().held),
                Err(status) => errors.push(format!("{target}: {}", call_error(target, status))),
            }
        }
        ensure!(
            errors.is_empty(),
            "the secrets keys in use are unchanged. Repair or stop these processes, and run the command again:\n  {}",
            errors.join("\n  ")
        );
        Ok(held)
    }

    fn offline_text(&self, consequence: &str) -> String {
        self.offline
            .iter()
            .map(|process| [process, " is not connected; unless it was removed, it ", consequence, "\n"].concat())
            .collect()
    }
}

pub(super) async fn rotate(session: &Session) -> anyhow::Result<Report> {
    let api = session.keys_service(Role::Api).await?;
    let (holders, (id, added)) = (Holders::find(session).await?, Keyring::generate(&session.world));
    holders.add(session, added).await?;
    api.response(api.client().activate_secrets_key(wire::ActivateSecretsKeyRequest { id: id.clone() }).await)?;
    let incomplete =
        || format!("the key {id} is active, but some secrets still have an old one: run the command again");
    let (reencrypted, problems) = reencrypt(&api).await.with_context(incomplete)?;
    let text = format!(
        "the secrets key {id} is active; secrets encrypted with it again: {reencrypted}\n{}\
         take a backup now: earlier backups lack this key\n\
         old keys are retained for old backups, until `mainstay keys drop secrets`\n",
        holders.offline_text("fetches the key when it returns")
    );
    Ok(Report { text, json: json!({ "id": id, "reencrypted": reencrypted, "offline": holders.offline }), problems })
}

pub(super) async fn drop_old(session: &Session) -> anyhow::Result<Report> {
    let api = session.keys_service(Role::Api).await?;
    let holders = Holders::find(session).await?;
    let held = holders.add(session, Keyring::default()).await?.into_iter().collect();
    let (_, mut problems) = reencrypt(&api).await?;
    let dropped = api.response(api.client().drop_secrets_keys(wire::DropSecretsKeysRequest { held }).await)?.dropped;
    session.home.update_secrets_keys(&session.world, Keyring::default(), &dropped)?;
    let sync = async |target| session.process(target).sync_secrets_keys(wire::SyncSecretsKeysRequest {}).await;
    for (target, result) in holders.connected.iter().zip(join_all(holders.connected.iter().map(sync)).await) {
        let unconfirmed = |status| format!("{target} may still have the old keys: {}", call_error(target, status));
        problems.extend(result.err().map(unconfirmed));
    }
    let names = if dropped.is_empty() { "none".to_owned() } else { dropped.join(", ") };
    let text = format!("secrets keys dropped: {names}\n{}", holders.offline_text("deletes them when it returns"));
    Ok(Report { text, json: json!({ "dropped": dropped, "offline": holders.offline }), problems })
}

/// Re-encrypts all secrets that have an old key. Returns their number, and a description of those that were skipped.
async fn reencrypt(api: &KeysService) -> anyhow::Result<(u32, Vec<String>)> {
    let mut total = 0;
    loop {
        // A copy of a volume may appear behind the cursor, so a pass that has changed something is followed by another.
        let (before, mut cursor, mut skipped) = (total, String::new(), Vec::new());
        loop {
            let batch = api.response(api.client().reencrypt_secrets(wire::ReencryptSecretsRequest { cursor }).await)?;
            total += batch.reencrypted;
            skipped.extend(batch.skipped);
            cursor = batch.cursor;
            if cursor.is_empty() {
                break;
            }
        }
        if total == before {
            let heading = format!(
                "{} secrets cannot be decrypted, and keep their old key: restore that key, or delete their resources",
                skipped.len()
            );
            let heading = (!skipped.is_empty()).then_some(heading);
            return Ok((total, heading.into_iter().chain(skipped.into_iter().take(SHOWN_MAX)).collect()));
        }
    }
}
