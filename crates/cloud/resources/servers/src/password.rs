//! The administrator password that a guest posts, encrypted with the server's key pair.
//!
//! Windows guests generate one at first boot. It is stored verbatim in the server's record, and only the private key
//! decrypts it. A stored password is not replaced until the owner clears it.

use auth::Caller;
use nodes::PasswordOutcome;
use store::{Record, View};
use telemetry::Cx;

use crate::accept::error::AcceptError;
use crate::accept::{self, Servers};
use crate::location;
use crate::metadata_refresh::touch_ports;
use crate::server::{Server, ServerId};

/// Maximum size of a password, as in Nova.
pub const PASSWORD_BYTES_MAX: usize = 1020;

/// Stores the password that the guest `id` posted on `node`. Idempotent. After an `Err` the outcome is unknown: retry.
pub(crate) async fn store_password(
    view: &View,
    node: &str,
    id: ServerId,
    password: &str,
) -> Result<PasswordOutcome, String> {
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX {
        return Ok(PasswordOutcome::Refused);
    }
    let decided = view.decide(|reader, txn| {
        let found = reader.get::<Server>(&id).map_err(|error| error.to_string())?;
        let Some((mut server, revision)) = found else { return Ok(PasswordOutcome::Refused) };
        if location::node_of(reader, &server).as_deref() != Some(node) {
            return Ok(PasswordOutcome::Refused);
        }
        if !server.password.is_empty() {
            return Ok(if server.password == password { PasswordOutcome::Stored } else { PasswordOutcome::Taken });
        }
        server.password = password.to_owned();
        txn.replace(server.key(), revision, server.encode());
        touch_ports(reader, id, txn);
        Ok::<_, String>(PasswordOutcome::Stored)
    });
    Ok(decided.await?.value)
}

impl Servers {
    /// Clears the password that the server's guest posted. The guest's password does not change, and it may post
    /// another one.
    pub async fn clear_password(&self, cx: &Cx, caller: &Caller, id: &str) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (mut server, revision) = accept::access::changeable(reader, caller, id)?;
            if !server.password.is_empty() {
                server.password.clear();
                txn.replace(server.key(), revision, server.encode());
                touch_ports(reader, server.id, txn);
            }
            Ok(())
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proto::compute::state::v1 as stored;
    use store::Txn;

    use super::*;

    #[test]
    fn password_is_stored_once_and_only_from_its_node() {
        world_sim::run(async {
            let world = world_sim::world();
            let store = Arc::new(store::memory::open(&world));
            let indexes = [crate::indexes(), placement::indexes(), networks::indexes()].concat();
            let view = View::open(&world, store, indexes).await.unwrap();
            let id = ServerId::random(&world);
            let mut server = stored::Server { project: "p".into(), user: "u".into(), ..stored::Server::default() };
            (server.id, server.node) = (id.as_uuid().as_bytes().to_vec().into(), "n1".into());
            server.set_state(stored::VmState::Active);
            let server = Server::from_stored(server).unwrap();
            let mut txn = Txn::new();
            txn.create(server.key(), server.encode());
            view.store().commit(txn).await.unwrap();
            let long = "x".repeat(PASSWORD_BYTES_MAX + 1);
            let cases = [
                ("n2", "one", PasswordOutcome::Refused),
                ("n1", "", PasswordOutcome::Refused),
                ("n1", &long, PasswordOutcome::Refused),
                ("n1", "one", PasswordOutcome::Stored),
                ("n1", "one", PasswordOutcome::Stored),
                ("n1", "two", PasswordOutcome::Taken),
            ];
            for (node, password, expected) in cases {
                assert_eq!(store_password(&view, node, id, password).await, Ok(expected), "{node} {password}");
            }
        });
    }
}
