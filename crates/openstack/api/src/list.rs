//! Resource lists: from a page request to the entries of the page.
//!
//! Each resource implements [`List`] to define its source, filters and attributes. A page in the default order, by id,
//! costs only its own entries: reading starts after the marker and stops when the page is full. Any other order first
//! reads all matching entries, unless the family selects the page from an index of summaries (`store::list_index`).
//!
//! Resources indexed in another order, such as servers by age, are read by their family, which builds pages with
//! [`fill`].

use std::cmp::Ordering;
use std::collections::BTreeSet;

use serde_json::Value;

use crate::describe::Param;
use crate::fault::Fault;
use crate::paging::{ResultPage, fill, try_filter};

/// The attribute by which entries are stored in order.
const ID: &str = "id";

/// The filter for search boxes, which the long lists of all APIs have.
pub const SEARCH: Param = Param::new(
    "mainstay:search",
    "An extension: a literal part of the name in any letter case, the id or its first eight or more digits, or an \
     address of the resource.",
);

/// The maximum number of different conditions that each entry of a list is tested for. Alternative values of one
/// attribute, as in `id=A&id=B`, are one condition.
pub const FILTERS_MAX: usize = 200;

/// Admits the filter parameters of one query, so that the work per entry is bounded.
#[derive(Default)]
pub struct FilterBudget(BTreeSet<(String, String)>);

impl FilterBudget {
    /// Whether this filter must be applied: a repeated one has no effect. Fails beyond [`FILTERS_MAX`].
    pub fn admit(&mut self, name: &str, value: &str) -> Result<bool, Fault> {
        let is_new = self.0.insert((name.to_owned(), value.to_owned()));
        if self.0.len() > FILTERS_MAX {
            return Err(Fault::bad_request(format!("The query has more than {FILTERS_MAX} filters. Send fewer.")));
        }
        Ok(is_new)
    }
}

/// The entries of a resource that one caller requests.
pub trait List {
    /// The listed type.
    type Entry;

    /// The candidate entries in id order, starting after the id `from`; `back` reverses the direction.
    fn read(&self, from: Option<&str>, back: bool) -> Result<impl Iterator<Item = Result<Self::Entry, Fault>>, Fault>;

    /// The candidate entry with this id, if any.
    fn find(&self, id: &str) -> Result<Option<Self::Entry>, Fault>;

    /// Whether an entry passes all filters.
    fn matches(&self, entry: &Self::Entry) -> Result<bool, Fault>;

    /// An attribute of an entry. `id` must be a unique string.
    fn value(&self, entry: &Self::Entry, attribute: &str) -> Result<Value, Fault>;
}

/// The sort attributes, each with whether it descends. The last one is the id, so there are no ties.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order(Vec<(String, bool)>);

impl Order {
    /// Sorts by these attributes, and breaks ties by id, optionally descending.
    pub fn new(mut by: Vec<(String, bool)>, ids_descend: bool) -> Order {
        // A repeated attribute cannot change the order, and would be read again for each entry.
        let mut seen = BTreeSet::new();
        by.retain(|(attribute, _)| seen.insert(attribute.clone()));
        match by.iter().position(|(attribute, _)| attribute == ID) {
            Some(id) => by.truncate(id + 1),
            None => by.push((ID.to_owned(), ids_descend)),
        }
        Order(by)
    }

    /// The attributes, each with whether it descends. The last one is the id.
    pub fn attributes(&self) -> &[(String, bool)] {
        &self.0
    }

    /// If this is the storage order, whether it descends.
    pub fn storage_order(&self) -> Option<bool> {
        self.0.first().filter(|(attribute, _)| attribute == ID).map(|(_, descends)| *descends)
    }

    /// The sort key of an entry with these attributes.
    fn sort_key<E>(&self, value: impl Fn(&str) -> Result<Value, E>) -> Result<SortKey, E> {
        self.0.iter().map(|(attribute, _)| value(attribute)).collect()
    }

    fn compare(&self, one: &SortKey, other: &SortKey) -> Ordering {
        let mut orders = one.iter().zip(other).zip(&self.0).map(|((one, other), (_, descends))| {
            let order = compare(one, other);
            if *descends { order.reverse() } else { order }
        });
        orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
    }
}

/// The values of the sort attributes.
type SortKey = Vec<Value>;

/// The requested page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageRequest {
    /// How the list is sorted.
    pub order: Order,
    /// The page size.
    pub limit: usize,
    /// The id of the entry after which the page begins.
    pub marker: Option<String>,
    /// The page ends before the marker instead, or with the last entry. Its entries are in reverse order.
    pub back: bool,
}

/// The entries read for a page.
pub enum PageEntries<T> {
    /// The page itself. `None`: its marker is not in the list.
    Page(Option<ResultPage<T>>),
    /// All matching entries, still unsorted.
    All(Vec<(SortKey, T)>),
}

impl PageRequest {
    /// Reads the entries that the page needs. [`PageRequest::page`] builds the page from them, after the view is
    /// released.
    pub fn read<L: List>(&self, list: &L) -> Result<PageEntries<L::Entry>, Fault> {
        let marker = self.marker.as_deref();
        let Some(descends) = self.order.storage_order() else {
            let all = try_filter(list.read(None, false)?, |entry| list.matches(entry)).map(|entry| {
                let entry = entry?;
                Ok((self.order.sort_key(|attribute| list.value(&entry, attribute))?, entry))
            });
            return Ok(PageEntries::All(all.collect::<Result<_, Fault>>()?));
        };
        if let Some(marker) = marker {
            let found = list.find(marker)?;
            if !found.map_or(Ok(false), |found| list.matches(&found))? {
                return Ok(PageEntries::Page(None));
            }
        }
        let entries = try_filter(list.read(marker, descends != self.back)?, |entry| list.matches(entry));
        Ok(PageEntries::Page(Some(fill(entries, self.limit)?)))
    }

    /// The page. `None`: its marker is not in the list.
    pub fn page<T>(&self, found: PageEntries<T>) -> Option<ResultPage<T>> {
        let mut all = match found {
            PageEntries::Page(page) => return page,
            PageEntries::All(all) => all,
        };
        all.sort_by(|(one, _), (other, _)| self.order.compare(one, other));
        if self.back {
            all.reverse();
        }
        let id = |(key, _): &(SortKey, T)| key.last().and_then(Value::as_str).unwrap_or_default().to_owned();
        let ResultPage { entries, more } = ResultPage::cut(all, self.marker.as_deref(), self.limit, id)?;
        Some(ResultPage { entries: entries.into_iter().map(|(_, entry)| entry).collect(), more })
    }

    /// The page of `entries`, which were read by other means. `None`: its marker is not among them.
    pub fn page_of<T>(&self, entries: Vec<T>, value: impl Fn(&T, &str) -> Value) -> Option<ResultPage<T>> {
        let key = |entry: &T| self.order.0.iter().map(|(attribute, _)| value(entry, attribute)).collect();
        self.page(PageEntries::All(entries.into_iter().map(|entry| (key(&entry), entry)).collect()))
    }
}

/// Null sorts first.
fn compare(one: &Value, other: &Value) -> Ordering {
    match (one, other) {
        (Value::String(one), Value::String(other)) => one.cmp(other),
        (Value::Number(one), Value::Number(other)) => one.as_i64().cmp(&other.as_i64()),
        (Value::Bool(one), Value::Bool(other)) => one.cmp(other),
        (one, other) => (!one.is_null()).cmp(&!other.is_null()),
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use serde_json::json;

    use super::*;

    /// The numbers below a hundred, filtered to the even ones.
    #[derive(Default)]
    struct Numbers {
        read: Cell<usize>,
    }

    impl List for Numbers {
        type Entry = u32;

        fn read(&self, from: Option<&str>, back: bool) -> Result<impl Iterator<Item = Result<u32, Fault>>, Fault> {
            let from = from.map(|from| from.parse::<u32>().unwrap());
            let mut numbers: Vec<u32> = (0..100).collect();
            if back {
                numbers.reverse();
            }
            let is_after =
                move |number: &u32| from.is_none_or(|from| if back { *number < from } else { *number > from });
            let count = |_: &u32| self.read.set(self.read.get() + 1);
            Ok(numbers.into_iter().filter(is_after).inspect(count).map(Ok))
        }

        fn find(&self, id: &str) -> Result<Option<u32>, Fault> {
            Ok(id.parse().ok().filter(|number| *number < 100))
        }

        fn matches(&self, number: &u32) -> Result<bool, Fault> {
            Ok(number.is_multiple_of(2))
        }

        fn value(&self, number: &u32, attribute: &str) -> Result<Value, Fault> {
            Ok(if attribute == ID { json!(format!("{number:02}")) } else { json!(number % 10) })
        }
    }

    /// Checks a page and how many entries are read for it.
    fn check(by: &[(&str, bool)], marker: Option<&str>, back: bool, expected: Option<[u32; 3]>, read: usize) {
        let order = Order::new(by.iter().map(|(by, descends)| ((*by).to_owned(), *descends)).collect(), false);
        let request = PageRequest { order, limit: 3, marker: marker.map(str::to_owned), back };
        let numbers = Numbers::default();
        let page = request.page(request.read(&numbers).unwrap());
        assert_eq!(page, expected.map(|entries| ResultPage { entries: entries.into(), more: true }), "{request:?}");
        assert_eq!(numbers.read.get(), read, "{request:?}");
    }

    #[test]
    fn page_by_id_reads_only_its_entries() {
        check(&[], None, false, Some([0, 2, 4]), 7);
        check(&[], Some("50"), false, Some([52, 54, 56]), 8);
        check(&[], Some("50"), true, Some([48, 46, 44]), 8);
        check(&[("id", true), ("digit", false)], Some("50"), false, Some([48, 46, 44]), 8);
        check(&[], Some("51"), false, None, 0);
        check(&[], Some("x"), false, None, 0);
    }

    #[test]
    fn repeated_sort_keys_and_filters_count_once() {
        let by = |descends| ("name".to_owned(), descends);
        let order = Order::new([vec![by(true)], vec![by(false); 1100]].concat(), false);
        assert_eq!(order.0, [by(true), (ID.to_owned(), false)]);
        let mut budget = FilterBudget::default();
        assert_eq!((0..1100).filter(|_| budget.admit("tag", "a").unwrap()).count(), 1);
        assert_eq!((0..1100).take_while(|number| budget.admit("size", &number.to_string()).is_ok()).count(), 199);
    }

    #[test]
    fn other_orders_paginate_consistently() {
        check(&[("digit", false)], None, false, Some([0, 10, 20]), 100);
        check(&[("digit", false)], Some("80"), false, Some([90, 2, 12]), 100);
        check(&[("digit", false)], Some("12"), true, Some([2, 90, 80]), 100);
        check(&[("digit", true)], None, false, Some([8, 18, 28]), 100);
        check(&[("digit", true), ("id", true)], None, false, Some([98, 88, 78]), 100);
        check(&[("digit", false)], Some("51"), false, None, 100);
    }
}
