//! Pagination with `limit` and `marker`, common to all families, and links to other pages.

use crate::fault::Fault;

/// The default and maximum page size.
pub const PAGE_ENTRIES_MAX: usize = 1000;

/// The pagination parameters. Flatten it into a query with `#[serde(flatten)]`, or deserialize it on its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Deserialize)]
pub struct Page {
    /// The page size, as a string because clients send arbitrary values.
    pub limit: Option<String>,
    /// The id of the last entry of the previous page.
    pub marker: Option<String>,
}

/// One page and whether more follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResultPage<T> {
    /// The entries.
    pub entries: Vec<T>,
    /// Whether more entries follow the last one.
    pub more: bool,
}

impl Page {
    /// The number of entries to return, at most `max`. Absent means `max`.
    pub fn limit(&self, max: usize) -> Result<usize, Fault> {
        let Some(text) = self.limit.as_deref() else { return Ok(max) };
        match text.parse::<usize>() {
            Ok(limit) => Ok(limit.min(max)),
            Err(_) => Err(Fault::bad_request(format!("The limit {text:?} is not a whole number of zero or more."))),
        }
    }

    /// The entry after which the page begins.
    pub fn marker(&self) -> Option<&str> {
        self.marker.as_deref().filter(|marker| !marker.is_empty())
    }

    /// Cuts `all` (in its final order) down to the page. A marker that is not in it is a 400.
    pub fn cut<T>(&self, all: Vec<T>, max: usize, id_of: impl Fn(&T) -> String) -> Result<ResultPage<T>, Fault> {
        let (limit, marker) = (self.limit(max)?, self.marker());
        ResultPage::cut(all, marker, limit, id_of).ok_or_else(|| no_marker(marker.unwrap_or_default()))
    }
}

impl<T> ResultPage<T> {
    /// The page after the marker in `all`, which is in its final order. `None`: the marker is not in it.
    pub fn cut(all: Vec<T>, marker: Option<&str>, limit: usize, id_of: impl Fn(&T) -> String) -> Option<ResultPage<T>> {
        let start = match marker {
            None => 0,
            Some(marker) => all.iter().position(|entry| id_of(entry) == marker)? + 1,
        };
        let more = all.len().saturating_sub(start) > limit;
        Some(ResultPage { entries: all.into_iter().skip(start).take(limit).collect(), more })
    }
}

/// The first page of `found`. The rest is not read.
pub fn fill<T, E>(found: impl Iterator<Item = Result<T, E>>, limit: usize) -> Result<ResultPage<T>, E> {
    let mut entries = Vec::new();
    for entry in found {
        let entry = entry?;
        if entries.len() == limit {
            return Ok(ResultPage { entries, more: true });
        }
        entries.push(entry);
    }
    Ok(ResultPage { entries, more: false })
}

/// Filters entries, passing errors through.
pub fn try_filter<T, E: Into<F>, F>(
    found: impl Iterator<Item = Result<T, E>>,
    matches: impl Fn(&T) -> Result<bool, F>,
) -> impl Iterator<Item = Result<T, F>> {
    found.filter_map(move |found| match found {
        Ok(found) => matches(&found).map(|matches| matches.then_some(found)).transpose(),
        Err(error) => Some(Err(error.into())),
    })
}

/// The error for a marker that is not in the list.
pub fn no_marker(marker: &str) -> Fault {
    Fault::bad_request(format!("The marker {marker} is not in the list."))
}

/// The URL of a list: `base` with a query.
pub fn url<'q>(base: &str, query: impl IntoIterator<Item = (&'q str, &'q str)>) -> String {
    let mut text = form_urlencoded::Serializer::new(String::new());
    for (name, value) in query {
        if value.is_empty() {
            text.append_key_only(name);
        } else {
            text.append_pair(name, value);
        }
    }
    let query = text.finish();
    if query.is_empty() { base.to_owned() } else { format!("{base}?{query}") }
}

/// The URL of the page after `marker`: `base` with this page's other query parameters.
pub fn next_url(base: &str, query: &[(String, String)], marker: &str) -> String {
    url(base, without_position(query).chain([("marker", marker)]))
}

/// The URL of the page that ends before `marker`.
pub fn previous_url(base: &str, query: &[(String, String)], marker: &str) -> String {
    url(base, without_position(query).chain([("marker", marker), ("page_reverse", "True")]))
}

fn without_position(query: &[(String, String)]) -> impl Iterator<Item = (&str, &str)> {
    let query = query.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    query.filter(|(name, _)| !matches!(*name, "marker" | "page_reverse"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(limit: Option<&str>, marker: Option<&str>) -> Page {
        Page { limit: limit.map(str::to_owned), marker: marker.map(str::to_owned) }
    }

    fn check(limit: Option<&str>, marker: Option<&str>, expected: Option<(&[u32], bool)>) {
        let cut = page(limit, marker).cut(vec![1u32, 2, 3, 4], 3, u32::to_string).ok();
        let expected = expected.map(|(entries, more)| ResultPage { entries: entries.to_vec(), more });
        assert_eq!(cut, expected, "{limit:?} {marker:?}");
    }

    #[test]
    fn lists_are_cut_into_pages() {
        check(None, None, Some((&[1, 2, 3], true)));
        check(Some("0"), None, Some((&[], true)));
        check(Some("2"), Some("1"), Some((&[2, 3], true)));
        check(Some("99"), Some("2"), Some((&[3, 4], false)));
        check(None, Some("4"), Some((&[], false)));
        check(None, Some("9"), None);
        check(Some("-1"), None, None);
        check(Some("x"), None, None);
    }

    #[test]
    fn fill_stops_reading_after_the_page() {
        for (limit, expected) in [(0, (vec![], true)), (2, (vec![2, 4], true)), (3, (vec![2, 4, 6], false))] {
            let mut read = 0;
            let found = (1..8).inspect(|number| read = *number).map(Ok::<u32, Fault>);
            let paged = fill(try_filter(found, |number| Ok::<_, Fault>(number % 2 == 0)), limit).unwrap();
            assert_eq!((paged.entries, paged.more), expected);
            assert_eq!(read, (2 * limit as u32 + 2).min(7));
        }
    }

    #[test]
    fn urls_of_pages_keep_the_filters() {
        let query = [("limit", "2"), ("marker", "a"), ("name", "x y"), ("effective", ""), ("page_reverse", "1")];
        let query = query.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(next_url("/servers", &query, "b&c"), "/servers?limit=2&name=x+y&effective&marker=b%26c");
        assert_eq!(previous_url("/servers", &query[..2], "b"), "/servers?limit=2&marker=b&page_reverse=True");
        assert_eq!(url("/servers", []), "/servers");
    }
}
