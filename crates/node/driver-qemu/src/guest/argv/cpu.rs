//! The arguments for vCPUs and memory.

use qemu::accel::Accel;

use super::{CommandLine, Plan};
use crate::guest::hardware::{HardwareRecord, model};

/// The Hyper-V enlightenments that Windows uses for timekeeping and yielding.
const HYPER_V: &str = ",hv-relaxed,hv-vapic,hv-spinlocks=0x1fff,hv-time,hv-vpindex,hv-runtime,hv-synic,hv-stimer";

/// Its CPU model, vCPUs and memory.
pub(super) fn cpu_and_memory(plan: &Plan<'_>, recorded: &HardwareRecord, line: &mut CommandLine) {
    line.pair("-cpu", cpu_argument(plan, recorded));
    let topology = recorded.cpu_layout.topology;
    let topology =
        topology.map(|[sockets, cores, threads]| format!(",sockets={sockets},cores={cores},threads={threads}"));
    line.pair("-smp", format!("{}{}", plan.spec.vcpus, topology.unwrap_or_default()));
    if recorded.cpu_layout.needs_x2apic() {
        // Interrupts reach APIC ids above 254 only through an IOMMU, which must precede all PCI devices.
        line.pair("-machine", "kernel-irqchip=split");
        line.pair("-device", "intel-iommu,intremap=on,eim=on,caching-mode=on,aw-bits=48");
    }
    line.pair("-m", format!("{}M", plan.spec.memory_mib));
}

fn cpu_argument(plan: &Plan<'_>, recorded: &HardwareRecord) -> String {
    let mut name = model(plan.accel, &recorded.processor).to_owned();
    name.extend(recorded.cpu_layout.address_bits.map(|bits| format!(",host-phys-bits=off,phys-bits={bits}")));
    name.extend(plan.wanted.devices.has_pmu.then_some(",pmu=on"));
    if plan.accel == Accel::Kvm {
        name.extend(recorded.cpu_flags.iter().map(|flag| format!(",{flag}=on")));
    }
    match plan.accel {
        Accel::Kvm if plan.wanted.windows => name.extend([HYPER_V, recorded.extended_hyper_v(plan.accel)]),
        Accel::Kvm | Accel::Tcg => {}
    }
    match plan.accel {
        Accel::Kvm if plan.wanted.hidden => name.push_str(",kvm=off"),
        Accel::Tcg if plan.wanted.hidden => name.push_str(",tcg-cpuid=off"),
        Accel::Kvm | Accel::Tcg => {}
    }
    name
}
