//! Filters for image lists.

use std::collections::{BTreeMap, BTreeSet};

use api::Fault;
use images::Image;
use world::Wall;

use crate::field::Field;

/// One condition.
pub(crate) enum Filter {
    /// A field has one of these values, which are sorted and distinct.
    Field(Field, Vec<String>),
    Tag(String),
    SizeMin(u64),
    SizeMax(u64),
    Protected(bool),
    Timestamp(Field, Comparison, Wall),
    Property(String, String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Comparison {
    Greater,
    GreaterOrEqual,
    Less,
    LessOrEqual,
    Equal,
    Unequal,
}

impl Filter {
    /// Parses a query parameter. A name that is not an attribute filters by custom property.
    pub(crate) fn parse(name: String, value: String) -> Result<Filter, Fault> {
        Ok(match name.as_str() {
            "tag" => Filter::Tag(value),
            "size_min" => Filter::SizeMin(number(&name, &value)? as u64),
            "size_max" => Filter::SizeMax(number(&name, &value)? as u64),
            "protected" => Filter::Protected(boolean(&name, &value)?),
            "created_at" => timestamp_filter(Field::Created, &value)?,
            "updated_at" => timestamp_filter(Field::Updated, &value)?,
            _ => match Field::of_filter(&name) {
                Some(field) => Filter::Field(field, values(&name, field, value)?),
                None => Filter::Property(name, value),
            },
        })
    }

    pub(crate) fn matches(&self, image: &Image) -> bool {
        let size = || image.file_bytes();
        match self {
            Filter::Field(field, values) => field.text(image).is_some_and(|text| values.binary_search(&text).is_ok()),
            Filter::Tag(tag) => image.tags.contains(tag),
            Filter::SizeMin(min) => size().is_some_and(|size| size >= *min),
            Filter::SizeMax(max) => size().is_some_and(|size| size <= *max),
            Filter::Protected(protected) => image.protected == *protected,
            Filter::Timestamp(field, comparison, wall) => {
                // The API shows whole seconds, so compare at that precision.
                let order = field.timestamp(image).as_secs().cmp(&wall.as_secs());
                match comparison {
                    Comparison::Greater => order.is_gt(),
                    Comparison::GreaterOrEqual => order.is_ge(),
                    Comparison::Less => order.is_lt(),
                    Comparison::LessOrEqual => order.is_le(),
                    Comparison::Equal => order.is_eq(),
                    Comparison::Unequal => order.is_ne(),
                }
            }
            Filter::Property(name, value) => image.properties.get(name) == Some(value),
        }
    }
}

/// Parses a single value, optionally prefixed with `eq:`, or a list prefixed with `in:`.
fn values(name: &str, field: Field, value: String) -> Result<Vec<String>, Fault> {
    match field {
        Field::Id | Field::Name | Field::Status | Field::DiskFormat | Field::ContainerFormat => {}
        Field::Size | Field::VirtualSize | Field::MinDisk | Field::MinRam => {
            return Ok(vec![number(name, &value)?.to_string()]);
        }
        Field::Owner | Field::Checksum | Field::HashAlgorithm | Field::HashValue | Field::Created | Field::Updated => {
            return Ok(vec![value]);
        }
    }
    match value.split_once(':') {
        Some(("in", list)) => parse_list(list),
        Some(("eq", only)) => Ok(vec![only.to_owned()]),
        Some((operator @ ("neq" | "gt" | "gte" | "lt" | "lte"), _)) => Err(Fault::bad_request(format!(
            "The operator {operator} applies only to timestamps. Use eq or in for {name}."
        ))),
        // A name may contain a colon.
        Some(_) | None => Ok(vec![value]),
    }
}

/// Parses comma-separated values, and sorts them. A value that contains a comma is quoted.
fn parse_list(list: &str) -> Result<Vec<String>, Fault> {
    let mut rest = list;
    let mut values = BTreeSet::new();
    let bad = || Fault::bad_request(format!("Invalid filter value {list}. Quotes are not closed."));
    loop {
        let (value, remainder) = match rest.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"').ok_or_else(bad)?,
            None => rest.split_at(rest.find(',').unwrap_or(rest.len())),
        };
        values.insert(value.to_owned());
        match remainder.strip_prefix(',') {
            Some(more) => rest = more,
            None if remainder.is_empty() => return Ok(values.into_iter().collect()),
            None => return Err(bad()),
        }
    }
}

fn timestamp_filter(field: Field, value: &str) -> Result<Filter, Fault> {
    let words = BTreeMap::from([
        ("gt", Comparison::Greater),
        ("gte", Comparison::GreaterOrEqual),
        ("lt", Comparison::Less),
        ("lte", Comparison::LessOrEqual),
        ("eq", Comparison::Equal),
        ("neq", Comparison::Unequal),
    ]);
    let split = value.split_once(':').and_then(|(word, rest)| Some((*words.get(word)?, rest)));
    let (comparison, text) = split.unwrap_or((Comparison::Equal, value));
    let wall = api::time::parse(text).ok_or_else(|| Fault::bad_request(format!("Invalid time value: {text}")))?;
    Ok(Filter::Timestamp(field, comparison, wall))
}

pub(crate) fn number(name: &str, value: &str) -> Result<usize, Fault> {
    value
        .parse()
        .map_err(|_| Fault::bad_request(format!("The value of {name} must be a whole number of zero or more.")))
}

pub(crate) fn boolean(name: &str, value: &str) -> Result<bool, Fault> {
    match value.to_ascii_lowercase().as_str() {
        "true" | "1" => Ok(true),
        "false" | "0" => Ok(false),
        _ => Err(Fault::bad_request(format!("The value of {name} must be true or false."))),
    }
}

pub(crate) fn word<T>(name: &str, value: &str, from: impl Fn(&str) -> Option<T>) -> Result<T, Fault> {
    from(value).ok_or_else(|| Fault::bad_request(format!("Invalid {name} value: {value}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_values_are_sorted_and_distinct() {
        let list = format!("{}\"a,b\",b", "c,".repeat(5000));
        assert_eq!(parse_list(&list).unwrap(), ["a,b", "b", "c"]);
    }
}
