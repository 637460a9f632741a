//! Reads and changes a cell's configuration on behalf of other commands. `mainstay config` itself is in `ask`.

use config::{Scope, Spec};
use proto::operator::v1 as wire;

use super::ask::call;
use super::client::Cell;

/// The values of `key` that are set, in any scope.
pub fn list_values(cell: &Cell, key: &Spec) -> anyhow::Result<Vec<wire::ConfigValue>> {
    let request = wire::GetConfigRequest { key: key.name.to_owned(), all: false };
    Ok(call(cell, async |mut client| client.get_config(request).await)?.values)
}

/// The value of `key` on `node`, and the scopes that set one.
pub fn explain(cell: &Cell, key: &Spec, node: &str) -> anyhow::Result<wire::ExplainConfigResponse> {
    let request = wire::ExplainConfigRequest { key: key.name.to_owned(), node: node.to_owned(), ..Default::default() };
    call(cell, async |mut client| client.explain_config(request).await)
}

pub fn set(cell: &Cell, key: &Spec, scope: &Scope, value: String) -> anyhow::Result<()> {
    let request = wire::SetConfigRequest { key: key.name.to_owned(), scope: scope.to_string(), value };
    call(cell, async |mut client| client.set_config(request).await).map(drop)
}

pub fn unset(cell: &Cell, key: &Spec, scope: &Scope) -> anyhow::Result<()> {
    let request = wire::UnsetConfigRequest { key: key.name.to_owned(), scope: scope.to_string() };
    call(cell, async |mut client| client.unset_config(request).await).map(drop)
}
