//! The files for Prometheus and Grafana. They refer to each other by relative paths, so they belong in one directory.

use std::collections::BTreeSet;
use std::fmt::Write;

use pki::{Identity, Role};
use serde_json::Value;

use crate::discovery::{self, CERTIFICATE_LABEL};

/// The name of Prometheus' configuration.
pub const CONFIGURATION_FILE: &str = "mainstay-prometheus.yml";
/// The name of the cell's CA certificate.
pub const CA_FILE: &str = "mainstay-ca.crt";
/// The name of the client's certificate.
pub const CERTIFICATE_FILE: &str = "mainstay-client.crt";
/// The name of the client's key.
pub const KEY_FILE: &str = "mainstay-client.key";
/// The name of the alert rules.
pub const ALERTS_FILE: &str = "mainstay-alerts.yml";
/// The name of the dashboard.
pub const DASHBOARD_FILE: &str = "mainstay-dashboard.json";

/// The Grafana dashboard.
pub const DASHBOARD: &str = include_str!("../../../../packaging/monitoring/mainstay-dashboard.json");
const ALERTS: &str = include_str!("../../../../packaging/monitoring/mainstay-alerts.yml");
/// The directory in which the package installs the manual.
pub const INSTALLED_MANUAL: &str = "file:///usr/share/doc/mainstay";

/// The alert rules, with links to the manual below `manual_url`.
pub fn alerts(manual_url: &str) -> String {
    ALERTS.replace(INSTALLED_MANUAL, manual_url.trim_end_matches('/'))
}

/// A complete configuration of Prometheus for `cell`. `servers` are the discovery servers, as HOST:PORT, and `roles`
/// those in the certificates of the cell's processes.
pub fn configuration(cell: &str, servers: &[String], roles: &BTreeSet<Role>) -> String {
    let mut text = format!(
        "# Written by `mainstay monitoring add`. Paths are relative to this file.\n\
         global:\n  evaluation_interval: 15s\n\nrule_files:\n  - {ALERTS_FILE}\n\nscrape_configs:\n"
    );
    let mut others: BTreeSet<Role> = roles.iter().copied().chain([Role::Agent]).collect();
    others.remove(&Role::Control);
    // A role that is added later falls to the first job and fails there, instead of being ignored.
    let names: Vec<&str> = others.iter().map(|role| role.as_str()).collect();
    text += &job(cell, Role::Control, servers, "drop", &names.join("|"));
    for role in others {
        text += &job(cell, role, servers, "keep", role.as_str());
    }
    text
}

/// The job that verifies certificates of `role`. It keeps or drops the targets whose role matches `regex`.
fn job(cell: &str, role: Role, servers: &[String], action: &str, regex: &str) -> String {
    // A JSON string is also a YAML string.
    let quoted = |text: String| Value::String(text).to_string();
    let tls = |indent: &str, role: Role| {
        let name = quoted(Identity::any(cell, role));
        format!(
            "{indent}tls_config:\n{indent}  ca_file: {CA_FILE}\n{indent}  cert_file: {CERTIFICATE_FILE}\n\
             {indent}  key_file: {KEY_FILE}\n{indent}  server_name: {name}\n"
        )
    };
    let mut text = format!("  - job_name: {}\n", quoted(format!("{role}.{cell}")));
    text += "    scrape_interval: 15s\n    scheme: https\n    follow_redirects: false\n";
    text += &tls("    ", role);
    text += "    http_sd_configs:\n";
    for server in servers {
        let url = quoted(format!("https://{server}{}", discovery::PATH));
        let _infallible = writeln!(text, "      - url: {url}\n        refresh_interval: 15s");
        text += &tls("        ", Role::Coordinator);
    }
    text += "    relabel_configs:\n";
    let _infallible = writeln!(
        text,
        "      - source_labels: [{CERTIFICATE_LABEL}]\n        regex: {regex}\n        action: {action}"
    );
    text
}

#[cfg(test)]
mod tests;
