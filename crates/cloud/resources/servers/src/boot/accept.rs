//! Accepting new servers.

use std::time::Duration;

use auth::{Caller, ProjectId};
use dispatch::OperationRequest;
use placement::{HolderId, quota};
use proto::compute::state::v1::{FurtherVolumes, ServerOperation};
use store::{Hookable, Reader, Record, Txn};
use telemetry::Cx;

use super::copied_disks::CopiedDisks;
use super::from_backup::Restore;
use super::request::{NewServer, NicRequest};
use super::resolve::{ServerParts, resolve};
use super::{disk_requests, further_volumes, image_mappings, nics, root_disk};
use crate::accept::access::project_of;
use crate::accept::charge::{GROUP_MEMBERS, charge};
use crate::accept::error::AcceptError;
use crate::accept::reservations::{self, NewReservation};
use crate::accept::update::check_bytes;
use crate::accept::{Servers, limits, note_action};
use crate::bounds::Bounds;
use crate::delete::accept::DeletionSource;
use crate::flavor::Flavor;
use crate::location::GroupPlacement;
use crate::needs;
use crate::operation::{BOOT, BOOT_ADDING_VOLUMES, BOOT_WITH_VOLUMES, boot_budget};
use crate::reservation::Reservation;
use crate::server::{Server, ServerId, State, Task};
use crate::user_data::UserData;

/// Maximum number of servers in one request.
const SERVERS_PER_REQUEST_MAX: u32 = 1000;
/// Maximum number of resource classes that a server claims on its host: one transaction releases them all.
const RESOURCES_MAX: usize = 32;
/// How long capacity is reserved while the servers of one request are accepted. If this process exits first, the
/// capacity is released on expiry.
const BATCH_RESERVATION_TTL: Duration = Duration::from_secs(120);
/// The time that each volume beyond the first batch adds to the timeout of a boot.
const FURTHER_VOLUME_BUDGET: Duration = Duration::from_secs(30);
/// Maximum length of a DNS label.
const HOST_NAME_CHARS_MAX: usize = 63;

impl Servers {
    /// Accepts new servers: at least `min_count`, or none. Each is accepted in its own commit. For an all-or-nothing
    /// request, one manifest first reserves the capacity for all of them.
    pub async fn create(&self, cx: &Cx, caller: &Caller, new: &NewServer) -> Result<Vec<Server>, AcceptError> {
        if new.min_count == 0 || new.min_count > new.max_count || new.max_count > SERVERS_PER_REQUEST_MAX {
            return Err(AcceptError::Invalid(format!(
                "min_count must be at least 1 and not above max_count, which must be at most {SERVERS_PER_REQUEST_MAX}"
            )));
        }
        // Several servers need their flavor and project before the first commit.
        let restore = match new.max_count {
            1 => None,
            _ => self.view().read(|reader| Restore::of(reader, caller, new)).await??,
        };
        let (caller, new) = restore.as_ref().map_or((caller, new), |restore| (&restore.caller, &restore.new));
        disk_requests::check(new)?;
        if let NicRequest::Nics(nics) = &new.nics {
            nics::check(nics, new.max_count)?;
        }
        if new.min_count > 1 {
            // Reject a request that cannot fit as a whole before creating any server; a race lost later is rolled back
            // below.
            self.view().read(|reader| check_quota(reader, &project_of(caller)?, new)).await??;
        }
        let mut count = new.max_count;
        if let Some(id) = &new.reservation {
            let slots = self.slots_left(cx, id).await?;
            if slots < new.min_count {
                return Err(AcceptError::Conflict(format!(
                    "The reservation {id} has capacity for {slots} more servers, not for {}. No server was created.",
                    new.min_count
                )));
            }
            count = count.min(slots);
        }
        let counted = match &self.backlog {
            Some(backlog) if count > 1 => {
                Some(backlog.reserve(project_of(caller)?.as_str(), count as usize).map_err(AcceptError::Backlog)?)
            }
            Some(_) | None => None,
        };
        let reservation = format!("r-{:08x}", u32::from_be_bytes(cx.world().random()));
        let batch = match new.min_count == new.max_count && new.max_count > 1 && new.reservation.is_none() {
            true => Some(Box::pin(self.reserve_for(cx, caller, new, count, &reservation)).await?),
            false => None,
        };
        let placed =
            batch.as_ref().map(|reserved| NewServer { reservation: Some(reserved.id.to_string()), ..new.clone() });
        let created = self.create_each(cx, caller, placed.as_ref().unwrap_or(new), count, &reservation, counted).await;
        if let (Err(_), Some(reserved)) = (&created, batch) {
            // Only this request knows the reservation. If the process exits first, it expires.
            if let Err(error) =
                Box::pin(self.with_commit_hook(None).release_reservation(cx, &reserved.id.to_string())).await
            {
                tracing::debug!(%error, "could not release the reservation of a failed request; it will expire");
            }
        }
        created
    }

    /// Resumes a request that was interrupted after creating `created` servers, including `first`, until there are
    /// `min_count`. Idempotent, also after an error: created servers are not rolled back.
    pub async fn finish(
        &self,
        cx: &Cx,
        caller: &Caller,
        new: &NewServer,
        (first, created): (&Server, u32),
    ) -> Result<(), AcceptError> {
        let missing = new.min_count.saturating_sub(created);
        if missing == 0 {
            return Ok(());
        }
        let restore = self.view().read(|reader| Restore::of(reader, caller, new)).await??;
        let (caller, new) = restore.as_ref().map_or((caller, new), |restore| (&restore.caller, &restore.new));
        let mut rest = new.clone();
        if let (None, Some(reserved)) = (&new.reservation, &first.capacity_reservation) {
            // All servers were to be placed together. Their reservation may have expired since.
            let enough = self.slots_left(cx, reserved).await.is_ok_and(|slots| slots >= missing);
            rest.reservation = Some(match enough {
                true => reserved.clone(),
                false => self.reserve_for(cx, caller, new, missing, &first.reservation).await?.id.to_string(),
            });
        }
        for index in created..new.min_count {
            self.create_one(cx, caller, &rest, index, &first.reservation).await?;
        }
        Ok(())
    }

    /// Reserves the capacity for all servers of a request at once.
    async fn reserve_for(
        &self,
        cx: &Cx,
        caller: &Caller,
        new: &NewServer,
        count: u32,
        name: &str,
    ) -> Result<Reservation, AcceptError> {
        let project = project_of(caller)?;
        // An invalid request fails with its own error, not with a capacity error.
        let found = self.view().read(|reader| {
            let restore = Restore::of(reader, caller, new)?.filter(|it| it.new.disk.copied_from.is_some());
            let new = restore.as_ref().map_or(new, |restore| &restore.new);
            let quota = quota::effective_limits(reader, project.as_str())?;
            let new = &*image_mappings::expand(reader, caller, &project, new)?;
            let ServerParts { content, hints, nics, .. } = resolve(reader, caller, &project, &quota, new)?;
            let group = new.group.as_ref().map(|group| GroupPlacement::of(reader, group, None));
            // If the hints cannot be resolved yet, each server is placed individually once they can.
            let is_settled = hints.pending_server(reader)?.is_none();
            let mut bounds = if is_settled { hints.bounds(reader)? } else { Bounds::default() };
            bounds.uplinks = crate::uplinks::of_nics(reader, &nics)?;
            let has_local_root = Some(content.sha256 != node_spec::NO_HASH && !content.is_in_pool);
            Ok::<_, AcceptError>((group, bounds, content.traits, content.hardware, has_local_root))
        });
        let (group, bounds, traits, hardware, has_local_root) = found.await??;
        let hold = NewReservation {
            project: project.clone(),
            name: name.to_owned(),
            flavor: new.flavor.clone(),
            count,
            traits,
            hardware,
            has_local_root,
            zone: new.zone.clone(),
            host: new.host.clone(),
            group,
            bounds,
            duration: BATCH_RESERVATION_TTL,
        };
        // The reservation only prepares the request; the commit hook runs with the first server.
        self.with_commit_hook(None).reserve_as(cx, &hold, Some(caller)).await
    }

    async fn create_each(
        &self,
        cx: &Cx,
        caller: &Caller,
        new: &NewServer,
        count: u32,
        reservation: &str,
        mut counted: Option<dispatch::backlog::Reservation>,
    ) -> Result<Vec<Server>, AcceptError> {
        let mut created: Vec<Server> = Vec::with_capacity(1);
        for index in 0..count {
            match self.create_one(cx, caller, new, index, reservation).await {
                Ok(server) => {
                    counted.iter_mut().for_each(dispatch::backlog::Reservation::use_one);
                    created.push(server);
                }
                // A quota that covers `min_count` is enough.
                Err(AcceptError::OverQuota { .. } | AcceptError::RecordLimit(_))
                    if created.len() >= new.min_count as usize =>
                {
                    break;
                }
                Err(error) => {
                    for server in created {
                        Box::pin(self.delete_as(cx, caller, &server.id.to_string(), DeletionSource::FailedCreate))
                            .await?;
                    }
                    return Err(error);
                }
            }
        }
        Ok(created)
    }

    async fn create_one(
        &self,
        cx: &Cx,
        caller: &Caller,
        new: &NewServer,
        index: u32,
        reservation: &str,
    ) -> Result<Server, AcceptError> {
        let _lock = self.lock_reservation(new.reservation.as_deref()).await;
        let id = ServerId::random(cx.world());
        self.decide(cx, |reader, txn| {
            let restore = Restore::of(reader, caller, new)?;
            let (caller, new) = restore.as_ref().map_or((caller, new), |restore| (&restore.caller, &restore.new));
            let project = project_of(caller)?;
            if !caller.may_change(&project) {
                return Err(AcceptError::Forbidden(
                    "Policy doesn't allow this action: the role member is needed".into(),
                ));
            }
            let quota = quota::effective_limits(reader, project.as_str())?;
            let new = &*image_mappings::expand(reader, caller, &project, new)?;
            let resolved = resolve(reader, caller, &project, &quota, new)?;
            let mut server = record(cx, caller, project, new, resolved, (id, index, reservation));
            let volumes = disk_requests::assign_volumes(cx, reader, caller, &server, &new.volumes, txn)?;
            let copied = CopiedDisks::of(reader, new)?;
            let hosts = match &copied {
                Some(copied) => copied.assign(cx, reader, &server, txn)?,
                None => Vec::new(),
            };
            for host in volumes.host.into_iter().chain(hosts) {
                if server.requested_host.as_ref().is_some_and(|wanted| *wanted != host) {
                    return Err(AcceptError::Conflict(format!(
                        "the server's volumes are created from snapshots on the host {host}"
                    )));
                }
                server.requested_host = Some(host);
            }
            if copied.is_none() {
                root_disk::assign(cx, reader, caller, &server, txn)?;
            }
            let restored = restore.as_ref().map(|restore| restore.apply(reader, &mut server, txn)).transpose()?;
            let encoded = server.encode();
            check_bytes(encoded.len(), 0)?;
            check_resources(reader, &server)?;
            charge(reader, &quota, &server, txn)?;
            txn.create(Server::key_of(&id), encoded);
            store_user_data(&server, new, txn);
            let input = ServerOperation {
                action: "create".into(),
                admin_password: new.admin_password.clone(),
                further_volumes: (!volumes.further.is_empty()).then(|| FurtherVolumes {
                    mappings: volumes.further.iter().copied().map(further_volumes::encode).collect(),
                    is_admin: caller.is_admin(),
                }),
                ..restored.unwrap_or_default()
            };
            let budget = boot_budget(reader, &server)? + FURTHER_VOLUME_BUDGET * volumes.further.len() as u32;
            let budget = budget + restore.as_ref().map_or(Duration::ZERO, |restore| restore.budget(reader));
            let version = if restore.is_some() || input.further_volumes.is_some() {
                BOOT_ADDING_VOLUMES
            } else {
                BOOT_WITH_VOLUMES
            };
            let operation = OperationRequest { version, budget, ..OperationRequest::new(BOOT, server.id, &input) };
            let operation = operation.assign(cx, reader, &self.owners)?;
            if let Some(id) = &new.reservation {
                let holder_id = HolderId::from_uuid(*operation.id().as_uuid());
                reservations::consume_slot(reader, id, &server, holder_id, cx.world().time().estimate(), txn)?;
            }
            operation.begin(cx, txn);
            note_action(cx, caller, &server, "create", txn);
            Ok(server)
        })
        .await
    }
}

/// Rejects a request that already exceeds the project's quota.
fn check_quota(reader: &Reader<'_>, project: &ProjectId, new: &NewServer) -> Result<(), AcceptError> {
    // A missing flavor is reported when the request is resolved.
    let Some((flavor, _)) = reader.get::<Flavor>(&new.flavor)? else { return Ok(()) };
    let quota = quota::effective_limits(reader, project.as_str())?;
    let own = project.as_str();
    let mut wanted = vec![(own, "instances", 1), (own, "cores", u64::from(flavor.vcpus)), (own, "ram", flavor.ram_mib)];
    wanted.extend(new.group.as_deref().map(|group| (group, GROUP_MEMBERS, 1)));
    for (holder, resource, each) in wanted {
        let wanted = each.saturating_mul(u64::from(new.min_count));
        let used = limits::used(reader, holder, resource);
        if let Some(limit) = quota.limit(resource).filter(|limit| used.saturating_add(wanted) > *limit) {
            return Err(AcceptError::OverQuota { resources: resource.to_owned(), wanted, used, limit });
        }
    }
    Ok(())
}

/// Rejects a server whose resources cannot be claimed together.
pub(crate) fn check_resources(reader: &Reader<'_>, server: &Server) -> Result<(), AcceptError> {
    let kinds = match server.has_local_root() {
        false => server.resources().len(),
        true => needs::amounts(&server.flavor).count(),
    };
    if kinds > RESOURCES_MAX {
        let text = format!("The flavor requests {kinds} kinds of resources; a server has at most {RESOURCES_MAX}.");
        return Err(AcceptError::Invalid(text));
    }
    crate::request_groups::check(&server.request_groups(reader)).map_err(AcceptError::Invalid)
}

/// Adds the user data and the files of `new` to `txn`, which creates `server`.
pub(crate) fn store_user_data(server: &Server, new: &NewServer, txn: &mut Txn) {
    if server.has_user_data || server.has_files {
        let data = UserData {
            server: server.id,
            project: server.project.to_string(),
            content: new.user_data.clone(),
            files: new.files.clone(),
        };
        txn.put(data.key(), data.encode());
    }
}

/// The record of a server that is still to be built.
pub(crate) fn record(
    cx: &Cx,
    caller: &Caller,
    project: ProjectId,
    new: &NewServer,
    resolved: ServerParts,
    (id, index, reservation): (ServerId, u32, &str),
) -> Server {
    let now = cx.world().wall();
    let several = new.max_count > 1;
    let numbered = |name: &str| if several { format!("{name}-{}", index + 1) } else { name.to_owned() };
    let name = numbered(&new.name);
    let number = if several { format!("-{}", index + 1) } else { String::new() };
    let host_name = new.host_name.as_deref().map_or_else(|| host_name_of(&new.name, &number, id), numbered);
    Server {
        id,
        project,
        user: caller.user_id.clone(),
        name,
        description: new.description.clone(),
        state: State::Building,
        task: Some(Task::Spawning),
        flavor: resolved.flavor,
        content: resolved.content,
        key: resolved.key,
        metadata: new.metadata.clone(),
        security_groups: resolved.groups,
        nics: resolved.nics,
        ports: Vec::new(),
        node: None,
        run: 0,
        outage: None,
        shelved_image: None,
        has_user_data: !new.user_data.is_empty(),
        has_files: !new.files.is_empty(),
        config_drive: new.config_drive,
        host_name,
        zone: new.zone.clone(),
        requested_host: new.host.clone(),
        hints: resolved.hints,
        disk_tag: new.disk.tag.clone(),
        group: new.group.clone(),
        created: now,
        updated: now,
        launched: None,
        terminated: None,
        launch_index: index,
        reservation: reservation.to_owned(),
        capacity_reservation: new.reservation.clone(),
        password: String::new(),
        tags: new.tags.clone(),
        locked: None,
        locked_by_admin: false,
        access: new.access.clone(),
        auto_disk_config: new.auto_disk_config,
        counted_in_group: new.group.is_some(),
        import: None,
        machine: String::new(),
        bin_periods: Vec::new(),
        nova: None,
    }
}

/// The name of the server's ports. Nova allows Latin-1 in the host name of an imported server, which DNS does not.
pub(crate) fn derive_dns_name(server: &Server) -> String {
    if server.host_name.is_ascii() { server.host_name.clone() } else { host_name_of(&server.host_name, "", server.id) }
}

/// Derives a DNS label from a server's name as Nova does, but ASCII only. `number` distinguishes the servers of one
/// request, even if the name is truncated. If no character remains, the server's id is used.
pub(crate) fn host_name_of(name: &str, number: &str, id: ServerId) -> String {
    let lower = name.chars().flat_map(char::to_lowercase);
    let dashed = lower.map(|char| if matches!(char, ' ' | '_' | '.') { '-' } else { char });
    let allowed = dashed.filter(|char| char.is_ascii_alphanumeric() || *char == '-');
    let mut label = String::with_capacity(HOST_NAME_CHARS_MAX);
    label.extend(allowed.skip_while(|char| *char == '-').take(HOST_NAME_CHARS_MAX - number.len()));
    label.truncate(label.trim_end_matches('-').len());
    if label.is_empty() { format!("server-{id}") } else { label + number }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_name_is_a_dns_label_for_any_name() {
        let id: ServerId = "6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f".parse().unwrap();
        let long = "a".repeat(200);
        let cases = [
            ("web", "", "web"),
            ("My Server_1.example.org", "", "my-server-1-example-org"),
            ("-.x!?.", "", "x"),
            ("Crème", "-2", "crme-2"),
            ("日本", "-2", "server-6d1f3c58-5a1c-4c9b-8f0e-0a5d1c2b3e4f"),
            (&long, "-12", &format!("{}-12", &long[..60])),
        ];
        for (name, number, label) in cases {
            assert_eq!(host_name_of(name, number, id), label, "{name}");
        }
    }
}
