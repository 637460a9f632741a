//! A server's CPU topology, address width and model: validation of a request, the nodes that can start it, and the
//! values sent to its node.
//!
//! The server's hardware properties hold only its image's request. The flavor's is read from the extra specs at each
//! use, so a resize replaces it.

use node_spec::cpu_layout::{CpuRequest, XAPIC_IDS, q35_vcpus_max};
use node_spec::cpu_model::{ADDRESS_BITS_FACT, VCPUS_MAX_FACT};
use node_spec::hardware::Properties;
use node_spec::{GuestSpec, Hardware};
use placement::Node;
use store::Reader;

use crate::flavor::Flavor;
use crate::server::Server;

const MACHINE: &str = "hw_machine_type";
const CPU_TRAIT: &str = "HW_CPU_";
const SOCKETS: &str = "hw_cpu_sockets";
const CORES: &str = "hw_cpu_cores";
const THREADS: &str = "hw_cpu_threads";
/// The parts of a preferred topology to omit, in the order in which they are tried. Cores come first, because editions
/// of Windows and many licences limit sockets.
const RELAXATIONS: [&[&str]; 6] =
    [&[CORES], &[SOCKETS], &[CORES, THREADS], &[SOCKETS, CORES], &[SOCKETS, THREADS], &[SOCKETS, CORES, THREADS]];

/// The combined request of an image's `hardware` and a flavor, with as much of the preferred topology as fits.
fn request(hardware: &Properties, flavor: &Flavor) -> Result<CpuRequest, String> {
    let exact = combine(hardware, flavor, &[]);
    RELAXATIONS.into_iter().fold(exact, |found, omitted| found.or_else(|_| combine(hardware, flavor, omitted)))
}

/// The combined request without the `omitted` properties, if the flavor's vCPUs have such a topology.
fn combine(hardware: &Properties, flavor: &Flavor, omitted: &[&str]) -> Result<CpuRequest, String> {
    let is_used = |name: &str| CpuRequest::has_property(name) && !omitted.contains(&name);
    let mut of_image = CpuRequest::default();
    for (name, value) in hardware.iter().filter(|(name, _)| is_used(name)) {
        of_image.set(name, value)?;
    }
    let mut of_flavor = CpuRequest::default();
    // For Nova, 0 is the same as no value.
    for (key, value) in flavor.extra_specs.iter().filter(|(_, value)| !matches!(value.trim(), "" | "0")) {
        let name = key.strip_prefix("hw:").map(|name| format!("hw_{name}"));
        if let Some(name) = name.filter(|name| is_used(name)) {
            of_flavor.set(&name, value)?;
        }
    }
    let combined = of_image.within(&of_flavor)?;
    combined.topology(flavor.vcpus, 1)?;
    Ok(combined)
}

/// The demands of a server on its machine type and its node.
#[derive(Debug, Default, PartialEq, Eq)]
struct CpuNeeds {
    has_topology: bool,
    x2apic: bool,
    address_bits: Option<u32>,
}

impl CpuNeeds {
    fn of(hardware: &Properties, flavor: &Flavor) -> Result<CpuNeeds, String> {
        let request = request(hardware, flavor)?;
        let topology = request.topology(flavor.vcpus, 1)?;
        Ok(CpuNeeds {
            has_topology: topology.is_some(),
            x2apic: topology.is_some_and(node_spec::cpu_layout::Topology::needs_x2apic),
            address_bits: request.address_bits_min(flavor.ram_mib)?,
        })
    }
}

/// Validates the CPUs of a new or rebuilt server, and adds q35 to its `hardware` if it needs that and names no machine type.
///
/// # Errors
/// A message that names the cause.
pub(crate) fn complete(mut hardware: Properties, flavor: &Flavor) -> Result<Properties, String> {
    if CpuNeeds::of(&hardware, flavor).is_ok_and(|needs| needs.x2apic) {
        hardware.entry(MACHINE.to_owned()).or_insert_with(|| "q35".to_owned());
    }
    validate(&hardware, flavor).map(|()| hardware)
}

/// Validates the CPUs of a server that is resized to `flavor`. Its machine type stays.
///
/// # Errors
/// A message that names the cause.
pub fn check_resize(server: &Server, flavor: &Flavor) -> Result<(), String> {
    validate(&server.content.hardware, flavor)
}

fn validate(hardware: &Properties, flavor: &Flavor) -> Result<(), String> {
    let refusal = |why: String| format!("A server with the flavor {} cannot start: {why}.", flavor.name);
    let needs = CpuNeeds::of(hardware, flavor).map_err(refusal)?;
    if !needs.x2apic {
        return Ok(());
    }
    let (wanted, vcpus) = (Hardware::from_properties(hardware).map_err(refusal)?, flavor.vcpus);
    if !wanted.is_q35() {
        return Err(refusal(format!("{vcpus} vCPUs in this topology need an image with {MACHINE}=q35")));
    }
    let version = wanted.machine.strip_prefix("pc-q35-").and_then(|version| version.split_once('.'));
    let version =
        version.and_then(|(major, minor)| Some((major.parse().ok()?, minor.split('.').next()?.parse().ok()?)));
    let limit = version.map(|(major, minor)| if (major, minor) < (2, 8) { 0 } else { q35_vcpus_max(major, minor) });
    match limit.filter(|limit| vcpus > *limit) {
        Some(limit) => Err(refusal(format!("{} has at most {} vCPUs", wanted.machine, limit.max(XAPIC_IDS)))),
        None => Ok(()),
    }
}

/// Why `node` cannot start a server with this `hardware` and `flavor`. A node that reports no limits has none.
pub fn obstacle(hardware: &Properties, flavor: &Flavor, node: &Node) -> Option<String> {
    if let Some(reason) = crate::host_capabilities::find_obstacle(flavor, node) {
        return Some(reason);
    }
    let needs = CpuNeeds::of(hardware, flavor).ok()?;
    let fact = |name: &str| node.facts.get(name)?.parse::<u32>().ok();
    let apic_ids = if needs.x2apic { flavor.vcpus.max(XAPIC_IDS + 1) } else { flavor.vcpus };
    if let Some(limit) = fact(VCPUS_MAX_FACT).filter(|limit| apic_ids > *limit) {
        return Some(format!("{} starts servers with at most {limit} vCPUs", node.name));
    }
    let (needed, has) = needs.address_bits.zip(fact(ADDRESS_BITS_FACT)).filter(|(needed, has)| needed > has)?;
    Some(format!("the server needs {needed} physical address bits, and the CPU of {} has {has}", node.name))
}

/// Adds the flavor's request and the cell's CPU models to the server's `spec`.
pub(crate) fn describe(reader: &Reader<'_>, server: &Server, spec: &mut GuestSpec) {
    // It was validated when the flavor was accepted for this server.
    if let Ok(request) = request(&server.content.hardware, &server.flavor) {
        // A node refuses a topology that does not fit, so it must not see the omitted preferences.
        spec.hardware.retain(|name, _| !CpuRequest::has_property(name));
        spec.hardware.extend(request.properties());
    }
    let models = placement::cpu_model::shared(reader);
    if models.is_empty() {
        return;
    }
    spec.assignment.cpu_models = models;
    if server.constrains_traits() {
        let required = server.needs().required.into_iter();
        spec.assignment.cpu_traits = required.filter(|name| name.starts_with(CPU_TRAIT)).collect();
    }
}

#[cfg(test)]
mod tests {
    use placement::ProviderId;

    use super::*;

    fn texts(all: &[(&str, &str)]) -> Properties {
        all.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    fn flavor(vcpus: u32, ram_mib: u64, specs: &[(&str, &str)]) -> Flavor {
        Flavor { extra_specs: texts(specs), ..Flavor::plain("1", "one", vcpus, ram_mib, 5) }
    }

    #[test]
    fn large_server_gets_q35_or_is_refused_by_cause() {
        let create = |image: &[(&str, &str)], vcpus| complete(texts(image), &flavor(vcpus, 512, &[]));
        assert_eq!(create(&[], 255), Ok(texts(&[])));
        assert_eq!(create(&[], 256), Ok(texts(&[(MACHINE, "q35")])));
        for (image, vcpus, cause) in [
            ((MACHINE, "pc"), 256, "hw_machine_type=q35"),
            ((MACHINE, "pc-q35-7.2"), 512, "at most 288 vCPUs"),
            ((MACHINE, "q35"), 2048, "at most 1024 vCPUs"),
            (("hw_disk_bus", "ide"), 256, "use 'sata'"),
        ] {
            let error = create(&[image], vcpus).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn topology_of_a_flavor_does_not_outlast_a_resize() {
        let first = flavor(8, 512, &[("hw:cpu_sockets", " 4 ")]);
        let stored = crate::hardware::of(&texts(&[("hw_cpu_max_threads", "1")]), &first.extra_specs).unwrap();
        assert_eq!(stored, texts(&[("hw_cpu_max_threads", "1")]));
        let sockets =
            |flavor: &Flavor| request(&stored, flavor).unwrap().topology(flavor.vcpus, 1).unwrap().unwrap().sockets;
        assert_eq!((sockets(&first), sockets(&flavor(6, 512, &[]))), (4, 1));
    }

    #[test]
    fn node_with_lower_limits_is_unsuitable() {
        let provider = ProviderId::from_uuid(world::ids::uuid::Uuid::nil());
        let node =
            Node { facts: texts(&[(VCPUS_MAX_FACT, "255"), (ADDRESS_BITS_FACT, "39")]), ..Node::new("n1", provider) };
        let reason = |vcpus, ram_mib| obstacle(&Properties::new(), &flavor(vcpus, ram_mib, &[]), &node);
        assert_eq!(reason(255, 512), None);
        assert!(reason(256, 512).unwrap().contains("at most 255 vCPUs"));
        assert!(reason(2, 2 << 20).unwrap().contains("needs 42 physical address bits"));
    }

    #[test]
    fn preferred_topology_yields_to_vcpus_and_limits() {
        for (preferred, vcpus, specs, expected) in [
            (["1", "2", "1"], 2, &[][..], [1, 2, 1]),
            (["1", "2", "1"], 4, &[][..], [1, 4, 1]),
            (["2", "2", "2"], 16, &[][..], [2, 4, 2]),
            (["2", "2", "2"], 2, &[][..], [2, 1, 1]),
            (["2", "2", "1"], 3, &[][..], [1, 3, 1]),
            (["4", "1", "1"], 4, &[("hw:cpu_max_sockets", "2")][..], [1, 4, 1]),
        ] {
            let image = texts(&[(SOCKETS, preferred[0]), (CORES, preferred[1]), (THREADS, preferred[2])]);
            let chosen = request(&image, &flavor(vcpus, 512, specs)).unwrap().topology(vcpus, 1).unwrap().unwrap();
            assert_eq!([chosen.sockets, chosen.cores, chosen.threads], expected, "{preferred:?}, {vcpus}");
        }
        assert!(request(&texts(&[]), &flavor(3, 512, &[("hw:cpu_sockets", "2")])).is_ok());
        let limits = [("hw:cpu_max_sockets", "1"), ("hw:cpu_max_cores", "2"), ("hw:cpu_max_threads", "1")];
        assert!(request(&texts(&[]), &flavor(3, 512, &limits)).unwrap_err().contains("hw_cpu_max_cores=2"));
    }
}
