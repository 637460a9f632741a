//! A server's host requirements, derived from its flavor and image with Nova's syntax.
//!
//! A flavor requires vCPUs, memory and disk. Extra specs add to that: `resources:CLASS=n` requires that amount of a
//! class, overriding the flavor's own (0 for none); `trait:NAME=required` and `=forbidden` constrain the host's traits;
//! `aggregate_instance_extra_specs:KEY=VALUE` must match the metadata of the host's aggregates. An image may require
//! traits with the property `trait:NAME=required`.

use std::collections::{BTreeMap, BTreeSet};

use node_spec::hardware::Properties;
use node_spec::numa::{HAS_NO_SMT, PCPU};
use placement::provider::{DISK_GB, MEMORY_MB, VCPU};
use placement::{Node, Provider, RequestGroup};
use proto::scheduler::v1::SelectRequest;
use store::{DecodeError, Reader, Record};
use volumes::attachment::BY_SERVER;
use volumes::{Attachment, VolumeRecord};

use crate::flavor::Flavor;
use crate::hardware;
use crate::location::GroupPlacement;
use crate::numa::NumaLayout;
use crate::request_groups;
use crate::resource_specs::{parse_class, parse_trait, sum_amounts};
use crate::server::Server;

const TRAIT: &str = "trait:";
const AGGREGATES: &str = "aggregate_instance_extra_specs:";

/// A server's host requirements.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Needs {
    /// Amounts by resource class, none of them 0.
    pub resources: BTreeMap<String, u64>,
    /// The request groups of its NUMA nodes; see [`Server::request_groups`] for all groups.
    pub groups: Vec<RequestGroup>,
    /// Traits that the host must have.
    pub required: BTreeSet<String>,
    /// Traits that it must not have.
    pub forbidden: BTreeSet<String>,
    /// Required metadata of the host's aggregates.
    pub aggregate_specs: BTreeMap<String, String>,
}

impl Needs {
    /// The requirements of a server with this flavor and an image that requires these traits.
    pub fn of(flavor: &Flavor, image: &[String]) -> Needs {
        Needs::with_image(flavor, image, &Properties::new())
    }

    /// The same if the image has these hardware properties.
    pub fn with_image(flavor: &Flavor, image: &[String], hardware: &Properties) -> Needs {
        let mut needs = Needs::default();
        needs.resources.extend(amounts(flavor).map(|(class, amount)| (class.to_owned(), amount)));
        if let Ok(Some(layout)) = NumaLayout::of(flavor, hardware) {
            let is_replaced = |class: &str| {
                ([VCPU, PCPU].contains(&class) && layout.is_dedicated)
                    || (class == MEMORY_MB && layout.has_huge_pages())
            };
            needs.resources.retain(|class, _| !is_replaced(class));
            needs.groups = layout.groups();
            needs.forbidden.extend(layout.requires_smt.then(|| HAS_NO_SMT.to_owned()));
        }
        needs.required.extend(image.iter().cloned());
        for (key, value) in &flavor.extra_specs {
            if let Some(name) = parse_trait(key) {
                let traits = if value == "forbidden" { &mut needs.forbidden } else { &mut needs.required };
                traits.insert(name.to_owned());
            } else if let Some(spec) = key.strip_prefix(AGGREGATES) {
                needs.aggregate_specs.insert(spec.to_owned(), value.clone());
            }
        }
        needs
    }

    /// The scheduler request for these requirements.
    pub fn request(self) -> SelectRequest {
        SelectRequest {
            resources: self.resources,
            groups: request_groups::to_wire(self.groups),
            required_traits: self.required.into_iter().collect(),
            forbidden_traits: self.forbidden.into_iter().collect(),
            aggregate_specs: self.aggregate_specs,
            ..SelectRequest::default()
        }
    }
}

/// The amount of each resource class that `flavor` requires, none of them 0.
pub(crate) fn amounts(flavor: &Flavor) -> impl Iterator<Item = (&str, u64)> {
    let specified = sum_amounts(&flavor.extra_specs);
    let disk = flavor.disk_gib + flavor.ephemeral_gib + flavor.swap_mib.div_ceil(1024);
    let own: [(&str, u64); 3] = [(VCPU, u64::from(flavor.vcpus)), (MEMORY_MB, flavor.ram_mib), (DISK_GB, disk)];
    let own = own.map(|(class, amount)| (!specified.contains_key(class)).then_some((class, amount)));
    own.into_iter().flatten().chain(specified).filter(|(_, amount)| *amount > 0)
}

/// Why a scheduling extra spec is invalid; `None` if it is valid or irrelevant to the scheduler.
pub fn validation_error(key: &str, value: &str) -> Option<String> {
    if parse_class(key).is_some() && value.parse::<u64>().is_err() {
        return Some(format!("{key} takes a whole number, not {value:?}"));
    }
    if let Some(error) = crate::pci::class_error(key, value) {
        return Some(error);
    }
    if parse_trait(key).is_some() && value != "required" && value != "forbidden" {
        return Some(format!("{key} takes 'required' or 'forbidden', not {value:?}"));
    }
    None
}

/// The host traits that an image with these properties requires.
pub fn traits_by(properties: &BTreeMap<String, String>) -> Vec<String> {
    let required = properties.iter().filter(|(_, value)| *value == "required");
    let required = required.filter_map(|(name, _)| Some(name.strip_prefix(TRAIT)?.to_owned()));
    // Unsupported properties are rejected elsewhere, by name.
    let hardware = hardware::of(properties, &BTreeMap::new()).unwrap_or_default();
    required.chain(hardware::traits(&hardware)).collect()
}

impl Server {
    /// Its host requirements.
    pub fn needs(&self) -> Needs {
        if self.has_local_root() {
            return Needs::with_image(&self.flavor, &self.content.traits, &self.content.hardware);
        }
        // Volumes have their own disk claims.
        Needs::with_image(&Flavor { disk_gib: 0, ..self.flavor.clone() }, &self.content.traits, &self.content.hardware)
    }

    /// Whether it requires or forbids any trait.
    pub(crate) fn constrains_traits(&self) -> bool {
        !self.content.traits.is_empty()
            || self.flavor.extra_specs.keys().any(|key| parse_trait(key).is_some())
            || self.numa_layout().is_some_and(|layout| layout.requires_smt)
    }

    /// The resources that it claims on its node, outside request groups.
    pub fn resources(&self) -> BTreeMap<String, u64> {
        self.needs().resources
    }

    /// Its scheduler request, without the candidate limit and the excluded hosts.
    pub fn request(&self, reader: &Reader<'_>) -> SelectRequest {
        let neighbours = GroupPlacement::of_server(reader, self);
        // An unreadable record is reported by the claim step.
        let mut bounds = self.hints.bounds(reader).unwrap_or_default();
        bounds.uplinks = crate::uplinks::of_server(reader, self).unwrap_or_default();
        let mut needs = Needs { groups: self.request_groups(reader), ..self.needs() };
        let gib = volumes_to_place(reader, self);
        if gib > 0 {
            *needs.resources.entry(DISK_GB.to_owned()).or_default() += gib;
        }
        bounds.bind(SelectRequest {
            availability_zone: self.zone.clone().unwrap_or_default(),
            host: self.requested_host.clone().unwrap_or_default(),
            group_hosts: neighbours.hosts(),
            group_policy: neighbours.policy,
            subject: store::fields::bytes(self.id.as_uuid()),
            project: self.project.to_string(),
            image_sha256: self.content.sha256.clone(),
            ..needs.request()
        })
    }
}

/// GiB of the volumes that are placed together with the server.
fn volumes_to_place(reader: &Reader<'_>, server: &Server) -> u64 {
    let id = server.id.to_string();
    let attached = reader.by::<Attachment>(BY_SERVER, &id).filter_map(Result::ok);
    let volumes = attached.filter_map(|(attachment, _)| reader.get::<VolumeRecord>(&attachment.volume).ok().flatten());
    volumes.filter(|(volume, _)| volume.node.is_none() && volume.pool.is_none()).map(|(volume, _)| volume.gib).sum()
}

/// Finds servers by the traits that they require.
pub const BY_TRAIT: &str = "server by required trait";

/// The terms of [`BY_TRAIT`]: [`Needs::required`], without computing the other requirements.
pub(crate) fn trait_terms(server: &Server, terms: &mut store::Terms) {
    terms.extend(&server.content.traits);
    let required = server.flavor.extra_specs.iter().filter(|(_, value)| *value != "forbidden");
    terms.extend(required.filter_map(|(key, _)| parse_trait(key)));
}

/// Counts, by node and trait, the servers that require a trait which their node has lost. They keep running; the
/// operator decides how to proceed.
pub fn unmet(reader: &Reader<'_>) -> Result<BTreeMap<(String, String), usize>, DecodeError> {
    let mut unmet = BTreeMap::new();
    let mut nodes: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let mut seen = BTreeSet::new();
    for (_, key) in reader.terms_under(BY_TRAIT, "", (None, None)) {
        if !seen.insert(key) {
            continue;
        }
        let Some((server, _)) = reader.entry(key).map(Server::decode_entry).transpose()? else { continue };
        let Some(node) = &server.node else { continue };
        let has = match nodes.get(node) {
            Some(has) => has,
            None => nodes.entry(node.clone()).or_insert(traits_of(reader, node)?),
        };
        for lost in server.needs().required.difference(has) {
            *unmet.entry((node.clone(), lost.clone())).or_default() += 1;
        }
    }
    Ok(unmet)
}

/// The traits of a node and its child providers.
pub(crate) fn traits_of(reader: &Reader<'_>, node: &str) -> Result<BTreeSet<String>, DecodeError> {
    let Some((node, _)) = reader.get::<Node>(node)? else { return Ok(BTreeSet::new()) };
    let own = reader.get::<Provider>(&node.provider)?;
    let all = own.into_iter().chain(placement::tree::descendants(reader, node.provider)?);
    Ok(all.flat_map(|(provider, _)| provider.traits).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extra_specs_set_resources_traits_and_aggregates() {
        let specs = [
            ("resources:VCPU", "0"),
            ("resources:CUSTOM_FPGA", "1"),
            ("resources1:CUSTOM_FPGA", "1"),
            ("trait1:CUSTOM_FAST", "required"),
            ("trait:CUSTOM_OLD", "forbidden"),
            ("aggregate_instance_extra_specs:disk", "<or> ssd <or> nvme"),
            ("hw:cpu_policy", "dedicated"),
        ];
        let extra_specs = specs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let flavor = Flavor { swap_mib: 1, extra_specs, ..Flavor::plain("1", "one", 2, 512, 5) };
        let needs = Needs::of(&flavor, &["HW_CPU_X86_AVX2".to_owned()]);
        let amount = |class: &str, amount| (class.to_owned(), amount);
        assert_eq!(needs.resources, [amount("CUSTOM_FPGA", 2), amount("DISK_GB", 6), amount("MEMORY_MB", 512)].into());
        assert_eq!(needs.required, ["CUSTOM_FAST".to_owned(), "HW_CPU_X86_AVX2".to_owned()].into());
        assert_eq!(needs.forbidden, ["CUSTOM_OLD".to_owned()].into());
        assert_eq!(needs.aggregate_specs, [("disk".to_owned(), "<or> ssd <or> nvme".to_owned())].into());
        assert!(specs.iter().all(|(key, value)| validation_error(key, value).is_none()));
        let refused =
            [("resources:VCPU", "many"), ("trait:X", "maybe"), ("resources1:VGPU", "x"), ("trait_GPU:X", "1")];
        assert!(refused.iter().all(|(key, value)| validation_error(key, value).is_some()));
    }
}
