//! Keeps this host's record in the cell current: its processes, and its saved settings.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use daemon::home::{Home, INSTALLED};
use members::host::HostState;
use pki::Role;
use proto::join::v1::{self as wire, HostSettings};
use serde_json::json;

use super::client::HostClient;
use super::local::{self, LocalHost, NODE_HOME, SETTINGS_DIR, report};
use super::{preflight, settings, shared_files, units};
use crate::args::Output;
use crate::{stdout, this_program};

/// The units that save the settings after each change.
const WATCH_UNITS: [&str; 2] = ["mainstay-host-settings.path", "mainstay-host-settings.timer"];
const NATS_UNIT: &str = "mainstay-nats.service";
const BACKUP_UNIT: &str = "mainstay-backup.timer";

/// A process that is ready connects within seconds.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether a command has completed this host's setup. From then on, its files are newer than the saved ones.
pub fn is_complete() -> bool {
    WATCH_UNITS.into_iter().all(units::is_enabled)
}

/// Records this control host with the processes that it has now.
pub fn register(home: &Home, host: &LocalHost) -> anyhow::Result<()> {
    let client = HostClient::new(home);
    let control = home.name_or(None, "main");
    let mut node = local::find_node_name()?;
    // A restored home has the control process of the host that took the backup, or a new one.
    for known in client.list()?.into_iter().filter(|known| known.state != HostState::Removed.as_str()) {
        if known.name == host.name {
            if !known.control.is_empty() && known.control != control {
                ensure!(
                    !known.is_control_alive,
                    "another host of the cell is named {}: run `mainstay host setup --name NAME`",
                    host.name
                );
                client.remove_process(Role::Control, &known.control, true)?;
            }
            node.get_or_insert(known.node);
        } else if known.control == control {
            client.put(wire::Host { control: String::new(), ..known }, None)?;
        }
    }
    let record = wire::Host {
        name: host.name.clone(),
        address: host.address.to_string(),
        control,
        node: node.unwrap_or_default(),
        state: HostState::Joined.as_str().to_owned(),
        ..wire::Host::default()
    };
    client.put(record, None)
}

/// Installs the settings that the cell has for this host. Returns whether any file was missing.
pub fn restore_settings(home: &Home, host: &LocalHost) -> anyhow::Result<bool> {
    let saved = settings::unpack(&HostClient::new(home).get(&host.name)?.settings)?;
    let installed = settings::install(Path::new("/"), &saved, host.address)?;
    installed.iter().for_each(|path| report(&format!("  restored {path}")));
    saved.omitted.iter().for_each(|path| report(&format!("warning: {path:?} was not saved, so it is not restored")));
    let was_enabled = |unit: &str| home.holds_authority() && saved.units.iter().any(|saved| saved == unit);
    if was_enabled(BACKUP_UNIT) {
        units::enable(BACKUP_UNIT)?;
        units::start_in_background(BACKUP_UNIT)?;
    }
    if was_enabled(NATS_UNIT) {
        start_nats(host)?;
    }
    Ok(!installed.is_empty())
}

fn start_nats(host: &LocalHost) -> anyhow::Result<()> {
    ensure!(
        preflight::is_installed("nats-server"),
        "the previous {} ran NATS: run `apt-get install nats-server` and `systemctl disable --now nats-server`, and repeat this command",
        host.name
    );
    let mut command = Command::new(this_program::path()?);
    command.args([
        "bus",
        "server",
        "--home",
        INSTALLED,
        "--owner",
        "nats",
        "--host",
        &host.address.to_string(),
        "--to",
    ]);
    let status =
        command.arg(Path::new(SETTINGS_DIR).join("bus")).status().context("cannot run `mainstay bus server`")?;
    ensure!(status.success(), "`mainstay bus server` exited with {status}");
    units::enable(NATS_UNIT)?;
    units::start_in_background(NATS_UNIT)
}

/// Waits until the cell reports the processes that run here as alive.
pub fn wait_until_connected(home: &Home, host: &LocalHost) -> anyhow::Result<()> {
    let has_node = units::is_active(units::AGENT);
    steps::wait_for("this host's processes to connect", CONNECT_TIMEOUT, || {
        let record = HostClient::new(home).get(&host.name)?.host.unwrap_or_default();
        let is_connected =
            (record.control.is_empty() || record.is_control_alive) && (!has_node || record.is_node_alive);
        Ok(if is_connected {
            Ok(())
        } else {
            Err("not all are alive; see `journalctl --unit 'mainstay-*'`".to_owned())
        })
    })
}

/// Saves the settings now, and after each later change.
pub fn complete(home: &Home, host: &LocalHost) -> anyhow::Result<()> {
    save_settings(home, host)?;
    for unit in WATCH_UNITS {
        units::start(unit)?;
        units::enable(unit)?;
    }
    Ok(())
}

/// Stops saving the settings, for a host that joins again.
pub fn reopen() -> anyhow::Result<()> {
    WATCH_UNITS.into_iter().try_for_each(units::disable)?;
    units::stop("mainstay-host-settings.service")
}

fn save_settings(home: &Home, host: &LocalHost) -> anyhow::Result<HostSettings> {
    let mut saved = None;
    // The path unit misses changes while its service runs, so the files are read again after each call.
    loop {
        let units =
            [BACKUP_UNIT, NATS_UNIT].into_iter().filter(|unit| units::is_enabled(unit)).map(str::to_owned).collect();
        let mut current = HostSettings { units, ..settings::collect(Path::new("/"), host.address)? };
        current
            .files
            .retain(|file| home.holds_authority() || settings::classify(file) != settings::Scope::ControlHosts);
        if home.holds_authority() && !shared_files::synchronize(&HostClient::new(home), &host.name, &mut current)? {
            continue;
        }
        let archive = Some(settings::pack(&mut current)?);
        if saved == archive {
            return Ok(current);
        }
        HostClient::new(home).report(host, archive.clone())?;
        saved = archive;
    }
}

/// `mainstay host save`.
pub fn run_save(output: Output) -> anyhow::Result<()> {
    let _lock = local::lock()?;
    // Otherwise a host that has not received its predecessor's settings yet would overwrite them.
    ensure!(
        is_complete(),
        "this host's setup is not complete: run `mainstay host setup` or `mainstay host join` first"
    );
    let home = local::find_home(INSTALLED)?.map_or_else(|| Home::open(Path::new(NODE_HOME)), Ok)?;
    let host = LocalHost::read()?;
    let saved = save_settings(&home, &host)?;
    let files: Vec<&str> = saved.files.iter().map(|file| file.path.as_str()).collect();
    let omitted: String =
        saved.omitted.iter().flat_map(|path| ["not saved (too large, a link or a key): ", path, "\n"]).collect();
    let text = format!("saved the settings of {}; files: {}\n{omitted}", host.name, files.len());
    stdout::print(output, &text, &json!({ "name": host.name, "files": files, "omitted": saved.omitted }))
}
