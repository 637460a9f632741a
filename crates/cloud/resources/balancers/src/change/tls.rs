//! Updates the TLS attributes of listeners and pools. Errors begin with Octavia's phrases.
//!
//! The rules apply to the result of an update, so removing a CA never silently ends the verification of clients.

use std::collections::BTreeSet;

use node_spec::balancer::TlsOptions;

use super::edit::{Edit, non_empty};
use super::references::References;
use crate::choice::{Choice, ListenerProtocol};
use crate::error::BalancerError;
use crate::id::{ListenerId, PoolId};
use crate::tls::{
    ClientAuthentication, ContentKind, Hsts, ListenerTls, ListenerTlsUpdate, PoolTlsUpdate, TlsSettings, TlsUpdate,
};

pub(super) fn update_listener(
    edit: &mut Edit<'_, '_>,
    id: ListenerId,
    update: &ListenerTlsUpdate,
) -> Result<(), BalancerError> {
    let listener = edit.listener(id)?;
    let protocol = listener.protocol;
    let uses_tls = protocol == ListenerProtocol::TerminatedHttps;
    let mut tls = std::mem::take(&mut listener.tls);
    update_references(&mut edit.references, &mut tls.settings, &update.settings);
    update_options(&mut tls.settings, &update.settings, uses_tls)?;
    if let Some(sni) = &update.sni {
        let mut seen = BTreeSet::new();
        let distinct = sni.iter().filter(|text| !text.is_empty() && seen.insert(*text));
        tls.sni = distinct.map(|text| edit.references.add(ContentKind::Certificate, text)).collect();
    }
    tls.client_authentication = update.client_authentication.unwrap_or(tls.client_authentication);
    tls.hsts = update_hsts(tls.hsts, update, uses_tls)?;
    check_listener(protocol, &tls)?;
    edit.listener(id)?.tls = tls;
    Ok(())
}

fn check_listener(protocol: ListenerProtocol, tls: &ListenerTls) -> Result<(), BalancerError> {
    let uses_tls = protocol == ListenerProtocol::TerminatedHttps;
    let has_references = tls.list_references().next().is_some();
    let lacks_ca = tls.settings.authorities.is_none();
    let mode = tls.client_authentication;
    let detail = if protocol == ListenerProtocol::Udp && has_references {
        "UDP protocol listener does not support TLS.".to_owned()
    } else if !uses_tls && has_references {
        format!(
            "Certificate container references are not allowed on {protocol} protocol listeners. Use TERMINATED_HTTPS."
        )
    } else if uses_tls && tls.settings.certificate.is_none() && tls.sni.is_empty() {
        format!(
            "An SNI or default certificate container reference must be provided for {protocol} protocol listeners. Set \
             default_tls_container_ref."
        )
    } else if lacks_ca && mode != ClientAuthentication::None {
        format!(
            "Client authentication setting {mode} requires a client CA container reference. Set \
             client_ca_tls_container_ref, or use NONE."
        )
    } else if lacks_ca && tls.settings.revocations.is_some() {
        "A client authentication CA reference is required to specify a client authentication revocation list."
            .to_owned()
    } else {
        return Ok(());
    };
    Err(BalancerError::validation(detail))
}

fn update_hsts(
    current: Option<Hsts>,
    update: &ListenerTlsUpdate,
    uses_tls: bool,
) -> Result<Option<Hsts>, BalancerError> {
    let max_age = update.hsts_max_age.unwrap_or(current.map(|hsts| hsts.max_age_seconds));
    // Some clients send zero for an absent number. With TLS it has a meaning: browsers forget the host.
    let Some(max_age_seconds) = max_age.filter(|seconds| uses_tls || *seconds > 0) else {
        if update.hsts_include_subdomains == Some(true) || update.hsts_preload == Some(true) {
            return Err(BalancerError::validation(
                "HSTS configuration options hsts_include_subdomains and hsts_preload only make sense if hsts_max_age is \
                 set as well.",
            ));
        }
        return Ok(None);
    };
    if !uses_tls {
        let detail = "The HSTS feature can only be used for listeners using the TERMINATED_HTTPS protocol.";
        return Err(BalancerError::validation(detail));
    }
    Ok(Some(Hsts {
        max_age_seconds,
        includes_subdomains: update.hsts_include_subdomains.unwrap_or(current.is_some_and(|it| it.includes_subdomains)),
        is_preloaded: update.hsts_preload.unwrap_or(current.is_some_and(|it| it.is_preloaded)),
    }))
}

pub(super) fn update_pool(edit: &mut Edit<'_, '_>, id: PoolId, update: &PoolTlsUpdate) -> Result<(), BalancerError> {
    let mut tls = std::mem::take(&mut edit.pool(id)?.tls);
    let had_ca = tls.settings.authorities.is_some();
    tls.is_enabled = update.is_enabled.unwrap_or(tls.is_enabled);
    update_references(&mut edit.references, &mut tls.settings, &update.settings);
    update_options(&mut tls.settings, &update.settings, tls.is_enabled)?;
    if tls.settings.revocations.is_some() && tls.settings.authorities.is_none() {
        return Err(BalancerError::validation(if had_ca {
            "A CA reference cannot be removed when a certificate revocation list is present. Remove both."
        } else {
            "A CA certificate reference is required to specify a revocation list. Set ca_tls_container_ref."
        }));
    }
    edit.pool(id)?.tls = tls;
    Ok(())
}

fn update_references(references: &mut References<'_>, settings: &mut TlsSettings, update: &TlsUpdate) {
    for (kind, attribute, requested) in [
        (ContentKind::Certificate, &mut settings.certificate, &update.certificate),
        (ContentKind::Authorities, &mut settings.authorities, &update.authorities),
        (ContentKind::Revocations, &mut settings.revocations, &update.revocations),
    ] {
        if let Some(text) = requested {
            *attribute = non_empty(text.as_deref()).map(|text| references.add(kind, &text));
        }
    }
}

fn update_options(settings: &mut TlsSettings, update: &TlsUpdate, uses_tls: bool) -> Result<(), BalancerError> {
    if let Some(ciphers) = &update.ciphers {
        settings.ciphers = non_empty(ciphers.as_deref());
    }
    if let Some(names) = &update.versions {
        settings.versions = parse_list(names.as_deref(), "Invalid TLS versions", uses_tls)?;
    }
    if let Some(names) = &update.alpn {
        settings.alpn = parse_list(names.as_deref(), "Invalid ALPN protocol", uses_tls)?;
    }
    if uses_tls {
        // The defaults are stored, so that a release with other defaults does not change a running balancer.
        let defaults = TlsOptions::default();
        settings.ciphers.get_or_insert_with(|| defaults.ciphers.to_string());
        if settings.versions.is_empty() {
            settings.versions = defaults.versions;
        }
        if settings.alpn.is_empty() {
            settings.alpn = defaults.alpn;
        }
    }
    Ok(())
}

/// The values with these names, each once. `phrase` begins the error for an unknown name.
fn parse_list<T: Choice>(names: Option<&[String]>, phrase: &str, uses_tls: bool) -> Result<Vec<T>, BalancerError> {
    if uses_tls && names.is_some_and(<[String]>::is_empty) {
        let noun = T::ATTRIBUTE;
        return Err(BalancerError::validation(format!(
            "Empty {noun} list. Either specify at least one {noun} or remove this parameter to use the default."
        )));
    }
    let refuse = |name| BalancerError::validation(format!("{phrase}: {name}. Use any of: {}.", T::names().join(", ")));
    let mut seen = BTreeSet::new();
    let distinct = names.unwrap_or_default().iter().filter(|name| seen.insert(*name));
    distinct.map(|name| T::parse(name).map_err(|_| refuse(name))).collect()
}
