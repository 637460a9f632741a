//! A server's ephemeral and swap disks: how the flavor's space is divided, and which device names result.
//!
//! The disks are stored in the server's copy of its flavor, so a resize and its revert exchange them with it. A server
//! that was created before format 3 has none until it is resized.

use node_spec::Hardware;
use node_spec::hardware::{Bus, Properties};
use node_spec::local_disk::FileSystem;

use crate::device_names::{device_name, of_root};
use crate::flavor::{Flavor, LocalDisk};
use crate::server::Server;

/// Maximum number of ephemeral disks per server. Each needs a PCI slot.
const EPHEMERAL_DISKS_MAX: usize = 4;
const MIB_PER_GIB: u64 = 1024;

/// A mapping of an empty local disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BlankDiskRequest {
    /// Its size, in MiB for swap and otherwise in GiB; `None` for the flavor's.
    pub size: Option<u64>,
    /// Its format; `None` for the default of the guest OS.
    pub file_system: Option<FileSystem>,
    /// Its bus; `None` for that of the root disk.
    pub bus: Option<Bus>,
    /// The device tag by which the guest identifies the disk.
    pub tag: Option<String>,
}

/// A local disk with its defaults resolved.
pub struct DescribedDisk<'a> {
    /// Its description for the node.
    pub spec: node_spec::LocalDisk,
    /// Its device name, such as `/dev/vdb`.
    pub device: String,
    /// Its device tag.
    pub tag: Option<&'a str>,
}

/// The local disks of a server. Allocates nothing if it has none.
pub fn describe(server: &Server) -> impl Iterator<Item = DescribedDisk<'_>> {
    let mut numbers = 0..=u8::MAX;
    server.flavor.local_disks.iter().map(move |disk| {
        let root = of_root(&server.content.hardware);
        let is_windows = server.content.hardware.get("os_type").is_some_and(|name| name == "windows");
        let spec = node_spec::LocalDisk {
            number: if disk.is_swap() { 0 } else { numbers.next().unwrap_or(u8::MAX) },
            mib: disk.mib,
            file_system: disk.file_system.unwrap_or(if is_windows { FileSystem::Ntfs } else { FileSystem::Ext4 }),
            bus: disk.bus.unwrap_or(root),
        };
        DescribedDisk { spec, device: disk.device(root), tag: disk.tag.as_deref() }
    })
}

/// Whether the server has a root disk or an ephemeral disk on its host.
pub fn has_local_data(server: &Server) -> bool {
    server.has_local_root() || has_ephemeral(server)
}

/// Whether the server has local data besides its root disk.
pub fn has_ephemeral(server: &Server) -> bool {
    server.flavor.local_disks.iter().any(|disk| !disk.is_swap())
}

/// The disks of a new server: the requested ones, and the flavor's for each kind that no mapping names.
///
/// # Errors
/// A message for the user.
pub(crate) fn plan(
    flavor: &Flavor,
    hardware: &Properties,
    requests: &[BlankDiskRequest],
) -> Result<Vec<LocalDisk>, String> {
    let invalid = |why: String| Err(format!("Block Device Mapping is Invalid: {why}."));
    let (swap, ephemeral): (Vec<_>, Vec<_>) =
        requests.iter().cloned().partition(|request| request.file_system == Some(FileSystem::Swap));
    if swap.len() > 1 || ephemeral.len() > EPHEMERAL_DISKS_MAX {
        return invalid(format!("a server can have at most {EPHEMERAL_DISKS_MAX} ephemeral disks and one swap disk"));
    }
    let kinds = [
        (ephemeral, None, flavor.ephemeral_gib, MIB_PER_GIB, "GiB of ephemeral space"),
        (swap, Some(FileSystem::Swap), flavor.swap_mib, 1, "MiB of swap"),
    ];
    let mut disks = Vec::new();
    for (mut requests, file_system, available, unit_mib, unit) in kinds {
        if requests.is_empty() && available > 0 {
            requests.push(BlankDiskRequest { file_system, ..BlankDiskRequest::default() });
        }
        let size = |request: &BlankDiskRequest| request.size.unwrap_or(available);
        let total = requests.iter().map(size).fold(0, u64::saturating_add);
        if total > available || (available == 0 && !requests.is_empty()) {
            return invalid(format!(
                "the flavor has {available} {unit}, which is too little for the local disks. Lower their \
                 volume_size, choose another flavor, or use a volume"
            ));
        }
        for mut request in requests {
            if request.bus == Some(Bus::Ide) && Hardware::from_properties(hardware).is_ok_and(|it| it.is_q35()) {
                request.bus = Some(Bus::Sata);
            }
            let mib = size(&request).saturating_mul(unit_mib);
            append(&mut disks, of_root(hardware), &[], mib, request);
        }
    }
    Ok(disks)
}

/// The disks of `server` after a resize to `flavor`. `volumes` are the device names of its volumes.
///
/// An ephemeral disk grows only if it has all of the flavor's space. The swap disk gets the new flavor's size.
///
/// # Errors
/// A message for the user.
pub fn after_resize(server: &Server, flavor: &Flavor, volumes: &[String]) -> Result<Vec<LocalDisk>, String> {
    let (root, mut disks) = (of_root(&server.content.hardware), server.flavor.local_disks.clone());
    let mut taken = volumes.to_vec();
    if server.config_drive {
        let mut names = (1..=disks.len() + 1).map(|index| device_name(Bus::Virtio, index));
        taken.extend(names.find(|name| disks.iter().all(|disk| disk.device(root) != *name)));
    }
    let in_mib = |flavor: &Flavor| flavor.ephemeral_gib.saturating_mul(MIB_PER_GIB);
    let used: u64 = disks.iter().filter(|disk| !disk.is_swap()).map(|disk| disk.mib).sum();
    if in_mib(flavor) < used {
        return Err(format!(
            "The flavor's ephemeral space is smaller than the server's {} GiB, and disks cannot be shrunk.",
            used / MIB_PER_GIB
        ));
    }
    if let Some(whole) = disks.iter_mut().find(|disk| !disk.is_swap() && disk.mib == in_mib(&server.flavor)) {
        whole.mib = in_mib(flavor);
    } else if used == 0 && flavor.ephemeral_gib > 0 {
        append(&mut disks, root, &taken, in_mib(flavor), BlankDiskRequest::default());
    }
    match disks.iter_mut().find(|disk| disk.is_swap()) {
        Some(swap) => swap.mib = flavor.swap_mib,
        None => {
            let swap = BlankDiskRequest { file_system: Some(FileSystem::Swap), ..BlankDiskRequest::default() };
            append(&mut disks, root, &taken, flavor.swap_mib, swap);
        }
    }
    disks.retain(|disk| disk.mib > 0);
    Ok(disks)
}

/// Appends a disk with the first device name that the root disk, `disks` and `taken` leave free.
fn append(disks: &mut Vec<LocalDisk>, root: Bus, taken: &[String], mib: u64, request: BlankDiskRequest) {
    let BlankDiskRequest { file_system, bus: own_bus, tag, .. } = request;
    let is_free = |index: &u8| {
        let name = device_name(own_bus.unwrap_or(root), (*index).into());
        name != device_name(root, 0) && !taken.contains(&name) && disks.iter().all(|it| it.device(root) != name)
    };
    let device_index = (0..u8::MAX).find(is_free).unwrap_or(u8::MAX);
    disks.push(LocalDisk { mib, file_system, bus: own_bus, device_index, tag });
}

#[cfg(test)]
mod tests {
    use proto::compute::state::v1 as stored;
    use store::Record;

    use super::*;

    fn flavor(ephemeral_gib: u64, swap_mib: u64) -> Flavor {
        Flavor { ephemeral_gib, swap_mib, ..Flavor::plain("1", "one", 1, 512, 1) }
    }

    fn server(flavor: Flavor, requests: &[BlankDiskRequest]) -> Result<Server, String> {
        let mut stored = stored::Server { id: vec![1; 16].into(), ..stored::Server::default() };
        (stored.project, stored.user) = ("p".into(), "u".into());
        stored.set_state(stored::VmState::Active);
        let local_disks = plan(&flavor, &Properties::new(), requests)?;
        Ok(Server { flavor: Flavor { local_disks, ..flavor }, ..Server::from_stored(stored)? })
    }

    fn listed(server: &Server) -> Vec<String> {
        let line = |disk: DescribedDisk<'_>| {
            format!("{} {} {} {}", disk.spec.name(), disk.device, disk.spec.mib, disk.spec.file_system.name())
        };
        describe(server).map(line).collect()
    }

    fn ephemeral(size: u64) -> BlankDiskRequest {
        BlankDiskRequest { size: Some(size), ..BlankDiskRequest::default() }
    }

    #[test]
    fn mappings_divide_the_space_of_the_flavor() {
        let plain = server(flavor(2, 64), &[]).unwrap();
        assert_eq!(listed(&plain), ["ephemeral0 /dev/vdb 2048 ext4", "swap /dev/vdc 64 swap"]);
        let swap = BlankDiskRequest { file_system: Some(FileSystem::Swap), ..ephemeral(16) };
        let scsi = BlankDiskRequest { file_system: Some(FileSystem::Xfs), bus: Some(Bus::Scsi), ..ephemeral(1) };
        let divided = server(flavor(3, 64), &[swap.clone(), ephemeral(2), scsi]).unwrap();
        let expected = ["ephemeral0 /dev/vdb 2048 ext4", "ephemeral1 /dev/sda 1024 xfs", "swap /dev/vdc 16 swap"];
        assert_eq!(listed(&divided), expected);
        assert_eq!(Server::decode(&divided.encode()), Ok(divided));
        for (flavor, requests) in [
            (flavor(2, 64), vec![ephemeral(2), ephemeral(1)]),
            (flavor(0, 64), vec![BlankDiskRequest::default()]),
            (flavor(2, 8), vec![swap.clone()]),
            (flavor(2, 64), vec![swap.clone(), swap]),
            (flavor(9, 0), vec![ephemeral(1); 5]),
        ] {
            assert!(server(flavor, &requests).is_err(), "{requests:?}");
        }
    }

    #[test]
    fn resize_grows_disks_and_keeps_existing_names() {
        let resized = |server: &Server, to: Flavor, volumes: &[String]| {
            let local_disks = after_resize(server, &to, volumes)?;
            Ok::<_, String>(listed(&Server { flavor: Flavor { local_disks, ..to }, ..server.clone() }))
        };
        let whole = server(flavor(2, 64), &[]).unwrap();
        assert_eq!(resized(&whole, flavor(4, 0), &[]).unwrap(), ["ephemeral0 /dev/vdb 4096 ext4"]);
        assert!(resized(&whole, flavor(1, 64), &[]).is_err());
        let part = server(flavor(2, 0), &[ephemeral(1)]).unwrap();
        assert_eq!(resized(&part, flavor(4, 0), &[]).unwrap(), ["ephemeral0 /dev/vdb 1024 ext4"]);
        // A server of release 0.1.0, with its config drive at vdb.
        let released = Server { flavor: flavor(2, 64), config_drive: true, ..whole };
        let added = resized(&released, flavor(1, 8), &["/dev/vdc".to_owned()]).unwrap();
        assert_eq!(added, ["ephemeral0 /dev/vdd 1024 ext4", "swap /dev/vde 8 swap"]);
    }
}
