//! The extractor for the arguments that most handlers share.

use std::sync::Arc;

use api::describe::{Description, Input};
use api::{Caller, Fault, RequestCx};
use axum::extract::FromRequestParts;
use http::request::Parts;
use identity::Identity;

/// An authenticated request. Extraction fails without a valid token, even if the handler ignores the caller.
pub(crate) struct Call {
    pub(crate) caller: Caller,
    pub(crate) cx: RequestCx,
    pub(crate) cloud: Arc<Identity>,
}

impl FromRequestParts<Arc<Identity>> for Call {
    type Rejection = Fault;
    async fn from_request_parts(parts: &mut Parts, cloud: &Arc<Identity>) -> Result<Call, Fault> {
        let caller = Caller::from_request_parts(parts, cloud).await?;
        Ok(Call { caller, cx: RequestCx::from_request_parts(parts, cloud).await?, cloud: Arc::clone(cloud) })
    }
}

impl Input for Call {
    fn describe(route: &mut Description) {
        <Caller as Input>::describe(route);
    }
}
