//! The guides for a new project, its first server, Terraform and Ansible, with the real clients and real guests.

use cell_tests::rig::manual::Page;
use cell_tests::rig::site::Release;

use super::site::Site;
use super::workstation;

#[test]
fn new_user_logs_in_to_a_server_of_each_client() {
    let site = Site::with_packages(37, Release::BookwormNode, &["c1"]);
    // `up` provides the external network, which only this host reaches.
    site.host("c1").must("mainstay up; mainstay host setup");
    let projects = Page::read("operator/projects.md").list_commands();
    let (removal, creation) = projects.split_last().expect("the page has commands");
    let operator = workstation::set_up(&site, "c1");
    let assignments = operator.run(&creation.join("\n"));
    assert!(assignments.contains("ann@Default"), "{assignments}");

    let first = Page::read("tenant/first-server.md");
    let tenant = workstation::set_up(&site, "c1");
    tenant.write("clouds.yaml", &site.translate_addresses(&first.find_file("Log in", "yaml")));
    tenant.write("password", &operator.run("cat password"));
    let output = tenant.run(&first.list_commands().join("\n"));
    assert!(output.contains("Hello from web-1"), "{output}");

    let tools = Page::read("tenant/terraform-ansible.md");
    let credential = site.translate_addresses(&tools.find_commands("Create a credential"));
    tenant.run(&format!("{}\n{credential}", first.find_commands("Log in")));
    let automate = |script: &str| tenant.run(&format!("cd automation; export OS_CLOUD=mainstay\n{script}"));
    let build = |tool: &str| automate(&format!("{}\n{}", tools.find_commands(tool), first.find_commands("Connect")));

    tenant.mirror_provider();
    tenant.write("automation/main.tf", &tools.find_file("Terraform", "hcl"));
    let output = build("Terraform");
    assert!(output.contains("Hello from app-1"), "{output}");
    automate("terraform plan -detailed-exitcode; terraform destroy -auto-approve");
    assert_eq!(automate("for kind in server router 'floating ip'; do openstack $kind list -f value; done"), "");

    tenant.write("automation/site.yaml", &tools.find_file("Ansible", "yaml"));
    let output = build("Ansible");
    assert!(output.contains("Hello from db-1"), "{output}");
    let output = build("Ansible");
    assert!(output.contains(" changed=0 "), "{output}");

    operator.run(&format!("export OS_CLOUD=mainstay\n{removal}"));
    let refusal = automate("! openstack server list 2>&1");
    assert!(refusal.contains("HTTP 40"), "{refusal}");
}
