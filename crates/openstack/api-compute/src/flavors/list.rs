//! Lists of flavors.
//!
//! Pages are read as [`api::list`] says.

use ::servers::Flavor;
use api::list::{List, Order, PageRequest, SEARCH};
use api::{Caller, Fault, Json, Param, Parameters, QueryParams, RequestCx};
use serde_json::{Value, json};
use store::list_index::Search;
use store::{Reader, Source};

use super::{detailed, named};
use crate::Compute;
use crate::common::{self, Call, LIMIT, MARKER};

const PAGE_ENTRIES_MAX: usize = 1000;

/// The query parameters of the flavor list.
pub(super) struct ListParameters;

impl Parameters for ListParameters {
    const ALL: &'static [Param] = &[
        Param::new("is_public", "Whether all projects may use it; `none`: all flavors. For administrators."),
        Param::new("minDisk", "The smallest root disk, in GiB."),
        Param::new("minRam", "The minimum memory, in MiB."),
        SEARCH,
        LIMIT,
        MARKER,
        Param::new("sort_key", "A field to sort by, `flavorid` by default."),
        Param::new("sort_dir", "`asc` (default) or `desc`."),
    ];
}

/// `GET /flavors`
pub(super) async fn brief(
    Call { cloud, cx, caller }: Call,
    query: QueryParams<ListParameters>,
) -> Result<Json<Value>, Fault> {
    respond(&cloud, &cx, &caller, &query.pairs, "flavors", named).await
}

/// `GET /flavors/detail`
pub(super) async fn detail(
    Call { cloud, cx, caller }: Call,
    query: QueryParams<ListParameters>,
) -> Result<Json<Value>, Fault> {
    respond(&cloud, &cx, &caller, &query.pairs, "flavors/detail", detailed).await
}

async fn respond(
    cloud: &Compute,
    cx: &RequestCx,
    caller: &Caller,
    pairs: &[(String, String)],
    path: &str,
    write: fn(&Flavor, &RequestCx) -> Value,
) -> Result<Json<Value>, Fault> {
    common::check_known_params::<ListParameters>(pairs, cx.microversion, 75)?;
    let (filter, page_request) = (Filter::parse(caller, pairs)?, page_request(pairs)?);
    let found = cloud.view.read(|reader| page_request.read(&FlavorList { reader, filter: &filter })).await??;
    let paged = page_request
        .page(found)
        .ok_or_else(|| common::no_marker(page_request.marker.as_deref().unwrap_or_default()))?;
    let mut body = json!({ "flavors": paged.entries.iter().map(|flavor| write(flavor, cx)).collect::<Vec<_>>() });
    if let Some(last) = paged.entries.last().filter(|_| paged.more) {
        body["flavors_links"] = common::next(cx, path, pairs, &last.id);
    }
    Ok(Json(body))
}

/// A sort key: its name, and a function for its value.
type SortKey = (&'static str, fn(&Flavor) -> Value);

/// The supported sort keys. Nova's other keys yield the stored order, which is by id.
const SORT_KEYS: &[SortKey] = &[
    ("id", |flavor| json!(flavor.id)),
    ("name", |flavor| json!(flavor.name)),
    ("memory_mb", |flavor| json!(flavor.ram_mib)),
    ("vcpus", |flavor| json!(flavor.vcpus)),
    ("root_gb", |flavor| json!(flavor.disk_gib)),
    ("ephemeral_gb", |flavor| json!(flavor.ephemeral_gib)),
    ("swap", |flavor| json!(flavor.swap_mib)),
    ("is_public", |flavor| json!(flavor.public)),
    ("disabled", |flavor| json!(flavor.disabled)),
    ("rxtx_factor", |flavor| json!(flavor.rxtx_milli)),
];

/// The requested page.
fn page_request(pairs: &[(String, String)]) -> Result<PageRequest, Fault> {
    let sort_key = match common::last(pairs, "sort_key") {
        None | Some("flavorid" | "created_at" | "updated_at" | "description" | "vcpu_weight") => "id",
        Some(key) if SORT_KEYS.iter().any(|(known, _)| *known == key) => key,
        Some(other) => return Err(Fault::bad_request(format!("Invalid sort key: {other}"))),
    };
    let descends = match common::last(pairs, "sort_dir") {
        None | Some("asc") => false,
        Some("desc") => true,
        Some(other) => return Err(Fault::bad_request(format!("Invalid sort direction: {other}"))),
    };
    let page = common::page(pairs);
    Ok(PageRequest {
        order: Order::new(vec![(sort_key.to_owned(), descends)], descends),
        limit: page.limit(PAGE_ENTRIES_MAX)?,
        marker: page.marker().map(str::to_owned),
        back: false,
    })
}

/// The filters of a flavor list.
struct Filter<'a> {
    caller: &'a Caller,
    /// Only those that the project may use, or only those that are not public; `None`: all.
    public: Option<bool>,
    min_ram_mib: u64,
    min_disk_gib: u64,
    search: Option<Search>,
}

impl<'a> Filter<'a> {
    fn parse(caller: &'a Caller, pairs: &[(String, String)]) -> Result<Filter<'a>, Fault> {
        let number = |name: &str| -> Result<u64, Fault> {
            let Some(text) = common::last(pairs, name) else { return Ok(0) };
            text.parse().map_err(|_| Fault::bad_request(format!("Invalid {name} filter [{text}]")))
        };
        let public = match (caller.is_admin(), common::last(pairs, "is_public")) {
            (false, _) | (true, None) => Some(true),
            (true, Some(word)) if word.eq_ignore_ascii_case("none") => None,
            (true, Some(word)) => {
                let wrong = || Fault::bad_request(format!("Invalid is_public filter [{word}]"));
                Some(common::parse_flag(word).ok_or_else(wrong)?)
            }
        };
        let search = common::last(pairs, SEARCH.name).and_then(Search::parse);
        Ok(Filter { caller, public, min_ram_mib: number("minRam")?, min_disk_gib: number("minDisk")?, search })
    }

    fn admits(&self, flavor: &Flavor) -> bool {
        let project = self.caller.project.as_ref().map(|scope| &scope.id);
        let shown = match self.public {
            None => true,
            Some(true) => flavor.usable_by(project),
            Some(false) => !flavor.public,
        };
        shown
            && flavor.ram_mib >= self.min_ram_mib
            && flavor.disk_gib >= self.min_disk_gib
            && self.search.as_ref().is_none_or(|search| search.matches(&flavor.name, &flavor.id))
            && (!flavor.disabled || self.caller.is_admin())
    }
}

struct FlavorList<'a> {
    reader: &'a Reader<'a>,
    filter: &'a Filter<'a>,
}

impl List for FlavorList<'_> {
    type Entry = Flavor;

    fn read(&self, from: Option<&str>, back: bool) -> Result<impl Iterator<Item = Result<Flavor, Fault>>, Fault> {
        Ok(self.reader.walk::<Flavor>(vec![Source::All], from, back).map(|flavor| Ok(flavor?)))
    }

    fn find(&self, id: &str) -> Result<Option<Flavor>, Fault> {
        Ok(self.reader.get::<Flavor>(id)?.map(|(flavor, _)| flavor))
    }

    fn matches(&self, flavor: &Flavor) -> Result<bool, Fault> {
        Ok(self.filter.admits(flavor))
    }

    fn value(&self, flavor: &Flavor, attribute: &str) -> Result<Value, Fault> {
        let value = SORT_KEYS.iter().find(|(key, _)| *key == attribute);
        Ok(value.map_or(Value::Null, |(_, value)| value(flavor)))
    }
}
