//! The conversions between a balancer's TLS and its messages.

use bytes::Bytes;
use proto::agent::v1 as message;

use super::ciphers::Ciphers;
use super::names::{AlpnProtocol, ClientAuthentication, ClientHeader, TlsVersion};
use super::tls::{Hsts, ListenerTls, PoolTls, TlsFile, TlsOptions, Trust};
use crate::ids::TlsFileId;
use crate::message::{DecodeError, Result, bytes, decode_error, id};

fn encode_id(file: TlsFileId) -> Bytes {
    bytes(file.as_uuid())
}

fn decode_id(file: Bytes) -> Result<TlsFileId> {
    id(&file).map(TlsFileId::from_uuid)
}

fn decode_options(options: Option<message::BalancerTlsOptions>) -> Result<TlsOptions> {
    options.ok_or_else(|| decode_error("TLS without versions and ciphers"))?.try_into()
}

impl From<&TlsFile> for message::BalancerTlsFile {
    fn from(file: &TlsFile) -> message::BalancerTlsFile {
        message::BalancerTlsFile { id: encode_id(file.id), pem: file.pem.clone() }
    }
}

impl TryFrom<message::BalancerTlsFile> for TlsFile {
    type Error = DecodeError;
    fn try_from(file: message::BalancerTlsFile) -> Result<TlsFile> {
        Ok(TlsFile { id: decode_id(file.id)?, pem: file.pem })
    }
}

impl From<&TlsOptions> for message::BalancerTlsOptions {
    fn from(options: &TlsOptions) -> message::BalancerTlsOptions {
        message::BalancerTlsOptions {
            versions: options.versions.iter().map(|version| version.number()).collect(),
            ciphers: options.ciphers.to_string(),
            alpn: options.alpn.iter().map(|protocol| protocol.number()).collect(),
        }
    }
}

impl TryFrom<message::BalancerTlsOptions> for TlsOptions {
    type Error = DecodeError;
    fn try_from(options: message::BalancerTlsOptions) -> Result<TlsOptions> {
        Ok(TlsOptions {
            versions: options.versions.into_iter().map(TlsVersion::from_number).collect::<Result<_>>()?,
            ciphers: Ciphers::new(&options.ciphers)?,
            alpn: options.alpn.into_iter().map(AlpnProtocol::from_number).collect::<Result<_>>()?,
        })
    }
}

impl From<&Trust> for message::BalancerTrust {
    fn from(trust: &Trust) -> message::BalancerTrust {
        message::BalancerTrust {
            authorities: encode_id(trust.authorities),
            revocations: trust.revocations.map(encode_id),
        }
    }
}

impl TryFrom<message::BalancerTrust> for Trust {
    type Error = DecodeError;
    fn try_from(trust: message::BalancerTrust) -> Result<Trust> {
        Ok(Trust {
            authorities: decode_id(trust.authorities)?,
            revocations: trust.revocations.map(decode_id).transpose()?,
        })
    }
}

impl From<Hsts> for message::BalancerHsts {
    fn from(hsts: Hsts) -> message::BalancerHsts {
        message::BalancerHsts {
            max_age_seconds: hsts.max_age_seconds,
            includes_subdomains: hsts.includes_subdomains,
            is_preloaded: hsts.is_preloaded,
        }
    }
}

impl From<message::BalancerHsts> for Hsts {
    fn from(hsts: message::BalancerHsts) -> Hsts {
        Hsts {
            max_age_seconds: hsts.max_age_seconds,
            includes_subdomains: hsts.includes_subdomains,
            is_preloaded: hsts.is_preloaded,
        }
    }
}

impl From<&ListenerTls> for message::BalancerListenerTls {
    fn from(tls: &ListenerTls) -> message::BalancerListenerTls {
        message::BalancerListenerTls {
            certificates: tls.certificates.iter().copied().map(encode_id).collect(),
            options: Some((&tls.options).into()),
            client_authentication: tls.client_authentication.number(),
            client_trust: tls.client_trust.as_ref().map(Into::into),
            client_headers: tls.client_headers.iter().map(|header| header.number()).collect(),
            hsts: tls.hsts.map(Into::into),
        }
    }
}

impl TryFrom<message::BalancerListenerTls> for ListenerTls {
    type Error = DecodeError;
    fn try_from(tls: message::BalancerListenerTls) -> Result<ListenerTls> {
        Ok(ListenerTls {
            certificates: tls.certificates.into_iter().map(decode_id).collect::<Result<_>>()?,
            options: decode_options(tls.options)?,
            client_authentication: ClientAuthentication::from_number(tls.client_authentication)?,
            client_trust: tls.client_trust.map(Trust::try_from).transpose()?,
            client_headers: tls.client_headers.into_iter().map(ClientHeader::from_number).collect::<Result<_>>()?,
            hsts: tls.hsts.map(Into::into),
        })
    }
}

impl From<&PoolTls> for message::BalancerPoolTls {
    fn from(tls: &PoolTls) -> message::BalancerPoolTls {
        message::BalancerPoolTls {
            certificate: tls.certificate.map(encode_id),
            trust: tls.trust.as_ref().map(Into::into),
            options: Some((&tls.options).into()),
        }
    }
}

impl TryFrom<message::BalancerPoolTls> for PoolTls {
    type Error = DecodeError;
    fn try_from(tls: message::BalancerPoolTls) -> Result<PoolTls> {
        Ok(PoolTls {
            certificate: tls.certificate.map(decode_id).transpose()?,
            trust: tls.trust.map(Trust::try_from).transpose()?,
            options: decode_options(tls.options)?,
        })
    }
}
