//! The shipped rules and dashboard agree with the metrics, the kinds of problems, and the manual.

use telemetry::metrics::{MetricKind, table};
use telemetry::problems::{ProblemKind, Severity};

use super::*;

fn page(name: &str) -> String {
    std::fs::read_to_string(format!("{}/../../../docs/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

/// The text of each rule, beginning with its name.
fn rules() -> Vec<&'static str> {
    ALERTS.split("- alert: ").skip(1).collect()
}

/// The text between `start` and the next quotation mark.
fn quoted<'a>(text: &'a str, start: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once('"')?.0)
}

/// Whether a rule selects the problems of `kind`.
fn covers(rule: &str, kind: ProblemKind) -> bool {
    let selecting = rule.split("unless").next().unwrap();
    let Some((_, rest)) = selecting.split_once("mainstay_problem_subjects{") else { return false };
    let selector = rest.split_once('}').unwrap().0;
    let is_excluded = quoted(selector, "kind!~\"").is_some_and(|kinds| kinds.split('|').any(|it| it == kind.name()));
    let has_severity = quoted(selector, "severity=\"") == Some(kind.severity().name());
    let listed = quoted(selector, "kind=\"").or(quoted(selector, "kind=~\""));
    listed.is_some_and(|kinds| kinds.split('|').any(|it| it == kind.name())) || (has_severity && !is_excluded)
}

#[test]
fn rules_and_dashboard_use_only_declared_metrics() {
    let is_declared = |word: &str| {
        table::TABLE.iter().any(|metric| {
            let suffixes: &[&str] = match metric.kind {
                MetricKind::Counter | MetricKind::Gauge => &[""],
                MetricKind::Seconds | MetricKind::Sizes => &["_bucket", "_sum", "_count"],
            };
            word.strip_prefix(metric.name).is_some_and(|suffix| suffixes.contains(&suffix))
        })
    };
    serde_json::from_str::<Value>(DASHBOARD).unwrap();
    for text in [ALERTS, DASHBOARD] {
        let words = text.split(|char: char| !char.is_ascii_alphanumeric() && char != '_');
        let used: Vec<&str> = words.filter(|word| word.starts_with("mainstay_")).collect();
        assert!(used.len() > 5);
        used.into_iter().for_each(|word| assert!(is_declared(word), "{word} is not a metric"));
    }
}

#[test]
fn each_problem_but_notices_has_one_alert_of_its_severity() {
    for kind in ProblemKind::ALL {
        let covering: Vec<&str> = rules().into_iter().filter(|rule| covers(rule, *kind)).collect();
        assert_eq!(covering.len(), usize::from(kind.severity() != Severity::Notice), "{kind:?}: {covering:?}");
        let severity = format!("severity: {}\n", kind.severity().name());
        assert!(covering.iter().all(|rule| rule.contains(&severity)), "{kind:?}: {covering:?}");
    }
}

#[test]
fn each_alert_is_documented_and_links_to_a_section() {
    let (troubleshooting, monitoring) = (page("operator/troubleshooting.md"), page("operator/monitoring.md"));
    let headings = troubleshooting.lines().filter(|line| line.starts_with('#'));
    let anchors: Vec<String> =
        headings.map(|line| line.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-")).collect();
    for rule in rules() {
        let name = rule.lines().next().unwrap();
        assert!(monitoring.contains(&format!("| `{name}` |")), "{name} is not in monitoring.md");
        let anchor = quoted(rule, &format!("runbook_url: \"{INSTALLED_MANUAL}/operator/troubleshooting.md#")).unwrap();
        let covered = ProblemKind::ALL.iter().filter(|kind| covers(rule, **kind));
        for kind in covered.clone() {
            assert_eq!(anchor.replace("{{ $labels.kind }}", kind.name()), kind.anchor(), "{name}");
        }
        let linked: Vec<&str> =
            if anchor.contains("{{") { covered.map(|kind| kind.anchor()).collect() } else { vec![anchor] };
        linked.into_iter().for_each(|anchor| assert!(anchors.iter().any(|it| it == anchor), "{name}: #{anchor}"));
    }
    assert!(
        alerts("https://docs.example/m/").contains("\"https://docs.example/m/operator/troubleshooting.md#node-down\"")
    );
}

#[test]
fn each_role_has_a_job_and_the_first_takes_the_rest() {
    let text = configuration("c.example", &["[fd00::1]:5003".to_owned()], &[Role::Control, Role::Api].into());
    let values = |key: &str| -> Vec<&str> { text.lines().filter_map(|line| line.strip_prefix(key)).collect() };
    assert_eq!(values("      server_name: "), ["\"control.c.example\"", "\"api.c.example\"", "\"agent.c.example\""]);
    assert_eq!(values("        regex: "), ["api|agent", "api", "agent"]);
    assert_eq!(values("        action: "), ["drop", "keep", "keep"]);
    assert_eq!(values("      - url: "), ["\"https://[fd00::1]:5003/targets\""; 3]);
}
