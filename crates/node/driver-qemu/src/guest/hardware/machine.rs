//! The part of a guest's hardware record that the cell stores, so that it outlives the guest's node.

use std::collections::BTreeSet;

use driver::GuestSpec;
use qemu::tools::Tools;

use super::{BOOT_NIC, HOST_CPU_MODEL, HOTPLUGGED_NIC, HardwareRecord, PASSTHROUGH, VOLUME, machine_in};
use crate::layout::GuestDir;

/// The record in `dir`, without the choices that each boot makes again. Empty before the first start.
pub(crate) fn describe(dir: &GuestDir) -> String {
    let Some(recorded) = HardwareRecord::read(dir).ok().flatten().filter(|it| !it.slots.is_empty()) else {
        return String::new();
    };
    let mut lasting = HardwareRecord { cpu_flags: BTreeSet::new(), cpu_layout: <_>::default(), io: None, ..recorded };
    super::cd_drive::forget(&mut lasting);
    // A guest that gets a new disk needs its installer again.
    lasting.is_image_ejected = false;
    serde_json::json!(lasting).to_string()
}

/// Decodes the record of another node. Its names end up on a command line.
pub(crate) fn parse(text: &str) -> Option<HardwareRecord> {
    let recorded: HardwareRecord = serde_json::from_str(text).ok()?;
    let is_name = |name: &String| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    let is_valid = [&recorded.machine, &recorded.processor].into_iter().chain(&recorded.cpu_flags).all(is_name);
    is_valid.then_some(recorded)
}

/// The machine that the cell has stored for `spec`. Where this node cannot provide it, `fresh` applies: a guest with other
/// hardware is better than one that cannot return.
pub(crate) async fn restore(tools: &Tools, spec: &GuestSpec, fresh: HardwareRecord) -> qemu::Result<HardwareRecord> {
    let stored = parse(&spec.assignment.machine).filter(|it| it.is_q35() == fresh.is_q35() && it.check().is_ok());
    let Some(mut stored) = stored else { return Ok(fresh) };
    if machine_in(&tools.machines().await?, &stored.machine).is_none() {
        stored.machine = fresh.machine;
    }
    // That is the choice of a node's operator, and names another CPU on each host.
    if stored.processor == HOST_CPU_MODEL {
        stored.processor = fresh.processor;
    }
    stored.slots.retain(|device, _| !device.starts_with(PASSTHROUGH));
    let ports: Vec<String> = spec.nics.iter().map(|nic| nic.port.to_string()).collect();
    reassign(&mut stored, &[BOOT_NIC, HOTPLUGGED_NIC], &ports);
    let virtio = spec.volumes.iter().filter(|volume| volume.bus == driver::hardware::Bus::Virtio);
    reassign(&mut stored, &[VOLUME], &virtio.map(|volume| volume.id.to_string()).collect::<Vec<_>>());
    // Its former volumes may belong to other guests by now, and its removal would release them.
    stored.retain_volumes(|id| spec.volumes.iter().any(|volume| volume.id == id));
    Ok(stored)
}

/// Gives the slots of missing devices to the new ones among `ids`, in order. The copy of a server has new ports and volumes.
fn reassign(recorded: &mut HardwareRecord, prefixes: &[&str], ids: &[String]) {
    let mut vacant = Vec::new();
    let mut newcomers: Vec<&String> = ids.iter().collect();
    recorded.slots.retain(|device, slot| {
        let Some(prefix) = prefixes.iter().find(|prefix| device.starts_with(**prefix)) else { return true };
        let position = newcomers.iter().position(|id| **id == device[prefix.len()..]);
        match position {
            Some(position) => {
                newcomers.remove(position);
            }
            None => vacant.push((*slot, prefix)),
        }
        position.is_some()
    });
    vacant.sort_unstable();
    recorded
        .slots
        .extend(vacant.into_iter().zip(newcomers).map(|((slot, prefix), id)| (format!("{prefix}{id}"), slot)));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests_support::hardware_record;

    #[test]
    fn new_nics_inherit_the_slots_of_missing_ones() {
        let to_slots = |all: &[(&str, u8)]| all.iter().map(|(device, slot)| ((*device).to_owned(), *slot)).collect();
        let slots = to_slots(&[("rng", 3), ("port b", 4), ("port a", 5), ("later port c", 7), ("later port d", 8)]);
        let mut recorded = HardwareRecord { slots, ..hardware_record() };
        reassign(&mut recorded, &[BOOT_NIC, HOTPLUGGED_NIC], &["y", "a", "x"].map(str::to_owned));
        assert_eq!(recorded.slots, to_slots(&[("rng", 3), ("port y", 4), ("port a", 5), ("later port x", 7)]));
    }
}
