//! Runs `nft`, and parses its output. Each change is one transaction.

use serde_json::Value;

use crate::error::NetError;
use crate::programs::run;

/// Applies rules atomically, in `namespace` or on the host.
pub(crate) fn apply(namespace: Option<&str>, ruleset: &str) -> Result<(), NetError> {
    run(namespace, "nft", &["-f", "-"], ruleset).map(drop)
}

/// All nftables chains in `namespace`: the table's family and name, and the chain's name.
pub(crate) fn chains(namespace: &str) -> Result<Vec<(String, String)>, NetError> {
    let chains = objects(&run(Some(namespace), "nft", &["-j", "list", "chains"], "")?, "chain")?;
    let name = |chain: &Value| {
        let [family, table, name] = ["family", "table", "name"].map(|part| chain[part].as_str());
        Some((format!("{} {}", family?, table?), name?.to_owned()))
    };
    Ok(chains.iter().filter_map(name).collect())
}

/// The tables of the `inet` family, in `namespace` or on the host.
pub(crate) fn tables(namespace: Option<&str>) -> Result<Vec<String>, NetError> {
    let tables = objects(&run(namespace, "nft", &["-j", "list", "tables", "inet"], "")?, "table")?;
    Ok(tables.iter().filter_map(|table| Some(table["name"].as_str()?.to_owned())).collect())
}

/// The text of such a table, without the elements of its sets.
pub(crate) fn list_rules(namespace: Option<&str>, table: &str) -> Result<String, NetError> {
    run(namespace, "nft", &["--terse", "list", "table", "inet", table], "")
}

/// The elements of a set in such a table, each with its parts.
pub(crate) fn elements(namespace: Option<&str>, table: &str, set: &str) -> Result<Vec<Vec<Value>>, NetError> {
    let sets = objects(&run(namespace, "nft", &["-j", "list", "set", "inet", table, set], "")?, "set")?;
    let elements = sets.iter().filter_map(|set| set["elem"].as_array()).flatten();
    Ok(elements.filter_map(|element| element["concat"].as_array().cloned()).collect())
}

/// The objects of one kind in the JSON output of `nft`.
fn objects(output: &str, kind: &str) -> Result<Vec<Value>, NetError> {
    let output: Value = serde_json::from_str(output).map_err(|error| NetError::Tool {
        command: "nft -j list".to_owned(),
        stderr: format!("cannot parse its output: {error}"),
    })?;
    let all = output["nftables"].as_array().into_iter().flatten();
    Ok(all.filter_map(|object| object.get(kind).cloned()).collect())
}
