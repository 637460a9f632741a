//! Posts new and resolved problems to `status.webhook`, from the first live coordinator.
//!
//! Each post is the difference between the last delivered problems and the current ones, so a failed post needs no queue.
//! Nothing is stored: it works without a quorum, and a coordinator that takes over sends the open problems again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use config::{Settings, keys};
use operator::Operator;
use parking_lot::Mutex;
use serde_json::{Value, json};
use telemetry::problems::{Problem, ProblemKind, Severity};
use world::World;

use super::base::Base;
use crate::process::http_post::HttpEndpoint;

const SURVEY_INTERVAL: Duration = Duration::from_secs(5);
const POST_TIMEOUT: Duration = Duration::from_secs(10);
/// The most new, and the most resolved, problems in one post. The next post has the rest.
const PROBLEMS_PER_POST: usize = 500;
/// The most of each in its text, which a chat shows.
const PROBLEMS_IN_TEXT: usize = 10;

/// By kind, which puts the effects on tenants first, and by subject.
type Problems = BTreeMap<(ProblemKind, String), Problem>;

struct Notifier {
    world: World,
    cell: String,
    own: String,
    owners: dispatch::Owners,
    settings: Arc<Settings>,
    operator: Operator,
    failure: Arc<Mutex<Option<String>>>,
}

pub(super) fn start(base: &Base, operator: &Operator, owners: dispatch::Owners) {
    let notifier = Notifier {
        world: base.world.clone(),
        cell: base.plan.home.cell.name.clone(),
        own: base.plan.name.clone(),
        owners,
        settings: Arc::clone(&base.settings),
        operator: operator.clone(),
        failure: Arc::default(),
    };
    let failure = Arc::clone(&notifier.failure);
    base.health.add_problem_source(ProblemKind::WebhookFailing, move || Vec::from_iter(failure.lock().clone()));
    base.world.spawn("webhook", notifier.run());
}

impl Notifier {
    async fn run(self) {
        loop {
            let seen = self.settings.revision();
            let target = self.settings.get(&keys::WEBHOOK);
            if target.is_empty() {
                self.settings.changed(seen).await;
            } else if self.is_sender() {
                Box::pin(self.notify(&target)).await;
                *self.failure.lock() = None;
            } else {
                self.world.sleep(SURVEY_INTERVAL).await;
            }
        }
    }

    fn is_sender(&self) -> bool {
        self.owners.live().iter().min() == Some(&self.own)
    }

    /// Returns when the target or the sender has changed.
    async fn notify(&self, target: &str) {
        let mut delivered = Problems::new();
        let mut previous = Problems::new();
        // The first post proves the URL, and covers problems that ended while there was no sender.
        let mut is_announced = false;
        while *self.settings.get(&keys::WEBHOOK) == *target && self.is_sender() {
            let found = self.operator.survey().await.problems.into_iter();
            let found =
                found.filter(|it| it.kind.severity() != Severity::Notice && it.kind != ProblemKind::WebhookFailing);
            let current: Problems = found.map(|it| ((it.kind, it.subject.clone()), it)).collect();
            let change = Change::between(&delivered, &previous, &current);
            let is_all_clear = !is_announced && current.is_empty();
            if is_all_clear || !change.new.is_empty() || !change.resolved.is_empty() {
                let result = self.post(target, &change.to_json(&self.cell, current.len())).await;
                is_announced = result.is_ok();
                if is_announced {
                    delivered.retain(|key, _| !change.resolved.contains_key(key));
                    delivered.extend(change.new);
                }
                *self.failure.lock() =
                    result.err().map(|error| format!("cannot post problems: {error:#}. Check status.webhook"));
            }
            previous = current;
            self.world.sleep(SURVEY_INTERVAL).await;
        }
    }

    async fn post(&self, target: &str, body: &Value) -> anyhow::Result<()> {
        let url = match target.strip_prefix("file:") {
            Some(file) => {
                let text = config::text_file::read(file.as_ref()).with_context(|| format!("cannot read {file}"))?;
                let lines: Vec<&str> = config::text_file::list_lines(&text).map(|(_, line)| line).collect();
                ensure!(lines.len() == 1, "{file} must have one URL; start other lines with #");
                lines[0].trim_matches(['"', '\'']).to_owned()
            }
            None => target.to_owned(),
        };
        let uri = url.trim().parse().context("it is not a URL")?;
        let endpoint =
            HttpEndpoint::new(&self.world, &uri, 80, || Ok(String::from_utf8(rpc::authorities::system_bundle()?)?))?;
        let response =
            self.world.timeout(POST_TIMEOUT, endpoint.post("application/json", serde_json::to_vec(body)?)).await;
        let status = response.ok().with_context(|| format!("{} does not answer", endpoint.address))??.status;
        ensure!(status.is_success(), "{} answers {status}", endpoint.address);
        Ok(())
    }
}

/// The content of one post.
struct Change {
    new: Problems,
    resolved: Problems,
}

impl Change {
    /// Only two surveys that agree count, so the restart of a process sends nothing.
    fn between(delivered: &Problems, previous: &Problems, current: &Problems) -> Change {
        let new =
            current.clone().into_iter().filter(|(key, _)| previous.contains_key(key) && !delivered.contains_key(key));
        let resolved =
            delivered.clone().into_iter().filter(|(key, _)| !previous.contains_key(key) && !current.contains_key(key));
        Change { new: new.take(PROBLEMS_PER_POST).collect(), resolved: resolved.take(PROBLEMS_PER_POST).collect() }
    }

    fn to_json(&self, cell: &str, open: usize) -> Value {
        let mut lines = vec![format!(
            "Mainstay cell {cell}: {open} open problems, {} new, {} resolved",
            self.new.len(),
            self.resolved.len()
        )];
        for (label, problems) in [("NEW", &self.new), ("RESOLVED", &self.resolved)] {
            lines.extend(
                problems
                    .values()
                    .take(PROBLEMS_IN_TEXT)
                    .map(|it| format!("{label} {}: {}", it.kind.name(), to_literal(&it.message))),
            );
        }
        let list = |problems: &Problems| problems.values().map(describe).collect::<Vec<_>>();
        json!({ "text": lines.join("\n"), "cell": cell, "open": open, "new": list(&self.new), "resolved": list(&self.resolved) })
    }
}

/// A code span, in which a tenant's name cannot become a link or a mention.
fn to_literal(message: &str) -> String {
    format!("`{}`", message.replace('`', "'").replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;"))
}

fn describe(problem: &Problem) -> Value {
    let mut value = json!({
        "kind": problem.kind.name(), "severity": problem.kind.severity().name(),
        "subject": problem.subject, "message": problem.message,
    });
    if let Some(impact) = &problem.impact {
        value["name"] = json!(impact.name);
        value["project"] = json!(impact.project);
        value["since_us"] = json!(impact.since.map(world::Wall::as_micros));
        value["cause"] = json!(impact.cause);
        value["fix"] = json!(impact.fix);
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(subjects: &[&str]) -> Problems {
        let problem = |subject: &&str| Problem::new(ProblemKind::ServerDown, subject, format!("{subject} `<!channel>"));
        subjects.iter().map(problem).map(|it| ((it.kind, it.subject.clone()), it)).collect()
    }

    #[test]
    fn only_lasting_changes_are_posted_as_plain_text() {
        let delivered = problems(&["open", "ended", "flapping"]);
        let change = Change::between(
            &delivered,
            &problems(&["open", "flapping", "begun"]),
            &problems(&["open", "begun", "brief"]),
        );
        let expected = "Mainstay cell c: 3 open problems, 1 new, 1 resolved\n\
                        NEW server-down: `begun '&lt;!channel&gt;`\nRESOLVED server-down: `ended '&lt;!channel&gt;`";
        assert_eq!(change.to_json("c", 3)["text"], expected);
    }
}
