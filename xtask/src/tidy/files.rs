//! Rules for each source file: a module comment, a maximum length, and no unfinished code.

use super::sources::{File, Sources};
use super::{Exception, except};

/// A file should cover one topic, which is rarely true beyond this many lines.
const LINES_MAX: usize = 700;

/// Longer files that still cover one topic.
const LONG: &[Exception] = &[];

/// Split in two halves, so that this file does not match its own patterns.
const UNFINISHED: &[(&str, &str)] = &[
    (concat!("#[", "ignore"), "an ignored test; assert the current wrong result with a comment instead"),
    (concat!("#[", "allow("), "use `expect` with a reason: it warns when it is no longer needed"),
    (concat!("#![", "allow("), "use `expect` with a reason: it warns when it is no longer needed"),
    (concat!("todo", "!("), "unfinished"),
    (concat!("unimplemented", "!("), "unfinished"),
    (concat!("dbg", "!("), "left from debugging"),
    (concat!("FIX", "ME"), "unfinished"),
];

pub(super) fn check(sources: &Sources) -> Vec<String> {
    let long = sources.rust().filter_map(too_long);
    let mut violations = except("length", LONG, long);
    violations.extend(sources.rust().filter_map(lacks_module_comment));
    violations.extend(sources.rust().flat_map(unfinished));
    if sources.get("Cargo.lock").is_none() {
        violations.push("Cargo.lock is not in the repository: builds would not be reproducible".to_owned());
    }
    violations
}

fn too_long(file: &File) -> Option<(String, String)> {
    let lines = file.text.lines().count();
    let violation = format!("{}: {lines} lines, more than {LINES_MAX}; split it", file.path);
    (lines > LINES_MAX).then(|| (file.path.clone(), violation))
}

fn lacks_module_comment(file: &File) -> Option<String> {
    let opening = file.text.lines().next().unwrap_or_default();
    let opened = opening.strip_prefix("//!").is_some_and(|text| text.trim().len() > 2);
    (!opened).then(|| format!("{}: does not start with a `//!` comment on its purpose", file.path))
}

fn unfinished(file: &File) -> Vec<String> {
    let mut violations = Vec::new();
    for (number, line) in (1..).zip(file.text.lines()) {
        for (mark, why) in UNFINISHED {
            if line.contains(mark) {
                violations.push(format!("{}:{number}: `{mark}`: {why}", file.path));
            }
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(text: &str) -> File {
        File { path: "x.rs".to_owned(), text: text.to_owned() }
    }

    #[test]
    fn module_comment_must_not_be_empty() {
        assert_eq!(lacks_module_comment(&file("//! What it is for.\n")), None);
        assert!(lacks_module_comment(&file("//!\n//! Too late.\n")).is_some());
        assert!(lacks_module_comment(&file("use x;\n")).is_some());
    }

    #[test]
    fn unfinished_code_is_reported_with_its_line() {
        let violations = unfinished(&file(concat!("fn f() {\n    todo", "!()\n}\n")));
        assert!(violations.len() == 1 && violations[0].starts_with("x.rs:2:"), "{violations:?}");
    }
}
