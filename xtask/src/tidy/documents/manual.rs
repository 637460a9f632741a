//! Rules for the manual in `docs`: its index is complete, paths in the product and in earlier releases lead to a page,
//! and only the upgrade page has conditions about old releases.
//!
//! The package installs the directory unchanged, so a path that works here also works on a host.

use std::collections::BTreeSet;

use super::{Pages, has_anchor, list_anchors, list_links};
use crate::tidy::sources::{File, Sources};

const ROOT: &str = "docs/";
const INSTALLED_ROOT: &str = "/usr/share/doc/mainstay/";
const INDEX: &str = "docs/README.md";
const INTERNALS: &str = "docs/internals/";
const INTERNALS_INDEX: &str = "docs/internals/README.md";
const UPGRADE: &str = "docs/operator/upgrade.md";
const TROUBLESHOOTING: &str = "docs/operator/troubleshooting.md";
const READER_DIRS: [&str; 4] = ["docs/tenant/", "docs/operator/", INTERNALS, "docs/reference/"];

/// The targets in released alerts, units and messages. Each has a forwarding page. Never remove one: operators copy
/// alert rules and units, and an upgrade does not change the copies.
const RELEASED_TARGETS: [&str; 11] = [
    "backup.md",
    "certificates.md",
    "cluster.md",
    "events.md",
    "migration.md",
    "monitoring.md",
    "recovery.md",
    "signatures.md",
    "tls.md",
    "troubleshooting.md#capacity-is-low",
    "troubleshooting.md#metrics-are-missing",
];

const OLD_RELEASES: [&str; 3] = ["0.1.0", "0.2.0", "0.3.0"];
/// The internals may use these phrases, because they explain how upgrades work.
const UPGRADE_PHRASES: [&str; 9] = [
    "upgrade finish",
    "upgraded cell",
    "earlier release",
    "previous release",
    "format 1",
    "format 2",
    "format 3",
    "format 4",
    "format 5",
];
/// Marks the pages that repeat the program's help, which includes the upgrade's commands.
const GENERATED: &str = "<!-- Made by `cargo xtask docs`. -->";

pub(super) fn check(sources: &Sources, pages: &Pages<'_>) -> Vec<String> {
    let mut violations = check_index(pages);
    violations.extend(check_released_targets(pages));
    for file in sources.all() {
        if file.path.starts_with(ROOT) {
            violations.extend(check_old_releases(file));
        } else if file.path.starts_with("crates/") || file.path.starts_with("packaging/") {
            violations.extend(check_named_pages(file, pages));
        }
    }
    violations
}

fn check_index(pages: &Pages<'_>) -> Vec<String> {
    let mut listed = BTreeSet::new();
    for (index, scope) in [(INDEX, ROOT), (INTERNALS_INDEX, INTERNALS)] {
        let links = list_links(index, pages.get(index).copied().unwrap_or_default());
        listed.extend(links.into_iter().map(|link| link.path).filter(|path| path.starts_with(scope)));
    }
    let mut violations = Vec::new();
    for &path in pages.keys() {
        let Some(name) = path.strip_prefix(ROOT) else { continue };
        if path == INDEX || RELEASED_TARGETS.iter().any(|target| target.starts_with(name)) {
            continue;
        }
        if !READER_DIRS.iter().any(|dir| path.starts_with(*dir)) {
            violations.push(format!("{path}: move the page to one of {}", READER_DIRS.join(", ")));
        } else if !listed.contains(path) {
            violations.push(format!("{path}: list the page in {INDEX}, or an internal one in {INTERNALS_INDEX}"));
        }
    }
    violations
}

fn check_released_targets(pages: &Pages<'_>) -> Vec<String> {
    let mut targets = Vec::from(RELEASED_TARGETS.map(str::to_owned));
    // Released alerts use the problem's kind as the anchor, so they also link to kinds that were added later.
    let troubleshooting = pages.get(TROUBLESHOOTING).copied().unwrap_or_default();
    let problems = troubleshooting.split("\n## ").find(|section| section.starts_with("Problems\n"));
    let Some(problems) = problems else { return vec![format!("{TROUBLESHOOTING}: the section Problems is missing")] };
    targets.extend(list_anchors(problems).iter().map(|kind| format!("troubleshooting.md#{kind}")));
    let missing = targets.iter().filter(|target| !has_target(pages, target));
    missing.map(|target| format!("{ROOT}{target} is missing, and a release links to it: add it, with a link")).collect()
}

/// Checks the paths in messages, comments, units and alerts.
fn check_named_pages(file: &File, pages: &Pages<'_>) -> Vec<String> {
    let mut violations = Vec::new();
    for root in [ROOT, INSTALLED_ROOT] {
        for after in file.text.split(root).skip(1) {
            let end = after.find(|c: char| !c.is_ascii_alphanumeric() && !"/-_.#".contains(c)).unwrap_or(after.len());
            let target = after[..end].trim_end_matches('.');
            if target.contains(".md") && !has_target(pages, target) {
                violations.push(format!("{}: the manual has no {target}", file.path));
            }
        }
    }
    violations
}

/// Whether the manual has `target`: a path from its root, with an optional anchor.
fn has_target(pages: &Pages<'_>, target: &str) -> bool {
    let (name, anchor) = target.split_once('#').unwrap_or((target, ""));
    pages.get(format!("{ROOT}{name}").as_str()).is_some_and(|page| has_anchor(page, anchor))
}

fn check_old_releases(file: &File) -> Vec<String> {
    if file.path == UPGRADE || file.text.contains(GENERATED) {
        return Vec::new();
    }
    // Whole words are compared, because the address 10.0.2.0 contains a release, and a phrase can span two lines.
    let text = file.text.to_lowercase();
    let words = text.split(|c: char| !c.is_alphanumeric() && c != '.').map(|word| word.trim_end_matches('.'));
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let text = format!(" {} ", words.join(" ")).replace(" releases ", " release ");
    let phrases = UPGRADE_PHRASES.iter().filter(|_| !file.path.starts_with(INTERNALS));
    let found = OLD_RELEASES.iter().chain(phrases).filter(|phrase| text.contains(&format!(" {phrase} ")));
    found
        .map(|phrase| format!("{}: \"{phrase}\": conditions about old releases belong in {UPGRADE}", file.path))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create_file(path: &str, text: &str) -> File {
        File { path: path.to_owned(), text: text.to_owned() }
    }

    #[test]
    fn each_page_needs_a_reader_and_an_index_entry() {
        let mut pages = Pages::from([
            (INDEX, "[a](tenant/a.md) [internals](internals/README.md) [flat](flat.md)"),
            (INTERNALS_INDEX, "[b](b.md) [c](../tenant/c.md)"),
            ("docs/tenant/a.md", ""),
            ("docs/internals/b.md", ""),
            ("docs/backup.md", ""),
        ]);
        assert_eq!(check_index(&pages).len(), 0);
        pages.extend([("docs/tenant/c.md", ""), ("docs/flat.md", "")]);
        assert_eq!(check_index(&pages).len(), 2);
    }

    #[test]
    fn released_pages_and_all_problem_kinds_are_forwarded() {
        let mut pages = Pages::from([(TROUBLESHOOTING, "\n## Problems\n### old\n### new\n## Other\n### symptom")]);
        assert_eq!(check_released_targets(&pages).len(), RELEASED_TARGETS.len() + 2);
        pages.insert("docs/troubleshooting.md", "### old");
        assert_eq!(check_released_targets(&pages).len(), RELEASED_TARGETS.len() + 1);
    }

    #[test]
    fn paths_in_messages_and_alerts_must_exist() {
        let pages = Pages::from([("docs/operator/a.md", "## Here")]);
        let count = |text: &str| check_named_pages(&create_file("packaging/unit", text), &pages).len();
        assert_eq!(count("See docs/operator/a.md#here. file:///usr/share/doc/mainstay/operator/a.md#{{ kind }}"), 0);
        assert_eq!(count("(docs/a.md) file:///usr/share/doc/mainstay/operator/a.md#there"), 2);
    }

    #[test]
    fn old_releases_appear_only_on_the_upgrade_page() {
        let count = |path: &str, text: &str| check_old_releases(&create_file(path, text)).len();
        let text = "Earlier releases need `mainstay upgrade\nfinish`, like 0.2.0.";
        assert_eq!(count("docs/tenant/a.md", text), 3);
        assert_eq!(count("docs/internals/a.md", text), 1);
        assert_eq!(count(UPGRADE, text), 0);
        assert_eq!(count("docs/tenant/a.md", "The subnets 10.0.1.0/28 and 192.0.2.0/24."), 0);
    }
}
