//! The answer to every image property and extra spec of Nova.
//!
//! Requests are decided by this table, and `docs/reference/properties.md` is generated from it. The suite `schemas`
//! compares that page with Nova's own lists.

mod devices;
mod hosts;
mod images;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::property::{Answer, Property, Source, matches_pattern};

/// Properties of one subject.
pub struct Section {
    /// Its heading in the manual.
    pub title: &'static str,
    /// Its properties.
    pub properties: &'static [Property],
}

/// All properties.
pub const SECTIONS: &[Section] = &[
    Section { title: "Machine and firmware", properties: devices::MACHINE },
    Section { title: "Disks", properties: devices::DISKS },
    Section { title: "Other devices", properties: devices::OTHERS },
    Section { title: "CPUs and memory", properties: hosts::CPUS_AND_MEMORY },
    Section { title: "Limits", properties: hosts::LIMITS },
    Section { title: "Placement", properties: hosts::PLACEMENT },
    Section { title: "Guest system", properties: images::GUEST },
    Section { title: "Hypervisors", properties: images::HYPERVISORS },
];

/// Older names of image properties, each with the current name that takes precedence over it.
pub const LEGACY_NAMES: &[(&str, &str)] = &[
    ("architecture", "hw_architecture"),
    ("hw_hide_hypervisor_id", "img_hide_hypervisor_id"),
    ("hide_hypervisor_id", "img_hide_hypervisor_id"),
    ("hypervisor_type", "img_hv_type"),
    ("hypervisor_version_requires", "img_hv_requested_version"),
    ("vm_mode", "hw_vm_mode"),
];

/// The properties of one source by key.
#[derive(Default)]
struct KeyIndex {
    exact: BTreeMap<&'static str, &'static Property>,
    patterns: Vec<(&'static str, &'static Property)>,
}

impl KeyIndex {
    fn build(source: Source) -> KeyIndex {
        let mut index = KeyIndex::default();
        for property in SECTIONS.iter().flat_map(|section| section.properties) {
            for key in property.keys(source) {
                if key.contains('*') {
                    index.patterns.push((key, property));
                } else {
                    index.exact.insert(key, property);
                }
            }
        }
        index
    }
}

/// The property with this key, or else with the first pattern that matches it.
pub(super) fn find(source: Source, key: &str) -> Option<&'static Property> {
    static IMAGE: LazyLock<KeyIndex> = LazyLock::new(|| KeyIndex::build(Source::Image));
    static FLAVOR: LazyLock<KeyIndex> = LazyLock::new(|| KeyIndex::build(Source::Flavor));
    let index = match source {
        Source::Image => &*IMAGE,
        Source::Flavor => &*FLAVOR,
    };
    let find_pattern = || index.patterns.iter().find(|(pattern, _)| matches_pattern(pattern, key));
    index.exact.get(key).copied().or_else(|| find_pattern().map(|(_, property)| *property))
}

/// The answer to a key with this value. `None` if the key is not Nova's, or the value is invalid.
pub fn find_answer(source: Source, key: &str, value: &str) -> Option<Answer> {
    Some(find(source, key)?.find_case(value)?.answer)
}
