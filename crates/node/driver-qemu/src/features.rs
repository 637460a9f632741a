//! The features that guests get on this node, as traits of os-traits.
//!
//! CPU traits describe the CPU that QEMU would present with the current accelerator, so QEMU itself is queried: under
//! TCG it has little to do with the host CPU. Devices and formats are those that this driver provides.

use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use qemu::accel::Accel;
use qemu::commands::{CpuExpansion, CpuModel, QmpCapabilities, QueryCpuModelExpansion, Quit};
use qemu::qmp::Line;
use qemu::tools::Tools;
use qemu::{Result, io_error, qmp, refused, spawn_error};
use serde_json::Value;

use crate::guest::hardware::{HOST_CPU_MODEL, has_uefi, model};

/// The timeout of the query.
pub(crate) const ANSWER_WAIT_MAX: Duration = Duration::from_secs(20);
/// The QMP id of the query.
const QUERY_ID: u64 = 1;

/// Traits that this driver offers on any CPU.
const ALWAYS: [&str; 22] = [
    "COMPUTE_NODE",
    "COMPUTE_FIRMWARE_BIOS",
    "COMPUTE_GRAPHICS_MODEL_BOCHS",
    "COMPUTE_GRAPHICS_MODEL_CIRRUS",
    "COMPUTE_GRAPHICS_MODEL_VGA",
    "COMPUTE_GRAPHICS_MODEL_VIRTIO",
    "COMPUTE_GRAPHICS_MODEL_VMVGA",
    "COMPUTE_NET_VIF_MODEL_E1000",
    "COMPUTE_NET_VIF_MODEL_E1000E",
    "COMPUTE_NET_VIF_MODEL_NE2K_PCI",
    "COMPUTE_NET_VIF_MODEL_PCNET",
    "COMPUTE_NET_VIF_MODEL_RTL8139",
    "COMPUTE_NET_VIF_MODEL_VMXNET3",
    "COMPUTE_STORAGE_BUS_IDE",
    "COMPUTE_STORAGE_BUS_SATA",
    "COMPUTE_STORAGE_BUS_SCSI",
    "COMPUTE_STORAGE_BUS_USB",
    "COMPUTE_GRAPHICS_MODEL_NONE",
    "COMPUTE_IMAGE_TYPE_QCOW2",
    "COMPUTE_IMAGE_TYPE_RAW",
    "COMPUTE_NET_VIF_MODEL_VIRTIO",
    "COMPUTE_STORAGE_BUS_VIRTIO",
];

/// QEMU's CPU feature names and their traits.
const CPU_TRAITS: [(&str, &str); 45] = [
    ("3dnow", "HW_CPU_X86_3DNOW"),
    ("abm", "HW_CPU_X86_ABM"),
    ("aes", "HW_CPU_X86_AESNI"),
    ("amx-bf16", "HW_CPU_X86_AMXBF16"),
    ("amx-int8", "HW_CPU_X86_AMXINT8"),
    ("amx-tile", "HW_CPU_X86_AMXTILE"),
    ("avx", "HW_CPU_X86_AVX"),
    ("avx2", "HW_CPU_X86_AVX2"),
    ("avx512-vpopcntdq", "HW_CPU_X86_AVX512VPOPCNTDQ"),
    ("avx512bitalg", "HW_CPU_X86_AVX512BITALG"),
    ("avx512bw", "HW_CPU_X86_AVX512BW"),
    ("avx512cd", "HW_CPU_X86_AVX512CD"),
    ("avx512dq", "HW_CPU_X86_AVX512DQ"),
    ("avx512er", "HW_CPU_X86_AVX512ER"),
    ("avx512f", "HW_CPU_X86_AVX512F"),
    ("avx512ifma", "HW_CPU_X86_AVX512IFMA"),
    ("avx512pf", "HW_CPU_X86_AVX512PF"),
    ("avx512vbmi", "HW_CPU_X86_AVX512VBMI"),
    ("avx512vbmi2", "HW_CPU_X86_AVX512VBMI2"),
    ("avx512vl", "HW_CPU_X86_AVX512VL"),
    ("avx512vnni", "HW_CPU_X86_AVX512VNNI"),
    ("bmi1", "HW_CPU_X86_BMI"),
    ("bmi2", "HW_CPU_X86_BMI2"),
    ("f16c", "HW_CPU_X86_F16C"),
    ("fma", "HW_CPU_X86_FMA3"),
    ("fma4", "HW_CPU_X86_FMA4"),
    ("mmx", "HW_CPU_X86_MMX"),
    ("mpx", "HW_CPU_X86_MPX"),
    ("pclmulqdq", "HW_CPU_X86_CLMUL"),
    ("pdpe1gb", "HW_CPU_X86_PDPE1GB"),
    ("pni", "HW_CPU_X86_SSE3"),
    ("rtm", "HW_CPU_X86_TSX"),
    ("sgx", "HW_CPU_X86_SGX"),
    ("sha-ni", "HW_CPU_X86_SHA"),
    ("sse", "HW_CPU_X86_SSE"),
    ("sse2", "HW_CPU_X86_SSE2"),
    ("sse4.1", "HW_CPU_X86_SSE41"),
    ("sse4.2", "HW_CPU_X86_SSE42"),
    ("sse4a", "HW_CPU_X86_SSE4A"),
    ("ssse3", "HW_CPU_X86_SSSE3"),
    ("stibp", "HW_CPU_X86_STIBP"),
    ("svm", "HW_CPU_X86_SVM"),
    ("tbm", "HW_CPU_X86_TBM"),
    ("vmx", "HW_CPU_X86_VMX"),
    ("xop", "HW_CPU_X86_XOP"),
];

/// All traits for guests with this CPU model under `accel`, whose disks are below `disks`, and QEMU's description of
/// the model `host`.
///
/// # Errors
/// If QEMU does not report the guest CPU model.
pub(crate) async fn query(
    tools: &Tools,
    accel: Accel,
    processor: &str,
    disks: &Path,
) -> Result<(BTreeSet<String>, Value)> {
    let mut traits: BTreeSet<String> = ALWAYS.iter().map(|name| (*name).to_owned()).collect();
    if std::env::consts::ARCH == "x86_64" {
        traits.extend(["HW_ARCH_X86_64", "COMPUTE_ARCH_X86_64"].map(str::to_owned));
    }
    traits.extend(crate::guest::firmware::traits());
    if has_uefi() {
        traits.insert("COMPUTE_FIRMWARE_UEFI".to_owned());
    }
    // QEMU describes a named model completely, also where the host lacks some of its features.
    let (modelled, own) = futures_util::future::join(
        expand_cpu_model(tools, accel, processor),
        expand_cpu_model(tools, accel, HOST_CPU_MODEL),
    )
    .await;
    let own = own?;
    let possible: BTreeSet<String> = cpu_traits(&own).collect();
    traits.extend(cpu_traits(&modelled?).filter(|name| possible.contains(name)));
    traits.extend(storage(disks).map(str::to_owned));
    Ok((traits, own))
}

/// QEMU's answers to `commands`, whose ids are not 0.
pub(crate) async fn ask(tools: &Tools, accel: Accel, commands: &[u8]) -> Result<Vec<Line>> {
    let cannot = |error: std::io::Error| io_error("cannot query QEMU for the guest CPU model", &error);
    let lines = [qmp::command(0, &QmpCapabilities), commands.to_vec(), qmp::command(0, &Quit)];
    // All input is written before it starts, and it ends by itself, even if this process has been killed meanwhile.
    let (input, mut writer) = std::io::pipe().map_err(cannot)?;
    writer.write_all(&lines.concat()).map_err(cannot)?;
    drop(writer);
    let mut command = tokio::process::Command::new(&tools.qemu);
    command.args(["-M", "none", "-nodefaults", "-no-user-config", "-display", "none", "-qmp", "stdio"]);
    command.args(["-accel", accel.name()]).stdin(input).stdout(Stdio::piped()).stderr(Stdio::null());
    let qemu = command.kill_on_drop(true).spawn().map_err(|error| spawn_error(&tools.qemu, &error))?;
    let output = qemu.wait_with_output().await.map_err(cannot)?;
    Ok(output.stdout.split(|byte| *byte == b'\n').filter_map(|line| qmp::parse(line).ok()).collect())
}

/// QEMU's description of the CPU that it would present to a guest.
async fn expand_cpu_model(tools: &Tools, accel: Accel, processor: &str) -> Result<Value> {
    let query = QueryCpuModelExpansion { r#type: "full", model: CpuModel { name: model(accel, processor) } };
    let answers = ask(tools, accel, &qmp::command(QUERY_ID, &query)).await?;
    let refused = |reason: &str| refused!("QEMU does not report the guest CPU model: {reason}");
    for answer in answers {
        match answer {
            Line::Return(QUERY_ID, value) => {
                let expansion = serde_json::from_value::<CpuExpansion>(value);
                return expansion.map(|it| it.model.props).map_err(|error| refused(&error.to_string()));
            }
            Line::Error(_, reason) => return Err(refused(&reason)),
            Line::Greeting | Line::Return(..) | Line::Event(_) => {}
        }
    }
    Err(refused("it ended without an answer"))
}

pub(crate) fn cpu_traits(properties: &Value) -> impl Iterator<Item = String> {
    CPU_TRAITS.into_iter().filter(|(feature, _)| properties[feature] == true).map(|(_, name)| name.to_owned())
}

/// The type of the disk that holds `path`, if the kernel knows it.
fn storage(path: &Path) -> Option<&'static str> {
    use std::os::unix::fs::MetadataExt;
    let device = std::fs::metadata(path).ok()?.dev();
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let block = std::fs::canonicalize(format!("/sys/dev/block/{major}:{minor}")).ok()?;
    // A partition has no queue; its disk does.
    let queues = [block.join("queue/rotational"), block.parent()?.join("queue/rotational")];
    let rotational = queues.iter().find_map(|file| std::fs::read_to_string(file).ok())?;
    Some(if rotational.trim() == "0" { "STORAGE_DISK_SSD" } else { "STORAGE_DISK_HDD" })
}

#[cfg(test)]
mod tests {
    use crate::guest::hardware::DEFAULT_CPU_MODEL;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn traits_follow_the_guest_cpu_model() {
        let (traits, host) =
            query(&Tools::default().resolved(), Accel::Tcg, DEFAULT_CPU_MODEL, &std::env::temp_dir()).await.unwrap();
        assert!(crate::MITIGATION_FLAGS.iter().all(|flag| host[*flag].is_boolean()), "QEMU knows each flag");
        let names = ["COMPUTE_NODE", "HW_ARCH_X86_64", "HW_CPU_X86_SSE42"].map(str::to_owned);
        for expected in names.into_iter().chain(driver::Hardware::traits()) {
            assert!(traits.contains(&expected), "{expected} is not in {traits:?}");
        }
        assert!(!traits.contains("HW_CPU_X86_AVX512F"), "this CPU model lacks that feature: {traits:?}");
        let properties = json!({ "avx": true, "avx2": false, "sse": "true" });
        assert_eq!(cpu_traits(&properties).collect::<Vec<_>>(), ["HW_CPU_X86_AVX"]);
    }
}
