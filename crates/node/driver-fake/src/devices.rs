//! Simulated PCI devices, held in memory. An address names one device; an id or an interface names two.

use std::collections::BTreeMap;

use driver::pci::{DeviceRule, PciAddress};
use driver::{Assignment, DriverError, GuestId, Part};

/// The devices of all nodes.
#[derive(Default)]
pub(crate) struct Devices {
    /// The class of each offered device, by node.
    offered: BTreeMap<String, BTreeMap<PciAddress, String>>,
    pub(crate) holders: BTreeMap<(String, PciAddress), GuestId>,
    pub(crate) conflicts: Vec<String>,
}

impl Devices {
    pub(crate) fn offer(&mut self, node: &str, rules: &[DeviceRule]) {
        let offered = rules.iter().enumerate().flat_map(|(index, rule)| {
            let generated =
                (0..2).filter_map(|slot| format!("{:x}:f0:0{slot}.0", index + 1).parse::<PciAddress>().ok());
            let addresses = match rule {
                DeviceRule::Address(_, address) => vec![*address],
                DeviceRule::Id(..) | DeviceRule::Functions { .. } => generated.collect(),
            };
            addresses.into_iter().map(move |address| (address, rule.class()))
        });
        self.offered.insert(node.to_owned(), offered.collect());
    }

    pub(crate) fn parts(&self, node: &str) -> Vec<Part> {
        let part = |(address, class): (&PciAddress, &String)| Part {
            name: address.part(),
            resources: BTreeMap::from([(class.clone(), 1)]),
            ..Part::default()
        };
        self.offered.get(node).into_iter().flatten().map(part).collect()
    }

    /// Makes `guest` the holder of exactly the devices in `assignment`.
    pub(crate) fn reserve(&mut self, node: &str, guest: GuestId, assignment: &Assignment) -> Result<(), DriverError> {
        let claims = assignment.devices().map_err(DriverError::refused)?;
        self.holders.retain(|(of, _), holder| (of.as_str(), *holder) != (node, guest));
        for claim in claims {
            let holder = *self.holders.entry((node.to_owned(), claim.address)).or_insert(guest);
            if holder != guest {
                let conflict = format!("the PCI device {} of {node} belongs to the guest {holder}", claim.address);
                self.conflicts.push(format!("{guest} was assigned a device in use: {conflict}"));
                return Err(DriverError::refused(conflict));
            }
        }
        Ok(())
    }
}
