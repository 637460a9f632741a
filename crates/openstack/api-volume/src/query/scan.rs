//! Sorts and filters a long list by its [summaries](volumes::summary), so that few records are decoded.

use api::Fault;
use api::list::{List, PageEntries, PageRequest};
use api::paging::{fill, try_filter};
use store::Record;
use store::list_index::{Column, Marker, SortOrder, Summary, has_many, summaries};
use volumes::summary::{self, StatusCache};
use volumes::{ResourceKind, VolumeRecord};

use super::{Filter, QueryList};
use crate::info::VolumeInfo;

/// The page of `request`; `None`: it is cheaper or necessary to read the records.
pub(super) fn read(list: &QueryList<'_, '_>, request: &PageRequest) -> Result<Option<PageEntries<VolumeInfo>>, Fault> {
    let (reader, kind, filters) = (list.reader, list.query.resource_kind, list.query.filters.as_slice());
    let (index, project) = (summary::index_of(kind), list.query.project.as_ref().map(|project| project.as_str()));
    let sort_column = |attribute: &str| if attribute == "size" { Some(summary::SIZE) } else { column(kind, attribute) };
    let Some(mut order) = SortOrder::of(request.order.attributes(), sort_column) else { return Ok(None) };
    let filtered: Vec<Column> = filters.iter().filter_map(|filter| column_of(kind, filter)).collect();
    if (order.columns.is_empty() && filtered.is_empty()) || !has_many(reader, index, project) {
        return Ok(None);
    }
    // A position is the creation time and the id.
    order.columns.push((Column::CREATED, order.ids_descend));
    let marker = match request.marker.as_deref().map(|position| list.find(position)).transpose()? {
        None => None,
        Some(Some(info)) if list.matches(&info)? => {
            Some(Marker { term: summary::term(&info.volume), computed: info.status.as_str(), key: info.volume.key() })
        }
        Some(_) => return Ok(Some(PageEntries::Page(None))),
    };
    let is_sorted_by_status = order.columns.iter().any(|(column, _)| *column == Column::COMPUTED);
    let statuses = (is_sorted_by_status || filtered.contains(&Column::COMPUTED)).then(|| StatusCache::new(reader));
    let statuses = statuses.as_ref();
    let scan = move || {
        let all = summaries(reader, index, project);
        let all = all.map(move |it| statuses.map_or(it, |statuses| it.with_computed(statuses.of(it))));
        all.filter(move |it| filters.iter().all(|filter| admits(kind, filter, *it)))
    };
    let volumes = order.sorted(marker, scan).filter_map(|it| it.record::<VolumeRecord>(reader));
    let infos = volumes.map(|volume| VolumeInfo::of(reader, volume?));
    let page = fill(try_filter(infos, |info| list.matches(info)), request.limit)?;
    Ok(Some(PageEntries::Page(Some(page))))
}

/// The column that has the text of an attribute.
fn column(kind: ResourceKind, attribute: &str) -> Option<Column> {
    match attribute {
        "name" => Some(Column::NAME),
        "host" => Some(summary::HOST),
        "volume_id" => Some(summary::ORIGINAL),
        // The status of each backup depends on its own image, so none can be shared.
        "status" if kind != ResourceKind::Backups => Some(Column::COMPUTED),
        _ => None,
    }
}

/// The column that a filter reads; `None`: it needs the record.
fn column_of(kind: ResourceKind, filter: &Filter) -> Option<Column> {
    match filter {
        Filter::Is(attribute, _) | Filter::Has(attribute, _) => column(kind, attribute),
        Filter::Search(_) => Some(Column::NAME),
        Filter::Metadata(_) | Filter::ImageMetadata(_) | Filter::Time { .. } => None,
    }
}

/// Whether a volume may pass a filter.
fn admits(kind: ResourceKind, filter: &Filter, volume: Summary<'_>) -> bool {
    match filter {
        Filter::Is(attribute, wanted) => column(kind, attribute).is_none_or(|it| volume.get(it) == wanted.as_str()),
        Filter::Has(attribute, part) => column(kind, attribute).is_none_or(|it| volume.get(it).contains(part.as_str())),
        Filter::Search(search) => search.matches_summary(volume),
        Filter::Metadata(_) | Filter::ImageMetadata(_) | Filter::Time { .. } => true,
    }
}
