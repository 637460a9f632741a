//! `/ec2tokens` and `/s3tokens`: signature validation for EC2- and S3-compatible services.
//!
//! Only services and administrators may call them. Otherwise a captured signed request, such as a presigned URL, could
//! be exchanged for a token.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::body::{Any, BodyType, IgnoredMembers, OrNull, Value};
use api::{Body, Dialect, Fault, Json, Repeat, Routes};
use http::{HeaderMap, StatusCode};
use identity::login::SignedPayload;
use identity::signature::{SignedRequest, SignedText};
use identity::{Identity, VerifiedToken};
use world::Wall;

use crate::field_types::AnyText;
use crate::tokens::{enforces_access_rules, login_fault, token_response, with_token};
use crate::{Call, login_audit, policy};

pub(crate) fn routes() -> Routes<Arc<Identity>> {
    Routes::new(Dialect::Keystone).post("/ec2tokens", ec2, Repeat::harmless()).post("/s3tokens", s3, Repeat::harmless())
}

api::body! {
    /// A signed EC2 request, under one of these names.
    struct Ec2Body {
        "credentials" => credentials: OrNull<Ec2Request>,
        "credential" => credential: OrNull<Ec2Request>,
        "ec2Credentials" => ec2: OrNull<Ec2Request>,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// The parts of a request.
    struct Ec2Request {
        /// The access key.
        "access" => access: AnyText,
        "signature" => signature: OrNull<AnyText>,
        /// The host that the client has sent it to.
        "host" => host: OrNull<AnyText>,
        "verb" => verb: OrNull<AnyText>,
        "path" => path: OrNull<AnyText>,
        /// The parameters by name, without the signature.
        "params" => params: OrNull<Any>,
        /// The headers by name.
        "headers" => headers: OrNull<Any>,
        /// The SHA-256 of the body.
        "body_hash" => body_hash: OrNull<AnyText>,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// A signed S3 request, under one of these names.
    struct S3Body {
        "credentials" => credentials: OrNull<S3Text>,
        "credential" => credential: OrNull<S3Text>,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// A string to sign, with its signature.
    struct S3Text {
        /// The access key.
        "access" => access: AnyText,
        "signature" => signature: OrNull<AnyText>,
        /// The string to sign, in base64.
        "token" => text: AnyText,
        "*" => _others: IgnoredMembers,
    }
}

/// Converts an object's values to strings. Some services send JSON numbers.
fn texts(values: Option<Value>) -> BTreeMap<String, String> {
    let text = |value: Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let all = values.and_then(|values| values.as_object().cloned()).unwrap_or_default();
    all.into_iter().map(|(name, value)| (name, text(value))).collect()
}

/// Parses the timestamp of a signed request: `2026-11-22T12:00:00Z` or `20261122T120000Z`.
fn parse_timestamp(text: &str) -> Option<Wall> {
    let digits: String = text.chars().filter(char::is_ascii_digit).collect();
    let is_basic = text.len() == 16 && digits.len() == 14 && text.ends_with('Z');
    if !is_basic {
        return api::time::parse(text);
    }
    let part = |from: usize, to: usize| digits.get(from..to).unwrap_or_default();
    let (day, time) = ([part(0, 4), part(4, 6), part(6, 8)], [part(8, 10), part(10, 12), part(12, 14)]);
    api::time::parse(&format!("{}T{}Z", day.join("-"), time.join(":")))
}

/// A key pair may have been created with an application credential that has access rules. A service that ignores them
/// would permit every request.
fn check_rules(verified: &VerifiedToken, request_headers: &HeaderMap) -> Result<(), Fault> {
    if verified.caller.access_rules.is_empty() || enforces_access_rules(request_headers) {
        return Ok(());
    }
    Err(Fault::unauthorized("This service does not enforce the access rules of the credential."))
}

fn missing() -> Fault {
    Fault::bad_request("Expecting to find 'credentials' in the request body.")
}

/// The content of a request to either route.
pub(crate) struct SignatureCheck {
    pub(crate) access: String,
    pub(crate) payload: SignedPayload,
    signed_at: Option<Wall>,
}

impl SignatureCheck {
    /// Reads a body of `/ec2tokens` that has not been validated.
    pub(crate) fn read_ec2(body: Value) -> Option<SignatureCheck> {
        SignatureCheck::from_ec2(Ec2Body::read(body)?).ok()
    }

    /// Reads a body of `/s3tokens` that has not been validated.
    pub(crate) fn read_s3(body: Value) -> Option<SignatureCheck> {
        SignatureCheck::from_s3(S3Body::read(body)?).ok()
    }

    fn from_ec2(input: Ec2Body) -> Result<SignatureCheck, Fault> {
        let input = input.credentials.or(input.credential).or(input.ec2).ok_or_else(missing)?;
        let headers = texts(input.headers).into_iter().map(|(name, value)| (name.to_lowercase(), value)).collect();
        let request = SignedRequest {
            signature: input.signature.unwrap_or_default(),
            verb: input.verb.unwrap_or_default(),
            host: input.host.unwrap_or_default(),
            path: input.path.unwrap_or_default(),
            params: texts(input.params),
            headers,
            body_hash: input.body_hash.unwrap_or_default(),
        };
        let unreadable = || Fault::unauthorized("Credential timestamp is invalid.");
        let at = request.time().map(|text| parse_timestamp(text).ok_or_else(unreadable)).transpose()?;
        Ok(SignatureCheck { access: input.access, payload: SignedPayload::Request(request), signed_at: at })
    }

    fn from_s3(input: S3Body) -> Result<SignatureCheck, Fault> {
        let input = input.credentials.or(input.credential).ok_or_else(missing)?;
        let unreadable = || Fault::bad_request("Invalid input for field 'credentials/token': it is not base64");
        let text = SignedText::decode(&input.text).ok_or_else(unreadable)?;
        let signed = SignedPayload::Text(SignedText { signature: input.signature.unwrap_or_default(), text });
        Ok(SignatureCheck { access: input.access, payload: signed, signed_at: None })
    }
}

async fn ec2(
    Call { caller, cx, cloud }: Call,
    request_headers: HeaderMap,
    Body(input): Body<Ec2Body>,
) -> Result<(StatusCode, HeaderMap, Json<Value>), Fault> {
    policy::service(&caller, "ec2tokens_validate")?;
    let check = SignatureCheck::from_ec2(input)?;
    login_audit::begin_signed();
    let issued = cloud.login_signed(&check.access, &check.payload, check.signed_at).await;
    let (token, verified) = issued.inspect_err(login_audit::failed).map_err(|error| login_fault(&cx, error))?;
    login_audit::accepted(&verified.caller);
    check_rules(&verified, &request_headers)?;
    let (headers, body) = token_response(&cloud, &cx, &verified, &[]).await?;
    Ok((StatusCode::OK, with_token(headers, &token)?, Json(body)))
}

/// The service learns the signer's identity, but gets no token.
async fn s3(
    Call { caller, cx, cloud }: Call,
    request_headers: HeaderMap,
    Body(input): Body<S3Body>,
) -> Result<(StatusCode, HeaderMap, Json<Value>), Fault> {
    policy::service(&caller, "s3tokens_validate")?;
    let check = SignatureCheck::from_s3(input)?;
    login_audit::begin_signed();
    let issued = cloud.login_signed(&check.access, &check.payload, check.signed_at).await;
    let (_, verified) = issued.inspect_err(login_audit::failed).map_err(|error| login_fault(&cx, error))?;
    login_audit::accept_signature(&verified.caller);
    check_rules(&verified, &request_headers)?;
    let (headers, body) = token_response(&cloud, &cx, &verified, &[]).await?;
    Ok((StatusCode::OK, headers, Json(body)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_of_signed_requests_are_read_in_both_forms() {
        let noon = parse_timestamp("2026-11-22T12:00:00Z");
        assert!(noon.is_some());
        assert_eq!((parse_timestamp("20261122T120000Z"), parse_timestamp("2026-11-22T12:00:00.000Z")), (noon, noon));
        assert_eq!(
            (parse_timestamp("20261322T120000Z"), parse_timestamp("2026112Z"), parse_timestamp("noon")),
            (None, None, None)
        );
    }
}
