//! Hot-plug and hot-unplug of NICs through QMP.
//!
//! The guest's record lists its desired ports. The actual state is read from QEMU: a NIC is identified by its MAC
//! address, which also finds the NICs of guests started by an earlier release. As with volumes, a NIC is removed when
//! the guest OS releases it, and is plugged in again if the guest ejects it on its own.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use driver::{DriverError, FailureCode, GuestId, GuestSpec, Nic, PortId};
use qemu::commands::{Closefd, DeviceAdd, DeviceDel, Getfd, NetdevAdd, NetdevDel, QomGetString, QomList};
use qemu::{CommandError, Result, Running, failed, qmp, qmp_error, refused};
use serde_json::{Map, Value};

use crate::guest::guests::Guests;
use crate::guest::hardware::HardwareRecord;
use crate::guest::hardware::io_profile::NIC_QUEUES_MAX;
use crate::guest::{argv, hardware};
use crate::hotplug::{FAILED_DEVICE_TIMEOUT, pluggable, raise_limits, require_unpaused, unplug_within};
use crate::layout::PortRecord;
use crate::net::NicBackend;

/// The QOM containers of named and anonymous devices.
const DEVICES: [&str; 2] = ["/machine/peripheral", "/machine/peripheral-anon"];
/// The options of a tap backend that name its descriptors.
const TAP_OPTION: &str = "fd";
const VHOST_OPTION: &str = "vhostfd";

impl Guests {
    pub(crate) async fn plug_nic(self: &Arc<Self>, spec: &GuestSpec, nic: &Nic) -> Result<()> {
        let dir = self.layout.guest(spec.id);
        let Some(running) = self.find_running(spec.id).await? else { return self.record(&dir, spec).await.map(drop) };
        let _lock = running.plugging.lock().await;
        let port = nic.port.to_string();
        let has = dir.record()?.is_some_and(|record| record.ports.iter().any(|had| had.port == port));
        match find_nic(&running, &nic.mac).await? {
            Some(_) if has => return Ok(()),
            // It was force-detached, and has no backend.
            Some(device) if !running.hot_unplug(&device, FAILED_DEVICE_TIMEOUT).await? => {
                return Err(refused!(
                    NicNotReleased,
                    "the guest OS has not released the NIC since it was detached: restart the server"
                ));
            }
            Some(_) | None => {}
        }
        // If the agent is killed after this, the next agent plugs it in, and the command is retried or undone.
        self.record(&dir, spec).await?;
        raise_limits(self, spec, None)?;
        self.insert_nic(spec.id, &running, nic, argv::device(hardware::wanted(spec)?.nic)).await
    }

    pub(crate) async fn unplug_nic(self: &Arc<Self>, guest: GuestId, nic: &Nic, grace: Option<Duration>) -> Result<()> {
        let running = self.find_running(guest).await?;
        let _lock = match &running {
            Some(running) => Some(running.plugging.lock().await),
            None => None,
        };
        if let Some(running) = &running
            && let Some(device) = find_nic(running, &nic.mac).await?
        {
            match grace {
                Some(grace) => {
                    require_unpaused(running).await?;
                    unplug_within(running, &device, super::DeviceKind::Nic, grace).await?;
                }
                // The guest OS may release it at any later time.
                None => drop(running.execute(DeviceDel { id: &device }).await),
            }
        }
        if let Some(running) = &running {
            remove_netdev(running, nic.port).await?;
        }
        self.net.unplug(nic.network, nic.port).await?;
        self.forget_nic(guest, nic.port)
    }

    /// Plugs in again any NIC that the guest should have but lacks.
    pub(crate) async fn restore_nics(&self, guest: GuestId, running: &Running) -> Result<()> {
        let Some(record) = self.layout.guest(guest).record()? else { return Ok(()) };
        for port in record.ports.iter().filter(|port| !port.mac.is_empty()) {
            if find_nic(running, &port.mac).await?.is_none() {
                let nic = nic(port)?;
                tracing::warn!(%guest, port = port.port, "a guest has ejected an attached NIC: it is plugged in again");
                self.insert_nic(guest, running, &nic, &port.device).await?;
            }
        }
        Ok(())
    }

    async fn insert_nic(&self, guest: GuestId, running: &Running, nic: &Nic, device: &str) -> Result<()> {
        let dir = self.layout.guest(guest);
        let before = pluggable(&dir, "NICs")?;
        remove_netdev(running, nic.port).await?;
        let mut recorded = before.clone();
        recorded.retain_nics(|port| port != nic.port);
        let location = recorded.hotplugged_nic_address(nic.port, &running.busy_slots().await?);
        recorded.check()?;
        recorded.write(&dir)?;
        let netdev = self.net.plug(nic, argv::nic_queues(device, &recorded)).await?;
        let vhost = match &netdev {
            NicBackend::Tap(queues) => self.io.open_vhost(&recorded, argv::is_virtio(device), queues.len()),
            NicBackend::User(_) => Vec::new(),
        };
        let plugged = add_nic(running, nic, netdev, vhost, &argv::nic_device(nic, device, &location, &recorded)).await;
        if matches!(plugged, Err(DriverError::Refused(_))) {
            before.write(&dir)?;
        }
        plugged
    }

    /// Removes this port's NIC from the guest's records.
    fn forget_nic(&self, guest: GuestId, port: PortId) -> Result<()> {
        let dir = self.layout.guest(guest);
        if let Some(mut recorded) = HardwareRecord::read(&dir)? {
            let before = recorded.clone();
            recorded.retain_nics(|other| other != port);
            if recorded != before {
                recorded.write(&dir)?;
            }
        }
        let Some(mut record) = dir.record()? else { return Ok(()) };
        let (port, before) = (port.to_string(), record.ports.len());
        // Another guest may get the port next: removing this guest must not unplug it.
        record.ports.retain(|had| had.port != port);
        if record.ports.len() < before { dir.write_record(&record) } else { Ok(()) }
    }
}

fn nic(port: &PortRecord) -> Result<Nic> {
    let damaged = || failed!("the guest's record is damaged: it names no port");
    Ok(Nic {
        port: port.port.parse().map_err(|_| damaged())?,
        network: port.network.parse().map_err(|_| damaged())?,
        mac: port.mac.clone(),
        mtu: port.mtu,
    })
}

/// Converts command-line options of QEMU's user-mode network to QMP arguments.
fn user_mode(options: &str) -> Map<String, Value> {
    let mut out = Map::new();
    for (name, value) in options.split(',').filter_map(|option| option.split_once('=')) {
        match (name, value.split_once('/')) {
            ("ipv6-net", Some((prefix, length))) => {
                out.insert("ipv6-prefix".into(), prefix.into());
                out.insert("ipv6-prefixlen".into(), length.parse::<u8>().unwrap_or(64).into());
            }
            (_, _) => drop(out.insert(name.to_owned(), value.into())),
        }
    }
    out
}

/// The QOM path of the NIC with this MAC address, if the guest has it.
async fn find_nic(running: &Running, mac: &str) -> Result<Option<String>> {
    let cannot = |error| qmp_error("cannot query the guest's NICs", error);
    for location in DEVICES {
        let devices = match running.execute(QomList { path: location }).await {
            // The container does not exist while it is empty.
            Err(CommandError::Refused(_)) => continue,
            devices => devices.map_err(cannot)?,
        };
        for name in devices.into_iter().map(|device| device.name).filter(|name| name != "type") {
            let path = format!("{location}/{name}");
            match running.execute(QomGetString { path: &path, property: "mac" }).await {
                Ok(found) if found.eq_ignore_ascii_case(mac) => {
                    return Ok(Some(path));
                }
                // Disks have no MAC address.
                Ok(_) | Err(CommandError::Refused(_)) => {}
                Err(error) => return Err(cannot(error)),
            }
        }
    }
    Ok(None)
}

/// Removes the backend of this port's NIC, which stops all its traffic.
async fn remove_netdev(running: &Running, port: PortId) -> Result<()> {
    // Descriptors that an interrupted hot-plug has passed would keep the tap busy.
    for option in [TAP_OPTION, VHOST_OPTION] {
        for queue in 0..NIC_QUEUES_MAX.into() {
            let _usually_absent = running.execute(Closefd { fdname: &fd_name(port, option, queue) }).await;
        }
    }
    match running.execute(NetdevDel { id: &argv::backend(port) }).await {
        // It does not exist.
        Ok(_) | Err(CommandError::Refused(_)) => Ok(()),
        Err(error) => Err(qmp_error("cannot remove the NIC's backend", error)),
    }
}

/// The name under which QEMU holds a descriptor until the backend takes it.
fn fd_name(port: PortId, option: &str, queue: usize) -> String {
    format!("{}-{option}{queue}", argv::backend(port))
}

/// Passes one descriptor for each queue, and returns the argument of `netdev_add` that names them.
async fn pass_queues(
    running: &Running,
    port: PortId,
    option: &str,
    descriptors: Vec<OwnedFd>,
) -> Result<(String, Value), CommandError> {
    let mut names = Vec::new();
    for (queue, descriptor) in descriptors.into_iter().enumerate() {
        let name = fd_name(port, option, queue);
        running.pass(Getfd { fdname: &name }, descriptor).await?;
        names.push(name);
    }
    Ok((format!("{option}{}", if names.len() > 1 { "s" } else { "" }), names.join(":").into()))
}

/// Hot-plugs a NIC that the guest lacks. If QEMU refuses, nothing of the NIC remains.
async fn add_nic(running: &Running, nic: &Nic, netdev: NicBackend, vhost: Vec<OwnedFd>, device: &str) -> Result<()> {
    let backend = argv::backend(nic.port);
    let plugged = async {
        let mut arguments = match netdev {
            NicBackend::Tap(queues) => {
                let tap = pass_queues(running, nic.port, TAP_OPTION, queues).await?;
                let mut arguments = Map::from_iter([("type".into(), "tap".into()), tap]);
                if !vhost.is_empty() {
                    let descriptors = pass_queues(running, nic.port, VHOST_OPTION, vhost).await?;
                    arguments.extend([("vhost".to_owned(), Value::from(true)), descriptors]);
                }
                arguments
            }
            NicBackend::User(options) => {
                let mut arguments = user_mode(&options);
                arguments.insert("type".into(), "user".into());
                arguments
            }
        };
        arguments.insert("id".into(), Value::from(&*backend));
        running.execute(NetdevAdd(arguments.into())).await?;
        running.execute(DeviceAdd(qmp::device(device))).await
    };
    if let Err(error) = plugged.await {
        let _the_first_error_counts = remove_netdev(running, nic.port).await;
        return Err(qmp_error("cannot hot-plug the NIC", error).with_code(FailureCode::HotPlugUnavailable));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn user_mode_options_convert_to_qmp_arguments() {
        let options = ",dns=169.254.169.254,net=10.9.0.0/24,host=10.9.0.1,dhcpstart=10.9.0.5,ipv6-net=fd00:9::/64";
        let wanted = json!({
            "dns": "169.254.169.254", "net": "10.9.0.0/24", "host": "10.9.0.1", "dhcpstart": "10.9.0.5",
            "ipv6-prefix": "fd00:9::", "ipv6-prefixlen": 64,
        });
        assert_eq!(Value::from(user_mode(options)), wanted);
    }
}
