//! The name of the cell's region, which is the setting `identity.region`.
//!
//! Records always call that region [`REGION`], and the API translates. So a new name applies to all endpoints, endpoint
//! groups and limits at once, and changes no id. A migration would need many transactions, because the keys of limits
//! contain their region, and image quotas would lapse between them.

use std::sync::Arc;

use config::{Settings, keys};
use store::{Reader, Record};

use crate::error::Error;
use crate::record::catalog::REGION;
use crate::record::{Endpoint, EndpointFilter, EndpointGroup, Limit, Region, RegisteredLimit};

/// The name by which clients know the cell's region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionName(Arc<str>);

impl RegionName {
    /// The configured name.
    pub fn read(settings: &Settings) -> RegionName {
        RegionName(settings.get(&keys::REGION_NAME))
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Converts the region ids in `value` from the store's to the API's, or back. The two names are swapped, so one
    /// function serves both directions, and another cell's region can be registered as [`REGION`].
    pub fn translate<T: RegionIds>(&self, mut value: T) -> T {
        value.visit_ids(&|id| {
            if id == REGION {
                self.as_str().clone_into(id);
            } else if id == self.as_str() {
                REGION.clone_into(id);
            }
        });
        value
    }

    /// The name of another region of the catalog that would be renamed too if the cell's region became `new`.
    pub fn find_conflict(&self, reader: &Reader<'_>, new: &str) -> Option<String> {
        let is_other_region = |id: &&str| *id != REGION && reader.entry(&Region::key_of(id)).is_some();
        let stored = [new, self.as_str()].into_iter().find(is_other_region)?;
        (new != self.as_str()).then(|| self.translate(stored.to_owned()))
    }
}

/// A region id, or a value that contains some.
pub trait RegionIds {
    /// Calls `visit` with each id.
    fn visit_ids(&mut self, visit: &dyn Fn(&mut String));
}

impl RegionIds for String {
    fn visit_ids(&mut self, visit: &dyn Fn(&mut String)) {
        visit(self);
    }
}

impl<T: RegionIds> RegionIds for Option<T> {
    fn visit_ids(&mut self, visit: &dyn Fn(&mut String)) {
        self.iter_mut().for_each(|value| value.visit_ids(visit));
    }
}

impl<T: RegionIds> RegionIds for Vec<T> {
    fn visit_ids(&mut self, visit: &dyn Fn(&mut String)) {
        self.iter_mut().for_each(|value| value.visit_ids(visit));
    }
}

impl<T: RegionIds> RegionIds for Result<T, Error> {
    fn visit_ids(&mut self, visit: &dyn Fn(&mut String)) {
        match self {
            Ok(value) => value.visit_ids(visit),
            Err(Error::NotFound { kind: "region", id } | Error::Duplicate { kind: "region", name: id }) => visit(id),
            Err(_) => {}
        }
    }
}

/// Implements [`RegionIds`] for structs, each with the paths of its fields.
macro_rules! region_fields {
    ($($type:ty: $($($field:ident).+),*;)*) => {$(
        impl RegionIds for $type {
            fn visit_ids(&mut self, visit: &dyn Fn(&mut String)) {
                $(self.$($field).+.visit_ids(visit);)*
            }
        }
    )*};
}

region_fields! {
    Endpoint: region;
    EndpointFilter: region;
    EndpointGroup: filter;
    Limit: of.region;
    Region: id, parent;
    RegisteredLimit: of.region;
}
