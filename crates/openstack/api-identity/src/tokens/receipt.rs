//! Auth receipts, for logins that require another method.

use api::time::rfc3339_micro;
use api::{Fault, Json, Param};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use identity::login::Receipt;
use identity::token::TOKEN_BYTES_MAX;
use serde_json::json;

use super::TokenResponse;

const RECEIPT: HeaderName = HeaderName::from_static("openstack-auth-receipt");
pub(super) const PARAM: Param = Param {
    is_header: true,
    ..Param::new(
        "Openstack-Auth-Receipt",
        "The receipt of an incomplete login. This request's methods are added to it.",
    )
};

/// The receipt that a client has sent.
pub(super) fn sent(headers: &HeaderMap) -> Option<String> {
    let receipt = headers.get(RECEIPT)?.to_str().unwrap_or_default();
    // An oversized receipt must fail validation, rather than be treated as absent.
    Some(receipt.chars().take(TOKEN_BYTES_MAX + 1).collect())
}

/// A 401 response that lists the required methods.
pub(super) fn response(receipt: &Receipt) -> Result<TokenResponse, Fault> {
    let (user, domain) = (&receipt.user, &receipt.domain);
    let body = json!({
        "receipt": {
            "methods": receipt.methods,
            "user": {
                "id": user.0.as_str(),
                "name": user.1,
                "domain": { "id": domain.0.as_str(), "name": domain.1 },
            },
            "expires_at": rfc3339_micro(receipt.expires),
            "issued_at": rfc3339_micro(receipt.issued),
        },
        "required_auth_methods": receipt.required,
    });
    let value =
        HeaderValue::from_str(&receipt.text).map_err(|_| Fault::internal("a receipt is not a valid header value"))?;
    Ok((StatusCode::UNAUTHORIZED, HeaderMap::from_iter([(RECEIPT, value)]), Json(body)))
}
