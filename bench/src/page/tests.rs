//! Tests of the page's commands, stored results and Markdown.

use std::collections::{BTreeMap, BTreeSet};

use super::render::{README_END, README_START, render_page, update_readme};
use super::results::{Build, parse_release_commit};
use super::sections::{CLUSTER, LARGE};
use super::*;
use crate::table::{Aim, Comparison, Row};

fn create_results() -> Results {
    let provenance = Provenance {
        build: Build { commit: "aaaa".into(), checksum: 1 },
        previous: Build { commit: "bbbb".into(), checksum: 2 },
        generator_profile: "profiling".into(),
        generator_opt_level: "3".into(),
        machine: "2 cores".into(),
    };
    let mut rate = Row::new("servers created to ACTIVE", 700.0, "/s").aim(Aim::AtLeast(1000.0));
    rate.comparison = Some(Comparison { value: Some(350.0), ratio: Some(2.0) });
    let runs = BTreeMap::from([CLUSTER, LARGE].map(|run| (run.args.to_owned(), vec![TableLine::from_row(&rate)])));
    Results { provenance, runs }
}

#[test]
fn commands_are_valid_distinct_and_name_their_subject() {
    let mut seen = BTreeSet::new();
    for run in SECTIONS.iter().flat_map(|section| section.runs) {
        let settings = parse_settings(run, Path::new("mainstay"), Path::new("dir")).unwrap();
        let uses_binary = matches!(run.subject, Subject::Binary | Subject::BothBinaries);
        assert_eq!(settings.only[0].uses_binary(), uses_binary, "{}", run.args);
        assert!(seen.insert(run.args), "{}", run.args);
    }
}

#[test]
fn results_resume_only_with_the_same_builds() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join(RESULTS);
    let results = create_results();
    assert!(Results::open(&file, results.provenance.clone()).unwrap().runs.is_empty());
    results.save(&file).unwrap();
    assert_eq!(Results::open(&file, results.provenance.clone()).unwrap().runs, results.runs);
    let changes: [fn(&mut Provenance); 4] = [
        |other| other.build.commit.push('c'),
        |other| other.build.checksum += 1,
        |other| other.previous.commit.push('c'),
        |other| other.generator_profile = "debug".into(),
    ];
    for change in changes {
        let mut other = results.provenance.clone();
        change(&mut other);
        assert!(Results::open(&file, other).is_err());
    }
}

#[test]
fn measured_code_must_be_a_release_build_of_the_commit() {
    let parse = |path: &str, version: &str| parse_release_commit(Path::new(path), version).ok();
    assert_eq!(parse("release/mainstay", "mainstay 1.0.0+aaaa\n").as_deref(), Some("aaaa"));
    assert_eq!(parse("release/mainstay", "mainstay 1.0.0+dev\n"), None);
    assert_eq!(parse("profiling/mainstay", "mainstay 1.0.0+aaaa\n"), None);
    let provenance = create_results().provenance;
    assert!(provenance.check_generator(Subject::Binary, None).is_ok());
    assert!(provenance.check_generator(Subject::KernelPath, Some("aaaa")).is_ok());
    assert!(provenance.check_generator(Subject::KernelPath, Some("bbbb")).is_err());
}

#[test]
fn partial_page_has_its_figures_and_all_headings() {
    let page = render_page(&create_results());
    let table = " --against bbbb`\n\n| measure | result | target | bbbb | ratio |\n| --- | --- | --- | --- | --- |\n\
                 | servers created to ACTIVE | 700/s | ≥ 1,000/s: **missed** | 350/s | 2 |\n";
    assert!(page.contains(table), "{page}");
    assert_eq!(page.matches("700/s").count(), 2, "at the top, and in its section");
    assert_eq!(LARGE.shorten("tenth: memory, etcd"), "memory, etcd");
    assert!(page.contains("Not measured with this build: `cargo xtask bench reads`"));
    assert!(SECTIONS.iter().all(|section| page.contains(&format!("\n## {}\n", section.title))));
}

#[test]
fn readme_changes_only_between_its_markers() {
    let results = create_results();
    let readme = update_readme(&format!("top\n{README_START}| 9/s |\n{README_END}end\n"), &results).unwrap();
    assert!(readme.starts_with("top\n") && readme.ends_with("end\n"), "{readme}");
    assert!(readme.contains("| 700/s |") && !readme.contains("9/s"), "{readme}");
    assert_eq!(update_readme(&readme, &results).unwrap(), readme);
    assert!(update_readme("no markers", &results).is_err());
}
