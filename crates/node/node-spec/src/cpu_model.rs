//! The CPU models among which a cell chooses for new guests, and the facts in which nodes report their CPUs.
//!
//! Guests migrate live only between KVM nodes of one vendor, so each vendor has its own ranking and its own choice. The
//! names carry QEMU's model version, which fixes their features across QEMU releases.

use std::collections::BTreeMap;

/// The model that needs no agreement: x86-64-v2 with AES, which every host of the last fifteen years has.
pub const BASELINE: &str = "Westmere";

/// The fact with the vendor of a KVM node's CPU, as [`Vendor::id`] spells it.
pub const VENDOR_FACT: &str = "cpu_vendor";
/// The fact with the ranked models that a KVM node can run completely, separated by commas.
pub const MODELS_FACT: &str = "cpu_models";
/// The fact with the largest number of vCPUs of one guest.
pub const VCPUS_MAX_FACT: &str = "guest_vcpus_max";
/// The fact with the number of physical address bits of the node's CPU.
pub const ADDRESS_BITS_FACT: &str = "cpu_address_bits";

/// The models of both vendors, worst first. Those with TSX are absent, because most kernels disable it.
const COMMON: [&str; 5] = [BASELINE, "SandyBridge-v1", "IvyBridge-v1", "Haswell-v2", "Broadwell-v2"];
const INTEL: [&str; 7] = [
    "Skylake-Client-v3",
    "Skylake-Server-v3",
    "Cascadelake-Server-v3",
    "Icelake-Server-v2",
    "Icelake-Server-v6",
    "SapphireRapids-v2",
    "GraniteRapids-v1",
];
const AMD: [&str; 7] =
    ["EPYC-v1", "EPYC-v2", "EPYC-Rome-v1", "EPYC-Rome-v4", "EPYC-Milan-v1", "EPYC-Milan-v2", "EPYC-Genoa-v1"];

/// A CPU vendor that has a ranking.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Vendor {
    /// Intel.
    Intel,
    /// AMD.
    Amd,
}

impl Vendor {
    /// All vendors.
    pub const ALL: [Vendor; 2] = [Vendor::Intel, Vendor::Amd];

    /// Its name in CPUID.
    pub const fn id(self) -> &'static str {
        match self {
            Vendor::Intel => "GenuineIntel",
            Vendor::Amd => "AuthenticAMD",
        }
    }

    /// The vendor with this name in CPUID.
    pub fn from_id(id: &str) -> Option<Vendor> {
        Vendor::ALL.into_iter().find(|vendor| vendor.id() == id)
    }

    /// Its models, worst first. A CPU that runs one of them may still lack an earlier one.
    pub fn ranking(self) -> impl DoubleEndedIterator<Item = &'static str> + Clone {
        COMMON.into_iter().chain(match self {
            Vendor::Intel => INTEL,
            Vendor::Amd => AMD,
        })
    }
}

/// The models of all rankings, each once.
pub fn all() -> impl Iterator<Item = &'static str> {
    COMMON.into_iter().chain(INTEL).chain(AMD)
}

/// The models that a node has reported.
#[derive(Clone, Copy, Debug)]
pub struct ReportedModels<'a> {
    /// The vendor of its CPU.
    pub vendor: Vendor,
    models: &'a str,
}

impl<'a> ReportedModels<'a> {
    /// The report in a node's facts; `None` for a node without KVM, a fake node, or one of release 0.1.0.
    pub fn from_facts(facts: &'a BTreeMap<String, String>) -> Option<ReportedModels<'a>> {
        Some(ReportedModels { vendor: Vendor::from_id(facts.get(VENDOR_FACT)?)?, models: facts.get(MODELS_FACT)? })
    }

    /// Whether the node can run `model`.
    pub fn contains(&self, model: &str) -> bool {
        self.models.split(',').any(|other| other == model)
    }
}
