//! Files as dashboards, installers and people write them.

use super::lexer::Cause;
use super::*;

const HEAD: &str = "export OS_AUTH_URL=https://cloud OS_USERNAME=me OS_PROJECT_NAME=web\n";

fn parse(lines: &str, environment: &[(&str, &str)]) -> Result<Value, OpenrcError> {
    let look_up = |name: &str| environment.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned());
    Credentials::parse(&format!("{HEAD}{}", lines.replace('@', "OS_PASSWORD")), &look_up)
        .map(|read| read.body["auth"].clone())
}

fn read_password(lines: &str) -> Result<Value, OpenrcError> {
    parse(lines, &[("GIVEN", "word")]).map(|auth| auth["identity"]["password"]["user"]["password"].clone())
}

#[test]
fn forms_of_assignment_give_the_same_value() {
    for lines in [
        "export @=word # it's from May",
        "@=word; export @",
        "\texport\t@='word';",
        "export @ = \"word\"",
        "export \\\n  @=wo\\\nrd",
        "declare -x @=\"word\"",
        "setenv @ word",
        "set -gx @ word",
        "set \"@=word\"",
        "@=$'word'",
        "@=$GIVEN",
        "A=wo\n@=\"${A}\"rd",
        "@=${@:-\"word\"}",
        "@=old\n@=word\n#@=older",
        "[ -z \"$@\" ] && @=word || @=other",
        "if [ -z \"$GIVEN\" ]; then @=a; elif [ -n x ]; then @=word; else @=b; fi",
        "for v in $(env | grep -o '^OS_[^=)]*'); do unset $v; done\n@=word\nPS1=\"`id` $PS1\"",
    ] {
        assert_eq!(read_password(lines), Ok(json!("word")), "{lines}");
    }
}

#[test]
fn special_characters_survive_quotes() {
    for password in ["a=b", "a#b", " a #b", "'a'", "\"$a`\\", "ä;&"] {
        assert_eq!(read_password(&format!("@={}", quote(password))), Ok(json!(password)));
    }
    assert_eq!(read_password(r#"@="a\"\$\b$"\ c#d"#), Ok(json!(r#"a"$\b$ c#d"#)));
}

#[test]
fn unknown_value_names_its_line_and_cause() {
    for (lines, cause) in [
        ("export @=$@_INPUT", Cause::Unset),
        ("read -sr INPUT; export @=$INPUT", Cause::Prompt),
        ("@=$(pass show cloud)", Cause::NeedsShell),
        ("@=pa$$word", Cause::NeedsShell),
        ("if [ -f x ]; then @=a; fi", Cause::NeedsShell),
        ("export @=two words", Cause::Unquoted),
        ("@=a;b", Cause::Unquoted),
        ("@=a&b", Cause::Unquoted),
        ("@=\u{201c}word\u{201d}", Cause::Unquoted),
        ("@=old; exprot @=new", Cause::Syntax),
        ("export @ word", Cause::Syntax),
        ("$env:@ = 'word'", Cause::Syntax),
    ] {
        assert_eq!(
            read_password(lines),
            Err(OpenrcError::Value { line: 2, name: "OS_PASSWORD".into(), cause }),
            "{lines}"
        );
    }
    assert_eq!(read_password("\n@='word"), Err(OpenrcError::Unclosed(3)));
    assert_eq!(read_password(". secrets"), Err(OpenrcError::UnknownCommand { line: 2, name: "OS_PASSWORD".into() }));
}

#[test]
fn prompted_password_is_inherited_only_for_its_cloud() {
    let lines = "OS_PROJECT_ID=7 OS_USER_DOMAIN_NAME=lab\n\
                 if [ -z \"$OS_USER_DOMAIN_NAME\" ]; then unset OS_USER_DOMAIN_NAME; fi\n\
                 echo \"Password of $OS_USERNAME:\"\nread -sr INPUT\nexport @=$INPUT";
    let auth = parse(lines, &[("OS_PASSWORD", "word"), ("OS_AUTH_URL", "https://cloud")]).unwrap();
    let user = json!({ "name": "me", "password": "word", "domain": { "name": "lab" } });
    assert_eq!(auth["identity"]["password"]["user"], user);
    assert_eq!(auth["scope"], json!({ "project": { "id": "7" } }));
    assert!(parse(lines, &[("OS_PASSWORD", "word"), ("OS_AUTH_URL", "https://other")]).is_err());
}

#[test]
fn application_credential_has_no_scope() {
    let auth = parse("OS_APPLICATION_CREDENTIAL_ID=1 OS_APPLICATION_CREDENTIAL_SECRET=s", &[]).unwrap();
    assert_eq!(auth["identity"]["application_credential"], json!({ "id": "1", "secret": "s" }));
    assert_eq!(auth.get("scope"), None);
}
