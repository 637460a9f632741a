//! The parts that all handlers share: the request's context, references, and the statuses of errors.

use std::convert::Infallible;
use std::fmt::Display;

use api::body::BodyType;
use api::describe::{Description, Input};
use api::time::iso_seconds;
use api::{Body, Caller, Fault, Json, Path, ReplayInfo, RequestCx};
use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::LOCATION;
use http::request::Parts;
use key_manager::{Access, ConsumerName, Error, Item, KeyManager};
use serde_json::{Value, json};

/// The type of the service in the catalog.
pub(crate) const SERVICE: &str = "key-manager";
/// Its path.
pub(crate) const ROOT: &str = "/key-manager";

/// The wire form of secrets or of containers.
pub(crate) trait Collection: Item {
    /// The name in paths and lists.
    const PLURAL: &'static str;
    /// The member that has an item's URL.
    const REFERENCE: &'static str;
    /// The body that names a consumer.
    type ConsumerBody: BodyType<Out: Into<ConsumerName> + Send> + 'static;

    /// The members that the other collection lacks.
    fn encode_own(&self, call: &Call) -> Value;

    fn encode_consumer(name: &ConsumerName) -> Value;
}

/// An authenticated request.
pub(crate) struct Call {
    pub(crate) keys: KeyManager,
    pub(crate) caller: Caller,
    pub(crate) cx: RequestCx,
    params: Vec<String>,
}

impl FromRequestParts<KeyManager> for Call {
    type Rejection = Fault;

    async fn from_request_parts(parts: &mut Parts, keys: &KeyManager) -> Result<Call, Fault> {
        Ok(Call {
            keys: keys.clone(),
            caller: Caller::from_request_parts(parts, keys).await?,
            cx: RequestCx::from_request_parts(parts, keys).await?,
            params: Path::<Vec<String>>::from_request_parts(parts, keys).await?.0,
        })
    }
}

impl Input for Call {
    fn describe(route: &mut Description) {
        Caller::describe(route);
    }
}

/// A body whose error the handler returns after it has checked the caller's rights: Barbican's 403 and 404 precede its
/// 400. The key manager checks the rights again in its commit.
pub(crate) struct DeferredBody<K: BodyType>(pub(crate) Result<K::Out, Fault>);

impl<K: BodyType> FromRequest<KeyManager> for DeferredBody<K> {
    type Rejection = Infallible;

    async fn from_request(request: Request, keys: &KeyManager) -> Result<DeferredBody<K>, Infallible> {
        Ok(DeferredBody(Body::<K>::from_request(request, keys).await.map(|body| body.0)))
    }
}

impl<K: BodyType> Input for DeferredBody<K> {
    fn describe(route: &mut Description) {
        Body::<K>::describe(route);
    }
}

impl Call {
    /// The path's parameter at this position.
    pub(crate) fn param(&self, position: usize) -> &str {
        self.params.get(position).map_or("", String::as_str)
    }

    pub(crate) fn parse_id<C: Collection>(&self) -> Result<C::Id, Fault> {
        self.param(0).parse().map_err(|_| {
            let noun = C::PLURAL.trim_end_matches('s');
            Fault::not_found(format!("Not Found. Provided {noun} id is invalid. Use the UUID at the end of its URL."))
        })
    }

    pub(crate) fn require_member(&self) -> Result<(), Fault> {
        key_manager::require_member(&self.caller).map(drop).map_err(to_fault)
    }

    /// The item that the path names.
    pub(crate) async fn get<C: Collection>(&self, access: Access) -> Result<C, Fault> {
        self.keys.get::<C>(&self.caller, self.parse_id::<C>()?, access).await.map_err(to_fault)
    }

    /// The URL of a path below the version.
    pub(crate) fn link(&self, path: &str) -> String {
        format!("{}{ROOT}/v1/{path}", self.cx.platform.public_url)
    }

    pub(crate) fn link_to<C: Collection>(&self, id: impl Display) -> String {
        self.link(&format!("{}/{id}", C::PLURAL))
    }

    /// Add no members: python-barbicanclient passes those of a secret to a constructor, which refuses unknown ones.
    pub(crate) fn encode<C: Collection>(&self, item: &C) -> Value {
        let header = item.header();
        let mut object = item.encode_own(self);
        object[C::REFERENCE] = json!(self.link_to::<C>(item.id()));
        object["name"] = json!(header.name);
        object["status"] = json!("ACTIVE");
        object["creator_id"] = json!(header.creator.as_str());
        object["created"] = json!(iso_seconds(header.created));
        object["updated"] = json!(iso_seconds(header.updated));
        object["consumers"] = header.consumers.iter().map(|consumer| C::encode_consumer(&consumer.name)).collect();
        object
    }

    pub(crate) fn respond_created<C: Collection>(&self, id: impl Display) -> Response {
        let url = self.link_to::<C>(id);
        let body = json!({ (C::REFERENCE): url });
        (StatusCode::CREATED, [(LOCATION, url)], Json(body)).into_response()
    }
}

pub(crate) async fn show<C: Collection>(call: Call) -> Result<Json<Value>, Fault> {
    Ok(Json(call.encode(&call.get::<C>(C::DESCRIBE).await?)))
}

pub(crate) async fn delete<C: Collection>(call: Call) -> Result<StatusCode, Fault> {
    call.keys.delete::<C>(&call.caller, call.parse_id::<C>()?).await.map_err(to_fault)?;
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) async fn replay_creation<C: Collection>(call: Call, info: ReplayInfo) -> Result<Response, Fault> {
    let id = info.ids().next().ok_or_else(|| Fault::internal("a completed creation names no record"))?;
    Ok(call.respond_created::<C>(id))
}

pub(crate) fn to_fault(error: Error) -> Fault {
    let text = error.to_string();
    match error {
        Error::NotFound(_) | Error::NoPayload(_) | Error::PartNotFound(_) => Fault::not_found(text),
        Error::Forbidden { .. } => Fault::forbidden(text),
        Error::Invalid { .. } => Fault::bad_request(text),
        Error::Conflict(_) => Fault::conflict(text),
        Error::TooLarge { .. } => Fault::too_large(text),
        Error::OverQuota { .. } => Fault::over_quota(text),
        Error::Busy => Fault::unavailable(text),
        Error::Vault(error) => {
            tracing::error!(%error, "the payload of a secret cannot be encrypted or decrypted");
            Fault::unavailable("The payloads of secrets are unavailable at the moment. Try again, or ask the operator.")
        }
        Error::Store(error) => error.into(),
        Error::Damaged(error) => error.into(),
    }
}
