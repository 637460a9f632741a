//! Multi-factor authentication rules, and auth receipts for partial logins.
//!
//! A rule is a list of methods, and a login must satisfy one rule. Unknown methods are ignored in all rules, as
//! Keystone ignores unconfigured ones, so an unknown name locks no user out.
//!
//! Without rules any method suffices except TOTP, since six digits can be guessed: it also needs the password, unless a
//! rule allows it alone. In Keystone, TOTP is off until an operator enables it.

use std::time::Duration;

use crate::login_error::Receipt;
use crate::signing::SigningKey;
use crate::token::{self, Claims, Method, TokenScope};
use crate::verify::VerifiedToken;

/// The lifetime of a receipt.
pub(super) const RECEIPT_SPAN: Duration = Duration::from_secs(300);
/// The methods that a login can have.
const METHODS: [Method; 4] = [Method::Password, Method::Token, Method::ApplicationCredential, Method::Totp];

/// The rules that `methods` partly satisfy, if they fully satisfy none; `None`: the login may proceed.
pub(super) fn unmet(rules: &[Vec<String>], methods: &[Method]) -> Option<Vec<Vec<String>>> {
    let is_known = |name: &&String| METHODS.iter().any(|method| method.as_str() == **name);
    let is_proven = |name: &String| methods.iter().any(|method| method.as_str() == *name);
    let known = rules.iter().map(|rule| rule.iter().filter(is_known).cloned().collect::<Vec<_>>());
    let mut known: Vec<_> = known.filter(|rule| !rule.is_empty()).collect();
    if known.is_empty() {
        if !methods.contains(&Method::Totp) {
            return None;
        }
        known.push(password_and_passcode());
    }
    if known.iter().any(|rule| rule.iter().all(is_proven)) {
        return None;
    }
    Some(known.into_iter().filter(|rule| rule.iter().any(is_proven)).collect())
}

/// The rule of a second factor.
pub(super) fn password_and_passcode() -> Vec<String> {
    [Method::Password, Method::Totp].map(|method| method.as_str().to_owned()).into()
}

/// Issues a receipt for the methods that `verified` has completed.
pub(super) fn receipt(verified: &VerifiedToken, required: Vec<Vec<String>>, key: &SigningKey) -> Receipt {
    let caller = &verified.caller;
    let issued = verified.claims.signed();
    let claims = Claims {
        scope: TokenScope::Unscoped,
        expires: issued + RECEIPT_SPAN,
        credential: None,
        trust: None,
        ec2_credential: None,
        ..verified.claims.clone()
    };
    Receipt {
        text: token::sign_receipt(&claims, key),
        user: (caller.user_id.clone(), caller.user_name.clone()),
        domain: caller.user_domain.clone(),
        methods: claims.methods.iter().map(|method| method.as_str()).collect(),
        required,
        issued,
        expires: claims.expires,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_must_fully_satisfy_one_rule() {
        let rules = |rules: &[&[&str]]| -> Vec<Vec<String>> {
            rules.iter().map(|rule| rule.iter().map(|&method| method.to_owned()).collect()).collect()
        };
        let (password, both) = (&[Method::Password][..], &[Method::Password, Method::Totp][..]);
        assert_eq!(unmet(&[], password), None);
        let strict = rules(&[&["password", "totp"], &["application_credential"]]);
        assert_eq!(unmet(&strict, password), Some(rules(&[&["password", "totp"]])));
        assert_eq!(unmet(&strict, both), None);
        assert_eq!(unmet(&strict, &[Method::ApplicationCredential]), None);
        assert_eq!(unmet(&strict, &[Method::Token, Method::Password, Method::Totp]), None, "extra methods are allowed");
        assert_eq!(unmet(&rules(&[&["password", "retina"]]), password), None, "unknown methods are ignored");
        assert_eq!(unmet(&rules(&[&["retina"]]), password), None);
        assert_eq!(unmet(&rules(&[&["totp"]]), password), Some(Vec::new()));
        let passcode = &[Method::Totp][..];
        for none in [rules(&[]), rules(&[&["retina"]])] {
            assert_eq!(
                unmet(&none, passcode),
                Some(rules(&[&["password", "totp"]])),
                "a passcode alone can be guessed"
            );
            assert_eq!(unmet(&none, both), None);
        }
        assert_eq!(unmet(&rules(&[&["totp"]]), passcode), None, "a rule allows it");
    }
}
