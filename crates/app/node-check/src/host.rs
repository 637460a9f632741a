//! The checks of the host: KVM, vhost, IOMMU, huge pages and clock. They change nothing.

use std::path::Path;
use std::process::Command;

use qemu::accel::{Accel, Acceleration, Device, KvmStatus};
use qemu::secure_boot;
use qemu::tools::Tools;

use crate::report::Finding;

/// The user of the KVM test guest, which is as unprivileged as a real one.
pub(crate) const NOBODY: u32 = 65_534;

/// Runs the agent's KVM test guest.
pub async fn kvm() -> Finding {
    let tools = Tools::default().resolved();
    let (major, minor, micro) = match tools.version().await {
        Ok(version) => version,
        Err(error) => return Finding::failed("KVM", error.to_string(), "install qemu-system-x86"),
    };
    let dir = match tempfile::tempdir() {
        Ok(dir) => dir,
        Err(error) => return Finding::failed("KVM", error.to_string(), "set TMPDIR to a writable directory"),
    };
    let is_root = rustix::process::geteuid().is_root();
    let status =
        KvmStatus::open(dir.path().join("kvm.json"), String::new(), "", Device::detect(is_root), Acceleration::Auto);
    status.probe(&tools, is_root.then_some(NOBODY)).await;
    match status.accel() {
        Accel::Kvm => Finding::ok("KVM", format!("a test guest runs with QEMU {major}.{minor}.{micro}")),
        Accel::Tcg => Finding::failed(
            "KVM",
            format!("guests are emulated: {}", status.describe()),
            "run as root; enable VT-x or AMD-V in the firmware, and load kvm_intel or kvm_amd",
        ),
    }
}

/// The checks that read files below `root`, which is `/` outside tests.
pub fn kernel(root: &Path) -> [Finding; 4] {
    [vhost(root), iommu(root), huge_pages(root), clock(root)]
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

fn entries(dir: &Path) -> impl Iterator<Item = std::fs::DirEntry> + use<> {
    std::fs::read_dir(dir).into_iter().flatten().flatten()
}

fn vhost(root: &Path) -> Finding {
    match std::fs::File::options().read(true).write(true).open(root.join("dev/vhost-net")) {
        Ok(_) => Finding::ok("vhost", "/dev/vhost-net opens"),
        Err(error) => Finding::warning(
            "vhost",
            format!("/dev/vhost-net: {error}; QEMU copies each packet"),
            "run `modprobe vhost_net` as root, and restart the agent",
        ),
    }
}

fn iommu(root: &Path) -> Finding {
    match entries(&root.join("sys/kernel/iommu_groups")).count() {
        0 => Finding::warning(
            "IOMMU",
            "no IOMMU groups, so no PCI passthrough",
            "enable VT-d or AMD-Vi in the firmware; on Intel, boot with intel_iommu=on",
        ),
        groups => Finding::ok("IOMMU", format!("{groups} groups; `mainstay node devices` lists the devices")),
    }
}

fn huge_pages(root: &Path) -> Finding {
    let pool = |entry: std::fs::DirEntry| {
        let size = entry.file_name().to_str()?.strip_prefix("hugepages-")?.to_owned();
        let pages = read(&entry.path().join("nr_hugepages")).parse::<u64>().ok().filter(|pages| *pages > 0)?;
        Some(format!("{pages} of {size}"))
    };
    let mut pools: Vec<String> = entries(&root.join("sys/kernel/mm/hugepages")).filter_map(pool).collect();
    pools.sort();
    let reserved = if pools.is_empty() { "none".to_owned() } else { pools.join(", ") };
    let modes = read(&root.join("sys/kernel/mm/transparent_hugepage/enabled"));
    if modes.contains("[always]") || modes.contains("[madvise]") {
        return Finding::ok("huge pages", format!("transparent: on; reserved for hw:mem_page_size: {reserved}"));
    }
    Finding::warning(
        "huge pages",
        format!("transparent: off, which slows guests; reserved for hw:mem_page_size: {reserved}"),
        "boot with transparent_hugepage=madvise",
    )
}

fn clock(root: &Path) -> Finding {
    let source = read(&root.join("sys/devices/system/clocksource/clocksource0/current_clocksource"));
    let cpuinfo = read(&root.join("proc/cpuinfo"));
    let flags = cpuinfo.lines().find(|line| line.starts_with("flags")).unwrap_or_default();
    let is_missing = |flag: &&str| !flags.split_whitespace().any(|other| other == *flag);
    let missing: Vec<&str> = ["constant_tsc", "nonstop_tsc"].into_iter().filter(is_missing).collect();
    if !missing.is_empty() {
        let fix = "in a virtual host, enable the CPU flag invtsc; otherwise disable deep C-states";
        return Finding::warning(
            "clock",
            format!("the CPU lacks {}: guests' clocks may drift", missing.join(", ")),
            fix,
        );
    }
    if source != "tsc" {
        let fix = "find the cause with `dmesg | grep -i tsc`, and update the firmware";
        return Finding::warning(
            "clock",
            format!("the clocksource is '{source}', not tsc: guests read time slowly"),
            fix,
        );
    }
    Finding::ok("clock", "clocksource tsc, constant and nonstop")
}

/// Checks that new guests with Secure Boot accept boot loaders that Microsoft signs today.
pub fn secure_boot() -> Finding {
    const CHECK: &str = "Secure Boot";
    let Some(file) = secure_boot::find_template() else {
        return Finding::warning(CHECK, "this node has no UEFI firmware with enrolled certificates", "install ovmf");
    };
    let path = file.display();
    let fix = format!(
        "install a current ovmf, or create {} as docs/operator/nodes.md describes",
        secure_boot::OPERATOR_TEMPLATE
    );
    match secure_boot::read_template(&file).map(|template| secure_boot::missing_certificates(&template)) {
        Ok(missing) if missing.is_empty() => Finding::ok(CHECK, format!("{path} has Microsoft's certificates of 2023")),
        Ok(missing) => Finding::warning(
            CHECK,
            format!("{path} lacks {}: recently signed boot loaders are rejected", missing.join(", ")),
            fix,
        ),
        Err(error) => Finding::warning(CHECK, format!("{path}: {error}"), fix),
    }
}

/// Checks that an enforced `AppArmor` profile of swtpm, as on Ubuntu, has Mainstay's rules. `None`: there is no such profile.
pub fn check_swtpm_profile(root: &Path) -> Option<Finding> {
    let loaded = read(&root.join("sys/kernel/security/apparmor/profiles"));
    loaded.lines().find(|profile| profile.trim_start_matches("/usr/bin/") == "swtpm (enforce)")?;
    let local = read(&root.join("etc/apparmor.d/local/usr.bin.swtpm"));
    if local.contains("mainstay/apparmor/swtpm") || local.contains("firmware/tpm") {
        return Some(Finding::ok("AppArmor", "the profile of swtpm has the rules for guests' TPMs"));
    }
    Some(Finding::warning(
        "AppArmor",
        "the profile of swtpm denies the state of guests' TPMs, so servers with a TPM do not start",
        "run `dpkg-reconfigure mainstay`; without the package, see docs/operator/install.md",
    ))
}

/// Checks that the kernel's clock is synchronized.
pub fn ntp() -> Finding {
    let query = ["10", "timedatectl", "show", "--property=NTPSynchronized", "--value"];
    let output = Command::new("timeout").args(query).output().map(|output| output.stdout).unwrap_or_default();
    match output.trim_ascii() {
        b"yes" => Finding::ok("NTP", "the clock is synchronized"),
        b"no" => Finding::warning("NTP", "the clock is not synchronized", "install chrony or systemd-timesyncd"),
        _ => Finding::warning("NTP", "timedatectl does not report the state", "check it with `chronyc tracking`"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Outcome;

    #[test]
    fn each_missing_feature_is_a_warning_with_a_fix() {
        let root = tempfile::tempdir().unwrap();
        assert!(kernel(root.path()).iter().all(|it| it.outcome == Outcome::Warning && !it.fix.is_empty()));
        for (path, content) in [
            ("dev/vhost-net", ""),
            ("sys/kernel/iommu_groups/0/type", "DMA"),
            ("sys/kernel/mm/transparent_hugepage/enabled", "always [madvise] never\n"),
            ("sys/kernel/mm/hugepages/hugepages-2048kB/nr_hugepages", "512\n"),
            ("sys/kernel/mm/hugepages/hugepages-1048576kB/nr_hugepages", "0\n"),
            ("sys/devices/system/clocksource/clocksource0/current_clocksource", "tsc\n"),
            ("proc/cpuinfo", "flags\t: fpu constant_tsc nonstop_tsc\n"),
        ] {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, content).unwrap();
        }
        let findings = kernel(root.path());
        assert!(findings.iter().all(|it| it.outcome == Outcome::Ok), "{findings:?}");
        assert!(findings[2].detail.ends_with(": 512 of 2048kB"));
    }

    #[test]
    fn confined_swtpm_without_our_rules_is_reported() {
        let root = tempfile::tempdir().unwrap();
        let check_with = |file: &str, content: &str| {
            let path = root.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, content).unwrap();
            check_swtpm_profile(root.path()).map(|finding| finding.to_string().contains("denies"))
        };
        let profiles = "sys/kernel/security/apparmor/profiles";
        assert_eq!(check_with(profiles, "swtpm (complain)\n"), None);
        assert_eq!(check_with(profiles, "tcpdump (enforce)\nswtpm (enforce)\n"), Some(true));
        let include = "include if exists \"/usr/share/mainstay/apparmor/swtpm\"\n";
        assert_eq!(check_with("etc/apparmor.d/local/usr.bin.swtpm", include), Some(false));
    }
}
