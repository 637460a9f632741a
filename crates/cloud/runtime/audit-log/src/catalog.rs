//! Finds tables, whose `ABOUT` declares their meaning for the audit log.

use store::{Prefixes, Table};

// Tables that the recorder interprets beyond their summaries.
pub(crate) const VOLUMES: &str = "vol/volume/";
pub(crate) const PORTS: &str = "port/";
pub(crate) const NODES: &str = "p/node/";
pub(crate) const GRANTS: &str = "grant/";
pub(crate) const OPERATOR_ROLES: &str = "operator-role/";
pub(crate) const SECURITY_GROUPS: &str = "sg/";
pub(crate) const ADDRESS_GROUPS: &str = "address-group/";
pub(crate) const FLOATING_IPS: &str = "floatingip/";
pub(crate) const QOS_POLICIES: &str = "net-qos/";
pub(crate) const BALANCERS: &str = "lb/balancer/";
pub(crate) const POOL_MEMBERS: &str = "lb/members/";
pub(crate) const IMAGES: &str = "image/";
pub(crate) const DELETED_SERVERS: &str = "srv/deleted/";
pub(crate) const MIGRATIONS: &str = "srv/migration/";
pub(crate) const DOMAINS: &str = "domain/";
pub(crate) const IDENTITY_PROVIDERS: &str = "identity-provider/";
pub(crate) const BIN_ENTRIES: &str = "bin/entry/";
pub(crate) const OPERATIONS: &str = "w/work/";

/// All tables of the cell.
pub(crate) struct Catalog {
    by_prefix: Prefixes<&'static Table>,
    /// Those whose records have a summary, by rank.
    pub(crate) named: Vec<&'static Table>,
}

impl Catalog {
    pub(crate) fn new(mut tables: Vec<&'static Table>) -> Catalog {
        let by_prefix = tables.iter().map(|table| (table.prefix, *table)).collect();
        tables.retain(|table| table.audit.summarize.is_some());
        tables.sort_by_key(|table| table.audit.rank);
        Catalog { by_prefix, named: tables }
    }

    pub(crate) fn table_of(&self, key: &[u8]) -> Option<&'static Table> {
        self.by_prefix.find(key).copied()
    }
}

#[cfg(test)]
mod tests {
    use store::audit::{PROJECTS, SERVERS, USERS};

    use super::*;

    #[test]
    fn prefixes_name_existing_tables() {
        for prefix in
            [PROJECTS, SERVERS, USERS, VOLUMES, PORTS, NODES, GRANTS, OPERATOR_ROLES, SECURITY_GROUPS, OPERATIONS]
        {
            assert!(records::tables().any(|table| table.prefix == prefix), "{prefix}");
        }
    }
}
