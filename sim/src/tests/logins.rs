//! Changes of external users' access, with each fault at each of their commits.
//!
//! One API process makes the change, and another one verifies all tokens after every commit. The cell's sweep has no
//! logins, and these changes need no node, so only identity and a store run here. LDAP and OpenID Connect do not.

mod cases;

use std::sync::Arc;

use anyhow::{Context, ensure};
use async_trait::async_trait;
use store::{CommitError, Revision, Store, Txn};
use tokio::sync::{mpsc, oneshot};

use cases::{Access, Case, Client};

const WRITER: &str = "writer";
const DAY_MICROS: i64 = 86_400_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// The commit is applied, and its sender dies.
    Crash,
    LostRequest,
    LostResponse,
    /// The commit arrives after the other process has ended all access. Its sender then continues.
    Delay,
    /// The sender's clock is wrong by this many days from then on. No guard notices it.
    ClockJump(i64),
}

const FAULTS: [Fault; 6] =
    [Fault::Crash, Fault::LostRequest, Fault::LostResponse, Fault::Delay, Fault::ClockJump(2), Fault::ClockJump(-2)];

#[derive(Clone, Copy, Debug)]
struct Injection {
    commit: u64,
    fault: Fault,
}

enum WriterEvent {
    Commit(Txn, oneshot::Sender<Result<Revision, CommitError>>),
    End(anyhow::Result<()>),
}

/// Passes each commit to the trial, which decides its outcome.
struct InterceptedStore {
    store: Arc<dyn Store>,
    events: mpsc::UnboundedSender<WriterEvent>,
}

#[async_trait]
impl store::double::Double for InterceptedStore {
    fn real(&self) -> &dyn Store {
        &*self.store
    }

    async fn commit(&self, txn: Txn) -> Result<Revision, CommitError> {
        let (reply, outcome) = oneshot::channel();
        drop(self.events.send(WriterEvent::Commit(txn, reply)));
        outcome.await.unwrap_or_else(|_| Err(CommitError::Unknown { reason: "simulated: no response".into() }))
    }
}

struct Trial {
    store: Arc<dyn Store>,
    /// The process without faults.
    other: Client,
    /// The result of the latest change that has begun.
    granted: Access,
    observed: Access,
}

impl Trial {
    /// Returns the number of the writer's commits.
    async fn run(case: Case, injection: Option<Injection>) -> anyhow::Result<u64> {
        let world = world_sim::world();
        let store: Arc<dyn Store> = Arc::new(store::memory::open(&world));
        let other = Client::start(&world, Arc::clone(&store), case).await;
        Box::pin(other.prepare()).await.context("in the preparation")?;
        let observed = other.observe().await?;
        let mut trial = Trial { store, other, granted: case.expect_access(), observed };
        let commits = Box::pin(trial.run_writer(injection)).await?;
        if injection.is_none_or(|it| it.fault != Fault::Delay) {
            Box::pin(trial.check_repeat()).await.context("in the repeat")?;
            Box::pin(trial.end_access()).await?;
        }
        Box::pin(trial.other.check_return()).await.context("after the return")?;
        Ok(commits)
    }

    async fn run_writer(&mut self, injection: Option<Injection>) -> anyhow::Result<u64> {
        let (exec, process, world) = world_sim::process(WRITER);
        let (sender, mut events) = mpsc::unbounded_channel();
        let store = Arc::new(InterceptedStore { store: Arc::clone(&self.store), events: sender.clone() });
        let mut writer = Client::start(&world, store, self.other.case).await;
        writer.tokens = Arc::clone(&self.other.tokens);
        world.spawn("change", async move {
            let outcome = Box::pin(writer.change()).await;
            drop(sender.send(WriterEvent::End(outcome)));
        });
        let mut commits = 0;
        while exec.is_alive(process) {
            let (txn, reply) = match events.recv().await.context("the writer has vanished")? {
                WriterEvent::Commit(txn, reply) => (txn, reply),
                WriterEvent::End(outcome) => {
                    self.check_access().await?;
                    if injection.is_none_or(|it| matches!(it.fault, Fault::LostRequest | Fault::LostResponse)) {
                        outcome.context("the change fails")?;
                        self.other.require(&self.granted).await?;
                    }
                    break;
                }
            };
            let fault = injection.filter(|it| it.commit == commits).map(|it| it.fault);
            commits += 1;
            match fault {
                Some(Fault::Crash) => exec.kill(process),
                Some(Fault::LostRequest) => continue,
                Some(Fault::Delay) => Box::pin(self.end_access()).await?,
                Some(Fault::ClockJump(days)) => exec.skew_wall(WRITER, days * DAY_MICROS),
                Some(Fault::LostResponse) | None => {}
            }
            let outcome = self.store.commit(txn).await;
            self.check_access().await?;
            if fault != Some(Fault::LostResponse) {
                drop(reply.send(outcome));
            }
        }
        ensure!(injection.is_none_or(|it| it.commit < commits), "the fault was not injected");
        Ok(commits)
    }

    /// A person gains no right while it has one beyond the grant. So old and new rights never mix, and none returns.
    async fn check_access(&mut self) -> anyhow::Result<()> {
        let access = self.other.observe().await?;
        for (person, rights) in &access {
            let is_within = |limit: &Access| limit.get(person).is_some_and(|limit| rights.is_subset(limit));
            ensure!(is_within(&self.granted) || is_within(&self.observed), "{person} has {rights:?}");
        }
        self.observed = access;
        Ok(())
    }

    async fn check_repeat(&self) -> anyhow::Result<()> {
        Box::pin(self.other.change()).await?;
        self.other.require(&self.granted).await?;
        let head = self.store.head().await?;
        Box::pin(self.other.change()).await?;
        ensure!(self.store.head().await? == head, "a second repeat writes");
        Ok(())
    }

    async fn end_access(&mut self) -> anyhow::Result<()> {
        Box::pin(self.other.end_access()).await?;
        self.granted.clear();
        self.observed.clear();
        self.check_access().await
    }
}

fn sweep(case: Case, commits_min: u64) {
    let run = |injection: Option<Injection>| {
        world_sim::run(Trial::run(case, injection)).map_err(|error| format!("{injection:?}: {error:#}"))
    };
    let commits = run(None).unwrap();
    let injections = (0..commits).flat_map(|commit| FAULTS.map(|fault| Injection { commit, fault }));
    let failures: Vec<String> = injections.filter_map(|injection| run(Some(injection)).err()).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(commits >= commits_min, "only {commits} commits");
}

#[test]
fn federated_login_survives_faults() {
    sweep(Case::Login, 4);
}

#[test]
fn directory_pass_survives_faults() {
    sweep(Case::DirectoryPass, 4);
}

#[test]
fn provider_removal_survives_faults() {
    sweep(Case::ProviderRemoval, 6);
}

#[test]
fn operator_role_change_survives_faults() {
    sweep(Case::RoleChange, 2);
}
