//! The stored form of TLS attributes, and the table of TLS files.
//!
//! An object without TLS attributes stores none.

use proto::balancer::state::v1 as pb;
use store::{About, AuditClass, OwnerField, Record, RecordLimit, Redaction, WrittenBy};
use world::Wall;

use super::fields::{bytes, choice, each, parsed, uuid};
use crate::id::BalancerId;
use crate::tls::{Hsts, ListenerTls, PoolTls, Summary, TlsFileId, TlsReference, TlsSettings};
use crate::tls_file::TlsFile;

pub(super) fn encode_listener(tls: &ListenerTls) -> Option<pb::ListenerTls> {
    (*tls != ListenerTls::default()).then(|| pb::ListenerTls {
        settings: Some(encode_settings(&tls.settings)),
        sni: tls.sni.iter().map(encode_reference).collect(),
        client_authentication: tls.client_authentication.to_string(),
        hsts_max_age_s: tls.hsts.map(|hsts| hsts.max_age_seconds),
        hsts_include_subdomains: tls.hsts.is_some_and(|hsts| hsts.includes_subdomains),
        hsts_preload: tls.hsts.is_some_and(|hsts| hsts.is_preloaded),
    })
}

pub(super) fn decode_listener(stored: pb::ListenerTls) -> Result<ListenerTls, String> {
    Ok(ListenerTls {
        settings: decode_settings(stored.settings.unwrap_or_default())?,
        sni: each(stored.sni, decode_reference)?,
        client_authentication: choice(&stored.client_authentication)?,
        hsts: stored.hsts_max_age_s.map(|max_age_seconds| Hsts {
            max_age_seconds,
            includes_subdomains: stored.hsts_include_subdomains,
            is_preloaded: stored.hsts_preload,
        }),
    })
}

pub(super) fn encode_pool(tls: &PoolTls) -> Option<pb::PoolTls> {
    (*tls != PoolTls::default())
        .then(|| pb::PoolTls { settings: Some(encode_settings(&tls.settings)), enabled: tls.is_enabled })
}

pub(super) fn decode_pool(stored: pb::PoolTls) -> Result<PoolTls, String> {
    Ok(PoolTls { settings: decode_settings(stored.settings.unwrap_or_default())?, is_enabled: stored.enabled })
}

fn encode_settings(settings: &TlsSettings) -> pb::TlsSettings {
    pb::TlsSettings {
        certificate: settings.certificate.as_ref().map(encode_reference),
        authorities: settings.authorities.as_ref().map(encode_reference),
        revocations: settings.revocations.as_ref().map(encode_reference),
        ciphers: settings.ciphers.clone(),
        versions: settings.versions.iter().map(ToString::to_string).collect(),
        alpn: settings.alpn.iter().map(ToString::to_string).collect(),
    }
}

fn decode_settings(stored: pb::TlsSettings) -> Result<TlsSettings, String> {
    Ok(TlsSettings {
        certificate: stored.certificate.map(decode_reference).transpose()?,
        authorities: stored.authorities.map(decode_reference).transpose()?,
        revocations: stored.revocations.map(decode_reference).transpose()?,
        ciphers: stored.ciphers,
        versions: each(stored.versions, |name| choice(&name))?,
        alpn: each(stored.alpn, |name| choice(&name))?,
    })
}

fn encode_reference(reference: &TlsReference) -> pb::TlsReference {
    pb::TlsReference { text: reference.text.clone(), file: bytes(reference.file.as_uuid()) }
}

fn decode_reference(stored: pb::TlsReference) -> Result<TlsReference, String> {
    Ok(TlsReference { text: stored.text, file: TlsFileId::from_uuid(uuid(&stored.file)?) })
}

/// Removed by [`crate::tls_file::remove_unused`]: with the change that drops its last reference, or by that change's operation.
impl Record for TlsFile {
    const TABLE: &'static str = "lb/tls/";
    const ABOUT: About<TlsFile> =
        About::new("certificate of a load balancer", WrittenBy::Both, RecordLimit::Bytes(OwnerField::project(&[2])))
            .with_redaction(Redaction::Included)
            .with_audit_class(AuditClass::Bookkeeping);
    type Stored = pb::TlsFile;
    type Id = TlsFileId;

    fn id(&self) -> String {
        self.id.to_string()
    }

    fn to_stored(&self) -> pb::TlsFile {
        pb::TlsFile {
            id: bytes(self.id.as_uuid()),
            project: self.project.to_string(),
            balancer: bytes(self.balancer.as_uuid()),
            public_pem: self.public_pem.clone(),
            encrypted_key: self.encrypted_key.clone(),
            subject: self.summary.subject.clone(),
            names: self.summary.names.clone(),
            expires_us: self.summary.expires.map(Wall::as_micros),
        }
    }

    fn from_stored(stored: pb::TlsFile) -> Result<TlsFile, String> {
        let expires = stored.expires_us.map(Wall::from_micros);
        Ok(TlsFile {
            id: TlsFileId::from_uuid(uuid(&stored.id)?),
            project: parsed(&stored.project)?,
            balancer: BalancerId::from_uuid(uuid(&stored.balancer)?),
            public_pem: stored.public_pem,
            encrypted_key: stored.encrypted_key,
            summary: Summary { subject: stored.subject, names: stored.names, expires },
        })
    }
}
