//! A guest's CPU topology and physical address width, derived from its size and Nova's properties.
//!
//! The control plane uses these functions to refuse a server that cannot start, and the node to build its command line.

/// The most vCPUs of a guest: KVM's limit in the kernels of the supported distributions.
pub const VCPUS_MAX: u32 = 1024;
/// The number of APIC ids that need neither x2APIC nor interrupt remapping. It is also the vCPU limit of `pc` and of TCG.
pub const XAPIC_IDS: u32 = 255;
/// The address width of QEMU's named CPU models.
pub const DEFAULT_ADDRESS_BITS: u32 = 40;
/// The widths that QEMU accepts.
const ADDRESS_BITS: std::ops::RangeInclusive<u32> = 32..=52;
/// The preferred number of vCPUs in each socket of a guest with x2APIC.
const LARGE_SOCKET_VCPUS: u32 = 64;

const GIB: u128 = 1 << 30;
/// The address space that is not RAM: the hole below 4 GiB, q35's 64-bit PCI window, and its alignment.
const DEVICE_BYTES: u128 = 35 * GIB;
/// AMD reserves the addresses from here to 1 TiB. QEMU places the RAM of a guest that would reach them above 1 TiB.
const AMD_HOLE_START: u128 = 1012 * GIB;

const EXACT: [&str; 3] = ["hw_cpu_sockets", "hw_cpu_cores", "hw_cpu_threads"];
const LIMITS: [&str; 3] = ["hw_cpu_max_sockets", "hw_cpu_max_cores", "hw_cpu_max_threads"];
const MODE: &str = "hw_maxphysaddr_mode";
const BITS: &str = "hw_maxphysaddr_bits";

/// The arrangement of a guest's vCPUs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Topology {
    /// Its sockets.
    pub sockets: u32,
    /// The cores of each socket.
    pub cores: u32,
    /// The threads of each core.
    pub threads: u32,
}

impl Topology {
    /// Whether its highest APIC id needs x2APIC. Each level of an id has a whole number of bits, so ids have gaps.
    pub fn needs_x2apic(self) -> bool {
        let [sockets, cores, threads] = [self.sockets, self.cores, self.threads].map(|count| u128::from(count.max(1)));
        let last_core = (sockets - 1) * cores.next_power_of_two() + cores - 1;
        last_core * threads.next_power_of_two() + threads > u128::from(XAPIC_IDS)
    }
}

/// The source of a guest's address width.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AddressMode {
    /// The width of the node's CPU, up to the requested bits.
    Passthrough,
    /// Exactly the requested bits.
    Emulate,
}

/// The topology and address width that an image or a flavor requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CpuRequest {
    /// Sockets, cores and threads.
    exact: [Option<u32>; 3],
    limits: [Option<u32>; 3],
    mode: Option<AddressMode>,
    bits: Option<u32>,
}

impl CpuRequest {
    /// Whether `name` is one of its image properties.
    pub fn has_property(name: &str) -> bool {
        EXACT.contains(&name) || LIMITS.contains(&name) || [MODE, BITS].contains(&name)
    }

    /// Sets one of its image properties.
    ///
    /// # Errors
    /// A message that names the property and its allowed values.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let value = &*value.trim().to_ascii_lowercase();
        let number = |range: std::ops::RangeInclusive<u32>| match value.parse() {
            Ok(number) if range.contains(&number) => Ok(Some(number)),
            _ => Err(format!("{name} cannot be '{value}': it is a number from {} to {}", range.start(), range.end())),
        };
        let level = |names: [&str; 3]| names.iter().position(|other| *other == name);
        match (level(EXACT), level(LIMITS), name, value) {
            (Some(level), ..) => self.exact[level] = number(1..=65_536)?,
            (_, Some(level), ..) => self.limits[level] = number(1..=65_536)?,
            (.., BITS, _) => self.bits = number(ADDRESS_BITS)?,
            (.., MODE, "passthrough") => self.mode = Some(AddressMode::Passthrough),
            (.., MODE, "emulate") => self.mode = Some(AddressMode::Emulate),
            (.., MODE, _) => return Err(format!("{name} cannot be '{value}': it is passthrough or emulate")),
            _ => return Err(format!("{name} is not supported")),
        }
        Ok(())
    }

    /// The image properties that are set.
    pub fn properties(&self) -> impl Iterator<Item = (String, String)> + use<> {
        let numbers = EXACT.into_iter().zip(self.exact).chain(LIMITS.into_iter().zip(self.limits));
        let numbers = numbers.chain([(BITS, self.bits)]);
        let mode = self.mode.map(|mode| match mode {
            AddressMode::Passthrough => (MODE.to_owned(), "passthrough".to_owned()),
            AddressMode::Emulate => (MODE.to_owned(), "emulate".to_owned()),
        });
        numbers.filter_map(|(name, number)| number.map(|number| (name.to_owned(), number.to_string()))).chain(mode)
    }

    /// Combines an image's request with a flavor's, as Nova does: the image may lower the flavor's limits, and
    /// replace its topology within them.
    ///
    /// # Errors
    /// A message that names the conflicting properties.
    pub fn within(&self, flavor: &CpuRequest) -> Result<CpuRequest, String> {
        let exceeded = |request: &CpuRequest, limits: [Option<u32>; 3]| {
            (0..3).find(|level| request.exact[*level].zip(limits[*level]).is_some_and(|(count, limit)| count > limit))
        };
        let mut both = CpuRequest { mode: self.mode.or(flavor.mode), bits: self.bits.or(flavor.bits), ..self.clone() };
        for (level, name) in LIMITS.into_iter().enumerate() {
            if let Some((own, limit)) = self.limits[level].zip(flavor.limits[level]).filter(|(own, limit)| own > limit)
            {
                return Err(format!("the image's {name}={own} exceeds the flavor's limit of {limit}"));
            }
            both.limits[level] = self.limits[level].or(flavor.limits[level]);
        }
        if let Some(level) = exceeded(flavor, flavor.limits).or(exceeded(self, both.limits)) {
            return Err(format!("{} exceeds {}", EXACT[level], LIMITS[level]));
        }
        if self.exact == [None; 3] && exceeded(flavor, both.limits).is_none() {
            both.exact = flavor.exact;
        }
        if flavor.mode.is_some_and(|mode| both.mode != Some(mode))
            || flavor.bits.is_some_and(|bits| both.bits != Some(bits))
        {
            return Err(format!("the image and the flavor differ in {MODE} or {BITS}"));
        }
        Ok(both)
    }

    /// The topology of a guest with `vcpus` in `numa_nodes` nodes: few sockets, none of them in two NUMA nodes, and
    /// threads only on request. `None`: QEMU's default, one socket.
    ///
    /// # Errors
    /// If no topology of `vcpus` satisfies the request.
    pub fn topology(&self, vcpus: u32, numa_nodes: u32) -> Result<Option<Topology>, String> {
        if vcpus > VCPUS_MAX {
            return Err(format!("a server has at most {VCPUS_MAX} vCPUs, not {vcpus}"));
        }
        if self.exact == [None; 3] && self.limits == [None; 3] && numa_nodes <= 1 && vcpus <= XAPIC_IDS {
            return Ok(None);
        }
        let divisors = move |level: usize, of: u32| {
            let allowed = move |count: &u32| self.exact[level].is_none_or(|exact| exact == *count);
            (1..=of.min(self.limits[level].unwrap_or(of)))
                .filter(move |count| of.is_multiple_of(*count))
                .filter(allowed)
        };
        let possible = divisors(0, vcpus).flat_map(|sockets| {
            divisors(2, vcpus / sockets).map(move |threads| Topology {
                sockets,
                cores: vcpus / sockets / threads,
                threads,
            })
        });
        let possible = possible.filter(|topology| divisors(1, vcpus).any(|cores| cores == topology.cores));
        let ideal = if vcpus > XAPIC_IDS { vcpus.div_ceil(LARGE_SOCKET_VCPUS) } else { 1 };
        // x2APIC comes first, so that the need for it does not depend on the NUMA nodes.
        let best = possible.min_by_key(|it| {
            (it.needs_x2apic(), !it.sockets.is_multiple_of(numa_nodes.max(1)), it.threads, it.sockets.abs_diff(ideal))
        });
        best.map(Some).ok_or_else(|| {
            let own = CpuRequest { mode: None, bits: None, ..self.clone() };
            let own: Vec<String> = own.properties().map(|(name, value)| format!("{name}={value}")).collect();
            format!("{vcpus} vCPUs are not a product of sockets, cores and threads with {}", own.join(", "))
        })
    }

    /// The smallest address width of a guest with `memory_mib`, which its node must have. `None`: the CPU model's.
    ///
    /// # Errors
    /// If the request is incomplete, or too narrow for the memory.
    pub fn address_bits_min(&self, memory_mib: u64) -> Result<Option<u32>, String> {
        let mut end = (u128::from(memory_mib) << 20) + DEVICE_BYTES;
        if end >= AMD_HOLE_START {
            // Also on Intel, so that the width is the same on all nodes. OVMF takes the last eighth for PCI devices.
            end = (end + 1024 * GIB) * 8 / 7;
        }
        let needed = end.next_power_of_two().ilog2();
        let available = self.bits.unwrap_or(*ADDRESS_BITS.end());
        match (self.mode, self.bits) {
            (None, Some(_)) => Err(format!("{BITS} needs {MODE}")),
            (Some(AddressMode::Emulate), None) => Err(format!("{MODE}=emulate needs {BITS}")),
            _ if needed > available => {
                Err(format!("{memory_mib} MiB of memory need {needed} physical address bits, not {available}"))
            }
            (Some(AddressMode::Emulate), Some(bits)) => Ok(Some(bits)),
            (Some(AddressMode::Passthrough), _) => Ok(Some(needed)),
            (None, None) => Ok((needed > DEFAULT_ADDRESS_BITS).then_some(needed)),
        }
    }

    /// The address width of that guest on a node whose CPU has `host_bits`.
    ///
    /// # Errors
    /// Those of [`CpuRequest::address_bits_min`], or if the node has too few bits.
    pub fn address_bits(&self, memory_mib: u64, host_bits: u32) -> Result<Option<u32>, String> {
        match self.address_bits_min(memory_mib)? {
            Some(bits) if bits > host_bits => {
                Err(format!("the server needs {bits} physical address bits, and the node's CPU has {host_bits}"))
            }
            Some(_) if self.mode == Some(AddressMode::Passthrough) => {
                Ok(Some(self.bits.map_or(host_bits, |limit| limit.min(host_bits))))
            }
            bits => Ok(bits),
        }
    }
}

/// The most vCPUs of a q35 machine of this QEMU version.
pub fn q35_vcpus_max(major: u64, minor: u64) -> u32 {
    if (major, minor) >= (8, 1) { VCPUS_MAX } else { 288 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(text: &str) -> CpuRequest {
        let mut request = CpuRequest::default();
        for (name, value) in text.split_whitespace().filter_map(|pair| pair.split_once('=')) {
            request.set(&format!("hw_{name}"), value).unwrap();
        }
        request
    }

    fn shape(request: &CpuRequest, vcpus: u32, numa_nodes: u32) -> Option<[u32; 3]> {
        request.topology(vcpus, numa_nodes).unwrap().map(|it| [it.sockets, it.cores, it.threads])
    }

    #[test]
    fn topology_prefers_cores_and_obeys_the_request() {
        for (text, vcpus, numa_nodes, expected) in [
            ("", 255, 1, None),
            ("", 256, 0, Some([4, 64, 1])),
            ("", 16, 2, Some([2, 8, 1])),
            ("cpu_threads=2", 16, 0, Some([1, 8, 2])),
            ("cpu_max_cores=4", 16, 0, Some([4, 4, 1])),
            ("cpu_max_cores=4 cpu_max_sockets=2", 16, 0, Some([2, 4, 2])),
            ("cpu_sockets=2 cpu_cores=3", 12, 0, Some([2, 3, 2])),
        ] {
            assert_eq!(shape(&request(text), vcpus, numa_nodes), expected, "{text}");
        }
        let error = request("cpu_sockets=4").topology(6, 0).unwrap_err();
        assert!(error.starts_with("6 vCPUs") && error.ends_with("hw_cpu_sockets=4"), "{error}");
        assert!(request("").topology(1025, 0).unwrap_err().contains("at most 1024"));
    }

    #[test]
    fn gaps_in_apic_ids_can_need_x2apic() {
        let needs = |sockets, cores| Topology { sockets, cores, threads: 1 }.needs_x2apic();
        assert_eq!([needs(1, 255), needs(2, 127), needs(2, 128), needs(3, 65)], [false, false, true, true]);
    }

    #[test]
    fn image_chooses_within_the_limits_of_the_flavor() {
        let both = |image: &str, flavor: &str| request(image).within(&request(flavor));
        assert_eq!(shape(&both("cpu_sockets=2", "cpu_sockets=8 cpu_cores=1").unwrap(), 8, 0), Some([2, 4, 1]));
        assert_eq!(shape(&both("cpu_max_sockets=2", "cpu_sockets=8").unwrap(), 8, 0), Some([1, 8, 1]));
        assert_eq!(shape(&both("cpu_max_sockets=2", "cpu_sockets=2").unwrap(), 8, 0), Some([2, 4, 1]));
        assert!(both("cpu_max_cores=8", "cpu_max_cores=4").unwrap_err().contains("limit of 4"));
        assert_eq!(both("cpu_cores=8", "cpu_max_cores=4").unwrap_err(), "hw_cpu_cores exceeds hw_cpu_max_cores");
        assert!(both("maxphysaddr_mode=emulate", "maxphysaddr_mode=Passthrough").is_err());
        assert!(CpuRequest::default().set("hw_cpu_cores", "0").unwrap_err().contains("from 1 to"));
    }

    #[test]
    fn address_width_follows_memory_and_request() {
        let bits = |text: &str, gib: u64| request(text).address_bits(gib << 10, 46);
        assert_eq!([976, 977, 2048, 4096].map(|gib| bits("", gib).unwrap()), [None, Some(42), Some(42), Some(43)]);
        assert_eq!(bits("maxphysaddr_mode=passthrough", 1), Ok(Some(46)));
        assert_eq!(bits("maxphysaddr_mode=passthrough maxphysaddr_bits=44", 1), Ok(Some(44)));
        assert!(bits("maxphysaddr_mode=emulate maxphysaddr_bits=48", 1).unwrap_err().contains("CPU has 46"));
        assert!(bits("maxphysaddr_mode=emulate maxphysaddr_bits=40", 2048).unwrap_err().contains("need 42"));
        assert!(bits("maxphysaddr_mode=emulate", 1).is_err() && bits("maxphysaddr_bits=42", 1).is_err());
    }
}
