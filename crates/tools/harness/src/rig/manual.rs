//! The code blocks of the manual, which suites execute as written.
//!
//! A block of `sh` is a script for one host. A block of `console` has one command per line, after the prompt of its
//! host: `c2# mainstay status`.

use crate::binary;

/// A page of the manual, or one of its sections.
pub struct Page {
    name: String,
    text: String,
}

impl Page {
    /// Reads a page of the working tree, such as `operator/cluster.md`.
    pub fn read(path: &str) -> Page {
        Page::read_file(format!("docs/{path}"))
    }

    /// Reads a page of release 0.2.0, such as `cluster.md`.
    pub fn read_released(name: &str) -> Page {
        Page::read_file(format!("tests/released/7a24ff1/{name}.txt"))
    }

    fn read_file(name: String) -> Page {
        let text = std::fs::read_to_string(binary::workspace_root().join(&name));
        let text = text.unwrap_or_else(|error| panic!("cannot read {name}: {error}"));
        Page { name, text }
    }

    /// The blocks of commands, in order.
    pub fn list_commands(&self) -> Vec<String> {
        self.list_blocks(&["sh", "console"])
    }

    /// The first block of commands in the section `## HEADING`.
    pub fn find_commands(&self, heading: &str) -> String {
        self.find_section(heading).list_commands().remove(0)
    }

    /// The first block of `language` in the section `## HEADING`.
    pub fn find_file(&self, heading: &str, language: &str) -> String {
        self.find_section(heading).list_blocks(&[language]).remove(0)
    }

    fn find_section(&self, heading: &str) -> Page {
        let name = format!("the section `{heading}` of {}", self.name);
        let text = self.text.split("\n## ").find(|section| section.lines().next() == Some(heading));
        let text = text.unwrap_or_else(|| panic!("{name} is missing")).to_owned();
        Page { name, text }
    }

    /// Panics if there is none, so that an edit of the page cannot make a test empty.
    fn list_blocks(&self, languages: &[&str]) -> Vec<String> {
        let fenced = self.text.split("\n```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
        let wanted = fenced.filter(|(language, _)| languages.contains(language));
        let blocks: Vec<String> = wanted.map(|(_, code)| code.to_owned()).collect();
        assert!(!blocks.is_empty(), "{} has no block of {languages:?}", self.name);
        blocks
    }
}

/// A line of a `console` block.
pub struct HostCommand<'a> {
    /// The host in the prompt.
    pub host: &'a str,
    /// The text after the prompt.
    pub command: &'a str,
}

impl HostCommand<'_> {
    /// The commands of a block, if each of its lines has a prompt.
    pub fn parse_all(block: &str) -> Option<Vec<HostCommand<'_>>> {
        block.lines().map(HostCommand::parse).collect()
    }

    fn parse(line: &str) -> Option<HostCommand<'_>> {
        let (host, command) = line.split_once("# ")?;
        let is_host = !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric());
        is_host.then_some(HostCommand { host, command })
    }

    /// The line to run. A command that ends in `TOKEN` stands for a whole line that an earlier command has `printed`.
    pub fn resolve(&self, printed: &str) -> String {
        let Some(start) = self.command.strip_suffix("TOKEN") else { return self.command.to_owned() };
        let line = printed.lines().rfind(|line| line.starts_with(start));
        line.unwrap_or_else(|| panic!("no command has printed `{}`:\n{printed}", self.command)).to_owned()
    }
}
