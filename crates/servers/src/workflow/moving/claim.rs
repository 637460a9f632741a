//! Chooses the destination of a move and takes room there: first for the server, with its seat, then for each volume.
//!
//! A resize stays on its node if that has room for what the server needs more. A revert goes to where room was kept for it.

use async_trait::async_trait;
use coordinator::{Advance, Effect, ROOM, Step, StepCx, StepError};
use images::DiskFormat;
use node_spec::Power;
use node_spec::orders::Level;
use placement::claim::Manifest;
use placement::provider::DISK_GB;
use placement::{Claim as Taken, ClaimError, ConsumerId, Holder, Node, Takes};
use planted::Bug;
use proto::agent::v1 as wire;
use proto::compute::state::v1::MoveState;
use proto::scheduler::v1::SelectRequest;
use store::{Reader, Record, Txn};
use volumes::{Attachment, Volume};

use super::{Moving, carried, leave};
use crate::fence::Fence;
use crate::fields::bytes;
use crate::migration::{CONSUMER, Migration, Remains, Way};
use crate::reach;
use crate::server::{Content, Server, VmState};
use crate::workflow::boot::bind::bind;
use crate::workflow::boot::{self, CANDIDATES, NODES_TRIED_MAX, Shortage, UNABLE_MAX, disks};
use crate::workflow::volume::place::{self, Keys, Misplaced};
use crate::workflow::{Context, common};

/// Operations that a transaction may need for one more volume.
const VOLUME_OPERATIONS: usize = 12;

pub(super) struct Claim(pub(super) Context);

fn later(reason: String) -> StepError {
    StepError::Retry { reason, unknown: false }
}

fn short(error: ClaimError) -> Shortage {
    match error {
        error @ (ClaimError::NoRoom { .. } | ClaimError::NoProvider(_)) => Shortage::Capacity(error),
        ClaimError::Damaged(error) => Shortage::Final(error.into()),
    }
}

fn damaged(error: store::DecodeError) -> Shortage {
    Shortage::Final(error.into())
}

fn unplaced(error: Misplaced) -> Shortage {
    match error {
        Misplaced::Short(error) => short(error),
        Misplaced::Unreached(why) => Shortage::Ability(why),
    }
}

/// The volumes of a server.
fn volumes_of(reader: &Reader<'_>, server: &Server) -> Result<Vec<Volume>, store::DecodeError> {
    let attached = common::attached(reader, server.id)?.into_iter();
    attached.filter_map(|(it, _)| reader.get::<Volume>(&it.volume).transpose()).map(|found| Ok(found?.0)).collect()
}

#[async_trait]
impl Step<MoveState> for Claim {
    fn name(&self) -> &'static str {
        "claim room"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, state: &mut MoveState) -> Result<Advance, StepError> {
        let moving = Moving::read(cx).await?;
        if cx.restored {
            return Err(StepError::refused("the cell was restored from a backup meanwhile"));
        }
        if !state.to.is_empty() {
            return cx.view.read(|reader| self.for_volumes(cx, reader, state)).await?;
        }
        if moving.migration.wish.abort {
            return Err(StepError::refused("the move was aborted"));
        }
        let tries = if moving.is_revert() || moving.migration.wanted.is_some() { 1 } else { NODES_TRIED_MAX };
        if state.excluded.len() >= tries {
            return Err(StepError::refused(&state.last_error));
        }
        leave::permit(&self.0, cx, &moving).await?;
        let (txn, next) = self.choose(cx, &moving, state).await?;
        *state = next;
        let has_volumes = !cx.view.read(|reader| common::attached(reader, moving.server.id)).await??.is_empty();
        Ok(if has_volumes { Advance::Again(txn) } else { Advance::Done(txn) })
    }

    async fn undo(&self, cx: &StepCx, state: &mut MoveState) -> Result<Advance, StepError> {
        let undone = cx.view.read(|reader| {
            let mut moving = Moving::of(cx, reader)?;
            if let Some(txn) = give_back(&self.0, cx, reader, &moving)? {
                return Ok::<_, StepError>(Advance::Again(txn));
            }
            let (mut txn, is_revert) = (Txn::new(), moving.is_revert());
            let migration = &mut moving.migration;
            migration.remains.take_if(|remains| !is_revert && remains.node == state.from);
            if !is_revert && migration.remains.is_none() {
                migration.release(reader, &mut txn)?;
                migration.destination = None;
            }
            moving.migration.write(reader, (moving.revision, cx.cx.world().wall()), &mut txn)?;
            Ok(Advance::Done(txn))
        });
        let undone = undone.await??;
        if matches!(undone, Advance::Done(_)) {
            let excluded = state.excluded.drain(..).chain([std::mem::take(&mut state.to)]).collect();
            *state = MoveState { excluded, last_error: cx.failure.clone().unwrap_or_default(), ..MoveState::default() };
        }
        Ok(undone)
    }
}

impl Claim {
    async fn choose(&self, cx: &StepCx, moving: &Moving, state: &MoveState) -> Result<(Txn, MoveState), StepError> {
        let take = async |host: &str| cx.view.read(|reader| self.for_server(cx, reader, host, state)).await;
        if let Some(host) = moving.migration.source.as_ref().filter(|_| moving.is_revert()) {
            return take(host).await?.map_err(|shortage| match shortage {
                Shortage::Capacity(error) => StepError::refused(error),
                Shortage::Group => StepError::refused("its server group does not allow its earlier host any more"),
                Shortage::Ability(reason) => StepError::refused(reason),
                Shortage::Final(error) => error,
            });
        }
        let (at_home, elsewhere) = cx.view.read(|reader| requests(reader, moving, state)).await??;
        let mut last_error = state.last_error.clone();
        if let Some(request) = at_home {
            let host = request.host.clone();
            if !boot::select(&self.0, cx, request).await?.hosts.is_empty()
                && let Ok(taken) = take(&host).await?
            {
                return Ok(taken);
            }
        }
        let mut request = elsewhere;
        loop {
            let decision = boot::select(&self.0, cx, request.clone()).await?;
            let (mut overtaken, excluded) = (None, request.excluded.len());
            for host in &decision.hosts {
                match take(host).await? {
                    Ok(taken) => return Ok(taken),
                    Err(Shortage::Capacity(error)) => overtaken = Some(error.to_string()),
                    Err(Shortage::Group) => {
                        overtaken = Some("another member of its server group came first".to_owned())
                    }
                    Err(Shortage::Ability(reason)) => {
                        request.excluded.push(host.clone());
                        last_error = reason;
                    }
                    Err(Shortage::Final(error)) => return Err(error),
                }
            }
            if let Some(reason) = overtaken {
                return Err(later(reason));
            }
            if !(excluded + 1..UNABLE_MAX).contains(&request.excluded.len()) {
                let reason = boot::no_valid_host(&decision, &last_error);
                return Err(if decision.doubted > 0 { later(reason) } else { StepError::refused(reason) });
            }
        }
    }

    /// The seat on `host`, and room there for the server itself.
    fn for_server(
        &self,
        cx: &StepCx,
        reader: &Reader<'_>,
        host: &str,
        state: &MoveState,
    ) -> Result<(Txn, MoveState), Shortage> {
        let mut moving = Moving::of(cx, reader).map_err(Shortage::Final)?;
        let gone = || Shortage::Ability(format!("the node {host} is gone"));
        let (node, _) =
            reader.get::<Node>(&host).map_err(damaged)?.filter(|(it, _)| !it.is_retired()).ok_or_else(gone)?;
        let (from, way) = (moving.server.node.clone().unwrap_or_default(), moving.migration.way);
        let volumes = volumes_of(reader, &moving.server).map_err(damaged)?;
        self.check(reader, &moving, &node, &volumes)?;

        let (excluded, last_error) = (state.excluded.clone(), state.last_error.clone());
        let mut state = MoveState { excluded, last_error, from, to: host.to_owned(), ..MoveState::default() };
        let is_off = super::asked(cx).map_err(Shortage::Final)?.stays_off || moving.server.is_off;
        let is_off = is_off || matches!(moving.server.state, VmState::Stopped | VmState::Suspended);
        let is_paused = moving.server.state == VmState::Paused && way == Way::Live;
        let power = match (is_off, is_paused) {
            (true, _) => Power::Off,
            (false, true) => Power::Paused,
            (false, false) => Power::Running,
        };
        state.power = wire::Power::from(power).into();
        state.content = Some(disk_at_destination(reader, &moving, &state)?.to_stored());
        if moving.sends(&state) {
            state.key = Keys { world: cx.cx.world(), vault: &self.0.vault }.draw();
            let here = volumes.iter().filter(|volume| volume.host() == Some(&state.from));
            state.carried = here.map(|volume| bytes(volume.id.as_uuid())).collect();
        }

        let (mut txn, next) = (Txn::new(), moving.next(&state));
        // Written, so that whoever is placed with regard to it at this moment sees where it goes.
        txn.replace(moving.server.key(), moving.server_revision, moving.server.encode());
        if !moving.is_revert() {
            if state.from != state.to {
                bind(reader, &next, &node, &mut txn)?;
            }
            let needed = if state.from == state.to { more(&moving.server, &next) } else { next.resources() };
            let mut room = Manifest::new(reader);
            let takes = room.divide(node.provider, &needed).map_err(short)?;
            hold(&mut room, &mut moving.migration, None, takes).map_err(short)?;
            txn.merge(room.finish());
            moving.migration.destination = Some(node.name);
        }
        let migration = &mut moving.migration;
        (migration.seat, migration.ended_run) = (reader.revision().as_u64(), 0);
        if way == Way::Evacuation {
            if let Some((fence, revision)) = Fence::of(reader, &state.from).map_err(damaged)? {
                txn.unchanged(fence.key(), revision);
            } else if !planted::is(Bug::EvacuatesUnfenced) {
                return Err(Shortage::Final(later(format!("{} is back", state.from))));
            }
            // From here on its node does not start it, if that comes back.
            migration.remains = Some(Remains { node: state.from.clone(), below: migration.seat, volumes: Vec::new() });
        }
        moving.migration.write(reader, (moving.revision, cx.cx.world().wall()), &mut txn).map_err(damaged)?;
        Ok((txn, state))
    }

    /// Refuses a node to which the server cannot go.
    fn check(&self, reader: &Reader<'_>, moving: &Moving, node: &Node, volumes: &[Volume]) -> Result<(), Shortage> {
        let (name, unable) = (&node.name, |why: String| Err(Shortage::Ability(why)));
        reach::understands(reader, name, Level::Moves).map_err(Shortage::Ability)?;
        volumes.iter().try_for_each(|volume| place::can_have(reader, node, volume)).map_err(unplaced)?;
        let earlier = Migration::of(reader, moving.server.id).map_err(damaged)?;
        if earlier.iter().any(|(it, _)| it.remains.as_ref().is_some_and(|remains| remains.node == *name)) {
            let why = format!("an earlier copy of the server is still on {name}");
            return if self.0.attendance.target(name).is_some() {
                Err(Shortage::Final(later(why)))
            } else {
                unable(why)
            };
        }
        if moving.migration.way != Way::Live {
            return Ok(());
        }
        if let Some(volume) = volumes.iter().find(|volume| volume.host() == Some(name)) {
            return unable(format!(
                "{name} lends the server its volume {}: only a cold migration brings it there",
                volume.id
            ));
        }
        let source = reader.get::<Node>(&moving.server.node.as_deref().unwrap_or_default()).map_err(damaged)?;
        let facts = source.map(|(source, _)| source.facts).unwrap_or_default();
        // A guest that has its host's own processor needs its like.
        let has_own = facts.get("processor").is_some_and(|processor| processor == "host");
        let alike = ["acceleration"].into_iter().chain(has_own.then_some("cpu_model"));
        match alike.into_iter().find(|fact| facts.get(*fact) != node.facts.get(*fact)) {
            Some(fact) => unable(format!("{name} has another {fact} than the server's host")),
            None => Ok(()),
        }
    }

    /// Room for the next of the server's volumes that come with it; or, if it comes without its node, their places and new numbers.
    fn for_volumes(&self, cx: &StepCx, reader: &Reader<'_>, state: &MoveState) -> Result<Advance, StepError> {
        let mut moving = Moving::of(cx, reader)?;
        let again = |error: &dyn std::fmt::Display| StepError::Failed {
            reason: error.to_string(),
            clean: false,
            resume: Some(0),
        };
        let (node, _) = reader.get::<Node>(&state.to)?.ok_or_else(|| again(&"the node is gone"))?;
        let mut txn = Txn::new();
        if !moving.migration.way.has_source() {
            let seat = moving.migration.seat;
            let is_whole = renumber(&self.0, cx, reader, (&moving.server, &node), (|turn| turn < seat, seat), &mut txn);
            return Ok(if is_whole.map_err(|error| again(&error))? { Advance::Done(txn) } else { Advance::Again(txn) });
        }
        let mut room = Manifest::new(reader);
        for id in carried(state) {
            let (volume, _) = reader.get::<Volume>(&id)?.ok_or_else(|| StepError::fatal("a volume is gone"))?;
            if !moving.migration.claims.contains(&moving.migration.consumer_for(id)) {
                let takes = room.divide(node.provider, &[(DISK_GB.to_owned(), volume.gib)].into());
                let consumer = Some(moving.migration.consumer_for(id));
                takes
                    .and_then(|takes| hold(&mut room, &mut moving.migration, consumer, takes))
                    .map_err(|error| again(&error))?;
            }
        }
        txn.merge(room.finish());
        moving.migration.write(reader, (moving.revision, cx.cx.world().wall()), &mut txn)?;
        Ok(Advance::Done(txn))
    }
}

/// What a scheduler is asked: for the node where a resized server is, and for others.
fn requests(
    reader: &Reader<'_>,
    moving: &Moving,
    state: &MoveState,
) -> Result<(Option<SelectRequest>, SelectRequest), StepError> {
    let (server, migration) = (&moving.server, &moving.migration);
    let next = moving.next(state);
    let mut request = SelectRequest { limit: CANDIDATES, excluded: state.excluded.clone(), ..next.request(reader) };
    let own = server.node.clone();
    let stays = migration.way == Way::Resize && migration.wanted.is_none();
    let at_home = own.clone().filter(|own| stays && !state.excluded.contains(own));
    let at_home = at_home.map(|host| SelectRequest { host, resources: more(server, &next), ..request.clone() });
    let volumes = volumes_of(reader, server)?;
    let here = volumes.iter().filter(|volume| migration.way.has_source() && volume.host() == own.as_deref());
    let gib: u64 = here.map(|volume| volume.gib).sum();
    if gib > 0 {
        *request.resources.entry(DISK_GB.to_owned()).or_default() += gib;
    }
    request.excluded.extend(own);
    Ok((at_home, SelectRequest { host: migration.wanted.clone().unwrap_or_default(), ..request }))
}

/// What `next` needs beyond what `server` has.
fn more(server: &Server, next: &Server) -> std::collections::BTreeMap<String, u64> {
    let (has, mut needs) = (server.resources(), next.resources());
    needs.iter_mut().for_each(|(class, amount)| *amount = amount.saturating_sub(has.get(class).copied().unwrap_or(0)));
    needs.retain(|_, amount| *amount > 0);
    needs
}

/// What the server's disk lies over where it goes.
fn disk_at_destination(reader: &Reader<'_>, moving: &Moving, state: &MoveState) -> Result<Content, Shortage> {
    let content = moving.server.content.clone();
    if moving.server.boots_from_volume() || moving.migration.way == Way::Unshelve || state.from == state.to {
        return Ok(content);
    }
    let gone = || Shortage::Final(StepError::refused(format!("its image {} is gone", content.image)));
    match content.anew(reader).map_err(damaged)? {
        image if moving.migration.way == Way::Evacuation => image.ok_or_else(gone),
        Some(image) if image.sha256 == content.sha256 => Ok(content),
        Some(_) | None if content.format == DiskFormat::Iso => Err(gone()),
        Some(_) | None => Ok(Content { is_flat: true, ..content }),
    }
}

/// Takes `takes` for the migration: for the server, or for this consumer.
fn hold(
    room: &mut Manifest<'_>,
    migration: &mut Migration,
    consumer: Option<ConsumerId>,
    takes: Takes,
) -> Result<(), ClaimError> {
    let consumer = consumer.unwrap_or(migration.consumer());
    let (project, user, kind) = (migration.project.to_string(), migration.user.clone(), CONSUMER.to_owned());
    migration.claims.push(consumer);
    room.take(&Taken { consumer, holder: Holder::Consumer, takes, project, user, kind, changes: 0, outside: None })
}

/// Adds to `txn` that the next of a server's volumes whose number `is_due` are had on `node`, with the number `turn`: whoever had them by an
/// earlier one writes nothing more. Returns whether these are all.
fn renumber(
    context: &Context,
    cx: &StepCx,
    reader: &Reader<'_>,
    (server, node): (&Server, &Node),
    (is_due, turn): (impl Fn(u64) -> bool, u64),
    txn: &mut Txn,
) -> Result<bool, Misplaced> {
    let (keys, mut room) = (Keys { world: cx.cx.world(), vault: &context.vault }, Manifest::new(reader));
    let mut due = common::attached(reader, server.id)?.into_iter().filter(|(attachment, _)| is_due(attachment.turn));
    for (attachment, revision) in due.by_ref().take(ROOM / VOLUME_OPERATIONS) {
        let next = Attachment { turn, ..attachment };
        if !place::give((&keys, reader), (next.clone(), revision), node, &mut room, txn)? {
            txn.replace(next.key(), revision, next.encode());
        }
    }
    txn.merge(room.finish());
    Ok(due.next().is_none())
}

/// The next part by which the volumes of a server that was to come without its node are as they were; nothing if they are.
pub(super) fn give_back(
    context: &Context,
    cx: &StepCx,
    reader: &Reader<'_>,
    moving: &Moving,
) -> Result<Option<Txn>, StepError> {
    if moving.migration.way.has_source() {
        return Ok(None);
    }
    let node = moving.server.node.as_ref().map(|node| reader.get::<Node>(node)).transpose()?.flatten();
    let Some((node, _)) = node else { return Ok(disks::displace(reader, moving.server.id)?) };
    let (mut txn, seat) = (Txn::new(), moving.migration.seat);
    let due = (|turn| turn == seat && seat > 0, reader.revision().as_u64());
    // Where its node cannot have them any more, its next start says so.
    let is_possible = renumber(context, cx, reader, (&moving.server, &node), due, &mut txn).is_ok();
    Ok((is_possible && txn.operations() > 0).then_some(txn))
}
