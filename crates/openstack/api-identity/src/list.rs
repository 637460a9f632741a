//! Keystone-style lists: filtered, sorted, and paginated on request.
//!
//! A list can be filtered and sorted by the attributes that it declares as parameters. Other query parameters are
//! ignored.
//!
//! Pages are read as described in [`api::list`], from the [`Source`] that each resource names.

use api::list::{FilterBudget, List, Order, PageEntries, PageRequest, SEARCH};
use api::paging::{Page, ResultPage, next_url, no_marker, url};
use api::{Fault, Json, Parameters, QueryParams, RequestCx};
use identity::Identity;
use identity::index::Term;
use identity::record::NameOf;
use identity::spelling;
use serde_json::{Value, json};
use store::list_index::Search;
use store::{DecodeError, Reader, Record};

use crate::params::{get, is_no};
use crate::resource::{Field, Object, Resource, base, object};

pub(crate) use store::Source;

/// A stored resource that can be listed.
pub(crate) trait Listable: Resource + Record {
    /// Set if a filter by name also finds the only spelling in another case.
    const NAMES: Option<NameOf> = None;

    /// The candidate records. Filters are applied afterwards, so a superset is fine.
    fn source(_reader: &Reader<'_>, _query: &Query<'_, Self>) -> Result<Source, DecodeError> {
        Ok(Source::All)
    }

    /// Additional filtering that single-attribute comparisons cannot express.
    fn is_listed(&self, _query: &Query<'_, Self>) -> bool {
        true
    }
}

/// The source for a resource whose name is unique within a domain.
pub(crate) fn named_in_domain<T: Resource>(
    reader: &Reader<'_>,
    query: &Query<'_, T>,
    (names, index): (NameOf, &'static str),
) -> Result<Source, DecodeError> {
    Ok(match (query.exact("name"), query.exact("domain_id")) {
        (Some(name), Some(domain)) => Source::One(names.find(reader, domain, name)?),
        (Some(name), None) => Source::Term(index, Term::Name(name).text()),
        (None, Some(domain)) => Source::Term(index, Term::Domain(domain).text()),
        (None, None) => Source::All,
    })
}

/// The parsed query of a list request.
pub(crate) struct Query<'a, T: 'static> {
    pairs: &'a [(String, String)],
    filters: Vec<Filter<'a, T>>,
    search: Option<Search>,
    page_request: PageRequest,
}

/// An attribute filter with its comparison, such as `name__contains=x`.
struct Filter<'a, T: 'static> {
    field: &'static Field<T>,
    comparison: &'a str,
    expected: &'a str,
}

impl<'a, T: Resource> Query<'a, T> {
    fn of<P: Parameters>(params: &'a QueryParams<P>) -> Result<Query<'a, T>, Fault> {
        let pairs = params.pairs.as_slice();
        let declared = |name: &str| {
            let is_declared = P::ALL.iter().any(|param| param.name == name && !param.is_ignored);
            T::field(name).filter(|_| is_declared && !T::CUSTOM_FILTERS.contains(&name))
        };
        let filter = |(name, expected): &'a (String, String)| {
            let (name, comparison) = name.split_once("__").unwrap_or((name.as_str(), ""));
            Some(Filter { field: declared(name)?, comparison, expected: expected.as_str() })
        };
        let sort_key = get(pairs, "sort_key").filter(|key| *key == "id" || declared(key).is_some());
        let (mut budget, mut filters) = (FilterBudget::default(), Vec::new());
        for pair in pairs {
            if let Some(filter) = filter(pair)
                && budget.admit(&pair.0, &pair.1)?
            {
                filters.push(filter);
            }
        }
        let has_search = P::ALL.iter().any(|param| param.name == SEARCH.name);
        let search = get(pairs, SEARCH.name).filter(|_| has_search).and_then(Search::parse);
        Ok(Query { pairs, filters, search, page_request: page_request(pairs, sort_key)? })
    }

    /// The value of a parameter.
    pub(crate) fn get(&self, name: &str) -> Option<&'a str> {
        get(self.pairs, name)
    }

    /// The value of an exact-match filter on an attribute, if any, for use with an index.
    pub(crate) fn exact(&self, name: &str) -> Option<&'a str> {
        let is_exact = |filter: &&Filter<'a, T>| filter.field.name == name && filter.comparison.is_empty();
        self.filters.iter().find(is_exact).map(|filter| filter.expected)
    }

    fn matches(&self, item: &T) -> bool {
        let is_found =
            |search: &Search| search.matches(item.attribute("name").as_str().unwrap_or_default(), &item.id_text());
        self.search.as_ref().is_none_or(is_found)
            && self
                .filters
                .iter()
                .all(|filter| value_matches(&(filter.field.value)(item), filter.comparison, filter.expected))
    }
}

/// The requested page of a list sorted by an attribute, or else by id.
fn page_request(pairs: &[(String, String)], sort_key: Option<&str>) -> Result<PageRequest, Fault> {
    let descends = sort_key.is_some() && get(pairs, "sort_dir") == Some("desc");
    let text = |name: &str| get(pairs, name).map(str::to_owned);
    // For Keystone, zero means no limit.
    let page = Page { limit: text("limit").filter(|limit| limit.parse() != Ok(0_usize)), marker: text("marker") };
    Ok(PageRequest {
        order: Order::new(sort_key.map(|key| (key.to_owned(), descends)).into_iter().collect(), descends),
        limit: page.limit(usize::MAX)?,
        marker: page.marker().map(str::to_owned),
        back: false,
    })
}

/// A resource with its type erased, so that sorting, pagination and the response are compiled once.
trait Entry: Send {
    fn marker(&self) -> String;
    fn attribute(&self, name: &str) -> Value;
    fn to_object(&self, cx: &RequestCx) -> Object;
}

impl<T: Resource> Entry for T {
    fn marker(&self) -> String {
        self.id_text()
    }

    fn attribute(&self, name: &str) -> Value {
        T::field(name).map_or(Value::Null, |field| (field.value)(self))
    }

    fn to_object(&self, cx: &RequestCx) -> Object {
        object(cx, self)
    }
}

fn erase<T: Resource>(item: T) -> Box<dyn Entry> {
    Box::new(item)
}

fn erase_all<T: Resource>(items: Vec<T>) -> Vec<Box<dyn Entry>> {
    items.into_iter().map(erase).collect()
}

/// A store table, filtered by a query.
struct Table<'a, T: 'static> {
    reader: &'a Reader<'a>,
    query: &'a Query<'a, T>,
}

impl<T: Listable> List for Table<'_, T> {
    type Entry = T;

    fn read(&self, from: Option<&str>, back: bool) -> Result<impl Iterator<Item = Result<T, Fault>>, Fault> {
        let items = self.reader.walk::<T>(vec![T::source(self.reader, self.query)?], from, back);
        Ok(items.map(|item| Ok(item?)))
    }

    fn find(&self, id: &str) -> Result<Option<T>, Fault> {
        Ok(self.reader.get_by_text::<T>(&id)?.map(|(item, _)| item))
    }

    fn matches(&self, item: &T) -> Result<bool, Fault> {
        Ok(self.query.matches(item) && item.is_listed(self.query))
    }

    fn value(&self, item: &T, attribute: &str) -> Result<Value, Fault> {
        Ok(item.attribute(attribute))
    }
}

/// Lists the matching records of a table.
pub(crate) async fn table<T: Listable, P: Parameters>(
    cloud: &Identity,
    cx: &RequestCx,
    params: &QueryParams<P>,
) -> Result<Json<Value>, Fault> {
    table_where::<T, P>(cloud, cx, params, None).await
}

/// Like [`table`], with an additional exact-match filter that the query need not contain.
pub(crate) async fn table_where<T: Listable, P: Parameters>(
    cloud: &Identity,
    cx: &RequestCx,
    params: &QueryParams<P>,
    only: Option<(&'static str, &str)>,
) -> Result<Json<Value>, Fault> {
    let stored_name;
    let mut query = Query::<T>::of(params)?;
    if let Some((name, expected)) = only {
        let field = T::field(name).expect("a list is restricted by an attribute that it shows");
        // The first filter selects the source.
        query.filters.insert(0, Filter { field, comparison: "", expected });
    }
    let mut found = cloud.query(|reader| Ok(query.page_request.read(&Table { reader, query: &query }))).await??;
    let is_empty = match &found {
        PageEntries::Page(page) => page.as_ref().is_none_or(|page| page.entries.is_empty()),
        PageEntries::All(all) => all.is_empty(),
    };
    if let Some((kind, name)) = T::NAMES.zip(query.exact("name")).filter(|_| is_empty) {
        stored_name = cloud.query(|reader| Ok(spelling::find(reader, kind, query.exact("domain_id"), name)?)).await?;
        if let Some(stored) = stored_name.as_deref().filter(|stored| *stored != name) {
            let is_respelled = |filter: &&mut Filter<'_, T>| filter.field.name == "name" && filter.expected == name;
            query.filters.iter_mut().filter(is_respelled).for_each(|filter| filter.expected = stored);
            found = cloud.query(|reader| Ok(query.page_request.read(&Table { reader, query: &query }))).await??;
        }
    }
    let found = match found {
        PageEntries::Page(page) => {
            PageEntries::Page(page.map(|ResultPage { entries, more }| ResultPage { entries: erase_all(entries), more }))
        }
        PageEntries::All(all) => PageEntries::All(all.into_iter().map(|(key, item)| (key, erase(item))).collect()),
    };
    let path = format!("{}/{}", T::EXTENSION, T::MANY);
    response(cx, (&path, T::MANY), &params.pairs, &query.page_request, query.page_request.page(found))
}

/// Lists the matching entries of `items`.
pub(crate) fn from_items<T: Resource, P: Parameters>(
    cx: &RequestCx,
    path: &str,
    params: &QueryParams<P>,
    mut items: Vec<T>,
) -> Result<Json<Value>, Fault> {
    let query = Query::<T>::of(params)?;
    items.retain(|item| query.matches(item));
    paginate(cx, (path, T::MANY), &params.pairs, &query.page_request, erase_all(items))
}

/// Lists the requested page of `items`, sorted by id.
pub(crate) fn page<T: Resource>(
    cx: &RequestCx,
    path: &str,
    pairs: &[(String, String)],
    items: Vec<T>,
) -> Result<Json<Value>, Fault> {
    paginate(cx, (path, T::MANY), pairs, &page_request(pairs, None)?, erase_all(items))
}

/// A list that never has entries.
pub(crate) fn empty(cx: &RequestCx, path: &str, plural: &str) -> Json<Value> {
    Json(json!({ plural: [], "links": { "self": format!("{}{path}", base(cx)), "next": null, "previous": null } }))
}

fn paginate(
    cx: &RequestCx,
    list: (&str, &str),
    pairs: &[(String, String)],
    page_request: &PageRequest,
    entries: Vec<Box<dyn Entry>>,
) -> Result<Json<Value>, Fault> {
    response(cx, list, pairs, page_request, page_request.page_of(entries, |entry, name| entry.attribute(name)))
}

fn response(
    cx: &RequestCx,
    (path, plural): (&str, &str),
    pairs: &[(String, String)],
    page_request: &PageRequest,
    paged: Option<ResultPage<Box<dyn Entry>>>,
) -> Result<Json<Value>, Fault> {
    let paged = paged.ok_or_else(|| no_marker(page_request.marker.as_deref().unwrap_or_default()))?;
    let base = format!("{}{path}", base(cx));
    let next = paged.entries.last().filter(|_| paged.more).map(|last| next_url(&base, pairs, &last.marker()));
    let this = url(&base, pairs.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    let mut body = json!({ "links": { "next": next, "self": this, "previous": null } });
    body[plural] = paged.entries.iter().map(|entry| entry.to_object(cx)).collect();
    if paged.more {
        body["truncated"] = json!(true);
    }
    Ok(Json(body))
}

fn value_matches(value: &Value, comparison: &str, expected: &str) -> bool {
    match value {
        Value::Bool(value) => *value != is_no(expected),
        Value::String(value) => compare(value, comparison, expected),
        Value::Null => expected.is_empty() || expected == "None",
        // Array attributes are filtered by `Listable::is_listed`.
        Value::Array(_) => true,
        Value::Number(_) | Value::Object(_) => false,
    }
}

fn compare(value: &str, comparison: &str, expected: &str) -> bool {
    match comparison.strip_prefix('i') {
        Some(comparison) => compare_exactly(&value.to_lowercase(), comparison, &expected.to_lowercase()),
        None => compare_exactly(value, comparison, expected),
    }
}

fn compare_exactly(value: &str, comparison: &str, expected: &str) -> bool {
    match comparison {
        "contains" => value.contains(expected),
        "startswith" => value.starts_with(expected),
        "endswith" => value.ends_with(expected),
        _ => value == expected,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_comparison_name_does_not_recurse() {
        assert!(compare("Admin", "icontains", "DM") && !compare("Admin", "contains", "DM"));
        assert!(compare("Admin", &"i".repeat(1 << 20), "admin"));
    }
}
