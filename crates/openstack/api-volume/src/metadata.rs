//! The metadata of a volume or snapshot. Since 3.15 it has an ETag, which clients send back for conditional updates.

use std::collections::BTreeMap;

use api::body::IgnoredMembers;
use api::{Body, Fault, Json, Path, RequestCx};
use http::header::{ETAG, IF_MATCH};
use http::{HeaderMap, HeaderName, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use volumes::{Change, VolumeError, VolumeRecord};

use crate::collection::Collection;
use crate::common::{Call, Id, ScopedCaller};
use crate::fields::Metadata;
use crate::{BlockStorage, fault};

type Items = BTreeMap<String, String>;

api::body! {
    /// Items of metadata by their names.
    pub(crate) struct MetadataBody {
        "metadata" => items: Metadata,
        /// Ignored, as in Cinder for snapshots.
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// One metadata item, whose key matches the path.
    pub(crate) struct MetadataItemBody {
        "meta" => item: Metadata,
        /// Ignored, as in Cinder for snapshots.
        "*" => _others: IgnoredMembers,
    }
}

/// An item in a path.
#[derive(Deserialize)]
pub(crate) struct Item {
    id: String,
    key: String,
}

fn tag_of(items: &Items) -> String {
    let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
    for (name, value) in items {
        for text in [name, value] {
            digest.update(&text.len().to_le_bytes());
            digest.update(text.as_bytes());
        }
    }
    format!("\"{}\"", &hex::encode(digest.finish())[..32])
}

/// The request's `If-Match` header, if any.
struct IfMatch(Option<String>);

impl IfMatch {
    fn of(cx: &RequestCx, headers: &HeaderMap) -> IfMatch {
        let header = headers.get(IF_MATCH).filter(|_| cx.microversion.at_least(3, 15));
        IfMatch(header.map(|tag| tag.to_str().unwrap_or_default().to_owned()))
    }

    fn check(&self, items: &Items) -> Result<(), VolumeError> {
        let tag = tag_of(items);
        let same = |header: &str| header == "*" || header.trim_matches('"') == tag.trim_matches('"');
        match &self.0 {
            Some(header) if !header.split(',').any(|one| same(one.trim())) => Err(VolumeError::Changed),
            Some(_) | None => Ok(()),
        }
    }
}

async fn items<S: Collection>(cloud: &BlockStorage, caller: &ScopedCaller, id: &str) -> Result<Items, Fault> {
    Ok(cloud.find(caller, (S::RESOURCE_KIND, id)).await?.volume.metadata)
}

async fn change<S: Collection>(
    cloud: &BlockStorage,
    caller: &ScopedCaller,
    id: &str,
    changed: impl Fn(&Items) -> Result<Items, VolumeError>,
) -> Result<Items, Fault> {
    let mutate = |volume: &VolumeRecord| Ok(Change { metadata: Some(changed(&volume.metadata)?), ..Change::default() });
    Ok(cloud.volumes.update(caller, (S::RESOURCE_KIND, id), mutate).await.map_err(fault::volume)?.metadata)
}

fn no_item(key: &str) -> Fault {
    Fault::not_found(format!("There is no metadata item {key:.64}."))
}

/// `GET /{volumes, snapshots}/{id}/metadata`
pub(crate) async fn list<S: Collection>(
    Call { cloud, cx, caller }: Call,
    Path(Id { id }): Path<Id>,
) -> Result<(Option<[(HeaderName, String); 1]>, Json<Value>), Fault> {
    let items = items::<S>(&cloud, &caller, &id).await?;
    let tag = cx.microversion.at_least(3, 15).then(|| [(ETAG, tag_of(&items))]);
    Ok((tag, Json(json!({ "metadata": items }))))
}

/// `POST /{volumes, snapshots}/{id}/metadata`: these items; others stay.
pub(crate) async fn merge<S: Collection>(
    Call { cloud, caller, .. }: Call,
    Path(Id { id }): Path<Id>,
    Body(MetadataBody { items, .. }): Body<MetadataBody>,
) -> Result<Json<Value>, Fault> {
    let merged =
        change::<S>(&cloud, &caller, &id, |before| Ok(before.clone().into_iter().chain(items.clone()).collect()));
    Ok(Json(json!({ "metadata": merged.await? })))
}

/// `PUT /{volumes, snapshots}/{id}/metadata`: these items and no others.
pub(crate) async fn replace<S: Collection>(
    Call { cloud, cx, caller }: Call,
    headers: HeaderMap,
    Path(Id { id }): Path<Id>,
    Body(MetadataBody { items, .. }): Body<MetadataBody>,
) -> Result<Json<Value>, Fault> {
    let read = IfMatch::of(&cx, &headers);
    let replaced = change::<S>(&cloud, &caller, &id, |before| read.check(before).map(|()| items.clone()));
    Ok(Json(json!({ "metadata": replaced.await? })))
}

/// `GET /{volumes, snapshots}/{id}/metadata/{key}`
pub(crate) async fn show<S: Collection>(
    Call { cloud, caller, .. }: Call,
    Path(Item { id, key }): Path<Item>,
) -> Result<Json<Value>, Fault> {
    let value = items::<S>(&cloud, &caller, &id).await?.remove(&key).ok_or_else(|| no_item(&key))?;
    Ok(Json(json!({ "meta": { key: value } })))
}

/// `PUT /{volumes, snapshots}/{id}/metadata/{key}`
pub(crate) async fn set<S: Collection>(
    Call { cloud, cx, caller }: Call,
    headers: HeaderMap,
    Path(Item { id, key }): Path<Item>,
    Body(MetadataItemBody { item, .. }): Body<MetadataItemBody>,
) -> Result<Json<Value>, Fault> {
    if item.len() != 1 || !item.contains_key(&key) {
        return Err(Fault::bad_request("The body must have exactly the item that the path names."));
    }
    let read = IfMatch::of(&cx, &headers);
    let set = change::<S>(&cloud, &caller, &id, |before| {
        read.check(before).map(|()| before.clone().into_iter().chain(item.clone()).collect())
    });
    set.await?;
    Ok(Json(json!({ "meta": item })))
}

/// `DELETE /{volumes, snapshots}/{id}/metadata/{key}`
pub(crate) async fn remove<S: Collection>(
    Call { cloud, caller, .. }: Call,
    Path(Item { id, key }): Path<Item>,
) -> Result<StatusCode, Fault> {
    if !items::<S>(&cloud, &caller, &id).await?.contains_key(&key) {
        return Err(no_item(&key));
    }
    let left = |before: &Items| Ok(before.iter().filter(|(name, _)| **name != key).map(owned).collect());
    change::<S>(&cloud, &caller, &id, left).await?;
    Ok(StatusCode::OK)
}

fn owned((name, value): (&String, &String)) -> (String, String) {
    (name.clone(), value.clone())
}
