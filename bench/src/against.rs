//! Compares two binaries: both run the same benchmark in turns, and each figure is printed with its ratio.
//!
//! The order alternates from pair to pair, so that a machine that becomes slower or faster favours neither.

use std::path::Path;

use crate::Settings;
use crate::stats::{median, ratio};
use crate::table::{Comparison, Row};

/// Runs `measure` with the binary of `settings` and with `other`, and returns the figures of both.
pub async fn compare(
    settings: &Settings,
    other: &Path,
    measure: impl AsyncFn(&Settings) -> anyhow::Result<Vec<Row>>,
) -> anyhow::Result<Vec<Row>> {
    let baseline = Settings { binary: other.to_path_buf(), ..settings.clone() };
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for pair in 0..settings.pairs.get() {
        if pair > 0 {
            eprintln!("  so far: this build, the other, ratio");
            join(&ours, &theirs).iter().for_each(|row| eprintln!("    {}", tabulate(row).line()));
        }
        let mut turns = [(settings, &mut ours), (&baseline, &mut theirs)];
        if pair % 2 == 1 {
            turns.reverse();
        }
        for (settings, runs) in turns {
            eprintln!("  {}", settings.binary.display());
            runs.push(measure(settings).await?);
            rustix::fs::sync();
        }
    }
    Ok(join(&ours, &theirs))
}

/// One row for each of our figures: both medians, and the median of the ratios within pairs.
fn join(ours: &[Vec<Row>], theirs: &[Vec<Row>]) -> Vec<Row> {
    let first = ours.first().map_or(&[][..], Vec::as_slice);
    let joined = first.iter().enumerate().map(|(at, row)| {
        // Several rows may have one name.
        let earlier = first[..at].iter().filter(|other| other.what == row.what).count();
        let collect = |runs: &[Vec<Row>], field: fn(&Row) -> Option<f64>| -> Vec<f64> {
            let same = runs.iter().filter_map(|run| run.iter().filter(|other| other.what == row.what).nth(earlier));
            same.filter_map(field).collect()
        };
        let median_if_any = |values: &[f64]| (!values.is_empty()).then(|| median(values));
        let values = collect(ours, |row| Some(row.measured));
        let others = collect(theirs, |row| Some(row.measured));
        let is_paired = others.len() == values.len() && others.iter().all(|other| *other != 0.0);
        Row {
            measured: median(&values),
            peer: median_if_any(&collect(ours, |row| row.peer)),
            ratio: median_if_any(&collect(ours, |row| row.ratio)),
            comparison: Some(Comparison {
                value: median_if_any(&others),
                ratio: is_paired.then(|| ratio(&values, &others)),
            }),
            ..row.clone()
        }
    });
    joined.collect()
}

/// The row for the terminal, where the other binary replaces the bare baseline.
pub fn tabulate(row: &Row) -> Row {
    let Some(Comparison { value, ratio }) = row.comparison else { return row.clone() };
    let what = if row.unit.is_empty() { row.what.clone() } else { format!("{} ({})", row.what, row.unit) };
    let columns = vec![("this build", Some(row.measured)), ("the other", value), ("ratio", ratio)];
    Row { what, peer: value, ratio, columns, ..row.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_paired_by_name_and_position() {
        let run = |rate, first, second| {
            vec![Row::new("rate", rate, "/s"), Row::new("lost", first, ""), Row::new("lost", second, "")]
        };
        let mut ours = [run(300.0, 0.0, 4.0), run(150.0, 0.0, 4.0)];
        ours.iter_mut().for_each(|run| run.insert(0, Row::new("new", 1.0, "")));
        let rows = join(&ours, &[run(100.0, 0.0, 2.0), run(50.0, 0.0, 2.0)]);
        let rows: Vec<_> = rows.iter().map(tabulate).collect();
        let figures: Vec<_> = rows.iter().map(|row| (row.what.as_str(), row.measured, row.peer, row.ratio)).collect();
        let expected = [
            ("new", 1.0, None, None),
            ("rate (/s)", 225.0, Some(75.0), Some(3.0)),
            ("lost", 0.0, Some(0.0), None),
            ("lost", 4.0, Some(2.0), Some(2.0)),
        ];
        assert_eq!(figures, expected);
    }
}
