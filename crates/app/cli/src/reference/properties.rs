//! The reference page of image properties and extra specs. The suite `schemas` parses its tables.

use std::fmt::Write as _;

use servers::hardware::property::{Answer, Case, Property, Source, Values};
use servers::hardware::table::{LEGACY_NAMES, SECTIONS};

use super::NOTE;

const INTRODUCTION: &str = "\
Every image property and flavor extra spec of Nova has one of four answers. Other keys are only stored.
[Virtual hardware](../tenant/hardware.md) shows how to use them.

| answer | meaning |
| --- | --- |
| applied | It has the described effect |
| translated | The nearest equivalent replaces it |
| ignored | It is accepted, and has no effect |
| refused | Running without it would break a promise, so a request for a server gets 400. `mainstay status` \
[names the public image or flavor](../operator/troubleshooting.md#property-refused) |

The first row that matches a key and its value decides, and `*` stands for any text. Listed values match in upper and lower case. A value
without a row is refused. A current name takes precedence over a legacy one, which is in parentheses.
";
const TABLE_HEAD: &str =
    "| image property | extra spec | values | answer | effect or reason |\n| --- | --- | --- | --- | --- |\n";

pub(super) fn page() -> String {
    let mut page = format!("# Image properties and extra specs\n\n{NOTE}{INTRODUCTION}");
    for section in SECTIONS {
        let _infallible = write!(page, "\n## {}\n\n{TABLE_HEAD}", section.title);
        for property in section.properties {
            page.extend(property.cases.iter().map(|case| format_row(property, case)));
        }
    }
    page
}

fn format_row(property: &Property, case: &Case) -> String {
    let image_keys = property.keys(Source::Image).map(format_image_key).collect::<Vec<_>>().join(", ");
    let flavor_keys = format_list(property.keys(Source::Flavor));
    let values = match case.values {
        Values::Any if property.cases.len() == 1 => "any".to_owned(),
        Values::Any => "any other".to_owned(),
        Values::True => "`true`".to_owned(),
        Values::OneOf(values) => format_list(values.split_whitespace()),
        Values::Matching { description, .. } => description.to_owned(),
    };
    let answer = match case.answer {
        Answer::Applied => "applied".to_owned(),
        Answer::Translated(equivalent) => format!("translated to `{equivalent}`"),
        Answer::Ignored => "ignored".to_owned(),
        Answer::Refused => "refused".to_owned(),
    };
    format!("| {image_keys} | {flavor_keys} | {values} | {answer} | {} |\n", case.note)
}

fn format_image_key(key: &str) -> String {
    let legacy = format_list(LEGACY_NAMES.iter().filter(|(_, current)| *current == key).map(|(legacy, _)| *legacy));
    if legacy.is_empty() { format!("`{key}`") } else { format!("`{key}` ({legacy})") }
}

fn format_list<'a>(items: impl Iterator<Item = &'a str>) -> String {
    items.map(|item| format!("`{item}`")).collect::<Vec<_>>().join(", ")
}
