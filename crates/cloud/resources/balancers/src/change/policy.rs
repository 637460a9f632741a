//! Creates, updates and deletes L7 policies and their rules.

use node_spec::balancer::{POLICIES_MAX, POLICY_RULES_MAX, RULES_MAX, RedirectCode};

use super::edit::{Edit, check_count, non_empty, set_or_reset};
use super::pool;
use crate::choice::ActionType;
use crate::error::BalancerError;
use crate::id::{ListenerId, ObjectKind, PolicyId, RuleId};
use crate::model::{Action, L7Policy, L7Rule, Redirect};
use crate::request::{NewPolicy, NewRule, PolicyUpdate, RuleUpdate};

pub(super) fn create(
    edit: &mut Edit<'_, '_>,
    listener: ListenerId,
    new: &NewPolicy,
) -> Result<PolicyId, BalancerError> {
    check_count("L7 policies", edit.tree.count(ObjectKind::L7Policy) + 1, POLICIES_MAX)?;
    let id = PolicyId::from_uuid(edit.new_id(ObjectKind::L7Policy, &new.settings.attributes)?);
    let action = action(edit, &new.settings, None)?;
    let policy = L7Policy { id, common: edit.stamp.create(&new.settings.attributes)?, action, rules: Vec::new() };
    let policies = &mut edit.listener(listener)?.policies;
    policies.insert(index_at(new.settings.position.unwrap_or(u32::MAX), policies.len())?, policy);
    for rule in &new.rules {
        create_rule(edit, id, rule)?;
    }
    Ok(id)
}

pub(super) fn update(edit: &mut Edit<'_, '_>, id: PolicyId, update: &PolicyUpdate) -> Result<(), BalancerError> {
    let (listener, index) = locate(edit, id)?;
    let mut policy = edit.listener(listener)?.policies.remove(index);
    policy.action = action(edit, update, Some(&policy.action))?;
    edit.stamp.update(&mut policy.common, &update.attributes)?;
    let policies = &mut edit.listener(listener)?.policies;
    let index = update.position.map_or(Ok(index), |position| index_at(position, policies.len()))?;
    policies.insert(index, policy);
    Ok(())
}

pub(super) fn delete(edit: &mut Edit<'_, '_>, id: PolicyId) -> Result<(), BalancerError> {
    let (listener, index) = locate(edit, id)?;
    edit.listener(listener)?.policies.remove(index);
    Ok(())
}

/// The listener of a policy, and its index there.
fn locate(edit: &Edit<'_, '_>, id: PolicyId) -> Result<(ListenerId, usize), BalancerError> {
    let found = edit.tree.balancer.listeners.iter().find_map(|it| Some((it.id, it.position(id)? - 1)));
    found.ok_or_else(|| BalancerError::missing(ObjectKind::L7Policy, &id))
}

/// The index at which a policy is inserted among `others`.
fn index_at(position: u32, others: usize) -> Result<usize, BalancerError> {
    let index = position.checked_sub(1).ok_or_else(|| BalancerError::invalid("The first position is 1."))?;
    Ok(usize::try_from(index).map_or(others, |index| index.min(others)))
}

/// The action after `update`, for a policy that had `current`.
fn action(edit: &mut Edit<'_, '_>, update: &PolicyUpdate, current: Option<&Action>) -> Result<Action, BalancerError> {
    let (url, prefix) = (non_empty(update.redirect_url.as_deref()), non_empty(update.redirect_prefix.as_deref()));
    let targets = [
        (ActionType::RedirectToPool, "redirect_pool_id", update.redirect_pool.is_some()),
        (ActionType::RedirectToUrl, "redirect_url", url.is_some()),
        (ActionType::RedirectPrefix, "redirect_prefix", prefix.is_some()),
    ];
    let mut given = targets.into_iter().filter(|(_, _, is_given)| *is_given).peekable();
    let kind = update.action.or(given.peek().map(|(kind, ..)| *kind)).or(current.map(Action::kind));
    let kind = kind.ok_or_else(|| BalancerError::invalid("An L7 policy needs an action."))?;
    let has_no = |name: &str| BalancerError::Invalid(format!("An L7 policy with action {kind} has no {name}."));
    let needs = |name: &str| BalancerError::Invalid(format!("An L7 policy with action {kind} needs {name}."));
    if let Some((_, name, _)) = given.find(|(other, ..)| *other != kind) {
        return Err(has_no(name));
    }

    let retained = current.filter(|current| current.kind() == kind);
    let default_code = RedirectCode::default().get();
    let mut code = current.and_then(Action::redirect).map_or(default_code, |redirect| redirect.code);
    set_or_reset(&mut code, update.redirect_http_code, default_code);
    let redirect = |location: Option<String>, name: &str| {
        let location = location.or_else(|| Some(retained?.redirect()?.location.clone()));
        location.map(|location| Redirect { location, code }).ok_or_else(|| needs(name))
    };
    let action = match kind {
        ActionType::Reject => Action::Reject,
        ActionType::RedirectToPool => Action::Pool(match &update.redirect_pool {
            Some(reference) => pool::resolve(edit, reference)?,
            None => retained.and_then(Action::pool).ok_or_else(|| needs("redirect_pool_id"))?,
        }),
        ActionType::RedirectToUrl => Action::Url(redirect(url, "redirect_url")?),
        ActionType::RedirectPrefix => Action::Prefix(redirect(prefix, "redirect_prefix")?),
    };
    if action.redirect().is_none() && update.redirect_http_code.flatten().is_some() {
        return Err(has_no("redirect_http_code"));
    }
    Ok(action)
}

/// The rules of a policy, which is marked as changed.
fn rules_of<'a>(edit: &'a mut Edit<'_, '_>, id: PolicyId) -> Result<&'a mut Vec<L7Rule>, BalancerError> {
    let (stamp, (listener, index)) = (edit.stamp, locate(edit, id)?);
    let policy = &mut edit.listener(listener)?.policies[index];
    stamp.touch(&mut policy.common);
    Ok(&mut policy.rules)
}

pub(super) fn create_rule(edit: &mut Edit<'_, '_>, policy: PolicyId, new: &NewRule) -> Result<RuleId, BalancerError> {
    check_count("L7 rules", edit.tree.count(ObjectKind::L7Rule) + 1, RULES_MAX)?;
    let id = RuleId::from_uuid(edit.new_id(ObjectKind::L7Rule, &new.attributes)?);
    let common = edit.stamp.create(&new.attributes)?;
    let rules = rules_of(edit, policy)?;
    if rules.len() >= POLICY_RULES_MAX {
        let text = format!("L7 policy {policy} has the maximum of {POLICY_RULES_MAX} rules. Add another policy.");
        return Err(BalancerError::Conflict(text));
    }
    let (key, value) = (non_empty(new.key.as_deref()), new.value.clone());
    rules.push(L7Rule { id, common, kind: new.kind, comparison: new.comparison, key, value, invert: new.invert });
    Ok(id)
}

pub(super) fn update_rule(
    edit: &mut Edit<'_, '_>,
    policy: PolicyId,
    id: RuleId,
    update: &RuleUpdate,
) -> Result<(), BalancerError> {
    let stamp = edit.stamp;
    let found = rules_of(edit, policy)?.iter_mut().find(|rule| rule.id == id);
    let rule = found.ok_or_else(|| BalancerError::missing(ObjectKind::L7Rule, &id))?;
    rule.kind = update.kind.unwrap_or(rule.kind);
    rule.comparison = update.comparison.unwrap_or(rule.comparison);
    rule.invert = update.invert.unwrap_or(rule.invert);
    if let Some(key) = &update.key {
        rule.key = non_empty(key.as_deref());
    }
    if let Some(value) = &update.value {
        rule.value.clone_from(value);
    }
    stamp.update(&mut rule.common, &update.attributes)
}

pub(super) fn delete_rule(edit: &mut Edit<'_, '_>, policy: PolicyId, id: RuleId) -> Result<(), BalancerError> {
    let rules = rules_of(edit, policy)?;
    let index = rules.iter().position(|rule| rule.id == id);
    rules.remove(index.ok_or_else(|| BalancerError::missing(ObjectKind::L7Rule, &id))?);
    Ok(())
}
