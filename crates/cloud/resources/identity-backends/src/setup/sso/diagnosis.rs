//! Explains a login through a provider, with the code that performs one. It continues after a problem, so that one test
//! names all of them.

use identity::federation::Federation;
use identity::mapping::{self, MappingError, Mismatch, RuleOutcome};
use proto::operator::v1 as wire;
use serde_json::Value;

use super::SsoSetup;
use super::settings::check_provider;
use super::state::ProviderState;
use crate::oidc::{Claims, OidcError, Provider, ProviderConfig, Refusal, check_user, unverified_claims};
use crate::setup::access::query;
use crate::setup::error::SetupError;
use crate::setup::policy::{Policy, is_uuid};
use crate::setup::report::{LoginOutcome, to_problem};

pub(super) async fn explain_login(
    setup: &SsoSetup,
    state: &ProviderState,
    request: &wire::TestProviderRequest,
) -> Result<wire::LoginReport, SetupError> {
    let identity = &*setup.identity;
    let mut report = wire::LoginReport::default();
    if !state.record.is_active() {
        report
            .problems
            .push(to_problem("the provider is disabled. Enable it with `mainstay sso set NAME --enabled true`"));
    }
    let Some((protocol, mapping)) = state.protocol.as_ref().zip(state.mapping.as_ref()) else {
        report.problems.push(to_problem("the provider has no protocol with a mapping. Repeat `mainstay sso add`"));
        return Ok(report);
    };
    let Some(claims) = Box::pin(read_claims(setup, state, request, &mut report.problems)).await? else {
        report.passed = report.problems.is_empty();
        return Ok(report);
    };
    report.attributes = claims.iter().map(|(name, value)| describe_claim(name, value)).collect();
    let indexed = mapping::Claims::new(&claims);
    if !state.record.accepts_remote_id(protocol, &indexed) {
        report.problems.push(to_problem(
            "the issuer is not a remote id of the provider. Add it with `openstack identity provider set`",
        ));
    }
    let evaluation = mapping.compile().map_err(identity::Error::from)?.evaluate(&indexed);
    report.rules = evaluation.rules.iter().map(|outcome| describe_rule(state.policy.as_ref(), outcome)).collect();
    let mapped = match evaluation.result {
        Ok(mapped) => mapped,
        Err(error) => {
            let mismatch = evaluation.rules.first().and_then(|outcome| outcome.mismatch.as_ref());
            // Generated rules differ only in their last condition, so the first rule stands for all.
            report.problems.push(match mismatch.filter(|_| error == MappingError::NoMatch) {
                Some(mismatch) => explain_mismatch(state, mismatch),
                None => to_problem(error),
            });
            return Ok(report);
        }
    };
    let preview = match Federation::new(identity).preview(&state.record, &mapped).await {
        Ok(preview) => preview,
        Err(error) => {
            report.problems.push(to_problem(error));
            return Ok(report);
        }
    };
    let names = state.list_group_names();
    let outcome = LoginOutcome {
        user: &preview.user,
        groups: &preview.groups,
        names: &names,
        roles: &preview.roles,
        provider: Some(&state.record.id),
    };
    let mut report = query(identity, |reader| Ok(outcome.complete(reader, report.clone())?)).await?;
    if !preview.unknown_groups.is_empty() {
        report.problems.push(wire::LoginProblem {
            cause: format!("the mapping names groups that do not exist: {:?}", preview.unknown_groups),
            fix: "Create those that need a role with `openstack group create`".to_owned(),
        });
    }
    Ok(report)
}

/// The claims of the request, also those of a refused token.
async fn read_claims(
    setup: &SsoSetup,
    state: &ProviderState,
    request: &wire::TestProviderRequest,
    problems: &mut Vec<wire::LoginProblem>,
) -> Result<Option<Claims>, SetupError> {
    if request.token.is_empty() && !request.claims.is_empty() {
        let claims: Claims = serde_json::from_str(&request.claims).map_err(SetupError::Claims)?;
        problems.extend(check_user(&claims).err().map(to_problem));
        return Ok(Some(claims));
    }
    let identity = &*setup.identity;
    let config = ProviderConfig::load(identity, &state.record)?;
    if request.token.is_empty() {
        problems.extend(check_provider(setup, &config).await.err().map(to_problem));
        return Ok(None);
    }
    let token = extract_token(&request.token);
    match Provider::new(identity.world(), config.clone())?.verify_bearer(&token).await {
        Ok(claims) => Ok(Some(claims)),
        Err(error) => {
            let mut problem = to_problem(&error);
            if matches!(error, OidcError::Refused(Refusal::Audience { .. })) && !config.client_id.is_empty() {
                problem.fix = format!(
                    "Accept the token's client with `mainstay sso set {} --cli-client-id CLIENT`. Or, in Keycloak, give \
                     that client a mapper of the type Audience that includes {}",
                    config.id, config.client_id
                );
            }
            problems.push(problem);
            Ok(unverified_claims(&token))
        }
    }
}

/// Accepts a token endpoint's whole response, a quoted or wrapped token, and an `Authorization` header.
fn extract_token(text: &str) -> String {
    let json: Value = serde_json::from_str(text).unwrap_or_default();
    let token = [&json["access_token"], &json["id_token"], &json["value"], &json].into_iter().find_map(Value::as_str);
    let is_label = |word: &&str| ["authorization:", "bearer"].iter().any(|label| word.eq_ignore_ascii_case(label));
    token.unwrap_or(text).split_whitespace().skip_while(is_label).collect()
}

fn describe_claim(name: &str, value: &Value) -> wire::LoginAttribute {
    let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    let values = items.iter().map(|item| item.as_str().map_or_else(|| item.to_string(), str::to_owned)).collect();
    wire::LoginAttribute { name: name.to_owned(), values }
}

fn describe_rule(policy: Option<&Policy>, outcome: &RuleOutcome) -> wire::LoginRule {
    let group = policy.and_then(|policy| policy.groups.iter().nth(outcome.number - 1));
    let detail = match (&outcome.mismatch, group) {
        // The user's groups would be repeated for each rule.
        (Some(Mismatch::MissingValue { claim, .. }), Some(group))
            if policy.is_some_and(|policy| !policy.conditions.contains_key(claim)) =>
        {
            format!("not in group {group}")
        }
        (Some(mismatch), _) => mismatch.to_string(),
        (None, Some(group)) => format!("group {group}"),
        (None, None) => outcome.notes.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "),
    };
    wire::LoginRule {
        number: u32::try_from(outcome.number).unwrap_or(u32::MAX),
        matched: outcome.mismatch.is_none(),
        detail,
    }
}

fn explain_mismatch(state: &ProviderState, mismatch: &Mismatch) -> wire::LoginProblem {
    let policy = state.policy.as_ref();
    let command = format!("mainstay sso set {}", state.record.id);
    let is_groups = |claim: &String| policy.map_or(claim.ends_with("groups"), |policy| policy.groups_claim == *claim);
    let fix = match (mismatch, policy) {
        (Mismatch::MissingClaim { claim }, _) if is_groups(claim) => format!(
            "The user is in no group, or the provider sends none. Keycloak: give the client a mapper of the type Group \
             Membership. Entra ID: add the groups claim under Token configuration. Okta, Dex: `{command} --scope groups`. \
             For another claim, use --groups-claim"
        ),
        (Mismatch::MissingClaim { claim }, Some(policy)) if *claim == policy.user_claim => {
            format!("Request the scope profile, or choose another claim, as in `{command} --user-claim email`")
        }
        (Mismatch::MissingValue { claim, .. }, Some(policy)) if policy.conditions.contains_key(claim) => {
            format!("If this login should work, add its value with `{command} --require CLAIM=VALUE`")
        }
        (Mismatch::MissingValue { found, .. }, Some(policy)) => {
            return wire::LoginProblem {
                cause: format!("none of the user's groups {found:?} has a role"),
                fix: format!("{}: `{command} --grant GROUP=member@PROJECT`", suggest_group(policy, found)),
            };
        }
        _ => "Change the claim at the provider, or the rule".to_owned(),
    };
    wire::LoginProblem { cause: format!("no rule matches: {mismatch}"), fix }
}

/// Recognises a granted group that the provider spells differently.
fn suggest_group(policy: &Policy, found: &[String]) -> String {
    // The last part of a path, or the first value of a DN.
    let simplify = |name: &str| {
        name.split(',').next().and_then(|part| part.rsplit(['/', '=', '\\']).next()).map(str::to_lowercase)
    };
    for sent in found {
        if let Some(granted) = policy.groups.iter().find(|granted| simplify(granted) == simplify(sent)) {
            return format!(
                "The provider sends {sent:?}, but the grant names {granted:?}. Use the provider's spelling"
            );
        }
    }
    if found.iter().any(|name| is_uuid(name)) && !policy.groups.iter().any(|name| is_uuid(name)) {
        return "The provider sends the ids of groups, not their names. Use the group's object id".to_owned();
    }
    "Add the user to a group that has one, or grant one".to_owned()
}
