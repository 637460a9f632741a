//! Deletes a server. Starts behind its point of no return: it only goes forward.
//!
//! `Destroy` (call): the node removes everything of the guest. A node that does not answer does not keep the tenant
//! waiting: the server disappears and its quota is returned, while claims, addresses and the quota of its ports
//! stay with the work until the node has confirmed. Its volumes in pools and on other nodes are free: whoever has one next takes it from the
//! guest.
//! `Return` (store): everything that the server held, in as many transactions as it takes.

use async_trait::async_trait;
use coordinator::{Advance, Conclusion, Effect, Outcome, ROOM, Step, StepCx, StepError, StepTime, Workflow};
use placement::{Claim, Holder};
use planted::Bug;
use proto::agent::v1::perform_request::Act;
use proto::compute::state::v1::ServerWorkState;
use proto::volume::state::v1::VolumeWork;
use store::{Reader, Record, Txn};
use volumes::{Phase, Volume};
use world::Wall;

use super::Context;
use super::common::{self, OrderOutcome};
use super::volume::forget;
use crate::accept::charge::refund;
use crate::accept::volumes::refund as refund_volume;
use crate::action::Action;
use crate::deleted::remember;
use crate::migration::{Migration, Stage};
use crate::operation::{DELETE, VERSION, VOLUME_DELETE};
use crate::server::{Server, ServerId, VmState};
use crate::user_data::UserData;

/// Operations that a volume needs that goes with its server.
const VOLUME_OPERATIONS: usize = 8;
/// Operations that go with the release of ports: the quota, and the record of the server.
const AROUND_PORTS: usize = 3;

pub(super) fn workflow(context: &Context) -> Workflow {
    let steps: Vec<Box<dyn Step<ServerWorkState>>> = vec![Box::new(Destroy(context.clone())), Box::new(Return)];
    Workflow::new(DELETE, VERSION, 0, steps, DeleteConclusion)
}

struct Destroy(Context);

#[async_trait]
impl Step<ServerWorkState> for Destroy {
    fn name(&self) -> &'static str {
        "destroy on node"
    }

    fn effect(&self) -> Effect {
        Effect::Call
    }

    async fn run(&self, cx: &StepCx, state: &mut ServerWorkState) -> Result<Advance, StepError> {
        let id = common::subject(cx)?;
        let node = cx.view.read(|reader| holder(reader, id)).await??;
        // Without a claim nothing was ever built that is not gone: a boot that failed has returned its claim last.
        let Some(node) = node else { return Ok(Advance::Done(Txn::new())) };
        let ordered = common::order(&self.0, cx, &node, Act::Destroy(common::destroy(cx).await?)).await;
        let reason = match ordered {
            Ok(OrderOutcome::Done(_)) => return Ok(Advance::Done(Txn::new())),
            Ok(OrderOutcome::Away(_)) if planted::is(Bug::DeletesWithoutTheNode) => {
                return Ok(Advance::Done(Txn::new()));
            }
            Ok(OrderOutcome::Refused(reason) | OrderOutcome::Away(reason)) => reason,
            Err(error) => error.to_string(),
        };
        if !state.vanished
            && let Some(txn) =
                cx.view.read(|reader| vanish(reader, id, common::held_by(cx), cx.cx.world().wall())).await??
        {
            state.vanished = true;
            return Ok(Advance::Again(txn));
        }
        if let Some(txn) = cx.view.read(|reader| free_elsewhere(cx, reader, id)).await?? {
            return Ok(Advance::Again(txn));
        }
        Err(StepError::Retry { reason, unknown: true })
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ServerWorkState) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

/// The node that holds the server's claim.
fn holder(reader: &Reader<'_>, id: ServerId) -> Result<Option<String>, StepError> {
    let Some((claim, _)) = reader.get::<Claim>(&id.consumer())? else { return Ok(None) };
    Ok(claim.node(reader)?.map(|node| node.name))
}

/// Frees the server's volumes that are not on its node, but for those that go with it; nothing if there are none.
fn free_elsewhere(cx: &StepCx, reader: &Reader<'_>, id: ServerId) -> Result<Option<Txn>, StepError> {
    let mut txn = Txn::new();
    for (attachment, revision) in common::attached(reader, id)? {
        let volume = reader.get::<Volume>(&attachment.volume)?.map(|(volume, _)| volume);
        let stays = attachment.phase != Phase::Coming && !attachment.goes_with_server;
        if stays && (attachment.loan.is_some() || volume.is_some_and(|volume| volume.pool.is_some())) {
            txn.remove(attachment.key(), revision);
            txn.merge(forget::ended(cx, reader, &attachment)?);
        }
    }
    Ok((txn.operations() > 0).then_some(txn))
}

/// The server disappears for its tenant, and what it holds is the work's; `None` if it has already.
fn vanish(reader: &Reader<'_>, id: ServerId, work: Holder, now: Wall) -> Result<Option<Txn>, StepError> {
    let Some((server, revision)) = reader.get::<Server>(&id)? else { return Ok(None) };
    let mut txn = Txn::new();
    txn.remove(server.key(), revision);
    remember(reader, &server, now, &mut txn);
    refund(&server, &mut txn);
    placement::claim::hand_over(reader, id.consumer(), work, &mut txn)?;
    Ok(Some(txn))
}

struct Return;

#[async_trait]
impl Step<ServerWorkState> for Return {
    fn name(&self) -> &'static str {
        "return claims"
    }

    fn effect(&self) -> Effect {
        Effect::Store
    }

    async fn run(&self, cx: &StepCx, _state: &mut ServerWorkState) -> Result<Advance, StepError> {
        let id = common::subject(cx)?;
        if let Some(txn) = cx.view.read(|reader| let_go(cx, reader, id)).await?? {
            return Ok(Advance::Again(txn));
        }
        if let Some(txn) = cx.view.read(|reader| close_migrations(reader, id, cx.cx.world().wall())).await?? {
            return Ok(Advance::Again(txn));
        }
        cx.view.read(|reader| returned(reader, id, cx.cx.world().wall())).await?
    }

    async fn undo(&self, _cx: &StepCx, _state: &mut ServerWorkState) -> Result<Advance, StepError> {
        Ok(Advance::nothing())
    }
}

/// Frees some of the server's volumes, or removes them if they go with it; nothing if none is left. One that was still coming is
/// its own operation's to free: that finds no server.
fn let_go(cx: &StepCx, reader: &Reader<'_>, id: ServerId) -> Result<Option<Txn>, StepError> {
    let mut txn = Txn::new();
    let is_shelved = reader.get::<Server>(&id)?.is_some_and(|(server, _)| server.state == VmState::Shelved);
    for (attachment, revision) in common::attached(reader, id)? {
        if attachment.phase == Phase::Coming {
            continue;
        }
        if txn.operations() + VOLUME_OPERATIONS > ROOM {
            break;
        }
        txn.remove(attachment.key(), revision);
        let volume = reader.get::<Volume>(&attachment.volume)?.filter(|_| attachment.goes_with_server);
        if attachment.loan.is_some() || is_shelved {
            match volume {
                // Its data is elsewhere: it is deleted there like any other.
                Some((volume, _)) => {
                    let deleted = (VOLUME_DELETE, volume.id.to_string());
                    forget::begin_beside(cx, reader, deleted, &VolumeWork::default(), &mut txn)?;
                }
                None => drop(txn.merge(forget::ended(cx, reader, &attachment)?)),
            }
        } else if let Some((volume, revision)) = volume {
            placement::claim::release(reader, volume.consumer(), &mut txn)?;
            refund_volume(&volume, &mut txn);
            txn.remove(volume.key(), revision);
        }
    }
    Ok((txn.operations() > 0).then_some(txn))
}

/// Ends one of the server's migrations, or removes those that are over; nothing if only such are left that wait for a node.
fn close_migrations(reader: &Reader<'_>, id: ServerId, now: Wall) -> Result<Option<Txn>, StepError> {
    let mut txn = Txn::new();
    if let Some((open, revision)) = Migration::open(reader, id)? {
        Migration { stage: Stage::Confirmed, ..open }.write(reader, (revision, now), &mut txn)?;
        return Ok(Some(txn));
    }
    for (over, revision) in Migration::of(reader, id)?.iter().filter(|(it, _)| it.remains.is_none()).take(ROOM / 2) {
        txn.remove(over.key(), *revision);
    }
    Ok((txn.operations() > 0).then_some(txn))
}

/// The next part of what the server held: its ports and actions as far as one transaction has room for them, and with the last
/// of them all else. The server is there for its owner until then: nobody is told that it has gone while it still holds a
/// network.
fn returned(reader: &Reader<'_>, id: ServerId, now: Wall) -> Result<Advance, StepError> {
    let found = reader.get::<Server>(&id)?;
    let mut rest = Txn::new();
    rest.delete(UserData::key_of(&id));
    // These go when their nodes have answered, if the server has gone by then.
    for (waiting, revision) in Migration::of(reader, id)? {
        if waiting.remains.is_none() {
            return Err(StepError::Retry { reason: "a migration has just ended".to_owned(), unknown: false });
        }
        rest.unchanged(waiting.key(), revision);
    }
    let mut freed = Txn::new();
    let claim = placement::claim::release(reader, id.consumer(), &mut freed)?;
    if !planted::is(Bug::DeleteKeepsTheClaim) {
        rest.merge(freed);
    }
    if let Some((server, revision)) = &found {
        rest.remove(server.key(), *revision);
        remember(reader, server, now, &mut rest);
        refund(server, &mut rest);
    }
    let project = match (&found, claim) {
        (Some((server, _)), _) => Some(server.project.clone()),
        (None, Some(claim)) => Some(claim.project.parse().map_err(StepError::fatal)?),
        (None, None) => None,
    };
    let mut ports = networks::release_ports(reader, id.guest(), ROOM - AROUND_PORTS).map_err(StepError::fatal)?;
    if let Some(project) = project {
        ports.txn.merge(networks::return_ports(&project, ports.removed));
    }
    let mut actions = Txn::new();
    let mut left = reader.range(Action::of(id)).map(|(key, _)| key.clone());
    for key in left.by_ref().take(ROOM) {
        actions.delete(key);
    }
    let is_last = ports.left == 0 && left.next().is_none();
    let parts = ports.txn.operations() + actions.operations();
    if is_last && (parts == 0 || rest.operations() + parts <= ROOM) {
        rest.merge(ports.txn).merge(actions);
        return Ok(Advance::Done(rest));
    }
    if ports.txn.ops.is_empty() {
        return Ok(Advance::Again(actions));
    }
    if let Some((mut server, revision)) = found {
        // It is charged for the cards that it has.
        server.cards.truncate(ports.left);
        server.ports.truncate(ports.left);
        ports.txn.replace(server.key(), revision, server.encode());
    }
    Ok(Advance::Again(ports.txn))
}

struct DeleteConclusion;

#[async_trait]
impl Conclusion<ServerWorkState> for DeleteConclusion {
    async fn failing(&self, _cx: &StepCx, _state: &mut ServerWorkState, _reason: &str) -> Result<Txn, StepError> {
        Ok(Txn::new())
    }

    async fn ended(
        &self,
        _cx: &StepCx,
        _state: &ServerWorkState,
        _outcome: &Outcome,
        _times: &[StepTime],
    ) -> Result<Txn, StepError> {
        // The server's actions went with it.
        Ok(Txn::new())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use networks::{Networks, PortRequest, ServerNeeds, Who, network, port};
    use placement::{ProviderId, TakerId, quota};
    use proto::compute::state::v1 as stored;
    use store::{KeyRange, View};

    use super::*;
    use crate::deleted::DeletedServer;
    use crate::fields::bytes;

    #[test]
    fn server_wider_than_any_transaction_is_returned_in_parts() {
        world_sim::run(async {
            let world = world_sim::world();
            let indexes = [crate::indexes(), placement::indexes(), networks::indexes()].concat();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), indexes).await.unwrap();
            let networks = Networks::new(&world, Arc::clone(&view));
            let who = Who { project: "p".parse().unwrap(), admin: false };
            let new = network::NewNetwork::default();
            let network = networks.decide(&who, |plan| network::create(plan, new.clone())).await.unwrap().id;
            // The released version let a server have any number of ports that its owner had made, and of actions.
            let mut requests = vec![PortRequest::Network { network, fixed_ip: None }; 20];
            for _ in 0..45 {
                let new = port::NewPort::on(network);
                let port = networks.decide(&who, |plan| port::create(plan, new.clone())).await.unwrap();
                requests.push(PortRequest::Port(port.id));
            }
            let everything = async || {
                let keys = view.read(|reader| {
                    let held = reader
                        .range(KeyRange::all())
                        .filter(|(_, entry)| entry.record().is_some() || entry.counter() > 0);
                    held.map(|(key, entry)| (key.to_text().into_owned(), entry.counter())).collect::<BTreeMap<_, _>>()
                });
                keys.await.unwrap()
            };
            let before = everything().await;

            let id = ServerId::random(&world);
            let cards = requests.iter().map(|request| match request {
                PortRequest::Network { network, .. } => {
                    stored::Card { network: bytes(network.as_uuid()), ..stored::Card::default() }
                }
                PortRequest::Port(port) => stored::Card { port: bytes(port.as_uuid()), ..stored::Card::default() },
            });
            let mut server = stored::Server { project: "p".into(), user: "u".into(), ..stored::Server::default() };
            (server.id, server.cards, server.node) = (bytes(id.as_uuid()), cards.collect(), "n1".into());
            server.content = Some(stored::Content::default());
            server.set_state(stored::VmState::Active);
            let server = Server::from_stored(server).unwrap();
            let takes = placement::Takes::from([(ProviderId::random(&world), BTreeMap::new())]);
            let claim = Claim::of_work(id.consumer(), TakerId::random(&world), takes, "p".into(), "u".into());
            let mut txn = Txn::new();
            txn.create(server.key(), server.encode()).create(claim.key(), claim.encode());
            txn.add(quota::used_key("p", "instances"), 1, None);
            txn.merge(view.read(|reader| networks::claim_ports(reader, &who.project, 20)).await.unwrap().unwrap());
            view.store().commit(txn).await.unwrap();
            let needs = ServerNeeds {
                server: id.guest(),
                requests: &requests,
                groups: &[],
                host_name: "",
                node: None,
                zone: "",
            };
            while view.read(|reader| networks::ports_of(reader, id.guest())).await.unwrap().unwrap().len()
                < requests.len()
            {
                networks.decide(&who, |plan| networks::server_ports(plan, &needs, ROOM)).await.unwrap();
            }
            for number in 0..150 {
                let mut txn = Txn::new();
                txn.create(Action::key_for(id, &format!("req-{number}")), Vec::new());
                view.store().commit(txn).await.unwrap();
            }

            for parts in 1.. {
                let (txn, done) = match view.read(|reader| returned(reader, id, world.wall())).await.unwrap().unwrap() {
                    Advance::Done(txn) => (txn, true),
                    Advance::Again(txn) => (txn, false),
                };
                assert!((1..=ROOM).contains(&txn.operations()), "{} operations", txn.operations());
                // The journal makes each of them one that cannot happen twice.
                let mut whole = txn;
                whole.create(store::Key::from(format!("x/{parts}")), Vec::new());
                view.store().commit(whole).await.unwrap();
                let left = view.read(|reader| {
                    let server = reader.get::<Server>(&id).unwrap().map(|(server, _)| server);
                    (server, networks::ports_of(reader, id.guest()).unwrap().len())
                });
                let (server, ports) = left.await.unwrap();
                assert_eq!(server.map_or(0, |server| server.cards.len()), ports, "it is charged for what it has");
                if done {
                    assert!(parts > 3);
                    break;
                }
            }
            let mut after = everything().await;
            assert!(after.remove(&DeletedServer::key_of(&id).to_text().into_owned()).is_some(), "it is remembered");
            after.retain(|key, _| !key.starts_with("x/"));
            assert_eq!(after, before);
        });
    }
}
