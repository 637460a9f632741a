//! Sorts and filters a long list of servers by their [summaries](servers::summary), so that few records are decoded.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashSet};

use api::Fault;
use api::paging::{ResultPage, fill, try_filter};
use networks::search::{holders, port_addresses};
use regex::Regex;
use servers::list::{self, Existence};
use servers::{Server, summary};
use store::list_index::{Column, Marker, Search, SortOrder, Summary, has_many, summaries};
use store::{Reader, Record};

use super::filter::{Filter, ServerQuery};
use super::order::Field;

/// The fields whose columns have their text.
const TEXT_COLUMNS: [(Field, Column); 5] = [
    (Field::Name, Column::NAME),
    (Field::Project, Column::PROJECT),
    (Field::VmState, summary::VM_STATE),
    (Field::Host, summary::NODE),
    (Field::Flavor, summary::FLAVOR),
];

/// The order of a scan for this query, if a scan is the cheapest way to its page. `is_by_age` says that the query has the
/// order of the index by age, which ends with the page unless a filter is selective.
pub(super) fn plan(reader: &Reader<'_>, query: &ServerQuery, is_by_age: bool) -> Option<SortOrder> {
    let columns = if is_by_age {
        query.filters.iter().any(is_selective).then(|| vec![(Column::CREATED, true), (Column::NAME, false)])?
    } else {
        let column = |field: Field| if field == Field::Created { Some(Column::CREATED) } else { text_column(field) };
        let columns = query.order.fields().iter().map(|(field, descends)| Some((column(*field)?, *descends)));
        columns.collect::<Option<Vec<_>>>()?
    };
    let project = query.project.as_deref();
    let is_cheapest = query.existence == Existence::Present
        && has_many(reader, summary::INDEX, project)
        && (query.hosts().is_some() || list::named(reader, query.name_bits(), project, None).is_none());
    is_cheapest.then_some(SortOrder { columns, ids_descend: false })
}

/// The `limit` matching servers that follow `marker`.
pub(super) fn page(
    reader: &Reader<'_>,
    query: &ServerQuery,
    order: SortOrder,
    marker: Option<&Server>,
    limit: usize,
) -> Result<ResultPage<Server>, Fault> {
    let checks: Vec<Check<'_>> = query.filters.iter().filter_map(|filter| Check::of(reader, filter)).collect();
    let (checks, project) = (checks.as_slice(), query.project.as_deref());
    let scan = move || {
        summaries(reader, summary::INDEX, project).filter(move |it| checks.iter().all(|check| check.admits(*it)))
    };
    let marker = marker.map(|server| Marker { term: summary::term(server), computed: "", key: server.key() });
    let candidates = order.sorted(marker, scan).filter_map(|it| it.record::<Server>(reader));
    fill(try_filter(candidates, |server| query.matches(reader, server)), limit)
}

fn text_column(field: Field) -> Option<Column> {
    TEXT_COLUMNS.iter().find(|(known, _)| *known == field).map(|(_, column)| *column)
}

/// Whether the filter may reject most servers, which the index by age would have to decode.
fn is_selective(filter: &Filter) -> bool {
    matches!(filter, Filter::Address(..) | Filter::Is(Field::Flavor, _))
        || matches!(filter, Filter::Search(search) if search.only_name().is_none())
}

/// A filter, applied to summaries.
enum Check<'r> {
    Name(&'r Regex),
    Status(&'r [String]),
    Is(Column, &'r BTreeSet<String>),
    /// The ids of the servers with a matching address.
    Address(HashSet<&'r str>),
    /// A search, and the same ids.
    Search(&'r Search, HashSet<Cow<'r, str>>),
}

impl<'r> Check<'r> {
    /// `None`: the filter needs the record.
    fn of(reader: &'r Reader<'_>, filter: &'r Filter) -> Option<Check<'r>> {
        match filter {
            Filter::Name(pattern) => Some(Check::Name(pattern)),
            Filter::Status(wanted) => Some(Check::Status(wanted)),
            Filter::Is(field, wanted) => Some(Check::Is(text_column(*field)?, wanted)),
            Filter::Address(pattern, v6) => {
                let all = port_addresses(reader, "", false);
                let found = all.filter(|it| it.address.contains(':') == *v6 && pattern.is_match(it.address));
                Some(Check::Address(found.map(|it| it.holder).collect()))
            }
            Filter::Search(search) => Some(Check::Search(search, holders(reader, search).collect())),
            Filter::Description(_)
            | Filter::Since(_)
            | Filter::Before(_)
            | Filter::At(..)
            | Filter::DiskConfig(_)
            | Filter::Locked(_)
            | Filter::Tags(..)
            | Filter::ConfigDrive(_) => None,
        }
    }

    fn admits(&self, server: Summary<'_>) -> bool {
        match self {
            Check::Name(pattern) => pattern.is_match(server.get(Column::NAME)),
            Check::Status(wanted) => wanted.iter().any(|status| status == server.get(summary::STATUS)),
            Check::Is(column, wanted) => wanted.contains(server.get(*column)),
            Check::Address(ids) => ids.contains(server.id()),
            Check::Search(search, ids) => {
                search.matches_summary(server) || (!ids.is_empty() && ids.contains(server.id()))
            }
        }
    }
}
