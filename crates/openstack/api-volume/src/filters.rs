//! `GET /resource_filters`: the filters that each list has.

use api::list::SEARCH;
use api::{Fault, Json, Param, Parameters, QueryParams, RequestCx};
use serde_json::{Value, json};

use crate::attachments::AttachmentListParameters;
use crate::collection::{BackupListParameters, SnapshotListParameters, VolumeListParameters};
use crate::common::{ScopedCaller, last, since};
use crate::query::PAGE;

const LISTS: [(&str, &[Param]); 4] = [
    ("volume", VolumeListParameters::ALL),
    ("snapshot", SnapshotListParameters::ALL),
    ("backup", BackupListParameters::ALL),
    ("attachment", AttachmentListParameters::ALL),
];

/// The query parameters of the filter list.
pub(crate) struct FilterListParameters;

impl Parameters for FilterListParameters {
    const ALL: &'static [Param] = &[Param::new("resource", "The kind of resource, such as `volume`.")];
}

/// `GET /resource_filters`
pub(crate) async fn list(
    cx: RequestCx,
    _caller: ScopedCaller,
    QueryParams { pairs, .. }: QueryParams<FilterListParameters>,
) -> Result<Json<Value>, Fault> {
    since(cx.microversion, 33)?;
    // Clients take each of these for the name of an attribute.
    let is_filter =
        |name: &&str| !["all_tenants", SEARCH.name].contains(name) && PAGE.iter().all(|paging| paging.name != *name);
    let wanted = LISTS.iter().filter(|(resource, _)| last(&pairs, "resource").is_none_or(|wanted| wanted == *resource));
    let shown = wanted.map(|(resource, params)| {
        let filters: Vec<&str> = params.iter().map(|param| param.name).filter(is_filter).collect();
        json!({ "resource": resource, "filters": filters })
    });
    Ok(Json(json!({ "resource_filters": shown.collect::<Vec<_>>() })))
}
