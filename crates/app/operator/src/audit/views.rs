//! The part of an audit that compares each control process's view with the store. Each process compares and repairs its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use names::Listing;
use pki::Role;
use proto::operator::v1 as wire;
use proto::store::v1::CompareViewResponse;
use store_remote::views::{compare_local, compare_remote};
use telemetry::Cx;

use crate::context::Context;
use crate::membership::omit_removed;

/// The roles whose processes have a view.
const ROLES: [Role; 4] = [Role::Store, Role::Api, Role::Coordinator, Role::Scheduler];

const NEXT_STEP: &str = "the process reloads its view by itself; run `mainstay audit` again to confirm that. On etcd, also compare \
                         the members with `mainstay quorum check`";

/// The result for one process.
pub(super) enum ViewOutcome {
    Compared(CompareViewResponse),
    Failed(String),
    /// The process was not asked, for this reason. That does not fail the audit.
    Skipped(String),
}

/// The results by process.
pub(super) async fn compare_all(context: &Context, cx: &Cx) -> BTreeMap<String, ViewOutcome> {
    // The rest of the audit needs time too, also if a process hangs.
    let cx = cx.with_timeout(cx.left() / 2);
    let mut others = omit_removed(&context.view, context.directory.all());
    let mut unlisted = Vec::from_iter(context.view.peek(upgrade::control_processes));
    unlisted.retain(|process| {
        may_have_view(process) && others.iter().all(|listing| listing.identity.to_string() != *process)
    });
    others.retain(|listing| listing.identity != context.own && has_view(listing));
    let others = Vec::from_iter(others.into_iter().map(|listing| compare_other(context, &cx, listing)));
    let own = cx.world().timeout_at(cx.deadline(), compare_local(&context.view));
    let (own, others) = futures_util::future::join(own, join_all(others)).await;
    let own = to_outcome(own.unwrap_or_else(|late| Err(rpc::Error::not_now(late))));
    // Most likely such a process is stopped, and has no view. The status reports it in either case.
    let no_session = "it has no session with the cell; see `mainstay status`";
    let skipped = unlisted.into_iter().map(|process| (process, ViewOutcome::Skipped(no_session.to_owned())));
    let mut outcomes = BTreeMap::from_iter(skipped.chain(others));
    outcomes.insert(context.own.to_string(), own);
    outcomes
}

/// Whether the role of `process` (`ROLE/NAME`) can include one with a view.
fn may_have_view(process: &str) -> bool {
    let role = process.split_once('/').and_then(|(role, _)| role.parse::<Role>().ok());
    role.is_some_and(|role| role == Role::Control || ROLES.contains(&role))
}

fn has_view(listing: &Listing) -> bool {
    !listing.status.is_final() && ROLES.iter().any(|role| listing.roles.contains(role))
}

async fn compare_other(context: &Context, cx: &Cx, listing: Arc<Listing>) -> (String, ViewOutcome) {
    let outcome = if let Some(target) = listing.target() {
        to_outcome(compare_remote(context.peers.channel(&target, cx)).await)
    } else {
        ViewOutcome::Failed("the process has announced no address".to_owned())
    };
    (listing.identity.to_string(), outcome)
}

fn to_outcome(result: Result<CompareViewResponse, rpc::Error>) -> ViewOutcome {
    match result {
        Ok(compared) => ViewOutcome::Compared(compared),
        Err(error) => ViewOutcome::Failed(match error.verdict {
            rpc::Verdict::Unknown => format!("it does not answer ({})", error.reason),
            rpc::Verdict::No | rpc::Verdict::NotNow => error.reason,
        }),
    }
}

/// Adds the results to `response`.
pub(super) fn report(outcomes: BTreeMap<String, ViewOutcome>, response: &mut wire::AuditResponse) {
    for (process, outcome) in outcomes {
        let about = format!("the view of {process}");
        match outcome {
            ViewOutcome::Compared(compared) => {
                response.findings.extend(compared.tables.iter().map(|table| wire::Finding {
                    kind: "stale view".to_owned(),
                    about: about.clone(),
                    text: format!(
                        "table {} differs from the store at revision {}: {} missing, {} extra, {} outdated",
                        table.table, compared.revision, table.missing, table.extra, table.outdated
                    ),
                    behind: Vec::new(),
                    next: NEXT_STEP.to_owned(),
                }));
                response.views.push(process);
            }
            ViewOutcome::Failed(reason) => response.silent.push(wire::SilentNode { node: about, reason }),
            ViewOutcome::Skipped(reason) => response.skipped_views.push(wire::SilentNode { node: process, reason }),
        }
    }
}

#[cfg(test)]
mod tests {
    use store::double::LossyWatches;
    use store::{Key, Txn, View};

    use super::*;

    #[test]
    fn report_names_the_process_and_the_table() {
        world_sim::run(async {
            let world = world_sim::world();
            let store = LossyWatches::losing(Arc::new(store::memory::open(&world)), Key::from("roles/admin"));
            let view = View::open(&world, Arc::new(store), Vec::new()).await.unwrap();
            for key in ["roles/admin", "later"] {
                let mut txn = Txn::new();
                txn.create(Key::from(key), "");
                view.store().commit(txn).await.unwrap();
            }
            let outcomes = BTreeMap::from([
                ("api/stale".to_owned(), to_outcome(compare_local(&view).await)),
                ("api/reloaded".to_owned(), to_outcome(compare_local(&view).await)),
                ("api/hung".to_owned(), to_outcome(Err(rpc::Error::unknown("timeout")))),
                ("api/old".to_owned(), ViewOutcome::Skipped("it has no session".to_owned())),
            ]);
            let mut response = wire::AuditResponse::default();
            report(outcomes, &mut response);
            assert_eq!(response.views, ["api/reloaded", "api/stale"]);
            let [finding] = &response.findings[..] else { panic!("{response:?}") };
            assert_eq!(finding.about, "the view of api/stale");
            assert_eq!(
                finding.text,
                "table roles/ differs from the store at revision 2: 1 missing, 0 extra, 0 outdated"
            );
            let hung =
                wire::SilentNode { node: "the view of api/hung".into(), reason: "it does not answer (timeout)".into() };
            assert_eq!(response.silent, [hung]);
            assert_eq!(response.skipped_views.len(), 1);
        });
    }
}
