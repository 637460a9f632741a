//! Repository conventions that the compiler cannot check, over the sources, the dependency graph and the documents.
//!
//! Each rule maps its input to one-line violations that name the problem and its location. All violations are shown,
//! not only the first. Exceptions are listed beside their rule, each with a reason, and an unused exception is a
//! violation too.

mod clocks;
mod cycles;
mod dependencies;
mod dispatch;
mod documents;
mod features;
mod files;
mod graph;
mod layers;
mod licence;
mod methods;
mod plain;
pub(crate) mod sources;
mod switches;
mod tables;
mod vocabulary;
mod words;

use graph::Graph;
use sources::Sources;

/// `cargo xtask tidy`.
pub(crate) fn tidy() -> anyhow::Result<()> {
    let violations = violations()?;
    for violation in &violations {
        println!("  {violation}");
    }
    anyhow::ensure!(violations.is_empty(), "{} tidy violations, see above", violations.len());
    println!("tidy found no violations");
    Ok(())
}

fn violations() -> anyhow::Result<Vec<String>> {
    let sources = Sources::read()?;
    let graph = Graph::read()?;
    let rules = [
        files::check(&sources),
        words::check(&sources),
        vocabulary::check(&sources),
        clocks::check(&sources),
        cycles::check(&sources),
        dispatch::check(&sources),
        methods::check(&sources),
        tables::check(&sources),
        plain::check(&sources),
        documents::check(&sources),
        layers::check(&graph),
        dependencies::check(&graph),
        switches::check()?,
        features::check()?,
    ];
    Ok(rules.into_iter().flatten().collect())
}

/// An exception: its subject and its reason.
type Exception = (&'static str, &'static str);

/// Filters out excepted violations, and reports unused exceptions.
fn except(rule: &str, exceptions: &[Exception], found: impl IntoIterator<Item = (String, String)>) -> Vec<String> {
    let mut unused: Vec<&str> = exceptions.iter().map(|(name, _)| *name).collect();
    let mut violations = Vec::new();
    for (name, violation) in found {
        if exceptions.iter().any(|(excepted, _)| *excepted == name) {
            unused.retain(|excepted| *excepted != name);
        } else {
            violations.push(violation);
        }
    }
    violations.extend(unused.into_iter().map(|name| format!("{rule}: the exception for {name} is no longer needed")));
    violations
}

#[cfg(test)]
mod tests {
    #[test]
    fn repository_has_no_tidy_violations() -> anyhow::Result<()> {
        let violations = super::violations()?;
        assert!(violations.is_empty(), "\n{}", violations.join("\n"));
        Ok(())
    }
}
