//! Checks references in documents: the commands, link targets and tests that they name must exist.

mod manual;

use std::collections::{BTreeMap, BTreeSet};

use super::sources::{File, Sources};
use crate::paths;

/// The text of each Markdown file, by its path from the repository's root.
type Pages<'a> = BTreeMap<&'a str, &'a str>;

/// The target of a link within the repository.
struct Link<'a> {
    /// From the repository's root.
    path: String,
    /// Empty for the whole page.
    anchor: &'a str,
}

pub(super) fn check(sources: &Sources) -> Vec<String> {
    let verbs: BTreeSet<String> = crate::verbs().into_iter().collect();
    let tests = tests(sources);
    let pages: Pages<'_> = sources.ending(".md").map(|file| (file.path.as_str(), file.text.as_str())).collect();
    let mut violations = manual::check(sources, &pages);
    for file in sources.ending(".md") {
        violations.extend(commands(file, &verbs));
        violations.extend(check_links(file, &pages));
        violations.extend(cited(file, &tests));
    }
    violations
}

fn commands(file: &File, verbs: &BTreeSet<String>) -> Vec<String> {
    let named = file.text.split("cargo xtask ").skip(1).filter_map(|after| {
        let end = after.find(|c: char| !(c.is_ascii_lowercase() || c == '-')).unwrap_or(after.len());
        (end > 0).then(|| &after[..end])
    });
    let unknown: BTreeSet<&str> = named.filter(|verb| !verbs.contains(*verb)).collect();
    unknown.into_iter().map(|verb| format!("{}: there is no `cargo xtask {verb}`", file.path)).collect()
}

fn check_links(file: &File, pages: &Pages<'_>) -> Vec<String> {
    let mut violations = Vec::new();
    for Link { path, anchor } in list_links(&file.path, &file.text) {
        match pages.get(path.as_str()) {
            Some(page) if !has_anchor(page, anchor) => {
                violations.push(format!("{}: {path} has no heading for the link to #{anchor}", file.path));
            }
            None if !paths::root().join(&path).exists() => {
                violations.push(format!("{}: the link to {path} is broken", file.path));
            }
            Some(_) | None => {}
        }
    }
    violations
}

fn list_links<'a>(page_path: &str, text: &'a str) -> Vec<Link<'a>> {
    let targets = text.split("](").skip(1).filter_map(|after| Some(after.split_once(')')?.0));
    targets.filter(|target| !target.contains("://")).map(|target| resolve_link(page_path, target)).collect()
}

fn resolve_link<'a>(page_path: &str, target: &'a str) -> Link<'a> {
    let (relative, anchor) = target.split_once('#').unwrap_or((target, ""));
    if relative.is_empty() {
        return Link { path: page_path.to_owned(), anchor };
    }
    let mut parts: Vec<&str> = page_path.split('/').collect();
    parts.pop();
    for part in relative.split('/').filter(|part| *part != ".") {
        // A `..` above the root stays, so that the link is reported.
        if part == ".." && parts.last().is_some_and(|last| *last != "..") {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    Link { path: parts.join("/"), anchor }
}

fn has_anchor(page: &str, anchor: &str) -> bool {
    anchor.is_empty() || list_anchors(page).iter().any(|known| known == anchor)
}

/// The anchors of a page's headings, as GitHub derives them.
fn list_anchors(page: &str) -> Vec<String> {
    // A comment in a block of shell commands looks like a heading.
    let lines = page.split("```").step_by(2).flat_map(str::lines);
    let headings = lines.filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim());
    let is_punctuation = |c: char| !c.is_alphanumeric() && !" -_".contains(c);
    headings.map(|heading| heading.to_lowercase().replace(is_punctuation, "").replace(' ', "-")).collect()
}

/// Citations have the form `crate: name_of_the_test`, in backticks.
fn cited(file: &File, tests: &BTreeSet<(String, String)>) -> Vec<String> {
    let mut violations = Vec::new();
    for quoted in file.text.lines().flat_map(|line| line.split('`').skip(1).step_by(2)) {
        let Some((home, name)) = quoted.split_once(": ") else { continue };
        let is_name = |text: &str, more: char| {
            !text.is_empty() && text.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == more)
        };
        if is_name(home, '-') && is_name(name, '_') && name.contains('_') {
            let known = tests.contains(&(home.to_owned(), name.to_owned()));
            violations.extend((!known).then(|| format!("{}: crate {home} has no test {name}", file.path)));
        }
    }
    violations
}

/// Every test function, with the directory of its crate.
fn tests(sources: &Sources) -> BTreeSet<(String, String)> {
    let mut tests = BTreeSet::new();
    for file in sources.rust() {
        let folder = file.crate_folder();
        let mut marked = false;
        for line in file.text.lines().map(str::trim) {
            marked |= line.starts_with("#[") && line.contains("test");
            let Some((_, after)) = line.split_once("fn ") else { continue };
            if marked && !line.starts_with("//") {
                let name = after.split(['(', '<']).next().unwrap_or_default();
                tests.insert((folder.to_owned(), name.to_owned()));
            }
            marked = false;
        }
    }
    tests
}

#[cfg(test)]
mod tests_of_documents {
    use super::*;

    fn file(text: &str) -> File {
        File { path: "README.md".to_owned(), text: text.to_owned() }
    }

    #[test]
    fn broken_references_are_found() {
        let verbs = BTreeSet::from(["test".to_owned()]);
        assert!(commands(&file("`cargo xtask test --quick`, then"), &verbs).is_empty());
        assert_eq!(commands(&file("`cargo xtask fly`"), &verbs).len(), 1);
        let tests = BTreeSet::from([("store".to_owned(), "a_watch_is_told_all".to_owned())]);
        assert!(cited(&file("`store: a_watch_is_told_all` and `area: what it does`"), &tests).is_empty());
        assert_eq!(cited(&file("`store: it_was_renamed`"), &tests).len(), 1);
    }

    #[test]
    fn links_need_their_file_and_heading() {
        let pages = Pages::from([("README.md", "# Here"), ("a/b.md", "## 1. An `I/O` error\n```sh\n# comment\n```")]);
        let count = |text: &str| check_links(&file(text), &pages).len();
        assert_eq!(count("[a](Cargo.toml) [b](https://example.org/x) [c](#here) [d](c/../a/b.md#1-an-io-error)"), 0);
        assert_eq!(count("[a](nowhere.md) [b](#there) [c](a/b.md#comment) [d](../a/b.md)"), 4);
    }
}
