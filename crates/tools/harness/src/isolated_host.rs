//! A simulated remote host: a network namespace behind a link that can be partitioned.

use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};

/// A network namespace and the link to it; both are removed when it is dropped.
pub struct IsolatedHost {
    namespace: String,
    link: String,
    net: String,
}

/// Which packets are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Partition {
    /// All.
    Both,
    /// Those leaving the namespace.
    Out,
    /// Those entering the namespace.
    In,
}

impl IsolatedHost {
    /// Creates the namespace and its link.
    ///
    /// # Panics
    /// If not run as root, which network namespaces require.
    pub fn new() -> IsolatedHost {
        static NEXT: AtomicU16 = AtomicU16::new(0);
        assert!(rustix::process::geteuid().is_root(), "network partitions require root");
        let number = u32::from(NEXT.fetch_add(1, Ordering::Relaxed));
        let own = std::process::id() * 8 + number;
        let net = format!("198.18.{}.{}", own >> 6 & 255, (own & 63) * 4);
        let name = format!("mslt{}-{number}", std::process::id());
        let isolated = IsolatedHost { namespace: name.clone(), link: name.replace("mslt", "msl"), net };
        let (near, inner) = (isolated.link.clone(), format!("{}i", isolated.link));
        run("ip", &["netns", "add", &name]);
        run("ip", &["link", "add", &near, "type", "veth", "peer", "name", &inner, "netns", &name]);
        run("ip", &["address", "add", &format!("{}/30", isolated.near()), "dev", &near]);
        run("ip", &["link", "set", &near, "up"]);
        run("ip", &["-n", &name, "address", "add", &format!("{}/30", isolated.far()), "dev", &inner]);
        run("ip", &["-n", &name, "link", "set", &inner, "up"]);
        run("ip", &["-n", &name, "link", "set", "lo", "up"]);
        isolated
    }

    /// The namespace's name.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// The address of this side of the link.
    pub fn near(&self) -> String {
        self.host(1)
    }

    /// The address inside the namespace.
    pub fn far(&self) -> String {
        self.host(2)
    }

    fn host(&self, number: u32) -> String {
        let (before, last) = self.net.rsplit_once('.').unwrap_or_default();
        format!("{before}.{}", last.parse::<u32>().unwrap_or_default() + number)
    }

    /// Starts dropping packets silently.
    pub fn cut(&self, cut: Partition) {
        let lost =
            |which, at| if cut == Partition::Both || cut == which { format!("{at} drop;") } else { String::new() };
        let rules = format!(
            "table inet cut {{\nchain in {{ type filter hook input priority 0; {} }}\n\
             chain out {{ type filter hook output priority 0; {} }}\n}}",
            lost(Partition::In, "iifname != \"lo\""),
            lost(Partition::Out, "oifname != \"lo\"")
        );
        run("ip", &["netns", "exec", &self.namespace, "nft", &rules]);
    }

    /// Stops dropping packets.
    pub fn heal(&self) {
        run("ip", &["netns", "exec", &self.namespace, "nft", "delete table inet cut"]);
    }
}

impl Default for IsolatedHost {
    fn default() -> IsolatedHost {
        IsolatedHost::new()
    }
}

impl Drop for IsolatedHost {
    fn drop(&mut self) {
        // An open handle keeps the namespace alive, so the link is deleted separately by name.
        for args in [["link", "delete", &self.link], ["netns", "delete", &self.namespace]] {
            let _gone = Command::new("ip").args(args).stdin(Stdio::null()).output();
        }
    }
}

#[track_caller]
fn run(program: &str, args: &[&str]) {
    let output =
        Command::new(program).args(args).stdin(Stdio::null()).output().expect("iproute2 and nft are installed");
    assert!(output.status.success(), "{program} {args:?}: {}", String::from_utf8_lossy(&output.stderr));
}
