//! A user's machine, with the real `openstack` client, Terraform and Ansible.

use std::fs;
use std::process::{Command, Stdio};

use cell_tests::binary::target_dir;
use tempfile::TempDir;

use super::site::Site;

/// Ends a script that waits for ever.
const SCRIPT_SECONDS: &str = "1200";
/// SSH ignores `HOME`, and would use the real user's files.
const ISOLATE_SSH: &str = r#"ssh() { command ssh -F none -o UserKnownHostsFile=/dev/null "$@"; }"#;
/// Terraform finds a provider of any matching version here, and then does not contact its registry.
const PROVIDER_DIR: &str = "mirror/registry.terraform.io/terraform-provider-openstack/openstack/3.4.0/linux_amd64";

pub(crate) struct Workstation {
    home: TempDir,
    namespace: String,
}

impl Workstation {
    /// Copies the administrator's `clouds.yaml` and the CA from `c1`. The clients use the network of `host`, which has
    /// no route beyond the site.
    pub(crate) fn new(site: &Site, host: &str) -> Workstation {
        let home = tempfile::tempdir().expect("a home directory");
        let workstation = Workstation { home, namespace: site.net().namespace(host) };
        let clouds = site.host("c1").must("cat /var/lib/mainstay/clouds.yaml");
        let authority = clouds.lines().find_map(|line| line.trim().strip_prefix("cacert: ")).expect("it names a CA");
        workstation.write("authority.crt", &site.host("c1").must(&format!("cat {authority}")));
        workstation.write("clouds.yaml", &clouds.replace(authority, "authority.crt"));
        workstation
    }

    /// Makes `terraform init` use the provider that the suite has built.
    pub(crate) fn mirror_provider(&self) {
        let built = target_dir().join("tools/terraform-provider");
        self.run(&format!("mkdir -p {PROVIDER_DIR}; ln -s '{}'/terraform-* {PROVIDER_DIR}", built.display()));
        let mirror = self.home.path().join("mirror");
        let source = format!("filesystem_mirror {{ path = \"{}\" }}", mirror.display());
        self.write(".terraformrc", &format!("provider_installation {{\n{source}\n}}"));
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        fs::write(self.home.path().join(name), format!("{text}\n")).expect("the home can be written");
    }

    /// Runs a script that must succeed, and returns its output.
    #[track_caller]
    pub(crate) fn run(&self, script: &str) -> String {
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
