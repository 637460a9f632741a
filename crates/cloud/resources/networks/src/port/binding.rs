//! A port's binding attributes, set by administrators. They have no effect: a server's ports are bound wherever the
//! server is.

use crate::error::NetError;
use crate::plan::Plan;

/// Maximum profile size in octets, as in Neutron.
const PROFILE_OCTETS_MAX: usize = 4095;

/// Only administrators may set binding attributes.
pub(super) fn permit(plan: &Plan<'_>, [node, profile]: [bool; 2]) -> Result<(), NetError> {
    let requested = [(node, "binding:host_id"), (profile, "binding:profile")];
    match requested.iter().find(|(requested, _)| *requested && !plan.requester.admin) {
        Some((_, name)) => Err(NetError::Forbidden(format!("only an administrator may set {name}"))),
        None => Ok(()),
    }
}

/// Rejects a profile that is too long.
pub(super) fn check_profile(profile: &str) -> Result<(), NetError> {
    if profile.len() > PROFILE_OCTETS_MAX {
        let text = format!("binding:profile has more than {PROFILE_OCTETS_MAX} octets.");
        return Err(NetError::Invalid(text));
    }
    Ok(())
}
