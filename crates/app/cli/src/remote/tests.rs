//! Files as dashboards and people write them.

use api_client::clouds_file::CloudsFile;

use super::*;

fn resolve(text: &str, variables: &[(&str, &str)]) -> anyhow::Result<Cloud> {
    let environment = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let section = CloudsFile::parse(text)?.find("prod")?.unwrap();
    Cloud::resolve("prod".to_owned(), section, &environment)
}

fn write_file(password: &str) -> String {
    format!("clouds:\n  prod:\n    auth:\n      auth_url: https://cell\n      password: {password}\n")
}

#[test]
fn password_is_the_text_that_was_written() {
    for password in
        ["123456", "007", "1e3", "1.50", "0x1F", "1_000", "yes", "True", ".inf", "a#b", "2026-01-01", "${A}"]
    {
        assert_eq!(resolve(&write_file(password), &[]).unwrap().get("password"), Some(password));
    }
    assert_eq!(resolve(&write_file(""), &[]).unwrap().get("password"), None);
}

#[test]
fn syntax_error_names_the_line_but_no_secret() {
    for password in ["*secret", "!secret", "[secret]", "@secret", "secret: x"] {
        let error = format!("{:#}", resolve(&write_file(password), &[]).err().expect(password));
        assert!(error.starts_with("line 5 ") && !error.contains("secret"), "{password}: {error}");
    }
}

#[test]
fn other_clouds_do_not_matter() {
    let shared: String = (0..300).map(|number| format!("  cloud-{number}:\n    <<: *base\n")).collect();
    let odd = "  text: none\n  listed:\n    regions: RegionOne\n    auth: {password: [a]}\n";
    let text = format!("base: &base\n  verify: ca.crt\n{}    <<: *base\n{shared}{odd}", write_file("007"));
    let cloud = resolve(&text, &[]).unwrap();
    assert_eq!(cloud.get("password"), Some("007"));
    assert_eq!(cloud.find_cacert(), Some("ca.crt".into()));
}

#[test]
fn file_without_clouds_is_empty() {
    for text in ["", "---\n", "# none\n", "clouds:\n", "cache: {expiration_time: 5}", "{\"clouds\": {}}"] {
        assert_eq!(CloudsFile::parse(text).map(|file| file.list_names().len()), Ok(0), "{text}");
    }
}

#[test]
fn anchors_and_regions_are_merged() {
    let text = "
common: &common
  auth_type: password
  auth_methods: [v3password, v3totp]
  networks: [{name: public}]
person: &person {username: alice, password: 007, user-domain-name: corp}
clouds:
  unused:
  prod:
    auth_type: v3multifactor
    <<: *common
    auth: {<<: *person, username: old, username: bob, auth_url: 'https://{region_name}.example/identity'}
    regions:
      - east
      - name: west
        values: {auth: {auth_url: 'https://other:8774/identity/v3/', password: 010}}
";
    let east = resolve(text, &[]).unwrap();
    assert_eq!(east.url.to_string(), "https://east.example");
    let options = ["auth_type", "auth_methods", "username", "password", "user_domain_name"].map(|name| east.get(name));
    assert_eq!(options, ["v3multifactor", "v3password,v3totp", "bob", "007", "corp"].map(Some));
    let west = resolve(text, &[("region_name", "west")]).unwrap();
    assert_eq!(west.url.to_string(), "https://other:8774");
    assert_eq!([west.get("username"), west.get("password")], [Some("bob"), Some("010")]);
    assert!(resolve(text, &[("region_name", "West")]).is_err());
}

#[test]
fn password_is_inherited_only_for_its_cell() {
    for (auth_url, expected) in
        [("https://cell/identity/v3", Some("word")), ("https://other", None), ("http://cell", None)]
    {
        let cloud = resolve(&write_file(""), &[("password", "word"), ("auth_url", auth_url)]).unwrap();
        assert_eq!(cloud.get("password"), expected, "{auth_url}");
    }
}

#[test]
fn spellings_of_an_address_name_one_cell() {
    for text in ["cell", " HTTPS://Cell:443/ ", "cell/v3", "https://cell/identity/", "https://cell/identity/v3/#x"] {
        assert_eq!(text.parse::<CellUrl>().unwrap().to_string(), "https://cell", "{text}");
    }
    assert_eq!("[::1]:8774".parse::<CellUrl>().unwrap().to_string(), "https://[::1]:8774");
    for text in ["", "http://cell", "https://cell@other", "two words", "https://proxy/b/identity"] {
        assert!(text.parse::<CellUrl>().is_err(), "{text}");
    }
}
