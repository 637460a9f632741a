//! Creating, showing and listing secrets.

use api::body::{Count, IgnoredMembers, LenientBool, OrBlank, OrNull, ParsedText, Text, TextFormat, UnsupportedMember};
use api::{Dialect, Fault, Json, QueryParams, Repeat, Routes};
use axum::response::{IntoResponse, Response};
use http::HeaderMap;
use key_manager::{
    ConsumerName, ContentType, Item, KeyManager, NewSecret, Payload, Secret, SecretAttributes, SecretType,
};
use serde_json::{Value, json};
use store::Record;

use crate::call::{self, Call, Collection, DeferredBody, SERVICE, to_fault};
use crate::list::ListQuery;
use crate::payload::{self, refuse_member};
use crate::secret_list::{self, SecretParams};
use crate::unsupported::TRANSPORT_KEYS;

pub(crate) fn routes() -> Routes<KeyManager> {
    Routes::new(Dialect::Barbican)
        .get("/v1/secrets", list)
        .post("/v1/secrets", create, Repeat::creates_custom(Secret::TABLE))
        .replay("/v1/secrets", call::replay_creation::<Secret>)
        .get("/v1/secrets/{id}", show)
        .put("/v1/secrets/{id}", payload::upload)
        .delete("/v1/secrets/{id}", call::delete::<Secret>)
        .get("/v1/secrets/{id}/payload", payload::download)
        .refusing(
            "/v1",
            &[
                ("POST /secrets", &["transport_key_needed"], TRANSPORT_KEYS),
                ("PUT /secrets/{id}", &["transport_key_id"], TRANSPORT_KEYS),
                ("GET /secrets/{id}/payload", &["transport_key_id", "trans_wrapped_session_key"], TRANSPORT_KEYS),
            ],
        )
}

struct SecretTypeName;

impl TextFormat for SecretTypeName {
    const NAME: &'static str = "secret type: symmetric, public, private, passphrase, certificate or opaque";
}

struct ContentTypeName;

impl TextFormat for ContentTypeName {
    const NAME: &'static str = "supported type: text/plain, application/octet-stream or application/pkcs8";
}

api::body! {
    /// A secret, with or without its payload.
    struct SecretBody {
        "name" => name: OrNull<Text<0, 255>>,
        "secret_type" => secret_type: OrBlank<ParsedText<SecretType, SecretTypeName>>,
        "algorithm" => algorithm: OrNull<Text<0, 255>>,
        "mode" => mode: OrNull<Text<0, 255>>,
        "bit_length" => bit_length: OrNull<Count<1, 32_767>>,
        /// An ISO 8601 time; without a zone, in UTC.
        "expiration" => expiration: OrNull<Text<0, 255>>,
        // Its length is checked later, because the schema's error would quote it.
        /// At most 64 KiB. White space at its ends is removed.
        "payload" => payload: OrNull<Text<0, { usize::MAX }>>,
        "payload_content_type" => content_type: OrBlank<ParsedText<ContentType, ContentTypeName>>,
        /// `base64`, for all types but text.
        "payload_content_encoding" => encoding: OrBlank<Text<0, 255>>,
        "transport_key_needed" => needs_transport_key: OrBlank<LenientBool>,
        "transport_key_id" => _transport_key: UnsupportedMember,
        "*" => _others: IgnoredMembers,
    }
}

impl SecretBody {
    fn decode_payload(&self) -> Result<Option<Payload>, Fault> {
        let Some(text) = &self.payload else {
            let reason = "payload must be provided when payload_content_type is specified";
            return if self.content_type.is_some() { Err(refuse_member("payload", reason)) } else { Ok(None) };
        };
        let content_type = self.content_type.ok_or_else(|| {
            let reason = "If 'payload' is supplied, 'payload_content_type' must also be supplied";
            refuse_member("payload_content_type", reason)
        })?;
        let is_text = content_type == ContentType::Text;
        let bytes = match self.encoding.as_deref().map(str::trim) {
            // Barbican trims it, and applications have come to rely on that for passwords from files.
            None if is_text => text.trim().as_bytes().to_vec(),
            Some(encoding) if !is_text && encoding.eq_ignore_ascii_case("base64") => {
                payload::decode_base64(text.as_bytes())?
            }
            None | Some(_) => {
                let reason = "payload_content_encoding must be absent for text/plain, and 'base64' for other types";
                return Err(refuse_member("payload_content_encoding", reason));
            }
        };
        Ok(Some(Payload { content_type, bytes }))
    }
}

api::body! {
    /// A resource that uses a secret.
    pub(crate) struct SecretConsumer {
        "service" => service: Text<1, 255>,
        "resource_type" => resource_type: Text<1, 255>,
        "resource_id" => resource: Text<1, 255>,
        "*" => _others: IgnoredMembers,
    }
}

impl From<SecretConsumer> for ConsumerName {
    fn from(body: SecretConsumer) -> ConsumerName {
        ConsumerName { service: body.service, resource_type: body.resource_type, resource: body.resource }
    }
}

impl Collection for Secret {
    const PLURAL: &'static str = "secrets";
    const REFERENCE: &'static str = "secret_ref";
    type ConsumerBody = SecretConsumer;

    fn encode_own(&self, _: &Call) -> Value {
        let mut object = json!({
            "secret_type": self.attributes.secret_type.name(),
            "algorithm": self.attributes.algorithm,
            "mode": self.attributes.mode,
            "bit_length": self.attributes.bit_length,
            "expiration": self.attributes.expires.map(api::time::iso_seconds),
        });
        if let Some(content_type) = self.content_type {
            object["content_types"] = json!({ "default": content_type.name() });
        }
        object
    }

    fn encode_consumer(name: &ConsumerName) -> Value {
        json!({ "service": name.service, "resource_type": name.resource_type, "resource_id": name.resource })
    }
}

fn encode_for_version(call: &Call, secret: &Secret) -> Value {
    let mut object = call.encode(secret);
    if let Some(members) = object.as_object_mut().filter(|_| !call.cx.microversion.at_least(1, 1)) {
        members.remove("consumers");
    }
    object
}

pub(crate) fn parse_expiration(text: Option<&str>) -> Result<Option<world::Wall>, Fault> {
    let reason = "Invalid date for 'expiration'. Write it as 2030-12-31 or 2030-12-31T23:59:00Z";
    let parse = |text: &str| api::time::parse(text).ok_or_else(|| refuse_member("expiration", reason));
    text.filter(|text| !text.trim().is_empty()).map(parse).transpose()
}

async fn create(call: Call, DeferredBody(body): DeferredBody<SecretBody>) -> Result<Response, Fault> {
    call.require_member()?;
    let body = body?;
    if body.needs_transport_key == Some(true) {
        return Err(Fault::not_implemented(TRANSPORT_KEYS));
    }
    let expires = parse_expiration(body.expiration.as_deref())?;
    let new = NewSecret {
        payload: body.decode_payload()?,
        name: body.name,
        attributes: SecretAttributes {
            secret_type: body.secret_type.unwrap_or_default(),
            algorithm: body.algorithm,
            mode: body.mode,
            bit_length: body.bit_length.and_then(|bits| u32::try_from(bits).ok()),
            expires,
        },
    };
    let id = call.keys.create_secret(&call.caller, &new).await.map_err(to_fault)?;
    Ok(call.respond_created::<Secret>(id))
}

/// Old clients read the payload here, by accepting its type instead of JSON.
async fn show(call: Call, headers: HeaderMap, uri: http::Uri) -> Result<Response, Fault> {
    if api::accept::best(&headers, &["application/json"]).is_some()
        || payload::negotiate(&headers, ContentType::Binary).is_none()
    {
        let secret = call.get::<Secret>(Secret::DESCRIBE).await?;
        return Ok(Json(encode_for_version(&call, &secret)).into_response());
    }
    // An access rule for the attributes must not disclose the payload.
    let path = format!("/v1/secrets/{}/payload", call.parse_id::<Secret>()?);
    if !call.caller.allows_request(SERVICE, "GET", &path) {
        let text = format!("The access rules of this token's application credential do not permit GET {path}.");
        return Err(Fault::unauthorized(text));
    }
    payload::download(call, headers, uri).await
}

async fn list(call: Call, params: QueryParams<SecretParams>) -> Result<Json<Value>, Fault> {
    let query = ListQuery(params.pairs);
    let mut all = query.load::<Secret>(&call).await?;
    secret_list::select(&query, &mut all)?;
    let page = query.cut(all, Secret::id);
    Ok(query.respond(&call.link(Secret::PLURAL), Secret::PLURAL, &page, |secret| encode_for_version(&call, secret)))
}
