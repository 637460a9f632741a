//! The syntax of the extra spec that requests PCI devices.

use std::collections::BTreeMap;

use node_spec::pci::{Alias, DEVICES_MAX};

/// The extra spec that requests devices, such as `gpu:2,nic:1`.
pub const ALIAS_KEY: &str = "pci_passthrough:alias";

/// The number of devices of each alias in a value of [`ALIAS_KEY`].
pub(crate) fn parse(value: &str) -> Result<BTreeMap<Alias, usize>, String> {
    let mut counts: BTreeMap<Alias, usize> = BTreeMap::new();
    for entry in value.split(',').filter(|entry| !entry.trim().is_empty()) {
        let split = entry.split_once(':').and_then(|(name, count)| Some((name, count.trim().parse::<u32>().ok()?)));
        let (name, count) = split.ok_or("it takes aliases with counts, such as gpu:2,nic:1")?;
        *counts.entry(name.parse()?).or_default() += count as usize;
    }
    counts.retain(|_, count| *count > 0);
    if counts.values().sum::<usize>() > DEVICES_MAX {
        return Err(format!("a server has at most {DEVICES_MAX} PCI devices"));
    }
    Ok(counts)
}
