//! Style rules: sentences in user-facing texts start with a concrete subject, and test names are short.

use super::sources::{File, Sources};

/// Words that are too vague to be the subject of a statement.
const VAGUE: &[&str] = &["Nobody", "Somebody", "What", "Whatever", "Who", "Whoever"];
const TEST_NAME_CHARS_MAX: usize = 60;
/// The command line's help.
const HELP: [&str; 2] = ["crates/app/cli/src/args", "crates/app/daemon/src/process/options.rs"];

pub(super) fn check(sources: &Sources) -> Vec<String> {
    let pages = sources.ending(".md").flat_map(|file| vague(file, &prose(&file.text)));
    let helps = |file: &&File| HELP.iter().any(|prefix| file.path.starts_with(prefix));
    let help = sources.rust().filter(helps).flat_map(|file| vague(file, &help(&file.text)));
    pages.chain(help).chain(sources.rust().flat_map(long_names)).collect()
}

/// A page without its code and headings.
fn prose(page: &str) -> String {
    let parts = page.split("```").step_by(2);
    parts.flat_map(str::lines).filter(|line| !line.starts_with('#')).flat_map(|line| [line, "\n"]).collect()
}

/// The doc comments, each as a separate text.
fn help(source: &str) -> String {
    let lines = source.lines().map(|line| line.trim().strip_prefix("///").unwrap_or("|"));
    lines.flat_map(|line| [line, "\n"]).collect()
}

fn vague(file: &File, text: &str) -> Vec<String> {
    let sentences = text.split_inclusive(['.', '!', '?', '|']).flat_map(|part| part.split("\n\n"));
    let statements = sentences.filter(|sentence| !sentence.ends_with('?'));
    let found = statements.filter_map(|statement| {
        let statement = statement.trim_start_matches(|c: char| !c.is_alphabetic());
        let first = statement.split(|c: char| !c.is_alphabetic()).next().unwrap_or_default();
        let start: String = statement.split_whitespace().take(6).flat_map(|word| [word, " "]).collect();
        VAGUE.contains(&first).then(|| format!("{}: name the thing instead: \"{}…\"", file.path, start.trim_end()))
    });
    found.collect()
}

fn long_names(file: &File) -> Vec<String> {
    let mut marked = false;
    let mut long = Vec::new();
    for line in file.text.lines().map(str::trim) {
        marked |= line.starts_with("#[") && line.contains("test");
        let Some((_, after)) = line.split_once("fn ").filter(|_| !line.starts_with("//")) else { continue };
        let name = after.split(['(', '<']).next().unwrap_or_default();
        if marked && name.len() > TEST_NAME_CHARS_MAX {
            long.push(format!(
                "{}: the test {name} has a name of more than {TEST_NAME_CHARS_MAX} characters",
                file.path
            ));
        }
        marked = false;
    }
    long
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vague_subjects_and_long_test_names_are_found() {
        let file = |text: &str| File { path: "README.md".to_owned(), text: text.to_owned() };
        let count = |text: &str| vague(&file(text), &prose(text)).len();
        assert_eq!(count("A cell has nodes. Who leaves says so."), 1);
        assert_eq!(count("| Nobody knows | it |\n\n- **What** is lost is gone"), 2);
        assert_eq!(count("Who is there? A node.\n\n# What it is\n\n```\nWho knows.\n```\n"), 0);
        assert_eq!(vague(&file(""), &help("/// What it is.\nfn a() {}")).len(), 1);
        let test = |name: &str| format!("#[test]\nfn {name}() {{}}\n");
        assert_eq!(long_names(&file(&(test(&"a".repeat(60)) + &test(&"b".repeat(61))))).len(), 1);
    }
}
