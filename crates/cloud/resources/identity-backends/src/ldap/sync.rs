//! One pass: reads the records and a server, decides how much of the difference to believe, and commits that.

use std::collections::BTreeMap;
use std::time::Duration;

use identity::directory::plan::{Change, Planner, RetainedEntries};
use identity::directory::{Baseline, LdapSettings, Mirror, Snapshot};
use identity::record::DirectoryState;
use world::origin::{self, Origin};
use world::{Mono, blocking};

use super::absence::Absences;
use super::directories::Directories;
use super::enabling;
use super::error::{LdapError, ServerError};
use super::groups::Listing;
use super::lookup::Lookup;
use super::person::AccountState;
use super::report::{SyncMode, SyncReport};
use super::session::Session;

/// The time for a server's lists, if another server could still finish within five minutes; and for the last server.
const READ_SPAN: Duration = Duration::from_secs(120);
const LAST_READ_SPAN: Duration = Duration::from_secs(900);
/// The time for the searches for missing entries.
const INVESTIGATION_SPAN: Duration = Duration::from_secs(45);
/// The time that replication has, before the revocations of a server that may lag are believed.
const LAG_SPAN: Duration = Duration::from_secs(90);
/// The audit log names every revocation, but only this many of a pass's other changes: an import would flood it.
const AUDITED_CHANGES_MAX: usize = 1000;

/// Whether `snapshot` may predate the changes that were copied from another server.
pub(super) fn may_lag(mirror: &Mirror, settings: &LdapSettings, snapshot: &Snapshot) -> bool {
    let is_other =
        |server: &String| *server != snapshot.server && settings.servers.iter().any(|url| url.to_string() == *server);
    // A deletion leaves no time behind, so an equal time proves nothing.
    mirror.state.as_ref().is_some_and(|it| snapshot.modified <= it.modified && it.server.as_ref().is_none_or(is_other))
}

/// The result of reading one server.
struct Reading {
    snapshot: Snapshot,
    retained: RetainedEntries,
    report: SyncReport,
}

pub(super) struct Pass<'a> {
    pub(super) directories: &'a Directories,
    pub(super) mirror: Mirror,
    pub(super) lagging_since: &'a mut BTreeMap<String, Mono>,
    pub(super) mode: SyncMode,
}

impl Pass<'_> {
    pub(super) async fn run(mut self) -> Result<SyncReport, LdapError> {
        let settings = self.directories.load_settings(&self.mirror)?;
        // Before the directory, so that a user that a login adds meanwhile does not seem to have left.
        let baseline = blocking::call(|| self.mirror.read_baseline())?;
        let mut failover = self.directories.begin_failover(&settings);
        let reading = failover.run(READ_SPAN, |session| self.read(session, &baseline)).await?;
        let Reading { snapshot, retained, mut report } = reading;
        report.problems.extend(failover.failures.iter().map(|failure| format!("a server is skipped: {failure}")));
        let domain = &self.mirror.domain.id;
        let planner = Planner { domain, baseline: &baseline, snapshot: &snapshot, retained: Some(&retained) };
        let mut changes = blocking::call(|| planner.plan());
        let planned = changes.len();
        let state = self.defer_stale_changes(&settings, &baseline, &snapshot, &mut changes);
        if changes.len() < planned {
            report.problems.push(format!(
                "{} changes are deferred, because {} may lag behind the server that was read before. Check the \
                 replication, or {}",
                planned - changes.len(),
                snapshot.server,
                self.suggest_force()
            ));
        }
        let records = report.users + report.groups + report.memberships;
        if records as u64 > self.mirror.records_max {
            changes.retain(|change| !change.is_first_import(&baseline) && !matches!(change, Change::AddMember(_)));
            report.problems.push(format!(
                "its {records} users, groups and memberships exceed the limit of {}, so none are added. Select fewer \
                 with user_filter and group_filter, or raise limits.domain_mib",
                self.mirror.records_max
            ));
        }
        self.commit(&changes, &state, &report).await?;
        Ok(SyncReport { counts: self.mirror.counts, ..report })
    }

    fn suggest_force(&self) -> String {
        format!("confirm with `mainstay ldap sync {} --force`", self.mirror.domain.name)
    }

    async fn read(&self, mut session: Session<'_>, baseline: &Baseline) -> Result<Reading, ServerError> {
        let settings = session.settings;
        if settings.servers.last().is_some_and(|last| last.to_string() == session.server) {
            session.renew(LAST_READ_SPAN);
        }
        let mut report = SyncReport { server: session.server.clone(), ..SyncReport::default() };
        let mut listing = Listing::new(&self.mirror.domain.id, settings, session.world.time());
        session.stream(session.select_users(), |page| page.iter().for_each(|entry| listing.add_user(entry))).await?;
        for entry in session.list_if_present(session.select_members()).await? {
            listing.add_group(entry);
        }
        session.renew(INVESTIGATION_SPAN);
        let mut lookup = Lookup { session, domain: &self.mirror.domain };
        let mut absences = Absences::default();
        // Such a failure must not hold back the revocations that the lists state.
        if let Err(error) = absences.investigate(&mut lookup, baseline, &mut listing).await {
            report.problems.push(format!("the search for missing entries on {} has failed: {error}", report.server));
        }
        lookup.session.renew(READ_SPAN);
        report.problems.extend(enabling::check_all(&mut lookup.session, listing.people.values_mut()).await?);
        if absences.omitted > 0 {
            let count = absences.omitted;
            report
                .problems
                .push(format!("the lists of {} omit {count} entries. Check its limits and indexes", report.server));
        }
        let unreadable = listing.people.values().filter(|person| person.state == AccountState::Unreadable).count();
        if let Some(attribute) = settings.enabled.attribute.as_ref().filter(|_| unreadable > 0) {
            report.problems.push(format!(
                "{unreadable} users show no attribute {attribute}, so they retain access if they are disabled. Let \
                 the bind account read it"
            ));
        }
        blocking::call(|| self.conclude(listing, &absences, baseline, report))
    }

    fn conclude(
        &self,
        mut listing: Listing<'_>,
        absences: &Absences,
        baseline: &Baseline,
        mut report: SyncReport,
    ) -> Result<Reading, ServerError> {
        report.skipped = std::mem::take(&mut listing.skipped);
        let snapshot = listing.into_snapshot(report.server.clone())?;
        report.users = snapshot.users.len();
        report.groups = snapshot.groups.len();
        report.memberships = snapshot.groups.values().map(|group| group.members.len()).sum();
        let retained = match self.mode {
            SyncMode::Guarded => absences.select_retained(baseline, &snapshot),
            SyncMode::Forced => RetainedEntries::default(),
        };
        if !retained.users.is_empty() || !retained.groups.is_empty() {
            report.problems.push(format!(
                "{} users and the members of {} groups have vanished at once, and retain their access. Check the \
                 bind account's permissions and the filters, or {}",
                retained.users.len(),
                retained.groups.len(),
                self.suggest_force()
            ));
        } else if report.users == 0 {
            report
                .problems
                .push("it has no users. Check the base, the filter and the bind account's permissions".to_owned());
        }
        Ok(Reading { snapshot, retained, report })
    }

    /// Removes the changes with which a lagging server could undo newer ones. Returns the state to store.
    fn defer_stale_changes(
        &mut self,
        settings: &LdapSettings,
        baseline: &Baseline,
        snapshot: &Snapshot,
        changes: &mut Vec<Change>,
    ) -> DirectoryState {
        let world = &self.directories.world;
        let previous = self.mirror.state.as_ref().filter(|_| self.mode == SyncMode::Guarded);
        let current = DirectoryState {
            domain: self.mirror.domain.id.clone(),
            pass: u64::from_le_bytes(world.random()),
            server: Some(snapshot.server.clone()),
            modified: previous.map_or(0, |state| state.modified).max(snapshot.modified),
        };
        // The time counts from the first difference, which another process may have caused only just now.
        let Some(previous) = previous.filter(|_| !changes.is_empty() && may_lag(&self.mirror, settings, snapshot))
        else {
            self.lagging_since.clear();
            return current;
        };
        let since = *self.lagging_since.entry(snapshot.server.clone()).or_insert(world.now());
        let has_settled = world.now().since(since) >= LAG_SPAN;
        // In a lasting disagreement, the first server is right.
        if has_settled && settings.servers.first().is_some_and(|first| first.to_string() == snapshot.server) {
            return current;
        }
        changes.retain(|change| change.is_first_import(baseline) || (has_settled && change.is_revocation()));
        DirectoryState {
            server: previous.server.clone().filter(|_| !changes.iter().any(Change::is_revocation)),
            ..current
        }
    }

    async fn commit(
        &mut self,
        changes: &[Change],
        state: &DirectoryState,
        report: &SyncReport,
    ) -> Result<(), LdapError> {
        let revocations = changes.partition_point(Change::is_revocation);
        let (audited, rest) = changes.split_at(changes.len().min(revocations + AUDITED_CHANGES_MAX));
        let reason = format!("{} changes in {}", changes.len(), report.server);
        let logged = Origin::background("synchronize LDAP directory", reason);
        // Background work is logged if it names a subject.
        let _first_stays = logged.subject.set(state.domain.to_string());
        origin::scope(logged, self.mirror.apply(audited, Some(state))).await?;
        Ok(self.mirror.apply(rest, Some(state)).await?)
    }
}
