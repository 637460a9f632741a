//! Man pages for packages, generated from the clap definitions, with the groups and examples of `--help`.

use std::io;
use std::path::Path;

use anyhow::Context;
use clap::{Command, CommandFactory};
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};

use super::args::Args;
use super::help;

/// Writes `mainstay.1`, `mainstay-status.1` and so on into a directory.
pub fn write(to: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(to).with_context(|| format!("cannot create {}", to.display()))?;
    let mut root = Args::command().disable_help_subcommand(true);
    root.build();
    write_pages(to, &root, "mainstay").with_context(|| format!("cannot write to {}", to.display()))
}

fn write_pages(to: &Path, command: &Command, path: &str) -> io::Result<()> {
    let man = Man::new(command.clone());
    let mut page = Vec::new();
    let mut appendix = Roff::default();
    if path == "mainstay" {
        man.render_title(&mut page)?;
        man.render_name_section(&mut page)?;
        man.render_synopsis_section(&mut page)?;
        man.render_description_section(&mut page)?;
        man.render_options_section(&mut page)?;
        list_commands(&mut appendix, command);
    } else {
        man.render(&mut page)?;
    }
    let examples = help::find_examples(path);
    if !examples.is_empty() {
        appendix.control("SH", ["EXAMPLES"]);
    }
    for example in examples {
        appendix.control("TP", []).text([bold(format!("mainstay {}", example.line))]).text([roman(example.purpose)]);
    }
    appendix.to_writer(&mut page)?;
    std::fs::write(to.join(man.get_filename()), page)?;
    let mut children = command.get_subcommands().filter(|child| !child.is_hide_set());
    children.try_for_each(|child| write_pages(to, child, &format!("{path} {}", child.get_name())))
}

fn list_commands(page: &mut Roff, root: &Command) {
    page.control("SH", ["COMMANDS"]).text([roman(help::NOTES)]);
    for group in help::GROUPS {
        page.control("SS", [group.title]);
        for command in group.find_commands(root) {
            page.control("TP", []).text([bold(format!("mainstay-{}", command.get_name())), roman("(1)")]);
            page.text([roman(help::summarize(command))]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn man_pages_have_groups_and_examples() {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path()).unwrap();
        let read = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
        assert_eq!(read("mainstay.1").matches("\n.SS ").count(), help::GROUPS.len());
        assert!(read("mainstay-node-show.1").contains(".SH EXAMPLES\n.TP\n\\fBmainstay node show n1"));
    }
}
