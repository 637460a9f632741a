//! Takes a cell through the phases of a CA rotation.
//!
//! Each phase is recorded in the store, then applied to this home, then sent to every process until all have confirmed
//! it. The command has no state of its own: after a crash, it repeats the recorded phase.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use daemon::home::Home;
use daemon::process::etcd_users;
use futures_util::{StreamExt, stream};
use members::rotation::{AuthorityKind, Phase, Rotation};
use pki::{KeyHash, Role};
use rpc::{Target, Verdict};
use world::{Mono, World};

const POLL_PAUSE: Duration = Duration::from_millis(200);
/// Between two phases, so that a client which has just read the files of a home can still connect with them.
const PHASE_PAUSE: Duration = Duration::from_secs(1);
/// A wait is reported after this time, and again at this interval if its reasons have changed.
const REPORT_EVERY: Duration = Duration::from_secs(2);
/// The limit for one phase. It exceeds the time for which calls may continue on connections of the old CA.
const PHASE_WAIT_MAX: Duration = Duration::from_secs(20 * 60);
const CALLS_MAX: usize = 16;
/// The most processes that a message names.
const NAMED_MAX: usize = 10;

/// A process that must confirm each phase.
#[derive(Clone, Debug)]
pub(super) struct Participant {
    /// Its endpoint is empty if it is not connected.
    pub(super) target: Target,
    /// The key that it joined with; `None`: its home issues its certificate.
    pub(super) member_key: Option<KeyHash>,
}

impl Participant {
    fn id(&self) -> String {
        format!("{}/{}", self.target.role, self.target.name)
    }

    pub(super) fn is_connected(&self) -> bool {
        !self.target.endpoint.is_empty()
    }

    fn is_named(&self, name: &str) -> bool {
        name.eq_ignore_ascii_case(&self.target.name) || name.eq_ignore_ascii_case(&self.id())
    }
}

/// The recorded rotation, and all known processes.
pub(super) struct Status {
    pub(super) recorded: Option<Rotation>,
    /// Whether the record is from before a restore or a copy of the store.
    pub(super) is_inherited: bool,
    pub(super) participants: Vec<Participant>,
}

/// The calls of a rotation.
pub(super) trait Cell {
    /// Reads the state of the rotation of `kind`.
    async fn status(&self, kind: AuthorityKind) -> Result<Status, rpc::Error>;
    /// Records `next` in place of the step `expected`. Returns the number of revoked join tokens.
    async fn advance(&self, next: &Rotation, expected: u64) -> Result<u64, rpc::Error>;
    /// Sends a phase to a process. The error is the reason why it is not in effect there yet.
    async fn apply(&self, to: &Participant, rotation: &Rotation, key: Option<&str>) -> Result<(), String>;
    /// Takes the next step to bring etcd's members to a phase. The error is the reason why they are not there yet.
    async fn update_etcd(&self, rotation: &Rotation, participants: &[Participant]) -> Result<(), String>;
}

/// A completed rotation.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) rotation: Rotation,
    pub(super) revoked_tokens: u64,
    /// Ignored processes that did not confirm a phase.
    pub(super) skipped: BTreeSet<String>,
}

/// One run of the command.
pub(super) struct Rotator<'a, C> {
    pub(super) world: &'a World,
    pub(super) home: &'a Home,
    pub(super) cell: &'a C,
    pub(super) kind: AuthorityKind,
    pub(super) ignore: &'a [String],
    /// Receives the lines of progress.
    pub(super) report: &'a dyn Fn(&str),
}

/// The time limit and the reports of one wait.
struct Wait {
    deadline: Mono,
    next_report: Mono,
    reported: String,
}

impl<C: Cell> Rotator<'_, C> {
    /// Completes the rotation in progress, or else a new one.
    pub(super) async fn run(&self) -> anyhow::Result<Outcome> {
        let status = self.cell.status(self.kind).await.map_err(|error| anyhow::anyhow!("{}", error.reason))?;
        if let Some(unknown) = self.ignore.iter().find(|name| !status.participants.iter().any(|it| it.is_named(name))) {
            bail!("--ignore {unknown}: the cell has no such process; `mainstay upgrade status` lists all");
        }
        let mut expected = status.recorded.as_ref().map_or(0, |recorded| recorded.step);
        let (rotation, key) = match self.resume(&status)? {
            Some(resumed) => resumed,
            None => self.begin(&status, expected)?,
        };
        let mut outcome = Outcome { rotation, revoked_tokens: 0, skipped: BTreeSet::new() };
        loop {
            let rotation = &outcome.rotation;
            outcome.revoked_tokens += self.record(rotation, expected).await?;
            let key = (rotation.phase == Phase::Trust).then_some(key.as_str());
            self.home.apply_rotation(self.world, rotation, key)?;
            let Some(title) = title(rotation) else {
                // A process that misses this differs only in resuming the last phase after a restore.
                let _pending = self.send_round(rotation, None, &mut BTreeSet::new(), &mut BTreeSet::new()).await;
                return Ok(outcome);
            };
            (self.report)(title);
            self.confirm(rotation, key, &mut outcome.skipped).await?;
            if rotation.phase != Phase::Retire {
                self.world.sleep(PHASE_PAUSE).await;
            }
            expected = rotation.step;
            outcome.rotation = rotation.next(self.world.wall()).context("the rotation has no further phase")?;
        }
    }

    /// The unfinished rotation with its key, if there is one that cannot be replaced or that this home can continue.
    fn resume(&self, status: &Status) -> anyhow::Result<Option<(Rotation, String)>> {
        let recorded = status.recorded.clone().filter(|_| !status.is_inherited);
        let newest = recorded.into_iter().chain(self.home.rotation(self.kind)?).max_by_key(|rotation| rotation.step);
        let Some(rotation) = newest.filter(|rotation| rotation.phase != Phase::Done) else { return Ok(None) };
        let Some(key) = self.home.new_key_of(&rotation)? else {
            // Nothing was issued in the first phase, so another CA can take the place of one whose key is lost.
            ensure!(
                rotation.phase == Phase::Trust,
                "{} is being rotated, and this host has not received the new key: run this on another control host",
                self.kind
            );
            return Ok(None);
        };
        (self.report)(&format!("resuming the unfinished rotation of {}", self.kind));
        Ok(Some((rotation, key)))
    }

    /// A new CA, as the first phase with its key. Nothing is written.
    fn begin(&self, status: &Status, recorded_step: u64) -> anyhow::Result<(Rotation, String)> {
        let needed = status.participants.iter().filter(|it| self.is_concerned(it) && !self.is_ignored(it));
        let down: Vec<String> = needed.filter(|it| !it.is_connected()).map(Participant::id).collect();
        ensure!(
            down.is_empty(),
            "{} was not rotated, because these processes are not connected: {}. Start them, remove them (mainstay node \
             remove), or continue without them (--ignore NAME); an ignored host must join again afterwards",
            self.kind,
            abridged(&down, ", ")
        );
        let old = self.home.load_authority(self.kind)?;
        let (new, cross) = old.create_successor(self.world)?;
        let previous = self.home.rotation(self.kind)?;
        let after = recorded_step.max(previous.as_ref().map_or(0, |previous| previous.step));
        let certificates = [old.certificate_pem, new.certificate_pem, cross];
        Ok((Rotation::begin(self.kind, certificates, previous.as_ref(), (after, self.world.wall())), new.key_pem))
    }

    async fn record(&self, rotation: &Rotation, expected: u64) -> anyhow::Result<u64> {
        let mut wait = self.wait();
        loop {
            match self.cell.advance(rotation, expected).await {
                Ok(revoked_tokens) => return Ok(revoked_tokens),
                Err(error) if error.verdict == Verdict::No => bail!("{}", error.reason),
                Err(error) => self.pause(&mut wait, format!("a coordinator: {}", error.reason)).await?,
            }
        }
    }

    /// Completes when the phase is in effect everywhere.
    async fn confirm(
        &self,
        rotation: &Rotation,
        key: Option<&str>,
        skipped: &mut BTreeSet<String>,
    ) -> anyhow::Result<()> {
        let (mut wait, mut confirmed) = (self.wait(), BTreeSet::new());
        let mut unconfirmed = BTreeSet::new();
        loop {
            let pending = match self.send_round(rotation, key, &mut confirmed, &mut unconfirmed).await? {
                Ok(participants) if self.kind == AuthorityKind::Etcd => {
                    self.cell.update_etcd(rotation, &participants).await
                }
                other => other.map(drop),
            };
            match pending {
                Ok(()) => break,
                Err(reasons) => self.pause(&mut wait, reasons).await?,
            }
        }
        skipped.extend(unconfirmed.difference(&confirmed).cloned());
        Ok(())
    }

    /// Sends the phase once to each process that has not confirmed it. Returns all processes if none is pending, and
    /// otherwise the reasons. Ignored processes are not pending, but are added to `unconfirmed`, and tried only once.
    async fn send_round(
        &self,
        rotation: &Rotation,
        key: Option<&str>,
        confirmed: &mut BTreeSet<String>,
        unconfirmed: &mut BTreeSet<String>,
    ) -> anyhow::Result<Result<Vec<Participant>, String>> {
        let status = match self.cell.status(self.kind).await {
            Ok(status) => status,
            Err(error) => return Ok(Err(format!("a coordinator: {}", error.reason))),
        };
        let is_replaced = status.recorded.is_some_and(|recorded| recorded.new != rotation.new);
        ensure!(!is_replaced, "another command has begun its own rotation of {}: let it finish", self.kind);
        let is_due = |it: &&Participant| !confirmed.contains(&it.id()) && !unconfirmed.contains(&it.id());
        let mut due: Vec<_> = status.participants.iter().filter(|it| self.is_concerned(it)).filter(is_due).collect();
        // Nodes request their certificates from control hosts.
        due.sort_by_key(|it| it.target.role == Role::Agent);
        let calls = stream::iter(due).map(|to| async move { (to, self.send(to, rotation, key).await) });
        let mut pending = BTreeMap::new();
        for (to, result) in calls.buffer_unordered(CALLS_MAX).collect::<Vec<_>>().await {
            match result {
                Ok(()) => drop(confirmed.insert(to.id())),
                Err(_) if self.is_ignored(to) => drop(unconfirmed.insert(to.id())),
                Err(reason) => drop(pending.insert(to.id(), reason)),
            }
        }
        let reasons: Vec<String> = pending.into_iter().map(|(id, reason)| format!("{id}: {reason}")).collect();
        Ok(if reasons.is_empty() { Ok(status.participants) } else { Err(abridged(&reasons, "; ")) })
    }

    async fn send(&self, to: &Participant, rotation: &Rotation, key: Option<&str>) -> Result<(), String> {
        let Target { role, name, endpoint } = &to.target;
        if !to.is_connected() {
            return Err(format!("it is not connected; start it, or repeat this command with --ignore {}", to.id()));
        }
        if *role == Role::Agent && self.is_local(to) {
            // An agent may have no access to the unlock key.
            self.home.issued(self.world, *role, name, Duration::ZERO).map_err(|error| format!("{error:#}"))?;
        }
        let key = key.filter(|_| self.receives_key(to));
        self.cell.apply(to, rotation, key).await?;
        if key.is_some() {
            let proof = if to.member_key.is_some() { "its member key" } else { "its certificate only" };
            (self.report)(&format!("  {} at {endpoint} has received the new key, identified by {proof}", to.id()));
        }
        Ok(())
    }

    /// Whether the process runs from this home.
    fn is_local(&self, process: &Participant) -> bool {
        let Target { role, name, .. } = &process.target;
        match process.member_key {
            Some(_) => self.home.is_member(*role, name),
            None => self.home.path(format!("pki/{role}-{name}.crt")).exists(),
        }
    }

    /// Whether the process uses this CA, and does not simply load it from this home at its next start.
    fn is_concerned(&self, process: &Participant) -> bool {
        let uses_it = self.kind == AuthorityKind::Cell || etcd_users::is_used_by(process.target.role);
        uses_it && (process.is_connected() || !self.is_local(process))
    }

    fn is_ignored(&self, process: &Participant) -> bool {
        self.ignore.iter().any(|name| process.is_named(name))
    }

    /// The old CA may be stolen, so a certificate proves little. The new key is sent to members that are control hosts,
    /// and to the home that created the cell, which is no member, unless that is this one.
    fn receives_key(&self, process: &Participant) -> bool {
        let is_control_host = match process.member_key {
            Some(_) => process.target.role == Role::Control,
            None => process.target.role != Role::Agent && self.home.cell.joined.is_some(),
        };
        is_control_host && !self.is_local(process)
    }

    fn wait(&self) -> Wait {
        let now = self.world.now();
        Wait { deadline: now + PHASE_WAIT_MAX, next_report: now + REPORT_EVERY, reported: String::new() }
    }

    async fn pause(&self, wait: &mut Wait, reasons: String) -> anyhow::Result<()> {
        let now = self.world.now();
        ensure!(
            now < wait.deadline,
            "the rotation is unfinished, and the cell works meanwhile. It waits for {reasons}. To resume it: {}",
            self.kind.command()
        );
        if now >= wait.next_report && reasons != wait.reported {
            (self.report)(&format!("  waiting for {reasons}"));
            (wait.next_report, wait.reported) = (now + REPORT_EVERY, reasons);
        }
        self.world.sleep(POLL_PAUSE).await;
        Ok(())
    }
}

/// The line that announces a phase; `None` for the last, which needs no confirmation.
fn title(rotation: &Rotation) -> Option<&'static str> {
    match (rotation.phase, rotation.kind) {
        (Phase::Trust, _) => Some("phase 1 of 3: trusting the new CA"),
        (Phase::Issue, _) => Some("phase 2 of 3: replacing certificates"),
        (Phase::Retire, AuthorityKind::Cell) => Some("phase 3 of 3: retiring the old CA and closing its connections"),
        (Phase::Retire, AuthorityKind::Etcd) => Some("phase 3 of 3: retiring the old CA and restarting etcd's members"),
        (Phase::Done, _) => None,
    }
}

fn abridged(items: &[String], separator: &str) -> String {
    let named = items[..items.len().min(NAMED_MAX)].join(separator);
    if items.len() > NAMED_MAX { format!("{named}{separator}and {} more", items.len() - NAMED_MAX) } else { named }
}
