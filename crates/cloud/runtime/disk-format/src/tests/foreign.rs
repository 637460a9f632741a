//! Disks of other hypervisors, as `qemu-img` writes them: intact, truncated, damaged, and dependent on other files.

use std::path::Path;

use proptest::prelude::*;

use super::{check, qemu_img, run};
use crate::DiskFormat;

/// 5 MiB with data that does not compress at the start, in the middle, and at the very end.
fn disk() -> Vec<u8> {
    let mut disk = vec![0; 5 << 20];
    let mut seed = 1_u32;
    for at in [0, 2 << 20, (5 << 20) - 70_000] {
        for byte in &mut disk[at..at + 70_000] {
            seed = seed.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            *byte = (seed >> 24) as u8;
        }
    }
    disk
}

/// The accepted variants: format, its `qemu-img` name, an option for it, and how much larger the disk may become.
const KINDS: [(DiskFormat, &str, &str, u64); 10] = [
    (DiskFormat::Vmdk, "vmdk", "subformat=monolithicSparse", 0),
    (DiskFormat::Vmdk, "vmdk", "subformat=streamOptimized", 0),
    (DiskFormat::Vmdk, "vmdk", "adapter_type=lsilogic,hwversion=14", 0),
    (DiskFormat::Vhd, "vpc", "subformat=dynamic,force_size=on", 0),
    (DiskFormat::Vhd, "vpc", "subformat=fixed,force_size=on", 0),
    // Virtual PC's whole cylinders.
    (DiskFormat::Vhd, "vpc", "subformat=fixed", 64 << 10),
    (DiskFormat::Vhdx, "vhdx", "subformat=dynamic", 0),
    (DiskFormat::Vhdx, "vhdx", "subformat=fixed", 0),
    (DiskFormat::Vdi, "vdi", "static=off", 0),
    (DiskFormat::Vdi, "vdi", "static=on", 0),
];

fn converted(dir: &Path, format: &str, options: &str) -> Vec<u8> {
    qemu_img(dir, &[&["convert", "-f", "raw", "-O", format, "-o", options, "disk", "made"]]);
    std::fs::read(dir.join("made")).unwrap()
}

#[test]
fn foreign_disks_are_accepted_unless_truncated() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("disk"), disk()).unwrap();
    for (format, name, options, larger) in KINDS {
        let file = converted(dir.path(), name, options);
        let found = run(format, &file).0.unwrap_or_else(|refusal| panic!("{name} {options}: {refusal}"));
        assert!((5 << 20..=(5 << 20) + larger).contains(&found), "{name} {options}: {found} bytes");
        for percent in [50, 80, 98] {
            let cut = run(format, &file[..file.len() / 100 * percent]).0.map_err(|refusal| refusal.to_string());
            assert!(matches!(&cut, Err(text) if text.contains("truncated")), "{percent}% of {name} {options}: {cut:?}");
        }
        if !options.contains("fixed") || name == "vhdx" {
            check(DiskFormat::Raw, &file, "declared as raw, but its data is");
        }
        check(DiskFormat::Qcow2, &file, "does not begin with a qcow2 header");
        let other = if format == DiskFormat::Vdi { DiskFormat::Vmdk } else { DiskFormat::Vdi };
        check(other, &file, "does not begin with a V");
    }
}

#[test]
fn disks_that_need_other_files_are_refused_by_name() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("disk"), disk()).unwrap();
    let read = |name: &str| std::fs::read(dir.path().join(name)).unwrap();
    for subformat in ["monolithicFlat", "twoGbMaxExtentFlat", "twoGbMaxExtentSparse"] {
        check(
            DiskFormat::Vmdk,
            &converted(dir.path(), "vmdk", &format!("subformat={subformat}")),
            "data is in other files",
        );
    }
    check(DiskFormat::Vmdk, &read("made-flat"), "does not begin with a VMDK header");
    check(DiskFormat::Vmdk, &read("made-s001"), "one of several parts");
    qemu_img(
        dir.path(),
        &[
            &["create", "-q", "-f", "vmdk", "parent.vmdk", "5M"],
            &["create", "-q", "-f", "vmdk", "-F", "vmdk", "-b", "parent.vmdk", "child.vmdk"],
        ],
    );
    check(DiskFormat::Vmdk, &read("child.vmdk"), "depends on a parent disk");
    // A header without a size makes readers look for other files in the text behind it.
    let mut sizeless = converted(dir.path(), "vmdk", "subformat=monolithicSparse");
    sizeless[12..20].fill(0);
    check(DiskFormat::Vmdk, &sizeless, "data is in other files");

    let mut differencing = converted(dir.path(), "vpc", "subformat=dynamic");
    differencing[63] = 4;
    check(DiskFormat::Vhd, &differencing, "depends on a parent disk");
    let mut snapshot = converted(dir.path(), "vdi", "static=off");
    snapshot[440] = 1;
    check(DiskFormat::Vdi, &snapshot, "depends on a parent disk");
    let vhdx = converted(dir.path(), "vhdx", "subformat=dynamic");
    let metadata = vhdx.windows(8).position(|bytes| bytes == b"metadata").unwrap();
    let mut checkpoint = vhdx.clone();
    // The first metadata item: the block size, followed by the has-parent flag.
    checkpoint[metadata + (64 << 10) + 4] |= 2;
    check(DiskFormat::Vhdx, &checkpoint, "depends on a parent disk");
    let mut in_use = vhdx;
    for header in [64 << 10, 128 << 10] {
        in_use[header + 48] = 1;
    }
    check(DiskFormat::Vhdx, &in_use, "was in use when it was copied");
}

/// VMware's exports are streamed, so the header defers the table locations to a footer.
#[test]
fn vmdk_with_trailing_header_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("disk"), disk()).unwrap();
    let mut export = converted(dir.path(), "vmdk", "subformat=streamOptimized");
    let (header, mut mark) = (export[..512].to_vec(), [0; 512]);
    (mark[0], mark[12]) = (1, 3);
    export[56..64].fill(0xff);
    export.resize(export.len().next_multiple_of(512), 0);
    export.extend([&mark[..], &header, &[0; 512]].concat());
    std::fs::write(dir.path().join("export"), &export).unwrap();
    qemu_img(dir.path(), &[&["compare", "-q", "-f", "vmdk", "-F", "raw", "export", "disk"]]);
    check(DiskFormat::Vmdk, &export, "disk of 5242880 bytes");
    check(DiskFormat::Vmdk, &export[..export.len() - 512], "it is truncated, or has trailing data");
}

#[test]
fn impossible_disk_sizes_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("disk"), disk()).unwrap();
    for (format, name, options, at, sizes) in [
        (DiskFormat::Vmdk, "vmdk", "compat6=off", 12, (1_u64 << 53).to_le_bytes()),
        (DiskFormat::Vhd, "vpc", "force_size=on", 48, (1_u64 << 62).to_be_bytes()),
        (DiskFormat::Vdi, "vdi", "static=off", 368, (1_u64 << 62).to_le_bytes()),
    ] {
        let mut file = converted(dir.path(), name, options);
        file[at..at + 8].copy_from_slice(&sizes);
        check(format, &file, "bytes; the maximum is");
    }
}

#[test]
fn only_valid_isos_are_accepted() {
    let mut cd = vec![0; 1 << 20];
    cd[16 * 2048 + 1..][..5].copy_from_slice(b"CD001");
    cd[16 * 2048 + 80..][..4].copy_from_slice(&512_u32.to_le_bytes());
    check(DiskFormat::Iso, &cd, "disk of 1048576 bytes");
    check(DiskFormat::Raw, &cd, "disk of 1048576 bytes");
    check(DiskFormat::Iso, &cd[..600 << 10], "truncated: its volume ends at byte");
    check(DiskFormat::Iso, &[0; 65536], "does not begin with an ISO header");
    check(DiskFormat::Iso, b"QFI\xfb and more", "its data is qcow2");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn damaged_foreign_disks_are_judged_within_bounds(
        kind in 0..KINDS.len(),
        damage in prop::collection::vec((0..3_000_000_usize, any::<u32>(), 0..4_u8), 1..12),
    ) {
        static FILES: std::sync::OnceLock<Vec<Vec<u8>>> = std::sync::OnceLock::new();
        let files = FILES.get_or_init(|| {
            let dir = tempfile::tempdir().unwrap();
            std::fs::write(dir.path().join("disk"), disk()).unwrap();
            KINDS.iter().map(|(_, name, options, _)| converted(dir.path(), name, options)).collect()
        });
        let mut file = files[kind].clone();
        for (at, value, region) in damage {
            // Mostly where headers and tables are.
            let at = match region { 0 => at % 512, 1 => at % 4096, 2 => (192 << 10) + at % 256, _ => at } % (file.len() - 4);
            file[at..at + 4].copy_from_slice(&value.to_le_bytes());
        }
        let (_, read) = run(KINDS[kind].0, &file);
        prop_assert!(read <= file.len() as u64 * 2 + (1 << 20));
    }
}

#[test]
fn vmdk_whose_grain_tables_share_sectors_is_refused() {
    const TABLES: usize = 4096;
    // The header, the descriptor, an empty grain table, and a directory whose entries all name that table.
    let mut file = vec![0; 3072];
    for (at, number) in [(4, 1), (12, TABLES as u64 * 512), (20, 1), (28, 1), (44, 512), (56, 6)] {
        file[at..at + 8].copy_from_slice(&u64::to_le_bytes(number));
    }
    file[..4].copy_from_slice(b"KDMV");
    file[512] = b'#';
    file.extend(2_u32.to_le_bytes().repeat(TABLES));
    check(DiskFormat::Vmdk, &file, "it has too many grain tables");
}
