//! Requests the health reports of the listed processes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use names::Listing;
use pki::{Identity, Role};
use proto::health::v1 as health;
use proto::health::v1::health_service_client::HealthServiceClient;
use proto::operator::v1 as wire;
use telemetry::Cx;
use telemetry::problems::Problem;

use crate::context::{ANSWER_WAIT_MAX, Context, Detail};
use crate::reports::{Answer, ClockOffset, Report, SURVEYED_AGENTS_MAX, bounded};

/// A survey asks all its processes at once, so those that hang delay it by one timeout in total.
const CONCURRENT_CHECKS_MAX: usize = SURVEYED_AGENTS_MAX + 50;
/// Processes that were not asked within this time are judged by their liveness status.
const ASK_WAIT_MAX: Duration = Duration::from_secs(4);

/// A listed process.
pub(super) struct Process {
    pub(super) listing: Arc<Listing>,
    /// `None`: it was not asked.
    pub(super) answer: Option<Answer>,
}

/// All listed processes, with their answers.
pub(super) async fn ask(context: &Context, detail: Detail) -> Vec<Process> {
    let (world, retained) = (context.ring.world(), &context.status.answers);
    let mut listed = context.directory.all();
    let is_alive = |listing: &Listing| listing.status == names::Status::Alive;
    listed.sort_by_key(|listing| (listing.identity.role == Role::Agent, !is_alive(listing)));
    let due: Option<BTreeSet<String>> = (detail == Detail::Bounded).then(|| {
        let agents = listed.iter().filter(|listing| listing.identity.role == Role::Agent && is_alive(listing));
        let due = retained.due(&agents.cloned().collect::<Vec<_>>());
        due.iter().map(|agent| agent.identity.name.clone()).collect()
    });
    let (due, until) = (due.as_ref(), world.now() + ASK_WAIT_MAX);
    let checks = listed.into_iter().map(|listing| async move {
        let is_agent = listing.identity.role == Role::Agent;
        let answer = if is_agent && due.is_some_and(|due| !due.contains(&listing.identity.name)) {
            retained.get(&listing)
        } else if world.now() < until {
            let answer = check(context, &listing).await;
            if let Some(answer) = answer.as_ref().filter(|_| is_agent) {
                retained.insert(&listing, world.now(), answer.clone());
            }
            answer
        } else {
            None
        };
        Process { listing, answer }
    });
    stream::iter(checks.collect::<Vec<_>>()).buffer_unordered(CONCURRENT_CHECKS_MAX).collect().await
}

async fn check(context: &Context, listing: &Listing) -> Option<Answer> {
    let (world, role) = (context.ring.world(), listing.identity.role);
    let (sent, begun) = (world.wall(), world.now());
    if listing.identity == context.own {
        let report = Report::new(role, context.health.answer(), (sent, sent));
        return Some(Ok(Report { clock: Some(ClockOffset::default()), ..report }));
    }
    let target = listing.target().filter(|_| !listing.status.is_final())?;
    let cx = Cx::root(&context.ring, None, begun + ANSWER_WAIT_MAX);
    let mut client = HealthServiceClient::new(context.peers.channel(&target, &cx));
    Some(match client.check(health::CheckRequest {}).await {
        Ok(response) => Ok(Report::new(role, response.into_inner(), (sent, sent + world.now().since(begun)))),
        Err(status) => Err(bounded(&rpc::Error::from(status).reason)),
    })
}

impl Process {
    /// `ROLE/NAME`.
    pub(super) fn identity(&self) -> String {
        self.listing.identity.to_string()
    }

    pub(super) fn report(&self) -> Option<&Report> {
        self.answer.as_ref()?.as_ref().ok()
    }

    /// The problems that it reports itself.
    pub(super) fn problems(&self) -> Vec<Problem> {
        let (identity, reported) = (self.identity(), self.report().into_iter().flat_map(|report| &report.problems));
        reported.map(|(kind, text)| Problem::new(*kind, &identity, format!("{identity}: {text}"))).collect()
    }

    /// Its row in the status of the process `own`.
    pub(super) fn to_wire(&self, own: &Identity) -> wire::Process {
        let listing = &self.listing;
        let known = wire::Process {
            identity: self.identity(),
            roles: listing.roles.iter().map(Role::to_string).collect(),
            endpoint: match listing.identity == *own {
                true => String::new(),
                false => listing.endpoints.get(Listing::RPC).cloned().unwrap_or_default(),
            },
            release: listing.release.clone(),
            status: listing.status.name().to_owned(),
            evidence: listing.status.evidence(),
            since_us: listing.status.since().map_or(0, |since| since.as_micros()),
            config: listing.config,
            zone: listing.zone.clone(),
            machine: listing.machine.clone(),
            load: listing.load,
            ..wire::Process::default()
        };
        match &self.answer {
            Some(Ok(Report { response, problems, .. })) => wire::Process {
                up: true,
                serving: response.status() == health::ServingStatus::Serving,
                roles: response.roles.clone(),
                release: response.release.clone(),
                uptime_us: response.uptime_us,
                views_loaded: response.views_loaded,
                revision: response.revision,
                view_entries: response.view_entries,
                // A node takes no backups, and must not hide that the cell has none.
                last_backup_us: if listing.identity.role == Role::Agent { 0 } else { response.last_backup_us },
                metrics: response.metrics.clone(),
                troubles: problems.iter().map(|(_, text)| text.clone()).collect(),
                ..known
            },
            Some(Err(error)) => wire::Process { error: error.clone(), ..known },
            None => known,
        }
    }

    /// A live process `ROLE/NAME` with this answer.
    #[cfg(test)]
    pub(super) fn example(identity: &str, answer: Option<Answer>) -> Process {
        let (role, name) = identity.split_once('/').unwrap();
        let identity = Identity { cell: "c".into(), role: role.parse().unwrap(), name: name.into() };
        let roles = [identity.role];
        Process { listing: Arc::new(Listing::new(identity, roles, "127.0.0.1:1")), answer }
    }
}
