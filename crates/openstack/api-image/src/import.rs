//! Image import, from staged data or by web download.

use api::body::{Flag, IgnoredMembers, OrEmpty, OrNull, Text};
use api::{Body, Caller, Fault, Json, Param, Parameters, Path, QueryParams, RequestCx};
use http::{HeaderMap, StatusCode};
use images::{Images, Project, Requester, Source};
use serde_json::{Value, json};

use crate::{Call, fault, stores, viewer};

/// Staged data is imported.
pub(crate) const DIRECT: &str = "glance-direct";
/// Data is fetched from the web.
pub(crate) const WEB: &str = "web-download";
const STORE_HEADER: &str = "X-Image-Meta-Store";

/// The available import methods.
pub(crate) fn methods(images: &Images) -> Vec<&'static str> {
    if images.has_web() { vec![DIRECT, WEB] } else { vec![DIRECT] }
}

/// `GET /v2/info/import`.
pub(crate) async fn discover(Call { cloud: images, .. }: Call) -> Json<Value> {
    let methods = methods(&images);
    Json(json!({
        "import-methods": { "description": "Import methods available.", "type": "array", "value": methods }
    }))
}

api::body! {
    /// An import request.
    pub(crate) struct Import {
        "method" => method: Method,
        /// Target stores. The only store is `default`.
        "stores" => stores: OrEmpty<Text<1, 255>>,
        /// Equivalent to omitting `stores`.
        "all_stores" => all_stores: OrNull<Flag>,
        /// Has no effect, as there is only one store.
        "all_stores_must_succeed" => _must: OrNull<Flag>,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// An import method.
    pub(crate) struct Method {
        /// `glance-direct`: staged data. `web-download`: the cloud fetches the data itself.
        "name" => name: Text<1, 255>,
        /// The http or https URL to download. It must be public, or allowed by the operator.
        "uri" => uri: OrNull<Text<0, 65535>>,
        "*" => _others: IgnoredMembers,
    }
}

/// The headers of an import.
pub(crate) struct ImportParameters;

impl Parameters for ImportParameters {
    const ALL: &'static [Param] = &[Param {
        is_header: true,
        ..Param::new(STORE_HEADER, "The target store, if the body specifies none. The only store is `default`.")
    }];
}

/// `POST /v2/images/{id}/import`.
pub(crate) async fn import(
    Call { cloud: images, cx, caller }: Call,
    Path(id): Path<String>,
    _params: QueryParams<ImportParameters>,
    headers: HeaderMap,
    Body(Import { method, stores: named, all_stores, .. }): Body<Import>,
) -> Result<StatusCode, Fault> {
    let id = fault::image_id(&id)?;
    let named = named.unwrap_or_default();
    if all_stores == Some(true) && !named.is_empty() {
        return Err(Fault::bad_request("'stores' and 'all_stores' are mutually exclusive."));
    }
    let header =
        headers.get(STORE_HEADER).filter(|_| named.is_empty()).map(|name| String::from_utf8_lossy(name.as_bytes()));
    stores::check(named.iter().map(String::as_str).chain(header.as_deref()))?;
    let source = source(&images, method)?;
    let by = requester(&cx, &caller)?;
    images.import(&viewer(&caller)?, id, source, by).await.map_err(fault::import(id))?;
    Ok(StatusCode::ACCEPTED)
}

fn source(images: &Images, method: Method) -> Result<Source, Fault> {
    let missing =
        || Fault::bad_request(format!("The method {WEB} needs a 'uri': the address to fetch the image from."));
    match method.name.as_str() {
        DIRECT => Ok(Source::Staged),
        WEB => method.uri.filter(|uri| !uri.trim().is_empty()).map(Source::Web).ok_or_else(missing),
        other => {
            let text = format!("There is no import method {other}. Methods are: {}.", methods(images).join(", "));
            Err(Fault::bad_request(text))
        }
    }
}

/// The requester of an import, as recorded in its task.
pub(crate) fn requester(cx: &RequestCx, caller: &Caller) -> Result<Requester, Fault> {
    Ok(Requester {
        project: Project::new(caller.project()?.as_str()),
        user: caller.user_id.to_string(),
        request: cx.request_id.clone(),
    })
}
