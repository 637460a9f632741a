//! The parsed query of an image list.
//!
//! Without a visibility filter, a project sees its own images, public ones, and shared ones that it has accepted; an
//! administrator sees all. Hidden images are omitted unless requested.

use api::Fault;
use api::list::{FilterBudget, SEARCH};
use images::{Image, ImageList, MemberStatus, Part, Project, SortOrder, Viewer, Visibility};
use store::list_index::Search;

use crate::field::Field;
use crate::filter::{Filter, boolean, number, word};
use crate::sort::{Sort, SortParams};

const PAGE_ENTRIES_DEFAULT: usize = 100;
const PAGE_ENTRIES_MAX: usize = 1000;

/// Filters, sort order and pagination of an image list.
pub(crate) struct ListQuery {
    filters: Vec<Filter>,
    /// A part of the name, or the id.
    pub(crate) search: Option<Search>,
    visibility: Option<Visibility>,
    /// Whether to include other projects' community images, which are usable but unlisted by default.
    community: bool,
    hidden: bool,
    /// `None`: any member status.
    membership: Option<MemberStatus>,
    /// The sort order.
    pub(crate) sort: Sort,
    /// The number of images on a page.
    pub(crate) limit: usize,
    /// The id of the last image of the previous page.
    pub(crate) marker: Option<String>,
}

impl ListQuery {
    pub(crate) fn parse(pairs: Vec<(String, String)>) -> Result<ListQuery, Fault> {
        let (mut filters, mut sorting) = (Vec::new(), SortParams::default());
        let (mut visibility, mut membership, mut hidden) = (None, Some(MemberStatus::Accepted), false);
        let (mut limit, mut marker, mut community) = (PAGE_ENTRIES_DEFAULT, None, false);
        let (mut budget, mut search) = (FilterBudget::default(), None);
        for (name, value) in pairs {
            match name.as_str() {
                "limit" => limit = number(&name, &value)?.min(PAGE_ENTRIES_MAX),
                "marker" => marker = Some(value),
                "visibility" if value == "all" => (visibility, community) = (None, true),
                "visibility" => {
                    visibility = Some(word(&name, &value, Visibility::from_name)?);
                    community = visibility == Some(Visibility::Community);
                }
                "member_status" if value == "all" => membership = None,
                "member_status" => membership = Some(word(&name, &value, MemberStatus::from_name)?),
                "os_hidden" => hidden = boolean(&name, &value)?,
                "sort" => sorting.combined = Some(value),
                "sort_key" => sorting.keys.push(value),
                "sort_dir" => sorting.directions.push(value),
                other if other == SEARCH.name => search = Search::parse(&value),
                _ if budget.admit(&name, &value)? => filters.push(Filter::parse(name, value)?),
                _ => {}
            }
        }
        Ok(ListQuery {
            filters,
            search,
            visibility,
            community,
            hidden,
            membership,
            sort: sorting.parse()?,
            limit,
            marker,
        })
    }

    /// The candidate images for this viewer. Fewer may [match](ListQuery::matches) the filters.
    pub(crate) fn list(&self, viewer: &Viewer) -> ImageList {
        ImageList { parts: self.parts(viewer), hidden: self.hidden, name: self.only(Field::Name).map(str::to_owned) }
    }

    fn parts(&self, viewer: &Viewer) -> Vec<Part> {
        let owner = self.only(Field::Owner).map(Project::new);
        let is_wanted = |visibility: &Visibility| self.visibility.is_none_or(|wanted| wanted == *visibility);
        let mut parts = Vec::new();
        for visibility in Visibility::ALL.iter().copied().filter(is_wanted) {
            let is_open = match visibility {
                Visibility::Public => true,
                Visibility::Community => self.community,
                Visibility::Shared | Visibility::Private => false,
            };
            if viewer.admin || is_open {
                parts.push(match &owner {
                    Some(owner) => Part::Owned(owner.clone(), visibility),
                    None => Part::All(visibility),
                });
                continue;
            }
            let Some(project) = &viewer.project else { continue };
            if owner.as_ref().is_none_or(|owner| owner == project) {
                parts.push(Part::Owned(project.clone(), visibility));
            }
            if visibility == Visibility::Shared {
                let statuses = MemberStatus::ALL.iter().copied();
                let statuses = statuses.filter(|status| self.membership.is_none_or(|wanted| wanted == *status));
                parts.extend(statuses.map(|status| Part::Offered(project.clone(), status)));
            }
        }
        parts
    }

    /// Whether a candidate image passes all filters.
    pub(crate) fn matches(&self, image: &Image) -> bool {
        let is_found =
            |search: &Search| search.matches(image.name.as_deref().unwrap_or_default(), &image.id.to_string());
        self.search.as_ref().is_none_or(is_found) && self.filters.iter().all(|filter| filter.matches(image))
    }

    /// The values of the id filter, if there is one.
    pub(crate) fn ids(&self) -> Option<&[String]> {
        self.values(Field::Id)
    }

    /// The index order from which a page can be read directly. `None`: the matches are few, or must be sorted.
    pub(crate) fn index_order(&self) -> Option<SortOrder> {
        self.sort.index_order().filter(|_| self.ids().is_none())
    }

    fn values(&self, field: Field) -> Option<&[String]> {
        self.filters.iter().find_map(|filter| match filter {
            Filter::Field(of, values) if *of == field => Some(values.as_slice()),
            Filter::Field(..)
            | Filter::Tag(_)
            | Filter::SizeMin(_)
            | Filter::SizeMax(_)
            | Filter::Protected(_)
            | Filter::Timestamp(..)
            | Filter::Property(..) => None,
        })
    }

    /// The value of a field's filter, if it has exactly one.
    fn only(&self, field: Field) -> Option<&str> {
        match self.values(field)? {
            [only] => Some(only),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_are_deduplicated_and_bounded() {
        let query =
            |kinds: usize| ListQuery::parse((0..1100).map(|it| ("tag".into(), (it % kinds).to_string())).collect());
        assert_eq!(query(200).unwrap().filters.len(), 200);
        assert!(query(201).is_err());
    }
}
