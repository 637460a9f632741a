//! The CPU flags with which a guest's kernel mitigates speculative execution attacks. QEMU's named models lack them.
//!
//! A guest that boots gets those that the node has, and they are recorded with its hardware. A guest that continues from
//! its memory (live migration, resume) is already using them, so it gets exactly the recorded ones, or is refused.
//!
//! Deliberately absent: flags that declare a CPU unaffected, which a live migration could make untrue.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use qemu::accel::Accel;
use qemu::{Result, refused};
use serde_json::Value;

use crate::guest::hardware::{HOST_CPU_MODEL, HardwareRecord};

/// The flags that a guest may get, as QEMU names them.
pub const MITIGATION_FLAGS: [&str; 10] =
    ["amd-ssbd", "amd-stibp", "ibpb", "ibrs", "md-clear", "pcid", "spec-ctrl", "ssbd", "stibp", "virt-ssbd"];

/// The mitigation flags of this node.
#[derive(Default)]
pub(crate) struct CpuFlags {
    /// The flags that QEMU can provide here. Unset if it has not reported them.
    supported: OnceLock<BTreeSet<String>>,
    /// The flags that the operator excludes from guests that boot, because other nodes lack them.
    withheld: Vec<String>,
}

impl CpuFlags {
    pub(crate) fn new(withheld: Vec<String>) -> CpuFlags {
        CpuFlags { withheld, ..CpuFlags::default() }
    }

    /// Takes the supported flags from QEMU's description of the model `host`. An emulated CPU does not speculate.
    pub(crate) fn detect(&self, accel: Accel, host: &Value) {
        let flags = MITIGATION_FLAGS.into_iter().filter(|flag| accel == Accel::Kvm && host[*flag] == true);
        let _first_wins = self.supported.set(flags.map(str::to_owned).collect());
    }

    /// The flags of a guest that boots now with a named model; `None` if they are unknown.
    fn offered(&self) -> Option<BTreeSet<String>> {
        let supported = self.supported.get()?;
        Some(supported.iter().filter(|flag| !self.withheld.contains(*flag)).cloned().collect())
    }

    /// Sets the flags of a guest that boots.
    pub(crate) fn assign(&self, recorded: &mut HardwareRecord) {
        if let Some(offered) = self.offered().filter(|_| recorded.processor != HOST_CPU_MODEL) {
            recorded.cpu_flags = offered;
        }
    }

    /// Refuses to continue a guest from its memory if this node lacks one of its flags. `fix` ends the message.
    pub(crate) fn require(&self, recorded: &HardwareRecord, fix: &str) -> Result<()> {
        let Some(supported) = self.supported.get() else { return Ok(()) };
        let missing: Vec<&str> = recorded.cpu_flags.difference(supported).map(String::as_str).collect();
        if missing.is_empty() {
            return Ok(());
        }
        Err(refused!(
            HostIncompatible,
            "the node's CPU lacks flags that the server uses: {}; {fix}",
            missing.join(", ")
        ))
    }
}

#[cfg(test)]
mod tests {
    use driver::DriverError;
    use serde_json::json;

    use super::*;
    use crate::guest::argv::argv;
    use crate::tests_support::{hardware_record, plan, spec};

    fn node(accel: Accel, host: &Value, withheld: &[&str]) -> CpuFlags {
        let flags = CpuFlags::new(withheld.iter().map(|flag| (*flag).to_owned()).collect());
        flags.detect(accel, host);
        flags
    }

    fn intel() -> Value {
        json!({ "spec-ctrl": true, "md-clear": true, "pcid": true, "virt-ssbd": false, "mds-no": true })
    }

    fn booted(node: &CpuFlags, mut recorded: HardwareRecord) -> HardwareRecord {
        node.assign(&mut recorded);
        recorded
    }

    fn cpu_option(accel: Accel, mut recorded: HardwareRecord) -> String {
        let spec = spec();
        let mut plan = plan(&spec);
        plan.accel = accel;
        argv(&plan, &mut recorded).into_iter().skip_while(|word| word != "-cpu").nth(1).unwrap()
    }

    #[test]
    fn booting_guest_gets_the_flags_of_its_node() {
        let boot = |node: &CpuFlags| booted(node, hardware_record());
        let kvm = node(Accel::Kvm, &intel(), &[]);
        assert_eq!(cpu_option(Accel::Kvm, boot(&kvm)), "Westmere,md-clear=on,pcid=on,spec-ctrl=on");
        assert_eq!(cpu_option(Accel::Tcg, boot(&kvm)), "Westmere");
        let limited = node(Accel::Kvm, &intel(), &["pcid"]);
        assert_eq!(cpu_option(Accel::Kvm, boot(&limited)), "Westmere,md-clear=on,spec-ctrl=on");
        assert_eq!(booted(&node(Accel::Tcg, &intel(), &[]), boot(&kvm)), hardware_record());
        let passthrough = HardwareRecord { processor: HOST_CPU_MODEL.into(), ..hardware_record() };
        assert_eq!(cpu_option(Accel::Kvm, booted(&kvm, passthrough)), "host");
    }

    #[test]
    fn record_without_flags_has_its_released_form() {
        let recorded = hardware_record();
        let previous = json!({ "version": 1, "machine": "pc-i440fx-7.2", "processor": "Westmere", "slots": {} });
        assert_eq!(json!(recorded), previous);
        assert_eq!(serde_json::from_value::<HardwareRecord>(previous).unwrap(), recorded);
    }

    #[test]
    fn running_guest_needs_every_recorded_flag() {
        let running = booted(&node(Accel::Kvm, &intel(), &[]), hardware_record());
        node(Accel::Kvm, &intel(), &["pcid"]).require(&running, "").unwrap();
        let older = node(Accel::Kvm, &json!({ "spec-ctrl": true }), &[]);
        let refusal = older.require(&running, "the fix");
        assert!(matches!(refusal, Err(DriverError::Refused(text)) if text.ends_with("md-clear, pcid; the fix")));
        older.require(&hardware_record(), "").unwrap();
        assert_eq!(cpu_option(Accel::Kvm, booted(&older, running)), "Westmere,spec-ctrl=on");
    }
}
