//! A user's machine, with the real `openstack` client, Terraform and Ansible.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use tempfile::TempDir;

use crate::binary::target_dir;

/// Ends a script that waits for ever.
const SCRIPT_SECONDS: &str = "3600";
/// SSH ignores `HOME`, and would use the real user's files.
const ISOLATE_SSH: &str = r#"ssh() { command ssh -F none -o UserKnownHostsFile=/dev/null "$@"; }"#;
/// Terraform finds a provider of any matching version here, and then does not contact its registry.
const PROVIDER_DIR: &str = "mirror/registry.terraform.io/terraform-provider-openstack/openstack/3.4.0/linux_amd64";

/// A home directory and a network namespace.
pub struct Workstation {
    home: TempDir,
    namespace: String,
}

impl Workstation {
    /// The clients run in the network namespace `namespace`, which must have no route beyond the test's hosts.
    pub fn new(namespace: String) -> Workstation {
        Workstation { home: tempfile::tempdir().expect("a home directory"), namespace }
    }

    /// The directory in which scripts start.
    pub fn home(&self) -> &Path {
        self.home.path()
    }

    /// Makes `terraform init` use the provider that the suite has built.
    pub fn mirror_provider(&self) {
        let built = target_dir().join("tools/terraform-provider");
        self.run(&format!("mkdir -p {PROVIDER_DIR}; ln -s '{}'/terraform-* {PROVIDER_DIR}", built.display()));
        let mirror = self.home.path().join("mirror");
        let source = format!("filesystem_mirror {{ path = \"{}\" }}", mirror.display());
        self.write(".terraformrc", &format!("provider_installation {{\n{source}\n}}"));
    }

    /// Writes a file in the home directory.
    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.home.path().join(name), format!("{text}\n")).expect("the home can be written");
    }

    /// Runs a script that must succeed, and returns its output.
    #[track_caller]
    pub fn run(&self, script: &str) -> String {
        let tools = ["openstack", "ansible", "terraform"].map(|name| target_dir().join("tools").join(name).join("bin"));
        let path = std::env::join_paths(tools.into_iter().chain(["/usr/bin".into()])).expect("no path has a colon");
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{}", self.namespace));
        command.args(["timeout", SCRIPT_SECONDS, "bash", "-euxc", &format!("{ISOLATE_SSH}\n{script}")]);
        command.env_clear().env("PATH", path).env("HOME", self.home.path());
        command.env("LANG", "C.UTF-8").env("CHECKPOINT_DISABLE", "1");
        let output = command.current_dir(self.home.path()).stdin(Stdio::null()).output().expect("nsenter is installed");
        let printed = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        assert!(output.status.success(), "{printed}\n{}", String::from_utf8_lossy(&output.stderr));
        printed
    }
}
