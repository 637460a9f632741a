//! Names and texts use the field's terms, sentences have a noun as their subject, and so does the name of a type.
//!
//! A released name keeps its word on a line that says `compatibility` or `alias`.

use std::collections::BTreeMap;

use super::sources::{File, Sources};

/// Lines of `WORD… = TERM`.
const INVENTED: &str = include_str!("vocabulary.txt");
/// RPC methods, whose names are on the wire, and the names generated from them.
const RPC_METHODS: &[&str] = &["Attend", "attend(", "list_attendance", "Converse", "converse("]; // compatibility
const VAGUE: &[&str] = &["who", "whom", "whoever", "what", "whatever", "nobody", "somebody", "everybody", "anybody"];
/// For the comments of all sources together, and for all pages together.
const VAGUE_PER_1000_WORDS_MAX: usize = 1;
/// Type names that lack a noun, besides the regular participles.
const BARE: &str =
    "Place Kind Way Told Seen Kept Found Held Known Made Given Shown Said Heard Sent Taken Written Begun Done";
const SOURCES: [&str; 5] = [".rs", ".proto", ".ts", ".tsx", ".md"];

pub(super) fn check(sources: &Sources) -> Vec<String> {
    let is_ours = |file: &&File| !file.path.starts_with("tests/released/") && !file.path.contains("/assets/");
    violations(SOURCES.iter().flat_map(|ending| sources.ending(ending)).filter(is_ours))
}

fn violations<'a>(files: impl Iterator<Item = &'a File>) -> Vec<String> {
    let rows = INVENTED.lines().filter_map(|line| line.split_once(" = "));
    let terms: BTreeMap<&str, &str> = rows.flat_map(|(all, term)| all.split(' ').map(move |it| (it, term))).collect();
    let mut violations = Vec::new();
    // Vague pronouns and all words, by the kind of text.
    let mut counts: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    for file in files {
        let is_page = file.path.ends_with(".md");
        for (number, line) in (1..).zip(file.text.lines()) {
            let is_released = ["compat", "Compat", "alias"].iter().chain(RPC_METHODS).any(|mark| line.contains(mark));
            for word in words(line).iter().filter(|_| !is_released) {
                let term = terms.get(word.as_str());
                violations.extend(term.map(|term| format!("{}:{number}: instead of `{word}`, say {term}", file.path)));
            }
            let Some(prose) = is_page.then_some(line).or(line.trim_start().strip_prefix("//")) else {
                let bare = bare_type(line).filter(|_| !is_released);
                violations.extend(bare.map(|name| format!("{}:{number}: the type `{name}` needs a noun", file.path)));
                continue;
            };
            let (vague, all) = counts.entry(if is_page { "pages" } else { "comments" }).or_default();
            for word in prose.split('`').step_by(2).flat_map(words) {
                *vague += usize::from(VAGUE.contains(&word.as_str()));
                *all += 1;
            }
        }
    }
    let excess = counts.iter().filter(|(_, (vague, all))| vague * 1000 > all * VAGUE_PER_1000_WORDS_MAX);
    violations.extend(excess.map(|(kind, (vague, all))| {
        format!(
            "{kind}: {vague} of {all} words are one of {VAGUE:?}; at most {VAGUE_PER_1000_WORDS_MAX} in 1,000 may be"
        )
    }));
    violations
}

/// The words of a text in lower case, those inside identifiers too.
fn words(text: &str) -> Vec<String> {
    let (mut words, mut previous) = (Vec::<String>::new(), ' ');
    for letter in text.chars() {
        if letter.is_ascii_alphabetic() {
            let continues = previous.is_ascii_uppercase() || (previous.is_ascii_lowercase() && letter.is_lowercase());
            match words.last_mut().filter(|_| continues) {
                Some(word) => word.push(letter.to_ascii_lowercase()),
                None => words.push(letter.to_ascii_lowercase().into()),
            }
        }
        previous = letter;
    }
    words
}

/// The name of the struct or enum that this line declares, if it is a bare participle or as empty as one.
fn bare_type(line: &str) -> Option<&str> {
    let mut tokens = line.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|token| !token.is_empty());
    let name = tokens.find(|token| ["struct", "enum"].contains(token)).and_then(|_| tokens.next())?;
    let is_participle = name.ends_with("ed") && !["eed", "bed"].iter().any(|noun| name.ends_with(noun));
    let is_one_word = name.starts_with(char::is_uppercase) && words(name).len() == 1;
    (is_one_word && (is_participle || BARE.split(' ').any(|bare| bare == name))).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invented_words_vague_texts_and_bare_types_are_found() {
        let count = |text: &str| violations([File { path: "x.rs".into(), text: text.to_owned() }].iter()).len();
        let word = INVENTED.lines().nth(1).and_then(|line| line.split(' ').next()).unwrap_or_default();
        assert_eq!(count(&format!("fn next_{word}() {{}}\nconst {}: u8 = 1;", word.to_uppercase())), 2);
        assert_eq!(count(&format!("const KEY: &str = \"{word}\"; // compatibility\nfn un{word}() {{}}")), 0);
        assert_eq!(count("/// Who is there."), 1);
        assert_eq!(count("/// The field `who`.\nlet what = 1;"), 0);
        let declare = |name: &str| format!("pub struct {name};\n");
        assert_eq!(count(&["Wanted", "Kind", "VolumeKind", "Seed"].map(declare).concat()), 2);
    }
}
