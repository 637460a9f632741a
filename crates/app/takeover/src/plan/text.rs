//! A plan as text. The summary is last, where a terminal still shows it.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use telemetry::problems::printable;

use super::estimate::{Demand, Downtime};
use super::report::{Counts, Group, Note, Plan, ProjectName, Section};
use crate::findings::Verdict;

/// The most imported resources that are named below one finding. All others are named without a limit.
const EXAMPLES_MAX: usize = 3;
/// The parts of every source that have no findings.
const UNLISTED: &str = "the services' configuration and policy files, quotas of single users, action \
                        histories, console logs, deleted servers, tokens, former passwords, lockouts and the catalog";

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let region = self.region.as_ref().map(|region| format!(", region {region}")).unwrap_or_default();
        let mut lines = vec![format!("Source: {}{region}", self.source)];
        add_paragraph(&mut lines, "Shared resources, imported by prepare", describe_section(&self.shared));
        for group in &self.groups {
            let noun = if group.projects.len() == 1 { "Project" } else { "Projects" };
            let state = if group.is_ready { "ready" } else { "blocked" };
            add_paragraph(&mut lines, &format!("{noun} {}: {state}", join(&group.projects)), describe_group(group));
        }
        add_paragraph(&mut lines, "Never imported", vec![UNLISTED.to_owned()]);
        if self.groups.iter().any(|group| group.downtime.is_some()) {
            add_paragraph(&mut lines, "Assumptions of the downtime", self.assumptions.clone());
        }
        add_paragraph(&mut lines, "Warnings", self.warnings.clone());
        add_paragraph(&mut lines, "Problems that block every cutover", self.blockers.clone());
        add_paragraph(&mut lines, "Summary", summarise(self));
        // Any line can contain a name that a tenant has chosen.
        lines.iter().try_for_each(|line| writeln!(f, "{}", printable(line)))
    }
}

fn add_paragraph(lines: &mut Vec<String>, heading: &str, body: Vec<String>) {
    if !body.is_empty() {
        lines.extend([String::new(), heading.to_owned()]);
        lines.extend(body.iter().map(|line| format!("  {line}")));
    }
}

fn join<'a>(projects: impl IntoIterator<Item = &'a ProjectName>) -> String {
    projects.into_iter().map(|project| project.name.as_str()).collect::<Vec<_>>().join(", ")
}

fn describe_group(group: &Group) -> Vec<String> {
    let mut lines: Vec<String> = group.reasons.iter().map(|reason| format!("Together: {reason}")).collect();
    lines.push(match group.downtime {
        None => "Downtime: none, because no server runs".to_owned(),
        Some(Downtime { seconds, .. }) => {
            format!("Downtime: one reboot plus about {}", world::duration::describe(Duration::from_secs(seconds)))
        }
    });
    lines.extend(describe_section(&group.section));
    lines
}

fn describe_demand(demand: &Demand) -> Vec<String> {
    let Demand { vcpus, memory_mib, disk_gib, adopted_gib, copied_gib, snapshot_gib, image_bytes, .. } = *demand;
    let lines = [
        (vcpus > 0).then(|| {
            format!("Capacity needed: {vcpus} vCPUs, {memory_mib} MiB of memory, {disk_gib} GiB of local disk")
        }),
        (adopted_gib + copied_gib > 0)
            .then(|| format!("Disks: {adopted_gib} GiB adopted in Ceph, {copied_gib} GiB copied")),
        (snapshot_gib > 0).then(|| format!("Snapshots: {snapshot_gib} GiB copied")),
        (image_bytes > 0).then(|| format!("Images: {} GiB copied", image_bytes.div_ceil(1 << 30))),
    ];
    lines.into_iter().flatten().collect()
}

fn describe_section(section: &Section) -> Vec<String> {
    let mut lines = describe_demand(&section.needed);
    if !section.resources.is_empty() {
        lines.push(format!("{:<24}IMPORTED  TRANSLATED    LEFT  REFUSED", "RESOURCE"));
    }
    for (kind, Counts { imported, translated, left, refused }) in &section.resources {
        lines.push(format!("{kind:<24}{imported:>8}{translated:>12}{left:>8}{refused:>9}"));
    }
    let headings =
        [(Verdict::Refused, "Refused:"), (Verdict::Left, "Left in the source:"), (Verdict::Translated, "Translated:")];
    for (verdict, heading) in headings {
        let mut alike: BTreeMap<_, Vec<&Note>> = BTreeMap::new();
        for note in section.findings.iter().filter(|note| note.verdict == verdict) {
            alike.entry((note.kind, &note.text, note.is_imported)).or_default().push(note);
        }
        lines.extend((!alike.is_empty()).then(|| heading.to_owned()));
        lines.extend(alike.values().flat_map(|notes| describe_alike(notes)));
    }
    lines
}

/// The same finding about at least one resource.
fn describe_alike(notes: &[&Note]) -> Vec<String> {
    let first = notes[0];
    if notes.len() == 1 {
        return vec![format!("  {} {}: {}", first.kind, first.identify(), first.text)];
    }
    let shown = if first.is_imported { EXAMPLES_MAX } else { notes.len() };
    let mut lines = vec![format!("  each {} below: {}", first.kind, first.text)];
    lines.extend(notes.iter().take(shown).map(|note| format!("    {}", note.identify())));
    lines.extend((notes.len() > shown).then(|| format!("    and {} more, which --json names", notes.len() - shown)));
    lines
}

fn summarise(plan: &Plan) -> Vec<String> {
    let select = |is_ready: bool| -> Vec<&ProjectName> {
        plan.groups.iter().filter(|group| group.is_ready == is_ready).flat_map(|group| &group.projects).collect()
    };
    let mut lines = vec![format!("Projects ready for a cutover: {}", select(true).len())];
    let blocked = select(false);
    if !blocked.is_empty() {
        lines.push(format!(
            "Blocked: {}. Fix each refusal, or leave its resource behind with --leave ID",
            join(blocked)
        ));
    }
    if !plan.cut_over.is_empty() {
        lines.push(format!("Cut over already: {}", join(&plan.cut_over)));
    }
    let refused: u64 = plan.shared.resources.values().map(|counts| counts.refused).sum();
    lines.extend((refused > 0).then(|| format!("Refused shared resources: {refused}")));
    lines.extend(describe_demand(&plan.needed));
    lines.push(match plan.free {
        Some(free) => format!(
            "Free in the cell: {} vCPUs, {} MiB of memory, {} GiB of local disk",
            free.vcpus, free.memory_mib, free.disk_gib
        ),
        None => "No cell was asked: conflicts, pools, physical networks and free capacity are not checked".to_owned(),
    });
    lines
}
