//! Checks that the destination of a live migration offers every CPU feature that the guest has at the source.
//!
//! QEMU starts a CPU model even if the host lacks some of its features. The guest would hit missing instructions later.

use driver::{DriverError, failure};
use serde::{Deserialize, Serialize};

use crate::commands::{FeatureWord, QomGetFeatureWords, QomGetString, QomGetStrings, QueryCpusFast};
use crate::error::{Result, qmp_error};
use crate::failed;
use crate::monitor::CommandError;
use crate::running::Running;

/// The CPU that a running QEMU presents to its guest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cpu {
    vendor: String,
    words: Vec<FeatureWord>,
}

impl Cpu {
    /// The features that a guest with this CPU would lose on `destination`.
    fn lost_on(&self, destination: &Cpu) -> Vec<String> {
        let vendor = (self.vendor != destination.vendor).then(|| format!("the vendor {}", self.vendor));
        // QEMU lists MSR features too, which have no leaf. They describe the host, and QEMU checks them itself.
        let lost = self.words.iter().filter(|word| word.leaf != 0).filter_map(|word| {
            let is_same =
                |it: &&FeatureWord| (it.leaf, it.subleaf, &it.register) == (word.leaf, word.subleaf, &word.register);
            let bits = word.features & !destination.words.iter().filter(is_same).fold(0, |all, it| all | it.features);
            (bits != 0).then(|| format!("CPUID {:#x}.{} {} bits {bits:#x}", word.leaf, word.subleaf, word.register))
        });
        vendor.into_iter().chain(lost).collect()
    }
}

impl Running {
    /// The CPU that the guest sees.
    pub async fn cpu(&self) -> Result<Cpu> {
        let path = &self.cpu_path().await?;
        let vendor = self.execute(QomGetString { path, property: "vendor" }).await.map_err(cannot)?;
        let path = &self.cpu_path().await?;
        let words = self.execute(QomGetFeatureWords { path, property: "feature-words" }).await.map_err(cannot)?;
        Ok(Cpu { vendor, words })
    }

    /// Refuses a guest whose CPU `source` has features missing here. If the source's QEMU has not reported its CPU,
    /// the complete model is required.
    pub async fn check_cpu(&self, source: Option<&Cpu>) -> Result<()> {
        let path = &self.cpu_path().await?;
        let unavailable =
            self.execute(QomGetStrings { path, property: "unavailable-features" }).await.map_err(cannot)?;
        let lost = match source {
            Some(source) => source.lost_on(&self.cpu().await?),
            None => unavailable.clone(),
        };
        if lost.is_empty() {
            return Ok(());
        }
        let mut text = format!("the destination's CPU lacks features that the server uses: {}", lost.join(", "));
        if source.is_some() && !unavailable.is_empty() {
            text += &format!(" (unavailable there: {})", unavailable.join(", "));
        }
        Err(DriverError::Refused(failure!(HostIncompatible, "{text}; choose another host, or migrate the server cold")))
    }

    async fn cpu_path(&self) -> Result<String> {
        let first = self.execute(QueryCpusFast).await.map_err(cannot)?.into_iter().next();
        first.map(|cpu| cpu.qom_path).ok_or_else(|| failed!("QEMU reports no CPU"))
    }
}

fn cannot(error: CommandError) -> DriverError {
    qmp_error("cannot read the guest's CPU features", error)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cpu(vendor: &str, features: u64) -> Cpu {
        Cpu {
            vendor: vendor.into(),
            words: vec![FeatureWord { leaf: 7, subleaf: 0, register: "EBX".into(), features }],
        }
    }

    #[test]
    fn destination_needs_the_vendor_and_every_feature() {
        let source = cpu("GenuineIntel", 0b0110);
        assert!(source.lost_on(&cpu("GenuineIntel", 0b1110)).is_empty());
        assert_eq!(source.lost_on(&cpu("GenuineIntel", 0b1010)), ["CPUID 0x7.0 EBX bits 0x4"]);
        assert_eq!(source.lost_on(&cpu("AuthenticAMD", 0b0110)), ["the vendor GenuineIntel"]);
    }
}
