//! Tests of the command line.

use driver::ImageFormat;
use driver::hardware::Bus;
use driver::local_disk::{FileSystem, LocalDisk};
use qemu::process::parse_marker;

use super::*;
use crate::tests_support::{hardware_record, plan, spec};

fn text(plan: &Plan<'_>) -> String {
    let words = argv(plan, &mut hardware_record());
    let mut text = String::new();
    for word in &words {
        text.push_str(if word.starts_with('-') && !text.is_empty() {
            "\n"
        } else if text.is_empty() {
            ""
        } else {
            " "
        });
        text.push_str(word);
    }
    text
}

#[test]
fn command_line_with_tcg_tap_and_config_drive() {
    let spec = spec();
    assert_eq!(
        text(&plan(&spec)),
        r#"-name guest=6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f-run-7
-uuid 6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f
-smbios type=1,manufacturer=OpenStack Foundation,product=OpenStack Nova,serial=6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f,uuid=6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f,family=Virtual Machine
-nodefaults
-no-user-config
-display none
-vnc none
-sandbox on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny
-machine pc-i440fx-7.2,usb=off,dump-guest-core=off
-accel tcg,thread=multi,tb-size=128
-cpu Westmere
-smp 1
-m 128M
-rtc base=utc
-device virtio-rng-pci,bus=pci.0,addr=0x2
-add-fd fd=8,set=1
-add-fd fd=9,set=2
-blockdev {"driver":"file","filename":"/dev/fdset/2","node-name":"base-file","read-only":true}
-blockdev {"backing":null,"driver":"qcow2","file":"base-file","node-name":"base","read-only":true}
-blockdev {"discard":"unmap","driver":"file","filename":"/dev/fdset/1","node-name":"disk-file"}
-blockdev {"backing":"base","discard":"unmap","driver":"qcow2","file":"disk-file","node-name":"disk"}
-device virtio-blk-pci,drive=disk,id=root,bootindex=1,werror=stop,bus=pci.0,addr=0x3
-add-fd fd=10,set=3
-blockdev {"driver":"file","filename":"/dev/fdset/3","node-name":"config-file","read-only":true}
-blockdev {"driver":"raw","file":"config-file","node-name":"config","read-only":true}
-device virtio-blk-pci,drive=config,id=config-drive,bus=pci.0,addr=0x4
-netdev tap,id=port-11111111-1111-4111-8111-111111111111,fd=11,vhost=off
-device virtio-net-pci,netdev=port-11111111-1111-4111-8111-111111111111,id=card-11111111-1111-4111-8111-111111111111,mac=fa:16:3e:00:00:01,host_mtu=1500,romfile=,bus=pci.0,addr=0x5
-device VGA,id=screen,bus=pci.0,addr=0x6
-chardev ringbuf,id=console,size=524288
-serial chardev:console
-action shutdown=pause
-chardev socket,id=monitor,fd=7,server=on,wait=off
-mon chardev=monitor,mode=control"#
    );
}

#[test]
fn each_hardware_option_changes_only_its_own_arguments() {
    let mut spec = spec();
    spec.image.format = ImageFormat::Raw;
    let netdevs = vec![Netdev::User(",net=10.0.0.0/24".into())];
    let line = text(&Plan { accel: Accel::Kvm, config_drive: false, netdevs, ..plan(&spec) });
    for part in [
        "-accel kvm\n-cpu Westmere\n",
        "{\"driver\":\"raw\",\"file\":\"base-file\"",
        "-netdev user,id=port-11111111-1111-4111-8111-111111111111,net=10.0.0.0/24\n",
    ] {
        assert!(line.contains(part), "{part} is missing in {line}");
    }
    assert!(!line.contains("config-drive") && !line.contains("tcg"));
}

#[test]
fn ceph_volume_pauses_on_errors_and_has_no_cache() {
    let mut spec = spec();
    spec.volumes = vec![crate::tests_support::volume("7e2a4d69-6b2d-4dac-9a1f-1b6e2d3c4f50".parse().unwrap())];
    let image = qemu::RbdImage { conf: "conf".into(), user: "user".into(), pool: "pool".into(), image: "image".into() };
    let line = text(&Plan { volumes: vec![VolumeBackend::Pool(image)], ..plan(&spec) });
    for (subject, option) in [("id=volume-", "werror=stop"), (r#""rbd""#, r#""cache":{"direct":true}"#)] {
        assert!(line.lines().any(|it| it.contains(subject) && it.contains(option)), "{line}");
    }
}

#[test]
fn volume_at_boot_matches_hotplugged_volume() {
    let mut spec = spec();
    let id = "7e2a4d69-6b2d-4dac-9a1f-1b6e2d3c4f50".parse().unwrap();
    spec.volumes = vec![crate::tests_support::volume(id)];
    let line = text(&Plan { volumes: vec![VolumeBackend::File(12)], ..plan(&spec) });
    let wanted = r#"
-add-fd fd=12,set=16,opaque=volume-7e2a4d69-6b2d-4dac-9a1f-1b6e2d3c4f50
-blockdev {"discard":"unmap","driver":"file","filename":"/dev/fdset/16","node-name":"v7e2a4d69-6b2d-4dac-9-file"}
-blockdev {"backing":null,"discard":"unmap","driver":"qcow2","file":"v7e2a4d69-6b2d-4dac-9-file","node-name":"v7e2a4d69-6b2d-4dac-9-data"}
-blockdev {"discard":"unmap","driver":"raw","file":"v7e2a4d69-6b2d-4dac-9-data","node-name":"v7e2a4d69-6b2d-4dac-9-top"}
-device virtio-blk-pci,drive=v7e2a4d69-6b2d-4dac-9-top,id=volume-7e2a4d69-6b2d-4dac-9a1f-1b6e2d3c4f50,serial=7e2a4d69-6b2d-4dac-9a1f-1b6e2d3c4f50,bus=pci.0,addr=0x7,werror=stop
"#;
    assert!(line.contains(wanted), "{line}");
}

#[test]
fn local_disks_precede_config_drive_and_volumes() {
    let disk = |file_system| LocalDisk { number: 0, mib: 1, file_system, bus: Bus::Virtio };
    let volume =
        |id: &str| crate::tests_support::volume(format!("{id}000000-0000-4000-8000-000000000000").parse().unwrap());
    let mut spec = spec();
    spec.local_disks = vec![disk(FileSystem::Ext4), disk(FileSystem::Swap)];
    spec.volumes = vec![
        driver::Volume { boot_index: Some(1), ..volume("aa") },
        driver::Volume { boot_index: Some(2), is_cdrom: true, bus: Bus::Ide, ..volume("bb") },
    ];
    let volumes = vec![VolumeBackend::File(12), VolumeBackend::File(13)];
    let line = text(&Plan { volumes, local_disks: vec![14, 15], ..plan(&spec) });
    for part in [
        "id=root,bootindex=1,werror=stop,bus=pci.0,addr=0x3",
        "drive=ephemeral0,id=ephemeral0,serial=ephemeral0,werror=stop,bus=pci.0,addr=0x4",
        "drive=swap,id=swap,serial=swap,werror=stop,bus=pci.0,addr=0x5",
        "id=config-drive,bus=pci.0,addr=0x6",
        "serial=aa000000-0000-4000-8000-000000000000,bus=pci.0,addr=0x9,bootindex=3",
        "ide-cd,bus=ide.0,unit=0,drive=vbb000000-0000-4000-8-top",
        "serial=bb000000-0000-4000-8,bootindex=4",
    ] {
        assert_eq!(line.matches(part).count(), 1, "{part} in {line}");
    }
}

/// QEMU's error for a command line that it does not accept, without starting a guest.
fn qemu_error_for(words: &[(&str, &str)]) -> String {
    let mut spec = spec();
    spec.hardware = words.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    let wanted = crate::guest::hardware::wanted(&spec).unwrap();
    let mut recorded = hardware_record();
    if wanted.is_q35() {
        recorded.machine = "pc-q35-7.2".into();
    }
    let netdevs = vec![Netdev::User(String::new())];
    let dir = tempfile::tempdir().unwrap();
    let mut line = argv(&Plan { wanted, netdevs, ..plan(&spec) }, &mut recorded);
    // Use files in place of the descriptors that a real start passes.
    let file = |name: &str, bytes: u64| {
        let path = dir.path().join(name);
        std::fs::File::create(&path).unwrap().set_len(bytes).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let raw = file("disk", 1 << 20);
    let flash = [file("code", 4 << 20), file("nvram", 1 << 20)];
    for word in &mut line {
        *word =
            word.replace("\"qcow2\"", "\"raw\"").replace("\"backing\":\"base\",", "").replace("\"backing\":null,", "");
        for (set, path) in [(1, &raw), (2, &raw), (3, &raw), (4, &flash[0]), (5, &flash[1])] {
            *word = word.replace(&format!("\"/dev/fdset/{set}\""), &format!("\"{path}\",\"locking\":\"off\""));
        }
    }
    let mut arguments = Vec::new();
    let mut words = line.into_iter().peekable();
    while let Some(word) = words.next() {
        match &*word {
            "-add-fd" | "-mon" | "-chardev"
                if words.peek().is_some_and(|next| next.contains("fd=") || next.contains("=monitor")) =>
            {
                drop(words.next())
            }
            _ => arguments.push(word),
        }
    }
    let mut qemu = std::process::Command::new("qemu-system-x86_64");
    let (input, mut quit) = std::io::pipe().unwrap();
    std::io::Write::write_all(&mut quit, b"quit\n").unwrap();
    let done = qemu.args(arguments).args(["-S", "-monitor", "stdio"]).stdin(input).output().unwrap();
    String::from_utf8_lossy(&done.stderr).into_owned()
}

#[test]
fn qemu_accepts_every_hardware_option() {
    let models =
        |key: &'static str, values: &[&'static str]| values.iter().map(|value| vec![(key, *value)]).collect::<Vec<_>>();
    let mut all = models("hw_disk_bus", &["virtio", "scsi", "ide", "sata", "usb"]);
    all.extend(models("hw_vif_model", &["e1000", "e1000e", "rtl8139", "ne2k_pci", "pcnet", "vmxnet3"]));
    all.extend(models("hw_video_model", &["cirrus", "virtio", "vmvga", "bochs", "none"]));
    all.push(vec![("hw_disk_bus", "scsi"), ("hw_scsi_model", "lsilogic"), ("hw_cdrom_bus", "ide")]);
    all.push(vec![("hw_disk_bus", "scsi"), ("hw_scsi_model", "vmpvscsi"), ("hw_qemu_guest_agent", "yes")]);
    all.push(vec![
        ("hw_machine_type", "q35"),
        ("hw_disk_bus", "sata"),
        ("hw_cdrom_bus", "sata"),
        ("hw_vif_model", "e1000e"),
    ]);
    all.push(vec![("hw_firmware_type", "uefi"), ("os_type", "windows"), ("img_hide_hypervisor_id", "true")]);
    for words in all {
        assert_eq!(qemu_error_for(&words), "", "{words:?}");
    }
}

#[test]
fn requested_devices_reach_qemu() {
    let video = |model, mib| [("hw_video_model", model), ("hw_video_ram", mib)];
    for (words, part, count) in [
        (&[("hw_watchdog_action", "reset"), ("hw_machine_type", "q35")][..], "-action watchdog=reset", 1),
        (&[("hw_watchdog_action", "poweroff")], "-action watchdog=pause", 1),
        (&[("hw_boot_menu", "true")], "-boot menu=on", 1),
        (&[("hw_rng:rate_bytes", "24")], ",max-bytes=64,period=2666", 1),
        (&[("hw_rng:allowed", "false")], "virtio-rng", 0),
        (&[("hw_viommu_model", "intel"), ("hw_machine_type", "q35")], "intel-iommu", 1),
        (&[("hw_viommu_model", "intel"), ("hw_sound_model", "ich6")], "virtio-iommu", 1),
        (&[("hw_usb_model", "nec-xhci"), ("hw_sound_model", "ac97"), ("hw_disk_bus", "usb")], "addr=0x1d.", 2),
        (&[("hw_usb_model", "qemu-xhci"), ("hw_sound_model", "es1370")], "addr=0x1d.", 2),
        (&[("hw_pmu", "true"), ("hw_sound_model", "sb16")], ",pmu=on", 1),
        (&video("vga", "48"), ",vgamem_mb=64", 1),
        (&video("vmvga", "9999"), ",vgamem_mb=256", 1),
        (&video("cirrus", "64"), ",vgamem_mb=16", 1),
        (&video("bochs", "1"), ",vgamem=4M", 1),
        (&video("virtio", "64"), "vgamem", 0),
    ] {
        let properties = words.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let wanted = Hardware::from_properties(&properties).unwrap();
        let mut recorded = hardware_record();
        if wanted.is_q35() {
            recorded.machine = "pc-q35-7.2".into();
        }
        let line = argv(&Plan { wanted, ..plan(&spec()) }, &mut recorded).join(" ");
        assert_eq!(line.matches(part).count(), count, "{part} in {line}");
        assert_eq!(qemu_error_for(words), "", "{words:?}");
    }
}

#[test]
fn marker_round_trips_and_other_names_are_rejected() {
    let spec = spec();
    assert_eq!(parse_marker(&marker(spec.id, Run(41))), Some((spec.id, Run(41))));
    for other in ["guest=vm1", "guest=6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f-run-", "guest=x-run-1", ""] {
        assert_eq!(parse_marker(other), None);
    }
}

#[test]
fn imported_guest_has_its_nic_in_the_slot_of_libvirt() {
    let mut spec = spec();
    spec.hardware.insert(LIBVIRT_NIC_SLOTS.to_owned(), "true".to_owned());
    let mut recorded = hardware_record();
    argv(&plan(&spec), &mut recorded);
    let in_third: Vec<_> = recorded.slots.into_iter().filter(|(_, slot)| *slot == 3).map(|(name, _)| name).collect();
    assert_eq!(in_third, [format!("port {}", spec.nics[0].port)]);
}
