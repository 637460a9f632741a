//! The query of a volume or snapshot list: filters, sort order, paging.
//!
//! Volumes are indexed by age ([`volumes::list`]), and lists start with the newest. So the ids that [`api::list`] sees
//! are positions in that order, and a volume's own id is an ordinary attribute.

mod scan;

use std::collections::BTreeMap;

use api::list::{FilterBudget, List, Order, PageRequest, SEARCH};
use api::paging::{PAGE_ENTRIES_MAX, ResultPage, try_filter};
use api::time::iso_micro;
use api::{Fault, Microversion, Param};
use auth::ProjectId;
use serde_json::{Value, json};
use store::Reader;
use store::list_index::Search;
use volumes::list::{id_at, in_order, position_of};
use volumes::{ResourceKind, VolumeRecord};
use world::Wall;

use crate::collection::Collection;
use crate::common::{ScopedCaller, check_known_params, flag, last};
use crate::fault;
use crate::info::VolumeInfo;
use crate::wire::bool_text;

/// The paging parameters.
pub(crate) const PAGE: [Param; 7] = [
    Param::new("limit", "The maximum number of entries, up to 1000."),
    Param::new("offset", "The number of entries to skip."),
    Param::new("marker", "The last entry of the previous page."),
    Param::new("sort", "`KEY:asc` or `KEY:desc`, comma-separated."),
    Param::new("sort_key", "The same in the older form."),
    Param::new("sort_dir", "`asc` or `desc`, for each `sort_key`."),
    Param::new("with_count", "Includes the total count over all pages. Since 3.45."),
];

/// The filter that volumes and snapshots share.
pub(crate) const CONSUMES_QUOTA: Param = Param::new("consumes_quota", "All count against quota. Since 3.65.");

/// The query parameters of the volume list.
pub(crate) const LIST: [Param; 26] = [
    Param::new("all_tenants", "Volumes of all projects. Ignored unless the caller is an administrator."),
    Param::new("project_id", "The project, with `all_tenants`."),
    Param::new("name", "The name."),
    Param::new("name~", "A part of the name. Since 3.34."),
    SEARCH,
    Param::new("status", "The status."),
    Param::new("status~", "A part of the status. Since 3.34."),
    Param::new("availability_zone", "The availability zone."),
    Param::new("availability_zone~", "A part of its name. Since 3.34."),
    Param::new("size", "GiB."),
    Param::new("user_id", "The user that created it."),
    Param::new("bootable", "Whether servers may boot from it."),
    Param::new("metadata", "Items of metadata that it has: `{'key': 'value'}`."),
    Param::new("glance_metadata", "The same for its image metadata. Since 3.4."),
    Param::new("group_id", "Matches no volume: groups are not supported. Since 3.10."),
    Param::new("migration_status", "`migrating`, `success` or `error`."),
    CONSUMES_QUOTA,
    Param::new("created_at", "The range of the creation time: `gt:TIME,lt:TIME`. Since 3.60."),
    Param::new("updated_at", "The same for the update time. Since 3.60."),
    PAGE[0],
    PAGE[1],
    PAGE[2],
    PAGE[3],
    PAGE[4],
    PAGE[5],
    PAGE[6],
];

/// The supported sort keys.
const SORT_KEYS: [&str; 10] = [
    "id",
    "created_at",
    "updated_at",
    "name",
    "display_name",
    "status",
    "size",
    "availability_zone",
    "bootable",
    "host",
];

/// How a time is compared.
#[derive(Clone, Copy, Debug)]
enum Comparison {
    Before,
    After,
    At,
}

/// A condition that a listed volume must meet.
enum Filter {
    /// An attribute equals this.
    Is(String, String),
    /// An attribute contains this.
    Has(String, String),
    /// A part of its name, or its id.
    Search(Search),
    /// It has these items of metadata.
    Metadata(BTreeMap<String, String>),
    /// Its image metadata has these items.
    ImageMetadata(BTreeMap<String, String>),
    /// A time comparison, negated unless `holds`.
    Time { of: fn(&VolumeRecord) -> Wall, compared: Comparison, to: Wall, holds: bool },
}

impl Filter {
    fn matches(&self, info: &VolumeInfo) -> bool {
        let text = |attribute: &str| match value(info, attribute) {
            Value::String(text) => text,
            Value::Null => String::new(),
            other @ (Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_)) => other.to_string(),
        };
        let has = |all: &BTreeMap<String, String>, some: &BTreeMap<String, String>| {
            some.iter().all(|(name, value)| all.get(name) == Some(value))
        };
        match self {
            Filter::Is(attribute, wanted) => text(attribute) == *wanted,
            Filter::Has(attribute, part) => text(attribute).contains(part),
            Filter::Search(search) => search.matches(&info.volume.name, &info.volume.id.to_string()),
            Filter::Metadata(items) => has(&info.volume.metadata, items),
            Filter::ImageMetadata(items) => has(&info.volume.image_metadata(), items),
            Filter::Time { of, compared, to, holds } => {
                let time = of(&info.volume);
                let is_match = match compared {
                    Comparison::Before => time.is_before(*to),
                    Comparison::After => to.is_before(time),
                    Comparison::At => time == *to,
                };
                is_match == *holds
            }
        }
    }
}

/// An attribute of a volume, for filtering and sorting. `id` is its position.
fn value(info: &VolumeInfo, attribute: &str) -> Value {
    let volume = &info.volume;
    match attribute {
        "id" => json!(position_of(volume)),
        "uuid" => json!(volume.id.to_string()),
        "name" => json!(volume.name),
        "status" => json!(info.status.as_str()),
        "migration_status" => json!(info.migration_status()),
        "availability_zone" => json!(info.zone),
        "size" => json!(volume.gib),
        "user_id" => json!(volume.user.as_str()),
        "project_id" => json!(volume.project.as_str()),
        "bootable" => json!(bool_text(volume.bootable)),
        "updated_at" => json!(iso_micro(volume.updated)),
        "consumes_quota" => json!(true),
        "host" => json!(volume.host()),
        "volume_id" => json!(volume.snapshot_of().or(volume.backup_of()).map(|volume| volume.to_string())),
        _ => Value::Null,
    }
}

/// A list request's query.
pub(crate) struct Query {
    resource_kind: ResourceKind,
    /// The project; `None` for all.
    project: Option<ProjectId>,
    filters: Vec<Filter>,
    order: Order,
    limit: usize,
    is_limited: bool,
    offset: usize,
    marker: Option<String>,
    counts: bool,
}

/// The result of a list query.
pub(crate) struct QueryResult {
    pub(crate) page: ResultPage<VolumeInfo>,
    /// The total count over all pages, if requested.
    pub(crate) count: Option<usize>,
}

impl Query {
    pub(crate) fn parse<S: Collection>(
        caller: &ScopedCaller,
        pairs: &[(String, String)],
        version: Microversion,
    ) -> Result<Query, Fault> {
        let own = caller.project()?.clone();
        check_known_params::<S::ListParameters>(pairs, version)?;
        let of_all = flag(pairs, "all_tenants")? && caller.is_admin();
        let named = last(pairs, "project_id").and_then(|project| project.parse().ok());
        Ok(Query {
            resource_kind: S::RESOURCE_KIND,
            project: if of_all { named } else { Some(own) },
            filters: all_filters(pairs, version)?,
            order: order(pairs, &SORT_KEYS)?,
            limit: number(pairs, "limit", PAGE_ENTRIES_MAX)?.min(PAGE_ENTRIES_MAX),
            is_limited: last(pairs, "limit").is_some(),
            offset: number(pairs, "offset", 0)?,
            marker: last(pairs, "marker").filter(|marker| !marker.is_empty()).map(str::to_owned),
            counts: version.at_least(3, 45) && flag(pairs, "with_count")?,
        })
    }

    /// The requested page.
    pub(crate) fn execute(&self, reader: &Reader<'_>) -> Result<QueryResult, Fault> {
        let list = QueryList { reader, query: self };
        let wrong = || fault::missing(self.resource_kind, self.marker.as_deref().unwrap_or_default());
        let marker = match &self.marker {
            Some(marker) => Some(
                reader
                    .get_by_text::<VolumeRecord>(marker)?
                    .map(|(volume, _)| position_of(&volume))
                    .ok_or_else(wrong)?,
            ),
            None => None,
        };
        let (order, limit) = (self.order.clone(), self.limit.saturating_add(self.offset));
        let page_request = PageRequest { order, limit, marker, back: false };
        let found = match scan::read(&list, &page_request)? {
            Some(found) => found,
            None => page_request.read(&list)?,
        };
        let mut page = page_request.page(found).ok_or_else(wrong)?;
        page.entries.drain(..self.offset.min(page.entries.len()));
        let count = self.counts.then(|| self.all(reader).map(|all| all.len())).transpose()?;
        Ok(QueryResult { page, count })
    }

    /// Whether the page has the requested number of entries: Cinder then links to a next page, even an empty one.
    pub(crate) fn is_full(&self, page: &ResultPage<VolumeInfo>) -> bool {
        self.is_limited && page.entries.len() == self.limit
    }

    /// All matches, without paging.
    pub(crate) fn all(&self, reader: &Reader<'_>) -> Result<Vec<VolumeInfo>, Fault> {
        let list = QueryList { reader, query: self };
        try_filter(list.read(None, true)?, |info| list.matches(info)).collect()
    }
}

/// A numeric query parameter.
pub(crate) fn number(pairs: &[(String, String)], name: &str, otherwise: usize) -> Result<usize, Fault> {
    let Some(text) = last(pairs, name) else { return Ok(otherwise) };
    text.parse().map_err(|_| Fault::bad_request(format!("{name} must be a non-negative integer.")))
}

/// The distinct filters of a query. A parameter for a time can have several.
fn all_filters(pairs: &[(String, String)], version: Microversion) -> Result<Vec<Filter>, Fault> {
    let (mut budget, mut filters) = (FilterBudget::default(), Vec::new());
    for (name, value) in pairs {
        let is_time = matches!(name.as_str(), "created_at" | "updated_at");
        for value in value.split(|letter: char| is_time && letter == ',') {
            if let Some(filter) = filter(name, value, version)?
                && budget.admit(name, value)?
            {
                filters.push(filter);
            }
        }
    }
    Ok(filters)
}

/// The filter for one parameter, if it is one.
fn filter(name: &str, value: &str, version: Microversion) -> Result<Option<Filter>, Fault> {
    let wrong = || Fault::bad_request(format!("Invalid input received: {name}={value:.64}"));
    let text = || value.to_owned();
    Ok(Some(match name {
        "name" | "status" | "availability_zone" | "size" | "user_id" | "project_id" | "group_id"
        | "migration_status" | "volume_id" => Filter::Is(name.to_owned(), text()),
        "name~" | "status~" | "availability_zone~" if version.at_least(3, 34) => {
            Filter::Has(name.trim_end_matches('~').to_owned(), text())
        }
        "bootable" => {
            let flag = api::schema::parse_bool(&Value::from(value));
            // Before 3.2, any value that is not false counts as true.
            let flag = flag.or_else(|| (!version.at_least(3, 2)).then_some(true)).ok_or_else(wrong)?;
            Filter::Is(name.to_owned(), bool_text(flag).to_owned())
        }
        "consumes_quota" if version.at_least(3, 65) => {
            let flag = api::schema::parse_bool(&Value::from(value)).ok_or_else(wrong)?;
            Filter::Is(name.to_owned(), bool_text(flag).to_owned())
        }
        "metadata" => Filter::Metadata(items(value).ok_or_else(wrong)?),
        "glance_metadata" if version.at_least(3, 4) => Filter::ImageMetadata(items(value).ok_or_else(wrong)?),
        "created_at" | "updated_at" if version.at_least(3, 60) => time_filter(name, value)?,
        _ if name == SEARCH.name => return Ok(Search::parse(value).map(Filter::Search)),
        _ => return Ok(None),
    }))
}

/// `gt:TIME` and the like.
fn time_filter(name: &str, value: &str) -> Result<Filter, Fault> {
    let wrong = || Fault::bad_request(format!("{name} must be gt, gte, lt, lte, eq or neq, a colon and a time."));
    let (word, time) = value.split_once(':').ok_or_else(wrong)?;
    let of: fn(&VolumeRecord) -> Wall =
        if name == "created_at" { |volume| volume.created } else { |volume| volume.updated };
    let (compared, holds) = match word {
        "gt" => (Comparison::After, true),
        "lte" => (Comparison::After, false),
        "lt" => (Comparison::Before, true),
        "gte" => (Comparison::Before, false),
        "eq" => (Comparison::At, true),
        "neq" => (Comparison::At, false),
        _ => return Err(wrong()),
    };
    Ok(Filter::Time { of, compared, to: api::time::parse(time).ok_or_else(wrong)?, holds })
}

/// The query's sort order, by some of `sort_keys`; newest first by default.
pub(crate) fn order(pairs: &[(String, String)], sort_keys: &[&str]) -> Result<Order, Fault> {
    let every = |wanted: &'static str| pairs.iter().filter(move |(name, _)| name == wanted).map(|(_, value)| value);
    let mut by: Vec<(&str, &str)> = Vec::new();
    for pair in every("sort").flat_map(|sort| sort.split(',')) {
        by.push(pair.trim().split_once(':').unwrap_or((pair.trim(), "desc")));
    }
    if !by.is_empty() && every("sort_key").next().is_some() {
        return Err(Fault::bad_request("The 'sort_key' and 'sort' parameters cannot be used together."));
    }
    let directions = every("sort_dir").map(String::as_str).chain(std::iter::repeat("desc"));
    by.extend(every("sort_key").map(String::as_str).zip(directions));
    let attribute = |(key, direction): &(&str, &str)| {
        let known = sort_keys.iter().find(|known| *known == key);
        let known = known.ok_or_else(|| Fault::bad_request(format!("Invalid sort key: {key:.64}")))?;
        let descends = match *direction {
            "asc" => false,
            "desc" => true,
            _ => return Err(Fault::bad_request("A sort direction is asc or desc.")),
        };
        let attribute = match *known {
            "id" => "uuid",
            "created_at" => "id",
            "display_name" => "name",
            same => same,
        };
        Ok((attribute.to_owned(), descends))
    };
    let by = by.iter().map(attribute).collect::<Result<Vec<_>, Fault>>()?;
    Ok(Order::new(by, true))
}

/// Names and values as clients in Python and Go write them: `{'key': 'value'}`, with either kind of quotes.
fn items(text: &str) -> Option<BTreeMap<String, String>> {
    let mut rest = text.trim().strip_prefix('{')?.strip_suffix('}')?.trim();
    let mut items = BTreeMap::new();
    while !rest.is_empty() {
        let (name, tail) = quoted(rest)?;
        let (value, tail) = quoted(tail.trim_start().strip_prefix(':')?.trim_start())?;
        items.insert(name, value);
        rest = tail.trim_start();
        if !rest.is_empty() {
            rest = rest.strip_prefix(',')?.trim_start();
        }
    }
    Some(items)
}

/// The quoted string at the start of `text`, and the remainder.
fn quoted(text: &str) -> Option<(String, &str)> {
    let text = text.strip_prefix('u').unwrap_or(text);
    let mark = text.chars().next().filter(|mark| matches!(mark, '\'' | '"'))?;
    let (mut unquoted, mut letters) = (String::new(), text.char_indices().skip(1));
    while let Some((at, letter)) = letters.next() {
        match letter {
            '\\' => unquoted.push(letters.next()?.1),
            _ if letter == mark => return Some((unquoted, &text[at + 1..])),
            _ => unquoted.push(letter),
        }
    }
    None
}

/// Volumes or snapshots as one query sees them.
struct QueryList<'r, 'a> {
    reader: &'r Reader<'a>,
    query: &'r Query,
}

impl List for QueryList<'_, '_> {
    type Entry = VolumeInfo;

    fn read(&self, from: Option<&str>, back: bool) -> Result<impl Iterator<Item = Result<VolumeInfo, Fault>>, Fault> {
        let reader = self.reader;
        let volumes = in_order(reader, self.query.resource_kind, self.query.project.as_ref(), from, back);
        Ok(volumes.map(move |volume| Ok(VolumeInfo::of(reader, volume?)?)))
    }

    fn find(&self, position: &str) -> Result<Option<VolumeInfo>, Fault> {
        let Some(id) = id_at(position) else { return Ok(None) };
        let found = self.reader.get::<VolumeRecord>(&id)?.map(|(volume, _)| volume);
        let found = found.filter(|volume| volume.resource_kind() == self.query.resource_kind);
        let found = found.filter(|volume| self.query.project.as_ref().is_none_or(|project| *project == volume.project));
        Ok(found.map(|volume| VolumeInfo::of(self.reader, volume)).transpose()?)
    }

    fn matches(&self, info: &VolumeInfo) -> Result<bool, Fault> {
        Ok(self.query.filters.iter().all(|filter| filter.matches(info)))
    }

    fn value(&self, info: &VolumeInfo, attribute: &str) -> Result<Value, Fault> {
        Ok(value(info, attribute))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_are_deduplicated_and_bounded() {
        let count = |pairs: Vec<(String, String)>| all_filters(&pairs, Microversion(3, 60)).ok().map(|all| all.len());
        assert_eq!(count(vec![("name~".into(), "a,b".into()); 1100]), Some(1));
        let times = |years: usize| (0..years).map(|it| format!("lt:{}-01-01T00:00:00", 2100 + it)).collect::<Vec<_>>();
        assert_eq!(count(vec![("created_at".into(), times(200).join(","))]), Some(200));
        assert_eq!(count(vec![("created_at".into(), times(201).join(","))]), None);
    }

    #[test]
    fn items_are_read_as_clients_write_them() {
        let read = |text: &str| items(text).map(|items| serde_json::to_string(&items).unwrap());
        assert_eq!(read("{'a': 'b', u'c': \"it's\"}").as_deref(), Some(r#"{"a":"b","c":"it's"}"#));
        assert_eq!(read(r#"{"a":"\"}"}"#).as_deref(), Some(r#"{"a":"\"}"}"#));
        assert_eq!(read("{}").as_deref(), Some("{}"));
        for text in ["", "a", "{'a'}", "{'a': 1}", "{'a': 'b' 'c': 'd'}", "{'a': 'b"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
