//! Recognizes the policies that a release of format 3 can read.
//!
//! Every coordinator parses the tenant's text, which is never rewritten. An older one would stop the backups of any other
//! policy.

use super::timetable::{DAY, WEEK};
use super::words::{Words, parse_weekday};

const UNITS: &str = "s sec secs second seconds m min mins minute minutes h hr hrs hour hours d day days w week weeks";
const PERIODS: [&str; 5] = ["hourly", "daily", "weekly", "monthly", "yearly"];

/// Whether `text`, a valid policy with an interval of `period` seconds, has the syntax of format 3.
pub(super) fn is_readable(text: &str, period: u64) -> bool {
    let mut words = split(text);
    if words.skip(&["every"]) {
        skip_if(&mut words, is_number);
        if !skip_if(&mut words, |word| UNITS.split(' ').any(|unit| unit == word)) {
            return false;
        }
    } else if !words.skip(&PERIODS[..3]) {
        return false;
    }
    if words.skip(&["on"]) && (period != WEEK || words.accept(parse_weekday).is_none()) {
        return false;
    }
    if words.skip(&["at"]) {
        if !matches!(period, DAY | WEEK) || !skip_if(&mut words, is_clock) {
            return false;
        }
        words.skip(&["am", "pm"]);
        skip_if(&mut words, |word| {
            let (zone, offset) = word.split_once(['+', '-']).unwrap_or((word, "0"));
            ["", "utc", "gmt", "z"].contains(&zone) && is_clock(offset)
        });
    }
    let has_rules = words.skip(&["keep"]);
    while !words.0.is_empty() {
        let is_last = words.skip(&["last"]);
        if !has_rules || !skip_if(&mut words, is_number) {
            return false;
        }
        if !is_last {
            words.skip(&PERIODS);
        }
        words.skip(&["backups"]);
    }
    true
}

fn split(text: &str) -> Words {
    let mut spaced = String::new();
    for letter in text.to_lowercase().replace([',', ';'], " ").chars() {
        if letter.is_alphabetic() && spaced.ends_with(|previous: char| previous.is_ascii_digit()) {
            spaced.push(' ');
        }
        spaced.push(letter);
    }
    Words(spaced.split_whitespace().filter(|word| *word != "and").map(str::to_owned).collect())
}

fn skip_if(words: &mut Words, matches: impl FnOnce(&str) -> bool) -> bool {
    words.accept(|word| matches(word).then_some(())).is_some()
}

fn is_number(word: &str) -> bool {
    word.parse::<u64>().is_ok()
}

fn is_clock(word: &str) -> bool {
    word.splitn(2, ':').all(|part| part.len() <= 2 && is_number(part))
}
