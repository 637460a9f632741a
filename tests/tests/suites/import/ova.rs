//! Packs a VM in the layout of a vSphere export: a ustar archive of the OVF descriptor, a SHA-256 manifest,
//! stream-optimised disks and the NVRAM file.

use cell_tests::Workstation;

use super::office::MAC;

const DISK_FORMAT: &str = "http://www.vmware.com/interfaces/specifications/vmdk.html#streamOptimized";

/// Replaces the workstation's `disk_count` raw disks with `web.ova`.
pub(super) fn pack(workstation: &Workstation, disk_count: usize) {
    let measure = |name: &str| workstation.home().join(name).metadata().expect("the disk exists").len();
    let mut files = Vec::new();
    let mut disks = Vec::new();
    let mut items = Vec::new();
    for number in 1..=disk_count {
        let raw = format!("disk{number}.raw");
        let vmdk = format!("web-disk{number}.vmdk");
        workstation.run(&format!(
            "qemu-img convert -f raw -O vmdk -o subformat=streamOptimized,adapter_type=lsilogic {raw} {vmdk}"
        ));
        files.push(format!(r#"<File ovf:href="{vmdk}" ovf:id="file{number}" ovf:size="{}"/>"#, measure(&vmdk)));
        disks.push(format!(
            r#"<Disk ovf:capacity="{}" ovf:capacityAllocationUnits="byte * 2^20" ovf:diskId="vmdisk{number}"
                     ovf:fileRef="file{number}" ovf:format="{DISK_FORMAT}"/>"#,
            measure(&raw) >> 20
        ));
        items.push(format!(
            "<Item>
               <rasd:AddressOnParent>{}</rasd:AddressOnParent>
               <rasd:ElementName>Hard disk {number}</rasd:ElementName>
               <rasd:HostResource>ovf:/disk/vmdisk{number}</rasd:HostResource>
               <rasd:InstanceID>1{number}</rasd:InstanceID>
               <rasd:Parent>3</rasd:Parent>
               <rasd:ResourceType>17</rasd:ResourceType>
             </Item>",
            number - 1
        ));
    }
    let descriptor = format!(
        include_str!("web.ovf"),
        files = files.concat(),
        disks = disks.concat(),
        items = items.concat(),
        mac = MAC
    );
    workstation.write("web.ovf", &descriptor);
    workstation.run(
        "truncate -s 8684 web.nvram
         sha256sum --tag web.ovf web-disk?.vmdk web.nvram | sed 's/ (/(/; s/) =/)=/' > web.mf
         tar --format=ustar --remove-files -cf web.ova web.ovf web.mf web-disk?.vmdk web.nvram
         rm disk?.raw",
    );
}
