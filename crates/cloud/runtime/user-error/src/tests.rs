//! Tests with the reasons that nodes and workflows store.

use super::*;

#[test]
fn details_of_hosts_are_never_shown() {
    for reason in [
        "QEMU did not start: /usr/bin/qemu-system-x86_64: error while loading shared libraries: secret.so",
        "No valid host was found. 3 × it was tried already; the last host tried: QEMU did not start: secret",
        "No valid host was found. 1 × disabled: secret, rack 7, 2 × its agent on secret is dead",
        "No valid host was found. 1 × too little secret",
        "the node secret is unreachable",
        "secret: cannot copy: rbd: error opening /etc/ceph/secret.keyring",
        "secret has 3 DISK_GB left, 9 wanted",
        "secret: the flavor's disk of 1 GiB is smaller than the image's disk of 5 bytes: /var/lib/secret",
        "the flavor's disk of secret GiB is smaller than the image's disk of 5 bytes",
        "an error of a later release about /secret",
        "",
    ] {
        let shown = explain(reason).to_string();
        assert!(!shown.contains("secret") && !shown.contains('/') && !shown.contains("QEMU"), "{shown}");
        assert!(shown.ends_with('.') && shown.contains(". "), "a cause and a next step: {shown}");
    }
}

#[test]
fn errors_of_the_tenant_stay_specific() {
    let small = "the flavor's disk of 1 GiB is smaller than the image's disk of 2147483648 bytes";
    let shown = explain(&format!("No valid host was found. 1 × it was tried already; the last host tried: {small}"));
    assert_eq!(
        (shown.kind, shown.with_request("req-1").as_str()),
        (
            FailureKind::Tenant,
            "The flavor's disk of 1 GiB is smaller than the image's disk of 2147483648 bytes. Choose a flavor with a larger \
             disk. Request ID: req-1"
        )
    );
    assert_eq!(explain("the address 10.0.0.7 is in use").cause, "The address 10.0.0.7 is in use");
    assert_eq!(explain("Quota exceeded for resources: ['port']").kind, FailureKind::Tenant);
}

#[test]
fn no_valid_host_retains_counts_and_resources() {
    let shown = explain("No valid host was found. 2 × too little DISK_GB, 1 × disabled: a, b, 3 × its agent is dead");
    assert_eq!(shown.cause, "No valid host was found. 2 × too little DISK_GB, 4 × unavailable");
    assert_eq!(explain("No valid host was found. There are no hosts").cause, "No valid host was found");
}

#[test]
fn refusal_of_several_servers_names_no_host() {
    let refused = |list: &str| {
        let reason = format!("No valid host was found for 5 servers together. No capacity was reserved: {list}");
        explain_no_valid_host(&reason).unwrap().to_string()
    };
    let start = "No valid host was found for all servers together, so none was created.";
    let shown = refused("2 × too little VCPU, 1 × its agent is dead: not reached by agent/secret");
    assert!(shown.starts_with(&format!("{start} 2 × too little VCPU, 1 × unavailable. Try a smaller")), "{shown}");
    let shown = refused("secret has 3 DISK_GB left, 9 wanted");
    assert!(shown.starts_with(&format!("{start} Try a smaller")), "{shown}");
    assert_eq!(explain_no_valid_host("the reservation has expired"), None);
}

#[test]
fn refusals_of_volume_requests_keep_their_cause() {
    for (reason, cause) in [
        ("secret does not reach the pool fast, according to volume.pools", "The host has no access"),
        ("secret cannot use volumes in pools: it needs the packages ceph-common", "The host has no access"),
        ("the agent of secret is of an earlier release, which does not support this", "The host does not support"),
    ] {
        assert!(explain(reason).cause.starts_with(cause), "{reason}");
    }
}

#[test]
fn smaller_flavor_is_advised_only_for_full_hosts() {
    let excluded = "disabled: it cannot start guests (self-check failed)";
    for (hosts, advice) in [
        (format!("3 × {excluded}"), "Try again later"),
        (format!("1 × {excluded}, 2 × its agent is dead"), "Try again later"),
        ("There are no hosts".to_owned(), "Try again later"),
        (format!("1 × {excluded}, 2 × the request names another availability zone"), "Try another zone"),
        (format!("1 × {excluded}, 2 × too little VCPU"), "Try a smaller flavor"),
        ("2 × it was tried already".to_owned(), "Try a smaller flavor"),
    ] {
        let shown = explain(&format!("No valid host was found. {hosts}"));
        assert!(shown.advice.starts_with(advice), "{hosts}: {shown}");
    }
}

#[test]
fn every_pattern_selects_its_own_rule() {
    for rule in RULES {
        for pattern in rule.patterns {
            let shown = explain(&format!("ü: {}: é", pattern.replace("{}", "12")));
            assert_eq!((shown.kind, shown.advice), (rule.kind, rule.advice), "an earlier rule hides {pattern}");
        }
    }
}
