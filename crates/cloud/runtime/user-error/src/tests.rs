//! Tests with the reasons that nodes and workflows store.

use node_spec::failure;
use proto::failure::v1::Rejection;
use proto::scheduler::v1::Refusal;

use super::*;

/// Explains a reason as release 0.2.0 stores it.
fn explain_text(text: &str) -> Explanation {
    explain(&Failure::from_fields(text.to_owned(), None))
}

fn refusal(count: u32, rejection: Rejection, name: &str) -> Refusal {
    Refusal { count, rejection: rejection.into(), name: name.into(), reason: "secret".into(), ..Refusal::default() }
}

#[test]
fn message_follows_the_code_and_not_the_text() {
    let failure = failure!(VolumeTooSmall(1, 5), "QEMU did not start");
    let shown = "The volume of 1 GiB is smaller than the image's disk of 5 bytes. Use a larger volume.";
    assert_eq!(explain(&failure).to_string(), shown);
    assert_eq!(explain(&failure.reworded("no space left".into())).to_string(), shown);
    assert_eq!(explain(&Failure::from_details(String::new(), &failure.to_details())).to_string(), shown);
    assert_eq!(explain(&"QEMU did not start".into()), explain_text(""));
}

#[test]
fn unknown_or_invalid_cause_gets_the_general_message() {
    let text = || "no space left".to_owned();
    let later = Cause { code: 9999, values: vec!["7".into()], ..Cause::default() };
    let unknown = Failure::from_fields(text(), Some(later.clone()));
    assert_eq!(unknown.cause(), Some(later), "it is stored again as it was");
    let oversized = failure!(PortInUse("7".repeat(5000)), "in use");
    assert!(oversized.to_details().len() < 10);
    for failure in [
        unknown,
        oversized,
        Failure::from_details(text(), &[0xff]),
        Failure::new(FailureCode::PortInUse, text()),
        failure!(PortInUse("/var/lib/secret"), "in use"),
    ] {
        assert_eq!(explain(&failure).cause, "The operation failed in the cloud's infrastructure", "{failure:?}");
    }
}

#[test]
fn every_message_takes_the_values_of_its_code() {
    for code in (0..1000).filter_map(|number| FailureCode::try_from(number).ok()) {
        let Template { cause, advice, .. } = messages::template(code);
        assert_eq!(cause.matches("{}").count(), Failure::value_count(code), "{code:?}");
        assert!(!cause.ends_with('.') && advice.ends_with('.'), "{code:?}");
    }
}

#[test]
fn schedulers_and_hosts_of_any_release_are_explained() {
    let earlier = Refusal { count: 1, reason: "too little VCPU".into(), ..Refusal::default() };
    let later = Refusal { rejection: 9999, ..earlier.clone() };
    let refusals =
        [refusal(2, Rejection::Insufficient, "VCPU"), earlier, later, refusal(4, Rejection::Unavailable, "")];
    let shown = explain(&no_valid_host(&refusals, None));
    assert_eq!(shown.cause, "No valid host was found. 3 × too little VCPU, 5 × unavailable");
    for last in [failure!(HostUnreachable, "secret"), Failure::from_details("secret is unreachable".into(), &[])] {
        let shown = explain(&no_valid_host(&refusals, Some(&last)));
        assert_eq!(shown.cause, "No valid host was found. The host is unreachable");
    }
}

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
        let shown = explain_text(reason).to_string();
        assert!(!shown.contains("secret") && !shown.contains('/') && !shown.contains("QEMU"), "{shown}");
        assert!(shown.ends_with('.') && shown.contains(". "), "a cause and a next step: {shown}");
    }
}

#[test]
fn errors_of_the_tenant_stay_specific() {
    let small = "the flavor's disk of 1 GiB is smaller than the image's disk of 2147483648 bytes";
    let shown =
        explain_text(&format!("No valid host was found. 1 × it was tried already; the last host tried: {small}"));
    assert_eq!(
        (shown.kind, shown.with_request("req-1").as_str()),
        (
            FailureKind::Tenant,
            "The flavor's disk of 1 GiB is smaller than the image's disk of 2147483648 bytes. Choose a flavor with a larger \
             disk. Request ID: req-1"
        )
    );
    assert_eq!(explain_text("the address 10.0.0.7 is in use").cause, "The address 10.0.0.7 is in use");
    assert_eq!(explain_text("Quota exceeded for resources: ['port']").kind, FailureKind::Tenant);
}

#[test]
fn no_valid_host_retains_counts_and_resources() {
    let shown =
        explain_text("No valid host was found. 2 × too little DISK_GB, 1 × disabled: a, b, 3 × its agent is dead");
    assert_eq!(shown.cause, "No valid host was found. 2 × too little DISK_GB, 4 × unavailable");
    assert_eq!(explain_text("No valid host was found. There are no hosts").cause, "No valid host was found");
}

#[test]
fn refusal_of_several_servers_names_no_host() {
    let refusals = [refusal(2, Rejection::Insufficient, "VCPU"), refusal(1, Rejection::Unavailable, "")];
    let start = "No valid host was found for all servers together, so none was created.";
    let shown = explain(&no_valid_host_together(5, None, &refusals)).to_string();
    assert!(shown.starts_with(&format!("{start} 2 × too little VCPU, 1 × unavailable. Try a smaller")), "{shown}");
    let shown =
        explain(&no_valid_host_together(5, Some("secret has 3 DISK_GB left, 9 wanted".into()), &[])).to_string();
    assert!(shown.starts_with(&format!("{start} Try a smaller")), "{shown}");
}

#[test]
fn refusals_of_volume_requests_keep_their_cause() {
    for (reason, cause) in [
        ("secret does not reach the pool fast, according to volume.pools", "The host has no access"),
        ("secret cannot use volumes in pools: it needs the packages ceph-common", "The host has no access"),
        ("the agent of secret is of an earlier release, which does not support this", "The host does not support"),
    ] {
        assert!(explain_text(reason).cause.starts_with(cause), "{reason}");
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
        let shown = explain_text(&format!("No valid host was found. {hosts}"));
        assert!(shown.advice.starts_with(advice), "{hosts}: {shown}");
    }
}

#[test]
fn every_pattern_selects_its_own_rule() {
    for &(code, patterns) in legacy::PATTERNS {
        for pattern in patterns {
            let cause = legacy::classify(&format!("ü: {}: é", pattern.replace("{}", "12")));
            assert_eq!(cause.code(), code, "an earlier rule hides {pattern}");
            assert_eq!(cause.values, vec!["12"; Failure::value_count(code)]);
        }
    }
}
