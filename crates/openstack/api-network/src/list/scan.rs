//! Narrows and sorts a long list with the indexes of [`networks::search`], so that few records are decoded.

use std::collections::HashSet;
use std::marker::PhantomData;

use api::Fault;
use api::list::List;
use api::paging::{ResultPage, fill, try_filter};
use networks::NetError;
use networks::search::{self, ADDRESS_COLUMNS};
use store::list_index::{Column, FEW_RECORDS, Marker, SortOrder, summaries};
use store::{Key, KeyRange, Reader};

use super::{Query, Source, VisibleList, is_visible, no_marker};
use crate::fault::fault;
use crate::resource::{RenderContext, Resource};

/// With more candidates, matches are frequent enough to read a list in order instead.
pub(crate) const CANDIDATES_MAX: usize = 2048;

/// An upper bound of the number of records in `sources`.
pub(crate) fn size(reader: &Reader<'_>, sources: &[Source]) -> usize {
    let size = |source: &Source| match source {
        Source::One(_) => 1,
        Source::Term(index, term) => reader.count_by(index, term),
        Source::All => usize::MAX,
    };
    sources.iter().map(size).fold(0, usize::saturating_add)
}

/// The records with these ids.
pub(crate) fn by_ids(ids: impl IntoIterator<Item = impl ToString>) -> Vec<Source> {
    ids.into_iter().map(|id| Source::One(Some(id.to_string()))).collect()
}

/// The resource's own sources for a query, or else the records that it names or that its search finds.
pub(super) fn sources<R: Resource>(context: &RenderContext<'_>, query: &Query) -> Result<Vec<Source>, NetError> {
    if let Some(ids) = query.values("id").filter(|ids| ids.len() > 1) {
        return Ok(by_ids(ids));
    }
    let sources = R::sources(context, query)?;
    let Some(search) = &query.search else { return Ok(sources) };
    let size = size(context.reader, &sources);
    let found = (size > FEW_RECORDS).then(|| search::find::<R>(context.reader, search, size.min(CANDIDATES_MAX)));
    Ok(found.flatten().map_or(sources, by_ids))
}

/// The page of a sorted list; `None`: it is cheaper or necessary to sort the records.
pub(super) fn sorted_page<R: Resource>(
    context: &RenderContext<'_>,
    query: &Query,
) -> Result<Option<ResultPage<R>>, Fault> {
    let (reader, request) = (context.reader, &query.options);
    let index = R::SUMMARIES.filter(|_| R::SUMMARIZES_UNNAMED && !request.back);
    let order = SortOrder::of(request.order.attributes(), column).filter(|order| !order.columns.is_empty());
    let Some((index, order)) = index.zip(order) else { return Ok(None) };
    let sources = sources::<R>(context, query).map_err(fault)?;
    if size(reader, &sources) <= FEW_RECORDS {
        return Ok(None);
    }
    let list = VisibleList { context, query, of: PhantomData::<R> };
    let marker = match request.marker.as_deref() {
        None => None,
        Some(id) => match list.find(id)? {
            Some(found) if list.matches(&found)? => {
                Some(Marker { term: search::summary(&found), computed: "", key: R::key_of_text(&id) })
            }
            Some(_) | None => return Err(no_marker(id)),
        },
    };
    let keys = keys_of::<R>(reader, &sources);
    // The addresses of a router are not in its summary.
    let (keys, text) = (keys.as_ref(), query.search.as_ref().filter(|search| !search.is_address()));
    let scan = move || {
        let all = summaries(reader, index, None).filter(move |it| text.is_none_or(|text| text.matches_summary(*it)));
        all.filter(move |it| keys.is_none_or(|keys| keys.contains(it.key)))
    };
    let records = order.sorted(marker, scan).filter_map(|it| it.record::<R>(reader));
    let is_listed = |record: &R| -> Result<bool, Fault> { Ok(is_visible(context, record) && list.matches(record)?) };
    let records = records.map(|record| record.map_err(|error| fault(NetError::from(error))));
    fill(try_filter(records, is_listed), request.limit).map(Some)
}

fn column(attribute: &str) -> Option<Column> {
    match attribute {
        "name" => Some(Column::NAME),
        "created_at" => Some(Column::CREATED),
        "project_id" | "tenant_id" => Some(Column::PROJECT),
        "floating_ip_address" => Some(ADDRESS_COLUMNS[0]),
        "fixed_ip_address" => Some(ADDRESS_COLUMNS[1]),
        _ => None,
    }
}

/// The keys of the records in `sources`; `None`: the whole table.
fn keys_of<'r, R: Resource>(reader: &'r Reader<'_>, sources: &'r [Source]) -> Option<HashSet<&'r Key>> {
    let mut keys = HashSet::new();
    for source in sources {
        match source {
            Source::One(None) => {}
            Source::One(Some(id)) => keys.extend(reader.range(KeyRange::one(&R::key_of_text(id))).map(|(key, _)| key)),
            Source::Term(index, term) => keys.extend(reader.keys_by(index, term)),
            Source::All => return None,
        }
    }
    Some(keys)
}
