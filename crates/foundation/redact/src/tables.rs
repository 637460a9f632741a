//! The classes of the store's keys. A test of the crate `bundle` compares them with the tables of a cell.

use std::borrow::Cow;

use crate::PLACEHOLDER;

/// The treatment of the keys with one prefix, and of their values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableClass {
    /// Each value is a version byte and the message with this full name.
    Records(&'static str),
    /// Each value is a mark, or the id of the key's holder.
    Claims,
    /// Keys and values are secret: they have credentials, hashes of credentials, or personal data.
    Withheld,
}

pub(crate) const RECORDS: &[(&str, &str)] = &[
    ("address-group/", "mainstay.network.state.v1.AddressGroup"),
    ("addressscope/", "mainstay.network.state.v1.AddressScope"),
    ("blob-object/", "mainstay.image.state.v1.BlobObject"),
    ("blob/", "mainstay.image.state.v1.Replica"),
    ("cell/", "mainstay.store.state.v1.Mark"),
    ("config/head/", "mainstay.config.state.v1.Head"),
    ("config/value/", "mainstay.config.state.v1.Value"),
    ("domain/", "mainstay.identity.state.v1.Domain"),
    ("floatingip/", "mainstay.network.state.v1.FloatingIp"),
    ("image-holder/", "mainstay.image.state.v1.Holder"),
    ("image-packs/", "mainstay.image.state.v1.PackPage"),
    ("image/", "mainstay.image.state.v1.Image"),
    ("lb/balancer/", "mainstay.balancer.state.v1.Balancer"),
    ("lb/health/", "mainstay.balancer.state.v1.Health"),
    ("lb/members/", "mainstay.balancer.state.v1.PoolMembers"),
    ("lb/quota/", "mainstay.balancer.state.v1.Quota"),
    ("lb/stale/", "mainstay.balancer.state.v1.StaleInstance"),
    ("limit/", "mainstay.identity.state.v1.Limit"),
    ("member/", "mainstay.members.state.v1.Member"),
    ("net-qos/", "mainstay.network.state.v1.QosPolicy"),
    ("net-quota-default/", "mainstay.network.state.v1.DefaultQuota"),
    ("net-quota/", "mainstay.network.state.v1.Quota"),
    ("net-rbac/", "mainstay.network.state.v1.Policy"),
    ("net/", "mainstay.network.state.v1.Network"),
    ("owner/", "mainstay.work.state.v1.Owner"),
    ("p/claim/", "mainstay.placement.state.v1.Claim"),
    ("p/custom/", "mainstay.placement.state.v1.CustomName"),
    ("p/node/", "mainstay.placement.state.v1.Node"),
    ("p/provider/", "mainstay.placement.state.v1.Provider"),
    ("port/", "mainstay.network.state.v1.Port"),
    ("process/", "mainstay.upgrade.state.v1.ProcessRelease"),
    ("project/", "mainstay.identity.state.v1.Project"),
    ("quota/defaults/", "mainstay.placement.state.v1.QuotaDefaults"),
    ("quota/limits/", "mainstay.placement.state.v1.QuotaLimits"),
    ("registered-limit/", "mainstay.identity.state.v1.RegisteredLimit"),
    ("removed-head/", "mainstay.members.state.v1.RemovedHead"),
    ("removed/", "mainstay.members.state.v1.RemovedMember"),
    ("router/", "mainstay.network.state.v1.Router"),
    ("seats/", "mainstay.network.state.v1.RouterNodes"), // compatibility
    ("segment/", "mainstay.network.state.v1.Segment"),
    ("sg/", "mainstay.network.state.v1.SecurityGroup"),
    ("signing-period/", "mainstay.work.state.v1.SigningPeriod"),
    ("srv/action/", "mainstay.compute.state.v1.Action"),
    ("srv/aggregate/", "mainstay.compute.state.v1.Aggregate"),
    ("srv/deleted/", "mainstay.compute.state.v1.Server"),
    ("srv/fence/", "mainstay.compute.state.v1.Fence"),
    ("srv/firmware-state/", "mainstay.compute.state.v1.FirmwareState"),
    ("srv/flavor/", "mainstay.compute.state.v1.Flavor"),
    ("srv/group/", "mainstay.compute.state.v1.ServerGroup"),
    ("srv/migration/", "mainstay.compute.state.v1.Migration"),
    ("srv/reservation/", "mainstay.compute.state.v1.Reservation"),
    ("srv/server/", "mainstay.compute.state.v1.Server"),
    ("srv/user-data/", "mainstay.compute.state.v1.UserData"),
    ("subnet/", "mainstay.network.state.v1.Subnet"),
    ("subnetpool/", "mainstay.network.state.v1.SubnetPool"),
    ("trunk/", "mainstay.network.state.v1.Trunk"),
    ("vol/attachment/", "mainstay.volume.state.v1.Attachment"),
    ("vol/message/", "mainstay.volume.state.v1.UserMessage"),
    ("vol/qos/", "mainstay.volume.state.v1.Qos"),
    ("vol/schedule/", "mainstay.volume.state.v1.BackupSchedule"),
    ("vol/transfer/", "mainstay.volume.state.v1.Transfer"),
    ("vol/type/", "mainstay.volume.state.v1.VolumeType"),
    ("vol/volume/", "mainstay.volume.state.v1.Volume"),
    ("w/journal/", "mainstay.work.state.v1.JournalEntry"),
    ("w/work/", "mainstay.work.state.v1.Operation"),
];

const CLAIMS: &[&str] = &[
    "addr/",
    "image-deleted/",
    "image-needed/",
    "mac/",
    "net-default/",
    "net-shared/",
    "p/long-name/",
    "p/name-removed",
    "p/name/",
    "physnet/",
    "pool-default/",
    "segment-number/",
    "sg-default/",
    "srv/aggregate-name/",
    "srv/first-flavors",
    "srv/flavor-name/",
    "vol/types-changed",
    "w/busy/",
    "w/next/",
];

const WITHHELD: &[&str] = &[
    "access-rules/",
    "application-credential-name/",
    "application-credential/",
    "audit/",
    "ca-rotation/",
    "config/change/",
    "domain-config/",
    "domain-name/",
    "endpoint-group/",
    "endpoint/",
    "failed-logins/",
    "grant/",
    "group-name/",
    "group/",
    "identity-epoch/",
    "join-token/",
    "membership/",
    "metadef/",
    "name/",
    "oauth-consumer/",
    "once/",
    "operator-pass/",
    "project-endpoint/",
    "project-name/",
    "region/",
    "registered-limit-name/",
    "role-implies/",
    "role-name/",
    "role/",
    "secrets-keys/",
    "service/",
    "srv/console/",
    "srv/keypair/",
    "token-key-set/",
    "token-key/",
    "token-revoked/",
    "trust/",
    "usage/",
    "user-credential/",
    "user-name/",
    "user/",
];

/// The class of `key`. `None` for a counter, and for a key without a class: its value is secret.
pub fn table_class(key: &[u8]) -> Option<TableClass> {
    let matches = |prefix: &str| key.starts_with(prefix.as_bytes());
    let records = RECORDS.iter().find(|(prefix, _)| matches(prefix)).map(|(_, name)| TableClass::Records(name));
    records
        .or_else(|| CLAIMS.iter().copied().any(matches).then_some(TableClass::Claims))
        .or_else(|| WITHHELD.iter().copied().any(matches).then_some(TableClass::Withheld))
}

/// The redacted form of a key of the store. Only keys of withheld tables change.
pub fn key(key: &[u8]) -> Cow<'_, [u8]> {
    match WITHHELD.iter().find(|prefix| key.len() > prefix.len() && key.starts_with(prefix.as_bytes())) {
        Some(prefix) => format!("{prefix}{PLACEHOLDER}").into_bytes().into(),
        None => key.into(),
    }
}
