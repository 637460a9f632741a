//! Parses the query of a candidate search.

use std::collections::BTreeSet;

use api::Fault;
use api::schema::uuid;
use candidates::{CandidateRequest, Group};
use placement::ProviderId;

use crate::query;
use crate::request::Query;

/// Parameters of a group begin with one of these; the rest is the name of the group.
const PREFIXES: [&str; 4] = ["resources", "required", "member_of", "in_tree"];

const BAD_VALUE: &str = "placement.query.bad_value";
const MISSING_VALUE: &str = "placement.query.missing_value";
const DUPLICATE_KEY: &str = "placement.query.duplicate_key";

/// The request, and the client's suffixes for its groups.
#[derive(Debug)]
pub(super) struct CandidateQuery {
    pub(super) request: CandidateRequest,
    pub(super) suffixes: Vec<String>,
}

impl CandidateQuery {
    pub(super) fn read(query: &Query, minor: u16) -> Result<CandidateQuery, Fault> {
        let suffix = |name: &'_ str| PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix)).map(str::to_owned);
        let suffixes: BTreeSet<String> = query.names().filter_map(suffix).collect();
        let suffixes: Vec<String> = suffixes.into_iter().collect();
        let groups = suffixes.iter().map(|suffix| group(query, suffix, minor)).collect::<Result<Vec<_>, _>>()?;
        let (root_required, root_forbidden) = root(query)?;
        let named = subtrees(query)?;
        match minor {
            36.. => check_bare_groups(&groups, &suffixes, &named)?,
            _ => check_orphans(&groups, &suffixes)?,
        }
        check_conflicts(&groups, &suffixes)?;
        let policy = query.all("group_policy").next();
        if let Some(other) = policy.filter(|policy| !["none", "isolate"].contains(policy)) {
            return Err(query::invalid(&format!("'{other:.200}' is not one of ['none', 'isolate']")));
        }
        if policy.is_none() && groups.iter().filter(|group| !group.spread).count() > 1 {
            return Err(Fault::bad_request(
                "The \"group_policy\" parameter is required when specifying more than one \"resources{N}\" parameter.",
            ));
        }
        let position = |name: &String| suffixes.iter().position(|suffix| suffix == name);
        let request = CandidateRequest {
            groups,
            isolate: policy == Some("isolate"),
            root_required,
            root_forbidden,
            same_subtree: named.iter().map(|set| set.iter().filter_map(position).collect()).collect(),
            nested: minor >= 29,
            // A limit that overflows means no limit.
            limit: query.all("limit").next().map(|limit| limit.parse().unwrap_or(usize::MAX)),
        };
        Ok(CandidateQuery { request, suffixes })
    }

    /// All traits that are named.
    pub(super) fn traits(&self) -> impl Iterator<Item = &String> {
        let CandidateRequest { root_required, root_forbidden, groups, .. } = &self.request;
        let of_groups = groups.iter().flat_map(|group| group.required.iter().flatten().chain(&group.forbidden));
        root_required.iter().chain(root_forbidden).chain(of_groups)
    }

    /// All classes that are named.
    pub(super) fn classes(&self) -> impl Iterator<Item = &String> {
        self.request.groups.iter().flat_map(|group| group.resources.keys())
    }
}

fn group(query: &Query, suffix: &str, minor: u16) -> Result<Group, Fault> {
    let [resources, required, member_of, in_tree] = PREFIXES.map(|prefix| format!("{prefix}{suffix}"));
    let traits = query::traits(query, &required, minor)?;
    let aggregates = query::aggregates(query, &member_of, minor)?;
    let tree = |text: &str| {
        let wrong =
            || query::invalid(&format!("Expected 'in_tree' parameter to be a format of uuid. Got: {text:.200}"));
        uuid(text.trim()).map(ProviderId::from_uuid).ok_or_else(wrong)
    };
    Ok(Group {
        spread: suffix.is_empty(),
        resources: query.last(&resources).map(query::resources).transpose()?.unwrap_or_default(),
        required: traits.required,
        forbidden: traits.forbidden,
        member_of: aggregates.required,
        not_member_of: aggregates.forbidden,
        in_tree: query.last(&in_tree).map(tree).transpose()?,
    })
}

/// `root_required`: comma-separated names, each with an optional `!`.
fn root(query: &Query) -> Result<(BTreeSet<String>, BTreeSet<String>), Fault> {
    if query.all("root_required").count() > 1 {
        let text = "Query parameter 'root_required' may be specified only once.";
        return Err(Fault::bad_request(text).kind(DUPLICATE_KEY));
    }
    // No microversion allows any-of traits for the root, so parse as 1.38, the last one without `in:`.
    let query::Traits { required, forbidden } = query::traits(query, "root_required", 38)?;
    let required: BTreeSet<String> = required.into_iter().flatten().collect();
    let both: Vec<&str> = required.intersection(&forbidden).map(String::as_str).collect();
    if both.is_empty() {
        return Ok((required, forbidden));
    }
    let text = format!("Conflicting required and forbidden traits found in root_required: {}", both.join(", "));
    Err(Fault::bad_request(text).kind(BAD_VALUE))
}

/// `same_subtree`: comma-separated group suffixes.
fn subtrees(query: &Query) -> Result<Vec<BTreeSet<String>>, Fault> {
    let sets = query.all("same_subtree").map(|text| {
        let names: BTreeSet<String> = text.split(',').map(|name| name.trim().to_owned()).collect();
        if names.contains("") {
            let text = "Empty string (unsuffixed group) can not be specified in `same_subtree`";
            return Err(Fault::bad_request(text).kind(BAD_VALUE));
        }
        Ok(names)
    });
    sets.collect()
}

/// Since 1.36 a group may request no resources, if `same_subtree` names it.
fn check_bare_groups(groups: &[Group], suffixes: &[String], subtrees: &[BTreeSet<String>]) -> Result<(), Fault> {
    let bare = || suffixes.iter().zip(groups).filter(|(_, group)| group.resources.is_empty()).map(|(suffix, _)| suffix);
    if bare().count() == groups.len() {
        let text = "There must be at least one resources or resources[$S] parameter.";
        return Err(Fault::bad_request(text).kind(MISSING_VALUE));
    }
    let alone: Vec<&String> = bare().filter(|suffix| !subtrees.iter().any(|set| set.contains(*suffix))).collect();
    if !alone.is_empty() {
        let text = format!(
            "Resourceless suffixed group request should be specified in `same_subtree` query param: bad group(s) - {alone:?}."
        );
        return Err(Fault::bad_request(text).kind(BAD_VALUE));
    }
    let unknown: Vec<&String> = subtrees.iter().flatten().filter(|name| !suffixes.contains(name)).collect();
    if !unknown.is_empty() {
        let text =
            format!("Real suffixes should be specified in `same_subtree`: {unknown:?} not found in {suffixes:?}.");
        return Err(Fault::bad_request(text).kind(BAD_VALUE));
    }
    Ok(())
}

/// Before 1.36 every group must request resources.
fn check_orphans(groups: &[Group], suffixes: &[String]) -> Result<(), Fault> {
    let bare = |has_constraint: fn(&Group) -> bool, prefix: &str| {
        let found =
            suffixes.iter().zip(groups).filter(|(_, group)| group.resources.is_empty() && has_constraint(group));
        found.map(|(suffix, _)| format!("{prefix}{suffix}")).collect::<Vec<_>>().join(", ")
    };
    let traits = bare(|group| !group.required.is_empty(), "required");
    if !traits.is_empty() {
        return Err(Fault::bad_request(format!(
            "All traits parameters must be associated with resources.  Found the following orphaned traits keys: {traits}"
        )));
    }
    let members = bare(|group| !group.member_of.is_empty() || !group.not_member_of.is_empty(), "member_of");
    if !members.is_empty() {
        return Err(Fault::bad_request(format!(
            "All member_of parameters must be associated with resources. Found the following orphaned member_of keys: {members}"
        )));
    }
    if groups.iter().any(|group| group.resources.is_empty()) {
        return Err(Fault::bad_request("All request groups must specify resources."));
    }
    if groups.is_empty() {
        let text = "At least one request group (`resources` or `resources{$S}`) is required.";
        return Err(Fault::bad_request(text));
    }
    Ok(())
}

/// Refuses traits that are both required and forbidden.
fn check_conflicts(groups: &[Group], suffixes: &[String]) -> Result<(), Fault> {
    let both = suffixes.iter().zip(groups).flat_map(|(suffix, group)| {
        let sets = group.required.iter().filter(|any| any.is_subset(&group.forbidden));
        sets.map(move |any| format!("required{suffix}: ({})", any.iter().cloned().collect::<Vec<_>>().join(", ")))
    });
    let both: Vec<String> = both.collect();
    if both.is_empty() {
        return Ok(());
    }
    let text = "Conflicting required and forbidden traits found in the following traits keys";
    Err(Fault::bad_request(format!("{text}: {}", both.join(", "))))
}
