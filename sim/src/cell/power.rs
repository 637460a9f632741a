//! Only the script cuts the power of simulated hosts.

use migration::Fencer;

/// No node has a fence program.
pub(crate) struct NoFencer;

#[async_trait::async_trait]
impl Fencer for NoFencer {
    async fn power_off(&self, node: &str) -> Result<(), String> {
        Err(format!("{node} has no fence program"))
    }
}
