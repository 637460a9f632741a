//! Validation of a new server's NICs, for a single server and for a multi-server request.

use std::collections::BTreeSet;

use networks::PortRequest;

use crate::accept::error::AcceptError;
use crate::server::Nic;

/// Maximum NICs per server. The guest machine has 25 device slots, of which disks, display, channels and others may
/// need a third.
pub const NICS_MAX: usize = 16;

/// Rejects NIC requests that can never be satisfied.
pub(crate) fn check(nics: &[Nic], servers: u32) -> Result<(), AcceptError> {
    let invalid = |text: String| Err(AcceptError::Invalid(text));
    if nics.len() > NICS_MAX {
        return invalid(format!("{} network interfaces are requested; a server has at most {NICS_MAX}.", nics.len()));
    }
    let (mut ports, mut addresses) = (BTreeSet::new(), BTreeSet::new());
    for nic in nics {
        match &nic.port {
            PortRequest::Port(port) if servers > 1 => {
                return invalid(format!(
                    "Unable to launch multiple instances with a single configured port ID ({port}). Please launch your \
                     instance one by one with different ports."
                ));
            }
            PortRequest::Port(port) if !ports.insert(*port) => {
                return invalid(format!("The port {port} is requested twice; a port is one network interface."));
            }
            PortRequest::Network { fixed_ip: Some(address), .. } if servers > 1 => {
                return invalid(format!(
                    "Failed to launch instances: max_count cannot be greater than 1 if a fixed IP address ({address}) is \
                     specified."
                ));
            }
            PortRequest::Network { network, fixed_ip: Some(address) } if !addresses.insert((*network, *address)) => {
                return invalid(format!("The address {address} is requested twice on the network {network}."));
            }
            PortRequest::Port(_) | PortRequest::Network { .. } => {}
        }
    }
    Ok(())
}
