//! Every RPC method has an authorization rule: the table in `rpc` and the services under `proto/` must list the same
//! methods.

use std::collections::BTreeSet;

use super::sources::Sources;

/// The file with the table.
const TABLE: &str = "crates/foundation/rpc/src/authz.rs";

pub(super) fn check(sources: &Sources) -> Vec<String> {
    let Some(table) = sources.get(TABLE) else {
        return vec![format!("{TABLE} is missing, so the authorization rules cannot be checked")];
    };
    // Third-party protocols, which are stored beside their client crates, are not served by us.
    let ours = sources.ending(".proto").filter(|file| file.path.starts_with("proto/"));
    let declared: BTreeSet<String> = ours.flat_map(|file| declared(&file.text)).collect();
    let ruled = ruled(&table.text);
    let unruled = declared.difference(&ruled).map(|method| format!("{TABLE}: {method} has no authorization rule"));
    let unknown = ruled.difference(&declared).map(|method| format!("{TABLE}: {method} is in no file under proto/"));
    unruled.chain(unknown).collect()
}

/// The methods that a protocol declares, as `/package.Service/Method`.
fn declared(proto: &str) -> Vec<String> {
    let (mut package, mut service, mut methods) = ("", "", Vec::new());
    for line in proto.lines().map(|line| line.split("//").next().unwrap_or_default().trim()) {
        let mut words = line.split(|c: char| c.is_whitespace() || "(){;".contains(c)).filter(|word| !word.is_empty());
        match (words.next(), words.next()) {
            (Some("package"), Some(name)) => package = name,
            (Some("service"), Some(name)) => service = name,
            (Some("rpc"), Some(name)) => methods.push(format!("/{package}.{service}/{name}")),
            _ => {}
        }
    }
    methods
}

/// The methods in the table, excluding its tests.
fn ruled(table: &str) -> BTreeSet<String> {
    let product = table.split("#[cfg(test)]").next().unwrap_or_default();
    product.split('"').filter(|text| text.starts_with("/mainstay.")).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn methods_are_read_from_protocols_and_from_the_table() {
        let proto = "package mainstay.agent.v1;\n// rpc Old(A) returns (B);\nservice AgentService {\n  \
                     rpc Perform(PerformRequest) returns (PerformResponse);\n}\n";
        assert_eq!(declared(proto), ["/mainstay.agent.v1.AgentService/Perform"]);
        let table = "rule(\n\"/mainstay.agent.v1.AgentService/Perform\", &[])\n#[cfg(test)] \"/mainstay.x/Y\"";
        assert_eq!(ruled(table).into_iter().collect::<Vec<_>>(), ["/mainstay.agent.v1.AgentService/Perform"]);
    }
}
