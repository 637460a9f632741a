//! The clients: tenants that retry at once and give up on slow responses, and the flood.

use std::sync::Arc;
use std::time::Duration;

use api_admission::{Class, Flow, RetryState, Usage};
use parking_lot::Mutex;
use servers::{AcceptError, NewServer, NicRequest};
use world::Mono;

use super::Protection;
use super::mix::{Flood, Mix};
use crate::cell::{Answer, Cell, Control, member_of};
use crate::churn::requests::plain_server;
use crate::churn::{Acceptance, Counts, Oracle, client};
use crate::rng::Rng;

/// The interval between two requests of a flooding client.
const FLOOD_PERIOD: Duration = Duration::from_secs(1);
/// A tenant's pause before a retry, regardless of `Retry-After`.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The state that all clients share.
pub(super) struct Clients {
    pub(super) cell: Arc<Cell>,
    pub(super) mix: Mix,
    pub(super) protection: Protection,
    pub(super) oracle: Mutex<Oracle>,
    pub(super) counts: Mutex<Counts>,
    pub(super) tasks: Mutex<Vec<Task>>,
    /// Whether the tenants have stopped.
    pub(super) stopped: Mutex<bool>,
}

/// A tenant's effort to get one server.
pub(super) struct Task {
    pub(super) begun: Mono,
    /// The requests that it has sent.
    pub(super) attempts: u32,
    /// The server, if a response has named it in time.
    pub(super) server: Option<String>,
}

/// How a create ended for its client.
enum Outcome {
    Accepted(String),
    /// With the time of `Retry-After`.
    Refused(Duration),
    /// No API process was available.
    Down,
    /// It timed out, or its outcome is unknown.
    Unknown,
    /// An error that no overload explains.
    Wrong(String),
}

impl Clients {
    /// Begins tasks at a steady rate, however many are unfinished.
    pub(super) async fn run_tenants(self: Arc<Self>) {
        let (world, interval) = (self.cell.outside.clone(), self.mix.interval());
        let mut rng = Rng::new(self.cell.exec.seed(), "overload tenants");
        while !*self.stopped.lock() {
            let number = {
                let mut tasks = self.tasks.lock();
                tasks.push(Task { begun: world.now(), attempts: 0, server: None });
                tasks.len() - 1
            };
            world.spawn("tenant", Arc::clone(&self).run_task(number));
            world.sleep(interval.mul_f64(0.75 + rng.below(500) as f64 / 1000.0)).await;
        }
    }

    /// An outage uses up no attempts, so all waiting tasks return at once after it.
    async fn run_task(self: Arc<Self>, number: usize) {
        let project = self.mix.tenant(number);
        for attempt in 1..=self.mix.attempts {
            self.tasks.lock()[number].attempts = attempt;
            let name = format!("task{number}-{attempt}");
            // A new connection each time, so the cell cannot tell a retry from a first request.
            let outcome = loop {
                match self.create(&project, &name, RetryState::default()).await {
                    Outcome::Down => {}
                    ended @ (Outcome::Accepted(_) | Outcome::Refused(_) | Outcome::Unknown | Outcome::Wrong(_)) => {
                        break ended;
                    }
                }
            };
            if let Outcome::Accepted(id) = outcome {
                self.tasks.lock()[number].server = Some(id);
                return;
            }
            self.cell.outside.sleep(RETRY_PAUSE).await;
            if *self.stopped.lock() {
                return;
            }
        }
    }

    /// Runs one client of the flood until `end`.
    pub(super) async fn run_flood(self: Arc<Self>, flood: Flood, number: usize, end: Mono) {
        let (world, project) = (self.cell.outside.clone(), flood.project(number));
        let (mut connection, mut sent) = (RetryState::default(), 0);
        let mut due = world.now() + FLOOD_PERIOD.mul_f64(number as f64 / flood.clients as f64);
        while due < end {
            world.sleep_until(due).await;
            sent += 1;
            let mut pause = Duration::ZERO;
            match self.create(&project, &format!("flood{number}-{sent}"), connection.clone()).await {
                Outcome::Refused(retry_after) if flood.obeys_retry_after => pause = retry_after,
                Outcome::Unknown | Outcome::Down => connection = RetryState::default(),
                Outcome::Accepted(_) | Outcome::Refused(_) | Outcome::Wrong(_) => {}
            }
            due = (due + FLOOD_PERIOD).max(world.now() + pause);
        }
    }

    /// Sends one create, and records its outcome.
    async fn create(&self, project: &str, name: &str, connection: RetryState) -> Outcome {
        self.oracle.lock().creating(name);
        let request = Request {
            project: project.to_owned(),
            server: NewServer { nics: NicRequest::Nothing, ..plain_server(name) },
            connection,
            protection: self.protection,
        };
        let (patience, origin) = (self.mix.patience, self.cell.store.audit_trail().origin_of(member_of(project)));
        let answer = self.cell.ask(move |control| {
            Box::pin(async move {
                // The client closes its connection when it gives up, and the API then drops the request.
                let served = world::origin::scope(origin, Box::pin(request.serve(&control)));
                control.ring.world().timeout(patience, served).await.unwrap_or(Outcome::Unknown)
            })
        });
        let outcome = match answer.await {
            Answer::Received(outcome) => outcome,
            Answer::Down => Outcome::Down,
            Answer::Broken => Outcome::Unknown,
        };
        let (mut oracle, mut counts) = (self.oracle.lock(), self.counts.lock());
        match &outcome {
            Outcome::Accepted(id) => {
                counts.accepted += 1;
                oracle.created(name, Acceptance::Yes, Some(id.clone()));
            }
            Outcome::Refused(_) | Outcome::Down => {
                counts.refused += u64::from(matches!(outcome, Outcome::Refused(_)));
                oracle.created(name, Acceptance::No, None);
            }
            Outcome::Unknown => counts.unknown += 1,
            Outcome::Wrong(error) => oracle.complaints.push(format!("{name} was refused without reason: {error}")),
        }
        outcome
    }
}

/// A create, as an API process receives it.
struct Request {
    project: String,
    server: NewServer,
    connection: RetryState,
    protection: Protection,
}

impl Request {
    async fn serve(self, control: &Control) -> Outcome {
        let flow = Flow::Project(self.project.clone());
        let ticket = match self.protection {
            Protection::Off => None,
            Protection::On => match control.admission.admit(&flow, Class::Create, Some(&self.connection)).await {
                Ok(ticket) => Some(ticket),
                Err(refusal) => return Outcome::Refused(refusal.retry_after),
            },
        };
        let cx = client::cx(control, &format!("req-{}", self.server.name));
        let created = control.servers.create(&cx, &member_of(&self.project), &self.server).await;
        if let Some(ticket) = ticket {
            ticket.finish(Usage { succeeded: created.is_ok(), ..Usage::default() });
        }
        match created {
            Ok(servers) => servers.first().map_or(Outcome::Unknown, |server| Outcome::Accepted(server.id.to_string())),
            Err(AcceptError::Busy(_) | AcceptError::Network(networks::NetError::Busy(_))) => Outcome::Unknown,
            Err(AcceptError::Backlog(refusal)) => Outcome::Refused(refusal.retry_after),
            Err(error) => Outcome::Wrong(error.to_string()),
        }
    }
}
