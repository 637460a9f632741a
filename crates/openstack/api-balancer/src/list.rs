//! The query of a list: filters on any attribute, tags, fields, sorting and pagination.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use api::list::{FilterBudget, Order, PageRequest, SEARCH};
use api::paging::{PAGE_ENTRIES_MAX, Page, ResultPage, next_url, previous_url};
use api::{Fault, Param, Parameters};
use balancers::Balancer;
use balancers::query::VIP_COLUMN;
use serde_json::{Value, json};
use store::Record;
use store::list_index::{Column, Marker, Search, SortOrder, summary_term};

use crate::kinds::flag;
use crate::object::{COMMON, Entry, Object};

/// Other names of attributes in filters, for objects that have the attribute.
const ALIASES: [(&str, &str); 7] = [
    ("tenant_id", "project_id"),
    ("enabled", "admin_state_up"),
    ("loadbalancer_id", "loadbalancers"),
    ("load_balancer_id", "loadbalancers"),
    ("listener_id", "listeners"),
    ("pool_id", "pools"),
    ("health_monitor_id", "healthmonitor_id"),
];
const FIELDS: Param = Param::new("fields", "An attribute to show; may be repeated.");

/// The parameters of a request for one object.
pub(crate) struct ShowParams;

impl Parameters for ShowParams {
    const ALL: &'static [Param] = &[FIELDS];
}

/// The parameters of a list. Each attribute is a filter too.
pub(crate) struct ListParams;

impl Parameters for ListParams {
    const ALL: &'static [Param] = &[
        FIELDS,
        SEARCH,
        Param::new("project_id", "Only this project's. Without it, administrators see all projects."),
        Param::new("tags", "Only objects with all of these tags."),
        Param::new("tags-any", "Only objects with one of these tags."),
        Param::new("not-tags", "Only objects that lack one of these tags."),
        Param::new("not-tags-any", "Only objects with none of these tags."),
        Param::new("sort", "Attributes, each optionally followed by `:asc` or `:desc`. The default is `created_at`."),
        Param::new("sort_key", "Attributes to sort by."),
        Param::new("sort_dir", "`asc` or `desc`, for each `sort_key`."),
        Param::new("limit", "The size of a page, at most 1000."),
        Param::new("marker", "The id after which the page begins."),
        Param::new("page_reverse", "The page ends before the marker instead."),
    ];
}

/// The items of a parameter that may be repeated, and may be a list with commas.
fn items<'a>(pairs: &'a [(String, String)], name: &'a str) -> impl Iterator<Item = &'a str> {
    let values = pairs.iter().filter(move |(key, _)| key == name);
    values.flat_map(|(_, value)| value.split(',')).filter(|item| !item.is_empty())
}

/// The requested attributes, each once; empty: all.
pub(crate) fn fields(pairs: &[(String, String)]) -> Result<Vec<String>, Fault> {
    let (mut budget, mut fields) = (FilterBudget::default(), Vec::new());
    for field in items(pairs, FIELDS.name) {
        if budget.admit(FIELDS.name, field)? {
            fields.push(field.to_owned());
        }
    }
    Ok(fields)
}

/// A list request's query.
pub(crate) struct Query {
    pairs: Vec<(String, String)>,
    /// An attribute or a tag filter, and its values.
    filters: BTreeMap<&'static str, BTreeSet<String>>,
    pub(crate) search: Option<Search>,
    fields: Vec<String>,
    pub(crate) page: PageRequest,
}

impl Query {
    /// Parses a query about objects that have the attributes `own`, besides the common ones.
    pub(crate) fn parse(pairs: Vec<(String, String)>, own: &[&'static str]) -> Result<Query, Fault> {
        let known = |name: &str| COMMON.iter().chain(own).copied().find(|known| *known == name);
        let attribute = |name: &str| {
            known(name).or_else(|| ALIASES.iter().find(|(alias, _)| *alias == name).and_then(|(_, of)| known(of)))
        };
        let (mut filters, mut budget) = (BTreeMap::<_, BTreeSet<String>>::new(), FilterBudget::default());
        let (mut page, mut search) = (Page::default(), None);
        for (name, value) in &pairs {
            match name.as_str() {
                "fields" | "sort" | "sort_key" | "sort_dir" | "page_reverse" => {}
                // For Octavia, zero means no limit.
                "limit" => page.limit = Some(value.clone()).filter(|limit| limit.parse() != Ok(0_usize)),
                "marker" => page.marker = Some(value.clone()),
                "tags" | "tags-any" | "not-tags" | "not-tags-any" => {}
                other if other == SEARCH.name => search = Search::parse(value),
                _ => {
                    let unknown = || Fault::bad_request(format!("The filter '{name:.64}' is not an attribute."));
                    budget.admit(name, value)?;
                    filters.entry(attribute(name).ok_or_else(unknown)?).or_default().insert(value.clone());
                }
            }
        }
        for name in ["tags", "tags-any", "not-tags", "not-tags-any"] {
            for tag in items(&pairs, name) {
                budget.admit(name, tag)?;
                filters.entry(name).or_default().insert(tag.to_owned());
            }
        }
        let page = PageRequest {
            order: order(&pairs, attribute)?,
            limit: page.limit(PAGE_ENTRIES_MAX)?,
            marker: page.marker().map(str::to_ascii_lowercase),
            back: flag(&pairs, "page_reverse")?,
        };
        Ok(Query { fields: fields(&pairs)?, pairs, filters, search, page })
    }

    /// The value of a filter that has exactly one, for an index lookup.
    pub(crate) fn only(&self, attribute: &str) -> Option<&str> {
        self.filters.get(attribute).filter(|values| values.len() == 1)?.first().map(String::as_str)
    }

    /// Whether it has the default order.
    pub(crate) fn is_in_creation_order(&self) -> bool {
        self.page.order == Order::new(vec![("created_at".to_owned(), false)], false)
    }

    /// The order of a list of balancers and the position of its `marker`, if their summaries have that order.
    pub(crate) fn summary_order(&self, marker: Option<&Entry>) -> Option<(SortOrder, Option<Marker>)> {
        let order = SortOrder::of(self.page.order.attributes(), |attribute| match attribute {
            "name" => Some(Column::NAME),
            "created_at" => Some(Column::CREATED),
            "project_id" => Some(Column::PROJECT),
            "vip_address" => Some(VIP_COLUMN),
            _ => None,
        });
        let marker = marker.map(|Entry { id, created, object }| {
            let details = [text_of(object, "vip_address"), "", "", ""];
            let term = summary_term(text_of(object, "project_id"), *created, details, text_of(object, "name"));
            Marker { term, computed: "", key: Balancer::key_of(&balancers::BalancerId::from_uuid(*id)) }
        });
        order.filter(|_| !self.page.back).map(|order| (order, marker))
    }

    /// Whether an object passes all filters.
    fn admits(&self, object: &Object) -> bool {
        if self.search.as_ref().is_some_and(|search| !is_found(search, object)) {
            return false;
        }
        let has_tag = |tag: &String| object.get("tags").is_some_and(|tags| matches(tags, tag));
        self.filters.iter().all(|(name, wanted)| match *name {
            "tags" => wanted.iter().all(has_tag),
            "tags-any" => wanted.iter().any(has_tag),
            "not-tags" => !wanted.iter().all(has_tag),
            "not-tags-any" => !wanted.iter().any(has_tag),
            _ => object.get(*name).is_some_and(|value| wanted.iter().any(|text| is_equal(value, text))),
        })
    }

    /// Adds candidates to `page`, which never grows beyond its limit. `marker` is the object that the marker names.
    pub(crate) fn extend(&self, page: &mut ResultPage<Entry>, marker: Option<&Entry>, candidates: Vec<Entry>) {
        let is_new = |entry: &Entry| marker.is_none_or(|marker| marker.id != entry.id) && self.admits(&entry.object);
        let mut all: Vec<Entry> = candidates.into_iter().filter(is_new).collect();
        if all.is_empty() {
            return;
        }
        all.append(&mut page.entries);
        all.extend(marker.cloned());
        if let Some(cut) = self.page.page_of(all, sort_value) {
            (page.entries, page.more) = (cut.entries, page.more || cut.more);
        }
    }

    /// The response with one page of the list at `url`.
    pub(crate) fn document(&self, plural: &str, page: ResultPage<Entry>, url: &str) -> Value {
        let ResultPage { mut entries, more } = page;
        // If there was a marker, entries exist on the side from which the page was read.
        let (mut has_previous, mut has_next) = (self.page.marker.is_some(), more);
        if self.page.back {
            entries.reverse();
            (has_previous, has_next) = (has_next, has_previous);
        }
        let previous = entries
            .first()
            .filter(|_| has_previous)
            .map(|first| json!({ "rel": "previous", "href": previous_url(url, &self.pairs, &first.id.to_string()) }));
        let next = entries
            .last()
            .filter(|_| has_next)
            .map(|last| json!({ "rel": "next", "href": next_url(url, &self.pairs, &last.id.to_string()) }));
        let links: Vec<Value> = previous.into_iter().chain(next).collect();
        let objects: Vec<Value> = entries.into_iter().map(|entry| entry.into_value(&self.fields)).collect();
        json!({ plural: objects, format!("{plural}_links"): links })
    }
}

/// The order of `sort`, or else of `sort_key` and `sort_dir`, and then that of creation.
fn order(pairs: &[(String, String)], attribute: impl Fn(&str) -> Option<&'static str>) -> Result<Order, Fault> {
    let mut keys: Vec<_> = items(pairs, "sort").map(|item| item.split_once(':').unwrap_or((item, "asc"))).collect();
    if keys.is_empty() {
        keys.extend(items(pairs, "sort_key").zip(items(pairs, "sort_dir").chain(std::iter::repeat("asc"))));
    }
    let parse = |(key, direction): (&str, &str)| {
        let name = attribute(key)
            .ok_or_else(|| Fault::bad_request(format!("The sort key '{key:.64}' is not an attribute.")))?;
        match direction.to_ascii_lowercase().as_str() {
            "asc" => Ok((name.to_owned(), false)),
            "desc" => Ok((name.to_owned(), true)),
            _ => Err(Fault::bad_request(format!("The sort direction '{direction:.64}' is neither asc nor desc."))),
        }
    };
    let by = keys.into_iter().chain([("created_at", "asc")]).map(parse).collect::<Result<_, Fault>>()?;
    Ok(Order::new(by, false))
}

/// An attribute that is a string; otherwise empty.
fn text_of<'o>(object: &'o Object, attribute: &str) -> &'o str {
    object.get(attribute).and_then(Value::as_str).unwrap_or_default()
}

/// Whether a search finds an object by its name, its id, a VIP, or the address of a member.
fn is_found(search: &Search, object: &Object) -> bool {
    let additional = object.get("additional_vips").and_then(Value::as_array).into_iter().flatten();
    let additional = additional.filter_map(|vip| vip["ip_address"].as_str());
    let mut addresses = additional.chain([text_of(object, "vip_address"), text_of(object, "address")]);
    search.matches(text_of(object, "name"), text_of(object, "id")) || addresses.any(|it| search.matches_ip(it))
}

fn sort_value(entry: &Entry, attribute: &str) -> Value {
    if attribute == "created_at" {
        return entry.created.as_micros().into();
    }
    entry.object.get(attribute).cloned().unwrap_or_default()
}

/// Whether a filter's `text` denotes `value`. Addresses may be in any notation.
fn is_equal(value: &Value, text: &str) -> bool {
    let is_address = |address: IpAddr| match value.as_str() {
        Some(given) => given.parse::<IpAddr>() == Ok(address),
        None => matches(value, &address.to_string()),
    };
    matches(value, text) || text.parse::<IpAddr>().is_ok_and(is_address)
}

/// Whether `value`, or a value inside it, is `text`.
fn matches(value: &Value, text: &str) -> bool {
    match value {
        Value::Null => matches!(text, "" | "None"),
        Value::Bool(given) => api::schema::parse_bool(&Value::from(text)) == Some(*given),
        Value::Number(number) => text.parse::<serde_json::Number>().is_ok_and(|wanted| wanted == *number),
        Value::String(given) => given == text,
        Value::Array(list) => list.iter().any(|item| matches(item, text)),
        Value::Object(members) => members.values().any(|item| matches(item, text)),
    }
}
