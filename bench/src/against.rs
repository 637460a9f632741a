//! Compares two binaries: both run the same benchmark in turns, and each figure is printed with its ratio.
//!
//! The order alternates from pair to pair, so that a machine that becomes slower or faster favours neither.

use std::path::Path;

use crate::Settings;
use crate::stats::{median, ratio};
use crate::table::Row;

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
            join(&ours, &theirs).iter().for_each(|row| eprintln!("    {}", row.line()));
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
        let value = |run: &Vec<Row>| Some(run.iter().filter(|other| other.what == row.what).nth(earlier)?.measured);
        let values: Vec<f64> = ours.iter().filter_map(value).collect();
        let others: Vec<f64> = theirs.iter().filter_map(value).collect();
        let peer = (!others.is_empty()).then(|| median(&others));
        let is_paired = others.len() == values.len() && others.iter().all(|other| *other != 0.0);
        let (measured, ratio) = (median(&values), is_paired.then(|| ratio(&values, &others)));
        let what = if row.unit.is_empty() { row.what.clone() } else { format!("{} ({})", row.what, row.unit) };
        let columns = vec![("this build", Some(measured)), ("the other", peer), ("ratio", ratio)];
        Row { what, measured, peer, ratio, columns, ..row.clone() }
    });
    joined.collect()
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
