//! Key pairs, which belong to a user regardless of the project.

use std::sync::Arc;

use api::body::{Name, Text};
use api::paging::{Page, fill};
use api::time::iso_micro;
use api::{
    Body, Caller, Dialect, Fault, Json, Microversion, One, Param, Parameters, Path, QueryParams, Repeat, Routes,
};
use auth::UserId;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use keypairs::{KeyPair, KeyType};
use serde_json::{Value, json};
use store::Record;

use crate::body_types::{Choice, OneOf};
use crate::common::{self, Call, LIMIT};
use crate::{Compute, fault};

const PAGE_ENTRIES_MAX: usize = 1000;

pub(crate) fn routes() -> Routes<Arc<Compute>> {
    Routes::new(Dialect::Nova)
        .get("/os-keypairs", list)
        .post("/os-keypairs", create, Repeat::creates_custom(KeyPair::TABLE))
        .replay("/os-keypairs", replay)
        .get("/os-keypairs/{name}", show)
        .delete("/os-keypairs/{name}", delete)
}

/// The owner of the key pairs: the caller, or since 2.10 the user that an administrator names.
fn owner(caller: &Caller, version: Microversion, requested: Option<&str>) -> Result<UserId, Fault> {
    match requested {
        Some(user) if version.at_least(2, 10) && user != caller.user_id.as_str() => {
            common::admin(caller, "os_compute_api:os-keypairs")?;
            user.parse().map_err(|_| Fault::not_found(format!("User {user} could not be found.")))
        }
        Some(_) | None => Ok(caller.user_id.clone()),
    }
}

fn shown(pair: &KeyPair, version: Microversion) -> Value {
    let mut out = json!({ "name": pair.name, "public_key": pair.public_key, "fingerprint": pair.fingerprint });
    if version.at_least(2, 2) {
        out["type"] = Value::from(pair.kind().as_str());
    }
    out
}

const USER: Param = Param::new("user_id", "The user, if it is another. For administrators. Since 2.10.");

/// The query parameters for one key pair.
struct ShowParameters;

impl Parameters for ShowParameters {
    const ALL: &'static [Param] = &[USER];
}

/// The query parameters of the key pair list. Paging exists since 2.35.
struct ListParameters;

impl Parameters for ListParameters {
    const ALL: &'static [Param] =
        &[USER, LIMIT, Param::new("marker", "The name of the last entry of the previous page.")];
}

/// `GET /os-keypairs`
async fn list(
    Call { cloud, cx, caller }: Call,
    QueryParams { pairs, .. }: QueryParams<ListParameters>,
) -> Result<Json<Value>, Fault> {
    let version = cx.microversion;
    common::check_known_params::<ListParameters>(&pairs, version, 75)?;
    let user = owner(&caller, version, common::last(&pairs, "user_id"))?;
    let page = if version.at_least(2, 35) { common::page(&pairs) } else { Page::default() };
    let limit = page.limit(PAGE_ENTRIES_MAX)?;
    let found = cloud.view.read(|reader| {
        let marker = page.marker();
        if let Some(marker) = marker.filter(|marker| keypairs::required(reader, &user, marker).is_err()) {
            return Err(common::no_marker(marker));
        }
        Ok(fill(keypairs::of_user(reader, &user, marker), limit)?)
    });
    let paged = found.await??;
    let all: Vec<_> = paged.entries.iter().map(|pair| json!({ "keypair": shown(pair, version) })).collect();
    let mut body = json!({ "keypairs": all });
    if let Some(last) = paged.entries.last().filter(|_| paged.more) {
        body["keypairs_links"] = common::next(&cx, "os-keypairs", &pairs, &last.name);
    }
    Ok(Json(body))
}

impl Choice for KeyType {
    const WORDS: &'static str = "^(ssh|x509)$";
    fn of(word: &str) -> Option<KeyType> {
        KeyType::named(word)
    }
}

api::body! {
    /// A key pair to generate or import.
    struct NewKeyPairBody in "keypair" {
        "name" => name: Name,
        /// An OpenSSH public key, or a PEM certificate. Required since 2.92; before, a pair is generated if it is
        /// omitted.
        "public_key" => public_key: Option<Text<1, 16_384>>,
        "type" => kind: Option<OneOf<KeyType>> = since(2, 2),
        /// The user that is to own it. For administrators.
        "user_id" => user: Option<Text<1, 255>> = since(2, 10),
    }
}

/// `POST /os-keypairs`
async fn create(
    Call { cloud, cx, caller }: Call,
    Body(NewKeyPairBody { name, public_key, kind, user }): Body<One<NewKeyPairBody>>,
) -> Result<Response, Fault> {
    caller.require_member_if_delegated()?;
    let version = cx.microversion;
    let kind = kind.unwrap_or(KeyType::Ssh);
    let more = version.at_least(2, 92);
    let plain = |char: char| {
        char.is_ascii_alphanumeric() || matches!(char, '-' | '_' | ' ') || (more && matches!(char, '@' | '.'))
    };
    if !name.chars().all(plain) {
        return Err(Fault::bad_request("Keypair data is invalid: Keypair name contains unsafe characters"));
    }
    let user = owner(&caller, version, user.as_deref())?;
    let owners = (&user, caller.project.as_ref().map(|scope| &scope.id));
    let (call, mut span) = cloud.open(&cx, "POST /os-keypairs", None);
    let (pair, private_key) = match public_key {
        Some(text) => {
            let imported = cloud.key_pairs.import(&call, owners, &name, kind, &text).await;
            (span.note(imported).map_err(fault::key_pair)?, None)
        }
        None if more => return Err(Fault::bad_request("'public_key' is a required property")),
        None => {
            let generated = cloud.key_pairs.generate(&call, owners, &name, kind).await;
            let generated = span.note(generated).map_err(fault::key_pair)?;
            (generated.pair, Some(generated.private_key))
        }
    };
    Ok(created_response(&pair, version, private_key))
}

/// Replays `POST /os-keypairs` for a repeated request. A generated private key was only in the lost response.
async fn replay(
    Call { cloud, cx, caller }: Call,
    Body(NewKeyPairBody { name, user, .. }): Body<One<NewKeyPairBody>>,
) -> Result<Response, Fault> {
    let version = cx.microversion;
    let user = owner(&caller, version, user.as_deref())?;
    let found = cloud.view.read(|reader| keypairs::required(reader, &user, &name)).await?;
    let (pair, _) = found.map_err(fault::key_pair)?;
    Ok(created_response(&pair, version, None))
}

fn created_response(pair: &KeyPair, version: Microversion, private_key: Option<String>) -> Response {
    let mut out = shown(pair, version);
    out["user_id"] = Value::from(pair.user.as_str());
    if let Some(key) = private_key {
        out["private_key"] = Value::from(key);
    }
    let status = if version.at_least(2, 2) { StatusCode::CREATED } else { StatusCode::OK };
    (status, Json(json!({ "keypair": out }))).into_response()
}

/// `GET /os-keypairs/{name}`
async fn show(
    Call { cloud, cx, caller }: Call,
    Path(name): Path<String>,
    QueryParams { pairs, .. }: QueryParams<ShowParameters>,
) -> Result<Json<Value>, Fault> {
    common::check_known_params::<ShowParameters>(&pairs, cx.microversion, 75)?;
    let user = owner(&caller, cx.microversion, common::last(&pairs, "user_id"))?;
    let found = cloud.view.read(|reader| keypairs::required(reader, &user, &name)).await?;
    let (pair, _) = found.map_err(fault::key_pair)?;
    let mut out = shown(&pair, cx.microversion);
    out["user_id"] = Value::from(pair.user.as_str());
    out["created_at"] = Value::from(iso_micro(pair.created));
    out["updated_at"] = Value::Null;
    out["deleted_at"] = Value::Null;
    out["deleted"] = Value::Bool(false);
    // A number for clients that expect one; it names nothing.
    out["id"] = Value::from(pair.created.as_micros() % 0x7fff_ffff);
    Ok(Json(json!({ "keypair": out })))
}

/// `DELETE /os-keypairs/{name}`
async fn delete(
    Call { cloud, cx, caller }: Call,
    Path(name): Path<String>,
    QueryParams { pairs, .. }: QueryParams<ShowParameters>,
) -> Result<StatusCode, Fault> {
    caller.require_member_if_delegated()?;
    common::check_known_params::<ShowParameters>(&pairs, cx.microversion, 75)?;
    let user = owner(&caller, cx.microversion, common::last(&pairs, "user_id"))?;
    let (call, mut span) = cloud.open(&cx, "DELETE /os-keypairs/{name}", None);
    let deleted = cloud.key_pairs.delete(&call, &user, &name, |reader, pair, txn| {
        servers::recycle::retain_key_pair(call.world(), reader, &caller, pair, txn);
    });
    span.note(deleted.await).map_err(fault::key_pair)?;
    Ok(if cx.microversion.at_least(2, 2) { StatusCode::NO_CONTENT } else { StatusCode::ACCEPTED })
}
