//! The arguments for vCPUs and memory.

use qemu::accel::Accel;

use super::{CommandLine, Plan};
use crate::guest::hardware::{HardwareRecord, model};

/// The Hyper-V enlightenments that Windows uses for timekeeping and yielding.
const HYPER_V: &str = ",hv-relaxed,hv-vapic,hv-spinlocks=0x1fff,hv-time,hv-vpindex,hv-runtime,hv-synic,hv-stimer";

/// Its CPU model, vCPUs and memory.
pub(super) fn cpu_and_memory(plan: &Plan<'_>, recorded: &HardwareRecord, line: &mut CommandLine) {
    line.pair("-cpu", cpu_argument(plan, recorded));
    line.pair("-smp", plan.spec.vcpus.to_string());
    line.pair("-m", format!("{}M", plan.spec.memory_mib));
}

fn cpu_argument(plan: &Plan<'_>, recorded: &HardwareRecord) -> String {
    let mut name = model(plan.accel, &recorded.processor).to_owned();
    if plan.accel == Accel::Kvm {
        name.extend(recorded.cpu_flags.iter().map(|flag| format!(",{flag}=on")));
    }
    match plan.accel {
        Accel::Kvm if plan.wanted.windows => name.push_str(HYPER_V),
        Accel::Kvm | Accel::Tcg => {}
    }
    match plan.accel {
        Accel::Kvm if plan.wanted.hidden => name.push_str(",kvm=off"),
        Accel::Tcg if plan.wanted.hidden => name.push_str(",tcg-cpuid=off"),
        Accel::Kvm | Accel::Tcg => {}
    }
    name
}
