//! Debian's Prometheus on loopback, with the files of `mainstay monitoring add` and shorter intervals.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use cell_tests::{Process, free_port, until};
use serde_json::Value;

const WITHIN: Duration = Duration::from_secs(90);

/// A running Prometheus.
pub(crate) struct Prometheus {
    _process: Process,
    url: String,
    agent: ureq::Agent,
}

/// The text of the file `name` in `files`, with other values for the YAML keys in `values`.
fn with_values(files: &Path, name: &str, values: &[(&str, &str)]) -> String {
    let text = std::fs::read_to_string(files.join(name)).expect("the command has written the file");
    let replace = |line: &str| {
        let key = line.split(':').next().unwrap_or_default();
        let value = values.iter().find(|(name, _)| *name == key.trim_start());
        value.map_or_else(|| format!("{line}\n"), |(_, value)| format!("{key}: {value}\n"))
    };
    text.lines().map(replace).collect()
}

/// Copies the files of `mainstay monitoring add` into `dir`.
pub(crate) fn install(files: &Path, dir: &Path) {
    // A scrape's timeout is at most its interval, and must exceed the wait for a hanging peer.
    let shorter = [("for", "2s"), ("evaluation_interval", "1s"), ("scrape_interval", "5s"), ("refresh_interval", "2s")];
    std::fs::create_dir_all(dir).expect("a directory");
    for name in ["mainstay-prometheus.yml", "mainstay-alerts.yml"] {
        std::fs::write(dir.join(name), with_values(files, name, &shorter)).expect("a file");
    }
    for name in ["mainstay-ca.crt", "mainstay-client.crt", "mainstay-client.key"] {
        std::fs::copy(files.join(name), dir.join(name)).expect("a file");
    }
}

impl Prometheus {
    /// Starts it in `dir`, with the files in `files`.
    pub(crate) fn start(files: &Path, dir: &Path) -> Prometheus {
        install(files, dir);
        let address = format!("127.0.0.1:{}", free_port());
        let arguments = vec![
            format!("--config.file={}", dir.join("mainstay-prometheus.yml").display()),
            format!("--storage.tsdb.path={}", dir.join("data").display()),
            format!("--web.listen-address={address}"),
        ];
        let process = Process::start_other("prometheus", &arguments, &dir.join("log"));
        let agent = ureq::Agent::config_builder().proxy(None).timeout_global(Some(WITHIN)).build().new_agent();
        Prometheus { _process: process, url: format!("http://{address}/api/v1"), agent }
    }

    /// The data of an API response.
    pub(crate) fn get(&self, path: &str, query: &[(&str, &str)]) -> Result<Value, String> {
        let request = self.agent.get(format!("{}/{path}", self.url)).query_pairs(query.iter().copied());
        let body: Result<Value, _> = request.call().and_then(|mut response| response.body_mut().read_json());
        Ok(body.map_err(|error| format!("{path} {query:?}: {error}"))?["data"].take())
    }

    fn list(&self, path: &str, key: &str) -> Result<Vec<Value>, String> {
        Ok(self.get(path, &[])?[key].as_array().cloned().unwrap_or_default())
    }

    /// Waits until exactly these processes are targets, each once, and exactly those in `up` are scraped.
    pub(crate) fn has_targets(&self, up: &[&str], down: &[&str]) {
        let with = |names: &[&str], health: &str| Vec::from_iter(names.iter().map(|name| format!("{name} {health}")));
        let mut wanted = [with(up, "up"), with(down, "down")].concat();
        wanted.sort();
        until(&format!("the targets are {wanted:?}"), WITHIN, || {
            let targets = self.list("targets", "activeTargets")?;
            let describe =
                |target: &Value| format!("{} {}", text(&target["labels"]["process"]), text(&target["health"]));
            let mut found: Vec<String> = targets.iter().map(describe).collect();
            found.sort();
            let errors: BTreeSet<&str> = targets.iter().map(|target| text(&target["lastError"])).collect();
            if found == wanted { Ok(()) } else { Err(format!("{found:?} {errors:?}")) }
        });
    }

    /// Waits until the alert `name` fires with `labels`, and returns the anchor of its link.
    pub(crate) fn fires(&self, name: &str, labels: &[(&str, &str)]) -> String {
        until(&format!("{name} {labels:?} fires"), WITHIN, || {
            let alerts = self.list("alerts", "alerts")?;
            let matches = |alert: &&Value| {
                let has_labels = labels.iter().all(|(label, value)| alert["labels"][*label] == *value);
                alert["state"] == "firing" && alert["labels"]["alertname"] == name && has_labels
            };
            let alert = alerts.iter().find(matches).ok_or_else(|| describe_alerts(&alerts))?;
            let summary = text(&alert["annotations"]["summary"]);
            assert!(labels.iter().all(|(_, value)| summary.contains(*value)), "{name} lacks {labels:?}: {summary}");
            Ok(text(&alert["annotations"]["runbook_url"]).rsplit('#').next().unwrap_or_default().to_owned())
        })
    }

    /// Waits until no alert is pending or firing.
    pub(crate) fn is_quiet(&self) {
        until("all alerts clear", WITHIN, || {
            let alerts = self.list("alerts", "alerts")?;
            if alerts.is_empty() { Ok(()) } else { Err(describe_alerts(&alerts)) }
        });
    }

    /// The names of the loaded rules.
    pub(crate) fn rules(&self) -> BTreeSet<String> {
        let groups = self.list("rules", "groups").expect("Prometheus responds");
        let rules = groups.iter().flat_map(|group| group["rules"].as_array().into_iter().flatten());
        rules.map(|rule| text(&rule["name"]).to_owned()).collect()
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn describe_alerts(alerts: &[Value]) -> String {
    alerts.iter().map(|alert| format!("\n{} {}", alert["state"], alert["labels"])).collect()
}
