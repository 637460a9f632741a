//! Removes keys and tenants' data from log records. An empty field stays empty, because some decisions depend on that.

use bytes::Bytes;
use proto::agent::state::v1::{self as stored, action_begun::Action, record::Entry as Stored};
use proto::agent::v1::{
    BalancerInstance, GuestSpec, PortState, Volume, guest_spec::MigrationState, migration_step::Step,
};

use crate::codec::encode_entry;
use crate::entry::Entry;

const PLACEHOLDER: &str = "redacted";

/// The record of `entry` without keys and tenants' data. `None`: it is a signature or a signing key.
pub fn redacted_record(entry: &Entry) -> Option<stored::Record> {
    let mut entry = encode_entry(entry);
    match &mut entry {
        Stored::Begun(begun) => redact_begun(begun),
        Stored::Guest(guest) => guest.guest_spec.iter_mut().for_each(redact_guest),
        Stored::Balancer(balancer) => balancer.applied.iter_mut().for_each(redact_balancer),
        Stored::PortState(port) => redact_port(port),
        // The formats of the first releases are never encoded.
        Stored::SignedCommand(_) | Stored::SigningKey(_) | Stored::Network(_) | Stored::Port(_) | Stored::Group(_) => {
            return None;
        }
        Stored::Boot(_)
        | Stored::Counters(_)
        | Stored::Ended(_)
        | Stored::Seen(_)
        | Stored::RunRaised(_)
        | Stored::RunEnded(_)
        | Stored::Reported(_)
        | Stored::Operation(_)
        | Stored::Undoing(_)
        | Stored::GroupGone(_)
        | Stored::NetworkState(_)
        | Stored::GroupState(_)
        | Stored::MemberUpdate(_)
        | Stored::RouterState(_)
        | Stored::BalancerConfirmed(_)
        | Stored::BalancerRemoved(_)
        | Stored::Format(_) => {}
    }
    Some(stored::Record { node: String::new(), entry: Some(entry) })
}

pub(super) fn redact_begun(begun: &mut stored::ActionBegun) {
    begun.port_states.iter_mut().for_each(redact_port);
    let Some(action) = &mut begun.action else { return };
    match action {
        Action::BuildGuest(spec) => redact_guest(spec),
        Action::Reconfigure(to) => {
            to.spec.iter_mut().for_each(redact_guest);
            to.root.iter_mut().for_each(redact_volume);
        }
        Action::ApplyBalancer(instance) => redact_balancer(instance),
        Action::Attach(volume) => redact_volume(volume),
        Action::Copy(copy) => copy.volume.iter_mut().for_each(redact_volume),
        Action::Upload(upload) => upload.unallocated.iter_mut().for_each(redact_volume),
        Action::Export(export) => redact_text(&mut export.key),
        Action::Migration(migration) => {
            if let Some(Step::Send(outgoing)) = &mut migration.step {
                redact_text(&mut outgoing.key);
            }
        }
        // The format of the first releases is never encoded.
        Action::Build(_) => begun.action = None,
        Action::Destroy(_)
        | Action::Start(_)
        | Action::StopGraceMs(_)
        | Action::RebootHard(_)
        | Action::RebootGraceMs(_)
        | Action::Pause(_)
        | Action::Unpause(_)
        | Action::Snapshot(_)
        | Action::CaptureVolume(_)
        | Action::BackUpVolume(_)
        | Action::RetainCapture(_)
        | Action::RelocateVolume(_)
        | Action::EraseVolumeCopy(_)
        | Action::AdoptVolume(_)
        | Action::Detach(_)
        | Action::Grow(_)
        | Action::Erase(_)
        | Action::Plug(_)
        | Action::Unplug(_)
        | Action::RemoveBalancer(_)
        | Action::EjectImage(_)
        | Action::Suspend(_) => {}
    }
}

fn redact_guest(spec: &mut GuestSpec) {
    redact_text(&mut spec.meta_data);
    redact_text(&mut spec.network_data);
    redact_bytes(&mut spec.user_data);
    spec.contents.iter_mut().for_each(redact_bytes);
    spec.volumes.iter_mut().for_each(redact_volume);
    match &mut spec.migration_state {
        Some(MigrationState::Incoming(incoming)) => redact_text(&mut incoming.key),
        Some(MigrationState::Departed(outgoing)) => redact_text(&mut outgoing.key),
        None => {}
    }
}

fn redact_balancer(instance: &mut BalancerInstance) {
    let listeners = instance.spec.iter_mut().flat_map(|spec| &mut spec.listeners);
    let rules = listeners.flat_map(|listener| &mut listener.policies).flat_map(|policy| &mut policy.rules);
    rules.for_each(|rule| redact_text(&mut rule.value));
}

fn redact_volume(volume: &mut Volume) {
    if let Some(exporter) = &mut volume.exporter {
        redact_text(&mut exporter.key);
    }
}

fn redact_port(port: &mut PortState) {
    port.metadata.iter_mut().for_each(|file| redact_bytes(&mut file.content));
    port.dhcp_options.iter_mut().chain(&mut port.dhcpv6_options).for_each(|option| redact_bytes(&mut option.value));
}

fn redact_text(text: &mut String) {
    if !text.is_empty() {
        *text = PLACEHOLDER.to_owned();
    }
}

fn redact_bytes(bytes: &mut Bytes) {
    if !bytes.is_empty() {
        *bytes = Bytes::from_static(PLACEHOLDER.as_bytes());
    }
}
