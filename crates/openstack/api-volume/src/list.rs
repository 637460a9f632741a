//! Lists and summaries of volumes and snapshots.

use std::collections::{BTreeMap, BTreeSet};

use api::paging::next_url;
use api::{Fault, Json, QueryParams, RequestCx};
use http::Uri;
use serde_json::{Value, json};

use crate::collection::{Collection, VolumeCollection, VolumeListParameters};
use crate::common::{Call, ScopedCaller, since};
use crate::info::VolumeInfo;
use crate::query::Query;
use crate::{BlockStorage, wire};

/// A list request.
struct ListRequest<'a> {
    cloud: &'a BlockStorage,
    cx: &'a RequestCx,
    caller: &'a ScopedCaller,
    uri: &'a Uri,
    pairs: &'a [(String, String)],
}

impl ListRequest<'_> {
    async fn respond<S: Collection>(&self, shown: impl Fn(&VolumeInfo) -> Value) -> Result<Json<Value>, Fault> {
        let query = Query::parse::<S>(self.caller, self.pairs, self.cx.microversion)?;
        let found = self.cloud.volumes.read(|reader| query.execute(reader)).await??;
        let mut out = json!({ S::PLURAL: found.page.entries.iter().map(shown).collect::<Vec<_>>() });
        if let Some(count) = found.count {
            out["count"] = json!(count);
        }
        if let Some(last) = found.page.entries.last().filter(|_| found.page.more || query.is_full(&found.page)) {
            let base = format!("{}{}", self.cx.platform.public_url, self.uri.path());
            // The next page starts after the marker.
            let pairs: Vec<_> = self.pairs.iter().filter(|(name, _)| name != "offset").cloned().collect();
            let href = next_url(&base, &pairs, &last.volume.id.to_string());
            out[format!("{}_links", S::PLURAL)] = json!([{ "rel": "next", "href": href }]);
        }
        Ok(Json(out))
    }
}

/// `GET /volumes` and `GET /snapshots`
pub(crate) async fn brief<S: Collection>(
    Call { cloud, cx, caller }: Call,
    uri: Uri,
    QueryParams { pairs, .. }: QueryParams<S::ListParameters>,
) -> Result<Json<Value>, Fault> {
    let request = ListRequest { cloud: &cloud, cx: &cx, caller: &caller, uri: &uri, pairs: &pairs };
    request.respond::<S>(|info| wire::brief(&cx, info)).await
}

/// `GET /volumes/detail` and `GET /snapshots/detail`
pub(crate) async fn detail<S: Collection>(
    Call { cloud, cx, caller }: Call,
    uri: Uri,
    QueryParams { pairs, .. }: QueryParams<S::ListParameters>,
) -> Result<Json<Value>, Fault> {
    let request = ListRequest { cloud: &cloud, cx: &cx, caller: &caller, uri: &uri, pairs: &pairs };
    request.respond::<S>(|info| wire::detail(&cx, &caller, info)).await
}

/// `GET /volumes/summary`: the count, the total size, and since 3.36 all metadata.
pub(crate) async fn summary(
    Call { cloud, cx, caller }: Call,
    QueryParams { pairs, .. }: QueryParams<VolumeListParameters>,
) -> Result<Json<Value>, Fault> {
    since(cx.microversion, 12)?;
    let query = Query::parse::<VolumeCollection>(&caller, &pairs, cx.microversion)?;
    let all = cloud.volumes.read(|reader| query.all(reader)).await??;
    let size: u64 = all.iter().map(|info| info.volume.gib).sum();
    let mut out = json!({ "total_count": all.len(), "total_size": size });
    if cx.microversion.at_least(3, 36) {
        let mut metadata: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for (name, value) in all.iter().flat_map(|info| &info.volume.metadata) {
            metadata.entry(name).or_default().insert(value);
        }
        out["metadata"] = json!(metadata);
    }
    Ok(Json(json!({ "volume-summary": out })))
}
