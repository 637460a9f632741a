//! Import cycles between sibling modules are short, at every depth of a crate.
//!
//! A module stands for everything below it. Re-exports are followed to the defining module, and tests do not count.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{Delimiter, TokenStream, TokenTree};

use super::sources::{File, Sources};

/// The largest set of modules that may all reach each other.
const CYCLE_MODULES_MAX: usize = 4;

/// A path from the crate root, or as written.
type Path = Vec<String>;

/// The paths in one module's file.
#[derive(Default)]
struct Module {
    paths: Vec<Path>,
    /// Those in `use` items, which other modules may reach through this one.
    imports: Vec<Path>,
}

pub(super) fn check(sources: &Sources) -> Vec<String> {
    violations(sources.rust())
}

fn violations<'a>(files: impl Iterator<Item = &'a File>) -> Vec<String> {
    let mut crates: BTreeMap<&str, BTreeMap<Path, Module>> = BTreeMap::new();
    for file in files {
        let Some((root, path)) = file.path.trim_end_matches(".rs").split_once("/src/") else { continue };
        let is_root = ["lib", "main"].contains(&path);
        let name: Path = path.split('/').filter(|_| !is_root).map(str::to_owned).collect();
        if !name.iter().any(|part| part.starts_with("tests") || part == "bin") {
            let mut module = Module::default();
            module.scan(file.text.parse().unwrap_or_default(), &[], false);
            crates.entry(root).or_default().insert(name, module);
        }
    }
    let long = crates.iter().flat_map(|(root, modules)| {
        cycles(&edges(modules)).into_iter().filter(|cycle| cycle.len() > CYCLE_MODULES_MAX).map(move |cycle| {
            let names: Vec<String> = cycle.iter().map(|module| module.join("::")).collect();
            format!("{root}: more than {CYCLE_MODULES_MAX} modules import each other: {}", names.join(", "))
        })
    });
    long.collect()
}

impl Module {
    /// Collects the paths in `tokens`. `prefix` is the path in front of the enclosing `::{…}`.
    fn scan(&mut self, tokens: TokenStream, prefix: &[String], in_use: bool) {
        let (mut path, mut continues, mut is_use, mut is_test) = (Path::new(), false, in_use, false);
        for token in tokens.into_iter().map(Some).chain([None]) {
            let ends_item = matches!(&token, Some(TokenTree::Punct(punct)) if punct.as_char() == ';');
            match token {
                Some(TokenTree::Group(group)) if is_test => is_test = group.delimiter() != Delimiter::Brace,
                _ if is_test => is_test = !ends_item,
                Some(TokenTree::Punct(punct)) if punct.as_char() == ':' => {
                    continues |= punct.spacing() == proc_macro2::Spacing::Joint;
                }
                Some(TokenTree::Ident(name)) if continues => {
                    path.push(name.to_string());
                    continues = false;
                }
                Some(TokenTree::Group(group)) if continues => {
                    self.scan(group.stream(), &std::mem::take(&mut path), is_use);
                    continues = false;
                }
                other => {
                    if path.len() > 1 {
                        self.imports.extend(is_use.then(|| path.clone()));
                        self.paths.push(path);
                    }
                    (path, continues, is_use) = (Path::new(), false, is_use && !ends_item);
                    if let Some(TokenTree::Ident(name)) = &other {
                        is_use |= name == "use";
                        path = prefix.iter().cloned().chain([name.to_string()]).collect();
                    } else if let Some(TokenTree::Group(group)) = other {
                        is_test = group.delimiter() == Delimiter::Bracket && group.to_string() == "[cfg (test)]";
                        self.scan(group.stream(), &[], false);
                    }
                }
            }
        }
    }
}

/// The path from the crate root for a path written in `module`; `None` if it leaves the crate.
fn absolute(modules: &BTreeMap<Path, Module>, module: &[String], path: &[String]) -> Option<Path> {
    let (first, rest) = path.split_first()?;
    let (base, rest) = match first.as_str() {
        "crate" => (&[][..], rest),
        "self" => (module, rest),
        "super" => {
            let up = path.iter().take_while(|part| *part == "super").count();
            (&module[..module.len().checked_sub(up)?], &path[up..])
        }
        _ if modules.contains_key(&[module, &path[..1]].concat()) => (module, path),
        _ => return None,
    };
    Some([base, rest].concat())
}

/// The module that defines the item at `path`, behind at most `hops` re-exports.
fn definition(modules: &BTreeMap<Path, Module>, path: &[String], hops: u8) -> Path {
    let depth = (1..=path.len()).take_while(|depth| modules.contains_key(&path[..*depth])).count();
    let (module, rest) = path.split_at(depth);
    let imports = modules.get(module).filter(|_| hops > 0).into_iter().flat_map(|module| &module.imports);
    let mut named = imports.filter(|import| import.last() == rest.first());
    match named.find_map(|import| absolute(modules, module, import)) {
        Some(target) => definition(modules, &[&target, &rest[1..]].concat(), hops - 1),
        None => module.to_vec(),
    }
}

/// The siblings that each module uses.
fn edges(modules: &BTreeMap<Path, Module>) -> BTreeMap<Path, BTreeSet<Path>> {
    let mut edges: BTreeMap<Path, BTreeSet<Path>> = BTreeMap::new();
    for (from, module) in modules {
        for path in module.paths.iter().filter_map(|path| absolute(modules, from, path)) {
            let to = definition(modules, &path, 5);
            if let Some(fork) = from.iter().zip(&to).position(|(one, other)| one != other) {
                edges.entry(from[..=fork].to_vec()).or_default().insert(to[..=fork].to_vec());
            }
        }
    }
    edges
}

/// The strongly connected components.
fn cycles(edges: &BTreeMap<Path, BTreeSet<Path>>) -> BTreeSet<Vec<Path>> {
    let reachable = |start: &Path| {
        let (mut found, mut open) = (BTreeSet::new(), vec![start.clone()]);
        while let Some(module) = open.pop() {
            open.extend(edges.get(&module).into_iter().flatten().filter(|next| found.insert(*next)).cloned());
        }
        found
    };
    let reach: BTreeMap<&Path, BTreeSet<&Path>> = edges.keys().map(|module| (module, reachable(module))).collect();
    let reaches = |from: &Path, to: &Path| reach.get(from).is_some_and(|all| all.contains(to));
    let component = |module: &Path| reach[module].iter().copied().filter(|it| reaches(it, module)).cloned().collect();
    edges.keys().map(component).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Modules `a` to `e` in `folder`, each using the next; `e` has the text `last`.
    fn count(folder: &str, last: &str) -> usize {
        let file = |name: &str, text: &str| File { path: format!("x/src/{name}.rs"), text: text.to_owned() };
        let chain =
            ["use super::b::B;", "use super::{c::{self, C}};", "fn f(_: super::d::D) {}", "use super::e;", last];
        let modules = ["a", "b", "c", "d", "e"].iter().zip(chain);
        let mut files: Vec<File> = modules.map(|(name, text)| file(&format!("{folder}{name}"), text)).collect();
        files.extend([file("lib", "pub use a::A;"), file("inner", "")]);
        violations(files.iter()).len()
    }

    #[test]
    fn cycle_of_five_is_found_at_any_depth() {
        assert_eq!(count("", "use crate::a::A;"), 1);
        assert_eq!(count("", "fn f() { crate::A::new(); }"), 1, "through a re-export");
        assert_eq!(count("inner/", "use crate::inner::a::A;"), 1);
        assert_eq!(count("", "use crate::b::B;"), 0, "four are allowed");
        assert_eq!(count("", "/// [`crate::a::A`]\nuse other::a::A;\n#[cfg(test)]\nmod tests { use crate::a::A; }"), 0);
    }
}
