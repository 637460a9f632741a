//! Accepting new servers.

use std::time::Duration;

use identity::{Caller, ProjectId};
use placement::{TakerId, quota};
use proto::compute::state::v1::ServerWork;
use store::{Reader, Record, Rides};
use telemetry::Cx;

use super::access::project_of;
use super::charge::{GROUP_MEMBERS, charge};
use super::resolve::{ServerParts, resolve};
use super::update::check_size;
use super::{AcceptError, CardRequest, Hold, NewServer, Servers, cards, disks, limits, note_action, reservations};
use crate::bounds::Bounds;
use crate::flavor::Flavor;
use crate::location::Neighbours;
use crate::operation::{BOOT, BOOT_WITH_VOLUMES, boot_budget};
use crate::reservation::Reservation;
use crate::server::{Server, ServerId, Task, VmState};
use crate::user_data::UserData;

/// Servers that one request may make.
const SERVERS_A_REQUEST_MAX: u32 = 1000;
/// Kinds of resources that a server takes of its host: one transaction returns them all.
const RESOURCES_MAX: usize = 32;
/// How long capacity is held for servers of one request: until all are accepted. Should this process end before, it goes back
/// then.
const TOGETHER_SPAN: Duration = Duration::from_secs(120);
/// Characters of a label in DNS.
const HOST_NAME_CHARS_MAX: usize = 63;

impl Servers {
    /// Accepts new servers: at least `min_count` of them, or none. Each is accepted by a commit of its own. Where all are
    /// wanted or none, one manifest takes the capacity for all of them first.
    pub async fn create(&self, cx: &Cx, caller: &Caller, new: &NewServer) -> Result<Vec<Server>, AcceptError> {
        if new.min_count == 0 || new.min_count > new.max_count || new.max_count > SERVERS_A_REQUEST_MAX {
            return Err(AcceptError::Invalid(format!(
                "min_count must be at least 1 and not above max_count, which must be at most {SERVERS_A_REQUEST_MAX}"
            )));
        }
        disks::check(new)?;
        if let CardRequest::Cards(cards) = &new.cards {
            cards::check(cards, new.max_count)?;
        }
        if new.min_count > 1 {
            // What cannot fit as a whole is refused before any of it is made; a race that is lost later is undone below.
            self.view().read(|reader| suffices(reader, &project_of(caller)?, new)).await??;
        }
        let mut count = new.max_count;
        if let Some(id) = &new.reservation {
            let places = self.places_left(cx, id).await?;
            if places < new.min_count {
                return Err(AcceptError::Conflict(format!(
                    "The reservation {id} has room for {places} more servers, not for {}. Nothing was made.",
                    new.min_count
                )));
            }
            count = count.min(places);
        }
        let reservation = format!("r-{}", hex::encode(cx.world().random::<4>()));
        let together = match new.min_count == new.max_count && new.max_count > 1 && new.reservation.is_none() {
            true => Some(self.reserve_for(cx, caller, new, count, &reservation).await?),
            false => None,
        };
        let placed = together.as_ref().map(|held| NewServer { reservation: Some(held.id.to_string()), ..new.clone() });
        let made = self.create_each(cx, caller, placed.as_ref().unwrap_or(new), count, &reservation).await;
        if let (Err(_), Some(held)) = (&made, together) {
            // Nobody else knows of it. If this process ends before, it ends by itself.
            if let Err(error) = self.riding(None).release_reservation(cx, &held.id.to_string()).await {
                tracing::debug!(%error, "what was held for servers that are not made ends later");
            }
        }
        made
    }

    /// Goes on with a request that was interrupted after it had made `made` servers, of which `first` is there, until they are
    /// `min_count`. Repeatable, also after an error: what was made stays.
    pub async fn finish(
        &self,
        cx: &Cx,
        caller: &Caller,
        new: &NewServer,
        (first, made): (&Server, u32),
    ) -> Result<(), AcceptError> {
        let lacking = new.min_count.saturating_sub(made);
        if lacking == 0 {
            return Ok(());
        }
        let mut rest = new.clone();
        if let (None, Some(held)) = (&new.reservation, &first.held_before) {
            // All were to be placed together. What was held for them may have ended meanwhile.
            let enough = self.places_left(cx, held).await.is_ok_and(|places| places >= lacking);
            rest.reservation = Some(match enough {
                true => held.clone(),
                false => self.reserve_for(cx, caller, new, lacking, &first.reservation).await?.id.to_string(),
            });
        }
        for index in made..new.min_count {
            self.create_one(cx, caller, &rest, index, &first.reservation).await?;
        }
        Ok(())
    }

    /// Holds the capacity for all servers of a request at once.
    async fn reserve_for(
        &self,
        cx: &Cx,
        caller: &Caller,
        new: &NewServer,
        count: u32,
        name: &str,
    ) -> Result<Reservation, AcceptError> {
        let project = project_of(caller)?;
        // What would be refused anyway is refused for its own reason.
        let found = self.view().read(|reader| {
            let ServerParts { content, hints, .. } = resolve(reader, caller, &project, new)?;
            let group = new.group.as_ref().map(|group| Neighbours::of(reader, group, None));
            // Where that is not settled yet, each server finds its own place, once it is.
            let is_settled = hints.awaited(reader)?.is_none();
            let bounds = if is_settled { hints.bounds(reader)? } else { Bounds::default() };
            Ok::<_, AcceptError>((group, bounds, content.traits))
        });
        let (group, bounds, traits) = found.await??;
        let hold = Hold {
            project: project.clone(),
            name: name.to_owned(),
            flavor: new.flavor.clone(),
            count,
            traits,
            zone: new.zone.clone(),
            host: new.host.clone(),
            group,
            bounds,
            span: TOGETHER_SPAN,
        };
        // It prepares the request, which happens with its first server.
        self.riding(None).reserve(cx, &hold).await
    }

    async fn create_each(
        &self,
        cx: &Cx,
        caller: &Caller,
        new: &NewServer,
        count: u32,
        reservation: &str,
    ) -> Result<Vec<Server>, AcceptError> {
        let mut made: Vec<Server> = Vec::new();
        for index in 0..count {
            match self.create_one(cx, caller, new, index, reservation).await {
                Ok(server) => made.push(server),
                // A quota that suffices for the least number is enough.
                Err(AcceptError::OverQuota { .. }) if made.len() >= new.min_count as usize => break,
                Err(error) => {
                    for server in made {
                        self.delete(cx, caller, &server.id.to_string()).await?;
                    }
                    return Err(error);
                }
            }
        }
        Ok(made)
    }

    async fn create_one(
        &self,
        cx: &Cx,
        caller: &Caller,
        new: &NewServer,
        index: u32,
        reservation: &str,
    ) -> Result<Server, AcceptError> {
        let id = ServerId::random(cx.world());
        self.decide(cx, |reader, txn| {
            let project = project_of(caller)?;
            if !caller.may_change(&project) {
                return Err(AcceptError::Forbidden(
                    "Policy doesn't allow this action: the role member is needed".into(),
                ));
            }
            let resolved = resolve(reader, caller, &project, new)?;
            let mut server = record(cx, caller, project, new, resolved, (id, index, reservation));
            if let Some(host) = disks::give(cx, reader, caller, &server, &new.volumes, txn)? {
                if server.wanted_host.as_ref().is_some_and(|wanted| *wanted != host) {
                    return Err(AcceptError::Conflict(format!("its volumes start from snapshots on the host {host}")));
                }
                server.wanted_host = Some(host);
            }
            check_size(&server, 0)?;
            let kinds = server.resources().len();
            if kinds > RESOURCES_MAX {
                let text =
                    format!("The flavor takes {kinds} kinds of resources; a server has at most {RESOURCES_MAX}.");
                return Err(AcceptError::Invalid(text));
            }
            charge(reader, &server, txn)?;
            txn.create(server.key(), server.encode());
            if server.has_user_data || server.has_files {
                let data = UserData { server: server.id, content: new.user_data.clone(), files: new.files.clone() };
                txn.put(data.key(), data.encode());
            }
            let input = ServerWork {
                action: "create".into(),
                admin_password: new.admin_password.clone(),
                ..ServerWork::default()
            };
            let budget = boot_budget(reader, &server, cx.world().wall())?;
            let work = match new.volumes.is_empty() {
                true => self.work(cx, reader, &server, BOOT, budget, &input)?,
                false => self.work_of(cx, reader, &server, (BOOT, BOOT_WITH_VOLUMES), budget, &input)?,
            };
            if let Some(id) = &new.reservation {
                let taker = TakerId::from_uuid(*work.id.as_uuid());
                reservations::fill(reader, id, &server, taker, cx.world().wall(), txn)?;
            }
            work.begin(cx, txn);
            note_action(cx, caller, &server, "create", txn);
            Ok(server)
        })
        .await
    }
}

/// Refuses what the project's quota cannot hold even now.
fn suffices(reader: &Reader<'_>, project: &ProjectId, new: &NewServer) -> Result<(), AcceptError> {
    // A flavor that is not there is told of where the request is resolved.
    let Some((flavor, _)) = reader.get::<Flavor>(&new.flavor)? else { return Ok(()) };
    let quota = quota::in_force(reader, project.as_str())?;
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

fn record(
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
        state: VmState::Building,
        task: Some(Task::Spawning),
        flavor: resolved.flavor,
        content: resolved.content,
        key: resolved.key,
        metadata: new.metadata.clone(),
        security_groups: resolved.groups,
        cards: resolved.cards,
        ports: Vec::new(),
        node: None,
        run: 0,
        stalled: None,
        is_off: false,
        rescue: None,
        shelf: None,
        has_user_data: !new.user_data.is_empty(),
        has_files: !new.files.is_empty(),
        config_drive: new.config_drive,
        host_name,
        zone: new.zone.clone(),
        wanted_host: new.host.clone(),
        hints: resolved.hints,
        disk_tag: new.disk.tag.clone(),
        group: new.group.clone(),
        fault: None,
        created: now,
        updated: now,
        launched: None,
        terminated: None,
        launch_index: index,
        reservation: reservation.to_owned(),
        held_before: new.reservation.clone(),
        password: String::new(),
        tags: new.tags.clone(),
        locked: None,
        locked_by_admin: false,
        access: new.access.clone(),
        auto_disk_config: new.auto_disk_config,
        counted_in_group: new.group.is_some(),
    }
}

/// A DNS label made of a server's name, as Nova makes it, but of ASCII alone. `number` tells servers of one request apart, also
/// where the name is too long. One that has no letter left is called by its id.
fn host_name_of(name: &str, number: &str, id: ServerId) -> String {
    let lower = name.to_lowercase();
    let dashed = lower.chars().map(|char| if matches!(char, ' ' | '_' | '.') { '-' } else { char });
    let label: String = dashed.filter(|char| char.is_ascii_alphanumeric() || *char == '-').collect();
    let label: String = label.trim_matches('-').chars().take(HOST_NAME_CHARS_MAX - number.len()).collect();
    match label.trim_end_matches('-') {
        "" => format!("server-{id}"),
        label => format!("{label}{number}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_name_is_a_dns_label_whatever_the_name() {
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
