//! `GET /v2/images`: parameters and pagination.
//!
//! When sorted by age or name, a page is read from the image index, starting at the marker. Other sort orders read all
//! matching images and then sort them.

use std::collections::BTreeSet;

use api::list::SEARCH;
use api::paging::no_marker;
use api::{Fault, Json, Param, Parameters, QueryParams};
use images::{Image, ImageList, SortOrder};
use serde_json::{Value, json};
use store::list_index::id_in;
use store::{Key, Reader};

use crate::query::ListQuery;
use crate::{Call, viewer};

/// Query parameters of an image list.
pub(crate) struct ListParameters;

impl Parameters for ListParameters {
    const ALL: &'static [Param] = &[
        Param::new("limit", "Page size. Defaults to 100; at most 1000."),
        Param::new("marker", "The id of the last image of the previous page."),
        Param::new("sort", "Sort keys with directions: `name:asc,size:desc`. The default direction is descending."),
        Param::new("sort_key", "A field to sort by; may be repeated. By default the newest image comes first."),
        Param::new("sort_dir", "`asc` or `desc`, once for all fields or once for each."),
        Param::new("id", "This image, or one of several: `in:ID,ID`."),
        Param::new("name", "Images with this name, or one of several: `in:one,\"two, with a comma\"`."),
        SEARCH,
        Param::new("owner", "Images of this project."),
        Param::new(
            "visibility",
            "`public`, `community`, `shared` or `private`. `all` includes other projects' community images, \
             which are omitted by default.",
        ),
        Param::new("member_status", "The project's member status for shared images, or `all`. Defaults to `accepted`."),
        Param::new("os_hidden", "If true, only hidden images. Otherwise hidden images are omitted."),
        Param::new("protected", "Whether the image is protected from deletion."),
        Param::new("status", "Images with this status, or one of several: `in:queued,saving`."),
        Param::new("tag", "Images with this tag. If it is repeated, images with all of them."),
        Param::new("disk_format", "Images with this format, or one of several: `in:raw,qcow2`."),
        Param::new("container_format", "Images with this container, or one of several: `in:bare,ova`."),
        Param::new("min_disk", "Images that need exactly this many GiB of root disk."),
        Param::new("min_ram", "Images that need exactly this many MiB of memory."),
        Param::new("size", "Images of exactly this many bytes."),
        Param::new("virtual_size", "Images whose disk has exactly this many bytes."),
        Param::new("size_min", "Images of at least this many bytes."),
        Param::new("size_max", "Images of at most this many bytes."),
        Param::new("checksum", "Images whose data has this MD5."),
        Param::new("os_hash_algo", "The algorithm of `os_hash_value`: `sha512` for all images with data."),
        Param::new("os_hash_value", "Images whose data has this hash."),
        Param::new("created_at", "Creation time, optionally prefixed with `gt:`, `gte:`, `lt:`, `lte:` or `neq:`."),
        Param::new("updated_at", "When the image was last changed, in the same form."),
        Param::new("*", "Any other name is a custom property: images that have it with this value."),
    ];
}

/// `GET /v2/images`.
pub(crate) async fn list(
    Call { cloud: images, caller, .. }: Call,
    params: QueryParams<ListParameters>,
) -> Result<Json<Value>, Fault> {
    let query = ListQuery::parse(params.pairs)?;
    let list = query.list(&viewer(&caller)?);
    let (marker, mut found) = images.read(|reader| find(reader, &query, &list)).await??;
    if query.index_order().is_none() {
        // Sort after the read, because an open reader blocks updates of the view.
        found.sort_by(|one, other| query.sort.compare(one, other));
        found.retain(|image| marker.as_ref().is_none_or(|marker| query.sort.compare(marker, image).is_lt()));
    }
    let more = found.len() > query.limit;
    found.truncate(query.limit);
    let raw = params.raw.as_deref();
    let shown = crate::server_backups::show(&images, &viewer(&caller)?, &found).await;
    let mut body = json!({
        "images": shown,
        "first": first_url(raw),
        "schema": "/v2/schemas/images",
    });
    if let Some(last) = found.last().filter(|_| more) {
        let first = first_url(raw);
        let separator = if first.contains('?') { '&' } else { '?' };
        body["next"] = Value::from(format!("{first}{separator}marker={}", last.id));
    }
    Ok(Json(body))
}

/// Returns the marker image and the matches. For an indexed sort order these are the page plus one image; otherwise all
/// matching images, unsorted.
fn find(reader: &Reader<'_>, query: &ListQuery, list: &ImageList) -> Result<(Option<Image>, Vec<Image>), Fault> {
    let by_id = |id: &String| {
        let (image, _) = reader.get_by_text::<Image>(id).ok()??;
        (list.has(&image) && query.matches(&image)).then_some(image)
    };
    let marker = query.marker.as_ref().map(|id| by_id(id).ok_or_else(|| no_marker(id))).transpose()?;
    let search = query.search.as_ref();
    let keys = search.map(|search| list.keys_where(reader, |name, key| search.matches(name, id_in(key))));
    let is_wanted = |key: &Key| keys.as_ref().is_none_or(|keys| keys.contains(key));
    let found = match (query.ids(), query.index_order()) {
        (Some(ids), _) => ids.iter().collect::<BTreeSet<_>>().into_iter().filter_map(by_id).collect(),
        (None, Some(order)) => {
            let after_marker = list.in_order_where(reader, order, marker.as_ref(), is_wanted);
            after_marker.filter(|image| query.matches(image)).take(query.limit + 1).collect()
        }
        (None, None) => {
            let all = list.in_order_where(reader, SortOrder::default(), None, is_wanted);
            all.filter(|image| query.matches(image)).collect()
        }
    };
    Ok((marker, found))
}

/// The URL of the first page. As in Glance, it preserves the client's query verbatim.
fn first_url(query: Option<&str>) -> String {
    let pairs = query.unwrap_or("").split('&');
    let retained: Vec<_> = pairs.filter(|pair| !pair.is_empty() && pair.split('=').next() != Some("marker")).collect();
    if retained.is_empty() { "/v2/images".to_owned() } else { format!("/v2/images?{}", retained.join("&")) }
}
