//! The stored form of pools and health monitors.

use proto::balancer::state::v1 as pb;

use super::fields::{bytes, choice, common_in, common_out, uuid};
use super::tls;
use crate::id::{MonitorId, PoolId};
use crate::model::{HttpCheck, Monitor, Persistence, Pool};

pub(super) fn pool_out(pool: &Pool) -> pb::Pool {
    pb::Pool {
        id: bytes(pool.id.as_uuid()),
        common: Some(common_out(&pool.common)),
        protocol: pool.protocol.to_string(),
        algorithm: pool.algorithm.to_string(),
        persistence: pool.persistence.as_ref().map(|persistence| pb::Persistence {
            kind: persistence.kind.to_string(),
            cookie_name: persistence.cookie_name.clone(),
            timeout_s: persistence.timeout,
        }),
        monitor: pool.monitor.as_ref().map(monitor_out),
        tls: tls::encode_pool(&pool.tls),
    }
}

pub(super) fn pool_in(stored: pb::Pool) -> Result<Pool, String> {
    Ok(Pool {
        id: PoolId::from_uuid(uuid(&stored.id)?),
        common: common_in(stored.common)?,
        protocol: choice(&stored.protocol)?,
        algorithm: choice(&stored.algorithm)?,
        persistence: stored.persistence.map(persistence_in).transpose()?,
        monitor: stored.monitor.map(monitor_in).transpose()?,
        tls: stored.tls.map(tls::decode_pool).transpose()?.unwrap_or_default(),
    })
}

fn persistence_in(stored: pb::Persistence) -> Result<Persistence, String> {
    Ok(Persistence { kind: choice(&stored.kind)?, cookie_name: stored.cookie_name, timeout: stored.timeout_s })
}

fn monitor_out(monitor: &Monitor) -> pb::Monitor {
    pb::Monitor {
        id: bytes(monitor.id.as_uuid()),
        common: Some(common_out(&monitor.common)),
        kind: monitor.kind.to_string(),
        delay_s: monitor.delay,
        timeout_s: monitor.timeout,
        max_retries: monitor.max_retries,
        max_retries_down: monitor.max_retries_down,
        http: monitor.http.as_ref().map(|http| pb::HttpCheck {
            method: http.method.to_string(),
            url_path: http.url_path.clone(),
            expected_codes: http.expected_codes.clone(),
            version: http.version.map(|version| version.to_string()).unwrap_or_default(),
            domain_name: http.domain_name.clone(),
        }),
    }
}

fn monitor_in(stored: pb::Monitor) -> Result<Monitor, String> {
    Ok(Monitor {
        id: MonitorId::from_uuid(uuid(&stored.id)?),
        common: common_in(stored.common)?,
        kind: choice(&stored.kind)?,
        delay: stored.delay_s,
        timeout: stored.timeout_s,
        max_retries: stored.max_retries,
        max_retries_down: stored.max_retries_down,
        http: stored.http.map(http_in).transpose()?,
    })
}

fn http_in(stored: pb::HttpCheck) -> Result<HttpCheck, String> {
    Ok(HttpCheck {
        method: choice(&stored.method)?,
        url_path: stored.url_path,
        expected_codes: stored.expected_codes,
        version: if stored.version.is_empty() { None } else { Some(choice(&stored.version)?) },
        domain_name: stored.domain_name,
    })
}
