//! The self-check: starts a minimal guest with the code that starts every guest, and ends it when its QEMU responds.
//!
//! The guest has the node's CPU model and accelerator, a user and cgroups of its own, and an empty disk. It has no NIC and no
//! image. Its process kills itself after [`TIME_LIMIT`], even if the agent has died; the next agent removes its directory and cgroups.

use std::sync::Arc;
use std::time::Duration;

use driver::hardware::{Hardware, Properties};
use driver::{GuestId, GuestSpec, ImageFormat, ImageRef, MigrationState, Run};
use qemu::commands::Quit;
use qemu::{Context, Phase, Result, Running, failed, process};

use crate::guest::guests::Guests;
use crate::guest::hardware::HardwareRecord;
use crate::guest::prepare::USERS_FIRST;
use crate::guest::start::Start;
use crate::guest::{io, iso};

/// A start takes a tenth of a second, unless the node is overloaded.
const TIME_LIMIT: Duration = Duration::from_secs(30);
/// The process kills itself first: that also ends the children of a wrapper script.
const KILL_MARGIN: Duration = Duration::from_secs(5);
const DISK_BYTES: u64 = 1 << 20;
const MEMORY_MIB: u64 = 32;
const RUN: Run = Run(1);

/// Runs the self-check once.
pub(crate) async fn run(guests: &Guests) -> Result<()> {
    let world = &guests.world;
    let stuck = |_| failed!("the QEMU of an earlier self-check does not end although it was killed");
    world.timeout(TIME_LIMIT, guests.remove_old_probes()).await.map_err(stuck)??;
    let (id, begun) = (GuestId::random(world), world.now());
    let result = match world.timeout(TIME_LIMIT + KILL_MARGIN, start_and_quit(guests, id)).await {
        Ok(result) if world.now().since(begun) < TIME_LIMIT => result,
        Ok(_) | Err(_) => Err(failed!(HypervisorStartFailed, "QEMU did not start within {} s", TIME_LIMIT.as_secs())),
    };
    let remove = async {
        match result {
            // Its process has ended, which saves the search for it.
            Ok(()) => {
                guests.cgroups.remove(world, id).await?;
                guests.layout.probe(id).remove().context("cannot remove the files of the self-check")
            }
            Err(_) => guests.remove_old_probes().await,
        }
    };
    if let Err(error) = world.timeout(TIME_LIMIT, remove).await.map_err(stuck).and_then(|removed| removed) {
        tracing::warn!(%error, "the guest of a self-check is removed by the next one");
    }
    result
}

/// Determines the version and capabilities of a QEMU that was broken when the agent started.
pub(crate) async fn complete_detection(guests: &Guests) {
    if !guests.features.lock().is_empty() {
        return;
    }
    if let Ok(Ok(version)) = guests.world.timeout(TIME_LIMIT, guests.tools.version()).await {
        *guests.version.lock() = version;
        guests.detect_capabilities().await;
    }
}

async fn start_and_quit(guests: &Guests, id: GuestId) -> Result<()> {
    let (spec, dir, wanted) = (spec(id), guests.layout.probe(id), Hardware::default());
    std::fs::create_dir_all(dir.path()).context("cannot create a guest's directory")?;
    let mut recorded = HardwareRecord::fresh(&guests.tools, &wanted, &guests.processor).await?;
    guests.cpu_flags.assign(&mut recorded);
    io::profile::assign(&mut recorded, &spec, &wanted, guests.boot_node())?;
    guests.storage.img.create_empty(&dir.disk(), DISK_BYTES).await?;
    std::fs::write(dir.config(), iso::build("config-2", &[])).context("cannot write a config drive")?;
    let lock = process::lock(&dir.lock()).context("cannot lock the guest")?;
    let start = Start {
        guests,
        dir: &dir,
        secrets: Vec::new(),
        ceph_key: None,
        spec: &spec,
        run: RUN,
        wanted,
        recorded,
        nic_backends: Vec::new(),
        passthrough: Vec::new(),
        user: guests.root.then_some(USERS_FIRST),
        lock: lock.ok_or_else(|| failed!("the guest's lock is held"))?,
        time_limit: Some(TIME_LIMIT),
    };
    let (process, cgroups) = (start.start()?, guests.cgroups.clone());
    let out_of_memory = move || cgroups.out_of_memory(id);
    let ignore_end = |_: &Arc<Running>, _, _| ();
    let running = Running::attach(&guests.world, dir.path(), process, RUN, Phase::Starting, out_of_memory, ignore_end)?;
    running.wait_until_up().await?;
    let _it_may_exit_before_its_reply = running.execute(Quit).await;
    running.ended(TIME_LIMIT).await.map(drop).ok_or_else(|| failed!("QEMU does not quit"))
}

fn spec(id: GuestId) -> GuestSpec {
    let image = ImageRef {
        sha256: String::new(),
        format: ImageFormat::Qcow2,
        size_bytes: 0,
        virtual_size_bytes: DISK_BYTES,
        packed: false,
    };
    GuestSpec {
        id,
        name: "self-check".into(),
        vcpus: 1,
        memory_mib: MEMORY_MIB,
        disk_gib: 0,
        image,
        nics: Vec::new(),
        meta_data: String::new(),
        network_data: String::new(),
        user_data: Vec::new(),
        contents: Vec::new(),
        config_drive: true,
        hardware: Properties::default(),
        volumes: Vec::new(),
        placement_epoch: 0,
        migration_state: MigrationState::Resident,
        rescue: None,
        is_flat: true,
        local_disks: Vec::new(),
        assignment: driver::Assignment::default(),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[tokio::test]
    async fn self_check_names_the_error_and_leaves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let world = world::os::OsHost::world(tokio::runtime::Handle::current(), dir.path());
        let mut guests = crate::tests_support::guests(&world, &dir.path().join("node"));
        let leftovers = |guests: &Guests| std::fs::read_dir(guests.layout.probes()).unwrap().count();
        assert_eq!((run(&guests).await, leftovers(&guests)), (Ok(()), 0));

        // This QEMU lists its machine types, but has no firmware.
        let broken = dir.path().join("qemu");
        std::fs::write(&broken, "#!/bin/sh\nexec qemu-system-x86_64 \"$@\" -bios no-such-bios\n").unwrap();
        for path in [dir.path(), broken.as_path()] {
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
        }
        guests.tools.qemu = broken;
        // A process that another test is starting may still have the script open for writing.
        while guests.tools.machines().await.is_err_and(|error| error.to_string().contains("busy")) {}
        let error = run(&guests).await.unwrap_err().to_string();
        assert!(error.starts_with("QEMU did not start") && error.contains("no-such-bios"), "{error}");
        assert_eq!(leftovers(&guests), 0);
    }
}
