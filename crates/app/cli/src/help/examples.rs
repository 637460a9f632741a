//! The examples in `--help`, in the man pages and in the reference.

/// A command line with its purpose.
pub struct Example {
    pub purpose: &'static str,
    /// The words after `mainstay`.
    pub line: &'static str,
}

/// The examples that `mainstay --help` shows.
const INTRODUCTION: [&str; 5] = ["up", "host setup", "host add c2 c3", "image add debian-13", "status"];

const fn example(line: &'static str, purpose: &'static str) -> Example {
    Example { purpose, line }
}

pub(super) const EXAMPLES: &[Example] = &[
    example("up", "Start a cell on this machine, and log in to a first server"),
    example("down", "Stop the cell of `up`, and retain its data"),
    example("login https://cloud.example.com:8774 --cacert cell-ca.crt", "Log in to a cell that has its own CA"),
    example("logout", "End the login on this machine"),
    example("host setup", "Set up the first host of a permanent cell"),
    example("host add c2 c3", "Print the line that joins each further host"),
    example("host add n1 --role node", "Add a host that only runs servers"),
    example("host join --name c2 TOKEN", "Run the printed line on the new host"),
    example("host list", "List the hosts"),
    example("host remove c1 --powered-off", "Remove a dead host, so that a replacement can join"),
    example("image list", "List the images that can be added"),
    example("image add debian-13", "Add Debian's cloud image, or fetch its newest build"),
    example("image add ubuntu-24.04 --mirror https://mirror.example.org/ubuntu-cloud", "Download from a mirror"),
    example("console login", "Print a login URL for the web console"),
    example(
        "sso add corp --issuer https://login.example.com/realms/corp --client-id mainstay --grant devs=member@shop",
        "Let a group of a provider use a project",
    ),
    example(
        "sso add gitlab --issuer https://gitlab.com --audience cloud --require project_id=4711 --grant member@ci",
        "Let the CI jobs of one repository log in",
    ),
    example("sso set corp --operator cloud-ops --revoke devs=member@shop", "Change the rights of groups"),
    example("sso test corp --login", "Show your claims, and the roles that they give"),
    example(
        "ldap add corp --url ldaps://dc1.example.com --bind-dn cloud@example.com --grant devs=member@shop",
        "Let a group of a directory use a project",
    ),
    example("ldap test corp alice", "Show a user's entry, groups and roles"),
    example("service add radosgw --url https://objects.example.com --save-ca mainstay-ca.crt", "Offer S3 and Swift"),
    example("service add manila --type sharev2 --url https://manila.example.com:8786/v2", "Register any other service"),
    example("service add designate --new-password", "Replace a service's password"),
    example("status", "Show the cell's problems and their fixes"),
    example("status --check --json", "Fail if there is a problem"),
    example("status --wait 10m", "Wait until the cell is ready after a restart"),
    example("top --node n1 --once", "Show the servers of one node"),
    example("operation list", "List the running operations"),
    example("operation show web-1", "Show the operation of a server"),
    example("operation history --failed", "List the operations that have failed"),
    example("events watch --type compute.instance", "Follow the events of servers"),
    example("undo --project web --since 30m --plan", "Preview the restore of recent deletions"),
    example("undo --project web --resource db-1", "Restore one server with its volumes and ports"),
    example("bin list --project web", "List a project's deleted resources"),
    example("bin purge --project web", "Erase them now"),
    example("bin retention 7d --project web", "Retain a project's deletions for a week"),
    example("project show web", "List all that a project owns"),
    example("project purge web --plan", "Show what a purge would move into the recycle bin"),
    example("usage --csv", "Export this month's usage"),
    example("monitoring add prometheus --to prometheus-files", "Write the files for a Prometheus server"),
    example("lan connect --range 10.0.0.100-199", "Preview the connection to the hosts' LAN"),
    example("lan connect --vlan 20 --dhcp --yes", "Connect a VLAN that has a DHCP server"),
    example("node list", "List the nodes"),
    example("node show n1", "Show one node"),
    example("node disable n1 --reason maintenance", "Schedule no new servers to a node"),
    example("node enable n1", "Allow new servers again"),
    example("node drain n1 --plan", "Preview the migrations of a drain"),
    example("node undrain n1 --migrate-back", "End a drain, and migrate the servers back"),
    example("node fence n1 --powered-off", "Restart the servers of a dead node elsewhere"),
    example("import openstack plan --source old", "Preview the takeover of a cloud in clouds.yaml"),
    example("import openstack prepare --source old --nova-pool vms", "Import users, images and shared networks"),
    example("import openstack cutover shop --source old", "Restart a project's servers in this cell"),
    example("import openstack rollback shop --source old", "Return the project to the source"),
    example("import openstack commit shop --source old", "Delete the project's resources in the source"),
    example("config list", "List all keys"),
    example("config explain image.replicas", "Describe a key"),
    example("config set compute.reserved_memory_mib 4096 --node n1", "Change a key for one node"),
    example("keys list", "List the keys"),
    example("keys rotate token", "Replace the keys that sign tokens"),
    example("keys rotate ca", "Replace the certificate authority"),
    example("upgrade status", "Show the release of each process"),
    example("upgrade finish", "Enable the new data format, which ends rollbacks"),
    example("backup --to /mnt/backups/ --keep 7", "Back up, and retain seven snapshots"),
    example("backup verify /mnt/backups/", "Verify the newest snapshot"),
    example("restore --home /var/lib/mainstay --from /mnt/backups/", "Restore the newest snapshot"),
    example("shutdown --plan", "Preview a shutdown"),
    example("clock show", "Check this host's clock"),
    example("what-if --flavor m1.large --count 10", "Check whether ten servers fit"),
    example("what-if --lose n1", "Forecast the loss of a node"),
    example("rebalance --plan", "Preview the migrations"),
    example("storage move --to volumes --node n1 --plan", "Preview the move of a node's disks into a pool"),
    example("server snapshot web-1 before-upgrade", "Take a snapshot"),
    example("server revert web-1 before-upgrade", "Revert to it"),
    example("server clone web-1 web-2", "Clone a server"),
    example("reservation create --flavor m1.large --count 4 --for 1d --project web", "Reserve capacity for a day"),
    example("sched policy", "Show the scheduling policies"),
    example("why web-1", "Explain a server's placement"),
    example("why-not web-1 n2", "Explain why a server does not fit a node"),
    example("explain web-1 db-1 --port 5432", "Check a connection between two servers"),
    example("trace web-1", "Show the requests that concerned a server"),
    example("audit", "Compare the nodes with the records"),
    example("audit log --resource web-1", "Show the changes to a server, with their authors"),
    example("bundle --server web-1 --to web-1.tar.gz", "Collect the diagnostics of one server"),
    example("completion bash", "Enable completion in bash, with `source <(...)`"),
    example("operator add alice", "Let a user operate the cell from the console and from other machines"),
    example("operator add --group support@corp --read-only", "Let the members of a group inspect the cell"),
];

/// The examples of a command, such as `mainstay node`, and of its subcommands.
pub fn find_examples(command: &str) -> Vec<&'static Example> {
    let applies = |example: &&Example| match command {
        "mainstay" => INTRODUCTION.contains(&example.line),
        _ => format!("mainstay {} ", example.line).starts_with(&format!("{command} ")),
    };
    EXAMPLES.iter().filter(applies).collect()
}
