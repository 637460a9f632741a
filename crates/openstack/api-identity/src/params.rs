//! Query parameter helpers, and parameters shared by several lists.

use api::{Param, Parameters};

pub(crate) const NAME: Param = Param::new(
    "name",
    "The name. `name__contains`, `name__startswith` and `name__endswith` match a substring; `name__icontains` \
     and the like ignore case.",
);
pub(crate) const ID: Param = Param::new("id", "The id.");
pub(crate) const DOMAIN: Param = Param::new("domain_id", "The domain.");
pub(crate) const ENABLED: Param = Param::new("enabled", "Whether it is enabled: `false`, `no`, `off` and `0` mean no.");
pub(crate) const LIMIT: Param = Param::new("limit", "Page size. If omitted or 0: all entries.");
pub(crate) const MARKER: Param = Param::new("marker", "The id of the last entry of the previous page.");
pub(crate) const SORT_KEY: Param = Param::new("sort_key", "`id`, or an attribute by which the list can be filtered.");
pub(crate) const SORT_DIR: Param = Param::new("sort_dir", "`asc` or `desc`.");

/// Parameters of lists that are filtered by name only.
pub(crate) struct ByName;

impl Parameters for ByName {
    const ALL: &'static [Param] = &[NAME, LIMIT, MARKER, SORT_KEY, SORT_DIR];
}

/// Parameters of lists that are filtered by id only.
pub(crate) struct ById;

impl Parameters for ById {
    const ALL: &'static [Param] = &[ID, LIMIT, MARKER, SORT_KEY, SORT_DIR];
}

/// The first value of a parameter.
pub(crate) fn get<'a>(pairs: &'a [(String, String)], name: &str) -> Option<&'a str> {
    pairs.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
}

/// Whether a boolean parameter is present and not false.
pub(crate) fn is_on(pairs: &[(String, String)], name: &str) -> bool {
    get(pairs, name).is_some_and(|value| !is_no(value))
}

/// Whether a value means false. Any other value means true.
pub(crate) fn is_no(value: &str) -> bool {
    world::boolean::parse(value) == Some(false)
}
