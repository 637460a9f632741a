//! Parses query filters: traits, aggregates and amounts, each with its own syntax.

use std::collections::{BTreeMap, BTreeSet};

use api::Fault;
use api::schema::uuid;
use placement::ResourceClass;
use world::ids::uuid::Uuid;

use crate::request::Query;

/// Refuses a query.
pub(crate) fn invalid(text: &str) -> Fault {
    Fault::bad_request(format!("Invalid query string parameters: {text}"))
}

/// Required and forbidden traits.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Traits {
    /// At least one of each set.
    pub(crate) required: Vec<BTreeSet<String>>,
    /// None of these.
    pub(crate) forbidden: BTreeSet<String>,
}

/// `required`: comma-separated names; since 1.22 `!NAME`, since 1.39 `in:NAME,NAME` and repeated parameters.
pub(crate) fn traits(query: &Query, name: &str, minor: u16) -> Result<Traits, Fault> {
    let mut traits = Traits::default();
    // Earlier versions use the last parameter only.
    let all: Vec<&str> = if minor >= 39 { query.all(name).collect() } else { query.last(name).into_iter().collect() };
    for text in all {
        traits.read(text, minor)?;
    }
    Ok(traits)
}

impl Traits {
    fn read(&mut self, text: &str, minor: u16) -> Result<(), Fault> {
        let names = |text: &str| text.split(',').map(|name| name.trim().to_owned()).collect::<Vec<_>>();
        if let Some(any) = text.strip_prefix("in:") {
            let form = "The format 'in:HW_CPU_X86_VMX,CUSTOM_MAGIC'";
            if minor < 39 {
                return Err(invalid(&format!("{form} only supported since microversion 1.39. Got: {text}")));
            }
            let any = names(any);
            if any.iter().any(String::is_empty) {
                let form = "Expected 'required' parameter value of the form: in:HW_CPU_X86_VMX,CUSTOM_MAGIC";
                return Err(invalid(&format!("{form}. Got an empty trait in: {text}")));
            }
            if any.iter().any(|name| name.starts_with('!')) {
                return Err(invalid(&format!("{form} does not support forbidden traits. Got: {text}")));
            }
            self.required.push(any.into_iter().collect());
            return Ok(());
        }
        let form = if minor >= 22 { "HW_CPU_X86_VMX,!CUSTOM_MAGIC" } else { "HW_CPU_X86_VMX,CUSTOM_MAGIC" };
        let expected = format!("Expected 'required' parameter value of the form: {form}");
        for name in names(text) {
            match name.strip_prefix('!').map(|name| name.trim_start_matches('!')) {
                Some("") => return Err(invalid(&format!("{expected}. Got an empty trait in: {text}"))),
                None if name.is_empty() => {
                    return Err(invalid(&format!("{expected}. Got an empty trait in: {text}")));
                }
                Some(_) if minor < 22 => return Err(invalid(&format!("{expected}. Got: {text}"))),
                Some(name) => drop(self.forbidden.insert(name.to_owned())),
                None => self.required.push([name].into()),
            }
        }
        Ok(())
    }
}

/// Required and forbidden aggregates.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Aggregates {
    /// At least one of each set.
    pub(crate) required: Vec<BTreeSet<Uuid>>,
    /// None of these.
    pub(crate) forbidden: BTreeSet<Uuid>,
}

/// `member_of`: an id, or `in:ID,ID`; since 1.24 repeated parameters, since 1.32 the prefix `!`.
pub(crate) fn aggregates(query: &Query, name: &str, minor: u16) -> Result<Aggregates, Fault> {
    if minor < 24 && query.all(name).count() > 1 {
        return Err(Fault::bad_request(format!("Multiple {name} parameters are not supported")));
    }
    let mut aggregates = Aggregates::default();
    for text in query.all(name) {
        let (forbidden, rest) = text.strip_prefix('!').map_or((false, text), |rest| (true, rest));
        let list = rest.strip_prefix("in:");
        if list.is_none() && rest.contains(',') {
            return Err(Fault::bad_request(format!(
                "Multiple values for 'member_of' must be prefixed with the 'in:' or '!in:' keyword using the valid \
                 microversion. Got: {text}"
            )));
        }
        let mut ids = BTreeSet::new();
        for one in list.map_or_else(|| vec![rest], |list| list.split(',').collect()) {
            let wrong = || invalid(&format!("Expected 'member_of' parameter to contain valid UUID(s). Got: {one}"));
            ids.insert(uuid(one).ok_or_else(wrong)?);
        }
        if !forbidden {
            aggregates.required.push(ids);
        } else if minor >= 32 {
            aggregates.forbidden.extend(ids);
        } else {
            let text = format!("Forbidden {name} parameters are not supported in the specified microversion");
            return Err(Fault::bad_request(text));
        }
    }
    Ok(aggregates)
}

/// `resources`: comma-separated `CLASS:AMOUNT` pairs.
pub(crate) fn resources(text: &str) -> Result<BTreeMap<ResourceClass, u64>, Fault> {
    let malformed = |got: &str| {
        Fault::bad_request(format!(
            "Badly formed resources parameter. Expected resources query string parameter in form: \
             ?resources=VCPU:2,MEMORY_MB:1024. Got: {got}."
        ))
    };
    if text.trim().is_empty() {
        return Err(malformed("empty string"));
    }
    let mut resources = BTreeMap::new();
    for one in text.split(',') {
        let (class, amount) =
            one.split_once(':').filter(|(_, amount)| !amount.contains(':')).ok_or_else(|| malformed(one))?;
        let wrong = || format!("Requested resource {class} expected positive integer amount. Got: {amount}.");
        let number: i128 = amount.trim().parse().map_err(|_| Fault::bad_request(wrong()))?;
        if number < 1 {
            let text = format!("Requested resource {class} requires amount >= 1. Got: {number}.");
            return Err(Fault::bad_request(text));
        }
        resources.insert(class.to_owned(), u64::try_from(number).unwrap_or(u64::MAX));
    }
    Ok(resources)
}
