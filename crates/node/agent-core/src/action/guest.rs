//! Actions on a guest as a whole: its creation, power state, specification and removal.

use std::sync::Arc;
use std::time::Duration;

use driver::{
    DiskChange, DriverError, GuestId, GuestSpec, ImageId, MigrationState, MissingDisks, NetworkId, Nic, Op,
    Reconfigure, Volume, VolumeId, VolumeLocation, failure,
};
use node_spec::message::{self, bytes, decode_error, id};
use proto::agent::state::v1::{self as stored, Unit, action_begun::Action as Log};
use proto::agent::v1::{DestroyMode, PerformRequest, perform_request::Action as Wire};

use super::fields::{grace, ids, millis, required};
use super::rules::Stage::{Apply, Erase, Halt, Networks, Observe, Prepare, RemoveNetworks, Run};
use super::rules::{Context, Decision, NO_SUCH_GUEST, Plan, PortChecks, Rules};
use crate::ids::Subject;
use crate::legacy;
use crate::status::PowerState::{self, Absent, Paused, Running, Stopped};

/// An action on a guest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GuestAction {
    /// Create it and start it.
    Build(Arc<GuestSpec>),
    /// Create it again after its deletion.
    Restore(Arc<GuestSpec>, RestoreOptions),
    /// Remove all its resources.
    Destroy {
        /// Networks to remove as well, unless another local guest uses them.
        networks: Vec<NetworkId>,
        /// Volumes whose data is deleted too. Its other volumes keep their data.
        volumes: Vec<VolumeId>,
        /// The treatment of its local disks.
        disks: Disposal,
    },
    /// Start it.
    Start,
    /// Stop it, with this graceful shutdown timeout; `None`: immediately.
    Stop(Option<Duration>),
    /// Stop it (as [`GuestAction::Stop`]) and start it.
    Reboot(Option<Duration>),
    /// Pause its vCPUs.
    Pause,
    /// Resume its vCPUs.
    Unpause,
    /// Save its memory to disk and stop it.
    Suspend,
    /// Eject its ISO image.
    EjectImage,
    /// Upload its disk as the content of an image.
    Snapshot(ImageId),
    /// Stop it, change its specification, and optionally start it.
    Reconfigure(Arc<Reconfigure>),
}

/// The differences between [`GuestAction::Restore`] and a build.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RestoreOptions {
    /// Its retained disks are reopened, and retained again after a failure.
    pub reuse_disks: bool,
    /// It is not started.
    pub stay_stopped: bool,
}

/// The treatment of a destroyed guest's local disks and firmware state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disposal {
    /// They are erased, unless they are already retained.
    Erase,
    /// They stay on the node.
    Retain,
    /// They stay on the node as those of this other guest, because the server continues with new disks.
    RetainAs(GuestId),
    /// They are erased, even if they are retained.
    Purge,
}

impl Disposal {
    /// An unknown mode is an error, because the default would erase.
    fn decode(mode: i32, retain_as: &[u8]) -> message::Result<Disposal> {
        if let Some(other) = message::decode_guest(retain_as)? {
            return Ok(Disposal::RetainAs(other));
        }
        match DestroyMode::try_from(mode) {
            Ok(DestroyMode::Unspecified) => Ok(Disposal::Erase),
            Ok(DestroyMode::Retain) => Ok(Disposal::Retain),
            Ok(DestroyMode::Purge) => Ok(Disposal::Purge),
            Err(_) => Err(decode_error("a destroy mode unknown to this release")),
        }
    }

    fn encode(self) -> DestroyMode {
        match self {
            Disposal::Erase => DestroyMode::Unspecified,
            Disposal::Retain | Disposal::RetainAs(_) => DestroyMode::Retain,
            Disposal::Purge => DestroyMode::Purge,
        }
    }
}

impl Rules for GuestAction {
    fn plan(&self) -> Plan {
        let starting = |stages, grace| Plan { grace, undone: Some(Stopped), ..Plan::new(stages, &[Halt]) };
        let observed = |stages, evidence| Plan { evidence, ..Plan::new(stages, &[Observe]) };
        match self {
            Self::Build(_) => Plan {
                undone: Some(Absent),
                missing_disks: MissingDisks::Create,
                ..Plan::new(&[Networks, Prepare, Run], &[Apply, Erase, RemoveNetworks])
            },
            Self::Restore(spec, options) => Plan {
                // The disks return first: preparing a guest creates its directory and missing firmware state.
                stages: match options.stay_stopped {
                    true => &[Apply, Networks, Prepare],
                    false => &[Apply, Networks, Prepare, Run],
                },
                missing_disks: if options.reuse_disks { MissingDisks::Refuse } else { MissingDisks::Create },
                ..Self::Build(Arc::clone(spec)).plan()
            },
            Self::Destroy { .. } => Plan::removal(&[Apply, Erase, RemoveNetworks]),
            Self::Start => starting(&[Networks, Prepare, Run], None),
            Self::Reboot(grace) => starting(&[Halt, Networks, Prepare, Run], *grace),
            Self::Reconfigure(to) => {
                let missing_disks = match to.disk {
                    DiskChange::Rebuild(_) | DiskChange::RecreateLocal => MissingDisks::Create,
                    DiskChange::Unchanged | DiskChange::Grow | DiskChange::Revert => MissingDisks::Refuse,
                };
                match to.starts {
                    true => Plan { missing_disks, ..starting(&[Halt, Apply, Networks, Prepare, Run], to.grace) },
                    false => Plan { missing_disks, ..starting(&[Halt, Apply, Networks, Prepare], to.grace) },
                }
            }
            Self::Stop(grace) => Plan { grace: *grace, ..observed(&[Halt], Some(Stopped)) },
            Self::Pause => observed(&[Apply], Some(Paused)),
            Self::Unpause => observed(&[Apply], Some(Running)),
            Self::Suspend => observed(&[Apply], None),
            Self::Snapshot(_) => Plan::new(&[Apply], &[]),
            Self::EjectImage => Plan { resumes: true, ..Plan::new(&[Apply], &[]) },
        }
    }

    fn decide_placement(&self, context: &Context<'_>) -> Option<Decision> {
        if let (Some(new), Some(spec)) = (self.builds(), context.spec) {
            if new.placement_epoch != spec.placement_epoch {
                return Some(Decision::refused("another copy of the guest is on this node"));
            }
            if new.incoming_migration().is_some() {
                return spec.incoming_migration().is_none().then_some(Decision::Done);
            }
        }
        context.refuse_while_migrating(self.plan())
    }

    fn claimed_volumes(&self) -> Vec<VolumeId> {
        if let Some(spec) = self.builds() {
            return spec.volumes.iter().map(|volume| volume.id).collect();
        }
        if let Self::Destroy { volumes, .. } = self { volumes.clone() } else { Vec::new() }
    }

    fn decide(&self, context: &Context<'_>, ports: PortChecks<'_>) -> Decision {
        let invalid = |spec: &GuestSpec, nics: &[Nic]| match Subject::Guest(spec.id) == context.subject {
            true => (ports.misdescribed)(nics),
            false => Some("the command names one guest and describes another".to_owned()),
        };
        let start_if = |starts| if starts { Decision::Start } else { Decision::Proceed };
        match (self, context.power_state) {
            (Self::Build(spec) | Self::Restore(spec, _), power_state) => {
                // An incoming guest's ports arrive when it is activated; until then they belong to the source.
                let nics = if spec.incoming_migration().is_some() { &[] } else { spec.nics.as_slice() };
                let conflict = ports.address_conflict.filter(|_| !power_state.is_up());
                let starts = self.plan().starts() && !power_state.is_up();
                conflict.or_else(|| invalid(spec, nics)).map_or(start_if(starts), Decision::refused)
            }
            (Self::Destroy { .. }, _) => Decision::Proceed,
            (_, Absent) => Decision::refused(NO_SUCH_GUEST),
            (Self::Reconfigure(to), _) => {
                invalid(&to.spec, &to.spec.nics).map_or(start_if(to.starts), Decision::refused)
            }
            (Self::Start, Stopped) | (Self::Reboot(_), _) => Decision::Start,
            (Self::Start, Running | Paused)
            | (Self::Stop(_), Stopped)
            | (Self::Pause, Paused)
            | (Self::Unpause, Running) => Decision::Done,
            (Self::Pause | Self::Unpause | Self::Suspend, Stopped) => {
                Decision::refused(failure!(ServerNotRunning, "the guest does not run"))
            }
            (Self::Stop(_) | Self::Suspend, Running | Paused)
            | (Self::Pause, Running)
            | (Self::Unpause, Paused)
            | (Self::Snapshot(_) | Self::EjectImage, _) => Decision::Proceed,
        }
    }

    fn begin(&self, spec: &mut Arc<GuestSpec>) {
        if let Some(new) = self.builds() {
            *spec = with_volumes(new, &spec.volumes);
        } else if let Self::Reconfigure(to) = self {
            // The guest keeps its placement epoch, and any config drive, so that its disks keep their names.
            let mut next = with_volumes(&to.spec, &spec.volumes);
            let changed = Arc::make_mut(&mut next);
            (changed.placement_epoch, changed.migration_state) = (spec.placement_epoch, MigrationState::Resident);
            changed.config_drive |= spec.config_drive;
            for wanted in to.spec.volumes.iter().filter(|volume| volume.is_server_disk) {
                let own = changed.volumes.iter_mut().filter(|volume| volume.id == wanted.id);
                own.for_each(|volume| (volume.gib, volume.bus) = (wanted.gib, wanted.bus));
            }
            *spec = next;
        }
    }

    fn call(&self, context: &Context<'_>, undoing: bool) -> Result<Option<Op>, DriverError> {
        let guest = context.guest()?;
        Ok(Some(match self {
            Self::Restore(_, options) => match (options.reuse_disks, undoing) {
                (true, false) => Op::Reuse(context.spec()?),
                (true, true) => Op::Retain(guest, guest),
                (false, false) => return Ok(None),
                (false, true) => Op::Absent(guest),
            },
            // A build has this stage only in its undo.
            Self::Build(_) | Self::Destroy { disks: Disposal::Erase, .. } => Op::Absent(guest),
            Self::Destroy { disks: Disposal::Retain, .. } => Op::Retain(guest, guest),
            Self::Destroy { disks: Disposal::RetainAs(other), .. } => Op::Retain(guest, *other),
            Self::Destroy { disks: Disposal::Purge, .. } => Op::Purge(guest),
            Self::Pause => Op::Pause(guest, true),
            Self::Unpause => Op::Pause(guest, false),
            Self::Suspend => Op::Suspend(guest),
            Self::EjectImage => Op::EjectImage(context.spec()?),
            Self::Snapshot(image) => Op::Snapshot(guest, *image),
            Self::Reconfigure(to) => Op::Reconfigure(context.spec()?, to.disk.clone(), to.retain_as),
            Self::Start | Self::Stop(_) | Self::Reboot(_) => return Ok(None),
        }))
    }

    fn erased_volumes(&self, context: &Context<'_>) -> Vec<VolumeLocation> {
        // An unshelve abandons an unreachable node, and another node then writes the same volumes in their pools. It
        // attaches them with its placement epoch.
        let may_be_abandoned = self.builds().is_none_or(|built| built.incoming_migration().is_some());
        let placement_epoch =
            context.spec.map(|spec| spec.placement_epoch).filter(|epoch| may_be_abandoned && *epoch > 0);
        let may_be_in_use = |volume: &Volume| volume.pool.is_some() && Some(volume.attachment_epoch) == placement_epoch;
        // Other fresh volumes are leftovers of an abandoned action, or of the build being undone.
        let fresh =
            context.volumes().iter().filter(|volume| volume.fresh && !may_be_in_use(volume)).map(Volume::location);
        let listed = if let Self::Destroy { volumes, .. } = self { volumes.as_slice() } else { &[] };
        fresh.chain(listed.iter().map(|volume| context.location(*volume))).collect()
    }

    fn new_nics(&self) -> &[Nic] {
        if let Some(spec) = self.builds() { &spec.nics } else { &[] }
    }

    fn released_networks(&self) -> &[NetworkId] {
        if let Self::Destroy { networks, .. } = self { networks } else { &[] }
    }

    fn reached(&self, logged: PowerState) -> Option<PowerState> {
        Some(match self {
            Self::Build(spec) if logged == Paused || spec.incoming_migration().is_some() => Paused,
            Self::Reconfigure(to) if to.starts => Running,
            Self::Restore(_, options) if options.stay_stopped || logged == Paused => logged,
            Self::Build(_) | Self::Restore(..) | Self::Start | Self::Reboot(_) | Self::Unpause => Running,
            Self::Stop(_) | Self::Suspend | Self::Reconfigure(_) => Stopped,
            Self::Pause => Paused,
            Self::Destroy { .. } => Absent,
            Self::Snapshot(_) | Self::EjectImage => return None,
        })
    }

    fn end(&self, spec: &mut Arc<GuestSpec>, done: bool) {
        // For an incoming guest, only the volumes whose data is transferred with it are created.
        let incoming = if let Self::Build(built) = self { built.incoming_migration() } else { None };
        let created = |volume: &Volume| volume.fresh && incoming.is_none_or(|it| it.volumes.contains(&volume.id));
        if done && self.plan().prepares() && spec.volumes.iter().any(created) {
            Arc::make_mut(spec).volumes.iter_mut().filter(|volume| created(volume)).for_each(|it| it.fresh = false);
        }
    }

    fn to_log(&self, record: &mut stored::ActionBegun) -> Log {
        match self {
            Self::Build(spec) => Log::BuildGuest((&**spec).into()),
            Self::Restore(spec, options) => {
                record.reuse_disks = options.reuse_disks;
                record.stay_stopped = options.stay_stopped;
                Log::BuildGuest((&**spec).into())
            }
            Self::Destroy { networks, volumes, disks } => {
                record.destroy_mode = disks.encode().into();
                if let Disposal::RetainAs(other) = disks {
                    record.retain_as = bytes(other.as_uuid());
                }
                record.volumes = volumes.iter().map(|volume| bytes(volume.as_uuid())).collect();
                Log::Destroy(stored::NetworkIds { ids: networks.iter().map(|it| bytes(it.as_uuid())).collect() })
            }
            Self::Start => Log::Start(Unit {}),
            Self::Stop(grace) => Log::StopGraceMs(millis(*grace)),
            Self::Reboot(None) => Log::RebootHard(Unit {}),
            Self::Reboot(grace @ Some(_)) => Log::RebootGraceMs(millis(*grace)),
            Self::Pause => Log::Pause(Unit {}),
            Self::Unpause => Log::Unpause(Unit {}),
            Self::Suspend => Log::Suspend(Unit {}),
            Self::EjectImage => Log::EjectImage(Unit {}),
            Self::Snapshot(image) => Log::Snapshot(bytes(image.as_uuid())),
            Self::Reconfigure(to) => Log::Reconfigure((&**to).into()),
        }
    }
}

impl GuestAction {
    /// The guest that it creates.
    pub(super) fn builds(&self) -> Option<&Arc<GuestSpec>> {
        if let Self::Build(spec) | Self::Restore(spec, _) = self { Some(spec) } else { None }
    }

    pub(super) fn from_wire(request: &mut PerformRequest) -> message::Result<Option<Self>> {
        Ok(Some(match request.action.take() {
            Some(Wire::Build(build)) => {
                request.networks.splice(..0, build.networks);
                request.ports.splice(..0, build.ports);
                let options = RestoreOptions { reuse_disks: build.reuse_disks, stay_stopped: build.stay_stopped };
                Self::build(required(build.spec, "a guest")?, options)
            }
            Some(Wire::Destroy(destroy)) => {
                Self::destroy(&destroy.networks, &destroy.volumes, Disposal::decode(destroy.mode, &destroy.retain_as)?)?
            }
            Some(Wire::Start(_)) => Self::Start,
            Some(Wire::Stop(stop)) => Self::Stop(grace(stop.grace_ms)),
            Some(Wire::Reboot(reboot)) => Self::Reboot(grace(reboot.grace_ms).filter(|_| !reboot.hard)),
            Some(Wire::Pause(_)) => Self::Pause,
            Some(Wire::Unpause(_)) => Self::Unpause,
            Some(Wire::Suspend(_)) => Self::Suspend,
            Some(Wire::EjectImage(_)) => Self::EjectImage,
            Some(Wire::Snapshot(snapshot)) => Self::Snapshot(ImageId::from_uuid(id(&snapshot.image)?)),
            Some(Wire::Reconfigure(to)) => Self::Reconfigure(Arc::new(to.try_into()?)),
            other => {
                request.action = other;
                return Ok(None);
            }
        }))
    }

    pub(super) fn from_log(record: &mut stored::ActionBegun) -> message::Result<Option<Self>> {
        Ok(Some(match record.action.take() {
            Some(Log::BuildGuest(spec)) => {
                let options = RestoreOptions { reuse_disks: record.reuse_disks, stay_stopped: record.stay_stopped };
                Self::build(spec.try_into()?, options)
            }
            Some(Log::Build(spec)) => Self::Build(Arc::new(legacy::guest(spec).try_into()?)),
            Some(Log::Destroy(networks)) => Self::destroy(
                &networks.ids,
                &record.volumes,
                Disposal::decode(record.destroy_mode, &record.retain_as)?,
            )?,
            Some(Log::Start(_)) => Self::Start,
            Some(Log::StopGraceMs(millis)) => Self::Stop(grace(millis)),
            Some(Log::RebootHard(_)) => Self::Reboot(None),
            Some(Log::RebootGraceMs(millis)) => Self::Reboot(Some(Duration::from_millis(millis))),
            Some(Log::Pause(_)) => Self::Pause,
            Some(Log::Unpause(_)) => Self::Unpause,
            Some(Log::Suspend(_)) => Self::Suspend,
            Some(Log::EjectImage(_)) => Self::EjectImage,
            Some(Log::Snapshot(image)) => Self::Snapshot(ImageId::from_uuid(id(&image)?)),
            Some(Log::Reconfigure(to)) => Self::Reconfigure(Arc::new(to.try_into()?)),
            other => {
                record.action = other;
                return Ok(None);
            }
        }))
    }

    fn build(spec: GuestSpec, options: RestoreOptions) -> Self {
        let spec = Arc::new(spec);
        if options == RestoreOptions::default() { Self::Build(spec) } else { Self::Restore(spec, options) }
    }

    fn destroy(networks: &[bytes::Bytes], volumes: &[bytes::Bytes], disks: Disposal) -> message::Result<Self> {
        Ok(Self::Destroy {
            networks: ids(networks, NetworkId::from_uuid)?,
            volumes: ids(volumes, VolumeId::from_uuid)?,
            disks,
        })
    }
}

/// `spec` with the guest's `attached` volumes unchanged, unless it names later attachments: only a detach removes them.
fn with_volumes(spec: &Arc<GuestSpec>, attached: &[Volume]) -> Arc<GuestSpec> {
    let retained: Vec<&Volume> =
        attached.iter().filter(|old| !spec.volumes.iter().any(|volume| volume.supersedes(old))).collect();
    let new = spec.volumes.iter().filter(|volume| retained.iter().all(|old| old.id != volume.id));
    let volumes: Vec<Volume> = retained.iter().copied().chain(new).cloned().collect();
    if volumes == spec.volumes { Arc::clone(spec) } else { Arc::new(GuestSpec { volumes, ..(**spec).clone() }) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::model::{disk, spec};

    #[test]
    fn stale_copy_erases_a_pool_volume_only_by_name() {
        let local = Volume { attachment_epoch: 5, ..disk(1, true) };
        let shared = Volume { pool: Some("p".into()), attachment_epoch: 5, ..disk(2, true) };
        let volumes = vec![local.clone(), shared.clone()];
        let spec = Arc::new(GuestSpec { placement_epoch: 5, volumes, ..(*spec(11)).clone() });
        let context = Context {
            subject: Subject::Guest(spec.id),
            spec: Some(&spec),
            power_state: Stopped,
            is_unknown_guest: false,
            balancer: None,
            removed_balancer: None,
        };
        let destroy = |volumes| GuestAction::Destroy { networks: Vec::new(), volumes, disks: Disposal::Erase };
        assert_eq!(destroy(Vec::new()).erased_volumes(&context), [local.location()]);
        assert_eq!(destroy(vec![shared.id]).erased_volumes(&context), [local.location(), shared.location()]);
    }
}
