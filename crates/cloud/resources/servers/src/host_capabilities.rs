//! Compares a flavor's `capabilities:` extra specs with a node, like Nova's `ComputeCapabilitiesFilter`.

use node_spec::cpu_model::{ADDRESS_BITS_FACT, MODELS_FACT, VENDOR_FACT};
use placement::Node;
use scheduler_core::hosts::specs;
use store::Reader;

use crate::flavor::Flavor;
use crate::hardware::property::{Answer, Source};
use crate::hardware::table;

const PREFIX: &str = "capabilities:";

/// The CPU traits whose flag in libvirt is not their name in lower case.
const FLAG_NAMES: &[(&str, &str)] = &[
    ("AESNI", "aes"),
    ("AMXBF16", "amx-bf16"),
    ("AMXINT8", "amx-int8"),
    ("AMXTILE", "amx-tile"),
    ("AVX512VPOPCNTDQ", "avx512-vpopcntdq"),
    ("BMI", "bmi1"),
    ("CLMUL", "pclmuldq"),
    ("FMA3", "fma"),
    ("SHA", "sha-ni"),
    ("SSE3", "pni"),
    ("SSE41", "sse4.1"),
    ("SSE42", "sse4.2"),
];

/// Why `node` does not match the capabilities that `flavor` requires.
pub(crate) fn find_obstacle(flavor: &Flavor, node: &Node) -> Option<String> {
    let is_met =
        |name: &str, wanted: &str| read_capability(node, name).is_some_and(|value| specs::matches(&value, wanted));
    let (name, wanted) = list_requirements(flavor).find(|(name, wanted)| !is_met(name, wanted))?;
    Some(format!("{} does not match the extra spec {PREFIX}{name}={wanted}", node.name))
}

/// The nodes that a scheduler should not propose for `flavor`, because a claim tries only a limited number.
pub fn list_excluded_nodes(reader: &Reader<'_>, flavor: &Flavor) -> Vec<String> {
    let mut nodes = list_mismatched_nodes(reader, flavor);
    // The claim rejects this one itself, so that a failure names the capability.
    nodes.pop();
    nodes
}

/// The nodes that lack a capability which `flavor` requires.
pub(crate) fn list_mismatched_nodes(reader: &Reader<'_>, flavor: &Flavor) -> Vec<String> {
    if list_requirements(flavor).next().is_none() {
        return Vec::new();
    }
    let nodes = reader.all::<Node>().flatten().map(|(node, _)| node);
    nodes.filter(|node| find_obstacle(flavor, node).is_some()).map(|node| node.name).collect()
}

/// The name and the condition of each required capability.
fn list_requirements(flavor: &Flavor) -> impl Iterator<Item = (&str, &str)> {
    flavor.extra_specs.iter().filter_map(|(key, value)| {
        let name = key.strip_prefix(PREFIX)?;
        let is_applied = table::find_answer(Source::Flavor, key, value) == Some(Answer::Applied);
        (is_applied && !value.trim().is_empty()).then_some((name, value.trim()))
    })
}

/// The value that Nova would report. `None` matches no condition.
fn read_capability(node: &Node, name: &str) -> Option<String> {
    Some(match name {
        "host" | "nodename" | "hypervisor_hostname" => node.name.clone(),
        "host_ip" => node.address()?.to_string(),
        "uuid" => node.id.to_string(),
        "hypervisor_type" => node.hypervisor.clone(),
        "hypervisor_version" => node.hypervisor_version.to_string(),
        "cpu_info:arch" => "x86_64".to_owned(),
        "cpu_info:vendor" => {
            // A node without KVM reports only the name of its CPU.
            let reported = node.facts.get(VENDOR_FACT).or_else(|| node.facts.get("cpu_model"))?;
            ["Intel", "AMD"].into_iter().find(|vendor| reported.contains(vendor))?.to_owned()
        }
        "cpu_info:model" => node.facts.get(MODELS_FACT)?.rsplit(',').next()?.to_owned(),
        "cpu_info:maxphysaddr:bits" => node.facts.get(ADDRESS_BITS_FACT)?.clone(),
        "cpu_info:features" => {
            node.traits.iter().filter_map(|name| convert_to_flag(name)).collect::<Vec<_>>().join(" ")
        }
        _ => return None,
    })
}

fn convert_to_flag(trait_name: &str) -> Option<String> {
    let name = trait_name.strip_prefix("HW_CPU_X86_")?;
    let irregular = FLAG_NAMES.iter().find(|(other, _)| *other == name);
    Some(irregular.map_or_else(|| name.to_ascii_lowercase().replace('_', "-"), |(_, flag)| (*flag).to_owned()))
}

#[cfg(test)]
mod tests {
    use placement::ProviderId;

    use super::*;

    #[test]
    fn node_must_match_each_applied_capability() {
        let facts = [(VENDOR_FACT, "AuthenticAMD"), (MODELS_FACT, "EPYC,EPYC-Rome")];
        let node = Node {
            facts: facts.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            traits: ["HW_CPU_X86_AESNI", "HW_CPU_X86_SSE42", "HW_CPU_X86_AVX2"].map(str::to_owned).into(),
            hypervisor_version: 7_002_000,
            ..Node::new("n1", ProviderId::from_uuid(world::ids::uuid::Uuid::nil()))
        };
        for (name, wanted, is_met) in [
            ("cpu_info:vendor", " AMD", true),
            ("cpu_info:vendor", "Intel", false),
            ("cpu_info:model", "<in> Rome", true),
            ("cpu_info:features", "<all-in> aes sse4.2 avx2", true),
            ("cpu_info:features", "<in> avx512f", false),
            ("cpu_info:maxphysaddr:bits", ">= 40", false),
            ("hypervisor_version", ">= 7000000", true),
            ("hypervisor_version", ">= 8000000", false),
            ("host", "<or> n1 <or> n2", true),
            ("free_ram_mb", ">= 4096", true),
        ] {
            let extra_specs = [(format!("{PREFIX}{name}"), wanted.to_owned())].into();
            let flavor = Flavor { extra_specs, ..Flavor::plain("1", "one", 1, 512, 1) };
            assert_eq!(find_obstacle(&flavor, &node).is_none(), is_met, "{name}={wanted}");
        }
    }
}
