//! A guest that comes from another node.
//!
//! Its QEMU is started with the hardware that it had there, held and without memory. It serves its empty disks by NBD and listens for the
//! memory, both encrypted, and only for whoever knows the key of the move. `arriving.json` is there from when it listens until the guest is
//! taken: nothing else lets its processors run.
//!
//! A guest that moves without its memory is received by the same process, which then has only the disks that come, as they are stored.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use driver::hardware::Firmware;
use driver::{Arrival, DriverError, GuestId, GuestSpec, Power, Reception, Volume};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::cpu::Cpu;
use crate::drive::Drive;
use crate::guests::Guests;
use crate::hardware::{self, Kept};
use crate::layout::{self, failed, forget};
use crate::lend::{free_port, listen};
use crate::monitor::CommandError;
use crate::plug::unsure;
use crate::running::{COMMAND, Running};
use crate::tls;

/// The names under which a guest's own disk and the variables of its firmware are served, which are those of their nodes. A volume's is its id.
pub(crate) const DISK: &str = "disk";
pub(crate) const NVRAM: &str = "nvram";
/// How QEMU calls the state of a guest whose memory has not all come.
pub(crate) const INCOMING: &str = "inmigrate";
const ARRIVING: &str = "arriving.json";
/// The member of the described hardware that has the CPU.
const CPU: &str = "cpu";
const CPU_WAIT_MAX: Duration = Duration::from_secs(3);
const CREDENTIALS: &str = "arrival";
const LISTENER: &str = "arrival";
/// Memory of a process that only receives disks.
const DISKS_ONLY_MIB: u64 = 128;
/// How long the last of the memory may take to be loaded after the source has sent it.
const LOADED_WITHIN: Duration = Duration::from_secs(5);
const LOOK_AGAIN: Duration = Duration::from_millis(1);

/// A guest that is being received.
#[derive(Serialize, Deserialize)]
struct Arriving {
    disks: u16,
    memory: u16,
    /// What it is once it is taken, if its process has other hardware.
    hardware: Option<Kept>,
}

/// The guest as its process has it.
pub(crate) fn as_run(spec: &GuestSpec) -> Cow<'_, GuestSpec> {
    let Some(arrival) = spec.arrival().filter(|arrival| arrival.power == Power::Off) else {
        return Cow::Borrowed(spec);
    };
    let coming = spec.volumes.iter().filter(|volume| arrival.volumes.contains(&volume.id));
    let volumes = coming.map(|volume| Volume { encryption: None, ..volume.clone() }).collect();
    Cow::Owned(GuestSpec { nics: Vec::new(), memory_mib: DISKS_ONLY_MIB, volumes, ..spec.clone() })
}

/// The hardware that the source has told of; nothing if it has none on record.
pub(crate) fn hardware_of(arrival: &Arrival) -> Result<Option<Kept>, DriverError> {
    if arrival.hardware.is_empty() {
        return Ok(None);
    }
    // Another node has said it, and it becomes a part of a command line.
    let is_name = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    let kept = serde_json::from_str::<Kept>(&arrival.hardware).ok();
    let kept = kept.filter(|kept| is_name(&kept.machine) && is_name(&kept.processor));
    kept.map(Some)
        .ok_or_else(|| DriverError::Refused("what the source says of the guest's hardware makes no sense".into()))
}

impl Guests {
    /// The guest's hardware, with its present CPU if it runs. Release 0.1.0 ignores the CPU.
    pub(crate) async fn hardware(self: &Arc<Self>, guest: GuestId) -> Result<String, DriverError> {
        let Some(kept) = Kept::read(&self.layout.guest(guest))? else { return Ok(String::new()) };
        let mut described = json!(kept);
        // A hung QEMU must not prevent a cold migration. Without the CPU, the destination requires the complete model.
        if let Some(running) = self.look(guest).await?
            && let Ok(Ok(cpu)) = self.world.timeout(CPU_WAIT_MAX, running.cpu()).await
        {
            described[CPU] = json!(cpu);
        }
        Ok(described.to_string())
    }

    fn arriving(&self, guest: GuestId) -> Result<Option<Arriving>, DriverError> {
        layout::read(&self.layout.guest(guest).join(ARRIVING))
    }

    pub(crate) fn reception(&self, guest: GuestId) -> Result<Reception, DriverError> {
        let arriving = self.arriving(guest)?.ok_or_else(|| DriverError::Refused("the guest is not arriving".into()))?;
        Ok(Reception { disks: arriving.disks, memory: arriving.memory })
    }

    /// The next process of the guest has to listen anew.
    pub(crate) fn forget_arrival(&self, guest: GuestId) -> Result<(), DriverError> {
        forget(&self.layout.guest(guest).join(ARRIVING))
    }

    /// Has a process that was just started listen for the guest.
    pub(crate) async fn receive(
        &self,
        running: &Running,
        spec: &GuestSpec,
        arrival: &Arrival,
    ) -> Result<(), DriverError> {
        let cannot = |error| unsure("cannot receive the guest", error);
        let dir = self.layout.guest(spec.id);
        let note = |disks, memory| {
            let hardware = if arrival.power == Power::Off { hardware_of(arrival)? } else { None };
            layout::write(&dir.join(ARRIVING), &Arriving { disks, memory, hardware })
                .map_err(|error| failed("cannot note that a guest is arriving", &error))
        };
        if arrival.key.is_empty() {
            return note(0, 0);
        }
        if arrival.power != Power::Off {
            let described = serde_json::from_str::<Value>(&arrival.hardware).unwrap_or_default();
            running.check_cpu(Cpu::deserialize(&described[CPU]).ok().as_ref()).await?;
            self.register_clients(spec).await?;
        }
        let user = dir.record()?.map(|record| record.uid).filter(|_| self.root);
        running
            .add_key(CREDENTIALS, tls::End::Server, tls::keep(dir.path(), &arrival.key, user)?)
            .await
            .map_err(cannot)?;

        // Until QEMU listens, nothing else of this agent may choose the same port.
        let _alone = self.lending.lock().await;
        let disks = free_port()?;
        let listener = listen(disks).map_err(|error| failed("cannot receive the guest", &error))?;
        let any = listener.local_addr().map_err(|error| failed("cannot receive the guest", &error))?;
        let named = json!({"fdname": LISTENER});
        running.monitor.send("getfd", named, Some(listener.into()), COMMAND).await.map_err(cannot)?;
        let address = json!({"type": "fd", "data": {"str": LISTENER}});
        running.tell("nbd-server-start", json!({"addr": address, "tls-creds": CREDENTIALS})).await.map_err(cannot)?;
        let is_live = arrival.power != Power::Off;
        let mut served: Vec<(String, String)> = Vec::new();
        served.extend(spec.has_disk().then(|| (DISK.to_owned(), DISK.to_owned())));
        // Those of a guest that runs are a part of its memory.
        let has_nvram = !is_live && hardware::wanted(spec)?.firmware == Firmware::Uefi;
        served.extend(has_nvram.then(|| (NVRAM.to_owned(), NVRAM.to_owned())));
        for volume in spec.volumes.iter().filter(|volume| arrival.volumes.contains(&volume.id)) {
            let [_, clear, data, _] = Drive(volume.id).data();
            served.push((volume.id.to_string(), if volume.encryption.is_some() { clear } else { data }));
        }
        for (number, (name, node)) in served.into_iter().enumerate() {
            let id = format!("arrival-{number}");
            let export = json!({"type": "nbd", "id": id, "node-name": node, "name": name, "writable": true});
            running.tell("block-export-add", export).await.map_err(cannot)?;
        }
        let memory = if is_live { free_port()? } else { 0 };
        if is_live {
            running
                .set_for_migration(&["late-block-activate"], json!({"tls-creds": CREDENTIALS}))
                .await
                .map_err(cannot)?;
            let uri = format!("tcp:{}", std::net::SocketAddr::new(any.ip(), memory));
            // Another agent of the machine may have taken the port.
            let listening = running.tell("migrate-incoming", json!({"uri": uri})).await;
            listening.map_err(|error| DriverError::Failed(format!("cannot receive the guest: {error}")))?;
        }
        note(disks, memory)
    }

    pub(crate) async fn take_guest(self: &Arc<Self>, spec: &GuestSpec, power: Power) -> Result<(), DriverError> {
        let Some(arriving) = self.arriving(spec.id)? else { return Ok(()) };
        let dir = self.layout.guest(spec.id);
        if let Some(running) = self.look(spec.id).await? {
            let taken = match power {
                Power::Off => Ok(()),
                Power::Running | Power::Paused => running.go_on(power).await,
            };
            if let Err(error) = &taken {
                tracing::warn!(guest = %spec.id, %error, "a guest that has arrived cannot go on, and is stopped");
            }
            if power == Power::Off || taken.is_err() {
                running.stop(None).await?;
            }
        }
        if power == Power::Off {
            // Without any, its first start lays it out: with all its cards and volumes.
            let without_slots = || Ok(Kept::read(&dir)?.map(|kept| Kept { slots: <_>::default(), ..kept }));
            let kept = arriving.hardware.map_or_else(without_slots, |kept| Ok::<_, DriverError>(Some(kept)))?;
            kept.map_or(Ok(()), |kept| kept.write(&dir))?;
            self.record(&dir, spec).await?;
            spec.volumes.iter().try_for_each(|volume| self.layout.keep_elsewhere(volume))?;
        }
        self.forget_arrival(spec.id)
    }
}

impl Running {
    /// Lets a guest run whose memory has come.
    async fn go_on(&self, power: Power) -> Result<(), DriverError> {
        let cannot = |error: CommandError| unsure("cannot let the guest go on", error);
        let deadline = self.world.now() + LOADED_WITHIN;
        while self.tell("query-status", Value::Null).await.map_err(cannot)?["status"] == INCOMING {
            if self.world.now() > deadline {
                return Err(DriverError::Refused("its memory has not arrived".into()));
            }
            self.world.sleep(LOOK_AGAIN).await;
        }
        let _may_have_stopped_before = self.tell("nbd-server-stop", Value::Null).await;
        self.stand(power).await.map_err(cannot)?;
        self.drop_key(CREDENTIALS).await;
        Ok(())
    }
}
