//! Revocation by counters. Pure.
//!
//! Each user and each stored credential has a number that rises whenever its tokens are revoked. A token carries the sum
//! of the numbers that it depends on, and is valid only while that sum is unchanged. No times are compared, so a token
//! ends with a password change even if its issuer's clock was ahead.

use store::{DecodeError, Reader};

use crate::record::{Trust, User, UserCredential};
use crate::token::Claims;

/// The current generation for `claims`. A missing record counts as zero: other checks refuse its tokens.
pub(crate) fn read(reader: &Reader<'_>, claims: &Claims) -> Result<u64, DecodeError> {
    let trust = match &claims.trust {
        Some(id) => reader.get::<Trust>(id)?,
        None => None,
    };
    let mut sum = 0_u64;
    for id in trust.iter().flat_map(|(trust, _)| trust.users()).chain([&claims.user]) {
        sum = sum.wrapping_add(reader.get::<User>(id)?.map_or(0, |(user, _)| user.token_generation));
    }
    for id in claims.devices.iter().chain(&claims.ec2_credential) {
        let credential = reader.get::<UserCredential>(id)?;
        sum = sum.wrapping_add(credential.map_or(0, |(credential, _)| credential.valid_from.as_micros()));
    }
    Ok(sum)
}

/// Whether `claims` are of the current generation. Those without a stamp are judged by their time of issue alone.
pub(crate) fn is_current(reader: &Reader<'_>, claims: &Claims) -> Result<bool, DecodeError> {
    match claims.stamp {
        Some(stamp) => Ok(stamp.generation == read(reader, claims)?),
        None => Ok(true),
    }
}
