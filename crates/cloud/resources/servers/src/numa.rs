//! Dedicated CPUs, huge pages and NUMA nodes, from a flavor's extra specs and an image's properties, by Nova's rules.
//!
//! Any of them gives a server NUMA nodes, and each node is a request group. A server's record retains the properties of
//! its image apart from its flavor, so a resize replaces exactly the flavor's share.

use node_spec::hardware::{Properties, is_true};
use node_spec::numa::{self, CpuSet, HAS_NO_SMT, HAS_SHARED_CPUS, HUGE_PAGES, NumaNode, PCPU, SMALL_PAGES_MB};
use placement::RequestGroup;
use placement::provider::{MEMORY_MB, VCPU};

use crate::flavor::Flavor;
use crate::resource_specs;

/// The maximum number of NUMA nodes of a server: one transaction claims them all.
const NODES_MAX: u32 = 8;
const EMULATOR_THREADS: &str = "hw:emulator_threads_policy";

/// A requested page size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PageSize {
    Small,
    /// Small, unless the image requests another size.
    Any,
    /// The largest huge pages that the host has free.
    Large,
    Mib(u64),
}

/// A server's NUMA nodes and their backing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NumaLayout {
    /// Its nodes.
    pub nodes: Vec<NumaNode>,
    /// Whether each vCPU has a host CPU of its own.
    pub is_dedicated: bool,
    /// Whether those CPUs must have sibling threads.
    pub requires_smt: bool,
    avoids_smt: bool,
    isolates_emulator: bool,
    pages: PageSize,
}

/// Whether this module interprets an image property or extra spec.
fn is_key(key: &str) -> bool {
    numa::is_image_property(key)
        || key == EMULATOR_THREADS
        || key.strip_prefix("hw:").is_some_and(numa::is_setting)
        || resource_specs::parse_class(key) == Some(PCPU)
}

/// Whether a flavor or image has any of these settings. Allocates nothing.
pub(crate) fn is_mentioned(flavor: &Flavor, image: &Properties) -> bool {
    flavor.extra_specs.keys().chain(image.keys()).any(|key| is_key(key))
}

/// The properties of an image that a server's record retains. Those that describe every server are omitted, because
/// release 0.1.0 accepts them but its nodes do not.
pub(crate) fn retained(image: &Properties) -> impl Iterator<Item = (String, String)> {
    let own = image.iter().filter(|(key, value)| numa::is_image_property(key) && !value.trim().is_empty());
    let own = own.map(|(key, value)| (key.clone(), value.trim().to_ascii_lowercase()));
    own.filter(|(key, value)| match &**key {
        "hw_mem_page_size" => !matches!(page_size(value), Ok(PageSize::Small | PageSize::Any)),
        "hw_locked_memory" => is_true(value),
        numa::PCI_AFFINITY => value != "preferred",
        _ => value != "shared" && value != "prefer",
    })
}

/// One setting, and its source.
#[derive(Clone)]
struct Setting {
    /// `extra spec KEY=VALUE` or `image property KEY=VALUE`.
    source: String,
    /// The value, trimmed and in lower case.
    value: String,
}

impl Setting {
    fn refusal(&self, why: impl std::fmt::Display) -> String {
        format!("The {} cannot be met: {why}.", self.source)
    }

    fn conflict(&self, flavor: &Setting) -> String {
        self.refusal(format!("it conflicts with the {}. Choose another flavor or image", flavor.source))
    }
}

struct Settings<'a> {
    flavor: &'a Flavor,
    image: &'a Properties,
}

impl Settings<'_> {
    /// The flavor's and the image's value of a setting.
    fn both(&self, name: &str) -> (Option<Setting>, Option<Setting>) {
        let find = |source: &str, all: &Properties, key: String| {
            let given = all.get(&key).filter(|value| !value.trim().is_empty())?;
            let value = given.trim().to_ascii_lowercase();
            // A node pins either all vCPUs of a guest or none.
            let value = if value == "mixed" { "dedicated".to_owned() } else { value };
            Some(Setting { source: format!("{source} {key}={given}"), value })
        };
        let flavor = find("extra spec", &self.flavor.extra_specs, format!("hw:{name}"));
        (flavor, find("image property", self.image, format!("hw_{name}")))
    }

    /// A setting on which flavor and image must agree, unless the image has the `default` value.
    fn agreed(&self, name: &str, default: &str) -> Result<Option<Setting>, String> {
        match self.both(name) {
            (Some(flavor), Some(image)) if image.value != flavor.value && image.value != default => {
                Err(image.conflict(&flavor))
            }
            (flavor, image) => Ok(flavor.or(image)),
        }
    }

    fn is_dedicated(&self) -> Result<bool, String> {
        if resource_specs::sum_amounts(&self.flavor.extra_specs).get(PCPU).is_some_and(|count| *count > 0) {
            return Ok(true);
        }
        let Some(policy) = self.agreed("cpu_policy", "shared")? else { return Ok(false) };
        match &*policy.value {
            "dedicated" => Ok(true),
            "shared" => Ok(false),
            _ => Err(policy.refusal("the supported policies are shared and dedicated")),
        }
    }

    /// Whether a thread policy is `isolate`.
    fn isolates(policy: Option<Setting>, default: &str, is_dedicated: bool) -> Result<bool, String> {
        let Some(policy) = policy else { return Ok(false) };
        match &*policy.value {
            "isolate" if is_dedicated => Ok(true),
            "require" if is_dedicated => Ok(false),
            "isolate" | "require" => Err(policy.refusal("it needs hw:cpu_policy=dedicated")),
            value if value == default => Ok(false),
            _ => Err(policy.refusal(format!("the supported policies are {default} and isolate"))),
        }
    }

    /// The page size, and the setting that decides it.
    fn pages(&self) -> Result<Option<(PageSize, Setting)>, String> {
        let parse = |setting: Setting| match page_size(&setting.value) {
            Ok(size) => Ok((size, setting)),
            Err(why) => Err(setting.refusal(why)),
        };
        let (flavor, image) = self.both("mem_page_size");
        let (flavor, image) = (flavor.map(parse).transpose()?, image.map(parse).transpose()?);
        match (flavor, image) {
            (flavor, None | Some((PageSize::Any, _))) => Ok(flavor),
            // A guest cannot tell the size of the host's pages, so huge ones break no promise.
            (flavor @ (None | Some((PageSize::Large, _))), Some((PageSize::Small, _))) => Ok(flavor),
            (None, Some((_, image))) => Err(image.refusal("it needs a flavor with hw:mem_page_size=large or any")),
            (Some((PageSize::Any, _)), image) | (Some((PageSize::Large, _)), image @ Some((PageSize::Mib(_), _))) => {
                Ok(image)
            }
            (Some((own, flavor)), Some((size, image))) => match own == size {
                true => Ok(Some((own, flavor))),
                false => Err(image.conflict(&flavor)),
            },
        }
    }

    /// The nodes that `numa_nodes` requests.
    fn nodes(&self) -> Result<Option<Vec<NumaNode>>, String> {
        let setting = self.agreed("numa_nodes", "")?;
        let count = setting.as_ref().map_or(Ok(0), |setting| {
            let count = setting.value.parse::<u32>().ok().filter(|count| (1..=NODES_MAX).contains(count));
            count.ok_or_else(|| setting.refusal(format!("a server has 1 to {NODES_MAX} NUMA nodes")))
        })?;
        let mut is_explicit = false;
        let flavor = self.flavor.extra_specs.keys().filter_map(|key| key.strip_prefix("hw:"));
        for name in flavor.chain(self.image.keys().filter_map(|key| key.strip_prefix("hw_"))) {
            let Some(index) = name.strip_prefix("numa_cpus.").or_else(|| name.strip_prefix("numa_mem.")) else {
                continue;
            };
            is_explicit = true;
            if let Some(stray) = self.agreed(name, "")?.filter(|_| (0..count).all(|node| node.to_string() != index)) {
                return Err(stray.refusal("nodes are numbered from 0, and hw:numa_nodes must include this one"));
            }
        }
        let Some(setting) = setting else { return Ok(None) };
        let (vcpus, ram_mib) = (self.flavor.vcpus, self.flavor.ram_mib);
        if !is_explicit {
            if !vcpus.is_multiple_of(count) || !ram_mib.is_multiple_of(count.into()) {
                return Err(setting.refusal(format!(
                    "{vcpus} vCPUs and {ram_mib} MiB cannot be divided evenly. Set hw:numa_cpus.N and hw:numa_mem.N"
                )));
            }
            let (each, memory_mib) = (vcpus / count, ram_mib / u64::from(count));
            let node = |node: u32| NumaNode { vcpus: (node * each..(node + 1) * each).collect(), memory_mib };
            return Ok(Some((0..count).map(node).collect()));
        }
        let mut left: CpuSet = (0..vcpus).collect();
        let nodes = (0..count).map(|index| self.node(index, &setting, &mut left)).collect::<Result<Vec<_>, _>>()?;
        if !left.is_empty() {
            return Err(setting.refusal(format!("no hw:numa_cpus.N has the vCPUs {left}")));
        }
        match nodes.iter().fold(0, |sum: u64, node| sum.saturating_add(node.memory_mib)) {
            sum if sum == ram_mib => Ok(Some(nodes)),
            sum => Err(setting.refusal(format!("the hw:numa_mem.N add up to {sum} MiB, and the flavor has {ram_mib}"))),
        }
    }

    /// An explicitly described node. Its vCPUs are removed from `left`.
    fn node(&self, index: u32, count: &Setting, left: &mut CpuSet) -> Result<NumaNode, String> {
        let required =
            |name: String| self.agreed(&name, "")?.ok_or_else(|| count.refusal(format!("hw:{name} is missing")));
        let (cpus, memory) = (required(format!("numa_cpus.{index}"))?, required(format!("numa_mem.{index}"))?);
        let vcpus: CpuSet = cpus.value.parse().map_err(|why: String| cpus.refusal(why))?;
        if vcpus.is_empty() || !vcpus.difference(left).is_empty() {
            return Err(cpus.refusal(format!("a node needs one or more of the unassigned vCPUs ({left})")));
        }
        *left = left.difference(&vcpus);
        let memory_mib = memory.value.parse::<u64>().ok().filter(|mib| *mib > 0);
        Ok(NumaNode {
            vcpus,
            memory_mib: memory_mib.ok_or_else(|| memory.refusal("it takes a positive number of MiB"))?,
        })
    }
}

/// Parses a page size in lower case. A bare number is in KiB, and all units are binary, as in Nova.
fn page_size(value: &str) -> Result<PageSize, &'static str> {
    match (value, world::size::parse_binary(value, world::size::KIB)) {
        ("small", _) | (_, Ok(4)) => Ok(PageSize::Small),
        ("any", _) => Ok(PageSize::Any),
        ("large", _) => Ok(PageSize::Large),
        (_, Ok(2048)) => Ok(PageSize::Mib(2)),
        (_, Ok(1_048_576)) => Ok(PageSize::Mib(1024)),
        _ => Err("the page sizes are small, large, any, 4KB, 2MB and 1GB; a bare number is in KiB"),
    }
}

impl NumaLayout {
    /// The layout of a server with this flavor and these image properties; `None` for an ordinary server.
    ///
    /// # Errors
    /// A message that names the setting that cannot be met.
    pub fn of(flavor: &Flavor, image: &Properties) -> Result<Option<NumaLayout>, String> {
        if !is_mentioned(flavor, image) {
            return Ok(None);
        }
        let settings = Settings { flavor, image };
        let is_dedicated = settings.is_dedicated()?;
        let threads = match settings.both("cpu_thread_policy") {
            (Some(flavor), _) if flavor.value == "prefer" => Some(flavor),
            _ => settings.agreed("cpu_thread_policy", "prefer")?,
        };
        let requires_smt = threads.as_ref().is_some_and(|policy| policy.value == "require");
        let avoids_smt = Settings::isolates(threads, "prefer", is_dedicated)?;
        let isolates_emulator = Settings::isolates(settings.both("emulator_threads_policy").0, "share", is_dedicated)?;
        let huge = settings.pages()?.filter(|(size, _)| matches!(size, PageSize::Large | PageSize::Mib(_)));
        let nodes = match settings.nodes()? {
            Some(nodes) => nodes,
            None if !is_dedicated && huge.is_none() => return Ok(None),
            None => vec![NumaNode { vcpus: (0..flavor.vcpus).collect(), memory_mib: flavor.ram_mib }],
        };
        let pages = huge.as_ref().map_or(PageSize::Small, |(size, _)| *size);
        let layout = NumaLayout { nodes, is_dedicated, requires_smt, avoids_smt, isolates_emulator, pages };
        let unaligned = layout.nodes.iter().find(|node| layout.huge_pages(node).is_empty()).map(|node| node.memory_mib);
        match huge.zip(unaligned) {
            Some(((_, setting), mib)) => {
                Err(setting.refusal(format!("a NUMA node has {mib} MiB, which is not a multiple of the page size")))
            }
            None => Ok(Some(layout)),
        }
    }

    /// Whether its memory is in huge pages.
    pub fn has_huge_pages(&self) -> bool {
        self.pages != PageSize::Small
    }

    /// The classes of huge pages that can back `node`, with its amount, largest first.
    fn huge_pages(&self, node: &NumaNode) -> Vec<(String, u64)> {
        let is_allowed = |mib: u64| self.pages == PageSize::Large || self.pages == PageSize::Mib(mib);
        let sizes = HUGE_PAGES.into_iter().filter(|(mib, _)| is_allowed(*mib) && node.memory_mib.is_multiple_of(*mib));
        sizes.map(|(_, class)| (class.to_owned(), node.memory_mib)).collect()
    }

    /// The request group of each node.
    pub fn groups(&self) -> Vec<RequestGroup> {
        let group = |(index, node): (usize, &NumaNode)| {
            let mut group = RequestGroup { name: numa::group_name(index), ..RequestGroup::default() };
            if self.is_dedicated {
                let emulator = u64::from(self.isolates_emulator && index == 0);
                group.resources.insert(PCPU.to_owned(), node.vcpus.len() as u64 + emulator);
                group.required.extend(self.avoids_smt.then(|| HAS_NO_SMT.to_owned()));
            } else {
                group.required.push(HAS_SHARED_CPUS.to_owned());
            }
            if self.has_huge_pages() {
                group.one_of = self.huge_pages(node);
            } else {
                group.resources.insert(SMALL_PAGES_MB.to_owned(), node.memory_mib);
            }
            group
        };
        self.nodes.iter().enumerate().map(group).collect()
    }
}

/// Validates the settings of a flavor and an image that are combined for the first time.
///
/// # Errors
/// A message that names the setting that cannot be met.
pub fn check(flavor: &Flavor, image: &Properties) -> Result<(), String> {
    let layout = NumaLayout::of(flavor, image)?;
    let (is_dedicated, is_huge) = layout.map_or((false, false), |it| (it.is_dedicated, it.has_huge_pages()));
    let (of_flavor, of_image) = Settings { flavor, image }.both("locked_memory");
    if let Some(locked) = of_flavor.into_iter().chain(of_image).find(|setting| is_true(&setting.value))
        && !is_huge
    {
        return Err(locked.refusal("the host could swap small pages; use a flavor with hw:mem_page_size=large"));
    }
    let amounts = resource_specs::sum_amounts(&flavor.extra_specs);
    let amount = |class: &str| amounts.get(class).copied().unwrap_or(0);
    let is_miscounted = amount(PCPU).saturating_add(amount(VCPU)) != u64::from(flavor.vcpus);
    let overrides = [
        (PCPU, is_miscounted, "with resources:VCPU, it must add up to the flavor's vCPUs"),
        (VCPU, is_dedicated && amount(PCPU) == 0, "a server with dedicated CPUs takes no VCPU"),
        (MEMORY_MB, is_huge, "a server with huge pages takes no MEMORY_MB"),
    ];
    for (class, applies, why) in overrides {
        if applies && amount(class) > 0 {
            return Err(format!("The extra spec resources:{class}={} cannot be met: {why}.", amount(class)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::needs::Needs;

    /// A flavor of 4 vCPUs and 2 GiB, and an image. `hw:` settings are the flavor's.
    fn parse(settings: &str) -> (Flavor, Properties) {
        let all = settings.split(';').filter_map(|one| one.split_once('='));
        let (extra_specs, image) =
            all.map(|(key, value)| (key.to_owned(), value.to_owned())).partition(|(key, _)| key.contains(':'));
        (Flavor { extra_specs, ..Flavor::plain("1", "one", 4, 2048, 0) }, image)
    }

    /// The classes on the host, then each group.
    fn needs(settings: &str) -> String {
        let (flavor, image) = parse(settings);
        check(&flavor, &image).unwrap();
        let needs = Needs::with_image(&flavor, &[], &retained(&image).collect());
        let group = |group: &RequestGroup| {
            let amounts = group.resources.clone().into_iter().chain(group.one_of.clone());
            let words = amounts.map(|(class, amount)| format!("{class}={amount}")).chain(group.required.clone());
            words.collect::<Vec<_>>().join(" ").replace("CUSTOM_", "")
        };
        let own = needs.resources.keys().cloned().collect::<Vec<_>>().join(" ");
        std::iter::once(own).chain(needs.groups.iter().map(group)).collect::<Vec<_>>().join("|")
    }

    #[test]
    fn settings_become_request_groups() {
        for (settings, expected) in [
            ("hw:cpu_policy=shared;hw:mem_page_size=any;hw_mem_page_size=4KB", "MEMORY_MB VCPU"),
            ("hw:cpu_policy=mixed;hw:cpu_dedicated_mask=0-1", "MEMORY_MB|NUMA_MEMORY_MB=2048 PCPU=4"),
            ("resources:PCPU=3;resources:VCPU=1", "MEMORY_MB|NUMA_MEMORY_MB=2048 PCPU=4"),
            ("hw_cpu_policy= Dedicated", "MEMORY_MB|NUMA_MEMORY_MB=2048 PCPU=4"),
            ("hw:cpu_policy=dedicated;hw_cpu_policy=shared;hw:mem_page_size=1GiB", "|PCPU=4 HUGE_PAGES_1G_MB=2048"),
            ("hw:mem_page_size=large", "VCPU|HUGE_PAGES_1G_MB=2048 HUGE_PAGES_2M_MB=2048 NUMA_SHARED_CPUS"),
            ("hw:mem_page_size=2MB;hw:locked_memory=True", "VCPU|HUGE_PAGES_2M_MB=2048 NUMA_SHARED_CPUS"),
            ("hw:mem_page_size=any;hw_mem_page_size=2 MB", "VCPU|HUGE_PAGES_2M_MB=2048 NUMA_SHARED_CPUS"),
            (
                "hw:cpu_policy=dedicated;hw:numa_nodes=2;hw:emulator_threads_policy=isolate;hw:mem_page_size=2048",
                "|PCPU=3 HUGE_PAGES_2M_MB=1024|PCPU=2 HUGE_PAGES_2M_MB=1024",
            ),
            (
                "hw:cpu_policy=dedicated;hw_cpu_thread_policy=isolate;hw_numa_nodes=2;hw_numa_cpus.0=0-3,^1;\
                 hw_numa_cpus.1=1;hw_numa_mem.0=2000;hw_numa_mem.1=48",
                "MEMORY_MB|NUMA_MEMORY_MB=2000 PCPU=3 NUMA_NO_SMT|NUMA_MEMORY_MB=48 PCPU=1 NUMA_NO_SMT",
            ),
        ] {
            assert_eq!(needs(settings), expected, "{settings}");
        }
    }

    #[test]
    fn invalid_settings_are_refused_by_name() {
        for (settings, expected) in [
            ("hw:cpu_policy=pinned", "hw:cpu_policy=pinned"),
            ("hw:cpu_policy=shared;hw_cpu_policy=dedicated", "conflicts with the extra spec hw:cpu_policy"),
            ("hw:cpu_thread_policy=require", "needs hw:cpu_policy=dedicated"),
            ("hw:emulator_threads_policy=isolate", "needs hw:cpu_policy=dedicated"),
            ("hw_mem_page_size=large", "needs a flavor"),
            ("hw:mem_page_size=2MB;hw_mem_page_size=1GB", "conflicts"),
            ("hw:mem_page_size=2", "in KiB"),
            ("hw:mem_page_size=1GB;hw:numa_nodes=4", "512 MiB"),
            ("hw:numa_nodes=3", "divided evenly"),
            ("hw:numa_nodes=9", "1 to 8"),
            ("hw:numa_nodes=2;hw_numa_nodes=1", "conflicts"),
            ("hw:numa_cpus.0=0-3", "must include"),
            ("hw:numa_nodes=1;hw:numa_cpus.0=0-3", "hw:numa_mem.0 is missing"),
            ("hw:numa_nodes=1;hw:numa_cpus.0=0-4;hw:numa_mem.0=2048", "unassigned vCPUs (0-3)"),
            ("hw:numa_nodes=1;hw:numa_cpus.0=0-2;hw:numa_mem.0=2048", "the vCPUs 3"),
            ("hw:numa_nodes=1;hw:numa_cpus.0=0-3;hw:numa_mem.0=1024", "add up to 1024"),
            ("resources:PCPU=3", "must add up"),
            ("hw_locked_memory=yes;hw:mem_page_size=small", "could swap"),
        ] {
            let (flavor, image) = parse(settings);
            let error = check(&flavor, &image).unwrap_err();
            assert!(error.contains(expected), "{settings}: {error}");
        }
    }
}
