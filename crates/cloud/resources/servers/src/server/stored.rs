//! Servers as they are stored.

use images::DiskFormat;
use networks::{NetworkId, PortId, PortRequest};
use node_spec::Failure;
use proto::compute::state::v1 as stored;
use store::{About, AuditRank, AuditSummary, OwnerField, Record, RecordLimit, Redaction, WrittenBy, audit};
use world::Wall;

use super::{
    Access, Content, Fault, Hints, ImportStage, Loss, Nic, NovaIdentity, Outage, OutageStage, Server, ServerId, Stall,
    State, Task, VmState,
};
use crate::flavor::Flavor;
use store::fields::{bytes, non_empty, parsed, uuid};

/// The fields of the stored message `Server` that audit entries show. Every create has one, so the rest
/// is not decoded.
#[derive(Clone, PartialEq, prost::Message)]
struct ServerNames {
    #[prost(string, tag = "2")]
    project: String,
    #[prost(string, tag = "4")]
    name: String,
}

impl Record for Server {
    const TABLE: &'static str = "srv/server/";
    const ABOUT: About<Server> = About::new(
        "server",
        WrittenBy::Both,
        RecordLimit::Quota { name: "instances", owner: OwnerField::project(&[2]), free_bytes: 4096 },
    )
    .with_redaction(Redaction::Included)
    .audited_encoded(AuditRank(0), |value| {
        audit::decode(value).map(|names: ServerNames| AuditSummary::of(names.name, names.project))
    });
    const VERSION: u8 = 3;
    type Stored = stored::Server;
    type Id = ServerId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> stored::Server {
        let state = self.state.kind().to_stored();
        let (key_name, public_key) = self.key.clone().unwrap_or_default();
        stored::Server {
            id: bytes(self.id.as_uuid()),
            project: self.project.to_string(),
            user: self.user.to_string(),
            name: self.name.clone(),
            description: self.description.clone(),
            state: state.into(),
            task: self.task.map(|task| task.as_str().to_owned()).unwrap_or_default(),
            flavor: Some(self.flavor.to_stored()),
            image_id: self.content.image.clone(),
            content: Some(stored::Content { image: String::new(), ..self.content.to_stored() }),
            rescue: self.state.rescue_image().map(Content::to_stored),
            is_off: self.state.is_off() && self.state != State::Stopped,
            shelved_image: self.shelved_image.map(|image| bytes(image.as_uuid())).unwrap_or_default(),
            key_name,
            public_key,
            metadata: self.metadata.clone(),
            security_groups: self.security_groups.iter().map(|(_, name)| name.clone()).collect(),
            security_group_ids: self.security_groups.iter().map(|(id, _)| id.clone()).collect(),
            nics: self.nics.iter().map(nic_to_stored).collect(),
            node: self.node.clone().unwrap_or_default(),
            run: self.run,
            stalled: self.state.last_stall().map(|stalled| stored::Stall {
                run: stalled.run,
                reason: stalled.reason.clone(),
                is_by_watchdog: stalled.is_by_watchdog,
            }),
            outage: self.state.loss().map(loss_to_stored).or_else(|| self.outage.as_deref().map(Outage::to_stored)),
            has_user_data: self.has_user_data,
            has_files: self.has_files,
            config_drive: self.config_drive,
            host_name: self.host_name.clone(),
            zone: self.zone.clone().unwrap_or_default(),
            requested_host: self.requested_host.clone().unwrap_or_default(),
            hints: self.hints.to_stored(),
            disk_tag: self.disk_tag.clone().unwrap_or_default(),
            group: self.group.clone().unwrap_or_default(),
            fault: self.state.fault().map(|fault| stored::Fault {
                code: u32::from(fault.code),
                message: fault.message.to_string(),
                cause: fault.message.cause(),
                at_us: fault.at.as_micros(),
            }),
            created_us: self.created.as_micros(),
            updated_us: self.updated.as_micros(),
            launched_us: self.launched.map_or(0, Wall::as_micros),
            terminated_us: self.terminated.map_or(0, Wall::as_micros),
            launch_index: self.launch_index,
            reservation: self.reservation.clone(),
            capacity_reservation: self.capacity_reservation.clone().unwrap_or_default(),
            password: self.password.clone(),
            tags: self.tags.clone(),
            locked: self.locked.is_some(),
            locked_reason: self.locked.clone().unwrap_or_default(),
            locked_by_admin: self.locked_by_admin,
            access_ipv4: self.access.v4.map(|address| address.to_string()).unwrap_or_default(),
            access_ipv6: self.access.v6.map(|address| address.to_string()).unwrap_or_default(),
            auto_disk_config: self.auto_disk_config,
            counted_in_group: self.counted_in_group,
            ports: self.ports.iter().map(|port| bytes(port.as_uuid())).collect(),
            actions: Vec::new(),
            machine: self.machine.clone(),
            bin_periods: self
                .bin_periods
                .iter()
                .map(|it| stored::BinPeriod { from_us: it.start.as_micros(), until_us: it.end.as_micros() })
                .collect(),
            import_stage: self.import.map(ImportStage::to_stored).unwrap_or_default().into(),
            nova: self.nova.as_deref().map(NovaIdentity::to_stored),
        }
    }

    fn from_stored(mut stored: stored::Server) -> Result<Server, String> {
        let state = take_state(&mut stored)?;
        let task = match stored.task.as_str() {
            "" => None,
            word => Some(Task::named(word).ok_or_else(|| format!("no such task: {word}"))?),
        };
        let shelved_image = (!stored.shelved_image.is_empty()).then(|| uuid(&stored.shelved_image)).transpose()?;
        let groups = stored.security_group_ids.into_iter().zip(stored.security_groups);
        Ok(Server {
            id: ServerId::from_uuid(uuid(&stored.id)?),
            project: parsed(&stored.project)?,
            user: parsed(&stored.user)?,
            name: stored.name,
            description: stored.description,
            state,
            task,
            flavor: Flavor::from_stored(stored.flavor.unwrap_or_default())?,
            content: Content { image: stored.image_id, ..Content::from_stored(stored.content.unwrap_or_default()) },
            shelved_image: shelved_image.map(images::ImageId::from_uuid),
            key: non_empty(stored.key_name).map(|name| (name, stored.public_key)),
            metadata: stored.metadata,
            security_groups: groups.collect(),
            nics: stored.nics.into_iter().map(nic_from_stored).collect::<Result<_, _>>()?,
            node: non_empty(stored.node),
            run: stored.run,
            outage: stored.outage.map(Outage::from_stored).transpose()?.map(Box::new),
            has_user_data: stored.has_user_data,
            has_files: stored.has_files,
            config_drive: stored.config_drive,
            host_name: stored.host_name,
            zone: non_empty(stored.zone),
            requested_host: non_empty(stored.requested_host),
            hints: Hints::from_stored(stored.hints)?,
            disk_tag: non_empty(stored.disk_tag),
            group: non_empty(stored.group),
            created: Wall::from_micros(stored.created_us),
            updated: Wall::from_micros(stored.updated_us),
            launched: (stored.launched_us > 0).then(|| Wall::from_micros(stored.launched_us)),
            terminated: (stored.terminated_us > 0).then(|| Wall::from_micros(stored.terminated_us)),
            launch_index: stored.launch_index,
            reservation: stored.reservation,
            capacity_reservation: Some(stored.capacity_reservation).filter(|id| !id.is_empty()),
            password: stored.password,
            machine: stored.machine,
            bin_periods: stored
                .bin_periods
                .iter()
                .map(|it| Wall::from_micros(it.from_us)..Wall::from_micros(it.until_us))
                .collect(),
            tags: stored.tags,
            locked: stored.locked.then_some(stored.locked_reason),
            locked_by_admin: stored.locked_by_admin,
            access: Access {
                v4: non_empty(stored.access_ipv4).map(|text| parsed(&text)).transpose()?,
                v6: non_empty(stored.access_ipv6).map(|text| parsed(&text)).transpose()?,
            },
            auto_disk_config: stored.auto_disk_config,
            counted_in_group: stored.counted_in_group,
            import: ImportStage::from_stored(stored.import_stage).map_err(|error| error.to_string())?,
            nova: stored.nova.map(NovaIdentity::from_stored).map(Box::new),
            ports: stored.ports.iter().map(|port| uuid(port).map(PortId::from_uuid)).collect::<Result<_, _>>()?,
        })
    }
}

/// Decodes the state from the fields that hold its parts.
fn take_state(stored: &mut stored::Server) -> Result<State, String> {
    let is_off = stored.is_off;
    let rescue = stored.rescue.take().map(Content::from_stored).map(Box::new);
    if let Some(lost) = stored.outage.take_if(|outage| outage.stage() == stored::OutageStage::Lost) {
        let prior = match (VmState::from_stored(lost.prior_state()), rescue) {
            (Some(VmState::Rescued), Some(image)) => Some(State::Rescued { image, is_off: true }),
            (Some(VmState::Resized), _) => Some(State::Resized { is_off: true }),
            (Some(VmState::Suspended), _) => Some(State::Suspended),
            _ => None,
        };
        let Outage { cause, since, desired, .. } = Outage::from_stored(lost)?;
        let is_reset = stored.state() == stored::VmState::Active;
        return Ok(State::Lost(Box::new(Loss { fault: Fault::internal(cause, since), desired, prior, is_reset })));
    }
    let stall =
        stored.stalled.take().map(|it| Stall { run: it.run, reason: it.reason, is_by_watchdog: it.is_by_watchdog });
    let fault = stored.fault.take().map(|fault| Fault {
        code: u16::try_from(fault.code).unwrap_or(500),
        message: Failure::from_fields(fault.message, fault.cause),
        at: Wall::from_micros(fault.at_us),
    });
    // The deletion after a failed restore replaces its task.
    let is_restoring = stored.task == Task::Restoring.as_str()
        || (stored.task == Task::Deleting.as_str() && (is_off || fault.is_some()));
    Ok(match VmState::from_stored(stored.state()).ok_or_else(|| format!("no such state: {}", stored.state))? {
        VmState::Building => State::Building,
        VmState::Active => State::Active(stall),
        VmState::Paused => State::Paused(stall),
        VmState::Stopped => State::Stopped,
        VmState::Suspended => State::Suspended,
        VmState::Resized => State::Resized { is_off },
        VmState::Rescued => match rescue {
            Some(image) => State::Rescued { image, is_off },
            // Release 0.3.0 left this name on a lost server whose evacuation had ended its rescue.
            None if is_off => State::Stopped,
            None => State::Active(None),
        },
        VmState::Shelved if is_restoring => State::Restoring { has_ended: is_off, failure: fault },
        VmState::Shelved => State::Shelved,
        VmState::Error => State::Error(fault),
    })
}

fn loss_to_stored(loss: &Loss) -> stored::Outage {
    let outage = Outage::new(OutageStage::Down, loss.fault.message.clone(), loss.desired, loss.fault.at);
    stored::Outage {
        stage: stored::OutageStage::Lost.into(),
        prior_state: loss.prior.as_ref().map(|prior| prior.kind().to_stored()).unwrap_or_default().into(),
        ..outage.to_stored()
    }
}

impl Content {
    /// Its stored form.
    pub fn to_stored(&self) -> stored::Content {
        stored::Content {
            image: self.image.clone(),
            sha256: self.sha256.clone(),
            qcow2: self.format == DiskFormat::Qcow2,
            format: format_to_stored(self.format).into(),
            packed: self.packed,
            is_streamed: self.is_streamed,
            size_bytes: self.size_bytes,
            virtual_bytes: self.virtual_bytes,
            traits: self.traits.clone(),
            hardware: self.hardware.clone(),
            is_flat: self.is_flat,
            is_in_pool: self.is_in_pool,
        }
    }

    /// Decodes the stored form.
    pub fn from_stored(stored: stored::Content) -> Content {
        Content {
            format: format_from_stored(&stored),
            image: stored.image,
            sha256: stored.sha256,
            packed: stored.packed,
            is_streamed: stored.is_streamed,
            size_bytes: stored.size_bytes,
            virtual_bytes: stored.virtual_bytes,
            traits: stored.traits,
            hardware: stored.hardware,
            is_flat: stored.is_flat,
            is_in_pool: stored.is_in_pool,
        }
    }
}

fn format_to_stored(format: DiskFormat) -> stored::ImageFormat {
    match format {
        DiskFormat::Raw => stored::ImageFormat::Raw,
        DiskFormat::Qcow2 => stored::ImageFormat::Qcow2,
        DiskFormat::Vmdk => stored::ImageFormat::Vmdk,
        DiskFormat::Vhd => stored::ImageFormat::Vhd,
        DiskFormat::Vhdx => stored::ImageFormat::Vhdx,
        DiskFormat::Vdi => stored::ImageFormat::Vdi,
        DiskFormat::Iso => stored::ImageFormat::Iso,
    }
}

fn format_from_stored(content: &stored::Content) -> DiskFormat {
    match content.format() {
        stored::ImageFormat::Unspecified if content.qcow2 => DiskFormat::Qcow2,
        stored::ImageFormat::Unspecified => DiskFormat::Raw,
        stored::ImageFormat::Raw => DiskFormat::Raw,
        stored::ImageFormat::Qcow2 => DiskFormat::Qcow2,
        stored::ImageFormat::Vmdk => DiskFormat::Vmdk,
        stored::ImageFormat::Vhd => DiskFormat::Vhd,
        stored::ImageFormat::Vhdx => DiskFormat::Vhdx,
        stored::ImageFormat::Vdi => DiskFormat::Vdi,
        stored::ImageFormat::Iso => DiskFormat::Iso,
    }
}

fn nic_to_stored(nic: &Nic) -> stored::Nic {
    let tag = nic.tag.clone().unwrap_or_default();
    match &nic.port {
        PortRequest::Network { network, fixed_ip } => {
            let fixed_ip = fixed_ip.map(|address| address.to_string()).unwrap_or_default();
            stored::Nic { network: bytes(network.as_uuid()), fixed_ip, tag, ..stored::Nic::default() }
        }
        PortRequest::Port(port) => stored::Nic { port: bytes(port.as_uuid()), tag, ..stored::Nic::default() },
    }
}

fn nic_from_stored(stored: stored::Nic) -> Result<Nic, String> {
    let tag = non_empty(stored.tag);
    if stored.network.is_empty() {
        return Ok(Nic { port: PortRequest::Port(PortId::from_uuid(uuid(&stored.port)?)), tag });
    }
    let fixed_ip = non_empty(stored.fixed_ip).map(|text| parsed(&text)).transpose()?;
    Ok(Nic { port: PortRequest::Network { network: NetworkId::from_uuid(uuid(&stored.network)?), fixed_ip }, tag })
}

impl VmState {
    pub(crate) fn to_stored(self) -> stored::VmState {
        match self {
            VmState::Building => stored::VmState::Building,
            VmState::Active => stored::VmState::Active,
            VmState::Stopped => stored::VmState::Stopped,
            VmState::Paused => stored::VmState::Paused,
            VmState::Error => stored::VmState::Error,
            VmState::Resized => stored::VmState::Resized,
            VmState::Rescued => stored::VmState::Rescued,
            VmState::Suspended => stored::VmState::Suspended,
            VmState::Shelved => stored::VmState::Shelved,
        }
    }

    pub(super) fn from_stored(stored: stored::VmState) -> Option<VmState> {
        Some(match stored {
            stored::VmState::Building => VmState::Building,
            stored::VmState::Active => VmState::Active,
            stored::VmState::Stopped => VmState::Stopped,
            stored::VmState::Paused => VmState::Paused,
            stored::VmState::Error => VmState::Error,
            stored::VmState::Resized => VmState::Resized,
            stored::VmState::Rescued => VmState::Rescued,
            stored::VmState::Suspended => VmState::Suspended,
            stored::VmState::Shelved => VmState::Shelved,
            stored::VmState::Unspecified => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_tags_and_locks_survive_a_round_trip() {
        let mut server = stored::Server { id: vec![1; 16].into(), ..stored::Server::default() };
        (server.project, server.user) = ("p".into(), "u".into());
        server.set_state(stored::VmState::Building);
        let plain = Server::from_stored(server).unwrap();
        let hints = Hints { apart_from: vec![plain.id], ..Hints::default() };
        let nic = Nic { port: PortRequest::Port(PortId::from_uuid(*plain.id.as_uuid())), tag: Some("nic".into()) };
        for server in [
            Server { locked: Some("why".into()), ..plain.clone() },
            Server { hints: hints.clone(), node: Some("n1".into()), ..plain.clone() },
            Server { hints, ..plain.clone() },
            Server { nics: vec![nic], ..plain.clone() },
            Server { disk_tag: Some("disk".into()), ..plain.clone() },
            Server { has_files: true, ..plain.clone() },
            Server { locked: Some("why".into()), locked_by_admin: true, ..plain },
        ] {
            assert_eq!(Server::decode(&server.encode()), Ok(server));
        }
    }

    #[test]
    fn every_state_survives_a_round_trip() {
        let mut stored = stored::Server { project: "p".into(), user: "u".into(), ..stored::Server::default() };
        stored.id = vec![1; 16].into();
        stored.set_state(stored::VmState::Building);
        let plain = Server::from_stored(stored).unwrap();
        let fault = Fault::internal("it is broken".into(), Wall::from_micros(7));
        let stall = Stall { run: 2, reason: "disk full".into(), is_by_watchdog: true };
        let mut states = vec![State::Building, State::Stopped, State::Suspended, State::Shelved, State::Error(None)];
        states.extend([
            State::Active(Some(stall.clone())),
            State::Paused(Some(stall)),
            State::Error(Some(fault.clone())),
        ]);
        for is_off in [false, true] {
            states.push(State::Resized { is_off });
            states.push(State::Rescued { image: Box::new(plain.content.clone()), is_off });
        }
        for state in states {
            let server = Server { state, ..plain.clone() };
            let mut lost = server.clone();
            crate::outage::mark_lost(&mut lost, "it is missing".into(), fault.at);
            let reset = Server { state: lost.state.reset(true).unwrap(), ..lost.clone() };
            for server in [server, lost, reset] {
                assert_eq!(Server::decode(&server.encode()), Ok(server));
            }
        }
        for (task, failure) in [(Task::Restoring, None), (Task::Deleting, Some(fault))] {
            let state = State::Restoring { has_ended: false, failure };
            let server = Server { state, task: Some(task), ..plain.clone() };
            assert_eq!(Server::decode(&server.encode()), Ok(server));
        }
    }
}
