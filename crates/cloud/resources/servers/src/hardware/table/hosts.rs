//! The properties that select a server's host, and its share of that host.

use crate::hardware::property::Values::{Any, OneOf, True};
use crate::hardware::property::{Property, apply, ignore, refuse, translate};

pub(super) const CPUS_AND_MEMORY: &[Property] = &[
    Property::new(
        "hw_cpu_sockets hw_cpu_cores hw_cpu_threads",
        "hw:cpu_sockets hw:cpu_cores hw:cpu_threads",
        &[
            ignore(OneOf("0"), "no preference"),
            apply(Any, "the preferred topology, as far as it fits the vCPUs and the limits"),
        ],
    ),
    Property::new(
        "hw_cpu_max_sockets hw_cpu_max_cores hw_cpu_max_threads",
        "hw:cpu_max_sockets hw:cpu_max_cores hw:cpu_max_threads",
        &[ignore(OneOf("0"), "no limit"), apply(Any, "the limits of the topology")],
    ),
    Property::new(
        "hw_maxphysaddr_mode",
        "hw:maxphysaddr_mode",
        &[apply(OneOf("passthrough emulate"), "the source of the physical address width")],
    ),
    Property::new("hw_maxphysaddr_bits", "hw:maxphysaddr_bits", &[apply(Any, "that width")]),
    Property::new(
        "hw_cpu_policy",
        "hw:cpu_policy",
        &[
            apply(OneOf("shared dedicated"), "whether each vCPU has a host CPU of its own"),
            translate(OneOf("mixed"), "dedicated", "all vCPUs are dedicated"),
        ],
    ),
    Property::of_flavor(
        "hw:cpu_dedicated_mask",
        &[translate(Any, "hw:cpu_policy=dedicated", "only with `mixed`: all vCPUs are dedicated")],
    ),
    Property::new(
        "hw_cpu_thread_policy",
        "hw:cpu_thread_policy",
        &[
            apply(OneOf("prefer isolate"), "`isolate`: only NUMA cells without SMT"),
            apply(OneOf("require"), "only hosts with SMT"),
        ],
    ),
    Property::of_flavor(
        "hw:emulator_threads_policy",
        &[apply(OneOf("share isolate"), "`isolate`: a dedicated CPU for QEMU's other threads")],
    ),
    Property::of_flavor(
        "hw:cpu_realtime",
        &[
            refuse(True, "vCPUs have no real-time priority; use hw:cpu_policy=dedicated alone"),
            apply(Any, "the default"),
        ],
    ),
    Property::new("hw_cpu_realtime_mask", "hw:cpu_realtime_mask", &[ignore(Any, "only for real-time vCPUs")]),
    Property::new(
        "hw_pmu",
        "hw:pmu",
        &[
            apply(True, "performance counters, if the host has them"),
            apply(Any, "the default: only the CPU model `host` has them"),
        ],
    ),
    Property::for_node(
        "img_hide_hypervisor_id",
        "hw:hide_hypervisor_id hide_hypervisor_id",
        &[apply(Any, "hides KVM's signature from the guest")],
    ),
    Property::new(
        "hw_numa_nodes hw_numa_cpus.* hw_numa_mem.*",
        "hw:numa_nodes hw:numa_cpus.* hw:numa_mem.*",
        &[apply(Any, "up to 8 NUMA nodes")],
    ),
    Property::new("hw_mem_page_size", "hw:mem_page_size", &[apply(Any, "small or huge pages")]),
    Property::new(
        "hw_locked_memory",
        "hw:locked_memory",
        &[
            apply(True, "with huge pages, which are never swapped. It is refused with small pages"),
            apply(Any, "the default"),
        ],
    ),
    Property::new(
        "hw_mem_encryption",
        "hw:mem_encryption",
        &[refuse(True, "the host could read the guest's memory"), apply(Any, "the default")],
    ),
    Property::new("hw_mem_encryption_model", "hw:mem_encryption_model", &[ignore(Any, "only for encrypted memory")]),
    Property::of_flavor("hw:pmem", &[refuse(Any, "the server would lack its persistent memory; use a volume")]),
];

pub(super) const LIMITS: &[Property] = &[
    Property::of_flavor(
        "quota:cpu_shares quota:cpu_period quota:cpu_quota",
        &[apply(Any, "the server's CPU weight and CPU time")],
    ),
    Property::of_flavor(
        "quota:disk_read_bytes_sec quota:disk_write_bytes_sec quota:disk_total_bytes_sec \
         quota:disk_read_iops_sec quota:disk_write_iops_sec quota:disk_total_iops_sec",
        &[apply(Any, "the rates of the flavor's disks")],
    ),
    Property::of_flavor(
        "quota:vif_inbound_average quota:vif_inbound_peak quota:vif_inbound_burst \
         quota:vif_outbound_average quota:vif_outbound_peak quota:vif_outbound_burst",
        &[apply(Any, "the bandwidth of each NIC")],
    ),
    Property::of_flavor(
        "hw_rng:rate_bytes hw_rng:rate_period",
        &[apply(Any, "the rate of the random number generator")],
    ),
    Property::of_flavor(
        "quota:cpu_limit quota:cpu_reservation quota:cpu_shares_level quota:cpu_shares_share \
         quota:memory_limit quota:memory_reservation quota:memory_shares_level quota:memory_shares_share \
         quota:disk_io_limit quota:disk_io_reservation quota:disk_io_shares_level quota:disk_io_shares_share \
         quota:vif_limit quota:vif_reservation quota:vif_shares_level quota:vif_shares_share",
        &[ignore(Any, "only for VMware")],
    ),
];

pub(super) const PLACEMENT: &[Property] = &[
    Property::of_flavor(
        "resources:PCPU",
        &[
            ignore(OneOf("0"), "the default"),
            translate(Any, "hw:cpu_policy=dedicated", "with `resources:VCPU`, it must add up to the flavor's vCPUs"),
        ],
    ),
    Property::of_flavor(
        "resources:*",
        &[apply(Any, "claims this amount on the host, and attaches no device. Nodes report no `VGPU`")],
    ),
    Property::of_flavor("trait:*", &[apply(Any, "`required` or `forbidden` on the host")]),
    Property::of_image(
        "trait:*",
        &[apply(OneOf("required"), "the host must have the trait"), ignore(Any, "as in Nova")],
    ),
    Property::of_flavor("resources*:*", &[translate(Any, "resources:*", "the amounts of all groups are added")]),
    Property::of_flavor("trait*:*", &[translate(Any, "trait:*", "a group's trait applies to the whole host")]),
    Property::of_flavor(
        "group_policy",
        &[
            apply(OneOf("none"), "groups may share a provider"),
            apply(OneOf("isolate"), "for one group. Several cannot be isolated, and are refused"),
        ],
    ),
    Property::of_flavor(
        "aggregate_instance_extra_specs:*",
        &[apply(Any, "the metadata of the host's aggregates must match")],
    ),
    Property::of_flavor(
        "capabilities:host capabilities:nodename capabilities:hypervisor_hostname capabilities:host_ip \
         capabilities:uuid capabilities:hypervisor_type capabilities:hypervisor_version capabilities:cpu_info:arch \
         capabilities:cpu_info:vendor capabilities:cpu_info:maxphysaddr:bits",
        &[apply(Any, "the host must match, with Nova's operators")],
    ),
    Property::of_flavor(
        "capabilities:cpu_info:model",
        &[apply(Any, "compared with the newest CPU model that the host offers")],
    ),
    Property::of_flavor(
        "capabilities:cpu_info:features",
        &[apply(Any, "compared with the CPU flags that the host reports as traits")],
    ),
    Property::of_flavor(
        "capabilities:current_workload capabilities:disk_available_least capabilities:disk_mb_used \
         capabilities:failed_builds capabilities:free_disk_gb capabilities:free_disk_mb capabilities:free_ram_mb \
         capabilities:local_gb_used capabilities:memory_mb_used capabilities:metrics* capabilities:num_instances \
         capabilities:num_io_ops capabilities:running_vms capabilities:updated capabilities:vcpus_used",
        &[ignore(Any, "a host's load changes after the placement; the scheduler's weighers consider it")],
    ),
    Property::of_flavor(
        "capabilities:*",
        &[refuse(Any, "the server could run on a host without this capability; use a trait or an aggregate")],
    ),
];
