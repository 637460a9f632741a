//! The scenario `lost-log`: a machine's disk comes back without its agent's log, or with an older copy of it, while the
//! guests keep running.
//!
//! Absence is never a command: guests that the log does not know are retained and shown, and log entries for deleted
//! guests bring none back. So a loss must change nothing on any node or in any server's record, however often the agent
//! and the control process restart, and every guest must be reported by its node. Then all are deleted, including those
//! that the log does not know, and none may be left.
//!
//! Not checked yet: that taps stay. An agent configures a network with the ports of the guests that it knows, so after
//! a loss the taps of other guests are removed, and those of deleted guests may come back.
//!
//! It is separate from the churn because a lost log also loses the agent's record of commands: late duplicates would be
//! executed again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use driver::{GuestId, ObservedState};
use parking_lot::Mutex;
use servers::{AcceptError, Server, ServerAction};
use store::{KeyRange, Record};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::cell::{Answer, Cell, Daemon, caller};
use crate::churn::requests::plain_server;
use crate::churn::{self, Acceptance, Counts, Oracle, client};
use crate::rng::Rng;

/// Servers that are created before, and after, the copy of the log is taken.
const SERVERS_BEFORE: usize = 6;
const SERVERS_SINCE: usize = 4;
/// The maximum number of process restarts after the loss.
const STARTS_MAX: usize = 4;
/// How long a process stays down.
const DOWNTIME: Duration = Duration::from_millis(300);
/// All operations must end within this time.
const ENDS_WITHIN: Duration = Duration::from_secs(1800);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a cell is left idle, to check that it does nothing.
const IDLE: Duration = Duration::from_secs(3600);

type Guests = BTreeMap<String, BTreeMap<GuestId, ObservedState>>;

struct Scene {
    cell: Arc<Cell>,
    oracle: Mutex<Oracle>,
    rng: Mutex<Rng>,
    accepted: Mutex<u64>,
}

/// Runs the scenario to its end, and returns the violations.
pub async fn run(cell: Arc<Cell>, mut exited: UnboundedReceiver<Daemon>) -> (Vec<String>, Counts) {
    let supervisor = Arc::clone(&cell);
    cell.outside.spawn("supervisor", async move {
        while let Some(daemon) = exited.recv().await {
            supervisor.kill(daemon);
            supervisor.outside.sleep(DOWNTIME).await;
            supervisor.start(daemon);
        }
    });
    let scene = Scene {
        rng: Mutex::new(Rng::new(cell.exec.seed(), "lost log")),
        cell,
        oracle: Mutex::default(),
        accepted: Mutex::default(),
    };
    let complaints = match scene.play().await {
        Ok(()) => Vec::new(),
        Err(complaints) => complaints,
    };
    let commits = scene.cell.store.revision().as_u64();
    let busy = (scene.cell.exec.now() / 1_000_000_000).saturating_sub(2 * IDLE.as_secs());
    let counts = Counts { accepted: *scene.accepted.lock(), commits, healed_at: Some(busy), ..Counts::default() };
    (complaints, counts)
}

impl Scene {
    async fn play(&self) -> Result<(), Vec<String>> {
        let cell = &self.cell;
        cell.daemons().into_iter().for_each(|daemon| cell.start(daemon));
        self.wait_until_settled().await?;
        self.create_some("before", SERVERS_BEFORE).await;
        self.wait_until_settled().await?;
        self.change_some().await;
        self.wait_until_settled().await?;

        let number = self.rng.lock().index(cell.size.agents);
        let older = self.rng.lock().chance(1, 2).then(|| cell.disk(number).copy());
        self.create_some("since", SERVERS_SINCE).await;
        self.change_some().await;
        self.wait_until_settled().await?;

        let daemon = Daemon::Agent(number);
        cell.kill(daemon);
        let description = if older.is_some() { "an older copy of the log is there" } else { "the log is lost" };
        cell.exec.note(&daemon.to_string(), "fault", description);
        cell.disk(number).replace(older.unwrap_or_default());
        let (guests, records) = (self.guests(), self.records());
        cell.outside.sleep(DOWNTIME).await;
        cell.start(daemon);
        let starts = self.rng.lock().index(STARTS_MAX);
        for _ in 0..starts {
            self.wait_until_settled().await?;
            let daemon = *self.rng.lock().pick(&cell.daemons());
            cell.kill(daemon);
            cell.outside.sleep(DOWNTIME).await;
            cell.start(daemon);
        }
        self.wait_until_settled().await?;
        cell.outside.sleep(IDLE).await;
        self.same(&guests, &records)?;
        let known = self.oracle.lock().known(true);
        for (name, id) in known {
            self.delete(&name, id).await;
        }
        self.wait_until_settled().await?;
        cell.outside.sleep(IDLE).await;
        let records = self.records().into_iter().map(|(key, _)| format!("{key} is left"));
        let left = self.guests().into_iter().filter(|(_, guests)| !guests.is_empty());
        let left: Vec<String> =
            left.map(|(node, guests)| format!("{node} still has {guests:?}")).chain(records).collect();
        if left.is_empty() { Ok(()) } else { Err(left) }
    }

    fn guests(&self) -> Guests {
        self.cell.nodes().into_iter().map(|node| (node.clone(), self.cell.machine.guests(&node))).collect()
    }

    /// The records of all servers, with the revisions that wrote them.
    fn records(&self) -> Vec<(String, u64)> {
        let page = self.cell.store.durable().range(&KeyRange::prefix(Server::TABLE.as_bytes()), usize::MAX);
        page.entries.iter().map(|(key, entry)| (key.to_string(), entry.modified.as_u64())).collect()
    }

    /// Checks that nothing has changed, and that each node reports its guests.
    fn same(&self, before: &Guests, records: &[(String, u64)]) -> Result<(), Vec<String>> {
        let mut complaints = Vec::new();
        let running = self.cell.running_nodes();
        for (node, now) in self.guests() {
            let before = before.get(&node).cloned().unwrap_or_default();
            if now != before {
                complaints.push(format!("{node} had {before:?}, its agent's log was lost, and it has {now:?}"));
            }
            let reported: BTreeSet<GuestId> = running
                .get(&node)
                .map(|node| node.reports().into_iter().map(|note| note.guest).collect())
                .unwrap_or_default();
            let hidden = before.keys().filter(|guest| !reported.contains(guest));
            complaints.extend(hidden.map(|guest| format!("{node} does not report its guest {guest}")));
        }
        let written = self.records().into_iter().filter(|record| !records.contains(record));
        complaints.extend(written.map(|(key, _)| format!("an agent's log was lost, and {key} was written")));
        if complaints.is_empty() { Ok(()) } else { Err(complaints) }
    }

    async fn wait_until_settled(&self) -> Result<(), Vec<String>> {
        let start = self.cell.outside.now();
        loop {
            let left = churn::pending(&self.cell);
            if left.is_empty() {
                return Ok(());
            }
            if self.cell.outside.now().since(start) > ENDS_WITHIN {
                return Err(vec![format!("after {ENDS_WITHIN:?} this is still pending: {}", left.join("; "))]);
            }
            self.cell.outside.sleep(POLL_INTERVAL).await;
        }
    }

    async fn create_some(&self, when: &str, count: usize) {
        for number in 0..count {
            let name = format!("{when}-{number}");
            self.oracle.lock().creating(&name);
            let (new, request) = (plain_server(&name), self.request());
            let answer = self
                .cell
                .ask(move |control| {
                    Box::pin(
                        async move { control.servers.create(&client::cx(&control, &request), &caller(), &new).await },
                    )
                })
                .await;
            let id = match &answer {
                Answer::Received(Ok(servers)) => servers.first().map(|server| server.id.to_string()),
                Answer::Received(Err(_)) | Answer::Down | Answer::Broken => None,
            };
            let asked = self.record_answer("create", &name, answer);
            self.oracle.lock().created(&name, asked, id);
        }
    }

    /// Stops, pauses, starts or deletes some of the existing servers.
    async fn change_some(&self) {
        let known = self.oracle.lock().known(true);
        for (name, id) in known {
            let request = self.request();
            let draw = self.rng.lock().below(8);
            let ask = match draw {
                0 => {
                    self.delete(&name, id).await;
                    continue;
                }
                1 => ServerAction::Stop,
                2 => ServerAction::Pause,
                3 => ServerAction::Start,
                4 => ServerAction::Reboot { hard: true },
                _ => continue,
            };
            let action = ask.name();
            let answer = self
                .cell
                .ask(move |control| {
                    Box::pin(async move {
                        control.servers.request_action(&client::cx(&control, &request), &caller(), &id, &ask).await
                    })
                })
                .await;
            self.record_answer(action, &name, answer);
        }
    }

    async fn delete(&self, name: &str, id: String) {
        self.oracle.lock().deleting(name, Acceptance::Maybe);
        let request = self.request();
        let answer = self
            .cell
            .ask(move |control| {
                Box::pin(async move { control.servers.delete(&client::cx(&control, &request), &caller(), &id).await })
            })
            .await;
        let asked = self.record_answer("delete", name, answer);
        self.oracle.lock().deleting(name, asked);
    }

    fn request(&self) -> String {
        client::request_id(&mut self.rng.lock())
    }

    fn record_answer<T>(&self, action: &str, name: &str, answer: Answer<Result<T, AcceptError>>) -> Acceptance {
        let (asked, outcome) = match answer {
            Answer::Down => (Acceptance::No, "down".to_owned()),
            Answer::Broken => (Acceptance::Maybe, "broken".to_owned()),
            Answer::Received(Ok(_)) => (Acceptance::Yes, "accepted".to_owned()),
            Answer::Received(Err(error @ AcceptError::Busy(_))) => (Acceptance::Maybe, error.to_string()),
            Answer::Received(Err(error)) => (Acceptance::No, error.to_string()),
        };
        *self.accepted.lock() += u64::from(asked == Acceptance::Yes);
        self.cell.exec.note("client", action, &format!("{name}: {outcome}"));
        asked
    }
}
