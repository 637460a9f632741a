//! List requests: filters on any attribute, field selection, sorting and pagination.
//!
//! Pagination follows [`api::list`], for which a resource names the [`Source`]s of its records.

pub(crate) mod scan;

use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::net::IpAddr;
use std::str::FromStr;

use api::Fault;
use api::list::{FILTERS_MAX, List, Order, PageRequest, SEARCH};
use api::paging::{self, ResultPage};
use network_status::Statuses;
use networks::{InputError, NetError, Networks, OwnedResource, PortId, ProjectId, Requester};
use serde_json::{Map, Value, json};
use store::Record;
use store::list_index::Search;

use crate::body::parse_mac;
use crate::fault::fault;
use crate::resource::{ApiObject, RenderContext, Resource};

pub(crate) use store::Source;

/// The default page size: effectively all entries, as in Neutron.
const PAGE_ENTRIES_MAX: usize = 100_000;
/// The entries examined in one read, which blocks updates of the view.
const SLICE_ENTRIES: usize = 250;
/// The filters whose values Neutron converts to booleans.
const BOOLEAN_FILTERS: [&str; 7] =
    ["admin_state_up", "enable_dhcp", "is_default", "port_security_enabled", "router:external", "shared", "stateful"];
/// The same for integers, without those that can be null.
const INTEGER_FILTERS: [&str; 9] = [
    "default_prefixlen",
    "dscp_mark",
    "ip_version",
    "max_burst_kbps",
    "max_kbps",
    "max_prefixlen",
    "min_kbps",
    "min_prefixlen",
    "mtu",
];

/// A list request's query.
pub(crate) struct Query {
    /// The raw parameters.
    pairs: Vec<(String, String)>,
    /// Filters: a field, and its accepted values.
    filters: BTreeMap<String, BTreeSet<String>>,
    search: Option<Search>,
    /// The requested attributes. If empty, all.
    pub(crate) fields: Vec<String>,
    options: PageRequest,
    /// Whether a limit was given. Only then does the response link to other pages.
    has_pages: bool,
}

/// The id that a query names, for [`Source::by_id`].
impl<'q> From<&'q Query> for Option<&'q str> {
    fn from(query: &'q Query) -> Option<&'q str> {
        query.only("id")
    }
}

/// A resource that can be iterated in id order, from any position, in both directions.
pub(crate) trait Listable: ApiObject {
    /// Its resource type, for not-found errors.
    const KIND: networks::NetResourceKind;

    /// The candidates for the list, starting after the id `from`. `back` iterates in descending order.
    fn walk<'a>(
        context: &'a RenderContext<'a>,
        query: &Query,
        from: Option<&str>,
        back: bool,
    ) -> Result<Box<dyn Iterator<Item = Result<Self, NetError>> + 'a>, NetError>;

    /// The resource with this id, if it is visible.
    fn find(context: &RenderContext<'_>, id: &str) -> Result<Option<Self>, NetError>;

    /// Its id.
    fn id_text(&self) -> String;

    /// Whether a search finds it.
    fn is_found(&self, context: &RenderContext<'_>, search: &Search) -> Result<bool, NetError> {
        let field = Self::fields(context.requester).find(|field| field.name == "name");
        let name = field.map(|field| (field.value)(self, context)).transpose()?.unwrap_or_default();
        Ok(search.matches(name.as_str().unwrap_or_default(), &self.id_text()))
    }

    /// The page of a sorted list, if an index has its order.
    fn sorted_page(_context: &RenderContext<'_>, _query: &Query) -> Result<Option<ResultPage<Self>>, Fault> {
        Ok(None)
    }
}

impl<R: Resource> Listable for R {
    const KIND: networks::NetResourceKind = <R as OwnedResource>::KIND;

    fn walk<'a>(
        context: &'a RenderContext<'a>,
        query: &Query,
        from: Option<&str>,
        back: bool,
    ) -> Result<Box<dyn Iterator<Item = Result<R, NetError>> + 'a>, NetError> {
        let records = context.reader.walk::<R>(scan::sources::<R>(context, query)?, from, back);
        let records = records.map(|record| Ok(record?));
        let visible = |record: &Result<R, NetError>| match record {
            Ok(record) => is_visible(context, record),
            Err(_) => true,
        };
        Ok(Box::new(records.filter(visible)))
    }

    fn find(context: &RenderContext<'_>, id: &str) -> Result<Option<R>, NetError> {
        let Some((record, _)) = context.reader.get_by_text::<R>(&id)? else { return Ok(None) };
        Ok(is_visible(context, &record).then_some(record))
    }

    fn id_text(&self) -> String {
        Record::id(self)
    }

    fn is_found(&self, context: &RenderContext<'_>, search: &Search) -> Result<bool, NetError> {
        networks::search::matches(context.reader, self, search)
    }

    fn sorted_page(context: &RenderContext<'_>, query: &Query) -> Result<Option<ResultPage<R>>, Fault> {
        scan::sorted_page::<R>(context, query)
    }
}

fn is_visible<R: Resource>(context: &RenderContext<'_>, record: &R) -> bool {
    context.requester.owns(record.owner()) || record.is_shared_with(context.reader, &context.requester.project)
}

impl Query {
    /// Parses the raw query of a request.
    pub(crate) fn parse(raw: Option<&str>) -> Result<Query, Fault> {
        let pairs: Vec<_> = form_urlencoded::parse(raw.unwrap_or("").as_bytes()).into_owned().collect();
        let (mut filters, mut fields) = (BTreeMap::<String, BTreeSet<String>>::new(), Vec::new());
        let (mut keys, mut directions) = (Vec::new(), Vec::new());
        let (mut most, mut marker, mut back, mut search) = (None, None, false, None);
        for (name, value) in &pairs {
            match name.as_str() {
                "fields" | "sort_key" | "sort_dir" | "marker" if value.is_empty() => {}
                "fields" => fields.push(value.clone()),
                "sort_key" => keys.push(value.clone()),
                "sort_dir" => directions.push(descending(value)?),
                "limit" => most = limit(value)?,
                "marker" => marker = Some(value.clone()),
                "page_reverse" => back = api::schema::parse_bool(&Value::from(value.as_str())).unwrap_or(false),
                "tags" | "tags-any" | "not-tags" | "not-tags-any" => {
                    filters.entry(name.clone()).or_default().extend(value.split(',').map(str::to_owned));
                }
                other if other == SEARCH.name => search = Search::parse(value),
                _ => {
                    check_filter(name, value)?;
                    filters.entry(name.clone()).or_default().insert(normalize_filter(name, value));
                }
            }
        }
        // These are parsed again for each entry; other values are looked up.
        for name in ["created_at", "updated_at"] {
            if filters.get(name).is_some_and(|values| values.len() > FILTERS_MAX) {
                return Err(Fault::bad_request(format!("{name} has more than {FILTERS_MAX} values. Send fewer.")));
            }
        }
        if !directions.is_empty() && directions.len() != keys.len() {
            return Err(Fault::bad_request("The number of sort_keys and sort_dirs must be same"));
        }
        directions.resize(keys.len(), false);
        let order = Order::new(keys.into_iter().zip(directions).collect(), false);
        let options = PageRequest { order, limit: most.unwrap_or(PAGE_ENTRIES_MAX), marker, back };
        Ok(Query { pairs, filters, search, fields, options, has_pages: most.is_some() })
    }

    /// The value of a filter that has exactly one, for an index lookup instead of a full scan.
    pub(crate) fn only(&self, field: &str) -> Option<&str> {
        let values = self.filters.get(field).filter(|values| values.len() == 1)?;
        values.first().map(String::as_str).filter(|one| !one.is_empty())
    }

    /// The values of a filter, if none is empty.
    pub(crate) fn values(&self, field: &str) -> Option<&BTreeSet<String>> {
        self.filters.get(field).filter(|values| !values.contains(""))
    }

    /// The values of a filter, if all are ids.
    pub(crate) fn ids<I: FromStr>(&self, field: &str) -> Option<Vec<I>> {
        self.values(field)?.iter().map(|id| id.parse().ok()).collect()
    }

    /// The one project that the query filters by, if any.
    pub(crate) fn project(&self) -> Option<ProjectId> {
        self.only("project_id").or_else(|| self.only("tenant_id"))?.parse().ok()
    }

    /// The response to a list request. `url` is the list's address.
    ///
    /// A list in id order is read in slices. As with pages, a change between two slices shows only in the later ones.
    pub(crate) async fn respond<T: Listable>(
        &self,
        cloud: &Networks,
        statuses: &Statuses,
        requester: &Requester,
        url: &str,
    ) -> Result<Value, Fault> {
        let Some(descends) = self.options.order.storage_order() else {
            let answer =
                cloud.read(|reader| Ok(self.answer::<T>(&RenderContext::new(reader, requester, statuses), url)));
            return answer.await.map_err(fault)?;
        };
        let (mut entries, mut resume) = (Vec::new(), None::<String>);
        loop {
            let (after, wanted) = (resume.as_deref(), self.options.limit - entries.len());
            let slice = cloud.read(|reader| {
                Ok(self.slice::<T>(&RenderContext::new(reader, requester, statuses), descends, after, wanted))
            });
            let (page, next) = slice.await.map_err(fault)??;
            entries.extend(page);
            if next.is_none() {
                return Ok(self.document(T::MANY, entries, url));
            }
            resume = next;
            api::serve::offload().await;
        }
    }

    /// At most `wanted` entries of the slice after the id `resume`, or of the first slice. If the page continues in
    /// another slice, also the id at which to resume.
    fn slice<T: Listable>(
        &self,
        context: &RenderContext<'_>,
        descends: bool,
        resume: Option<&str>,
        wanted: usize,
    ) -> Result<(Vec<Rendered>, Option<String>), Fault> {
        let (list, marker) =
            (VisibleList { context, query: self, of: PhantomData::<T> }, self.options.marker.as_deref());
        if resume.is_none() {
            self.check::<T>(context)?;
            if let Some(marker) = marker
                && !list.find(marker)?.map_or(Ok(false), |found| list.matches(&found))?
            {
                return Ok((list.page_after_unknown(marker)?, None));
            }
        }
        let (fields, mut entries) = (self.known_fields::<T>(context), Vec::new());
        for (number, thing) in list.read(resume.or(marker), descends != self.options.back)?.enumerate() {
            let thing = thing?;
            if list.matches(&thing)? {
                entries.push(render(&thing, context, &fields)?);
                if entries.len() == wanted {
                    break;
                }
            }
            if number + 1 == SLICE_ENTRIES {
                return Ok((entries, Some(thing.id_text())));
            }
        }
        Ok((entries, None))
    }

    /// The response to a list request, from a single read.
    pub(crate) fn answer<T: Listable>(&self, context: &RenderContext<'_>, url: &str) -> Result<Value, Fault> {
        self.check::<T>(context)?;
        let page = match T::sorted_page(context, self)? {
            Some(page) => page,
            None => {
                let list = VisibleList { context, query: self, of: PhantomData::<T> };
                let Some(page) = self.options.page(self.options.read(&list)?) else {
                    let entries = list.page_after_unknown(self.options.marker.as_deref().unwrap_or_default())?;
                    return Ok(self.document(T::MANY, entries, url));
                };
                page
            }
        };
        let fields = self.known_fields::<T>(context);
        let entries = page.entries.iter().map(|thing| render(thing, context, &fields)).collect::<Result<_, _>>()?;
        Ok(self.document(T::MANY, entries, url))
    }

    /// The requested attributes that exist, each once. The first request is retained, since none would mean all.
    fn known_fields<T: ApiObject>(&self, context: &RenderContext<'_>) -> Vec<String> {
        let known = T::fields(context.requester).filter_map(|field| self.fields.iter().find(|it| *it == field.name));
        known.chain(self.fields.first()).cloned().collect()
    }

    /// The links of a page, as in Neutron: only a page that is not full ends the list, in the direction of reading.
    fn link_pages(&self, entries: &[Rendered], url: &str) -> Vec<Value> {
        let is_full = entries.len() == self.options.limit;
        let link = |relation: &str, marker: Option<&Rendered>, direction: Option<(&str, &str)>| {
            let pairs = self.pairs.iter().map(|(name, value)| (name.as_str(), value.as_str()));
            let retained = pairs.filter(|(name, _)| !matches!(*name, "marker" | "page_reverse"));
            // An empty page has no marker, and so links to an end of the list.
            let position = marker.map(|(id, _)| ("marker", id.as_str())).into_iter().chain(direction);
            let query =
                form_urlencoded::Serializer::new(String::new()).extend_pairs(retained).extend_pairs(position).finish();
            json!({ "rel": relation, "href": format!("{url}?{query}") })
        };
        let next = (is_full || self.options.back).then(|| link("next", entries.last(), None));
        let previous =
            (is_full || !self.options.back).then(|| link("previous", entries.first(), Some(("page_reverse", "True"))));
        next.into_iter().chain(previous).collect()
    }

    fn document(&self, plural: &str, mut things: Vec<Rendered>, url: &str) -> Value {
        if self.options.back {
            things.reverse();
        }
        let links = if self.has_pages { self.link_pages(&things, url) } else { Vec::new() };
        let mut answer = Map::new();
        answer.insert(plural.to_owned(), things.into_iter().map(|(_, object)| object).collect());
        if !links.is_empty() {
            answer.insert(format!("{plural}_links"), Value::Array(links));
        }
        Value::Object(answer)
    }

    /// Rejects filters and sort keys on unknown fields.
    fn check<T: ApiObject>(&self, context: &RenderContext<'_>) -> Result<(), Fault> {
        let known = |name: &str| T::fields(context.requester).any(|field| field.name == name);
        let sort_keys =
            self.pairs.iter().filter(|(name, key)| name == "sort_key" && !key.is_empty()).map(|(_, key)| key);
        if let Some(key) = sort_keys.into_iter().find(|key| !known(key)) {
            return Err(Fault::bad_request(format!("['{key:.64}'] is invalid attribute for sort_keys")));
        }
        let of_tags = |name: &str| matches!(name, "tags-any" | "not-tags" | "not-tags-any") && known("tags");
        match self.filters.keys().find(|name| !known(name) && !of_tags(name)) {
            Some(name) => Err(Fault::bad_request(format!("['{name:.64}'] is invalid attribute for filtering"))),
            None => Ok(()),
        }
    }

    /// Whether a resource passes all filters.
    fn admits<T: ApiObject>(&self, context: &RenderContext<'_>, thing: &T) -> Result<bool, Fault> {
        for (name, wanted) in &self.filters {
            let of = if name.ends_with("tags-any") || name == "not-tags" { "tags" } else { name };
            let Some(field) = T::fields(context.requester).find(|field| field.name == of) else { continue };
            let value = (field.value)(thing, context).map_err(fault)?;
            let passes = match (name.as_str(), &value) {
                ("tags" | "tags-any" | "not-tags" | "not-tags-any", _) => tags(name, wanted, &value),
                ("fixed_ips", Value::Array(fixed)) => fixed_ips(wanted, fixed)?,
                ("created_at" | "updated_at", Value::String(moment)) => is_at(name, wanted, moment)?,
                _ => matches(&value, wanted),
            };
            if !passes {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// An entry's id and object.
type Rendered = (String, Value);

fn render<T: Listable>(thing: &T, context: &RenderContext<'_>, fields: &[String]) -> Result<Rendered, Fault> {
    Ok((thing.id_text(), Value::Object(thing.object(context, fields).map_err(fault)?)))
}

/// A list as one caller sees it.
struct VisibleList<'a, T> {
    context: &'a RenderContext<'a>,
    query: &'a Query,
    of: PhantomData<T>,
}

impl<T: Listable> VisibleList<'_, T> {
    /// The page after a marker that is not in the list. Only in an empty list is that page certain, as for a client
    /// that has deleted the entries of the last one.
    fn page_after_unknown(&self, marker: &str) -> Result<Vec<Rendered>, Fault> {
        for (number, entry) in self.read(None, false)?.enumerate() {
            // A longer search would block updates of the view.
            if number == SLICE_ENTRIES || self.matches(&entry?)? {
                return Err(no_marker(marker));
            }
        }
        Ok(Vec::new())
    }
}

impl<T: Listable> List for VisibleList<'_, T> {
    type Entry = T;

    fn read(&self, from: Option<&str>, back: bool) -> Result<impl Iterator<Item = Result<T, Fault>>, Fault> {
        let things = T::walk(self.context, self.query, from, back).map_err(fault)?;
        Ok(things.map(|thing| thing.map_err(fault)))
    }

    fn find(&self, id: &str) -> Result<Option<T>, Fault> {
        T::find(self.context, id).map_err(fault)
    }

    fn matches(&self, thing: &T) -> Result<bool, Fault> {
        if let Some(search) = &self.query.search
            && !thing.is_found(self.context, search).map_err(fault)?
        {
            return Ok(false);
        }
        self.query.admits(self.context, thing)
    }

    fn value(&self, thing: &T, attribute: &str) -> Result<Value, Fault> {
        // Not every resource has an `id` attribute, but pagination needs it.
        if attribute == "id" {
            return Ok(Value::from(thing.id_text()));
        }
        let field = T::fields(self.context.requester).find(|field| field.name == attribute);
        field.map_or(Ok(Value::Null), |field| (field.value)(thing, self.context)).map_err(fault)
    }
}

fn no_marker(marker: &str) -> Fault {
    let marker: String = marker.chars().take(64).collect();
    paging::no_marker(&marker).kind("HTTPBadRequest")
}

fn descending(text: &str) -> Result<bool, Fault> {
    match text {
        "asc" => Ok(false),
        "desc" => Ok(true),
        _ => Err(Fault::bad_request(format!(
            "['{text:.64}'] is invalid value for sort_dirs, valid value is 'asc' and 'desc'"
        ))),
    }
}

fn limit(text: &str) -> Result<Option<usize>, Fault> {
    match text.trim().parse::<usize>() {
        Ok(0) => Ok(None),
        Ok(limit) => Ok(Some(limit)),
        Err(_) => {
            let reason = format!("Limit must be an integer 0 or greater and not '{text:.64}'.");
            Err(fault(InputError::Request { resource: "limit", reason }.into()))
        }
    }
}

/// Refuses a value that is not of its attribute's type, since an empty list would hide the mistake.
fn check_filter(name: &str, text: &str) -> Result<(), Fault> {
    let problem = if BOOLEAN_FILTERS.contains(&name) && api::schema::parse_bool(&Value::from(text)).is_none() {
        "cannot be converted to boolean"
    } else if INTEGER_FILTERS.contains(&name) && text.parse::<i64>().is_err() {
        "is not an integer"
    } else {
        return Ok(());
    };
    Err(fault(NetError::Invalid(format!("'{text:.64}' {problem}. Correct the filter {name}."))))
}

/// Normalises a filter value to the form that responses use.
fn normalize_filter(name: &str, text: &str) -> String {
    let address = |text: &str| text.parse::<IpAddr>().ok().map(|address| address.to_string());
    let shown = match name {
        "mac_address" => parse_mac(text).map(|mac| mac.to_string()),
        "gateway_ip" | "dns_nameservers" | "floating_ip_address" | "fixed_ip_address" => address(text),
        "cidr" | "normalized_cidr" | "remote_ip_prefix" | "prefixes" => {
            networks::address::parse_range(text).map(|range| range.to_string()).or_else(|| address(text))
        }
        "fixed_ips" => text.strip_prefix("ip_address=").and_then(|text| Some(format!("ip_address={}", address(text)?))),
        "protocol" | "direction" => Some(text.to_ascii_lowercase()),
        "ethertype" => ["IPv4", "IPv6"].into_iter().find(|one| one.eq_ignore_ascii_case(text)).map(str::to_owned),
        // A device id is free text set by the port's owner.
        "device_id" => None,
        _ if name == "id" || name.ends_with("_id") => text.parse::<PortId>().ok().map(|_| text.to_ascii_lowercase()),
        _ => None,
    };
    shown.unwrap_or_else(|| text.to_owned())
}

/// Whether one of the `wanted` times equals `moment`, in any notation.
fn is_at(name: &str, wanted: &BTreeSet<String>, moment: &str) -> Result<bool, Fault> {
    let wrong =
        |text: &str| Fault::bad_request(format!("Invalid input for {name}. Reason: '{text:.64}' is not a time."));
    let seconds = |text: &str| api::time::parse(text).map(world::Wall::as_secs);
    let wanted = wanted.iter().map(|text| seconds(text).ok_or_else(|| wrong(text)));
    Ok(wanted.collect::<Result<Vec<_>, _>>()?.into_iter().any(|wanted| Some(wanted) == seconds(moment)))
}

/// Whether `value`, or a value inside it, is one of the `wanted`.
fn matches(value: &Value, wanted: &BTreeSet<String>) -> bool {
    match value {
        Value::Null => wanted.contains("") || wanted.contains("None"),
        Value::Bool(flag) => {
            wanted.iter().any(|text| api::schema::parse_bool(&Value::from(text.as_str())) == Some(*flag))
        }
        Value::Number(number) => wanted.contains(&number.to_string()),
        Value::String(text) => wanted.contains(text),
        Value::Array(list) => list.iter().any(|item| matches(item, wanted)),
        Value::Object(map) => map.values().any(|item| matches(item, wanted)),
    }
}

/// The cost depends on the resource's tags, not on the number of `wanted` ones.
fn tags(filter: &str, wanted: &BTreeSet<String>, has: &Value) -> bool {
    let has: Vec<&str> = has.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    let has_all = || wanted.iter().all(|tag| has.contains(&tag.as_str()));
    let has_any = || has.iter().any(|tag| wanted.contains(*tag));
    match filter {
        "tags" => has_all(),
        "tags-any" => has_any(),
        "not-tags" => !has_all(),
        _ => !has_any(),
    }
}

/// `ip_address=…`, `subnet_id=…`, `ip_address_substr=…`: at least one value of each kind must match.
fn fixed_ips(wanted: &BTreeSet<String>, fixed: &[Value]) -> Result<bool, Fault> {
    let mut kinds: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for wanted in wanted {
        match wanted.split_once('=') {
            Some((kind @ ("ip_address" | "subnet_id" | "ip_address_substr"), value)) => {
                kinds.entry(kind).or_default().push(value);
            }
            Some(_) | None => {
                let keys = "The keys of fixed_ips are ip_address, ip_address_substr and subnet_id";
                let reason = format!("'{wanted:.64}' is not of the form <key>=[value]. {keys}.");
                return Err(fault(NetError::Invalid(reason)));
            }
        }
    }
    let part = |fixed: &Value, kind: &str, value: &str| {
        let is_partial = kind == "ip_address_substr";
        let field = fixed.get(if is_partial { "ip_address" } else { kind }).and_then(Value::as_str).unwrap_or("");
        if is_partial { field.contains(value) } else { field == value }
    };
    Ok(kinds.iter().all(|(kind, values)| values.iter().any(|value| fixed.iter().any(|f| part(f, kind, value)))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tag_filters_are_split_once_into_distinct_tags() {
        let query = Query::parse(Some(&format!("tags-any={}b&tags-any=c", "a,".repeat(5000)))).unwrap();
        let wanted = &query.filters["tags-any"];
        assert_eq!(wanted.iter().map(String::as_str).collect::<Vec<_>>(), ["a", "b", "c"]);
        let check = |has: Value| ["tags", "tags-any", "not-tags", "not-tags-any"].map(|name| tags(name, wanted, &has));
        assert_eq!(check(json!(["d", "c", "b", "a"])), [true, true, false, false]);
        assert_eq!(check(json!(["b"])), [false, true, true, false]);
        assert_eq!(check(json!(["d"])), [false, false, true, true]);
    }
}
