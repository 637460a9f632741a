//! The checks of a token's claims. Pure. `jsonwebtoken`'s own validation would read the unguarded system clock.

use serde_json::{Map, Value};
use world::TimeBounds;

use super::error::{Refusal, quote};

/// The claims of a token, by name.
pub type Claims = Map<String, Value>;

/// How far a provider's clock may be ahead. Expiry has no tolerance: a new token has minutes left.
const CLOCK_SKEW_SECONDS: u64 = 60;
/// The audience of Keycloak's access tokens if their client has no audience mapper.
const KEYCLOAK_AUDIENCE: &str = "account";
/// The values of the claims `typ` (Keycloak), `token_use` (Cognito, Hydra) and `token_type` that prove no login.
const OTHER_TOKEN_TYPES: [&str; 5] = ["refresh", "refresh_token", "offline", "logout", "dpop"];

/// The claim `name`, if it is a text that is not empty.
pub(super) fn get_text<'a>(claims: &'a Claims, name: &str) -> Option<&'a str> {
    claims.get(name)?.as_str().filter(|text| !text.is_empty())
}

pub(super) fn check_issuer(found: Option<&str>, expected: &str) -> Result<(), Refusal> {
    if found == Some(expected) {
        return Ok(());
    }
    Err(Refusal::Issuer { found: quote(found), expected: quote(expected) })
}

/// The parties that a token is meant for.
pub(super) struct Recipients<'a> {
    audiences: Vec<&'a str>,
    /// The client that requested it.
    client: Option<&'a str>,
}

impl<'a> Recipients<'a> {
    pub(super) fn of(claims: &'a Claims) -> Recipients<'a> {
        let audiences = match claims.get("aud") {
            Some(Value::Array(all)) => all.iter().map(|one| one.as_str().unwrap_or_default()).collect(),
            Some(one) => vec![one.as_str().unwrap_or_default()],
            None => Vec::new(),
        };
        Recipients { audiences, client: get_text(claims, "azp").or_else(|| get_text(claims, "client_id")) }
    }

    /// A bearer token must name an accepted audience. Its client counts only if it was not requested for another service,
    /// which could otherwise log in as its callers.
    pub(super) fn check_bearer(&self, accepted: &[&str], issuer: &str) -> Result<(), Refusal> {
        let is_unspecific =
            self.audiences.is_empty() || self.audiences == [issuer] || self.audiences.contains(&KEYCLOAK_AUDIENCE);
        let client = self.client.filter(|_| is_unspecific);
        let is_accepted = self.audiences.iter().chain(&client).any(|recipient| accepted.contains(recipient));
        if is_accepted { Ok(()) } else { Err(self.refuse(accepted)) }
    }

    /// The ID token of a browser login must be issued to the cell's own client.
    pub(super) fn check_id_token(&self, client_id: &str) -> Result<(), Refusal> {
        let is_accepted = self.audiences.contains(&client_id) && self.client.is_none_or(|client| client == client_id);
        if is_accepted { Ok(()) } else { Err(self.refuse(&[client_id])) }
    }

    fn refuse(&self, expected: &[&str]) -> Refusal {
        Refusal::Audience {
            found: quote(self.audiences.clone()),
            client: quote(self.client),
            expected: expected.iter().map(|audience| (*audience).to_owned()).collect(),
        }
    }
}

pub(super) fn check_time(claims: &Claims, time: TimeBounds) -> Result<(), Refusal> {
    // The later bound, so that a clock that jumps back revives no token.
    let now = time.latest().as_secs();
    let expires = get_seconds(claims, "exp")?.ok_or(Refusal::MissingClaim("exp"))?;
    if expires <= now {
        return Err(Refusal::Expired(now - expires));
    }
    let starts = get_seconds(claims, "nbf")?.max(get_seconds(claims, "iat")?).unwrap_or_default();
    if starts > now + CLOCK_SKEW_SECONDS {
        return Err(Refusal::NotYetValid(starts - now));
    }
    Ok(())
}

fn get_seconds(claims: &Claims, name: &'static str) -> Result<Option<u64>, Refusal> {
    // A time may have a fraction. The cast saturates.
    let convert = |value: &Value| value.as_f64().map(|seconds| seconds as u64).ok_or(Refusal::MissingClaim(name));
    claims.get(name).map(convert).transpose()
}

/// Refuses the other tokens that a provider signs with the same key.
pub(super) fn check_type(claims: &Claims) -> Result<(), Refusal> {
    let mut types = ["typ", "token_use", "token_type"].into_iter().filter_map(|name| get_text(claims, name));
    if let Some(other) = types.find(|found| OTHER_TOKEN_TYPES.iter().any(|other| found.eq_ignore_ascii_case(other))) {
        return Err(Refusal::TokenType(quote(other)));
    }
    if claims.get("events").is_some_and(Value::is_object) {
        return Err(Refusal::TokenType("it reports a logout or another event".to_owned()));
    }
    if claims.contains_key("cnf") {
        return Err(Refusal::TokenType("it is bound to a key of its client".to_owned()));
    }
    Ok(())
}

/// Refuses claims that do not describe a user completely.
pub(crate) fn check_user(claims: &Claims) -> Result<(), Refusal> {
    get_text(claims, "sub").ok_or(Refusal::MissingClaim("sub"))?;
    // Entra ID replaces a long list by a reference. Taken as empty, it would end the user's memberships.
    let has_reference = claims.get("_claim_names").is_some_and(|names| names.get("groups").is_some());
    if (has_reference || claims.contains_key("hasgroups")) && !claims.contains_key("groups") {
        return Err(Refusal::GroupOverage);
    }
    Ok(())
}
