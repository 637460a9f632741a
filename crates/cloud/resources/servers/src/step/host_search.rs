//! The search for a server's host. Every workflow that places a server uses it, so that all of them apply the same filters.
//!
//! The scheduler proposes hosts from an earlier state. The workflow's claim then checks each of them in the current one.
//!
//! Out of scope: the contents of a claim, which differ between a new, a migrating and a restored server.

use std::time::Duration;

use coordinator::{StepCx, StepError};
use node_spec::Failure;
use proto::scheduler::v1::SelectRequest;
use store::Reader;

use super::Context;
use super::scheduling::{PlacementError, no_valid_host, select};
use crate::host_capabilities::list_excluded_nodes;
use crate::server::Server;

/// Candidates per scheduler call, so that a lost race needs no second call.
const CANDIDATES: u32 = 4;
/// Maximum number of proposed but unsuitable nodes before a search fails. They occur when a scheduler filter is disabled.
const UNSUITABLE_MAX: usize = 64;
/// How long a new server waits in a cell that has no host at all.
const FIRST_HOST_TIMEOUT: Duration = Duration::from_secs(30);

/// The requirements of one search.
#[derive(Clone, Debug)]
pub struct HostSearch {
    /// The request for any host.
    pub request: SelectRequest,
    /// The request for the host to try first. Its refusal is no error.
    pub preferred: Option<SelectRequest>,
    /// The error from the last node that was tried, which a failure names.
    pub last_error: Option<Failure>,
    /// Whether the first hosts of a new cell may be about to register.
    pub awaits_first_host: bool,
}

impl HostSearch {
    /// A search with all requirements of `server`, which omits the `tried` nodes.
    pub fn of(reader: &Reader<'_>, server: &Server, tried: &[String]) -> HostSearch {
        let excluded = [tried, &list_excluded_nodes(reader, &server.flavor)].concat();
        let request = SelectRequest { limit: CANDIDATES, excluded, ..server.request(reader) };
        HostSearch { request, preferred: None, last_error: None, awaits_first_host: false }
    }

    /// Tries `host` first, unless it is excluded or the request names a host.
    pub fn prefer(&mut self, host: Option<String>) {
        let host = host.filter(|host| self.request.host.is_empty() && !self.request.excluded.contains(host));
        self.preferred = host.map(|host| SelectRequest { host, ..self.request.clone() });
    }

    /// Returns the result of `claim` for the best host that it accepts.
    pub async fn run<T>(
        mut self,
        context: &Context,
        cx: &StepCx,
        claim: impl Fn(&Reader<'_>, &str) -> Result<T, PlacementError> + Sync,
    ) -> Result<T, StepError> {
        if let Some(request) = self.preferred.take()
            && let Some(host) = Box::pin(select(context, cx, request)).await?.hosts.pop()
            && let Ok(claimed) = try_host(context, cx, &host, &claim).await?
        {
            return Ok(claimed);
        }
        let mut unsuitable = 0;
        loop {
            let decision = select(context, cx, self.request.clone()).await?;
            let mut lost_race = None;
            for host in &decision.hosts {
                match try_host(context, cx, host, &claim).await? {
                    Ok(claimed) => return Ok(claimed),
                    Err(error @ (PlacementError::Capacity(_) | PlacementError::Group)) => lost_race = Some(error),
                    Err(PlacementError::Unsuitable(reason)) => {
                        // The scheduler would otherwise propose it again.
                        self.request.excluded.push(host.clone());
                        self.last_error = Some(reason);
                        unsuitable += 1;
                    }
                    Err(PlacementError::Final(error)) => return Err(error),
                }
            }
            if let Some(error) = lost_race {
                // The scheduler's view was stale: schedule again.
                return Err(StepError::retry(error.into_failure()));
            }
            if decision.hosts.is_empty() || unsuitable >= UNSUITABLE_MAX {
                let reason = no_valid_host(&decision.refusals, self.last_error.as_ref());
                let is_new_cell =
                    self.awaits_first_host && decision.refusals.is_empty() && cx.time_in_step() < FIRST_HOST_TIMEOUT;
                // The agents of suspected hosts may be restarting, or the scheduler may be partitioned itself.
                let may_wait = is_new_cell || decision.doubted > 0;
                return Err(if may_wait { StepError::retry(reason) } else { StepError::refused(reason) });
            }
        }
    }
}

async fn try_host<T>(
    context: &Context,
    cx: &StepCx,
    host: &str,
    claim: &(impl Fn(&Reader<'_>, &str) -> T + Sync),
) -> Result<T, StepError> {
    let plan = |reader: &Reader<'_>| claim(reader, host);
    // While a call to a remote scheduler was in progress, other operations may have taken capacity and addresses.
    Ok(match context.immediate_scheduler() {
        Some(_) => cx.view.read_again(plan).await?,
        None => cx.view.read(plan).await?,
    })
}
