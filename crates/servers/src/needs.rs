//! What a server needs of its host, read off its flavor and its image in Nova's words.
//!
//! A flavor takes processors, memory and disk. Its extra specs say more: `resources:CLASS=n` takes so much of a class, also in
//! place of what the flavor says (0: nothing); `trait:NAME=required` and `=forbidden` say what the host must be able to do, or
//! must not; `aggregate_instance_extra_specs:KEY=VALUE` says what the metadata of the host's aggregates says. An image may
//! require traits with the property `trait:NAME=required`.

use std::collections::{BTreeMap, BTreeSet};

use placement::provider::{DISK_GB, MEMORY_MB, VCPU};
use placement::{Node, Provider};
use proto::scheduler::v1::SelectRequest;
use store::{DecodeError, Reader, Record};
use volumes::attachment::BY_SERVER;
use volumes::{Attachment, Volume};

use crate::flavor::Flavor;
use crate::hardware;
use crate::location::Neighbours;
use crate::server::Server;

const RESOURCES: &str = "resources:";
const TRAIT: &str = "trait:";
const AGGREGATES: &str = "aggregate_instance_extra_specs:";

/// What a server needs of its host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Needs {
    /// Amounts by resource class, none of them 0.
    pub resources: BTreeMap<String, u64>,
    /// Traits that the host must have.
    pub required: BTreeSet<String>,
    /// Traits that it must not have.
    pub forbidden: BTreeSet<String>,
    /// What the metadata of its aggregates must say.
    pub aggregate_specs: BTreeMap<String, String>,
}

impl Needs {
    /// Of a server of this size whose image requires these traits.
    pub fn of(flavor: &Flavor, image: &[String]) -> Needs {
        let disk = flavor.disk_gib + flavor.ephemeral_gib + flavor.swap_mib.div_ceil(1024);
        let own = [(VCPU, u64::from(flavor.vcpus)), (MEMORY_MB, flavor.ram_mib), (DISK_GB, disk)];
        let mut needs = Needs {
            resources: own.into_iter().map(|(class, amount)| (class.to_owned(), amount)).collect(),
            required: image.iter().cloned().collect(),
            ..Needs::default()
        };
        for (key, value) in &flavor.extra_specs {
            if let Some(class) = key.strip_prefix(RESOURCES) {
                // What is no number was set before numbers were asked for.
                needs.resources.extend(value.parse().ok().map(|amount| (class.to_owned(), amount)));
            } else if let Some(name) = key.strip_prefix(TRAIT) {
                let traits = if value == "forbidden" { &mut needs.forbidden } else { &mut needs.required };
                traits.insert(name.to_owned());
            } else if let Some(said) = key.strip_prefix(AGGREGATES) {
                needs.aggregate_specs.insert(said.to_owned(), value.clone());
            }
        }
        needs.resources.retain(|_, amount| *amount > 0);
        needs
    }

    /// What a scheduler is asked for.
    pub fn request(self) -> SelectRequest {
        SelectRequest {
            resources: self.resources,
            required_traits: self.required.into_iter().collect(),
            forbidden_traits: self.forbidden.into_iter().collect(),
            aggregate_specs: self.aggregate_specs,
            ..SelectRequest::default()
        }
    }
}

/// What stands against an extra spec that asks something of hosts; nothing, if it is understood or means nothing to a
/// scheduler.
pub fn refusal(key: &str, value: &str) -> Option<String> {
    if key.starts_with(RESOURCES) && value.parse::<u64>().is_err() {
        return Some(format!("{key} takes a whole number, not {value:?}"));
    }
    if key.starts_with(TRAIT) && value != "required" && value != "forbidden" {
        return Some(format!("{key} takes 'required' or 'forbidden', not {value:?}"));
    }
    let numbered = |scope: &str| {
        let rest = key.strip_prefix(scope.trim_end_matches(':'));
        let group = rest.and_then(|rest| rest.split_once(':')).map(|(group, _)| group);
        group.is_some_and(|group| !group.is_empty())
    };
    (numbered(RESOURCES) || numbered(TRAIT) || key == "group_policy").then(|| {
        format!(
            "{key}: this cloud has no groups of resources; ask with resources:CLASS and trait:NAME for the whole host"
        )
    })
}

/// What the host of a server must be able to do that starts from an image with these properties.
pub fn traits_by(properties: &BTreeMap<String, String>) -> Vec<String> {
    let required = properties.iter().filter(|(_, value)| *value == "required");
    let required = required.filter_map(|(name, _)| Some(name.strip_prefix(TRAIT)?.to_owned()));
    // What cannot be had is refused elsewhere, by name.
    let hardware = hardware::of(properties, &BTreeMap::new()).unwrap_or_default();
    required.chain(hardware::traits(&hardware)).collect()
}

impl Server {
    /// What it needs of its host.
    pub fn needs(&self) -> Needs {
        if !self.boots_from_volume() {
            return Needs::of(&self.flavor, &self.content.traits);
        }
        // Volumes take their room themselves.
        Needs::of(&Flavor { disk_gib: 0, ..self.flavor.clone() }, &self.content.traits)
    }

    /// What it takes from its node.
    pub fn resources(&self) -> BTreeMap<String, u64> {
        self.needs().resources
    }

    /// What a scheduler is asked for, but for how many hosts, and which were tried.
    pub fn request(&self, reader: &Reader<'_>) -> SelectRequest {
        let neighbours = Neighbours::of_server(reader, self);
        // What cannot be read is found by the claim, which says so.
        let bounds = self.hints.bounds(reader).unwrap_or_default();
        let mut needs = self.needs();
        let gib = volumes_to_place(reader, self);
        if gib > 0 {
            *needs.resources.entry(DISK_GB.to_owned()).or_default() += gib;
        }
        bounds.bind(SelectRequest {
            availability_zone: self.zone.clone().unwrap_or_default(),
            host: self.wanted_host.clone().unwrap_or_default(),
            group_hosts: neighbours.hosts(),
            group_policy: neighbours.policy,
            subject: crate::fields::bytes(self.id.as_uuid()),
            project: self.project.to_string(),
            image_sha256: self.content.sha256.clone(),
            ..needs.request()
        })
    }
}

/// GiB of the volumes that find their place with the server.
fn volumes_to_place(reader: &Reader<'_>, server: &Server) -> u64 {
    let id = server.id.to_string();
    let attached = reader.by::<Attachment>(BY_SERVER, &id).filter_map(Result::ok);
    let volumes = attached.filter_map(|(attachment, _)| reader.get::<Volume>(&attachment.volume).ok().flatten());
    volumes.filter(|(volume, _)| volume.node.is_none() && volume.pool.is_none()).map(|(volume, _)| volume.gib).sum()
}

/// Finds servers by the traits that they require.
pub const BY_TRAIT: &str = "server by required trait";

/// What servers rely on and their nodes do not have any more: how many, by node and trait. They run on; what becomes of them is
/// for a person to decide.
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

/// What a node and its parts can do.
pub(crate) fn traits_of(reader: &Reader<'_>, node: &str) -> Result<BTreeSet<String>, DecodeError> {
    let Some((node, _)) = reader.get::<Node>(&node)? else { return Ok(BTreeSet::new()) };
    let own = reader.get::<Provider>(&node.provider)?;
    let all = own.into_iter().chain(placement::tree::below(reader, node.provider)?);
    Ok(all.flat_map(|(provider, _)| provider.traits).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flavor_says_in_novas_words_what_it_takes_and_where() {
        let specs = [
            ("resources:VCPU", "0"),
            ("resources:CUSTOM_FPGA", "2"),
            ("trait:CUSTOM_FAST", "required"),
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
        assert!(specs.iter().all(|(key, value)| refusal(key, value).is_none()));
        let refused =
            [("resources:VCPU", "many"), ("trait:X", "maybe"), ("resources1:VGPU", "1"), ("trait_GPU:X", "required")];
        assert!(refused.iter().all(|(key, value)| refusal(key, value).is_some()));
    }
}
