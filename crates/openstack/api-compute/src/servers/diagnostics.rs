//! `GET /servers/{id}/diagnostics`: a server's resource use, in the format of Nova's libvirt driver, or from
//! microversion 2.48 in the standard one.

use std::collections::BTreeMap;

use api::{Fault, Json, Path};
use proto::agent::v1::{DiskStats, GuestStats, NicStats};
use proto::coordinator::v1::GetDiagnosticsRequest;
use proto::coordinator::v1::servers_service_client::ServersServiceClient;
use rpc::Verdict;
use serde_json::{Map, Value, json};
use servers::Server;
use world::ids::uuid::Uuid;

use super::records::with_server;
use crate::common::{self, Call};
use crate::fault;

/// Nova's `power_state` of a running guest, and of a paused one.
const RUNNING: u8 = 1;
const PAUSED: u8 = 3;
/// A tap is named after this many characters of its port's id.
const TAP_ID_CHARS: usize = 11;

/// `GET /servers/{id}/diagnostics`
pub(crate) async fn show(Call { cloud, cx, caller }: Call, Path(id): Path<String>) -> Result<Json<Value>, Fault> {
    common::admin(&caller, "os_compute_api:os-server-diagnostics")?;
    let found = with_server(&cloud, &caller, &id, |reader, server| {
        let attached = servers::attached_to(reader, &server).map_err(fault::accept)?;
        let devices = attached.into_iter().map(|attachment| (attachment.volume.to_string(), attachment.device));
        let local = servers::local_disks::describe(&server).map(|disk| (disk.spec.name(), disk.device));
        let devices: BTreeMap<_, _> = devices.chain(local).collect();
        Ok((server, devices))
    });
    let (server, devices) = found.await?;
    if server.node.is_none() {
        return Err(Fault::conflict(format!("Instance {} is not ready", server.id)));
    }
    let not_running = |state: &str| {
        Fault::conflict(format!("Cannot 'get_diagnostics' instance {} while it is in power state {state}", server.id))
    };
    match server.power_state() {
        RUNNING => {}
        PAUSED => return Err(not_running("paused")),
        _ => return Err(not_running("shutdown")),
    }
    let (call, mut span) = cloud.open(&cx, "GET /servers/{id}/diagnostics", Some(&id));
    cx.release_slot();
    let mut client = ServersServiceClient::new(cloud.coordinator(&call));
    let request = GetDiagnosticsRequest { server: server.id.as_uuid().as_bytes().to_vec().into() };
    let answer = client.get_diagnostics(request).await.map_err(rpc::Error::from);
    let answer = span.note(answer).map_err(|error| {
        let message = format!("The diagnostics of instance {} cannot be read: {}", server.id, error.reason);
        match error.verdict {
            Verdict::No => Fault::conflict(message),
            Verdict::NotNow | Verdict::Unknown => Fault::unavailable(message),
        }
    })?;
    let stats = answer.into_inner().stats.ok_or_else(|| not_running("shutdown"))?;
    if stats.is_unresponsive {
        let cause = "its QEMU process does not respond. Try again, or hard reboot it";
        return Err(Fault::unavailable(format!("The diagnostics of instance {} cannot be read: {cause}.", server.id)));
    }
    let mut disks: Vec<_> = stats.disks.iter().map(|disk| (device_name(disk, &devices), disk)).collect();
    disks.sort_by_key(|(name, _)| (!name.starts_with("vd"), name.len(), name.clone()));
    let standard_format = cx.microversion.at_least(2, 48);
    Ok(Json(if standard_format { standard(&server, &stats, &disks) } else { libvirt(&server, &stats, &disks) }))
}

/// The name under which the API lists a disk, such as `vdb`. `devices` has the device paths of volumes and local disks.
fn device_name(disk: &DiskStats, devices: &BTreeMap<String, String>) -> String {
    match devices.get(&disk.name) {
        Some(device) => device.trim_start_matches("/dev/").to_owned(),
        None if disk.name == "root" => "vda".to_owned(),
        None => disk.name.clone(),
    }
}

fn standard(server: &Server, stats: &GuestStats, disks: &[(String, &DiskStats)]) -> Value {
    let cpu = |(id, time): (usize, &u64)| json!({ "id": id, "time": time, "utilisation": null });
    let disk = |(_, disk): &(String, &DiskStats)| {
        json!({
            "read_bytes": disk.read_bytes, "read_requests": disk.reads,
            "write_bytes": disk.written_bytes, "write_requests": disk.writes, "errors_count": disk.errors,
        })
    };
    let nic = |nic: &NicStats| {
        let (rx, tx) = (nic.received.unwrap_or_default(), nic.transmitted.unwrap_or_default());
        json!({
            "mac_address": nic.mac,
            "rx_octets": rx.bytes, "rx_packets": rx.packets, "rx_errors": rx.errors, "rx_drop": rx.dropped, "rx_rate": null,
            "tx_octets": tx.bytes, "tx_packets": tx.packets, "tx_errors": tx.errors, "tx_drop": tx.dropped, "tx_rate": null,
        })
    };
    let maximum = server.flavor.ram_mib;
    json!({
        "state": "running",
        // Clients validate it against Nova's drivers, of which this one runs QEMU.
        "driver": "libvirt",
        "hypervisor": "qemu",
        "hypervisor_os": "linux",
        "uptime": stats.uptime_seconds,
        "config_drive": stats.has_config_drive,
        "num_cpus": stats.vcpu_ns.len(),
        "num_disks": disks.len(),
        "num_nics": stats.nics.len(),
        "memory_details": { "maximum": maximum, "used": (stats.resident_bytes >> 20).min(maximum) },
        "cpu_details": stats.vcpu_ns.iter().enumerate().map(cpu).collect::<Vec<_>>(),
        "disk_details": disks.iter().map(disk).collect::<Vec<_>>(),
        "nic_details": stats.nics.iter().map(nic).collect::<Vec<_>>(),
    })
}

/// Times are in nanoseconds, and memory in KiB.
fn libvirt(server: &Server, stats: &GuestStats, disks: &[(String, &DiskStats)]) -> Value {
    let mut out = Map::new();
    let mut add = |name: String, value: u64| drop(out.insert(name, value.into()));
    for (number, time) in stats.vcpu_ns.iter().enumerate() {
        add(format!("cpu{number}_time"), *time);
    }
    add("memory".into(), server.flavor.ram_mib << 10);
    add("memory-actual".into(), server.flavor.ram_mib << 10);
    add("memory-rss".into(), stats.resident_bytes >> 10);
    for (name, disk) in disks {
        add(format!("{name}_read"), disk.read_bytes);
        add(format!("{name}_read_req"), disk.reads);
        add(format!("{name}_write"), disk.written_bytes);
        add(format!("{name}_write_req"), disk.writes);
        add(format!("{name}_errors"), disk.errors);
    }
    for nic in &stats.nics {
        let port: String =
            Uuid::from_slice(&nic.port).unwrap_or_default().to_string().chars().take(TAP_ID_CHARS).collect();
        for (direction, traffic) in [("rx", nic.received), ("tx", nic.transmitted)] {
            let traffic = traffic.unwrap_or_default();
            add(format!("tap{port}_{direction}"), traffic.bytes);
            add(format!("tap{port}_{direction}_packets"), traffic.packets);
            add(format!("tap{port}_{direction}_errors"), traffic.errors);
            add(format!("tap{port}_{direction}_drop"), traffic.dropped);
        }
    }
    out.into()
}
