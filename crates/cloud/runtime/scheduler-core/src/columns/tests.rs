//! Tests the table against a naive row-by-row model.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

/// The naive model of the table.
#[derive(Clone, Debug, Default)]
struct Plain {
    rows: BTreeMap<Row, ([u64; 2], [bool; 3])>,
}

#[derive(Clone, Debug)]
enum Change {
    /// Inserts this many rows.
    Insert(u16),
    Remove(u16),
    Number(u16, usize, u64),
    Mark(u16, usize, bool),
}

fn change() -> impl Strategy<Value = Change> {
    prop_oneof![
        1 => (1..600_u16).prop_map(Change::Insert),
        4 => any::<u16>().prop_map(Change::Remove),
        12 => (any::<u16>(), 0..2_usize, 0..9_u64).prop_map(|(row, column, value)| Change::Number(row, column, value)),
        12 => (any::<u16>(), 0..3_usize, any::<bool>()).prop_map(|(row, column, set)| Change::Mark(row, column, set)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn search_matches_a_full_scan(
        changes in prop::collection::vec(change(), 1..120),
        least in (0..6_u64, 0..6_u64),
        (all, none, any) in (prop::collection::vec(0..3_usize, 0..2), prop::collection::vec(0..3_usize, 0..2), any::<bool>()),
        instead in prop::collection::vec(0..3_usize, 0..3),
        from in 0..9000_usize,
    ) {
        let mut table = Columns::new();
        let numbers = [table.number(), table.number()];
        let marks = [table.mark(), table.mark(), table.mark()];
        let mut plain = Plain::default();
        for change in changes {
            let pick = |number: u16| {
                let index = usize::from(number) % plain.rows.len().max(1);
                plain.rows.keys().nth(index).copied()
            };
            match change {
                Change::Insert(count) => {
                    for _ in 0..count {
                        let row = table.insert();
                        prop_assert!(plain.rows.insert(row, ([0; 2], [false; 3])).is_none());
                    }
                }
                Change::Remove(row) => if let Some(row) = pick(row) {
                    table.remove(row);
                    plain.rows.remove(&row);
                },
                Change::Number(row, column, value) => if let Some(row) = pick(row) {
                    table.set_amount(row, numbers[column], value);
                    plain.rows.get_mut(&row).unwrap().0[column] = value;
                },
                Change::Mark(row, column, is_set) => if let Some(row) = pick(row) {
                    table.set_mark(row, marks[column], is_set);
                    plain.rows.get_mut(&row).unwrap().1[column] = is_set;
                },
            }
        }
        let filter = RowFilter {
            amounts: vec![(numbers[0], least.0)],
            amounts_or: vec![(numbers[1], least.1, instead.iter().map(|mark| marks[*mark]).collect())],
            all: all.iter().map(|mark| marks[*mark]).collect(),
            none: none.iter().map(|mark| marks[*mark]).collect(),
            any: if any { vec![vec![marks[1], marks[2]]] } else { Vec::new() },
        };
        let fits = |(amounts, marked): &([u64; 2], [bool; 3])| {
            amounts[0] >= least.0
                && (amounts[1] >= least.1 || instead.iter().any(|mark| marked[*mark]))
                && all.iter().all(|mark| marked[*mark])
                && !none.iter().any(|mark| marked[*mark])
                && (!any || marked[1] || marked[2])
        };
        let fitting: Vec<Row> = plain.rows.iter().filter(|(_, row)| fits(row)).map(|(row, _)| *row).collect();
        let from = if from < table.slots() { from } else { 0 };
        let (before, behind): (Vec<Row>, Vec<Row>) = fitting.iter().partition(|row| row.index() < from);
        prop_assert_eq!(table.find(&filter, from).collect::<Vec<_>>(), [behind, before].concat());
        prop_assert_eq!(table.len(), plain.rows.len());
        prop_assert!(plain.rows.keys().copied().eq(table.rows()));
        prop_assert!(plain.rows.iter().all(|(row, values)| filter.fits(&table, *row) == fits(values)));
        prop_assert_eq!(table.count(marks[0]), plain.rows.values().filter(|(_, marked)| marked[0]).count());
        let bit = |row: &Row| table.marked(marks[1], row.index() / WIDTH) >> (row.index() % WIDTH) & 1 == 1;
        prop_assert!(plain.rows.iter().all(|(row, (_, marked))| bit(row) == marked[1]));
    }
}

#[test]
fn sparse_marks_allocate_few_pages() {
    let mut table = Columns::new();
    let rows: Vec<Row> = (0..100_000).map(|_| table.insert()).collect();
    let marks: Vec<Mark> = (0..10_000).map(|_| table.mark()).collect();
    for (number, mark) in marks.iter().enumerate() {
        table.set_mark(rows[number * 7], *mark, true);
    }
    let pages = table.marks.iter().map(|marks| marks.pages().count()).sum::<usize>();
    assert_eq!(pages, marks.len());
    let filter = RowFilter { all: vec![marks[9]], ..RowFilter::default() };
    assert_eq!(table.find(&filter, 50_000).collect::<Vec<_>>(), [rows[63]]);
}
