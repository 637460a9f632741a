//! The IOMMU groups that the operator's rules select.

use std::collections::BTreeMap;

use driver::pci::{DeviceRule, PciAddress};
use serde::{Deserialize, Serialize};

use crate::eligibility::{Checker, Group};
use crate::host::Host;
use crate::sysfs::Function;

/// An offered IOMMU group. Its fields are stored with its holder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OfferedGroup {
    /// Its resource class.
    pub(crate) class: String,
    /// The address and id of each member, to detect replaced hardware.
    pub(crate) members: Vec<String>,
    /// For direct ports: the interface of its physical function.
    pub(crate) interface: Option<String>,
}

/// The result of applying rules to a host.
#[derive(Default)]
pub(crate) struct Offer {
    /// By their lowest address.
    pub(crate) groups: BTreeMap<PciAddress, OfferedGroup>,
    /// The NUMA cell of each group for which the firmware reports one.
    pub(crate) cells: BTreeMap<PciAddress, u32>,
    pub(crate) problems: Vec<String>,
}

impl Group {
    /// The value of [`OfferedGroup::members`].
    pub(crate) fn identity(&self) -> Vec<String> {
        self.members.iter().map(|member| format!("{} {}", member.address, member.id)).collect()
    }
}

impl Offer {
    pub(crate) fn new(host: &Host, rules: &[DeviceRule]) -> Offer {
        let mut offer = Offer::default();
        if rules.is_empty() {
            return offer;
        }
        let (functions, checker) = (host.functions(), Checker::new(host));
        let mut named: BTreeMap<PciAddress, Vec<&DeviceRule>> = BTreeMap::new();
        for rule in rules {
            match select(host, &functions, rule) {
                Ok(addresses) => addresses.into_iter().for_each(|address| named.entry(address).or_default().push(rule)),
                Err(problem) => offer.problems.push(problem),
            }
        }
        let rules_of = |function: &Function| named.get(&function.address).map_or(&[][..], Vec::as_slice);
        for function in &functions {
            let Some(rule) = rules_of(function).first() else { continue };
            let checked = checker.check(function, &|member| !rules_of(member).is_empty()).and_then(|group| match group
                .members
                .iter()
                .flat_map(rules_of)
                .all(|other| other.class() == rule.class())
            {
                true => Ok(group),
                false => Err("its IOMMU group is named with several aliases or networks: choose one".to_owned()),
            });
            match checked {
                Ok(group) => {
                    let interface = match rule {
                        DeviceRule::Functions { interface, .. } => Some(interface.clone()),
                        DeviceRule::Address(..) | DeviceRule::Id(..) => None,
                    };
                    let offered = OfferedGroup { class: rule.class(), members: group.identity(), interface };
                    offer.groups.insert(group.members[0].address, offered);
                    offer.cells.extend(function.numa_cell.map(|cell| (group.members[0].address, cell)));
                }
                Err(why) => offer.problems.push(format!("the PCI device {} is not offered: {why}", function.address)),
            }
        }
        offer
    }
}

/// The functions that a rule names, or why there is none.
fn select(host: &Host, functions: &[Function], rule: &DeviceRule) -> Result<Vec<PciAddress>, String> {
    const LIST: &str = "`mainstay node devices` lists the host's devices";
    let matching = |is_match: &dyn Fn(&Function) -> bool, otherwise: String| {
        let found: Vec<_> = functions.iter().filter(|it| is_match(it)).map(|it| it.address).collect();
        if found.is_empty() { Err(otherwise) } else { Ok(found) }
    };
    match rule {
        DeviceRule::Address(alias, address) => matching(
            &|function| function.address == *address,
            format!("the alias {alias} names the address {address}, which has no device; {LIST}"),
        ),
        DeviceRule::Id(alias, id) => matching(
            &|function| function.id == *id,
            format!("the alias {alias} names the id {id}, which no device has; {LIST}"),
        ),
        DeviceRule::Functions { interface, .. } => {
            let Some(parent) = functions.iter().find(|function| function.interfaces.contains(interface)) else {
                return Err(format!("no PCI device has the interface {interface}; {LIST}"));
            };
            if parent.virtual_functions_max == 0 {
                return Err(format!("the interface {interface} does not support SR-IOV, or the firmware disables it"));
            }
            if !host.is_interface_up(interface) {
                return Err(format!(
                    "the interface {interface} is down, so its virtual functions have no link: set it up"
                ));
            }
            matching(
                &|function| function.parent == Some(parent.address),
                format!(
                    "the interface {interface} has no virtual functions: write their number, up to {}, to \
                     /sys/class/net/{interface}/device/sriov_numvfs",
                    parent.virtual_functions_max
                ),
            )
        }
    }
}
