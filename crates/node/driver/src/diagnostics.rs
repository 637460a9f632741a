//! A driver's evidence for bundles and traces. It contains no key and no data of a tenant.

use std::collections::BTreeMap;

use node_spec::GuestId;

/// The programs and guest starts of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Diagnostics {
    /// The versions of the kernel and of the programs that the driver runs, by name.
    pub versions: BTreeMap<String, String>,
    /// The retained failed starts, newest first; then the latest start of each guest.
    pub starts: Vec<GuestStart>,
}

/// One start of a guest's hypervisor process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuestStart {
    /// The guest.
    pub guest: GuestId,
    /// When it started or failed, in microseconds since 1970.
    pub time_us: u64,
    /// The hypervisor's version.
    pub version: String,
    /// The program and its arguments.
    pub command_line: Vec<String>,
    /// The end of the process's own output. The guest's console is not part of it.
    pub output: String,
    /// Why it failed; `None`: it did not.
    pub error: Option<String>,
}

/// `words` as one line, quoted for a POSIX shell.
pub fn shell_command(words: &[String]) -> String {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "-_=,./:+@%".contains(character);
    let quoted = |word: &String| match !word.is_empty() && word.chars().all(is_plain) {
        true => word.clone(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    };
    words.iter().map(quoted).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_with_special_characters_are_quoted() {
        let words = ["qemu", "-m", "a=1,b", "", r#"{"it's": 1}"#].map(str::to_owned);
        assert_eq!(shell_command(&words), r#"qemu -m a=1,b '' '{"it'\''s": 1}'"#);
    }
}
