//! The syntax of a fence file.
//!
//! Lines of `NAME=VALUE` are the input of a `fence-agents` program, and `agent=` names the program. A `[SECTION]` starts
//! another device. Devices with the same `level=` must all succeed; the levels are alternatives, lowest first.
//!
//! Messages name lines and options, never values: those may be passwords.

use std::collections::BTreeMap;

/// Programs whose `off` succeeds while the host runs and can still reach Ceph and other nodes.
const WITHOUT_ISOLATION: [&str; 6] =
    ["fence_brocade", "fence_cisco_mds", "fence_heuristics_ping", "fence_mpath", "fence_sanbox2", "fence_scsi"];

/// Parts of the names of options whose values may contain any character.
const SECRET_OPTIONS: [&str; 5] = ["pass", "secret", "token", "key", "community"];

/// A power switch, and the program that operates it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Device {
    /// Its section; empty before the first one.
    pub(super) section: String,
    pub(super) program: String,
    /// The program's standard input.
    pub(super) input: String,
}

impl Device {
    /// `output` of the program without the passwords of its input.
    pub(super) fn mask(&self, output: &str) -> String {
        let options = self.input.lines().filter_map(|line| line.split_once('='));
        let secrets = options.filter(|(name, _)| is_secret(name)).map(|(_, value)| value.trim_matches('"'));
        secrets.filter(|secret| !secret.is_empty()).fold(output.to_owned(), |text, secret| text.replace(secret, "***"))
    }
}

fn is_secret(option: &str) -> bool {
    SECRET_OPTIONS.iter().any(|part| option.contains(part))
}

impl std::fmt::Display for Device {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.section.as_str() {
            "" => write!(out, "{}", self.program),
            section => write!(out, "{} [{section}]", self.program),
        }
    }
}

/// A valid fence file.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct FenceFile {
    /// The devices of each level, lowest level first.
    pub(super) levels: Vec<Vec<Device>>,
    /// Lines that have two plausible meanings.
    pub(super) warnings: Vec<String>,
}

#[derive(Default)]
struct Section<'a> {
    name: &'a str,
    options: Vec<(String, &'a str)>,
}

impl FenceFile {
    pub(super) fn parse(text: &str) -> Result<FenceFile, String> {
        let (mut sections, mut section, mut warnings) = (Vec::new(), Section::default(), Vec::new());
        for (line, number) in text.lines().map(str::trim).zip(1..) {
            if line.is_empty() || line.starts_with(['#', ';']) {
                continue;
            }
            if let Some(name) = without_comment(line).strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
                sections.push(std::mem::replace(&mut section, Section { name: name.trim(), options: Vec::new() }));
                continue;
            }
            let is_name = |name: &str| {
                !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
            };
            let option = line.split_once('=').filter(|(name, _)| is_name(name.trim()));
            let (name, written) = option.ok_or_else(|| format!("line {number} is not NAME=VALUE or [DEVICE]"))?;
            let name = name.trim().to_ascii_lowercase();
            let (value, is_ambiguous) = value(&name, written.trim());
            if is_ambiguous {
                warnings.push(format!(
                    "line {number}: the quotes or the comment count as part of {name}; put the exact value in double quotes"
                ));
            }
            if let Some(mistake) = find_paste_mistake(&name, written.trim()) {
                warnings.push(format!("line {number}: {mistake}"));
            }
            // `status` would succeed and leave the node running.
            if name == "action" || name == "option" {
                return Err(format!("line {number}: the action is always off, leave it out"));
            }
            match section.options.iter().find(|(known, _)| *known == name) {
                None => section.options.push((name, value)),
                Some((_, earlier)) if *earlier == value => {}
                Some(_) => {
                    return Err(format!("line {number}: {name} is set twice; start each device with a line [DEVICE]"));
                }
            }
        }
        sections.push(section);
        if sections.len() > 1 && sections[0].options.is_empty() {
            sections.remove(0);
        }
        let mut levels: BTreeMap<u32, Vec<Device>> = BTreeMap::new();
        for section in sections {
            let (level, device) = section.into_device()?;
            levels.entry(level).or_default().push(device);
        }
        let isolates = |device: &Device| !WITHOUT_ISOLATION.contains(&device.program.rsplit('/').next().unwrap_or(""));
        if let Some(level) = levels.values().find(|level| !level.iter().any(isolates)) {
            return Err(format!("{} does not power the host off; add a power switch to its level", level[0]));
        }
        Ok(FenceFile { levels: levels.into_values().collect(), warnings })
    }
}

impl Section<'_> {
    fn into_device(self) -> Result<(u32, Device), String> {
        let scope = if self.name.is_empty() { String::new() } else { format!("[{}]: ", self.name) };
        let (mut program, mut level, mut input) = (None, 1, String::new());
        for (name, value) in &self.options {
            match name.as_str() {
                "agent" => program = Some(*value).filter(|program| !program.is_empty()),
                "level" => level = value.parse().map_err(|_| format!("{scope}level is not a whole number"))?,
                // The programs trim each line, and then remove one pair of double quotes.
                _ if value.trim() != *value || (value.starts_with('"') && value.ends_with('"')) => {
                    input.extend([name, "=\"", value, "\"\n"]);
                }
                _ => input.extend([name, "=", value, "\n"]),
            }
        }
        let program = program.ok_or_else(|| format!("{scope}no line says agent=PROGRAM"))?.to_owned();
        Ok((level, Device { section: self.name.to_owned(), program, input: input + "action=off\n" }))
    }
}

/// The likely mistake in an option that was pasted from a command line or a formatted document.
fn find_paste_mistake(name: &str, written: &str) -> Option<&'static str> {
    if name.starts_with('-') {
        return Some("write the option's name without leading dashes");
    }
    if name.starts_with("pcmk_") {
        return Some("the program ignores Pacemaker's options; name the node's outlet with plug=");
    }
    let is_one_quoted_value = ['"', '\'']
        .into_iter()
        .any(|quote| unquote(written, quote).is_some_and(|value| !value.contains(&format!("{quote} "))));
    if is_one_quoted_value {
        return None;
    }
    let value = without_comment(written);
    // These options contain the arguments of another program.
    let has_arguments = name.ends_with("options") || name.ends_with("script");
    let mut further = value.split(|it: char| it.is_whitespace() || ",;&".contains(it)).skip(1);
    if !has_arguments && further.any(|word| word.contains('=') || word.starts_with('-')) {
        return Some("it seems to have several options; write one on each line, or put the value in double quotes");
    }
    if value.ends_with(['\\', ',', ';']) {
        return Some("its last character counts as part of the value; remove it, or put the value in double quotes");
    }
    let is_typographic = |it: char| {
        matches!(it, '\u{a0}' | '\u{ab}' | '\u{ad}' | '\u{bb}' | '\u{2000}'..='\u{203a}' | '\u{2212}' | '\u{feff}')
    };
    (value.contains(is_typographic) || value.starts_with(['`', '<', '$']))
        .then_some("its value has typographic characters or a placeholder; retype it, or put it in double quotes")
}

/// The value without its quotes and comment, and whether it was left as written because it may be a password.
fn value<'a>(name: &str, written: &'a str) -> (&'a str, bool) {
    if let Some(quoted) = unquote(written, '"') {
        return (quoted, false);
    }
    let plain = unquote(written, '\'').unwrap_or_else(|| without_comment(written));
    if is_secret(name) { (written, plain != written) } else { (plain, false) }
}

/// The text between a leading `quote` and the first one that only a comment follows.
fn unquote(written: &str, quote: char) -> Option<&str> {
    let rest = written.strip_prefix(quote)?;
    let is_last = |at: &usize| without_comment(&rest[at + 1..]).is_empty();
    rest.match_indices(quote).map(|(at, _)| at).find(is_last).map(|at| &rest[..at])
}

/// A comment starts with `#` or `;` after white space.
fn without_comment(text: &str) -> &str {
    let starts = text.match_indices(['#', ';']).map(|(at, _)| &text[..at]);
    starts.into_iter().find(|before| before.ends_with(char::is_whitespace)).unwrap_or(text).trim_end()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn only_device(text: &str) -> (String, String, usize) {
        let mut file = FenceFile::parse(text).unwrap();
        assert_eq!((file.levels.len(), file.levels[0].len()), (1, 1));
        let device = file.levels.remove(0).remove(0);
        (device.program, device.input, file.warnings.len())
    }

    #[test]
    fn comments_and_quotes_do_not_reach_the_program() {
        for agent in ["Agent = /sbin/f", "agent=\"/sbin/f\"", "agent='/sbin/f' ; note", "agent=/sbin/f # \"note\""] {
            let text = format!("# rack 4\n{agent}\n\nip=192.0.2.41  # rack 4\npassword=a=b#c\n");
            assert_eq!(only_device(&text), ("/sbin/f".into(), "ip=192.0.2.41\npassword=a=b#c\naction=off\n".into(), 0));
        }
    }

    #[test]
    fn ambiguous_password_is_passed_whole_with_a_warning() {
        for (written, passed, warnings) in [
            ("a #b", "a #b", 1),
            ("'ab'", "'ab'", 1),
            ("\"a #b\" # note", "a #b", 0),
            ("\" a\"", "\" a\"", 0),
            ("\"\"a\"\"", "\"\"a\"\"", 0),
        ] {
            let (_, input, count) = only_device(&format!("agent=f\npassword={written}"));
            assert_eq!((input, count), (format!("password={passed}\naction=off\n"), warnings));
        }
    }

    #[test]
    fn passwords_are_masked_in_the_output() {
        let file = FenceFile::parse("agent=f\nip=bmc\npassword=\"s3 cret\"").unwrap();
        assert_eq!(file.levels[0][0].mask("failed: ipmitool -H bmc -P s3 cret"), "failed: ipmitool -H bmc -P ***");
    }

    #[test]
    fn devices_are_grouped_by_level() {
        let text = "[a] # left\nagent=pdu\nlevel=2\n[bmc]\nagent=ipmi\n[b]\nlevel=2\nagent=pdu\nplug=4\n";
        let levels = FenceFile::parse(text).unwrap().levels;
        let names: Vec<Vec<String>> = levels.iter().map(|all| all.iter().map(Device::to_string).collect()).collect();
        assert_eq!(names, [&["ipmi [bmc]"][..], &["pdu [a]", "pdu [b]"]]);
        assert_eq!(levels[1][1].input, "plug=4\naction=off\n");
    }

    #[test]
    fn invalid_file_names_the_cause() {
        for (text, cause) in [
            ("agent=x\naction=status", "line 2: the action is always off"),
            ("fence_ipmilan", "line 1 is not NAME=VALUE"),
            ("agent=x\npassword: a=b", "line 2 is not NAME=VALUE"),
            ("agnet=/nowhere", "no line says agent=PROGRAM"),
            ("", "no line says agent=PROGRAM"),
            ("[a]\nagent=x\n[b]\nip=1", "[b]: no line says agent=PROGRAM"),
            ("agent=x\nip=1\nagent=x\nip=2", "line 4: ip is set twice"),
            ("[a]\nagent=x\nlevel=first", "[a]: level is not a whole number"),
            ("agent=/usr/sbin/fence_scsi", "/usr/sbin/fence_scsi does not power the host off"),
        ] {
            let error = FenceFile::parse(text).unwrap_err();
            assert!(error.starts_with(cause), "{text:?}: {error}");
        }
        assert!(FenceFile::parse("[a]\nagent=fence_heuristics_ping\n[b]\nagent=fence_apc").is_ok());
    }

    #[test]
    fn pasted_options_are_reported_with_their_line() {
        let warnings = |line: &str| FenceFile::parse(&format!("agent=fence_ipmilan\n{line}")).unwrap().warnings;
        let mistakes = [
            "ip=10.0.0.1 username=admin lanplus=1",
            r#"ip="10.0.0.1" username="admin""#,
            "ip=10.0.0.1 --lanplus",
            "--ip=10.0.0.1",
            "ip=10.0.0.1 \\",
            "password=\u{201c}word\u{201d}",
            "ip=$BMC",
            "pcmk_host_map=n1:3",
        ];
        for line in mistakes {
            assert!(matches!(&warnings(line)[..], [warning] if warning.starts_with("line 2: ")), "{line}");
        }
        for line in
            [r#"password="a b=c""#, "password=YQ==", "plug=1,2", "ssh_options=-o BatchMode=yes", "ip=bmc-1 # rack=3"]
        {
            assert_eq!(warnings(line), [""; 0], "{line}");
        }
    }
}
