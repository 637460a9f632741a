//! Request bodies. As in Neutron, values are [converted](convert) before they are validated, and some attributes have
//! their own [errors](refusal). Handlers use this extractor instead of [`api::Body`].

mod convert;
mod refusal;

use api::body::BodyType;
use api::describe::{Description, Input};
use api::{Fault, Json, Microversion};
use axum::extract::{FromRequest, Request};
use serde_json::Value;

pub(crate) use self::convert::{parse_integer, parse_mac};

/// The API has no microversions.
const VERSION: Microversion = Microversion(2, 0);

/// Distinguishes read-only attributes from unknown ones. It is a trait because the resources depend on this module.
pub(crate) trait AttributeCatalog {
    /// Whether responses have this attribute for a resource, which is given by its singular or plural name.
    fn has_attribute(&self, resource: &str, attribute: &str) -> bool;
}

/// A converted and validated request body.
pub(crate) struct Body<K: BodyType>(pub(crate) K::Out);

impl<K: BodyType, S: AttributeCatalog + Sync> FromRequest<S> for Body<K> {
    type Rejection = Fault;
    async fn from_request(request: Request, state: &S) -> Result<Body<K>, Fault> {
        let method = request.method().clone();
        let Json(mut value) = Json::<Value>::from_request(request, state).await?;
        convert::convert_body(&mut value, &K::SCHEMA);
        api::schema::check(&value, &K::SCHEMA, VERSION).map_err(|error| refusal::refuse(&error, &method, state))?;
        K::read(value).map(Body).ok_or_else(|| Fault::internal("a body passed validation but cannot be parsed"))
    }
}

impl<K: BodyType> Input for Body<K> {
    fn describe(route: &mut Description) {
        <api::Body<K> as Input>::describe(route);
    }
}
