//! Creates and updates listeners.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use node_spec::balancer::{ClientHeader, LISTENERS_MAX, Timeouts};

use super::edit::{Edit, check_count, set_attributes, set_or_reset};
use super::{policy, pool, tls};
use crate::choice::ListenerProtocol;
use crate::error::BalancerError;
use crate::id::{ListenerId, ObjectKind};
use crate::model::{Balancer, Listener};
use crate::request::{Attributes, ListenerUpdate, NewListener};
use crate::spec::INSERTED_HEADERS;
use crate::tls::ListenerTls;

pub(super) fn create(edit: &mut Edit<'_, '_>, new: &NewListener) -> Result<ListenerId, BalancerError> {
    let id = ListenerId::from_uuid(edit.new_id(ObjectKind::Listener, &new.settings.attributes)?);
    let listeners = &mut edit.tree.balancer.listeners;
    if let Some(other) = listeners.iter().find(|it| it.occupies(new.protocol, new.port)) {
        let (id, protocol, port) = (other.id, other.protocol, other.port);
        let text = format!("Listener {id} already uses protocol {protocol} and port {port}. Choose another port.");
        return Err(BalancerError::Conflict(text));
    }
    check_count("listeners", listeners.len() + 1, LISTENERS_MAX)?;
    listeners.push(Listener {
        id,
        common: edit.stamp.create(&Attributes::default())?,
        protocol: new.protocol,
        port: new.port,
        connection_limit: None,
        default_pool: None,
        insert_headers: BTreeMap::new(),
        timeouts: Timeouts::default(),
        allowed_cidrs: Vec::new(),
        policies: Vec::new(),
        tls: ListenerTls::default(),
    });
    update(edit, id, &new.settings)?;
    for nested in &new.policies {
        policy::create(edit, id, nested)?;
    }
    Ok(id)
}

pub(super) fn update(edit: &mut Edit<'_, '_>, id: ListenerId, update: &ListenerUpdate) -> Result<(), BalancerError> {
    if let Some(default_pool) = &update.default_pool {
        let default_pool = default_pool.as_ref().map(|reference| pool::resolve(edit, reference)).transpose()?;
        edit.listener(id)?.default_pool = default_pool;
    }
    if let Some(cidrs) = &update.allowed_cidrs {
        let cidrs = allowed_cidrs(&edit.tree.balancer, cidrs)?;
        edit.listener(id)?.allowed_cidrs = cidrs;
    }
    let listener = edit.listener(id)?;
    set_attributes(&mut listener.common, &update.attributes)?;
    if let Some(headers) = &update.insert_headers {
        check_headers(listener.protocol, headers)?;
        listener.insert_headers.clone_from(headers);
    }
    listener.connection_limit = update.connection_limit.unwrap_or(listener.connection_limit);
    let (timeouts, defaults) = (&mut listener.timeouts, Timeouts::default());
    set_or_reset(&mut timeouts.client_data_ms, update.timeout_client_data, defaults.client_data_ms);
    set_or_reset(&mut timeouts.member_connect_ms, update.timeout_member_connect, defaults.member_connect_ms);
    set_or_reset(&mut timeouts.member_data_ms, update.timeout_member_data, defaults.member_data_ms);
    set_or_reset(&mut timeouts.tcp_inspect_ms, update.timeout_tcp_inspect, defaults.tcp_inspect_ms);
    tls::update_listener(edit, id, &update.tls)
}

/// The ranges without host bits, each once.
fn allowed_cidrs(balancer: &Balancer, cidrs: &[IpNet]) -> Result<Vec<IpNet>, BalancerError> {
    let has_vip = |cidr: &IpNet| balancer.vips().any(|vip| vip.address.is_ipv4() == cidr.addr().is_ipv4());
    if let Some(cidr) = cidrs.iter().find(|cidr| !has_vip(cidr)) {
        return Err(BalancerError::Invalid(format!("The allowed CIDR {cidr} must have the IP version of a VIP.")));
    }
    let mut seen = BTreeSet::new();
    Ok(cidrs.iter().map(IpNet::trunc).filter(|cidr| seen.insert(*cidr)).collect())
}

fn check_headers(protocol: ListenerProtocol, headers: &BTreeMap<String, String>) -> Result<(), BalancerError> {
    for (name, value) in headers {
        if !protocol.is_http() {
            return Err(BalancerError::Invalid(format!(
                "insert-headers is not a valid option for a {protocol} protocol listener. Use HTTP or TERMINATED_HTTPS."
            )));
        }
        let describes_client = ClientHeader::from_name(name).is_some();
        if describes_client && protocol != ListenerProtocol::TerminatedHttps {
            let text =
                format!("['{name}'] is not a valid option for {protocol} protocol listener. Use TERMINATED_HTTPS.");
            return Err(BalancerError::Invalid(text));
        }
        if !describes_client && !INSERTED_HEADERS.contains(&name.as_str()) {
            let known = INSERTED_HEADERS.into_iter().chain(ClientHeader::ALL.iter().map(|header| header.name()));
            let known = known.collect::<Vec<_>>().join(", ");
            let text = format!("['{name:.64}'] is not a valid option for insert_headers. Use any of: {known}.");
            return Err(BalancerError::Invalid(text));
        }
        if !["true", "false"].iter().any(|known| value.eq_ignore_ascii_case(known)) {
            return Err(BalancerError::Invalid(format!(
                "The value of {name} in insert_headers must be true or false."
            )));
        }
    }
    Ok(())
}
