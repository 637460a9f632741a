//! The advice for tenants' resources that do not serve.
//!
//! This table is its only source. `status` prints it with the resources' names, `audit` and the console repeat that, and the
//! table "Fixes" in `docs/operator/troubleshooting.md` is generated from it.

use std::fmt;

macro_rules! fixes {
    ($($fix:ident { $($name:ident),* } [$($kind:ident),+] $condition:literal => $text:literal)*) => {
        /// An operator's next step. Each field is the id or the name of a resource.
        #[derive(Clone, Copy)]
        pub enum Fix<'a> {
            $(#[doc = $condition] $fix { $(#[doc = stringify!($name)] $name: &'a dyn fmt::Display),* },)*
        }

        impl fmt::Display for Fix<'_> {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $(Fix::$fix { $($name),* } => write!(formatter, $text, $($name = $name),*),)*
                }
            }
        }

        #[cfg(test)]
        const ROWS: &[tests::Row] =
            &[$(tests::Row { kinds: &[$(super::ProblemKind::$kind),+], condition: $condition, text: $text }),*];
    };
}

fixes! {
    HardReboot { server } [ServerLost] "only its guest is lost" =>
        "Run `openstack server reboot --hard {server}`"
    // A rebuild without the rollback would detach the lost volumes, and a later rollback would then be refused.
    RollBack { server, backup } [ServerLost] "its root disk is lost" =>
        "Run `openstack server rebuild --image {backup} --property mainstay:restore=all-disks {server}`, which restores all its \
         disks from its newest backup"
    RollBackBootVolume { server, backup } [ServerLost] "its boot volume is lost" =>
        "Run `openstack --os-compute-api-version 2.93 server rebuild --reimage-boot-volume --image {backup} --property \
         mainstay:restore=all-disks {server}`, which restores all its disks from its newest backup"
    Rebuild { server } [ServerLost] "its root disk is lost, without a backup" =>
        "It has no backup. Run `openstack server rebuild --image IMAGE {server}` for a new root disk, or delete it"
    RebuildBootVolume { server } [ServerLost] "its boot volume is lost, without a backup" =>
        "It has no backup. Run `openstack --os-compute-api-version 2.93 server rebuild --reimage-boot-volume --image IMAGE \
         {server}` for a new root disk, or delete it"
    Start { server } [ServerDown] "it does not restart automatically" =>
        "Run `openstack server start {server}`, or `stop` to leave it off"
    CheckStorage { server, node } [ServerDown] "it waits for its storage" =>
        "Free space on {node} or in its pool, and check that {node} reaches its storage. If it does not continue, run \
         `openstack server reboot --hard {server}`"
    AwaitPlacement { server } [ServerDown] "it has no host" =>
        "Its placement is repeated. Fix the error in `openstack server event list {server}`"
    EndCrashLoop { server, node } [ServerCrashLoop] "its QEMU keeps ending" =>
        "Read its console log, and the kernel's log on {node} for out-of-memory kills. `openstack server stop {server}` ends the \
         restarts"
    StartAgent { node } [NodeDown, ServerDown, VolumeDown, RouterDown, BalancerDown] "the agent of its node is down" =>
        "Power {node} on, or run `systemctl restart mainstay-agent` on it. If the host is lost, run `mainstay node fence {node}`"
    ReturnFencedNode { node } [NodeDown, ServerDown, VolumeDown, RouterDown, BalancerDown] "its node is fenced" =>
        "Power {node} on. `mainstay node fence {node} --plan` says why a server has not left it. If it will not return, run \
         `mainstay node remove {node}`"
    RepairServerFirst { server } [VolumeDown] "it is lost, and so is its server" =>
        "First repair its server {server}, whose backup may include it"
    RestoreVolume { volume, backup } [VolumeDown] "it is lost" =>
        "Run `openstack volume create --backup {backup} NAME` for a copy from its newest backup. Then detach the lost one, and \
         run `openstack volume delete {volume}`"
    DeleteVolume { volume } [VolumeDown] "it is lost, without a backup" =>
        "It has no backup. Unless its disk returns, detach it, and run `openstack volume delete {volume}`"
    RepairPool { node } [VolumeDown] "its server's node cannot use its pool" =>
        "Repair the pool, or the access of {node} to it. The guest then continues"
    RestoreBridge { physnet } [RouterDown, PortDown] "its node lacks the physical network" =>
        "Restore the bridge that `network.physnets` has for {physnet}, and its link, or correct that setting. `mainstay lan \
         connect` creates a bridge"
    FailOver { balancer } [BalancerDown] "its node cannot run it" =>
        "Repair its node, or enable another and run `openstack loadbalancer failover {balancer}`"
}

#[cfg(test)]
mod tests {
    use super::ROWS;
    use crate::problems::ProblemKind;

    const HEAD: &str = "| problem | if | fix |\n| --- | --- | --- |\n";

    pub(super) struct Row {
        pub(super) kinds: &'static [ProblemKind],
        pub(super) condition: &'static str,
        pub(super) text: &'static str,
    }

    fn render(row: &Row) -> String {
        let kinds: Vec<String> = row.kinds.iter().map(|kind| format!("[{0}](#{0})", kind.anchor())).collect();
        // Every second part is the name of a field.
        let parts = row.text.split(['{', '}']).enumerate();
        let text: String =
            parts.map(|(index, part)| if index % 2 == 1 { part.to_uppercase() } else { part.to_owned() }).collect();
        format!("| {} | {} | {text} |\n", kinds.join(", "), row.condition)
    }

    /// `MAINSTAY_UPDATE_DOCS=1` rewrites the table.
    #[test]
    fn manual_has_the_same_fixes() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/operator/troubleshooting.md");
        let page = std::fs::read_to_string(path).unwrap();
        let (before, rest) = page.split_once(HEAD).unwrap();
        let (_, after) = rest.split_once("\n\n").unwrap();
        let rows: String = ROWS.iter().map(render).collect();
        let expected = format!("{before}{HEAD}{rows}\n{after}");
        if std::env::var_os("MAINSTAY_UPDATE_DOCS").is_some() {
            std::fs::write(path, expected).unwrap();
        } else {
            assert!(page == expected, "{path} must have these rows; MAINSTAY_UPDATE_DOCS=1 writes them:\n{rows}");
        }
    }
}
